"""Which Nodes of a pool are drained together, and how long the pool waits for their evicted workloads."""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from wdrip.models.api.conditions import Reason
from wdrip.models.api.node_pool import DrainPolicy, NodePoolSpec
from wdrip.models.observation.cluster import NodePoolState
from wdrip.models.observation.pools import EvictedWorkloads, PoolObservation, UnreadyWorkload, WorkloadWait
from wdrip.models.observation.workload import HOSTNAME, INSTANCE_TYPE, ZONE, Amounts, NodeCapacity, Workload
from wdrip.models.reconcile.attempt import RETENTION, Outcome, pool_group
from wdrip.models.reconcile.decision import Wait
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.pools.autoscaler.template import build_template
from wdrip.planning.pools.machines import classify_machines
from wdrip.planning.pools.outdated import why_stalled
from wdrip.planning.pools.spec import zones_for
from wdrip.planning.workloads.readiness import EvictionPlan, list_starting, merge_ready_counts, plan_evictions
from wdrip.planning.workloads.scheduling import PODS


@dataclass(frozen=True)
class Batch:
    """The Nodes of one removal step. Those that are neither blocked nor postponed are drained."""

    blocked: Mapping[str, str] = field(default_factory=dict)
    """Why a Node must not be drained, by name."""
    postponed: frozenset[str] = frozenset()
    """The Nodes that can be drained, but not together with the others."""
    keep: frozenset[str] = frozenset()
    """See `EvictionPlan.keep`."""
    evicted: EvictedWorkloads | None = None
    """None if there is no workload to wait for."""
    starting: frozenset[str] = frozenset()
    """The blocked Nodes that wait for a replica which is still starting."""
    needs_copies: bool = False
    """True if a replica's local volume may be deleted only while the other replicas are Ready."""
    drained: tuple[str, ...] = ()
    """The names of the Nodes that are drained."""
    guarded: frozenset[str] = frozenset()
    """The workloads whose last Ready replica must not end during the drain."""


def plan_batch(
    workload: Workload,
    nodes: Sequence[str],
    coming: Mapping[str, NodeCapacity],
    earlier: EvictedWorkloads | None,
    now: datetime,
    *,
    ignores_pinned: bool,
    policy: DrainPolicy,
) -> Batch:
    """Choose the Nodes to drain together now.

    coming: the predicted replacements that do not exist yet, by the old Node's name.
    earlier: the workloads that the pool's last drain evicted.
    ignores_pinned: see `plan_evictions`.
    """
    cordoned = {node.name for node in workload.nodes if node.unschedulable}
    draining = [name for name in nodes if earlier and name in earlier.nodes and name in cordoned]

    def plan(names: Sequence[str]) -> EvictionPlan:
        replacements = [coming[name] for name in names if name in coming]
        return plan_evictions(
            workload,
            names,
            replacements,
            ignores_pinned=ignores_pinned,
            resumed=bool(draining),
        )

    # Finish an interrupted drain before starting another.
    chosen, chosen_plan, blocked = _choose_nodes(draining or nodes, plan)
    postponed = frozenset(nodes) - {*chosen, *blocked}
    evicted = _workloads_to_await(chosen, chosen_plan, now, resumed=earlier if draining and chosen else None)
    starting = list_starting(workload, now - timedelta(seconds=policy.workload_timeout_seconds))
    return Batch(
        blocked={name: f"{why.blocker}; see drain.workloadTimeoutSeconds" for name, why in blocked.items()},
        postponed=postponed,
        keep=chosen_plan.keep,
        evicted=evicted,
        starting=frozenset(name for name, why in blocked.items() if why.lacks_replicas in starting),
        needs_copies=True,
        drained=tuple(chosen),
        guarded=chosen_plan.unready.union(evicted.ready if evicted else ()),
    )


def _choose_nodes(
    candidates: Sequence[str], plan: Callable[[Sequence[str]], EvictionPlan]
) -> tuple[list[str], EvictionPlan, dict[str, EvictionPlan]]:
    """Choose the first Node that can be drained, and each later one that can be drained at the same time.

    Return the chosen Nodes, their eviction plan, and why each Node before the first one is blocked.
    """
    chosen: list[str] = []
    chosen_plan = EvictionPlan()
    blocked: dict[str, EvictionPlan] = {}
    for name in candidates:
        trial = plan([*chosen, name])
        if chosen and (trial.blocker or trial.keep):
            continue  # With this Node added, the pods could not all be evicted at once.
        if trial.blocker:
            blocked[name] = trial
            continue
        chosen.append(name)
        chosen_plan = trial
    return chosen, chosen_plan, blocked


def _workloads_to_await(
    nodes: Sequence[str], plan: EvictionPlan, now: datetime, resumed: EvictedWorkloads | None
) -> EvictedWorkloads | None:
    """Return the workloads that must be Ready again after the drain of `nodes`; None if there are none.

    resumed: if the drain was interrupted, the workloads that it evicted before. They are included.
    """
    ready, after_deletion = dict(plan.ready), plan.after_deletion
    if resumed:
        ready = merge_ready_counts(ready, resumed.ready)
        # `after_deletion` postpones the wait until the machines are deleted. Carry that over, unless the plan
        # keeps some pods on these machines until the wait is over.
        after_deletion |= resumed.after_deletion and not plan.keep
    evicted = EvictedWorkloads(since=now, nodes=tuple(nodes), ready=ready, after_deletion=after_deletion)
    return evicted if ready else None


def can_grow_back(workload: Workload, pool: NodePoolState) -> bool:
    """True if the pool is autoscaled and has at most `max` Nodes, so removed machines can be replaced."""
    bounds = pool.spec.autoscaling
    return bounds is not None and sum(node.pool == pool.name for node in workload.nodes) <= bounds.max


def predict_replacement(
    workload: Workload,
    old: NodeCapacity,
    spec: NodePoolSpec,
    user_labels: Collection[str],
    other_type: tuple[str, Amounts] | None,
) -> NodeCapacity:
    """Predict the Node that is launched after `old` is deleted. It lacks the labels that users set.

    other_type: the new instance type and its allocatable resources; None if the type stays.
    """
    name = f"the replacement of {old.name}"
    zone = old.labels.get(ZONE, "")
    zones = zones_for(spec, (zone,))
    # Substitute by value, because CSI drivers repeat the Node's name and zone under their own keys.
    new_values = {old.name: name}
    if zone and zone not in zones:
        new_values[zone] = zones[0]
    labels = {
        key: new_values.get(value, value) for key, value in old.labels.items() if key not in user_labels
    }
    allocatable = dict(old.allocatable)
    if other_type is not None:
        labels[INSTANCE_TYPE], allocatable = other_type[0], dict(other_type[1])
    if (max_pods := spec.kubelet_arguments.get("max-pods", "")).isdecimal():
        allocatable[PODS] = int(max_pods)
    # A taint of the spec that the old Node lacks is a startup taint, which its controller removes.
    lasting = [taint for taint in spec.taints if any(taint.key == other.key for other in old.taints)]
    daemons = [pod for pod in workload.pods if pod.node == old.name and pod.owner == "DaemonSet"]
    template = build_template(
        spec.model_copy(update={"taints": lasting}), labels | {HOSTNAME: name}, allocatable, daemons
    )
    return template.model_copy(update={"name": name, "pool": old.pool})


def is_draining(plane: ControlPlane, evicted: EvictedWorkloads) -> bool:
    """True while one of the drained Nodes is still cordoned and its machine exists."""
    drained = (machine for machine in plane.observation.machines if machine.node_name in evicted.nodes)
    nodes = (plane.nodes.get(machine.node_name) for machine in drained)
    return any(node is not None and node.unschedulable for node in nodes)


def must_read_workloads(plane: ControlPlane, pool: NodePoolState, evicted: EvictedWorkloads) -> bool:
    """True if this pass must check whether the evicted workloads are Ready again."""
    timeout = timedelta(seconds=pool.spec.drain.workload_timeout_seconds)
    if not timeout or pool.deleting:
        return False
    if is_draining(plane, evicted):
        # Pods that can start only after the machine's deletion cannot be Ready yet.
        return not evicted.after_deletion
    # Stop checking long after the timeout, unless an unready pod has stalled the rollout.
    return plane.at < evicted.since + timeout + RETENTION or bool(why_stalled(plane, pool))


def with_deadline(
    plane: ControlPlane, pool: NodePoolState, evicted: EvictedWorkloads, unready: UnreadyWorkload
) -> WorkloadWait:
    """Return the wait for a workload that is not Ready after a drain, with the time at which it times out.

    The timeout counts from the latest of these: the drain, the workload becoming unready, the creation of its
    new pod, and the launch of the replacement machines if the pod may need them.
    """
    policy = pool.spec.drain
    pool_memory = plane.memory.pool(pool.name)
    drain_deadline = evicted.since + timedelta(seconds=policy.timeout_seconds)
    if unready.terminating:
        # The new pod is created only when the old one has ended, so assume the latest time.
        pod_created = drain_deadline
    else:
        # A pod that is recreated again and again must not extend the wait forever.
        pod_created = min(unready.pod_created or evicted.since, drain_deadline)
    timeout_starts = [evicted.since, pool_memory.unready_since or plane.at, pod_created]
    if evicted.after_deletion:
        # The pods may need the replacement machines, so there is no deadline until those are launched.
        launch_times = _list_launch_times(plane, pool.name, evicted.since)[: len(evicted.nodes)]
        machines = classify_machines(plane, pool.name)
        is_below_size = len(machines.ready) + len(machines.unhealthy) < pool.desired
        if is_below_size and len(launch_times) < len(evicted.nodes):
            return WorkloadWait(message=unready.message, until=None)
        timeout_starts += launch_times
    until = max(timeout_starts) + timedelta(seconds=policy.workload_timeout_seconds)
    return WorkloadWait(message=unready.message, until=until)


def _list_launch_times(plane: ControlPlane, pool: str, since: datetime) -> list[datetime]:
    """Return when each of the pool's successful launches after `since` ended."""
    successful_launch = pool_group(pool), StepKind.GROW_POOLS, Outcome.DONE
    return [
        attempt.finished
        for attempt in plane.memory.attempts
        if (attempt.group, attempt.step, attempt.outcome) == successful_launch and attempt.finished > since
    ]


def wait_for_workloads(plane: ControlPlane, pool: NodePoolState, facts: PoolObservation) -> Wait | None:
    """Return a wait while evicted workloads have fewer Ready pods than before, until their timeout."""
    wait = facts.workload_wait
    if wait is None or (wait.until is not None and plane.at >= wait.until):
        return None
    deadline = f" until {wait.until:%H:%M:%S} UTC" if wait.until else ""
    message = f"pool {pool.name} waits{deadline} for evicted pods: {wait.message}"
    return Wait(message=message, until=wait.until, reason_code=Reason.WAITING_FOR_WORKLOADS)
