"""Which steps must wait when the API server is healthy but one read fails. All other steps continue."""

from collections.abc import Iterator

from wdrip.models.api.conditions import Reason
from wdrip.models.observation.cluster import ApiRead
from wdrip.models.observation.refusal import describe_failure
from wdrip.models.reconcile.decision import Act, Decision, Settled, Wait
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.control_plane import ControlPlane


def wait_for_reads(plane: ControlPlane, *reads: ApiRead) -> Wait | Settled:
    """Return a wait with the error of the first of these reads that failed."""
    for read in reads:
        if (error := plane.observation.unreadable.get(read)) is not None:
            return Wait(
                message=describe_failure("the API server responds, but wdrip ", error),
                reason_code=Reason.READ_FAILED,
            )
    return Settled()


def require_reads(plane: ControlPlane, decision: Decision) -> Decision:
    """Return the decision, or a wait if it is a step that is unsafe without a read that failed."""
    if not isinstance(decision, Act) or not plane.observation.unreadable:
        return decision
    for read in _required_reads(plane, decision):
        if (error := plane.observation.unreadable.get(read)) is not None:
            return Wait(
                message=describe_failure(f"{decision.step.value} waits: ", error),
                reason_code=Reason.READ_FAILED,
            )
    return decision


def _required_reads(plane: ControlPlane, act: Act) -> Iterator[ApiRead]:
    """Yield the reads that the step needs. The pool planner itself checks pods, volumes and budgets."""
    if act.step is StepKind.RESTORE_DEFINITIONS:
        # The step lets objects be deleted, so their stored copy must be complete.
        yield from (ApiRead.MASTER_SET, ApiRead.NODE_POOLS)
    if act.step is StepKind.JOIN_WORKER:
        # It reads the pool's spec.
        yield ApiRead.NODE_POOLS
    if act.step in (StepKind.BACK_UP, StepKind.MOVE_LEADER):
        # They prepare a destructive step, and would be repeated for as long as that waits.
        yield ApiRead.NODES
    if not act.step.traits.destructive:
        return
    yield ApiRead.NODES
    if act.target.node_pool:
        yield ApiRead.NODE_POOLS
    if act.step.traits.replaces and act.group:
        # If the API server cannot read these objects, no replacement can join.
        yield ApiRead.JOIN
    if _depends_on_lease(plane, act.target.instance_id):
        yield ApiRead.LEASES


def _depends_on_lease(plane: ControlPlane, instance_id: str) -> bool:
    """True if a fresh lease would show that the machine is healthy. A controller manager that cannot read the
    leases either marks healthy Nodes as Unknown."""
    machine = next((found for found in plane.observation.machines if found.instance_id == instance_id), None)
    node = plane.nodes.get(machine.node_name) if machine and machine.status == "Running" else None
    broken = any(master.id == instance_id and not master.etcd_healthy for master in plane.masters)
    return node is not None and node.ready is Health.UNKNOWN and not broken
