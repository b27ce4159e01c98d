"""The MasterSet's status: for `kubectl get masterset`, and to explain why it waits."""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from pydantic import Field

from wdrip.models.api.conditions import Condition, Reason
from wdrip.models.api.conditions import ConditionType as Type
from wdrip.models.backup.health import BackupHealth
from wdrip.models.base.event_kind import EventKind
from wdrip.models.base.parsing import Document
from wdrip.models.base.text import Text
from wdrip.models.change_state.change import Change, ChangePhase
from wdrip.models.observation.addon import AddonHealth
from wdrip.models.reconcile.decision import Decision, Wait
from wdrip.models.reconcile.master_replicas import ReplicasCheck, check_replicas
from wdrip.models.reconcile.problem import Problem
from wdrip.planning.etcd.space import describe_database_size, is_nearly_full
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.masters.certificates import describe_expiry, expires_soon
from wdrip.planning.pools.status import with_transition_times

_PHASES = {
    "settled": Reason.READY,
    "act": Reason.WORKING,
    "wait": Reason.WAITING,
    "quorum-lost": Reason.QUORUM_LOST,
}

_CONDITIONS: Mapping[str, tuple[Type, bool | None]] = {
    Reason.MASTER_OVERLOADED: (Type.CPU_SUFFICES, False),
    Reason.POD_NETWORK_BLOCKED: (Type.POD_NETWORK_CONNECTED, False),
    Reason.NO_POD_NETWORK: (Type.POD_NETWORK_CONNECTED, False),
    Reason.CONTROLLERS_STALLED: (Type.CONTROLLERS_RUNNING, False),
    Reason.JOINS_BROKEN: (Type.JOINABLE, False),
    Reason.JOIN_REFUSED: (Type.JOINABLE, False),
    Reason.DATA_DIFFERS: (Type.ETCD_CONSISTENT, False),
    Reason.READ_FAILED: (Type.API_READABLE, False),
    Reason.NODE_TERMINATING: (Type.NODES_REMOVED, False),
    Reason.WRITE_REFUSED: (Type.WRITES_ACCEPTED, False),
    Reason.WRITE_FAILED: (Type.WRITES_ACCEPTED, False),
    Reason.NODE_PAUSED: (Type.NODES_PAUSED, True),
    Reason.OUTSIDE_WINDOW: (Type.MAINTENANCE_PENDING, True),
    Reason.MAINTENANCE_PLANNED: (Type.CLOUD_MAINTENANCE, True),
    Reason.MAINTENANCE_UNKNOWN: (Type.CLOUD_MAINTENANCE, None),
    Reason.SUBSCRIBED: (Type.SUBSCRIPTIONS, True),
    Reason.SUBSCRIPTION_EXPIRING: (Type.SUBSCRIPTIONS, True),
    Reason.MACHINE_LOCKED: (Type.MACHINES_LOCKED, True),
}
"""The condition that shows the problems of each reason, and its status."""


class MasterSetStatus(Document):
    """The observed state, and why it differs from the desired one."""

    observed_generation: int = Field(alias="observedGeneration")
    replicas: int
    """Master machines."""
    ready_replicas: int = Field(alias="readyReplicas")
    """Masters that have joined, are healthy, and are behind the load balancer."""
    up_to_date_replicas: int = Field(default=0, alias="upToDateReplicas")
    """Masters that are made from the cluster's present configuration and package."""
    phase: str
    """`Ready`, `Working`, `Waiting`, `Refused` or `QuorumLost`."""
    message: Text = ""
    """What wdrip is doing or waiting for."""
    conditions: list[Condition] = Field(default_factory=list)


def masters_status(
    plane: ControlPlane,
    decision: Decision,
    previous: Iterable[Condition] = (),
    backups: BackupHealth | None = None,
    addons: AddonHealth | None = None,
) -> MasterSetStatus:
    """Return the status after an observation, which must include the MasterSet.

    decision: about the masters. previous: the MasterSet's current conditions. backups: None if unknown, and
    then not reported. addons: their health after the last recovery; None if there was none.
    """
    master_set = plane.observation.master_set
    if master_set is None:
        raise ValueError("the observation has no MasterSet")
    check = check_replicas(master_set.replicas)
    if master_set.problem:
        check = ReplicasCheck(False, Reason.REPLICAS_REFUSED, master_set.problem)
    ready = len(plane.serving_masters)
    phase = _PHASES[decision.kind] if check.accepted else Reason.REFUSED
    message = getattr(decision, "reason", "") if check.accepted else check.message
    reason = decision.reason_code if isinstance(decision, Wait) else phase
    conditions = [
        _condition(Type.READY, phase == Reason.READY and ready == master_set.replicas, reason, message),
        _condition(Type.ACCEPTED, check.accepted, check.reason, check.message),
    ]
    for type_, health in ((Type.BACKED_UP, backups), (Type.ADDONS_RECOVERED, addons)):
        if health is not None:
            conditions.append(_condition(type_, health.ok, health.reason, health.message))
    healthy = _show_verdict(plane.memory.problems)
    conditions += [healthy, *_show_problems(plane.memory.problems)]
    shown = {condition.type for condition in conditions}
    others = (*_master_conditions(plane), *_etcd_conditions(plane), *_other_conditions(plane))
    conditions += (condition for condition in others if condition.type not in shown)
    return MasterSetStatus(
        observed_generation=master_set.generation,
        replicas=len(plane.masters),
        ready_replicas=ready,
        up_to_date_replicas=sum(master.id not in plane.outdated.ids for master in plane.masters),
        phase=phase,
        message=message or healthy.message or check.message,
        conditions=with_transition_times(conditions, previous, master_set.generation, plane.at),
    )


def _condition(type_: Type, holds: bool | None, reason: str, message: str = "") -> Condition:
    status = "Unknown" if holds is None else str(holds)
    return Condition(type=type_, status=status, reason=reason, message=message)


def _show_verdict(problems: Sequence[Problem]) -> Condition:
    if worst := next((problem for problem in problems if problem.is_unhealthy), None):
        return _condition(Type.HEALTHY, False, worst.reason, worst.describe())
    return _condition(Type.HEALTHY, True, Reason.NO_PROBLEM)


def _show_problems(problems: Sequence[Problem]) -> Iterator[Condition]:
    """Yield the conditions of `_CONDITIONS`. Each has the first of its reasons that a problem has."""
    by_type: dict[Type, list[tuple[str, Problem]]] = {}
    for problem in problems:
        # The reason of ECS's maintenance is the type of its event.
        is_event = problem.kind is EventKind.MAINTENANCE_PLANNED and problem.reason not in _CONDITIONS
        reason = Reason.MAINTENANCE_PLANNED if is_event else problem.reason
        if reason in _CONDITIONS:
            by_type.setdefault(_CONDITIONS[reason][0], []).append((reason, problem))
    for (reason, first), *others in by_type.values():
        type_, status = _CONDITIONS[reason]
        # The message of a failure ends with its remedy, which a longer text could lose.
        alike = [one.message for other, one in others if status and other == reason]
        yield _condition(type_, status, reason, "; ".join((first.message, *alike)))


def _other_conditions(plane: ControlPlane) -> Iterator[Condition]:
    if names := plane.memory.unelected:
        message = f"wdrip cannot monitor components that run without leader election: {', '.join(names)}"
        yield _condition(Type.CONTROLLERS_RUNNING, None, Reason.NOT_ELECTED, message)
    elif plane.observation.leaders is not None:
        yield _condition(Type.CONTROLLERS_RUNNING, True, Reason.LEASES_RENEWED)
    if pause := plane.memory.pause:
        yield _condition(Type.PAUSED, True, Reason.PAUSED, pause.describe())
    yield from change_conditions(plane.record.change if plane.record else None)


def _master_conditions(plane: ControlPlane) -> Iterator[Condition]:
    if certificates := plane.memory.certificates:
        valid = not expires_soon(certificates, plane.at)
        reason = Reason.VALID if valid else Reason.EXPIRING
        yield _condition(
            Type.CERTIFICATES_VALID, valid, reason, describe_expiry(certificates, plane.at, plane.record)
        )
    if deleted := plane.memory.deleted_addons:
        message = f"deleted, and not recreated: {', '.join(deleted)}"
        yield _condition(Type.ADDONS_PRESENT, False, Reason.DELETED, message)
    # Killed processes, such as etcd, restart within seconds, so they may look healthy at every observation.
    nodes = [(master.id, master.node) for master in plane.masters]
    if killed := [
        f"{', '.join(node.oom_killed)} on {id_}" for id_, node in nodes if node and node.oom_killed
    ]:
        message = f"a machine recently ran out of memory and killed processes: {'; '.join(killed)}"
        yield _condition(Type.MEMORY_SUFFICES, False, Reason.OUT_OF_MEMORY, message)
    if disagreement := plane.observation.disagreement:
        yield _condition(Type.ETCD_REPORTS_AGREE, False, Reason.REPORTS_DIFFER, disagreement)


def _etcd_conditions(plane: ControlPlane) -> Iterator[Condition]:
    members = plane.members
    if size := describe_database_size(members):
        reason = Reason.NEARLY_FULL if any(map(is_nearly_full, members)) else Reason.ENOUGH
        if plane.is_etcd_full:
            reason = Reason.FULL
        yield _condition(Type.ETCD_HAS_SPACE, reason == Reason.ENOUGH, reason, f"the database size is {size}")
    if plane.memory.comparison_failed and len(members) > 1:
        message = "the members' data could not be compared, and wdrip retries every hour; "
        message += "see /var/lib/wdrip/operations/compare-etcd-data/log on the masters"
        yield _condition(Type.ETCD_CONSISTENT, None, Reason.NOT_COMPARED, message)


def change_conditions(change: Change | None) -> list[Condition]:
    """Return the condition `Changing`, unless the last change is done."""
    if change is None or change.phase is ChangePhase.DONE:
        return []
    running = change.phase is ChangePhase.RUNNING
    return [
        Condition(
            type=Type.CHANGING,
            status="True" if running else "False",
            reason=Reason.CHANGE_RUNNING if running else Reason.CHANGE_STOPPED,
            message=change.describe() + (f": {change.stage.title}" if running and change.stage else ""),
        )
    ]
