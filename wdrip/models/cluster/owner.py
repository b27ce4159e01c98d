"""Which workflow manages a cluster. Each takeover writes `wdrip/owners/<uid>/<epoch>` to the bucket."""

from datetime import datetime
from typing import Self

from pydantic import AwareDatetime, ConfigDict

from wdrip.models.base.stored import Stored


class Installation(str):
    """A Temporal namespace: its address as text, e.g. `default at 127.0.0.1:7233 on host-1`, and its id.

    The id is not part of the text, which users see, and which is compared with owners that have no id.
    """

    __slots__ = ("namespace_id",)
    namespace_id: str

    def __new__(cls, address: str, namespace_id: str = "") -> Self:
        """Create the address, and attach Temporal's ID of the namespace to it (empty if unknown)."""
        installation = super().__new__(cls, address)
        installation.namespace_id = namespace_id
        return installation


def get_namespace_id(installation: str) -> str:
    """Return the id of the installation's Temporal namespace; empty if only its address is known."""
    return installation.namespace_id if isinstance(installation, Installation) else ""


class Owner(Stored):
    """The workflow with the highest epoch manages the cluster. No other may change it."""

    model_config = ConfigDict(frozen=True)

    epoch: int
    installation: str
    """The Temporal namespace of the workflow, e.g. `default at 127.0.0.1:7233 on host-1`."""
    namespace_id: str = ""
    """Temporal's id of that namespace; empty in documents of earlier versions."""
    run: str
    """Id of the first run of the workflow. Later runs continue it and own the cluster as well."""
    since: AwareDatetime

    @classmethod
    def of(cls, installation: str, *, epoch: int, run: str, since: datetime) -> Self:
        namespace_id = get_namespace_id(installation)
        return cls(
            epoch=epoch, installation=str(installation), namespace_id=namespace_id, run=run, since=since
        )
