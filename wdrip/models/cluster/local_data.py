"""The local data that a command shows before it destroys machines, and the request that releases them."""

from pydantic import BaseModel, ConfigDict, Field

from wdrip.errors import InvalidInput
from wdrip.models.base.text import Text, abbreviate_list
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.cluster.reference import ClusterRef

MAX_NAMED_MACHINES = 100
"""How many machines a request can name, and how many a result describes."""


class LocalData(BaseModel):
    """What is lost with a set of machines. Result of the update `read_local_data`."""

    losses: list[Text] = []
    """A line for each machine that has or may have local data, e.g. `i-1 (master): claim shop/data-db-0`."""
    needs_consent: list[str] = []
    """The instance ids of those among them for which no user has consented yet."""
    premises: str = ""
    """The digest of the data that needs consent; empty if there is none."""

    def find_refusal(self) -> InvalidInput | None:
        """Return the error for a request that gives no consent; None if it needs none."""
        if not self.needs_consent:
            return None
        problem = f"is not set, and local data would be lost: {abbreviate_list(self.losses, 1)}"
        return InvalidInput("delete_local_volumes", problem, "copy the data that you need, and then set it")


class LocalDataRequest(ClusterRef):
    """Input of the update `read_local_data`."""

    machines: list[Text] = Field(default_factory=list, max_length=MAX_NAMED_MACHINES)
    """Instance ids or Node names; by default all machines of the cluster."""


class ReleaseRequest(ClusterRef):
    """Input of the `release` update, which is consent to the loss of the machines' local data."""

    machines: list[Text] = Field(default_factory=list, max_length=MAX_NAMED_MACHINES)
    """Instance ids or Node names; at least one."""
    requested_by: Text = ""


class MachinesTask(BaseModel):
    """Input of the activities `read_local_data` and `release_machines`."""

    model_config = ConfigDict(extra="forbid")

    record: ClusterRecord
    """The workflow's own copy, because a delete must also work if the index entry is gone."""
    machines: list[str] = []
    """Instance ids or Node names. If it is empty, all machines are read, and none is released."""
    change_id: str = ""
    """The change for which the machines are released. If it is empty, the consent does not end."""
    memory_version: int = 0
    """The newest version of the stored memory that the workflow knows of; 0 if none."""
