"""Finds the problems of a cluster that users are notified of, from the result of one pass."""

from collections.abc import Iterator, Sequence
from datetime import timedelta

from wdrip.models.api.conditions import NEEDS_USER, Reason
from wdrip.models.backup.health import BackupHealth
from wdrip.models.base.event_kind import EventKind
from wdrip.models.cluster.rotation_advice import describe_interruption, describe_waiting
from wdrip.models.events.alerts import MAX_ALERTS, Problem, rate_severity
from wdrip.models.reconcile.decision import Act, Decision, QuorumLost, Wait
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import ActionNeeded, Memory
from wdrip.planning.etcd.space import describe_database_size, is_nearly_full
from wdrip.planning.facts import symptoms
from wdrip.planning.facts.advice import advise_on_data_difference
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.corrupt_alarm import describe_corrupt_alarm
from wdrip.planning.facts.subscriptions import find_expiring
from wdrip.planning.facts.system_events import list_events
from wdrip.planning.gates.pause import is_node_pause
from wdrip.planning.masters.certificates import RENEW_BEFORE_EXPIRY, describe_expiry, expires_soon
from wdrip.planning.reconcile.decide import Plan

RENEWAL_OVERDUE = "RenewalOverdue"

MAX_ACTIONS = 10
"""How many held machines, and how many other waits that need a user, are reported at a time."""

_RENEWED_BY = RENEW_BEFORE_EXPIRY - timedelta(days=10)
"""A certificate with less time left should have been renewed, even with a weekly maintenance window."""

_REMIND_OF_ROTATION = timedelta(days=7)

_BREAKERS = (Reason.CIRCUIT_BREAKER, Reason.THROTTLED)
_ABOUT_ONE_MACHINE = (Reason.MACHINE_HELD, Reason.LOCAL_VOLUME_LOST)
_NOTIFIED_APART = (*_ABOUT_ONE_MACHINE, Reason.MASTER_OVERLOADED, Reason.POD_NETWORK_BLOCKED)
_URGENT_BACKUPS = (Reason.BACKUP_BAD, Reason.BACKUPS_PUBLIC)
_MASTER_SYMPTOMS = {
    symptoms.STOPPED: "is stopped",
    symptoms.UNREADY: "is not Ready",
    symptoms.NODE_MISSING: "has lost its Node",
}


def list_actions_needed(plane: ControlPlane, plan: Plan) -> tuple[ActionNeeded, ...]:
    """Return every wait that needs a user's action, not only the one that the pass has chosen."""
    actions = {
        ActionNeeded(reason=wait.reason_code, message=wait.message, subject=wait.subject)
        for wait in (plan.chosen, plan.masters, *plan.waits)
        if isinstance(wait, Wait) and wait.reason_code in NEEDS_USER
    }
    held = {action for action in actions if action.reason in _ABOUT_ONE_MACHINE}
    others = actions - held
    if not held and not plan.complete:
        # This pass could not check for held machines. Report the last known ones, which are still billed.
        held = {action for action in plane.memory.actions_needed if action.reason in _ABOUT_ONE_MACHINE}
    return (*sorted(others, key=_rank)[:MAX_ACTIONS], *sorted(held, key=_rank)[:MAX_ACTIONS])


def _rank(action: ActionNeeded) -> tuple[int, str, str]:
    return list(NEEDS_USER).index(action.reason), action.subject, action.message


def list_problems(plane: ControlPlane, plan: Plan, backups: BackupHealth | None) -> tuple[Problem, ...]:
    """Return the cluster's current problems, except a pending approval, which the workflow adds."""
    decisions = (plan.chosen, plan.masters, *plan.waits)
    actions = list_actions_needed(plane, plan)
    problems = (
        _find_lost_quorum(plan.chosen) or find_unhealthy(plane) or _find_blocked(actions),
        _find_failing_backups(backups),
        _find_circuit_breaker(decisions),
        _find_expiring_certificates(plane),
        _find_unfinished_rotation(plane),
        *list_stalls(plane.memory),
        *_find_held(actions),
        *_find_maintenance(plane),
    )
    return tuple(filter(None, problems))


def list_unknown(plane: ControlPlane, plan: Plan, backups: BackupHealth | None) -> tuple[EventKind, ...]:
    """Return the kinds of problems that this pass could not check, and must not report as resolved."""
    # The planners reach a circuit breaker only when they have nothing else to do for its subject.
    checked_breakers = (
        plane.nodes_readable and not isinstance(plan.chosen, Act) and plane.memory.pause is None
    )
    # A change may wait for a paused master for days, although all masters work.
    only_paused = is_node_pause(plan.masters) and len(plane.serving_masters) >= (plane.desired_masters or 1)
    unknown = {
        # While a lost master is being replaced, the cluster works but is not healthy yet.
        EventKind.UNHEALTHY: not (plane.nodes_readable and (plan.masters_settled or only_paused)),
        EventKind.BACKUPS_FAILING: backups is None,
        EventKind.CIRCUIT_BREAKER: not checked_breakers,
        EventKind.CERTIFICATES_EXPIRING: not plane.memory.certificates,
        EventKind.MAINTENANCE_PLANNED: plane.memory.system_events is None,
    }
    return tuple(kind for kind, is_unknown in unknown.items() if is_unknown)


def find_unhealthy(plane: ControlPlane) -> Problem | None:
    """Return what is wrong with the control plane, the worst first; None if nothing is."""
    findings = sorted(_check_control_plane(plane), key=lambda finding: -rate_severity(finding[0]))
    if not findings:
        return None
    message = "; ".join(dict.fromkeys(message for _, message in findings))
    worst_reason, _ = findings[0]
    return Problem(kind=EventKind.UNHEALTHY, reason=worst_reason, message=message)


def _check_control_plane(plane: ControlPlane) -> Iterator[tuple[str, str]]:
    """Yield the reason and the message of each problem of the API server, etcd and the masters."""
    observation, members = plane.observation, plane.members
    if not observation.split and (alarm := describe_corrupt_alarm(members, plane.config.clusterid)):
        # The alarm causes the other symptoms, and their messages would leave no room for its commands.
        yield Reason.ETCD_CORRUPT, alarm
        return
    if observation.api is Health.UNHEALTHY:
        yield Reason.API_UNREACHABLE, "the API server is down"
    elif observation.api is not Health.HEALTHY:
        yield Reason.API_UNKNOWN, "wdrip cannot query the API server"
    if observation.split:
        yield Reason.ETCD_SPLIT, "the masters form two etcd clusters"
    if difference := advise_on_data_difference(plane):
        yield Reason.DATA_DIFFERS, difference
    if plane.is_etcd_full or any(map(is_nearly_full, members)):
        reason = Reason.ETCD_FULL if plane.is_etcd_full else Reason.NEARLY_FULL
        yield reason, f"etcd's database has {describe_database_size(members)}"
    for member in members:
        if member.health is Health.UNHEALTHY and not member.learner:
            yield Reason.MASTER_UNHEALTHY, f"etcd member {member.name or member.id} is not healthy"
    for master in plane.masters:
        for symptom, state in _MASTER_SYMPTOMS.items():
            if master.id in plane.memory.joined and plane.since(symptom, master.id):
                yield Reason.MASTER_UNHEALTHY, f"master {master.id} {state}"
    yield from ((blocker.reason, blocker.message) for blocker in plane.memory.obstacles if blocker.serious)


def _find_lost_quorum(decision: Decision) -> Problem | None:
    if not isinstance(decision, QuorumLost):
        return None
    return Problem(kind=EventKind.UNHEALTHY, reason=Reason.QUORUM_LOST, message=decision.reason, urgent=True)


def _find_blocked(actions: Sequence[ActionNeeded]) -> Problem | None:
    """Return the first needed user action as a problem, except those with their own notification."""
    first = next((action for action in actions if action.reason not in _NOTIFIED_APART), None)
    if first is None:
        return None
    return Problem(kind=EventKind.UNHEALTHY, reason=first.reason, message=first.message)


def list_stalls(memory: Memory) -> tuple[Problem, ...]:
    """Return a problem for each stall. Each has its own subject, and so its own notification."""
    return tuple(
        Problem(
            kind=EventKind.UNHEALTHY,
            reason=action.reason,
            subject=action.subject,
            message=action.message,
            detail=f"no progress since {shortfall.since:%Y-%m-%d %H:%M} UTC; {shortfall.remedy}",
            urgent=True,
        )
        for action in memory.actions_needed
        if action.reason == Reason.STALLED and (shortfall := memory.shortfalls.get(action.subject))
    )


def _find_held(actions: Sequence[ActionNeeded]) -> list[Problem]:
    """Return a problem for each action that has its own notification, such as a held machine."""
    return [
        Problem(
            kind=EventKind.UNHEALTHY,
            reason=action.reason,
            subject=action.subject or "a machine",
            message=action.message,
            urgent=True,
        )
        for action in actions
        if action.reason in _NOTIFIED_APART
    ]


def _find_circuit_breaker(decisions: Sequence[Decision]) -> Problem | None:
    wait = _find_wait(decisions, _BREAKERS)
    if wait is None:
        return None
    return Problem(kind=EventKind.CIRCUIT_BREAKER, reason=wait.reason_code, message=wait.message, urgent=True)


def _find_wait(decisions: Sequence[Decision], reasons: Sequence[str]) -> Wait | None:
    """Return a wait that has one of the reasons, preferring the earlier reasons."""
    waits = [decision for decision in decisions if isinstance(decision, Wait)]
    return next((wait for reason in reasons for wait in waits if wait.reason_code == reason), None)


def _find_failing_backups(backups: BackupHealth | None) -> Problem | None:
    if backups is None or backups.ok:
        return None
    return Problem(
        kind=EventKind.BACKUPS_FAILING,
        reason=backups.reason,
        message=backups.message,
        urgent=backups.reason in _URGENT_BACKUPS,
    )


def _find_maintenance(plane: ControlPlane) -> list[Problem]:
    """Return a problem for the earliest maintenance event of each machine, or else for its expiry."""
    by_instance: dict[str, Problem] = {}
    for event in list_events(plane.memory, {machine.instance_id for machine in plane.observation.machines}):
        problem = Problem(
            kind=EventKind.MAINTENANCE_PLANNED,
            reason=event.type,
            subject=event.instance_id,
            message=event.describe(),
            until=event.not_before,
            urgent=True,
        )
        by_instance.setdefault(event.instance_id, problem)
    for problem in find_expiring(plane.observation):
        by_instance.setdefault(problem.subject, problem)
    return list(by_instance.values())[:MAX_ALERTS]


def _find_unfinished_rotation(plane: ControlPlane) -> Problem | None:
    """Return a problem if a rotation was interrupted, or has waited for a week."""
    record = plane.record
    if record is None or record.rotation is None:
        return None
    if message := describe_interruption(record):
        kind, reason = EventKind.UNHEALTHY, Reason.ROTATION_INTERRUPTED
    elif plane.at - record.rotation.since >= _REMIND_OF_ROTATION and (message := describe_waiting(record)):
        kind, reason = EventKind.CERTIFICATES_EXPIRING, Reason.ROTATION_WAITING
    else:
        return None
    return Problem(kind=kind, reason=reason, subject="rotation", message=message, urgent=True)


def _find_expiring_certificates(plane: ControlPlane) -> Problem | None:
    certificates = plane.memory.certificates
    if not expires_soon(certificates, plane.at):
        return None
    overdue = any(certificate.ends - plane.at < _RENEWED_BY for certificate in certificates.values())
    return Problem(
        kind=EventKind.CERTIFICATES_EXPIRING,
        reason=RENEWAL_OVERDUE if overdue else Reason.EXPIRING,
        message=describe_expiry(certificates, plane.at, plane.record),
        urgent=True,
    )
