"""Checks how replacing Nodes affects workloads: budgets, labels, taints, local volumes and capacity."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from wdrip.models.api.node_pool import NodePoolSpec, Strategy
from wdrip.models.base.text import abbreviate_list
from wdrip.models.change_state.findings import Finding, Status, failed_if
from wdrip.models.observation.cluster import MachineState
from wdrip.models.observation.workload import (
    HOSTNAME,
    SAFE_TO_EVICT,
    Amounts,
    BudgetState,
    NodeCapacity,
    PodState,
    VolumeState,
    Workload,
)
from wdrip.models.reconcile.local_data import LocalVolume
from wdrip.planning.facts import subscriptions
from wdrip.planning.pools.drain import find_blocked_pods
from wdrip.planning.workloads.removal import RemovalCost, StrandedPod, assess_removal
from wdrip.planning.workloads.scheduling import (
    free_resources,
    group_by_node,
    matches_node,
    needs_eviction,
    selects,
)

_SYSTEM_TAINTS = ("node.kubernetes.io/", "node.cloudprovider.kubernetes.io/", "wdrip/")


@dataclass(frozen=True)
class NodeFacts:
    """A Node, and what the change does to it."""

    node: NodeCapacity
    kubelet: str
    """The kubelet's version, e.g. `v1.36.8`."""
    role: str = ""
    """The role of the Node's machine; empty if wdrip does not manage it."""
    replaced: bool = False
    spec: NodePoolSpec | None = None
    """The spec of the Node's pool, if the change applies to that pool."""
    manual_labels: frozenset[str] = field(default_factory=frozenset)
    """The label keys that were set with kubectl. A controller sets its own labels on a new Node too."""
    paused: bool = False
    held: bool = False
    """True if its machine is broken, and stays because of its local volumes. No change replaces it."""
    mounted_claims: tuple[LocalVolume, ...] = ()
    """The Node's entry in `Memory.local_data`."""

    @property
    def name(self) -> str:
        return self.node.name

    @property
    def may_lose_manual_edits(self) -> bool:
        """True if the Node may be drained before a replacement can inherit its manual labels and taints."""
        if not self.replaced or self.spec is None:
            return False
        size = max(self.spec.requested, 1)
        surge, unavailable = (self.spec.strategy or Strategy()).limits(size)
        can_surge_whole_pool = surge >= size
        return not can_surge_whole_pool and unavailable > 0

    @property
    def lost_labels(self) -> list[str]:
        """The keys of the manually set labels that the Node's replacement may not get."""
        pool_labels = self.spec.labels if self.spec else {}
        return sorted(self.manual_labels - set(pool_labels)) if self.may_lose_manual_edits else []

    @property
    def after_change(self) -> NodeCapacity:
        """The Node after the change: itself, or a replacement with the same zone, taints and resources."""
        if not self.replaced:
            return self.node
        name, lost = f"replacement-of-{self.name}", self.lost_labels
        labels = {key: value for key, value in self.node.labels.items() if key not in lost}
        labels |= {**(self.spec.labels if self.spec else {}), HOSTNAME: name}
        taints = tuple(taint for taint in self.node.taints if not taint.key.startswith(_SYSTEM_TAINTS))
        return NodeCapacity(
            name=name, pool=self.node.pool, allocatable=self.node.allocatable, labels=labels, taints=taints
        )


def surges(spec: NodePoolSpec) -> bool:
    """True if the pool starts a new machine before it removes an old one."""
    surge, _ = (spec.strategy or Strategy()).limits(1)
    return surge > 0


def check_budgets(
    nodes: Sequence[NodeFacts],
    pods: Iterable[PodState],
    budgets: Sequence[BudgetState],
    healthy: Collection[str],
) -> Iterator[Finding]:
    """Find the budgets that would block a drain. healthy: the names of budgets with only healthy pods."""
    replaced = {node.name: node for node in nodes if node.replaced}
    blocked = _group_by_blocking_budget(replaced, pods, budgets)
    budget_names = {budget.full_name for budget in budgets}
    for name, blocked_pods in sorted(blocked.items()):
        stuck = abbreviate_list([pod.name for pod in blocked_pods], 2)
        specs = [replaced[pod.node].spec for pod in blocked_pods]
        stops_change = not all(spec and spec.drain.on_timeout == "Delete" for spec in specs)
        # If several budgets cover a pod, `name` lists them all, e.g. `shop/a and shop/b`.
        if name not in budget_names:
            text = f"PodDisruptionBudgets {name} overlap, so pod {stuck} can never be evicted"
            yield Finding(
                text, "change their selectors so that each pod has only one budget", failed_if(stops_change)
            )
        elif name in healthy:
            text = (
                f"PodDisruptionBudget {name} allows no eviction of {stuck}, though all its pods are healthy"
            )
            yield Finding(text, _advise_on_budget(name, in_pools=all(specs)), failed_if(stops_change))
        else:
            text = f"PodDisruptionBudget {name} allows no eviction of {stuck} while it has unhealthy pods"
            yield Finding(text, "fix the unhealthy pods, or the drain will wait", Status.WARNING)


def _group_by_blocking_budget(
    replaced: Mapping[str, NodeFacts], pods: Iterable[PodState], budgets: Sequence[BudgetState]
) -> dict[str, list[PodState]]:
    """Return the pods on the replaced Nodes that cannot be evicted, by the name of the blocking budget."""
    blocked: dict[str, list[PodState]] = {}
    for pod in pods:
        if pod.node not in replaced:
            continue
        spec = replaced[pod.node].spec
        ignored = spec.drain.ignore_budgets if spec else []
        covering = (budget.full_name for budget in budgets if _selects_pod(budget, pod))
        blockers = find_blocked_pods([pod], budgets)
        # A drain deletes a pod only if every budget that covers it is ignored.
        if blockers and not all(name in ignored for name in covering):
            blocked.setdefault(blockers[0].budget, []).append(pod)
    return blocked


def _selects_pod(budget: BudgetState, pod: PodState) -> bool:
    return (
        budget.namespace == pod.namespace
        and budget.selector is not None
        and selects(budget.selector, pod.labels)
    )


def _advise_on_budget(name: str, *, in_pools: bool) -> str:
    advice = (
        "add a replica, or lower its minAvailable, or raise its maxUnavailable. If an operator manages it, "
        "do not edit it: some operators allow evictions once the Node is cordoned and their data is safe, so "
        "use --ignore-preflight budgets"
    )
    override = f". To delete its pods regardless, add {name} to spec.drain.ignoreBudgets of the NodePool"
    return advice + override if in_pools else advice


def check_daemon_sets(nodes: Sequence[NodeFacts], templates: Iterable[PodState]) -> Iterator[Finding]:
    """Find DaemonSets that select a Node, but not its replacement. templates: a pod for each DaemonSet."""
    pairs = [(node, node.after_change) for node in nodes if node.replaced]
    for pod in templates:
        for node, replacement in pairs:
            if matches_node(pod, node.node) and not matches_node(pod, replacement):
                yield _report_lost_selector(f"DaemonSet {pod.full_name}", _describe_loss(pod, node))
                break


def check_taints(nodes: Sequence[NodeFacts]) -> Iterator[Finding]:
    """Find manually added taints that a Node's replacement would lack."""
    lost: dict[str, list[str]] = {}
    for node in nodes:
        pool_taints = {taint.key for taint in node.spec.taints} if node.spec else set()
        for taint in node.node.taints if node.may_lose_manual_edits else ():
            if taint.key not in pool_taints and not taint.key.startswith(_SYSTEM_TAINTS):
                lost.setdefault(taint.key, []).append(node.name)
    for key, names in sorted(lost.items()):
        text = f"Node {abbreviate_list(names, 1)} has the taint {key}, which its replacement may not get"
        yield Finding(text, "to keep the taint, add it to spec.taints of a NodePool", Status.WARNING)


def _describe_loss(pod: PodState, node: NodeFacts) -> str:
    """Name the label or Node name that the pod selects, and that the Node's replacement would lack."""
    keys = {*pod.node_selector, *(item.key for term in pod.node_affinity for item in term.requirements)}
    labels = [key for key in node.lost_labels if key in keys]
    return f"the label {abbreviate_list(labels)}, which was set by hand" if labels else "the name of its Node"


def _report_lost_selector(subject: str, lost: str) -> Finding:
    remedy = "select a label from spec.labels of a NodePool, or node-role.kubernetes.io/control-plane"
    return Finding(f"{subject} selects {lost}; a new Node will not match", remedy)


def assess_change(
    nodes: Sequence[NodeFacts],
    pods: Sequence[PodState],
    volumes: Sequence[VolumeState],
    growth: Mapping[str, Amounts],
) -> RemovalCost:
    """Return the effect of the change on workloads, counting the replacement Nodes as free capacity.

    growth: the resources that each replacement gains, by Node name. They are negative for a smaller machine.
    """
    daemons = group_by_node(pod for pod in pods if not needs_eviction(pod))
    replacements = {}
    for node in nodes:
        if node.replaced:
            free = free_resources(node.node, daemons.get(node.name, ()))
            gained = growth.get(node.name, {})
            room = {name: max(free.get(name, 0) + gained.get(name, 0), 0) for name in {*free, *gained}}
            replacements[node.name] = node.after_change.model_copy(update={"allocatable": room})
    workload = Workload(nodes=tuple(node.node for node in nodes), pods=tuple(pods), volumes=tuple(volumes))
    mounts = {node.name: node.mounted_claims for node in nodes}
    return assess_removal(workload, replacements.keys(), list(replacements.values()), mounts)


def check_subscriptions(machines: Iterable[MachineState], replaced: Collection[str]) -> Iterator[Finding]:
    """Warn about machines that the change cannot replace yet. replaced: the names of the Nodes to replace."""
    subscribed = [machine for machine in machines if machine.subscribed_until]
    if ids := [machine.instance_id for machine in subscribed if machine.node_name in replaced]:
        text = (
            f"the change will wait at {abbreviate_list(ids)}, "
            "because ECS does not delete subscription instances"
        )
        yield Finding(text, subscriptions.REMEDY, Status.WARNING)


def check_unlocated_volumes(
    nodes: Sequence[NodeFacts], volumes: Sequence[VolumeState], pods: Sequence[PodState]
) -> Iterator[Finding]:
    """Warn about `hostPath` volumes on an unknown machine, which wdrip cannot protect from deletion."""
    mounted = {f"{pod.namespace}/{claim}" for pod in pods if pod.node for claim in pod.claims}
    mounted |= {volume.claim for node in nodes for volume in node.mounted_claims}
    unlocated = [
        f"{volume.name} (claim {volume.claim})"
        for volume in volumes
        if volume.storage == "node" and not volume.terms and volume.claim not in mounted
    ]
    if unlocated:
        text = (
            f"PersistentVolume {abbreviate_list(unlocated)} is a hostPath that no pod mounts, so wdrip "
            "cannot tell which machine has its data, and may delete that machine"
        )
        yield Finding(text, "give the volume a node affinity, or copy the data first", Status.WARNING)


def check_stranded_pods(nodes: Sequence[NodeFacts], cost: RemovalCost) -> Iterator[Finding]:
    """Report pods that would fit on no Node. Capacity is estimated, so only a lost selector is an error."""
    by_name = {node.name: node for node in nodes}
    staying = [node.node for node in nodes if not node.replaced]
    by_lost_selector, by_reason = dict[str, list[str]](), dict[str, list[str]]()
    for stranded in cost.stranded:
        pod, node = stranded.pod, by_name[stranded.pod.node]
        if _loses_its_only_node(stranded, node.node, staying):
            by_lost_selector.setdefault(_describe_loss(pod, node), []).append(pod.full_name)
        else:
            by_reason.setdefault(stranded.reason, []).append(pod.full_name)
    for lost, names in sorted(by_lost_selector.items()):
        yield _report_lost_selector(f"pod {abbreviate_list(names)}", lost)
    for reason, names in sorted(by_reason.items()):
        text = f"pod {abbreviate_list(names)} may not fit on any Node after the change: {reason}"
        yield Finding(text, "change the pod or the NodePool, or add a Node that fits the pod", Status.WARNING)


def _loses_its_only_node(stranded: StrandedPod, node: NodeCapacity, staying: Sequence[NodeCapacity]) -> bool:
    """True if the pod's `nodeName` or selectors tie it to `node`. staying: the Nodes that are kept."""
    pod = stranded.pod
    has_node_name, selects_no_other_node = pod.pinned, stranded.pinned
    if has_node_name:
        return True
    if not selects_no_other_node or not matches_node(pod, node):
        return False
    # Also check the Nodes that are not Ready now, because they may be Ready by the time of the drain.
    return not any(matches_node(pod, other) for other in staying)


def check_evicted_pods(cost: RemovalCost) -> Iterator[Finding]:
    """Warn about evicted pods that have no controller, or are not safe to evict."""
    if bare := [pod.full_name for pod in cost.evicted if not pod.owner]:
        text = f"pod {abbreviate_list(bare)} has no controller, so nothing recreates it after a drain"
        yield Finding(text, "run it from a Deployment or a Job", Status.WARNING)
    if unsafe := [pod.full_name for pod in cost.unsafe_to_evict]:
        text = f'pod {abbreviate_list(unsafe)} is evicted although it has {SAFE_TO_EVICT}: "false"'
        yield Finding(
            text, "let the pod finish first, or protect it with a PodDisruptionBudget", Status.WARNING
        )
