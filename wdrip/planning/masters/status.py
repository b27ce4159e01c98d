"""The MasterSet's status: for `kubectl get masterset`, and to explain why it waits."""

from collections.abc import Iterable, Iterator

from pydantic import Field

from wdrip.models.api.conditions import Condition, Reason
from wdrip.models.api.conditions import ConditionType as Type
from wdrip.models.backup.health import BackupHealth
from wdrip.models.base.parsing import Document
from wdrip.models.base.text import Text
from wdrip.models.observation.addon import AddonHealth
from wdrip.models.reconcile.decision import Decision, Wait
from wdrip.models.reconcile.master_replicas import ReplicasCheck, check_replicas
from wdrip.planning.etcd.space import describe_database_size, is_nearly_full
from wdrip.planning.facts import blockers
from wdrip.planning.facts.advice import advise_on_data_difference
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.network_check import report_blocked_network
from wdrip.planning.gates.overload import report_overloads
from wdrip.planning.masters.certificates import describe_expiry, expires_soon
from wdrip.planning.pools.status import with_transition_times

_PHASES = {
    "settled": Reason.READY,
    "act": Reason.WORKING,
    "wait": Reason.WAITING,
    "quorum-lost": Reason.QUORUM_LOST,
}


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
    conditions += [*_master_conditions(plane), *_component_conditions(plane), *_etcd_conditions(plane)]
    conditions += [*_pause_conditions(plane), *_cloud_conditions(plane)]
    return MasterSetStatus(
        observed_generation=master_set.generation,
        replicas=len(plane.masters),
        ready_replicas=ready,
        up_to_date_replicas=sum(master.id not in plane.outdated.ids for master in plane.masters),
        phase=phase,
        message=message or check.message,
        conditions=with_transition_times(conditions, previous, master_set.generation, plane.at),
    )


def _condition(type_: Type, holds: bool | None, reason: str, message: str = "") -> Condition:
    status = "Unknown" if holds is None else str(holds)
    return Condition(type=type_, status=status, reason=reason, message=message)


def _pause_conditions(plane: ControlPlane) -> Iterator[Condition]:
    """Yield the conditions for a paused cluster, paused Nodes, and a closed maintenance window."""
    if pause := plane.memory.pause:
        yield _condition(Type.PAUSED, True, Reason.PAUSED, pause.describe())
    for type_, reason in (
        (Type.NODES_PAUSED, Reason.NODE_PAUSED),
        (Type.MAINTENANCE_PENDING, Reason.OUTSIDE_WINDOW),
    ):
        if messages := [blocker.message for blocker in plane.memory.obstacles if blocker.reason == reason]:
            yield _condition(type_, True, reason, "; ".join(messages))


def _cloud_conditions(plane: ControlPlane) -> Iterator[Condition]:
    def describe(reason: Reason) -> str:
        return "; ".join(blocker.message for blocker in plane.memory.obstacles if blocker.reason == reason)

    if message := describe(Reason.MAINTENANCE_PLANNED):
        yield _condition(Type.CLOUD_MAINTENANCE, True, Reason.MAINTENANCE_PLANNED, message)
    elif message := describe(Reason.MAINTENANCE_UNKNOWN):
        yield _condition(Type.CLOUD_MAINTENANCE, None, Reason.MAINTENANCE_UNKNOWN, message)
    for reason in (Reason.SUBSCRIBED, Reason.SUBSCRIPTION_EXPIRING):
        if message := describe(reason):
            yield _condition(Type.SUBSCRIPTIONS, True, reason, message)
    if message := describe(Reason.MACHINE_LOCKED):
        yield _condition(Type.MACHINES_LOCKED, True, Reason.MACHINE_LOCKED, message)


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
    if overloads := report_overloads(plane):
        yield _condition(Type.CPU_SUFFICES, False, Reason.MASTER_OVERLOADED, overloads[0].message)
    if disagreement := plane.observation.disagreement:
        yield _condition(Type.ETCD_REPORTS_AGREE, False, Reason.REPORTS_DIFFER, disagreement)


def _component_conditions(plane: ControlPlane) -> Iterator[Condition]:
    for wait in report_blocked_network(plane.memory.network_check):
        yield _condition(Type.POD_NETWORK_CONNECTED, False, Reason.POD_NETWORK_BLOCKED, wait.message)
    if message := blockers.describe_controllers(plane.observation, plane.memory):
        yield _condition(Type.CONTROLLERS_RUNNING, False, Reason.CONTROLLERS_STALLED, message)
    elif names := plane.memory.unelected:
        message = f"wdrip cannot monitor components that run without leader election: {', '.join(names)}"
        yield _condition(Type.CONTROLLERS_RUNNING, None, Reason.NOT_ELECTED, message)
    elif plane.observation.leaders is not None:
        yield _condition(Type.CONTROLLERS_RUNNING, True, Reason.LEASES_RENEWED)
    for problem in blockers.find_problems(plane.observation, plane.memory):
        if problem.reason != Reason.CONTROLLERS_STALLED:
            yield _condition(Type.JOINABLE, False, problem.reason, problem.message)
            break


def _etcd_conditions(plane: ControlPlane) -> Iterator[Condition]:
    members = plane.members
    if size := describe_database_size(members):
        reason = Reason.NEARLY_FULL if any(map(is_nearly_full, members)) else Reason.ENOUGH
        if plane.is_etcd_full:
            reason = Reason.FULL
        yield _condition(Type.ETCD_HAS_SPACE, reason == Reason.ENOUGH, reason, f"the database size is {size}")
    if difference := advise_on_data_difference(plane):
        yield _condition(Type.ETCD_CONSISTENT, False, Reason.DATA_DIFFERS, difference)
    elif plane.memory.comparison_failed and len(members) > 1:
        message = "the members' data could not be compared, and wdrip retries every hour; "
        message += "see /var/lib/wdrip/operations/compare-etcd-data/log on the masters"
        yield _condition(Type.ETCD_CONSISTENT, None, Reason.NOT_COMPARED, message)
