"""The verdict of a pass: everything that is wrong with the cluster, in one list.

The memory stores that list. The conditions, the notifications, the metrics and `wdrip status` only show it.
"""

from collections.abc import Iterator, Sequence
from datetime import timedelta

from wdrip.models.api.conditions import NEEDS_USER, Reason
from wdrip.models.backup.health import BackupHealth
from wdrip.models.base.event_kind import EventKind
from wdrip.models.change_state.manifests import NOT_APPLIED, advise_on_rejection
from wdrip.models.cluster.rotation_advice import describe_interruption, describe_waiting
from wdrip.models.events.alerts import rate_severity
from wdrip.models.observation.addon import AddonHealth
from wdrip.models.observation.cluster import NodeState
from wdrip.models.reconcile.decision import Decision, QuorumLost, Wait
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.problem import Problem
from wdrip.planning.change.stopped import advise_on_stopped, is_half_done
from wdrip.planning.etcd.quorum import voters
from wdrip.planning.etcd.space import describe_database_size, is_nearly_full
from wdrip.planning.facts import symptoms
from wdrip.planning.facts.advice import advise_on_data_difference
from wdrip.planning.facts.blockers import (
    find_problems,
    observed_blockers,
    recovery_blockers,
    select_write_blockers,
)
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.corrupt_alarm import describe_corrupt_alarm
from wdrip.planning.facts.impaired_nodes import describe_missing_network
from wdrip.planning.facts.known_machines import JOIN_DEADLINE
from wdrip.planning.facts.network_check import report_blocked_network
from wdrip.planning.facts.network_policies import policy_blockers
from wdrip.planning.facts.system_events import cloud_blockers
from wdrip.planning.facts.topology import instance_of
from wdrip.planning.gates.overload import report_overloads
from wdrip.planning.gates.pause import pause_blockers
from wdrip.planning.masters.certificates import RENEW_BEFORE_EXPIRY, describe_expiry, expires_soon
from wdrip.planning.pools.kept import list_kept_warnings
from wdrip.planning.reconcile.findings import Plan
from wdrip.planning.rotation.dependents import rotation_blockers

MAX_ACTIONS = 10
"""How many held machines, and how many other waits that need a user, are reported at a time."""

NETWORK_GRACE = timedelta(minutes=5)
"""How long a user's own pod network may take to start on a Node."""

_RENEWED_BY = RENEW_BEFORE_EXPIRY - timedelta(days=10)
"""A certificate with less time left should have been renewed, even with a weekly maintenance window."""


_REMIND_OF_ROTATION = timedelta(days=7)


_MASTER_SYMPTOMS = {
    symptoms.STOPPED: "the machine of master {} is stopped",
    symptoms.UNREADY: "master {} is not Ready",
    symptoms.NODE_MISSING: "master {} has lost its Node",
}

_BREAKERS = (Reason.CIRCUIT_BREAKER, Reason.THROTTLED)
_ABOUT_ONE_MACHINE = (Reason.MACHINE_HELD, Reason.LOCAL_VOLUME_LOST)
_OBSERVED = (Reason.MASTER_OVERLOADED, Reason.POD_NETWORK_BLOCKED)
_NOTIFIED_APART = (*_ABOUT_ONE_MACHINE, *_OBSERVED)


def list_problems(
    plane: ControlPlane,
    plan: Plan,
    backups: BackupHealth | None,
    addons: AddonHealth | None = None,
    stalls: Sequence[Problem] = (),
    *,
    during_step: bool = False,
) -> tuple[Problem, ...]:
    """Return the cluster's problems, the worst first. A pending approval is the workflow's own.

    plane: its memory still has the last verdict, which stands for what this pass could not check.
    backups, addons: see `PassTask`.
    during_step: the planners see unfinished work, so they cannot add a wait.
    """
    before = plane.memory.problems
    if during_step:
        waits = _update_waits(plane, plan)
    else:
        waits = [*_list_actions_needed(plane, plan), *_find_circuit_breaker(plan)]
    problems = (
        *_find_lost_quorum(plan.chosen),
        *sorted(_check_control_plane(plane), key=lambda problem: -rate_severity(problem.reason)),
        *_list_blockers(plane),
        *waits,
        *stalls,
        *recovery_blockers(addons),
        *_check_pod_network(plane),
        *_check_last_change(plane),
        *(backups.problems if backups else (one for one in before if one.kind is EventKind.BACKUPS_FAILING)),
        *_check_certificates(plane),
        *plan.deferred,
    )
    return tuple(sorted(problems, key=lambda problem: not problem.is_unhealthy))


def _unhealthy(reason: str, message: str, subject: str = "", *, urgent: bool = False) -> Problem:
    return Problem(kind=EventKind.UNHEALTHY, reason=reason, message=message, subject=subject, urgent=urgent)


def _update_waits(plane: ControlPlane, plan: Plan) -> list[Problem]:
    """Return the waits of the last pass that may still hold, and those that need no planner."""
    ended = {*_OBSERVED, Reason.STALLED}
    if plan.complete and not _find_circuit_breaker(plan):
        ended |= {*_BREAKERS}
    if not any(machine.is_paused for machine in plane.memory.machines.values()):
        ended.add(Reason.NODE_PAUSED)
    waits = (one for one in plane.memory.problems if one.needs_user or one.kind is EventKind.CIRCUIT_BREAKER)
    observed = sorted(set(map(_as_problem, _list_observed_waits(plane))), key=_rank)
    return [*(wait for wait in waits if wait.reason not in ended), *observed[:MAX_ACTIONS]]


def _list_observed_waits(plane: ControlPlane) -> list[Wait]:
    return [*report_overloads(plane), *report_blocked_network(plane.memory.network_check)]


def _as_problem(wait: Wait) -> Problem:
    return _unhealthy(
        wait.reason_code, wait.message, wait.subject, urgent=wait.reason_code in _NOTIFIED_APART
    )


def _list_waits(plan: Plan) -> list[Wait]:
    decisions = (plan.chosen, plan.masters, *(finding.decision for finding in plan.findings))
    return [decision for decision in decisions if isinstance(decision, Wait)]


def _list_actions_needed(plane: ControlPlane, plan: Plan) -> list[Problem]:
    """Return every wait that needs a user's action, not only the one that the pass has chosen."""
    waits = (*_list_waits(plan), *_list_observed_waits(plane))
    actions = {_as_problem(wait) for wait in waits if wait.reason_code in NEEDS_USER}
    held = {action for action in actions if action.reason in _ABOUT_ONE_MACHINE}
    others = actions - held
    if not held and not plan.complete:
        # This pass could not check for held machines. Report the last known ones, which are still billed.
        held = {action for action in plane.memory.problems if action.reason in _ABOUT_ONE_MACHINE}
    return [*sorted(others, key=_rank)[:MAX_ACTIONS], *sorted(held, key=_rank)[:MAX_ACTIONS]]


def _rank(action: Problem) -> tuple[int, str, str]:
    return list(NEEDS_USER).index(action.reason), action.subject, action.message


def _find_circuit_breaker(plan: Plan) -> list[Problem]:
    waits = _list_waits(plan)
    tripped = [wait for reason in _BREAKERS for wait in waits if wait.reason_code == reason]
    return [
        Problem(kind=EventKind.CIRCUIT_BREAKER, reason=wait.reason_code, message=wait.message, urgent=True)
        for wait in tripped[:1]
    ]


def _find_lost_quorum(decision: Decision) -> Iterator[Problem]:
    if isinstance(decision, QuorumLost):
        yield _unhealthy(Reason.QUORUM_LOST, decision.reason, urgent=True)


def _check_control_plane(plane: ControlPlane) -> Iterator[Problem]:
    """Yield the problems of the API server, etcd and the masters."""
    observation = plane.observation
    # A member that cannot be read is not known to have recovered.
    members = plane.members or plane.memory.last_members
    if not observation.split and (alarm := describe_corrupt_alarm(members, plane.config.clusterid)):
        # The alarm causes the other symptoms, and their messages would leave no room for its commands.
        yield _unhealthy(Reason.ETCD_CORRUPT, alarm)
        return
    if observation.api is Health.UNHEALTHY:
        yield _unhealthy(Reason.API_UNREACHABLE, "the API server is down")
    elif observation.api is not Health.HEALTHY:
        yield _unhealthy(Reason.API_UNKNOWN, "wdrip cannot query the API server")
    if observation.split:
        yield _unhealthy(Reason.ETCD_SPLIT, "the masters form two etcd clusters")
    if difference := advise_on_data_difference(plane):
        yield _unhealthy(Reason.DATA_DIFFERS, difference)
    if plane.is_etcd_full or any(map(is_nearly_full, members)):
        reason, state = (
            (Reason.ETCD_FULL, "full") if plane.is_etcd_full else (Reason.NEARLY_FULL, "nearly full")
        )
        yield _unhealthy(reason, f"etcd's database is {state}: {describe_database_size(members)}")
    yield from (_unhealthy(Reason.MASTER_UNHEALTHY, fault) for fault in _list_master_faults(plane, members))


def _list_master_faults(plane: ControlPlane, members: Sequence[EtcdMember]) -> Iterator[str]:
    for member in voters(members):
        if plane.since(symptoms.GONE, instance := instance_of(member.name)):
            yield f"the machine of master {instance} is gone"
        elif member.health is Health.UNHEALTHY:
            yield f"etcd member {member.name or member.id} is not healthy"
    for master in plane.masters:
        # The Node of a new master is not Ready until its pod network has started.
        is_joining = not master.is_backend and plane.at < master.machine.created + JOIN_DEADLINE
        for symptom, fault in _MASTER_SYMPTOMS.items():
            is_expected = is_joining and symptom == symptoms.UNREADY
            if plane.memory.machine(master.id).joined and plane.since(symptom, master.id) and not is_expected:
                yield fault.format(master.id)


def _list_blockers(plane: ControlPlane) -> Iterator[Problem]:
    """Yield what hinders wdrip or deserves attention, although the API server may be healthy."""
    observation, memory = plane.observation, plane.memory
    yield from find_problems(observation, memory)
    yield from observed_blockers(observation)
    if observation.api is Health.HEALTHY:
        # Failed writes are reported until the next status is written.
        yield from select_write_blockers(memory.problems)
    yield from pause_blockers(memory, observation)
    yield from cloud_blockers(memory, observation)
    yield from policy_blockers(observation, plane.record) if plane.record else ()
    yield from rotation_blockers(plane)
    yield from list_kept_warnings(plane)


def _check_pod_network(plane: ControlPlane) -> Iterator[Problem]:
    """Yield a problem if Nodes have lacked the user's own pod network for longer than its start takes."""

    def is_overdue(node: NodeState) -> bool:
        # A time in the future comes from a wrong clock, and must hide nothing.
        return node.ready_changed is None or abs(plane.at - node.ready_changed) >= NETWORK_GRACE

    if not plane.nodes_readable:
        yield from (one for one in plane.memory.problems if one.reason == Reason.NO_POD_NETWORK)
    lacking = (node for node in plane.nodes.values() if node.lacks_network and not node.paused)
    if nodes := sorted(node.name for node in lacking if is_overdue(node)):
        yield _unhealthy(Reason.NO_POD_NETWORK, describe_missing_network(nodes), "network plugin")


def _check_last_change(plane: ControlPlane) -> Iterator[Problem]:
    """Yield what a change, or a rotation of the CAs and keys, has left for a user to finish."""
    record = plane.record
    if record is None:
        return
    if record.manifests and record.manifests.failure:
        yield Problem(
            kind=EventKind.UNHEALTHY,
            reason=Reason.MANIFESTS_NOT_APPLIED,
            subject="manifests",
            message=f"{NOT_APPLIED}: {record.manifests.failure}",
            detail=advise_on_rejection(record.name),
        )
    if message := describe_interruption(record):
        yield _unhealthy(Reason.ROTATION_INTERRUPTED, message, "rotation", urgent=True)
    elif record.change and is_half_done(record, has_outdated_masters=bool(plane.outdated.voters)):
        yield Problem(
            kind=EventKind.UNHEALTHY,
            reason=Reason.CHANGE_STOPPED,
            subject="change",
            message=f"the last change is half done: {record.change.describe()}",
            detail=advise_on_stopped(record),
        )
    has_waited = record.rotation is not None and plane.at - record.rotation.since >= _REMIND_OF_ROTATION
    if has_waited and (message := describe_waiting(record)):
        kind, reason = EventKind.CERTIFICATES_EXPIRING, Reason.ROTATION_WAITING
        yield Problem(kind=kind, reason=reason, subject="rotation", message=message, urgent=True)


def _check_certificates(plane: ControlPlane) -> Iterator[Problem]:
    certificates = plane.memory.certificates
    if not expires_soon(certificates, plane.at):
        return
    time_left = min(certificate.ends for certificate in certificates.values()) - plane.at
    message = describe_expiry(certificates, plane.at, plane.record)
    if time_left <= timedelta():
        yield _unhealthy(Reason.CERTIFICATES_EXPIRED, f"certificates have expired: {message}")
    reason = Reason.RENEWAL_OVERDUE if time_left < _RENEWED_BY else Reason.EXPIRING
    yield Problem(kind=EventKind.CERTIFICATES_EXPIRING, reason=reason, message=message, urgent=True)
