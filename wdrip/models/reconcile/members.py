"""The observed state of etcd's members."""

from enum import StrEnum
from typing import NamedTuple

from wdrip.models.base.workflow_state import WorkflowState


class Health(StrEnum):
    """The health of an etcd member, a Node or the API server."""

    HEALTHY = "healthy"
    UNHEALTHY = "unhealthy"
    UNKNOWN = "unknown"


class EtcdMember(WorkflowState):
    """A member of etcd, from a list that needs no quorum to be read (`--consistency=s`)."""

    id: str
    """Hexadecimal, as `etcdctl` writes it."""
    name: str = ""
    """The node name of its machine; empty while the member has never started."""
    peer_url: str
    """E.g. `https://192.168.0.77:2380`: the only way to identify an unstarted member."""
    client_url: str = ""
    learner: bool = False
    leader: bool = False
    health: Health = Health.UNKNOWN
    revision: int | None = None
    """Its latest revision; shows how far behind a learner is."""
    db_size: int | None = None
    """Bytes of its database file."""
    db_in_use: int | None = None
    """Bytes of the file that hold data; defragmentation frees the rest."""
    db_limit: int | None = None
    """The quota in bytes, at which it rejects writes; None if its version does not report it."""
    full: bool = False
    """True if its NOSPACE alarm is raised: etcd rejects writes."""
    corrupt: bool = False
    """True if it reports the CORRUPT alarm: etcd rejects writes. All members report it, whichever is corrupt.
    """
    corrupt_ids: tuple[str, ...] = ()
    """The members that its CORRUPT alarms name. The id is `0` if etcd cannot tell whose data is wrong."""
    data_missing: bool = False
    """True if its machine was checked and lacks the data directory, so the member can never return."""

    @property
    def started(self) -> bool:
        """True if the member has ever joined. Until then, etcd does not know the member's name."""
        return bool(self.name)


class DataHash(NamedTuple):
    """A member's hash of its data at a revision."""

    compacted: int
    """The compaction revision. Only hashes with the same one can be compared."""
    hash: int
