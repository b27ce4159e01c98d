"""Objects of a backup that act on something outside the cluster, and that a copy would share with it."""

from collections.abc import Iterable
from typing import Self

from pydantic import ConfigDict, Field

from wdrip.models.base.stored import Stored
from wdrip.models.base.text import Text

MAX_NAMES = 3
"""Per kind: every backup's entry has them."""


class ObjectSample(Stored):
    """How many objects of a kind there are, and the first of their names."""

    model_config = ConfigDict(frozen=True)

    count: int = Field(ge=0)
    names: tuple[Text, ...] = ()

    @classmethod
    def of(cls, names: Iterable[str]) -> Self:
        """From all names."""
        ordered = sorted(names)
        return cls(count=len(ordered), names=tuple(ordered[:MAX_NAMES]))


class SharedResources(Stored):
    """As the API server listed them right after the snapshot. None: unknown, which does not mean none."""

    model_config = ConfigDict(frozen=True)

    load_balancers: ObjectSample | None = None
    """Services of type LoadBalancer."""
    volumes: ObjectSample | None = None
    """PersistentVolumes that are not on a node's own disks."""
    cron_jobs: ObjectSample | None = None
    """Those that are not suspended."""

    @property
    def may_conflict(self) -> bool:
        """True unless it is known to have nothing that two clusters would take from each other."""
        return any(each is None or each.count for each in (self.load_balancers, self.volumes))

    def describe(self) -> str:
        """E.g. `1 LoadBalancer Service (default/web), any CronJobs (not recorded)`; empty: it has none."""
        kinds = (
            ("LoadBalancer Service", self.load_balancers),
            ("cloud volume", self.volumes),
            ("CronJob", self.cron_jobs),
        )
        return ", ".join(_describe(kind, found) for kind, found in kinds if found is None or found.count)


def _describe(kind: str, found: ObjectSample | None) -> str:
    if found is None:
        return f"any {kind}s (not recorded)"
    more = f" and {found.count - len(found.names)} more" if found.count > len(found.names) else ""
    return f"{found.count} {kind}{'' if found.count == 1 else 's'} ({', '.join(found.names)}{more})"
