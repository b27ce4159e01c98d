"""The versions of wdrip's Temporal workers, their running workers, and the workflows pinned to them."""

from dataclasses import dataclass, field
from datetime import datetime
from enum import StrEnum


class VersionState(StrEnum):
    """The state of a version, as `temporal worker deployment describe` shows it."""

    CURRENT = "current"
    """New workflows start on it, and clusters' workflows move to it."""
    RAMPING = "ramping"
    """The version gets a percentage of the workflows that would go to the current version."""
    DRAINING = "draining"
    """The version gets no new workflows. Those that are pinned to it continue."""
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
    """Empty for an unversioned worker, as in wdrip 0.2.0 and earlier."""
    until: datetime
    """The worker counts as stopped if it has not polled again by this time."""


@dataclass(frozen=True)
class Queue:
    workers: tuple[LiveWorker, ...]
    """The workers that polled in the last minutes. Some may have stopped since."""
    accepting_builds: frozenset[str]
    """Build IDs that receive new workflows. The empty ID stands for unversioned workers."""


@dataclass(frozen=True)
class Version:
    build_id: str
    state: VersionState
    created: datetime
    """When its first worker started."""
    activated: datetime | None = None
    """When the version first became current or ramping; None if it never did."""


@dataclass(frozen=True)
class Deployment:
    """All versions, and where new workflows go."""

    versions: tuple[Version, ...] = ()
    """Newest first."""
    current: str = ""
    """Build ID. If it is empty, no versioned worker receives tasks."""
    ramping: str = ""
    """Build ID of the ramping version; empty if there is none."""
    percentage: float = 0.0
    """Share of the ramping version, 0 to 100."""
    propagated: bool = True
    """True once the latest change has reached every task queue. Before that, workflows do not see it."""
    token: bytes = field(default=b"", repr=False)
    """Conflict token: a change fails if the deployment was modified since it was read."""

    def version(self, build_id: str) -> Version | None:
        return next((known for known in self.versions if known.build_id == build_id), None)


@dataclass(frozen=True)
class OpenWorkflow:
    """A workflow of wdrip that has not ended."""

    id: str
    type: str
    """`Cluster`, `Backup`, …"""
    build_id: str
    """The pinned worker version. Empty if there is none yet, or for wdrip 0.2.0 and earlier."""
    operation: str = ""
    """For a `Cluster` workflow, its current operation in one word."""
    failing: bool = False
    """True if its workflow tasks fail repeatedly, so that it makes no progress."""

    @property
    def cluster(self) -> str:
        """The name of its cluster, which is the first part of its ID."""
        return self.id.partition("/")[0]
