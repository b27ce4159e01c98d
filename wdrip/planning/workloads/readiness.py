"""Which pods a planned drain may evict, and whether the evicted workloads are Ready again."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime

from wdrip.models.observation.pools import UnreadyWorkload
from wdrip.models.observation.workload import NodeCapacity, PodState, Workload
from wdrip.planning.workloads.removal import (
    RemovalCost,
    assess_removal,
    count_ready,
    count_replicas,
    is_serving,
    list_ready_nodes,
    must_move,
)
from wdrip.planning.workloads.scheduling import CORDON, needs_eviction, tolerates

_MAX_REASON_LENGTH = 110
"""A longer reason would push the pod's name out of a stored text."""


@dataclass(frozen=True)
class EvictionPlan:
    """What one step may evict from some Nodes."""

    blocker: str = ""
    """Why nothing may be evicted; empty if the drain can begin."""
    lacks_replicas: str = ""
    """The workload that needs more Ready replicas, if that is the blocker."""
    keep: frozenset[str] = frozenset()
    """`namespace/name` of the pods that stay until the evicted ones are Ready again."""
    ready: Mapping[str, int] = field(default_factory=dict)
    """The number of Ready pods that each evicted workload must reach again."""
    after_deletion: bool = False
    """True if the evicted pods may not run again until the machines are deleted."""
    delayed: frozenset[str] = frozenset()
    """The workloads that cannot be Ready again while the drained Nodes exist."""
    unready: frozenset[str] = frozenset()
    """The workloads whose evicted pods are not Ready. One may become the last Ready replica meanwhile."""


def plan_evictions(
    workload: Workload,
    nodes: Collection[str],
    coming: Sequence[NodeCapacity] = (),
    *,
    ignores_pinned: bool = False,
    resumed: bool = False,
) -> EvictionPlan:
    """Plan a drain without a workload outage. The caller has checked that local volumes may be deleted.

    coming: the replacement Nodes that do not exist yet.
    ignores_pinned: a user has accepted the loss of the pods that are tied to these Nodes.
    resumed: an earlier step has begun the drain.
    """
    cost = assess_removal(workload, nodes, coming)
    ready_nodes = list_ready_nodes(workload)
    replicas = count_replicas(workload.pods)
    with_volumes = cost.pods_with_volumes
    # The drain must bring the protected pods back to Ready elsewhere. Unprotected pods may stay down.
    unprotected = _find_unprotected(cost, replicas, ignores_pinned=ignores_pinned)
    stranded = list(cost.stranded)  # The pods that fit on no other Node.
    if ignores_pinned:
        stranded = [entry for entry in stranded if entry.pod.full_name not in unprotected]
    if stranded:
        return EvictionPlan(blocker=stranded[0].describe())
    protected = [
        pod
        for pod in cost.evicted
        if pod.workload
        and is_serving(pod, ready_nodes)
        and must_move(pod)
        and pod.full_name not in unprotected
    ]
    ready_now = count_ready((pod for pod in workload.pods if pod.full_name not in unprotected), ready_nodes)
    required_ready = {pod.workload: ready_now[pod.workload] for pod in protected}
    losing_data = [pod for pod in protected if pod.full_name in with_volumes]
    if needed := _find_needed_copy(losing_data, ready_now, replicas):
        why = f"pod {needed.full_name} keeps its local volume until all other replicas are Ready"
        return EvictionPlan(blocker=why, lacks_replicas=needed.workload)
    # Simulate again for the time in which the drained Nodes still exist, and `coming` does not yet.
    while_cordoned = assess_removal(workload, nodes, _as_drained(workload, nodes))
    waits_for_room = [
        entry.pod for entry in while_cordoned.stranded if entry.pod.full_name not in unprotected
    ]
    delayed = frozenset(pod.workload for pod in (*losing_data, *waits_for_room))
    plan = EvictionPlan(
        ready=required_ready,
        after_deletion=bool(coming or delayed),
        delayed=delayed - {""},
        unready=_find_unready_workloads(cost.evicted, ready_nodes, unprotected),
    )
    last_replicas = {pod.workload: pod for pod in cost.last_replicas if pod.full_name not in unprotected}
    if not last_replicas:
        return plan
    movable = _select_movable(protected, while_cordoned, resumed=resumed)
    return _spare_last_replicas(plan, last_replicas, cost.evicted, protected, movable)


def _find_unready_workloads(
    evicted: Sequence[PodState], ready_nodes: Collection[str], unprotected: Collection[str]
) -> frozenset[str]:
    """Return the workloads whose evicted pods are all meant to run elsewhere, but none is Ready now."""
    others = {
        pod.workload
        for pod in evicted
        if is_serving(pod, ready_nodes) or not must_move(pod) or pod.full_name in unprotected
    }
    return frozenset(pod.workload for pod in evicted) - others - {""}


def _spare_last_replicas(
    plan: EvictionPlan,
    last_replicas: Mapping[str, PodState],
    evicted: Sequence[PodState],
    protected: Sequence[PodState],
    movable: Sequence[PodState],
) -> EvictionPlan:
    """Restrict the plan for the workloads whose Ready replicas are all on the drained Nodes.

    One replica of each stays until another has moved. If no other can move, the drain is blocked.

    last_replicas: the pod that stays, by workload.
    evicted: all pods that a complete drain would evict.
    protected: those of them that must become Ready again.
    movable: the protected pods that can move to another Node now.
    """
    moving = set[str]()
    for name, last in last_replicas.items():
        siblings = {pod.full_name for pod in movable if pod.workload == name and pod is not last}
        if not siblings:
            why = f"pod {last.full_name} would be the last Ready replica of {_describe(name)}"
            return EvictionPlan(blocker=why, lacks_replicas=name)
        moving |= siblings
    if plan.after_deletion:
        # Some pods can start only after the machine's deletion, so evict only the moving replicas for now.
        staying = evicted
    else:
        staying = [*last_replicas.values(), *(pod for pod in protected if pod.workload in last_replicas)]
    return replace(plan, keep=frozenset({pod.full_name for pod in staying} - moving), after_deletion=False)


def _find_unprotected(cost: RemovalCost, replicas: Mapping[str, int], *, ignores_pinned: bool) -> set[str]:
    """Return `namespace/name` of the evicted pods that need not become Ready again."""
    with_volumes = cost.pods_with_volumes
    # Do not wait for a workload's only replica if it loses its volume. With several replicas, each must
    # resync before the next is evicted.
    unprotected = {pod.full_name for pod in cost.evicted if replicas.get(pod.workload, 0) <= 1} & with_volumes
    if ignores_pinned:
        unprotected |= {entry.pod.full_name for entry in cost.stranded if entry.pinned}
    return unprotected


def _find_needed_copy(
    pods: Sequence[PodState], ready: Mapping[str, int], replicas: Mapping[str, int]
) -> PodState | None:
    """Return a replica that must keep its local volume for now: the others may lack a copy of the data."""
    for pod in pods:
        loses_another_copy = any(other.workload == pod.workload and other.node != pod.node for other in pods)
        if loses_another_copy or ready[pod.workload] < replicas[pod.workload]:
            return pod
    return None


def list_starting(workload: Workload, since: datetime) -> set[str]:
    """Return the workloads with a replica that was created after `since` and is not Ready yet.

    A terminating replica counts too, because a StatefulSet creates the new pod only afterwards.
    """
    ready_nodes = list_ready_nodes(workload)
    return {
        pod.workload
        for pod in workload.pods
        if pod.workload
        and needs_eviction(pod)
        and not is_serving(pod, ready_nodes)
        and (pod.node in ready_nodes if pod.deleting else pod.created > since)
    }


def _as_drained(workload: Workload, nodes: Collection[str]) -> list[NodeCapacity]:
    """Return empty, cordoned copies of the Nodes: drained Nodes still count in topology spreading."""
    return [
        node.model_copy(update={"name": f"{node.name}, drained", "unschedulable": True})
        for node in workload.nodes
        if node.name in nodes
    ]


def _select_movable(pods: Sequence[PodState], cost: RemovalCost, *, resumed: bool) -> list[PodState]:
    """Return the pods that can move to other existing Nodes now.

    A resumed drain skips the pods that tolerate the cordon, because they may return to the same Node.
    """
    unmovable = {*cost.pods_with_volumes, *(stranded.pod.full_name for stranded in cost.stranded)}
    return [
        pod
        for pod in pods
        if pod.full_name not in unmovable
        and not (resumed and any(tolerates(toleration, CORDON) for toleration in pod.tolerations))
    ]


def merge_ready_counts(current: Mapping[str, int], interrupted: Mapping[str, int]) -> dict[str, int]:
    """Return the Ready counts for a resumed drain. Prefer `interrupted`, which includes the evicted pods."""
    return {**current, **interrupted}


def find_unready(
    name: str, expected: int, pods: Sequence[PodState], ready_nodes: Collection[str]
) -> UnreadyWorkload | None:
    """Return why the workload has fewer Ready pods than expected; None if it has enough."""
    replicas = [pod for pod in pods if pod.workload == name and needs_eviction(pod)]
    ready = count_ready(replicas, ready_nodes)[name]
    if ready >= expected:
        return None
    state = f"{_describe(name)} has {ready} of {expected} Ready pods"
    if waiting := [pod for pod in replicas if not pod.deleting and not is_serving(pod, ready_nodes)]:
        pod = max(waiting, key=lambda pod: (pod.created, pod.name))
        reason = (pod.not_ready or "its Node is not Ready")[:_MAX_REASON_LENGTH]
        return UnreadyWorkload(message=f"{state}; pod {pod.name}: {reason}", pod_created=pod.created)
    if terminating := [pod.name for pod in replicas if pod.deleting]:
        return UnreadyWorkload(
            message=f"{state}; pod {terminating[0]} is still terminating", terminating=True
        )
    return UnreadyWorkload(message=f"{state}, and has created no new pod; see its Events")


def split_workload(workload: str) -> tuple[str, str, str]:
    """Split `PodState.workload` into namespace, kind and name."""
    namespace, _, rest = workload.partition("/")
    kind, _, name = rest.partition("/")
    return namespace, kind, name


def _describe(workload: str) -> str:
    namespace, kind, name = split_workload(workload)
    return f"{kind} {namespace}/{name}"
