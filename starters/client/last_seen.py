"""Which of a cluster's stored observations are current, and which are only remembered."""

from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import TYPE_CHECKING

from wdrip import names
from wdrip.models.base.stored import read_stored
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.stored_memory import REWRITE_AFTER, StoredMemory

if TYPE_CHECKING:
    from wdrip.clients.oss import Bucket

STALE_AFTER = 2 * REWRITE_AFTER
"""An idle cluster's memory is written by the first pass after REWRITE_AFTER, and passes are 5 min apart."""

GONE = "gone"
STOPPED = "stopped"


@dataclass(frozen=True)
class LastSeen:
    """How far the stored observations of a cluster can be trusted now."""

    stale: bool = False
    """True if nothing is observing the cluster, so all of them are only remembered."""
    members_remembered: bool = False
    """True if etcd's members are only remembered."""
    members_seen: datetime | None = None
    """When the members were last read or confirmed; None: not known."""
    api_down_since: datetime | None = None
    machines: dict[str, str] = field(default_factory=dict)
    """GONE or STOPPED, by instance ID."""


def read_memory(bucket: "Bucket", record: ClusterRecord) -> StoredMemory | None:
    """What was last observed of the cluster; None when nothing was."""
    key = names.memory_key(record.name)
    found = bucket.get(key)
    memory = None if found is None else read_stored(StoredMemory, found, key)
    return memory if memory and memory.cluster_uid == record.uid else None


def last_seen(
    record: ClusterRecord, memory: Memory, at: datetime | None, now: datetime, *, observing: bool
) -> LastSeen:
    """Judge the memory that was stored at `at`. observing: False if passes fail or may not be running."""
    if at is None:
        return LastSeen()
    masters = {each.instance_id for each in record.machines if each.role == names.ROLE_MASTER}
    if memory.machines and masters and masters.isdisjoint(memory.machines):
        # A recovery has just replaced the masters, and no pass has followed yet.
        return LastSeen(stale=True, members_remembered=True, members_seen=memory.members_read)
    stale = not observing or record.phase is not Phase.RUNNING or now - at > STALE_AFTER
    api_down_since, machines = _symptoms(memory)
    unread = _members_unread(memory, at, api_down=api_down_since is not None)
    return LastSeen(stale, stale or unread, memory.members_read if unread else at, api_down_since, machines)


def _symptoms(memory: Memory) -> tuple[datetime | None, dict[str, str]]:
    if not memory.first_seen:
        return None, {}
    # The planners take long to import, and a healthy cluster needs none.
    from wdrip.planning.healing import symptoms

    machines = {
        instance: state
        for instance in memory.machines
        for kind, state in ((symptoms.STOPPED, STOPPED), (symptoms.GONE, GONE))
        if symptoms.since(memory, kind, instance)
    }
    return symptoms.since(memory, symptoms.API_DOWN), machines


def _members_unread(memory: Memory, at: datetime, *, api_down: bool) -> bool:
    """True if the pass at `at` had to ask the masters for etcd's members and got no answer."""
    if memory.members_read is None:
        return api_down or memory.split
    if memory.members_read == at or (not memory.first_seen and at - memory.members_read < timedelta(hours=1)):
        return False
    from wdrip.planning.healing.etcd_health import must_query_masters

    return must_query_masters(memory, at)
