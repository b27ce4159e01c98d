"""Simulates the scheduling of pending pods, then lets each pool scale up or down."""

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime, timedelta

from wdrip.models.observation.workload import (
    BudgetState,
    NodeCapacity,
    PodState,
    ScalingDecision,
    UnplacedPod,
)
from wdrip.planning.pools.autoscaler.gpus import GPU
from wdrip.planning.pools.autoscaler.pool import ScaledPool, find_pending_pods
from wdrip.planning.pools.autoscaler.scale_down import ScaleDown
from wdrip.planning.pools.autoscaler.scale_up import ScaleUp
from wdrip.planning.workloads.layout import Layout, SimulatedNode
from wdrip.planning.workloads.scheduling import CPU, MEMORY, group_by_node, placement_order

SCHEDULING_GRACE = timedelta(minutes=5)
"""How long scale-down waits for a pending pod that should fit on an existing or new Node. The scheduler may
apply rules that are not simulated: a pod that it has not placed by then is not expected any more."""

MAX_REPORTED_PODS = 10
"""How many of the pods that no pool can help are named in a decision."""


def decide_scaling(
    pools: Sequence[ScaledPool],
    nodes: Sequence[NodeCapacity],
    pods: Sequence[PodState],
    budgets: Sequence[BudgetState],
    now: datetime,
) -> dict[str, ScalingDecision]:
    """Return the decision for each pool, by name.

    Nodes, pods and budgets are those of the whole cluster, because a pod may fit in any pool. If it fits in
    several, the pool with the smallest machines grows.
    """
    nodes, on_node = sorted(nodes, key=lambda node: node.name), group_by_node(pods)
    layout = Layout(SimulatedNode.of(node, on_node.get(node.name, ())) for node in nodes if node.ready)
    scale_ups = [ScaleUp(pool, layout, nodes, on_node, now) for pool in sorted(pools, key=_machine_size)]
    pending = sorted(find_pending_pods(pods, now), key=placement_order)
    # Do this before placing the pods: a placed pod's anti-affinity would also repel the pod itself.
    unhelped = {up.pool.name: up.find_pods_still_unplaced(pending) for up in scale_ups}
    unplaceable = [(pod, pod.unplaceable) for pod in pods if pod.unplaceable]
    unplaced, pods_expected = [], False
    for pod in pending:
        target = layout.place(pod) or next(filter(None, (up.place_on_planned(pod) for up in scale_ups)), None)
        if target is None:
            unplaced.append(pod)
        elif now - max(filter(None, (pod.unschedulable_since, target.node.ready_since))) < SCHEDULING_GRACE:
            pods_expected = True
        elif any(target.node is node for node in nodes):
            unplaceable.append((pod, f"{target.node.name} seems to have room, but: {pod.unschedulable}"))
    any_placed = len(unplaced) < len(pending)
    decisions: dict[str, ScalingDecision] = {}
    for up in scale_ups:
        decision, unplaced = up.decide(unplaced)
        # Also for a pool at its max: removing a machine that pending pods cannot use makes room for another.
        if decision is None:
            down = ScaleDown(up.pool, up.protect_stuck_node(nodes, unplaced), on_node, budgets, now)
            decision = (None if any_placed else down.remove_refused()) or down.decide(pods_expected)
        update: dict[str, object] = {
            "unhelped_pods": unhelped[up.pool.name],
            "required_zones": tuple(up.required_zones),
        }
        if up.blocked_message and decision.desired == up.pool.desired:
            update["reason"] = up.blocked_message
        decisions[up.pool.name] = decision.model_copy(update=update)
    reported = [
        *((pod, dict.fromkeys(decisions, message)) for pod, message in unplaceable),
        *((pod, reasons) for pod in unplaced if all((reasons := _reasons_by_pool(scale_ups, pod)).values())),
    ]
    return {pool: _with_unplaced(decision, pool, reported) for pool, decision in decisions.items()}


def _reasons_by_pool(scale_ups: Iterable[ScaleUp], pod: PodState) -> dict[str, str]:
    """Return why each pool cannot help the pod; the text is empty for a pool that can or soon might."""
    return {up.pool.name: "" if up.continues else up.why_not(pod) or up.limit_message for up in scale_ups}


def _with_unplaced(
    decision: ScalingDecision, pool: str, reported: Sequence[tuple[PodState, Mapping[str, str]]]
) -> ScalingDecision:
    unplaced = tuple(
        UnplacedPod(namespace=pod.namespace, name=pod.name, uid=pod.uid, message=reasons[pool])
        for pod, reasons in reported[:MAX_REPORTED_PODS]
    )
    return decision.model_copy(update={"unplaced": unplaced, "unplaced_count": len(reported)})


def _machine_size(pool: ScaledPool) -> tuple[int, int, int, str]:
    """Sort key. GPUs come first, because they cost the most."""
    allocatable = pool.template.allocatable
    return allocatable.get(GPU, 0), allocatable.get(CPU, 0), allocatable.get(MEMORY, 0), pool.name
