"""Completes the problems of a memory that 0.6.0 or earlier stored, which had no verdict."""

from collections.abc import Iterator
from datetime import datetime

from wdrip import names
from wdrip.models.api.conditions import Reason
from wdrip.models.base.event_kind import EventKind
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.problem import Problem
from wdrip.planning.etcd.consistency import describe_data_difference
from wdrip.planning.etcd.space import describe_database_size, is_nearly_full
from wdrip.planning.facts import symptoms
from wdrip.planning.facts.corrupt_alarm import describe_corrupt_alarm
from wdrip.planning.masters.certificates import describe_expiry


def complete_verdict(memory: Memory, record: ClusterRecord, now: datetime) -> Memory:
    """Return the memory with the problems that its migration cannot derive, because planners judge them."""
    found = (
        Problem(kind=EventKind.UNHEALTHY, reason=reason, message=message)
        for reason, message in _list_faults(memory, record, now)
        if message
    )
    return memory.model_copy(update={"problems": (*found, *memory.problems)})


def _list_faults(memory: Memory, record: ClusterRecord, now: datetime) -> Iterator[tuple[Reason, str]]:
    members = memory.last_members
    yield Reason.ETCD_CORRUPT, describe_corrupt_alarm(members, record.name)
    yield Reason.DATA_DIFFERS, describe_data_difference(members, memory.different_members)
    if any(map(is_nearly_full, members)):
        yield Reason.NEARLY_FULL, f"etcd's database is nearly full: {describe_database_size(members)}"
    for master in record.machines:
        for symptom, state in ((symptoms.STOPPED, "stopped"), (symptoms.GONE, "gone")):
            if master.role == names.ROLE_MASTER and symptoms.since(memory, symptom, master.instance_id):
                yield Reason.MASTER_UNHEALTHY, f"the machine of master {master.instance_id} is {state}"
    if any(report.ends <= now for report in memory.certificates.values()):
        expiry = describe_expiry(memory.certificates, now, record)
        yield Reason.CERTIFICATES_EXPIRED, f"certificates have expired: {expiry}"
    yield Reason.MANIFESTS_NOT_APPLIED, record.manifests_failure
