"""Removing a master, and removing the orphaned etcd member and Node of a machine that is gone."""

from wdrip.models.api.conditions import Reason
from wdrip.models.observation.cluster import NodeState
from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.decision import Act, Target, Wait
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.etcd.quorum import ChangeKind
from wdrip.planning.facts import symptoms
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.known_machines import was_removed_by_wdrip
from wdrip.planning.facts.outdated_masters import list_failed_drains
from wdrip.planning.facts.remediation import CONFIRM_AFTER
from wdrip.planning.facts.topology import Master, instance_of
from wdrip.planning.masters.backup_first import backup_first, is_dead
from wdrip.planning.masters.held import NODE_LOST, SUBSCRIPTION, make_hold_tag

MAX_LEADER_MOVES = 2
"""Attempts to move the leadership before the leader is removed anyway; etcd then elects another one. An
unresponsive leader must not block its own replacement (kubernetes-sigs/cluster-api#8465)."""


def plan_leave(plane: ControlPlane, leaving: Master, why: str, group: str = "") -> Act | Wait:
    """Return the next step that removes `leaving` from the cluster, ending with the deletion of its machine.

    The order preserves the API server and the quorum: remove the master from the load balancer, drain it,
    take a backup, move etcd's leadership away, check the quorum again, remove the etcd member, and delete the
    machine or hold it for its local volumes. `plan_orphaned_nodes` then deletes the Node.
    """
    step = leave_etcd(plane, leaving, why, group)
    if step is not None:
        return step
    until = plane.pause_until(leaving.id, StepKind.DELETE_MACHINE)
    if until is not None:
        return Wait(message=f"{leaving.id} could not be deleted; the deletion will be retried", until=until)
    target, data = leaving.target, plane.node_data(leaving.machine)
    title = ""
    # With `held_for`, DeleteMachine tags the machine as held instead of deleting it.
    has_lost_node = plane.memory.machine(leaving.id).lost_node
    if (data.volumes or has_lost_node) and plane.why_data_held(leaving.machine):
        target = target.model_copy(update={"held_for": NODE_LOST if has_lost_node else make_hold_tag(data)})
        title = f"Hold {leaving.id} for its local volumes"
    elif leaving.machine.subscribed_until:
        target = target.model_copy(update={"held_for": SUBSCRIPTION})
        title = f"Hold {leaving.id} for its subscription"
    return Act(step=StepKind.DELETE_MACHINE, target=target, reason=why, group=group, title=title)


def leave_etcd(plane: ControlPlane, leaving: Master, why: str, group: str = "") -> Act | Wait | None:
    """Return the next step that takes `leaving` out of the load balancer and etcd; None when done."""
    step = _wait_for_quorum(plane, leaving) or _remove_backend(plane, leaving, why)
    if step is not None or leaving.member is None:
        return step
    if (target := _plan_drain(plane, leaving)) is not None:
        return Act(step=StepKind.DRAIN, target=target, reason=why, group=group)
    removal = _remove_member(plane, leaving, why, group)
    change = f"removing {leaving.id} from etcd"
    backup = backup_first(plane, "", change, dead=is_dead(plane, leaving), before=removal)
    return backup or move_leader(plane, leaving, why) or removal


def move_leader(plane: ControlPlane, leaving: Master, why: str) -> Act | None:
    """Return the step that moves the leadership away from `leaving`; None if not needed or not possible."""
    if not leaving.is_leader or not leaving.etcd_healthy or leaving.member is None:
        return None
    if plane.count_failures(leaving.id, StepKind.MOVE_LEADER) >= MAX_LEADER_MOVES:
        return None

    def rank(master: Master) -> tuple[bool, bool, bool, int, str]:
        """Rank a successor; the highest wins. An outdated one would have to hand over again."""
        is_up_to_date = master.id not in plane.outdated.ids
        revision = master.member.revision if master.member else None
        return not plane.has_different_data(master), master.running, is_up_to_date, revision or 0, master.id

    healthy = (master for master in plane.masters if master.is_voter and master.etcd_healthy)
    successor = max((master for master in healthy if master.id != leaving.id), key=rank, default=None)
    if successor is None:
        return None
    target = leaving.target.model_copy(update={"to_member_id": successor.target.member_id})
    return Act(step=StepKind.MOVE_LEADER, target=target, reason=f"{leaving.id} is the etcd leader; {why}")


def _plan_drain(plane: ControlPlane, leaving: Master) -> Target | None:
    """Return the target of the drain that the master still needs; None if it can leave etcd.

    * A broken or scaled-down master is drained once, and leaves whatever the outcome.
    * A planned replacement needs a successful drain that waits for the workloads (`Target.watched`).
    * After an abandoned replacement, the surplus master gets one such drain. If that fails, an ordinary
      drain follows, because etcd must not stay at an even number of voters.
    """
    if leaving.node is None:
        return None
    is_healthy = leaving in plane.healthy_masters
    is_planned = plane.is_replacement_planned(leaving)
    is_surplus = is_healthy and leaving.id not in plane.to_replace and not plane.is_scaling_down
    failures = len(list_failed_drains(plane.memory, leaving.id))
    # If the Node was uncordoned after its drain, pods may have been scheduled on it again.
    may_have_new_pods = (is_healthy or is_planned) and not plane.is_left_cordoned(leaving.id)
    needs_ordinary_drain = is_surplus and failures == 1
    must_retry = (is_planned and failures > 0) or needs_ordinary_drain
    if plane.was_drained(leaving.id) and not may_have_new_pods and not must_retry:
        return None
    changes = {
        # The replacement inherits the labels that users have set on the Node.
        "heirs": _find_replacement_node(plane, leaving),
        "watched": is_planned or (is_surplus and not failures),
        "ignores_pinned": plane.change_ignores_nodes and leaving.id in plane.outdated.ids,
    }
    return leaving.target.model_copy(update=changes)


def _find_replacement_node(plane: ControlPlane, leaving: Master) -> tuple[str, ...]:
    """Return a tuple with the newest serving master's Node name; empty unless the replacement is planned."""
    others = [master.machine.node_name for master in plane.serving_masters if master is not leaving]
    return tuple(others[-1:]) if plane.is_replacement_planned(leaving) else ()


def _wait_for_quorum(plane: ControlPlane, leaving: Master) -> Wait | None:
    if leaving.member is None:
        return None
    projected = plane.project_change(ChangeKind.REMOVE, leaving.member.id)
    if projected.safe:
        return None
    return Wait(
        message=f"{leaving.id} cannot leave etcd: {projected.reason}", reason_code=Reason.QUORUM_AT_RISK
    )


def _remove_backend(plane: ControlPlane, leaving: Master, why: str) -> Act | Wait | None:
    """Plan to take the master out of the load balancer; None if it is not a backend."""
    backends = plane.observation.backends
    if backends is None:
        return Wait(message=f"{leaving.id} cannot be removed: the load balancer's backends could not be read")
    if not leaving.is_backend:
        return None
    existing = {master.id for master in plane.masters}
    remaining = tuple(backend for backend in backends if backend != leaving.id and backend in existing)
    if not remaining and leaving.id in plane.outdated.failed:
        # The failed master was only a stopgap, and no other can join or be rebooted until it has left.
        remaining = _list_answering(plane, besides=leaving)
    if not remaining:
        return Wait(
            message=f"{leaving.id} cannot be removed: no other master is behind the load balancer",
            reason_code=Reason.LAST_BACKEND,
        )
    return Act(step=StepKind.SET_BACKENDS, target=Target(instance_ids=remaining), reason=why)


def _list_answering(plane: ControlPlane, besides: Master) -> tuple[str, ...]:
    """Return the other masters whose API server and etcd member work, even if their kubelet does not."""
    endpoints = plane.observation.api_servers or ()
    others = (master for master in plane.masters if master is not besides and master.is_healthy_voter)
    return tuple(master.id for master in others if master.machine.private_ip in endpoints)


def _remove_member(plane: ControlPlane, leaving: Master, why: str, group: str) -> Act | Wait:
    until = plane.pause_until(leaving.id, StepKind.REMOVE_MEMBER)
    if until is not None:
        return Wait(
            message=f"{leaving.id} could not be removed from etcd; the removal will be retried", until=until
        )
    return Act(step=StepKind.REMOVE_MEMBER, target=leaving.target, reason=why, group=group)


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
    return _remove_orphaned_member(plane, member, name)


def _remove_orphaned_member(plane: ControlPlane, member: EtcdMember, name: str) -> Act | Wait | None:
    """Return the next step or wait in removing an etcd member that has no machine."""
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
    by_wdrip = was_removed_by_wdrip(plane.memory, subject)
    breaker_wait = None if member.learner or by_wdrip else plane.circuit_breaker_for_gone(pool="")
    if breaker_wait is not None:
        return breaker_wait
    # A member that responds has a machine, whatever ECS lists.
    dead = member.health is not Health.HEALTHY
    removal = Act(
        step=StepKind.REMOVE_MEMBER,
        target=Target(instance_id=subject, member_id=member.id),
        reason=f"etcd member {name} has no machine",
    )
    return backup_first(plane, "", f"removing etcd member {name}", dead=dead, before=removal) or removal


def plan_orphaned_nodes(plane: ControlPlane) -> list[Act | Wait]:
    """Delete the Node of each machine that is gone, so that its pods are recreated elsewhere.

    The Node stays while the machine's member is still in etcd, to show that work is left. A terminating Node
    is not an orphan; `blockers.py` reports its finalizers.
    """
    members = {member.name for member in plane.members}
    nodes = (node for node in plane.orphaned_nodes if node.name not in members)
    return [_wait_before_deleting(plane, node) or _delete_node(node) for node in nodes]


def _delete_node(node: NodeState) -> Act:
    target = Target(instance_id=instance_of(node.name), node_name=node.name)
    return Act(step=StepKind.DELETE_NODE, target=target, reason=f"the machine of {node.name} is gone")


def _wait_before_deleting(plane: ControlPlane, node: NodeState) -> Wait | None:
    """Return why the Node cannot be deleted yet; None if it can."""
    instance = instance_of(node.name)
    since = plane.since(symptoms.NODE_WITHOUT_MACHINE, node.name) or plane.at
    deletion = plane.memory.last(instance, StepKind.DELETE_MACHINE)
    deleted_by_wdrip = deletion is not None and deletion.outcome is Outcome.DONE
    if not deleted_by_wdrip and plane.at - since < CONFIRM_AFTER:
        return Wait(message=f"ECS does not list the machine of Node {node.name}", until=since + CONFIRM_AFTER)
    breaker_wait = None if deleted_by_wdrip else plane.circuit_breaker_for_gone(_pool_of(plane, node))
    if breaker_wait is not None:
        return breaker_wait
    retry_at = plane.pause_until(instance, StepKind.DELETE_NODE)
    last_try = plane.memory.last(instance, StepKind.DELETE_NODE)
    if retry_at is None or last_try is None:
        return None
    message = last_try.describe_failure(f"Node {node.name} could not be deleted: ")
    return Wait(message=message, until=retry_at, reason_code=Reason.STEP_FAILED)


def _pool_of(plane: ControlPlane, node: NodeState) -> str:
    """Return the pool of the Node's machine; empty for a master."""
    known = plane.memory.machines.get(instance_of(node.name))
    return known.node_pool if known is not None else node.node_pool
