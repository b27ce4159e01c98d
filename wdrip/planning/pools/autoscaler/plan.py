"""The autoscaler's pass: simulate the scheduling of pending pods, then let each pool scale up or down."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from datetime import datetime, timedelta

from wdrip import names
from wdrip.models.api.node_pool import AutoscalingBounds, AutoscalingMemory
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.observation.cluster import ApiRead, MachineState, NodePoolState, Observed
from wdrip.models.observation.pools import PoolObservation, ScalingDecision, UnplacedPod
from wdrip.models.observation.workload import (
    INSTANCE_TYPE,
    ZONE,
    BudgetState,
    NodeCapacity,
    PodState,
    Workload,
)
from wdrip.models.reconcile.attempt import Outcome, pool_group
from wdrip.models.reconcile.local_data import NodeData
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.pools import backoff
from wdrip.planning.pools.autoscaler.pool import ScaledPool, find_pending_pods
from wdrip.planning.pools.autoscaler.scale_down import ScaleDown
from wdrip.planning.pools.autoscaler.scale_up import ScaleUp
from wdrip.planning.pools.autoscaler.startup import find_stuck_node, is_starting
from wdrip.planning.pools.autoscaler.template import (
    AWAITING_FIRST_GPU,
    GPU,
    build_template,
    with_expected_gpus,
)
from wdrip.planning.pools.machines import classify_machines, measure_setup_time
from wdrip.planning.pools.outdated import find_rollout
from wdrip.planning.pools.size import effective_bounds, with_effective_size
from wdrip.planning.pools.spec import zones_for
from wdrip.planning.workloads.layout import Layout, SimulatedNode
from wdrip.planning.workloads.reservation import Reservation
from wdrip.planning.workloads.scheduling import CPU, MEMORY, group_by_node, placement_order

_NEEDED_FOR_REMOVALS = frozenset((ApiRead.VOLUMES.value, ApiRead.BUDGETS.value))
"""Without these reads the autoscaler would have to guess whether pods can move."""

SCHEDULING_GRACE = timedelta(minutes=5)
"""How long scale-down waits for a pending pod that should fit on an existing or new Node. The scheduler may
apply rules that are not simulated: a pod that it has not placed by then is not expected any more."""

MAX_REPORTED_PODS = 10
"""How many of the pods that no pool can help are named in a decision."""


def plan_autoscaling(
    observed: Observed, memory: Memory, config: ClusterConfig, record: ClusterRecord | None = None
) -> dict[str, ScalingDecision]:
    """Decide the size of each autoscaled pool whose Node size is known. memory: from the previous pass."""
    observation, workload, now = observed.observation, observed.workload, observed.observation.at
    if workload is None:
        return {}
    plane = ControlPlane(observation, memory, config, record)
    zone_labels = _find_zone_labels(workload.nodes, observation.machines)
    setup_times = {name: measure_setup_time(plane, name) for name in observed.pools}
    scaled, starting = [], set[str]()
    for pool in observation.node_pools or ():
        bounds, facts = pool.spec.autoscaling, observed.pools[pool.name]
        if bounds is None or pool.deleting:
            continue
        template = _find_template(pool, facts, workload, observation.machines, config)
        if template is None:
            continue
        pool_nodes = [node for node in workload.nodes if node.pool == pool.name]
        # Extend the Nodes' startup deadline by the time that their `nodeSetup` takes.
        taints, as_of = pool.spec.taints, now - setup_times[pool.name]
        starting |= {
            node.name for node in pool_nodes if is_starting(node, taints, facts.newest_schedulable, as_of)
        }
        base = _describe_pool(plane, with_effective_size(plane, pool), bounds, facts, template)
        # `upcoming` has the zone of each machine that will soon accept pods, which includes starting Nodes.
        machines = plane.machines_by_pool.get(pool.name, ())
        starting_zones = [machine.zone_id for machine in machines if machine.node_name in starting]
        upcoming = (*base.upcoming, *starting_zones)
        stuck = find_stuck_node(pool_nodes, taints, facts.newest_schedulable, as_of)
        scaled.append(replace(base, upcoming=upcoming, stuck=stuck, zone_labels=zone_labels))
    if not scaled:
        return {}
    decisions = decide_scaling(
        scaled, _adjust_nodes(observed, workload, starting, setup_times), workload.pods, workload.budgets, now
    )
    may_remove = _NEEDED_FOR_REMOVALS.isdisjoint(observation.unreadable)
    return decisions if may_remove else _drop_scale_downs(decisions)


def _drop_scale_downs(decisions: Mapping[str, ScalingDecision]) -> dict[str, ScalingDecision]:
    """Return the decisions without their removals. The pods that no pool can help are still reported."""
    kept = {}
    for name, decision in decisions.items():
        if not decision.remove:
            kept[name] = decision
        elif decision.unplaced:
            size = decision.desired + len(decision.remove)
            reason = "no machine is removed while volumes or disruption budgets cannot be read"
            kept[name] = decision.model_copy(update={"desired": size, "remove": (), "reason": reason})
    return kept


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
    unscheduled = [pod for pod in pods if not pod.node]
    pending = sorted(find_pending_pods(unscheduled, now), key=placement_order)
    # Simulating the Nodes takes time for every pod of the cluster, and only pending pods need it.
    simulated = [node for node in nodes if node.ready] if pending else []
    layout = Layout(SimulatedNode.of(node, on_node.get(node.name, ())) for node in simulated)
    scale_ups = [ScaleUp(pool, layout, nodes, on_node, now) for pool in sorted(pools, key=_machine_size)]

    # Find the pods that an earlier scale-up did not help. This must precede the placing of the pods, because
    # a placed pod's anti-affinity would repel the pod itself.
    unhelped = {up.pool.name: up.find_pods_still_unplaced(pending) for up in scale_ups}
    unplaced, overdue, pods_expected = _place_pending(pending, layout, scale_ups, nodes, now)
    any_placed = len(unplaced) < len(pending)

    # Each pool grows for the pods that it can run, and leaves the rest to the next pool.
    decisions: dict[str, ScalingDecision] = {}
    for up in scale_ups:
        decision, unplaced = up.decide(unplaced)
        # A pool at its max scales down too: removing a machine that pending pods cannot use frees a slot.
        if decision is None:
            down = ScaleDown(up.pool, up.protect_stuck_node(nodes, unplaced), on_node, budgets, now)
            # Keep the machines whose join is refused if a pending pod was placed: it may be waiting for one.
            removal = None if any_placed else down.remove_refused()
            decision = removal or down.decide(pods_expected)
        decisions[up.pool.name] = _with_scale_up_findings(decision, up, unhelped[up.pool.name])

    reported = _list_pods_to_report(scale_ups, unscheduled, overdue, unplaced)
    return {pool: _with_unplaced(decision, pool, reported) for pool, decision in decisions.items()}


def _with_scale_up_findings(
    decision: ScalingDecision, scale_up: ScaleUp, unhelped_pods: tuple[str, ...]
) -> ScalingDecision:
    """Add the pods that earlier scale-ups did not help, the required zones, and why the pool cannot grow."""
    update: dict[str, object] = {
        "unhelped_pods": unhelped_pods,
        "required_zones": tuple(scale_up.required_zones),
    }
    if scale_up.blocked_message and decision.desired == scale_up.pool.desired:
        update["reason"] = scale_up.blocked_message
    return decision.model_copy(update=update)


def _list_pods_to_report(
    scale_ups: Sequence[ScaleUp],
    unscheduled: Sequence[PodState],
    overdue: list[tuple[PodState, str]],
    unplaced: Sequence[PodState],
) -> list[tuple[PodState, Mapping[str, str]]]:
    """Return the pods that no pool can help, each with the reasons by pool name.

    unscheduled: all pods without a Node.
    overdue: the pods that stay pending although they seem to fit on a Node, each with a message.
    unplaced: the pods that still fit nowhere after the scale-ups.
    """
    reported: list[tuple[PodState, Mapping[str, str]]] = []
    never_schedulable = [(pod, pod.unplaceable) for pod in unscheduled if pod.unplaceable]
    for pod, message in never_schedulable + overdue:
        reported.append((pod, {up.pool.name: message for up in scale_ups}))
    for pod in unplaced:
        reasons = _reasons_by_pool(scale_ups, pod)
        if all(reasons.values()):
            reported.append((pod, reasons))
    return reported


def _place_pending(
    pending: Sequence[PodState],
    layout: Layout,
    scale_ups: Sequence[ScaleUp],
    existing: Sequence[NodeCapacity],
    now: datetime,
) -> tuple[list[PodState], list[tuple[PodState, str]], bool]:
    """Place the pods on the machines that the pools have or are already getting.

    Returns the pods that fit nowhere; those that the scheduler should have placed by now, each with a
    message; and whether any pod is about to be scheduled.
    """
    unplaced: list[PodState] = []
    overdue: list[tuple[PodState, str]] = []
    pods_expected = False
    for pod in pending:
        on_planned_machines = (up.place_on_planned(pod) for up in scale_ups)  # Lazy: placing uses up room.
        target = layout.place(pod) or next(filter(None, on_planned_machines), None)
        if target is None:
            unplaced.append(pod)
            continue
        fits_since = max(filter(None, (pod.unschedulable_since, target.node.ready_since)))
        if now - fits_since < SCHEDULING_GRACE:
            pods_expected = True
        elif any(target.node is node for node in existing):
            overdue.append((pod, f"{target.node.name} seems to have room, but: {pod.unschedulable}"))
    return unplaced, overdue, pods_expected


def record_scaling(memory: Memory, scaling: Mapping[str, ScalingDecision]) -> Memory:
    """Return the memory with the state from which the autoscaler continues in the next pass."""
    if not scaling or memory.pools is None:
        return memory
    pools = dict(memory.pools)
    for name, decision in scaling.items():
        update = {
            "under_used_since": decision.under_used_since,
            "in_vain": decision.unhelped_pods,
            "size": decision.desired,
        }
        pools[name] = pools[name].model_copy(update=update)
    return memory.model_copy(update={"pools": pools})


def _adjust_nodes(
    observed: Observed, workload: Workload, starting: set[str], setup_times: Mapping[str, timedelta]
) -> list[NodeCapacity]:
    """Return the Nodes to simulate: add expected GPUs, and mark starting or reclaimed ones NotReady."""
    gpus = {
        machine.node_name: facts.gpus or 0
        for machine in observed.observation.machines
        if (facts := observed.pools.get(machine.node_pool)) and facts.instance_type == machine.instance_type
    }
    unusable = starting | {
        machine.node_name for machine in observed.observation.machines if machine.is_reclaimed
    }
    nodes = [
        node.model_copy(update={"ready": False}) if node.name in unusable else node for node in workload.nodes
    ]
    return with_expected_gpus(nodes, gpus, observed.observation.at, setup_times)


def _describe_pool(
    plane: ControlPlane,
    pool: NodePoolState,
    bounds: AutoscalingBounds,
    facts: PoolObservation,
    template: NodeCapacity,
) -> ScaledPool:
    """Build the autoscaler's view of a pool: its size, its usable zones, and the Nodes that must stay."""
    machines = classify_machines(plane, pool.name)
    # An unhealthy machine counts as upcoming, unless its zone is disrupted or it is held for its local data.
    healing = [
        machine
        for machine in machines.unhealthy
        if machine.zone_id not in plane.disrupted_zones and not plane.is_held(machine.instance_id)
    ]
    count = Counter(machine.zone_id for machine in machines.active)
    zones = zones_for(pool.spec, plane.config.iaas.all_zones)
    return ScaledPool(
        name=pool.name,
        bounds=effective_bounds(plane, pool, bounds),
        desired=pool.desired,
        machines=len(machines.active),
        template=template,
        memory=_load_state(plane.memory, pool),
        lost=len(machines.unhealthy) - len(healing),
        upcoming=tuple(machine.zone_id for machine in (*machines.joining, *machines.refused, *healing)),
        refused=tuple(
            one.node_name for one in machines.refused if not backoff.removal_backoff(plane, one, facts)
        ),
        zones={zone: count[zone] for zone in zones},
        unavailable_zones={
            zone: why for zone in zones if (why := backoff.why_zone_is_unavailable(plane, pool, facts, zone))
        },
        zonal_failure=backoff.why_zonal_launch_failed(plane, pool),
        unavailable=backoff.why_unavailable(plane, pool, facts, machines),
        limited_to_one=AWAITING_FIRST_GPU if facts.gpus and not facts.allocatable else "",
        unremovable=_find_unremovable(plane, pool, facts, machines.active),
    )


def _find_unremovable(
    plane: ControlPlane, pool: NodePoolState, facts: PoolObservation, machines: Sequence[MachineState]
) -> dict[str, str]:
    """Return why the autoscaler must not remove a machine now, by Node name."""
    rollout = find_rollout(plane, pool)
    outdated = {machine.instance_id for machine in rollout.due}
    reasons = {}
    for machine in machines:
        if machine.subscribed_until:
            reasons[machine.node_name] = "it has a subscription"
        elif plane.why_held(machine):
            reasons[machine.node_name] = _describe_data(plane.node_data(machine))
        elif retry := backoff.removal_backoff(plane, machine, facts):
            _, failure = retry
            reasons[machine.node_name] = failure.detail or "its drain timed out"
        elif rollout.is_active and machine.instance_id not in outdated:
            reasons[machine.node_name] = "outdated machines go first"
    return reasons


def _describe_data(data: NodeData) -> str:
    return (
        f"it has local data ({data.volumes[0].describe()})" if data.volumes else "its volumes cannot be read"
    )


def _find_template(
    pool: NodePoolState,
    facts: PoolObservation,
    workload: Workload,
    machines: Sequence[MachineState],
    config: ClusterConfig,
) -> NodeCapacity | None:
    """Return the Node of a new machine; None if its size is unknown, e.g. while there is no Node at all.

    The size is measured on a Node of the same type, else estimated, else taken from any Node of the pool.
    """
    types = {machine.node_name: machine.instance_type for machine in machines}
    pool_nodes = [node for node in workload.nodes if node.pool == pool.name and node.ready]
    allocatable = facts.allocatable or facts.estimated_allocatable
    if allocatable is not None:
        allocatable = Reservation.of(config.kubernetes, pool.spec).predict(allocatable)
    elif pool_nodes:
        allocatable = pool_nodes[0].allocatable
    if allocatable is None or not workload.nodes:
        return None
    same_type = [node for node in pool_nodes if types.get(node.name) == facts.instance_type]
    sample = (same_type or pool_nodes or workload.nodes)[0]
    daemons = [pod for pod in workload.pods if pod.node == sample.name and pod.owner == "DaemonSet"]
    labels = {**workload.node_labels, names.TAG_NODE_POOL: pool.name, INSTANCE_TYPE: facts.instance_type}
    return build_template(pool.spec, labels, allocatable, daemons)


def _find_zone_labels(nodes: Sequence[NodeCapacity], machines: Sequence[MachineState]) -> tuple[str, ...]:
    """Return the standard zone label and others that end in `/zone`, such as those of CSI drivers.

    A user's own label may also have the zone as its value, but new Nodes do not get it.
    """
    zones = {machine.node_name: machine.zone_id for machine in machines}
    keys = {key for node in nodes for key, value in node.labels.items() if value == zones.get(node.name)}
    return tuple(sorted({ZONE, *(key for key in keys if key.endswith("/zone"))}))


def _load_state(memory: Memory, pool: NodePoolState) -> AutoscalingMemory:
    """Return what the autoscaler remembers about the pool from earlier passes."""
    previous, group = memory.pool(pool.name), pool_group(pool.name)
    done = [item for item in memory.attempts if item.group == group and item.outcome is Outcome.DONE]

    def last_finished(step: StepKind) -> datetime | None:
        return max((attempt.finished for attempt in done if attempt.step is step), default=None)

    # A machine with another spec may help the pods that earlier machines did not.
    is_same_spec = previous.shape == pool.spec_digest
    unhelped_pods = previous.in_vain if is_same_spec else ()
    return AutoscalingMemory(
        under_used_since=previous.under_used_since,
        in_vain=unhelped_pods,
        grew=last_finished(StepKind.GROW_POOLS),
        shrank=last_finished(StepKind.SHRINK_POOL),
    )


def _reasons_by_pool(scale_ups: Iterable[ScaleUp], pod: PodState) -> dict[str, str]:
    """Return why each pool cannot help the pod; empty if it can, or if it may continue to grow next pass."""
    return {up.pool.name: "" if up.continues else (up.why_not(pod) or up.limit_message) for up in scale_ups}


def _with_unplaced(
    decision: ScalingDecision, pool: str, reported: Sequence[tuple[PodState, Mapping[str, str]]]
) -> ScalingDecision:
    """Return the decision with the pods that no pool can help, each with this pool's reason."""
    unplaced = tuple(
        UnplacedPod(namespace=pod.namespace, name=pod.name, uid=pod.uid, message=reasons[pool])
        for pod, reasons in reported[:MAX_REPORTED_PODS]
    )
    return decision.model_copy(update={"unplaced": unplaced, "unplaced_count": len(reported)})


def _machine_size(pool: ScaledPool) -> tuple[int, int, int, str]:
    """Return the key that sorts pools by machine size. GPUs count first, because they cost the most."""
    allocatable = pool.template.allocatable
    return allocatable.get(GPU, 0), allocatable.get(CPU, 0), allocatable.get(MEMORY, 0), pool.name
