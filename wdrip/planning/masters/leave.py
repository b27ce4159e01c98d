"""How a master leaves, in the order that keeps the API server and the quorum up.

Remove it from the load balancer, drain it, take a backup, move leadership away, check the projection once
more, remove the member from etcd; then delete the machine.
"""

from wdrip.models.api.conditions import Reason
from wdrip.models.reconcile.decision import Act, Target, Wait
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.control_plane import ControlPlane
from wdrip.planning.etcd.quorum import ChangeKind
from wdrip.planning.masters.backup_first import backup_first, is_dead
from wdrip.planning.topology import Master

LEADER_MOVES = 2
"""Tries to move leadership before the leader is removed anyway: etcd then elects another one by itself. A
leader whose machine does not answer must not block its own replacement (kubernetes-sigs/cluster-api#8465)."""


def plan_leave(plane: ControlPlane, leaving: Master, why: str, group: str = "") -> Act | Wait:
    """The next step that removes `leaving` from the cluster, up to deleting its machine.

    Its Node is deleted once the machine is gone (`wdrip/planning/masters/orphans.py`).
    """
    step = leave_etcd(plane, leaving, why, group)
    if step is not None:
        return step
    until = plane.pause_until(leaving.id, StepKind.DELETE_MACHINE)
    if until is not None:
        return Wait(message=f"{leaving.id} could not be deleted; the deletion will be retried", until=until)
    return Act(step=StepKind.DELETE_MACHINE, target=leaving.target, reason=why, group=group)


def leave_etcd(plane: ControlPlane, leaving: Master, why: str, group: str = "") -> Act | Wait | None:
    """The next step until `leaving` is not a member and gets no requests; None when both hold."""
    step = _unsafe(plane, leaving) or _away_from_requests(plane, leaving, why)
    if step is not None or leaving.member is None:
        return step
    if leaving.node is not None and not plane.was_drained(leaving.id):
        return Act(step=StepKind.DRAIN, target=leaving.target, reason=why, group=group)
    return (
        backup_first(plane, "", f"removing {leaving.id} from etcd", dead=is_dead(plane, leaving))
        or move_leader(plane, leaving, why)
        or _remove(plane, leaving, why, group)
    )


def move_leader(plane: ControlPlane, leaving: Master, why: str) -> Act | None:
    """The step that moves leadership away from `leaving`; None when it does not lead or cannot be moved."""
    if not leaving.leads or not leaving.etcd_healthy or leaving.member is None:
        return None
    if plane.failures(leaving.id, StepKind.MOVE_LEADER) >= LEADER_MOVES:
        return None
    others = [
        (not plane.has_other_data(each), each.running, each.member.revision or 0, each.id, each.member.id)
        for each in plane.masters
        if each.id != leaving.id and each.votes and each.etcd_healthy and each.member is not None
    ]
    if not others:
        return None
    target = leaving.target.model_copy(update={"to_member_id": max(others)[-1]})
    return Act(step=StepKind.MOVE_LEADER, target=target, reason=f"{leaving.id} leads etcd; {why}")


def _unsafe(plane: ControlPlane, leaving: Master) -> Wait | None:
    if leaving.member is None:
        return None
    projected = plane.projected(ChangeKind.REMOVE, leaving.member.id)
    if projected.safe:
        return None
    return Wait(
        message=f"{leaving.id} cannot leave etcd: {projected.reason}", reason_code=Reason.QUORUM_AT_RISK
    )


def _away_from_requests(plane: ControlPlane, leaving: Master, why: str) -> Act | Wait | None:
    backends = plane.observation.backends
    if backends is None:
        return Wait(message=f"{leaving.id} stays: the load balancer's backends could not be read")
    if not leaving.behind:
        return None
    existing = {each.id for each in plane.masters}
    left = tuple(each for each in backends if each != leaving.id and each in existing)
    if not left:
        return Wait(
            message=f"{leaving.id} stays: no other master is behind the load balancer",
            reason_code=Reason.LAST_BACKEND,
        )
    return Act(step=StepKind.SET_BACKENDS, target=Target(instance_ids=left), reason=why)


def _remove(plane: ControlPlane, leaving: Master, why: str, group: str) -> Act | Wait:
    until = plane.pause_until(leaving.id, StepKind.REMOVE_MEMBER)
    if until is not None:
        return Wait(
            message=f"{leaving.id} could not be removed from etcd; the removal will be retried", until=until
        )
    return Act(step=StepKind.REMOVE_MEMBER, target=leaving.target, reason=why, group=group)
