"""Orphans: the etcd member and the Node of a machine that is gone."""

from wdrip.models.api.conditions import Reason
from wdrip.models.observation.cluster import NodeState
from wdrip.models.reconcile.decision import Act, Gate, Target, Wait, first_of
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.memory import Outcome
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.etcd.quorum import ChangeKind
from wdrip.planning.facts import symptoms
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.remediation import CONFIRM_AFTER
from wdrip.planning.facts.topology import instance_of
from wdrip.planning.masters.backup_first import backup_first


def plan_orphaned_member(plane: ControlPlane) -> Act | Wait | None:
    """Remove the etcd member of a machine that is gone. This precedes every step that adds a member: an
    unstarted learner blocks all later joins (kubernetes-sigs/cluster-api#13221)."""
    if not plane.orphaned_members:
        return None
    # Learners first: removing one costs no vote, and they block others.
    member = min(plane.orphaned_members, key=lambda member: (not member.learner, member.started, member.id))
    name = member.name or f"{member.id}, which never started at {member.peer_url}"
    since = plane.since(symptoms.MEMBER_WITHOUT_MACHINE, member.id) or plane.at
    if plane.at - since < CONFIRM_AFTER:
        return Wait(
            message=f"ECS does not list the machine of etcd member {name}", until=since + CONFIRM_AFTER
        )
    return _remove_member(plane, member, name)


def _remove_member(plane: ControlPlane, member: EtcdMember, name: str) -> Act | Wait | None:
    subject = instance_of(member.name) or member.id
    projected = plane.project_change(ChangeKind.REMOVE, member.id)
    if not projected.safe:
        message = f"etcd member {name} has no machine but cannot be removed: {projected.reason}"
        return Wait(message=message, reason_code=Reason.QUORUM_AT_RISK)
    until = plane.pause_until(subject, StepKind.REMOVE_MEMBER)
    if until is not None:
        return Wait(
            message=f"etcd member {name} could not be removed; the removal will be retried", until=until
        )
    by_wdrip = symptoms.was_removed_by_wdrip(plane.memory, subject)
    tripped = None if member.learner or by_wdrip else plane.circuit_breaker_for_gone("")
    if tripped is not None:
        return tripped
    # A member that responds has a machine, whatever ECS lists.
    dead = member.health is not Health.HEALTHY
    return backup_first(plane, "", f"removing etcd member {name}", dead=dead) or Act(
        step=StepKind.REMOVE_MEMBER,
        target=Target(instance_id=subject, member_id=member.id),
        reason=f"etcd member {name} has no machine",
    )


def plan_orphaned_node(plane: ControlPlane, gate: Gate = lambda decision: decision) -> Act | Wait | None:
    """Delete the Node of a machine that is gone, so that its pods are recreated elsewhere.

    The Node stays while the machine's member is still in etcd, to show that work is left. A terminating Node
    is not an orphan; `blockers.py` reports its finalizers.
    """
    members = {member.name for member in plane.members}
    nodes = [node for node in plane.orphaned_nodes if node.name not in members]
    decision = first_of([gate(_wait_before_deleting(plane, node) or _delete_node(node)) for node in nodes])
    return decision if isinstance(decision, Act | Wait) else None


def _delete_node(node: NodeState) -> Act:
    target = Target(instance_id=instance_of(node.name), node_name=node.name)
    return Act(step=StepKind.DELETE_NODE, target=target, reason=f"the machine of {node.name} is gone")


def _wait_before_deleting(plane: ControlPlane, node: NodeState) -> Wait | None:
    """Return why the Node cannot be deleted yet; None if it can."""
    instance = instance_of(node.name)
    since = plane.since(symptoms.NODE_WITHOUT_MACHINE, node.name) or plane.at
    deleted = plane.memory.last(instance, StepKind.DELETE_MACHINE)
    by_wdrip = deleted is not None and deleted.outcome is Outcome.DONE
    if not by_wdrip and plane.at - since < CONFIRM_AFTER:
        return Wait(message=f"ECS does not list the machine of Node {node.name}", until=since + CONFIRM_AFTER)
    tripped = None if by_wdrip else plane.circuit_breaker_for_gone(_pool_of(plane, node))
    if tripped is not None:
        return tripped
    until = plane.pause_until(instance, StepKind.DELETE_NODE)
    last = plane.memory.last(instance, StepKind.DELETE_NODE)
    if until is None or last is None:
        return None
    message = last.describe_failure(f"Node {node.name} could not be deleted: ")
    return Wait(message=message, until=until, reason_code=Reason.STEP_FAILED)


def _pool_of(plane: ControlPlane, node: NodeState) -> str:
    """Return the pool of the Node's machine; empty for a master."""
    known = plane.memory.machines.get(instance_of(node.name))
    return known.node_pool if known is not None else node.node_pool
