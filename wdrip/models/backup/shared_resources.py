"""Objects in a backup that use resources outside the cluster, which a restored copy would share with it."""

from collections.abc import Iterable
from typing import Self

from pydantic import ConfigDict, Field

from wdrip.models.base.stored import Stored
from wdrip.models.base.text import Text

MAX_NAMES = 3
"""Names stored per kind. Small, because every backup's entry contains them."""


class ObjectSample(Stored):
    """The number of objects of one kind, and their first few names."""

    model_config = ConfigDict(frozen=True)

    count: int = Field(ge=0)
    names: tuple[Text, ...] = ()

    @classmethod
    def of(cls, names: Iterable[str]) -> Self:
        ordered = sorted(names)
        return cls(count=len(ordered), names=tuple(ordered[:MAX_NAMES]))


class SharedResources(Stored):
    """What the API server listed right after the snapshot. A field that is None is unknown, not empty."""

    model_config = ConfigDict(frozen=True)

    load_balancers: ObjectSample | None = None
    """Services of type LoadBalancer."""
    volumes: ObjectSample | None = None
    """PersistentVolumes that are not on a node's own disks."""
    cron_jobs: ObjectSample | None = None
    """CronJobs that are not suspended."""

    @property
    def may_conflict(self) -> bool:
        """True unless the backup is known to have no load balancers and no cloud volumes."""
        return any(sample is None or sample.count for sample in (self.load_balancers, self.volumes))

    def describe(self) -> str:
        """Return e.g. `1 LoadBalancer Service (default/web), any CronJobs (not recorded)`; empty if none."""
        kinds = (
            ("LoadBalancer Service", self.load_balancers),
            ("cloud volume", self.volumes),
            ("CronJob", self.cron_jobs),
        )
        return ", ".join(_describe(kind, sample) for kind, sample in kinds if sample is None or sample.count)


def _describe(kind: str, sample: ObjectSample | None) -> str:
    if sample is None:
        return f"any {kind}s (not recorded)"
    more = f" and {sample.count - len(sample.names)} more" if sample.count > len(sample.names) else ""
    return f"{sample.count} {kind}{'' if sample.count == 1 else 's'} ({', '.join(sample.names)}{more})"
