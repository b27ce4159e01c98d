"""The members of etcd as they were observed."""

from enum import StrEnum
from typing import NamedTuple

from wdrip.models.base.workflow_state import WorkflowState


class Health(StrEnum):
    """How something is."""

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
    """The part of them that holds data; defragmentation returns the rest."""
    db_limit: int | None = None
    """The size at which it takes no more writes; None: its version does not report it."""
    full: bool = False
    """Its alarm NOSPACE is raised: etcd takes no writes."""
    corrupt: bool = False
    """It reports the alarm CORRUPT. All members do, whichever has the wrong data: etcd takes no writes."""
    data_missing: bool = False
    """Its machine was checked and has no data directory of this member, which can therefore never come
    back."""

    @property
    def started(self) -> bool:
        """Whether it has ever joined; until then etcd does not know its name."""
        return bool(self.name)


class DataHash(NamedTuple):
    """A member's hash of its data at a revision."""

    compacted: int
    """The revision before which it has forgotten everything: only hashes with the same one can be
    compared."""
    hash: int
