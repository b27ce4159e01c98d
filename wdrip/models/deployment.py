"""The versions of wdrip's workers in Temporal, the workers of each, and what still depends on it."""

from dataclasses import dataclass, field
from datetime import datetime
from enum import StrEnum


class VersionState(StrEnum):
    """The state of a version, in the words of `temporal worker deployment describe`."""

    CURRENT = "current"
    """New workflows start on it, and clusters' workflows move to it."""
    RAMPING = "ramping"
    """It gets a share of what the current version would get."""
    DRAINING = "draining"
    """It gets nothing new. What is pinned to it continues."""
    DRAINED = "drained"
    """Temporal finds no open workflow on it any more."""
    INACTIVE = "inactive"
    """It has never been current or ramping."""


@dataclass(frozen=True)
class LiveWorker:
    """A worker that recently polled for workflow tasks."""

    identity: str
    """E.g. `1234@host wdrip/0.3.0`."""
    build_id: str
    """Empty: it is unversioned, as those of wdrip 0.2.0 and earlier are."""
    until: datetime
    """Until then it may be running although it has not polled again; after that it has stopped."""


@dataclass(frozen=True)
class Queue:
    """The queue of workflow tasks."""

    workers: tuple[LiveWorker, ...]
    """Those that polled in the last minutes; one may have stopped since."""
    accepting_builds: frozenset[str]
    """Build ids that get new workflows; the empty one: unversioned workers."""


@dataclass(frozen=True)
class Version:
    """A version of the deployment."""

    build_id: str
    state: VersionState
    created: datetime
    """When its first worker started."""
    activated: datetime | None = None
    """When it first became current or ramping; None: never."""


@dataclass(frozen=True)
class Deployment:
    """All versions, and where new workflows go."""

    versions: tuple[Version, ...] = ()
    """Newest first."""
    current: str = ""
    """Build id; empty: none, and no versioned worker gets anything."""
    ramping: str = ""
    """Build id; empty: none."""
    percentage: float = 0.0
    """Share of the ramping version, 0 to 100."""
    propagated: bool = True
    """Whether every task queue has the latest change: before that, a workflow does not see it."""
    token: bytes = field(default=b"", repr=False)
    """Makes a change fail if someone else has changed the deployment since."""

    def version(self, build_id: str) -> Version | None:
        """The version of this build; None when Temporal does not know it."""
        return next((each for each in self.versions if each.build_id == build_id), None)


@dataclass(frozen=True)
class OpenWorkflow:
    """A workflow of wdrip that has not ended."""

    id: str
    type: str
    """`Cluster`, `Backup`, …"""
    build_id: str
    """The version that it is pinned to; empty: none yet, or it is a workflow of wdrip 0.2.0 or earlier."""
    operation: str = ""
    """Of a cluster: its current operation, in one word."""
    failing: bool = False
    """Whether its tasks fail one after the other, so that it does not go on."""

    @property
    def cluster(self) -> str:
        """The name of the cluster that it works on, with which its id begins."""
        return self.id.partition("/")[0]
