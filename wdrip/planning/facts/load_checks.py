"""When the load of a master is measured, and which other queries an overloaded master is spared.

A measurement runs in the background, and a later pass reads its result: an overloaded master may need a
minute for it.
"""

from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import NamedTuple

from wdrip import names
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import LEADER_LEASES, MachineState
from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.load import MasterLoad
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.etcd.quorum import healthy, voters
from wdrip.planning.facts import leases, symptoms
from wdrip.planning.facts.etcd_health import has_joining_master
from wdrip.planning.facts.overload import CONFIRMED_AFTER, is_confirmed, list_overloaded
from wdrip.planning.facts.remediation import REMEDIATIONS
from wdrip.planning.facts.retries import join_grace
from wdrip.planning.facts.topology import runs_on

READ_AFTER = timedelta(seconds=45)
"""When the output of a measurement is used although it has not ended. One takes at most 35 s, unless the
master is too slow even to run it."""

TIMEOUT = timedelta(minutes=2)
"""When Cloud Assistant ends a measurement, and wdrip stops waiting for it."""

OVERLOADED_EVERY = timedelta(minutes=2)
SELDOM = timedelta(minutes=5)
"""The interval for symptoms that are older than NEW_SYMPTOM, because Cloud Assistant may have a daily quota.
It is also the interval at which etcd is queried on an overloaded master."""

NEW_SYMPTOM = timedelta(minutes=10)
"""A symptom's first remediations are over after this time."""


def is_check_due(memory: Memory, instance_id: str, at: datetime, *, is_slow: bool) -> bool:
    """True if the master's load must be measured, provided that no measurement is pending.

    is_slow: the API server or etcd has just been slow to respond, although nothing may have failed yet.
    """
    load, since = memory.loads.get(instance_id), _find_newest_symptom(memory, instance_id, at)
    if load is not None and load.starved_since is not None:
        is_steady = is_confirmed(load) and not load.is_easing
        return at - load.requested >= (OVERLOADED_EVERY if is_steady else CONFIRMED_AFTER)
    if since is None:
        has_joined = memory.machine(instance_id).joined and not _is_starting(memory, instance_id, at)
        return is_slow and has_joined and (load is None or at - load.requested >= SELDOM)
    if load is None or load.requested < since:
        return True
    return at - load.requested >= (CONFIRMED_AFTER if at - since < NEW_SYMPTOM else SELDOM)


def is_measuring(memory: Memory, at: datetime) -> bool:
    """True if a measurement must still be read, or an overload must be measured again."""
    return any(load.invocation for load in memory.loads.values()) or bool(list_overloaded(memory, at))


def awaits_check_until(memory: Memory, instance_id: str, at: datetime) -> datetime | None:
    """Return until when a remediation of the master waits for a measurement; None if it need not wait.

    It waits only if no recent measurement has been read since the master's newest symptom began.
    """
    load = memory.loads.get(instance_id)
    if load is None or not load.invocation or at >= load.requested + READ_AFTER:
        return None
    return None if _is_current(memory, instance_id, load, at) else load.requested + READ_AFTER


def _is_current(memory: Memory, instance_id: str, load: MasterLoad, at: datetime) -> bool:
    since = _find_newest_symptom(memory, instance_id, at)
    return load.checked is not None and load.checked >= max(since or load.checked, at - SELDOM)


def _find_newest_symptom(memory: Memory, instance_id: str, at: datetime) -> datetime | None:
    """Return when the newest symptom began that an overload of the master could cause.

    A symptom that outlasts a remediation starts over, because its cause may be another one now.
    """
    if not memory.machine(instance_id).joined:
        return None
    found = [(symptoms.API_DOWN, ""), *((leases.LEADER_OLD, name) for name in LEADER_LEASES)]
    if not _is_starting(memory, instance_id, at):
        found += [(symptoms.UNREADY, instance_id), (symptoms.MEMBER_UNHEALTHY, instance_id)]
    began = list(filter(None, (symptoms.since(memory, *symptom) for symptom in found)))
    if not began:
        return None
    tried = memory.tried(instance_id, REMEDIATIONS)
    return max(began + [attempt.finished for attempt in tried if attempt.outcome is Outcome.DONE])


def _is_starting(memory: Memory, instance_id: str, at: datetime) -> bool:
    until = join_grace(memory, instance_id)
    return until is not None and at < until


class EtcdQueries(NamedTuple):
    """How an observation treats the overloaded masters when it queries etcd."""

    overloaded: frozenset[str] = frozenset()
    """These masters are asked last, and get more time."""
    are_spared: bool = False
    """True if they are not asked at all."""


def plan_etcd_queries(
    memory: Memory, record: ClusterRecord, machines: Sequence[MachineState], at: datetime
) -> EtcdQueries:
    """Spare the overloaded masters all queries but one every SELDOM, unless a step may depend on them.

    Healing and each step of a replacement need the members in every pass.
    """
    overloaded = list_overloaded(memory, at)
    if not overloaded:
        return EtcdQueries()
    queried = [load.etcd_queried for load in memory.loads.values() if load.etcd_queried]
    is_due = not queried or not timedelta() <= at - max(queried) < SELDOM
    masters = [machine for machine in machines if machine.role == names.ROLE_MASTER]
    others = [master for master in masters if master.instance_id not in overloaded]
    if len(masters) <= 1 and len(memory.last_members) <= 1:
        are_needed = False
    elif symptoms.since(memory, symptoms.API_DOWN) is None:
        is_replacing = record.stage_kind is not None or has_joining_master(memory, machines)
        are_needed = is_replacing or not any(_can_list_members(memory, master) for master in others)
    else:
        # Only their own reports prove that the quorum is gone, so that another master may be rebooted.
        are_needed = any(_is_missing(member, masters, others) for member in voters(memory.last_members))
    return EtcdQueries(overloaded, are_spared=not is_due and not are_needed)


def _can_list_members(memory: Memory, master: MachineState) -> bool:
    """True if the master runs, and neither its Node nor its member was unhealthy in the last observation."""
    is_unready = symptoms.since(memory, symptoms.UNREADY, master.instance_id) is not None
    is_healthy = any(runs_on(member, master) for member in healthy(memory.last_members))
    return master.status == "Running" and is_healthy and not is_unready


def _is_missing(member: EtcdMember, masters: Sequence[MachineState], others: Sequence[MachineState]) -> bool:
    """True if the member has no running machine, or did not report its status although it has enough CPU.

    others: the masters that are not overloaded.
    """
    master = next((master for master in masters if runs_on(member, master)), None)
    return master is None or master.status != "Running" or (master in others and member.revision is None)


def confirm_only_member(
    memory: Memory, machines: Sequence[MachineState], members: Sequence[EtcdMember] | None, at: datetime
) -> tuple[EtcdMember, ...] | None:
    """Return the member of an overloaded single master as healthy; None for any other cluster.

    Call it only if the API server has just read from etcd. That proves more than a query that timed out.

    members: what the master has just listed, if anything.
    """
    masters = [machine for machine in machines if machine.role == names.ROLE_MASTER]
    known = members or memory.last_members
    if len(masters) != 1 or len(known) != 1 or masters[0].instance_id not in list_overloaded(memory, at):
        return None
    if not runs_on(known[0], masters[0]) or known[0].corrupt:
        return None
    member = known[0].model_copy(update={"health": Health.HEALTHY})
    if not members and memory.tried(masters[0].instance_id, (StepKind.DEFRAGMENT,), memory.members_read):
        # The remembered sizes would cause another defragmentation, and each one stops the API server.
        member = member.model_copy(update={"db_size": None, "db_in_use": None})
    return (member,)
