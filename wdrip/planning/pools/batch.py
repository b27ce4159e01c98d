"""Which machines of a watched removal are drained together, and what their replacements will offer."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime

from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.observation.cluster import NodePoolState
from wdrip.models.observation.workload import (
    HOSTNAME,
    INSTANCE_TYPE,
    ZONE,
    Amounts,
    EvictedWorkloads,
    NodeCapacity,
    Workload,
)
from wdrip.planning.pools.autoscaler.template import build_template
from wdrip.planning.pools.spec import zones_for
from wdrip.planning.workloads.readiness import EvictionPlan, plan_evictions
from wdrip.planning.workloads.scheduling import PODS


@dataclass(frozen=True)
class Batch:
    """What one step does with its Nodes. Those that are neither blocked nor postponed are drained."""

    blocked: Mapping[str, str] = field(default_factory=dict)
    """Why a Node must not be drained, by name."""
    postponed: frozenset[str] = frozenset()
    """The Nodes that can be drained, but not together with the others."""
    keep: frozenset[str] = frozenset()
    """See `EvictionPlan.keep`."""
    evicted: EvictedWorkloads | None = None
    """None if there is no workload to wait for."""


def plan_batch(
    workload: Workload,
    nodes: Sequence[str],
    coming: Mapping[str, NodeCapacity],
    earlier: EvictedWorkloads | None,
    now: datetime,
    *,
    ordered: bool,
    replicated: bool,
) -> Batch:
    """Choose the Nodes to drain now.

    coming: the replacement of each Node that has none yet. earlier: of the pool's last drain. ordered and
    replicated: see `plan_evictions`.
    """
    cordoned = {node.name for node in workload.nodes if node.unschedulable}
    begun = [name for name in nodes if earlier and name in earlier.nodes and name in cordoned]

    def plan(names: Sequence[str]) -> EvictionPlan:
        room = [coming[name] for name in names if name in coming]
        return plan_evictions(
            workload, names, room, ordered=ordered, replicated=replicated, resumed=bool(begun)
        )

    chosen, blocked, accepted = list[str](), {}, EvictionPlan()
    for name in begun or nodes:
        together = plan([*chosen, name])
        if together.blocker and not chosen:
            blocked[name] = f"{together.blocker}; see drain.workloadTimeoutSeconds"
        elif not chosen or not (together.blocker or together.keep):
            chosen, accepted = [*chosen, name], together
    ready, after_deletion = dict(accepted.ready), accepted.after_deletion
    if earlier and begun and chosen:
        # The pods that the interrupted step has evicted are missing from today's counts.
        ready |= earlier.ready
        after_deletion |= earlier.after_deletion and not accepted.keep
    evicted = EvictedWorkloads(since=now, nodes=tuple(chosen), ready=ready, after_deletion=after_deletion)
    return Batch(blocked, frozenset(nodes) - {*chosen, *blocked}, accepted.keep, evicted if ready else None)


def can_grow_back(workload: Workload, pool: NodePoolState) -> bool:
    """True if the autoscaler may replace every removed machine, e.g. because other pods filled the surge."""
    bounds = pool.spec.autoscaling
    return bounds is not None and sum(node.pool == pool.name for node in workload.nodes) <= bounds.max


def predict_replacement(
    workload: Workload,
    old: NodeCapacity,
    spec: NodePoolSpec,
    user_labels: Collection[str],
    other_type: tuple[str, Amounts] | None,
) -> NodeCapacity:
    """Return the Node that is launched after the old one has gone, so without the labels that users set.

    other_type: the new instance type and its allocatable resources; None if the type stays.
    """
    name, zone = f"the replacement of {old.name}", old.labels.get(ZONE, "")
    zones = zones_for(spec, (zone,))
    changed = {old.name: name} | ({} if zone in zones or not zone else {zone: zones[0]})
    labels = {key: changed.get(value, value) for key, value in old.labels.items() if key not in user_labels}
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
