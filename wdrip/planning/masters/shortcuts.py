"""What a step on a master need not repeat, because the pass or the step before it has just done it."""

from datetime import datetime, timedelta

from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.members import EtcdMember
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind

MAX_MEMBERS_AGE = timedelta(seconds=30)

MAX_PREPARATION_AGE = timedelta(minutes=20)
"""The certificate with which a machine joins is valid for an hour, and the join may take 20 minutes."""


def recent_members(memory: Memory, at: datetime) -> tuple[EtcdMember, ...]:
    """Return etcd's members if a pass has just read them from the masters; otherwise none."""
    read_at = memory.members_read
    is_recent = read_at is not None and timedelta() <= at - read_at < MAX_MEMBERS_AGE
    return memory.last_members if is_recent else ()


def is_prepared(memory: Memory, record: ClusterRecord, instance_id: str, at: datetime) -> bool:
    """True if JoinEtcd has just given the machine the software and the keys for the current record.

    A new system disk erases them, and an attempt to join the control plane may have used up the keys.
    """
    steps = StepKind.JOIN_ETCD, StepKind.REPLACE_SYSTEM_DISK, StepKind.JOIN_CONTROL_PLANE
    last = memory.last(instance_id, *steps)
    if last is None or last.step is not StepKind.JOIN_ETCD or last.outcome is not Outcome.DONE:
        return False
    return record.updated <= last.started <= at < last.started + MAX_PREPARATION_AGE
