"""How long a pool waits for the workloads that its last drain evicted."""

from datetime import timedelta

from wdrip.models.api.conditions import Reason
from wdrip.models.observation.cluster import NodePoolState
from wdrip.models.observation.workload import EvictedWorkloads, PoolObservation, UnreadyWorkload, WorkloadWait
from wdrip.models.reconcile.decision import Wait
from wdrip.models.reconcile.memory import RETENTION, Outcome, PoolMemory, pool_group
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.pools.machines import classify_machines
from wdrip.planning.pools.outdated import why_stalled


def is_draining(plane: ControlPlane, evicted: EvictedWorkloads) -> bool:
    """True while one of the drained Nodes has its machine and is cordoned."""
    nodes = (
        plane.nodes.get(one.node_name) for one in plane.observation.machines if one.node_name in evicted.nodes
    )
    return any(node is not None and node.unschedulable for node in nodes)


def must_read_workloads(plane: ControlPlane, pool: NodePoolState, evicted: EvictedWorkloads) -> bool:
    """True if the evicted workloads are expected to become Ready now."""
    timeout = timedelta(seconds=pool.spec.drain.workload_timeout_seconds)
    if not timeout or pool.deleting:
        return False
    if is_draining(plane, evicted):
        return not evicted.after_deletion
    return plane.at < evicted.since + timeout + RETENTION or bool(why_stalled(plane, pool))


def with_deadline(
    plane: ControlPlane, pool: NodePoolState, evicted: EvictedWorkloads, unready: UnreadyWorkload
) -> WorkloadWait:
    """Return the wait for a workload. Its time counts from when both the pod and its machine exist."""
    known = (plane.memory.pools or {}).get(pool.name, PoolMemory())
    # A replica that fails late in a long drain gets the whole time too.
    policy, starts = pool.spec.drain, [evicted.since, known.unready_since or plane.at]
    # A pod that is recreated again and again must not move the deadline for ever.
    latest = evicted.since + timedelta(seconds=policy.timeout_seconds)
    starts.append(latest if unready.terminating else min(unready.pod_created or evicted.since, latest))
    if evicted.after_deletion:
        launched = [
            attempt.finished
            for attempt in plane.memory.attempts
            if (attempt.group, attempt.step, attempt.outcome)
            == (pool_group(pool.name), StepKind.GROW_POOLS, Outcome.DONE)
            and attempt.finished > evicted.since
        ][: len(evicted.nodes)]
        machines = classify_machines(plane, pool.name)
        if (
            len(launched) < len(evicted.nodes)
            and len(machines.ready) + len(machines.unhealthy) < pool.desired
        ):
            return WorkloadWait(message=unready.message, until=None)
        starts += launched
    until = max(starts) + timedelta(seconds=policy.workload_timeout_seconds)
    return WorkloadWait(message=unready.message, until=until)


def wait_for_workloads(plane: ControlPlane, pool: NodePoolState, facts: PoolObservation) -> Wait | None:
    """Return a wait while evicted workloads are less Ready than before, until their deadline."""
    wait = facts.workload_wait
    if wait is None or (wait.until is not None and plane.at >= wait.until):
        return None
    deadline = f" until {wait.until:%H:%M:%S} UTC" if wait.until else ""
    message = f"pool {pool.name} waits{deadline} for evicted pods: {wait.message}"
    return Wait(message=message, until=wait.until, reason_code=Reason.WAITING_FOR_WORKLOADS)
