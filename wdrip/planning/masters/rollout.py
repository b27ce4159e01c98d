"""The progress of replacing outdated masters, and which pods may be evicted from a working master.

The replacement uses the steps of scaling: `ControlPlane.to_replace` names one outdated master at a time.
"""

from dataclasses import replace

from wdrip.models.change_state.change import RolloutStatus
from wdrip.models.observation.workload import Workload
from wdrip.models.reconcile.decision import Target
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.pools.drain import DrainRound, describe_timeout
from wdrip.planning.workloads.readiness import EvictionPlan, plan_evictions
from wdrip.planning.workloads.removal import (
    assess_removal,
    count_ready,
    count_replicas,
    is_serving,
    list_ready_nodes,
)


def masters_rollout(plane: ControlPlane) -> RolloutStatus:
    """Return how far the replacement of the outdated masters has progressed."""
    outdated, masters = plane.outdated, plane.masters
    desired = plane.desired_masters or 0
    all_serve = bool(masters) and len(plane.serving_masters) == len(masters)
    # A member without a machine may be an outdated master that ECS does not list.
    complete = not plane.orphaned_members and all_serve and len(masters) <= desired
    hold_reasons = [plane.why_held(master.machine) for master in outdated.voters]
    return RolloutStatus(
        outdated=tuple(master.id for master in outdated.voters),
        total=desired or len(masters),
        done=complete and not outdated.voters,
        # A failure stops the change, so report it only after the failed master has been removed.
        failure="" if any(master.id in outdated.failed for master in masters) else outdated.failure,
        # The rollout is held only if no outdated master can be replaced.
        held=hold_reasons[0] if hold_reasons and all(hold_reasons) else "",
    )


def plan_master_evictions(workload: Workload, node: str, target: Target) -> EvictionPlan:
    """Plan one round of the drain of a working master, whose replacement has joined already."""
    spare_pods = _find_spare_pods(workload, node, replacements=target.heirs)
    others = tuple(pod for pod in workload.pods if pod.full_name not in spare_pods)
    plan = plan_evictions(
        workload.model_copy(update={"pods": others}), [node], ignores_pinned=target.ignores_pinned
    )
    # Do not wait for the workloads that cannot be Ready again while the old master's Node exists.
    awaited = {name: count for name, count in plan.ready.items() if name not in plan.delayed}
    return replace(plan, ready=awaited)


def _find_spare_pods(workload: Workload, node: str, replacements: tuple[str, ...]) -> set[str]:
    """Return the old master's pods that fit nowhere else, but whose workload has already replaced them.

    A workload with one pod on each master may have more replicas than there are masters. A replica that was
    pending has then already started on the new master, and takes the place of the old master's pod. It is
    recognized by having been created before the new master's Node.
    """
    joined_at = {new.name: new.created for new in workload.nodes if new.name in replacements and new.created}
    on_new_master = (pod for pod in workload.pods if is_serving(pod, joined_at))
    with_spare_replica = {pod.workload for pod in on_new_master if pod.created < joined_at[pod.node]} - {""}
    stranded = (entry.pod for entry in assess_removal(workload, [node]).stranded)
    return {pod.full_name for pod in stranded if pod.workload in with_spare_replica}


def count_required_ready(workload: Workload, node: str) -> dict[str, int]:
    """Return the workloads with too few Ready pods for the drain to begin, each with the required number.

    A workload whose last Ready replica is on the Node needs two Ready pods. A workload that loses a local
    volume needs all of its replicas to be Ready.
    """
    cost = assess_removal(workload, [node])
    replicas = count_replicas(workload.pods)
    ready = count_ready(workload.pods, list_ready_nodes(workload))
    losing_volumes = (pod.workload for pod in cost.evicted if pod.full_name in cost.pods_with_volumes)
    required = {pod.workload: 2 for pod in cost.last_replicas} | {
        name: replicas[name] for name in losing_volumes
    }
    return {name: count for name, count in required.items() if ready[name] < count}


def describe_blocked(last: DrainRound) -> str:
    """Return why the drain of a master failed, with a remedy that applies to masters."""
    if not last.blocked:
        return describe_timeout(last, "make the eviction possible") if last.remaining else last.message
    first = last.blocked[0]
    return f"PodDisruptionBudget {first.budget} blocks {first.pod}; add a replica, or move the pod yourself"
