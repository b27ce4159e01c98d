"""The status of a NodePool."""

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime

from wdrip.models.api.conditions import Condition, ConditionType, Reason
from wdrip.models.api.node_pool import NodePoolStatus, PoolPhase
from wdrip.models.observation.cluster import NodePoolState
from wdrip.models.observation.pools import PoolObservation, ScalingDecision
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.decision import Act, Decision, Settled, Wait
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts import backoffs
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.impaired_nodes import describe_missing_network
from wdrip.planning.pools.drain import BlockedPod
from wdrip.planning.pools.kept import explain_kept
from wdrip.planning.pools.machines import PoolMachines, classify_machines
from wdrip.planning.pools.outdated import find_outdated, find_rollout
from wdrip.planning.pools.scale import wait_if_protected
from wdrip.planning.pools.size import contested_until
from wdrip.planning.pools.spot_volumes import describe_risk


def pool_status(
    plane: ControlPlane,
    pool: NodePoolState,
    decision: Decision,
    facts: PoolObservation,
    previous: Iterable[Condition] = (),
    blocked: Sequence[BlockedPod] = (),
    refused: str = "",
    scaling: ScalingDecision | None = None,
) -> NodePoolStatus:
    """Build the pool's status. Requires an observation whose Nodes could be read.

    decision: from `plan_pool`. previous: the current conditions. blocked: the pods that delay a running
    drain. refused: why wdrip's finalizer could not be written.
    """
    machines = classify_machines(plane, pool.name)
    ready_nodes = [machine.node_name for machine in machines.ready]
    without_network = sorted(name for name in ready_nodes if plane.nodes[name].lacks_network)
    if without_network and isinstance(decision, Settled):
        decision = Wait(message=describe_missing_network(without_network), reason_code=Reason.NO_POD_NETWORK)
    phase = _find_phase(pool, decision, machines)
    if phase in (PoolPhase.GROWING, PoolPhase.SHRINKING) and find_rollout(plane, pool).is_active:
        phase = PoolPhase.REPLACING
    outdated = {machine.instance_id for machine in find_outdated(plane, pool)}
    message = "" if phase is PoolPhase.READY else getattr(decision, "reason", "")
    failed_drain = _find_failed_drain(plane, machines)
    budget = failed_drain.blocked_by if failed_drain is not None else ""
    if blocked:
        budget = blocked[0].budget
        message += f"; PodDisruptionBudget {budget} blocks {blocked[0].pod}"
    ready = Condition(
        type=ConditionType.READY,
        status="True" if phase is PoolPhase.READY else "False",
        reason=decision.reason_code if isinstance(decision, Wait) else phase.value,
        message=message,
    )
    conditions = [ready, _drain_condition(budget, failed_drain)]
    if scaling is not None:
        conditions.append(_unplaced_condition(scaling))
    if risk := describe_risk(pool, facts):
        conditions.append(_true_condition(ConditionType.LOCAL_VOLUMES_AT_RISK, Reason.SPOT_INSTANCE, risk))
    if kept := explain_kept(plane, pool):
        conditions.append(_true_condition(ConditionType.MACHINES_OUTDATED, kept.reason, kept.message))
        message = message or kept.message
    conditions += _transient_conditions(plane, pool, refused)
    return NodePoolStatus(
        observed_generation=pool.generation,
        replicas=len(machines.all),
        ready_replicas=len(ready_nodes) - len(without_network),
        up_to_date_replicas=sum(machine.instance_id not in outdated for machine in machines.active),
        phase=phase,
        message=message,
        instance_type=facts.instance_type,
        blocking_budget=budget,
        autoscaling_reason=scaling.reason if scaling is not None else "",
        conditions=with_transition_times(conditions, previous, pool.generation, plane.at),
    )


def _true_condition(kind: ConditionType, reason: str, message: str) -> Condition:
    return Condition(type=kind, status="True", reason=reason, message=message)


def _drain_condition(budget: str, failed_drain: Attempt | None) -> Condition:
    """Return the DrainBlocked condition. budget: the blocking PodDisruptionBudget, if any."""
    if budget:
        message = f"PodDisruptionBudget {budget} allows no eviction"
        return _true_condition(ConditionType.DRAIN_BLOCKED, Reason.POD_DISRUPTION_BUDGET, message)
    if failed_drain is not None and (refusal := failed_drain.refusal) is not None:
        message = refusal.describe(f"{failed_drain.subject} was not drained: ")
        return _true_condition(ConditionType.DRAIN_BLOCKED, Reason.REQUEST_REFUSED, message)
    return Condition(type=ConditionType.DRAIN_BLOCKED, status="False", reason=Reason.NOTHING_BLOCKS)


def _transient_conditions(plane: ControlPlane, pool: NodePoolState, refused: str) -> Iterator[Condition]:
    """Yield the conditions that exist only while they are true."""
    if (wait := wait_if_protected(pool)) is not None:
        yield _true_condition(ConditionType.DELETION_BLOCKED, wait.reason_code, wait.message)
    if (until := contested_until(plane, pool)) is not None:
        message = (
            f"another writer reset desiredCapacity; until {until:%H:%M:%S} UTC wdrip does not write it, and "
            f"the pool does not shrink below {pool.spec.requested}; remove the field from the manifest"
        )
        yield _true_condition(ConditionType.SIZE_CONTESTED, Reason.RESET_BY_ANOTHER_WRITER, message)
    if refused:
        yield _true_condition(ConditionType.WRITES_REFUSED, Reason.REQUEST_REFUSED, refused)


def _unplaced_condition(scaling: ScalingDecision) -> Condition:
    """Report pending pods that no new machine would help."""
    if not scaling.unplaced:
        return Condition(type=ConditionType.PODS_UNPLACED, status="False", reason=Reason.NO_PODS_WAITING)
    first = scaling.unplaced[0]
    more = f"; and {scaling.unplaced_count - 1} more" if scaling.unplaced_count > 1 else ""
    message = f"no machine for pod {first.namespace}/{first.name}: {first.message}{more}"
    return _true_condition(ConditionType.PODS_UNPLACED, Reason.NO_MACHINE_HELPS, message)


def with_transition_times(
    conditions: Iterable[Condition], previous: Iterable[Condition], generation: int, now: datetime
) -> list[Condition]:
    """Set `lastTransitionTime` and `observedGeneration`. The time changes only when the status does."""
    before = {condition.type: condition for condition in previous}
    result = []
    for condition in conditions:
        old = before.get(condition.type)
        since = old.last_transition_time if old is not None and old.status == condition.status else None
        update = {"last_transition_time": since or now, "observed_generation": generation}
        result.append(condition.model_copy(update=update))
    return result


def _find_phase(pool: NodePoolState, decision: Decision, machines: PoolMachines) -> PoolPhase:
    if pool.deleting:
        return PoolPhase.DELETING
    if isinstance(decision, Wait):
        phases: dict[str, PoolPhase] = {
            Reason.REFUSED: PoolPhase.REFUSED,
            Reason.JOINING: PoolPhase.GROWING,
            Reason.REPLACING: PoolPhase.REPLACING,
        }
        return phases.get(decision.reason_code, PoolPhase.WAITING)
    if not isinstance(decision, Act):
        return PoolPhase.READY
    if any(machine.instance_id in decision.target.instance_ids for machine in machines.failed):
        return PoolPhase.REPLACING
    return PoolPhase.SHRINKING if decision.step is StepKind.SHRINK_POOL else PoolPhase.GROWING


def _find_failed_drain(plane: ControlPlane, machines: PoolMachines) -> Attempt | None:
    """Of each machine's last removal, return the newest that has failed recently."""
    failures = [
        last
        for machine in machines.all
        if (last := plane.memory.last(machine.instance_id, StepKind.SHRINK_POOL)) is not None
        and last.outcome is Outcome.FAILED
        and plane.at < last.finished + backoffs.REMOVAL.after(1)
    ]
    return max(failures, key=lambda attempt: attempt.finished, default=None)
