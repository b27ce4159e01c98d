"""A pool's status: for `kubectl get nodepool`, and to explain why it waits."""

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime

from wdrip.models.api.node_pool import Condition, NodePoolStatus, PoolPhase
from wdrip.models.observation.cluster import NodePoolState
from wdrip.models.observation.refusal import describe_failure, find_refusal
from wdrip.models.observation.workload import PoolObservation, ScalingDecision
from wdrip.models.reconcile.decision import REFUSED, Act, Decision, StepKind, Wait
from wdrip.models.reconcile.memory import Attempt, Outcome
from wdrip.planning.control_plane import ControlPlane
from wdrip.planning.pools.drain import BlockedPod
from wdrip.planning.pools.machines import PoolMachines, pool_machines
from wdrip.planning.pools.pauses import PAUSE_AFTER_STUCK_DRAIN, REQUEST_REFUSED
from wdrip.planning.pools.scale import wait_for_unprotect
from wdrip.planning.pools.size import contested_until

READY = "Ready"
DRAIN_BLOCKED = "DrainBlocked"
PODS_UNPLACED = "PodsUnplaced"
DELETION_BLOCKED = "DeletionBlocked"
SIZE_CONTESTED = "SizeContested"
WRITES_REFUSED = "WritesRefused"


def pool_status(
    plane: ControlPlane,
    pool: NodePoolState,
    decision: Decision,
    outlook: PoolObservation,
    previous: Iterable[Condition] = (),
    blocked: Sequence[BlockedPod] = (),
    refused: str = "",
) -> NodePoolStatus:
    """The status after an observation. decision: of `plan_pool` for this pool. previous: its present
    conditions. blocked: the pods that delay a running drain. refused: why wdrip's finalizer or a Node's
    labels could not be written.

    The observation must have Nodes.
    """
    machines = pool_machines(plane, pool.name)
    phase = _phase(pool, decision, machines)
    message = "" if phase is PoolPhase.READY else getattr(decision, "reason", "")
    given_up = _given_up(plane, machines)
    budget = given_up.blocked_by if given_up is not None else ""
    if blocked:
        budget = blocked[0].budget
        message += f"; PodDisruptionBudget {budget} blocks {blocked[0].pod}"
    conditions = [
        Condition(
            type=READY,
            status="True" if phase is PoolPhase.READY else "False",
            reason=decision.condition if isinstance(decision, Wait) else phase.value,
            message=message,
        ),
        _drain_blocked(budget, given_up),
    ]
    if outlook.scale is not None:
        conditions.append(_unplaced(outlook.scale))
    conditions += _interference(plane, pool, refused)
    return NodePoolStatus(
        observed_generation=pool.generation,
        replicas=len(machines.all),
        ready_replicas=len(machines.ready),
        phase=phase,
        message=message,
        instance_type=outlook.instance_type,
        blocking_budget=budget,
        autoscaling_reason=outlook.scale.reason if outlook.scale is not None else "",
        conditions=with_transition_times(conditions, previous, pool.generation, plane.at),
    )


def _drain_blocked(budget: str, given_up: Attempt | None) -> Condition:
    """It names what blocked a drain also while the next machine is tried."""
    if budget:
        message = f"PodDisruptionBudget {budget} allows no eviction"
        return Condition(type=DRAIN_BLOCKED, status="True", reason="PodDisruptionBudget", message=message)
    if given_up is not None and (refusal := find_refusal(given_up.detail)) is not None:
        message = refusal.describe(f"{given_up.subject} was not drained: ")
        return Condition(type=DRAIN_BLOCKED, status="True", reason=REQUEST_REFUSED, message=message)
    return Condition(type=DRAIN_BLOCKED, status="False", reason="NothingBlocks")


def _interference(plane: ControlPlane, pool: NodePoolState, refused: str) -> Iterator[Condition]:
    """The conditions that exist only while they are true."""
    if (hold := wait_for_unprotect(pool)) is not None:
        yield Condition(type=DELETION_BLOCKED, status="True", reason=hold.condition, message=hold.reason)
    if (until := contested_until(plane, pool)) is not None:
        message = (
            f"another writer reset desiredCapacity; until {until:%H:%M:%S} UTC wdrip does not write it, and "
            f"the pool does not shrink below {pool.spec.requested}; remove the field from the manifest"
        )
        yield Condition(type=SIZE_CONTESTED, status="True", reason="ResetByAnotherWriter", message=message)
    if refused:
        yield Condition(
            type=WRITES_REFUSED, status="True", reason=REQUEST_REFUSED, message=describe_failure("", refused)
        )


def _unplaced(verdict: ScalingDecision) -> Condition:
    """Whether pods wait that no further machine would help."""
    if not verdict.unplaced:
        return Condition(type=PODS_UNPLACED, status="False", reason="NoneWaits")
    first = verdict.unplaced[0]
    more = f"; and {verdict.unplaced_count - 1} more" if verdict.unplaced_count > 1 else ""
    return Condition(
        type=PODS_UNPLACED,
        status="True",
        reason="NoMachineHelps",
        message=f"no machine for pod {first.namespace}/{first.name}: {first.why}{more}",
    )


def with_transition_times(
    conditions: Iterable[Condition], previous: Iterable[Condition], generation: int, now: datetime
) -> list[Condition]:
    """The conditions, each with the time of its last transition."""
    before = {each.type: each for each in previous}
    result = []
    for condition in conditions:
        old = before.get(condition.type)
        same = old is not None and old.status == condition.status and old.last_transition_time is not None
        since = old.last_transition_time if same and old is not None else now
        result.append(
            condition.model_copy(update={"last_transition_time": since, "observed_generation": generation})
        )
    return result


def _phase(pool: NodePoolState, decision: Decision, machines: PoolMachines) -> PoolPhase:
    if pool.deleting:
        return PoolPhase.DELETING
    if isinstance(decision, Act):
        return _acting(decision, machines)
    if isinstance(decision, Wait):
        by_condition = {REFUSED: PoolPhase.REFUSED, "Joining": PoolPhase.GROWING}
        return by_condition.get(decision.condition, PoolPhase.WAITING)
    return PoolPhase.READY


def _acting(decision: Act, machines: PoolMachines) -> PoolPhase:
    failed = {machine.instance_id for machine in machines.failed}
    if failed & set(decision.target.instance_ids):
        return PoolPhase.REPLACING
    return PoolPhase.SHRINKING if decision.step is StepKind.SHRINK_POOL else PoolPhase.GROWING


def _given_up(plane: ControlPlane, machines: PoolMachines) -> Attempt | None:
    """The newest drain that was given up and has not been retried yet."""
    given_up = [
        last
        for machine in machines.all
        if (last := plane.memory.last(machine.instance_id, StepKind.SHRINK_POOL)) is not None
        and last.outcome is Outcome.FAILED
        and plane.at < last.finished + PAUSE_AFTER_STUCK_DRAIN
    ]
    return max(given_up, key=lambda attempt: attempt.finished, default=None)
