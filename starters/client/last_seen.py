"""Tells which of a cluster's stored observations are current and which are stale."""

from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING

from wdrip import names
from wdrip.models.base.stored import read_stored
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.models.migrations.memory import LAST_FORMAT_WITHOUT_VERDICT
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.stored_memory import REWRITE_AFTER, StoredMemory

if TYPE_CHECKING:
    from wdrip.clients.oss import Bucket

STALE_AFTER = 2 * REWRITE_AFTER
"""Leaves a margin: an idle cluster's memory is rewritten up to one pass (5 min) after REWRITE_AFTER."""

GONE = "gone"
STOPPED = "stopped"


@dataclass(frozen=True)
class LastSeen:
    """How far the stored observations of a cluster can be trusted now."""

    stale: bool = False
    """True if nothing is observing the cluster, so all observations are stale."""
    members_stale: bool = False
    """True if the list of etcd members is stale."""
    members_seen: datetime | None = None
    """When the members were last read or confirmed; None: not known."""
    api_down_since: datetime | None = None
    machines: dict[str, str] = field(default_factory=dict)
    """GONE or STOPPED, by instance ID."""
    superseded: bool = False
    """True if the observations are of masters that a recovery has replaced since."""


def read_memory(bucket: "Bucket", record: ClusterRecord) -> StoredMemory | None:
    """Return the state that the cluster's reconcile loop last stored; None if there is none."""
    key = names.memory_key(record.name)
    content = bucket.get(key)
    memory = None if content is None else read_stored(StoredMemory, content, key)
    if memory is None or memory.cluster_uid != record.uid:
        return None
    if memory.format > LAST_FORMAT_WITHOUT_VERDICT:
        return memory
    # The planners are slow to import.
    from starters.client.missing_verdict import complete_verdict

    return memory.model_copy(update={"memory": complete_verdict(memory.memory, record, datetime.now(UTC))})


def assess_freshness(
    record: ClusterRecord, memory: Memory, at: datetime | None, now: datetime, *, observing: bool
) -> LastSeen:
    """Decide which of the observations that were stored at the time `at` are stale.

    observing: True if the reconcile loop is running and can observe the cluster.
    """
    if at is None:
        return LastSeen()
    masters = {machine.instance_id for machine in record.machines if machine.role == names.ROLE_MASTER}
    if memory.machines and masters and masters.isdisjoint(memory.machines):
        # A recovery has just replaced the masters, and no pass has followed yet.
        return LastSeen(stale=True, members_stale=True, members_seen=memory.members_read, superseded=True)
    stale = not observing or record.phase is not Phase.RUNNING or now - at > STALE_AFTER
    api_down_since, machines = _read_symptoms(memory)
    members_unread = _are_members_unread(memory, at, api_down=api_down_since is not None)
    members_seen = memory.members_read if members_unread else at
    return LastSeen(stale, stale or members_unread, members_seen, api_down_since, machines)


def _read_symptoms(memory: Memory) -> tuple[datetime | None, dict[str, str]]:
    """Return when the API server went down (None if it is up), and the stopped or missing machines."""
    has_symptoms = bool(memory.first_seen)
    if not has_symptoms:
        return None, {}
    # The planners are slow to import, and a healthy cluster does not need them.
    from wdrip.planning.facts import symptoms

    machines = {
        instance: state
        for instance in memory.machines
        for symptom, state in ((symptoms.STOPPED, STOPPED), (symptoms.GONE, GONE))
        if symptoms.since(memory, symptom, instance)
    }
    return symptoms.since(memory, symptoms.API_DOWN), machines


def _are_members_unread(memory: Memory, at: datetime, *, api_down: bool) -> bool:
    """True if the reconcile pass at `at` needed etcd's member list from the masters, but did not get it."""
    if memory.members_read is None:
        # The time of the last read is unknown. Assume a failure if the API is down or etcd has split in two.
        return api_down or memory.split
    has_symptoms = bool(memory.first_seen)
    was_read_recently = at - memory.members_read < timedelta(hours=1)
    if memory.members_read == at or (was_read_recently and not has_symptoms):
        return False
    # The planners are slow to import, so the common cases are answered above.
    from wdrip.planning.facts.etcd_health import must_query_masters

    return must_query_masters(memory, at)
