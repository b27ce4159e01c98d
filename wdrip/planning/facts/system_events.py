"""ECS's planned maintenance and locks: when to read them, what to report, and which machine to replace.

A machine that is due for a reboot or a redeployment is replaced like any other: the new one joins first, then
the old one is drained and deleted. If that does not succeed in time, the event happens, and healing follows.
"""

from collections.abc import Collection, Iterator, Sequence
from datetime import datetime, timedelta

from wdrip import names
from wdrip.models.api.conditions import Reason
from wdrip.models.base.event_kind import EventKind
from wdrip.models.base.text import abbreviate_list
from wdrip.models.config.maintenance import MaintenanceWindow
from wdrip.models.events.alerts import MAX_ALERTS
from wdrip.models.observation.cluster import ClusterObservation
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.problem import Problem
from wdrip.models.reconcile.system_events import SystemEvent
from wdrip.planning.facts.local_data import list_machines_with_data
from wdrip.planning.facts.maintenance_windows import closed_until
from wdrip.planning.facts.subscriptions import find_expiring, subscription_blockers

READ_EVERY = timedelta(minutes=30)
"""ECS announces maintenance days ahead, so the events are read rarely."""

READ_DUE_EVERY = timedelta(minutes=4)
"""The interval while an event is near, so that no machine is replaced for a cancelled event."""

REPLACE_WITHIN = timedelta(hours=48)
"""How long before its event a machine is replaced, in a maintenance window if the cluster has any."""

URGENT_WITHIN = timedelta(hours=2)
"""This close to the event, the replacement does not wait for a maintenance window."""

DEBT = "financial"
"""The reason that ECS gives for locking a machine whose account has an overdue payment."""


def must_read_events(memory: Memory, at: datetime) -> bool:
    """True if it is time to read ECS's maintenance events again, or the clock has gone backwards."""
    last = memory.system_events
    if last is None or last.read > at:
        return True
    is_near = any(_time_left(event, at) <= REPLACE_WITHIN for event in last.events)
    return at - last.read >= (READ_DUE_EVERY if is_near else READ_EVERY)


def list_events(memory: Memory, instance_ids: Collection[str]) -> list[SystemEvent]:
    """Return the known events of these machines, the earliest first."""
    events = memory.system_events.events if memory.system_events else ()
    return [event for event in events if event.instance_id in instance_ids]


def find_near(memory: Memory, instance_ids: Collection[str], at: datetime) -> list[SystemEvent]:
    """Return the events within REPLACE_WITHIN that replacing the machine would avoid, the earliest first.

    The reboot of a machine with local data is left out: it costs minutes, and a replacement costs the data.
    """
    events = list_events(memory, instance_ids)
    with_data = list_machines_with_data(memory) if events else set()
    return [
        event
        for event in events
        if event.is_avoidable
        and not (event.is_reboot and event.instance_id in with_data)
        and _time_left(event, at) <= REPLACE_WITHIN
        and not memory.machine(event.instance_id).is_paused
    ]


def find_due(
    memory: Memory, instance_ids: Collection[str], windows: Sequence[MaintenanceWindow], at: datetime
) -> list[SystemEvent]:
    """Return the maintenance events whose machines may be replaced now, the earliest first. Outside the
    maintenance windows, these are only the urgent ones."""
    if memory.system_events is None or memory.system_events.error:
        return []
    lead = URGENT_WITHIN if closed_until(windows, at) else REPLACE_WITHIN
    near = find_near(memory, instance_ids, at)
    return [
        event for event in near if event.status == "Scheduled" and timedelta() < _time_left(event, at) <= lead
    ]


def cloud_blockers(memory: Memory, observation: ClusterObservation) -> Iterator[Problem]:
    """Yield the subscriptions, locks and planned maintenance, for `wdrip status` and the MasterSet."""
    yield from subscription_blockers(observation)
    for lock in sorted({machine.lock for machine in observation.machines} - {"", names.LOCK_RECLAIMED}):
        locked = [machine for machine in observation.machines if machine.lock == lock]
        is_serious = lock == DEBT or any(machine.role == names.ROLE_MASTER for machine in locked)
        yield Problem(
            kind=EventKind.UNHEALTHY if is_serious else None,
            reason=Reason.MACHINE_LOCKED,
            message=describe_lock([machine.instance_id for machine in locked], lock),
        )
    yield from _find_maintenance(memory, observation)
    if memory.system_events is not None and (error := memory.system_events.error):
        yield Problem(reason=Reason.MAINTENANCE_UNKNOWN, message=error)


def _find_maintenance(memory: Memory, observation: ClusterObservation) -> list[Problem]:
    """Return a problem for the earliest maintenance event of each machine, or else for its expiry."""
    by_instance: dict[str, Problem] = {}
    for event in list_events(memory, {machine.instance_id for machine in observation.machines}):
        problem = Problem(
            kind=EventKind.MAINTENANCE_PLANNED,
            reason=event.type,
            subject=event.instance_id,
            message=event.describe(),
            until=event.not_before,
            urgent=True,
        )
        by_instance.setdefault(event.instance_id, problem)
    for problem in find_expiring(observation):
        by_instance.setdefault(problem.subject, problem)
    return list(by_instance.values())[:MAX_ALERTS]


def describe_lock(instance_ids: Sequence[str], lock: str) -> str:
    remedy = "pay the account's bills" if lock == DEBT else "see the ECS console"
    return f"ECS has locked {abbreviate_list(instance_ids)} ({lock}); {remedy}"


def _time_left(event: SystemEvent, at: datetime) -> timedelta:
    return timedelta.max if event.not_before is None else event.not_before - at
