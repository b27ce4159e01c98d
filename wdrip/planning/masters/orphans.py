"""Orphans: the etcd member and the Node of a machine that is gone."""

from wdrip.models.api.conditions import Reason
from wdrip.models.observation.cluster import NodeState
from wdrip.models.observation.refusal import describe_failure
from wdrip.models.reconcile.decision import Act, Gate, Target, Wait, first_of
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.memory import Outcome
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.control_plane import ControlPlane
from wdrip.planning.etcd.quorum import ChangeKind
from wdrip.planning.healing import symptoms
from wdrip.planning.healing.remediation import CONFIRM_AFTER
from wdrip.planning.masters.backup_first import backup_first
from wdrip.planning.topology import instance_of


def plan_orphaned_member(plane: ControlPlane) -> Act | Wait | None:
    """Remove the member of a machine that is gone. This comes before every step that adds a member: an
    unstarted learner blocks every later join (kubernetes-sigs/cluster-api#13221)."""
    # Learners first: removing one costs no vote, and they block others.
    member = min(
        plane.orphaned_members, key=lambda each: (not each.learner, each.started, each.id), default=None
    )
    if member is None:
        return None
    name = member.name or f"{member.id}, which never started at {member.peer_url}"
    since = plane.since(symptoms.MEMBER_WITHOUT_MACHINE, member.id) or plane.at
    if plane.at - since < CONFIRM_AFTER:
        return Wait(message=f"the machine of etcd member {name} is not listed", until=since + CONFIRM_AFTER)
    return _remove(plane, member, name)


def _remove(plane: ControlPlane, member: EtcdMember, name: str) -> Act | Wait | None:
    subject = instance_of(member.name) or member.id
    projected = plane.projected(ChangeKind.REMOVE, member.id)
    if not projected.safe:
        reason = f"etcd member {name} has no machine but cannot be removed: {projected.reason}"
        return Wait(message=reason, reason_code=Reason.QUORUM_AT_RISK)
    until = plane.pause_until(subject, StepKind.REMOVE_MEMBER)
    if until is not None:
        return Wait(
            message=f"etcd member {name} could not be removed; the removal will be retried", until=until
        )
    by_us = symptoms.removed_by_us(plane.memory, subject)
    brake = None if member.learner or by_us else plane.circuit_breaker_for_gone("")
    if brake is not None:
        return brake
    # One that answers has a machine, whatever ECS lists.
    dead = member.health is not Health.HEALTHY
    return backup_first(plane, "", f"removing etcd member {name}", dead=dead) or Act(
        step=StepKind.REMOVE_MEMBER,
        target=Target(instance_id=subject, member_id=member.id),
        reason=f"etcd member {name} has no machine",
    )


def plan_orphaned_node(plane: ControlPlane, gate: Gate = lambda decision: decision) -> Act | Wait | None:
    """Delete the Node of a machine that is gone: its pods are then deleted and recreated elsewhere.

    Not while the machine's member is still in etcd: the Node shows that work is left to do. A Node that is
    already terminating is not an orphan; `obstacles.py` names its finalizers.
    """
    members = {each.name for each in plane.members}
    nodes = [node for node in plane.orphaned_nodes if node.name not in members]
    decision = first_of([gate(_wait(plane, node) or _delete(node)) for node in nodes])
    return decision if isinstance(decision, Act | Wait) else None


def _delete(node: NodeState) -> Act:
    target = Target(instance_id=instance_of(node.name), node_name=node.name)
    return Act(step=StepKind.DELETE_NODE, target=target, reason=f"the machine of {node.name} is gone")


def _wait(plane: ControlPlane, node: NodeState) -> Wait | None:
    """Why the Node is not deleted yet; None when it may be."""
    instance = instance_of(node.name)
    since = plane.since(symptoms.NODE_WITHOUT_MACHINE, node.name) or plane.at
    deleted = plane.memory.last(instance, StepKind.DELETE_MACHINE)
    by_us = deleted is not None and deleted.outcome is Outcome.DONE
    if not by_us and plane.at - since < CONFIRM_AFTER:
        return Wait(message=f"the machine of Node {node.name} is not listed", until=since + CONFIRM_AFTER)
    brake = None if by_us else plane.circuit_breaker_for_gone(_pool_of(plane, node))
    if brake is not None:
        return brake
    until = plane.pause_until(instance, StepKind.DELETE_NODE)
    last = plane.memory.last(instance, StepKind.DELETE_NODE)
    if until is None or last is None:
        return None
    reason = describe_failure(f"Node {node.name} could not be deleted: ", last.detail or "no reason given")
    return Wait(message=reason, until=until, reason_code=Reason.STEP_FAILED)


def _pool_of(plane: ControlPlane, node: NodeState) -> str:
    """The pool of the Node's machine; empty for a master."""
    known = plane.memory.machines.get(instance_of(node.name))
    return known.node_pool if known is not None else node.node_pool
