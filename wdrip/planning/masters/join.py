"""How a master joins: from a machine to a voting member with a Node, step by step."""

from datetime import timedelta

from wdrip.models.api.conditions import Reason
from wdrip.models.reconcile.decision import Act, Wait
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.memory import MASTERS, Outcome
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.control_plane import ControlPlane
from wdrip.planning.etcd.quorum import ChangeKind, voters
from wdrip.planning.healing import symptoms
from wdrip.planning.masters.backup_first import backup_first
from wdrip.planning.topology import Master

BOOT_DEADLINE = timedelta(minutes=10)
"""From RunInstances to a running machine; the local cloud takes seconds, ECS one to two minutes."""

LEARNER_DEADLINE = timedelta(minutes=30)
"""From joining to caught up. Talos allows a join the same time; a database of 8 GiB takes minutes to copy."""

LEARNER_ILL_DEADLINE = timedelta(minutes=10)
"""For a learner that is not healthy; Talos retries a promotion for the same time."""

CAUGHT_UP = 0.9
"""etcd promotes a learner that has 90 % of the leader's log (`readyPercent`)."""


def plan_join(plane: ControlPlane, master: Master) -> Act | Wait | None:
    """The next step of an incomplete master; None when it lacks nothing but health."""
    if not master.running:
        return _machine_up(plane, master)
    if master.member is None:
        return _join(plane, master)
    if master.member.learner:
        return _promote(plane, master, master.member)
    if _has_to_join_control_plane(plane, master):
        why = "it votes but has no Node" if master.node is None else "its join is not complete"
        return _try(plane, master, StepKind.JOIN_CONTROL_PLANE, why)
    return None


def _machine_up(plane: ControlPlane, master: Master) -> Act | Wait | None:
    if master.member is not None:
        # It was a master before: healing starts it.
        return None
    if master.machine.status == "Stopped":
        return _try(plane, master, StepKind.START_MACHINE, "it is stopped")
    until = master.machine.created + BOOT_DEADLINE
    if plane.at >= until and master.id not in plane.memory.joined:
        return _delete(master, f"{master.id} is still {master.machine.status} after {BOOT_DEADLINE}")
    return Wait(message=f"{master.id} is {master.machine.status}", until=max(until, plane.at))


def _join(plane: ControlPlane, master: Master) -> Act | Wait:
    projected = plane.projected(ChangeKind.ADD_LEARNER)
    if not projected.safe:
        return Wait(message=f"{master.id} cannot join etcd yet: {projected.reason}")
    return _try(plane, master, StepKind.JOIN_ETCD, "it is not a member of etcd yet")


def _promote(plane: ControlPlane, master: Master, learner: EtcdMember) -> Act | Wait:
    since = plane.since(symptoms.LEARNER, learner.id) or plane.at
    if not learner.started and not plane.has_given_up(master.id, StepKind.JOIN_ETCD):
        return _try(plane, master, StepKind.JOIN_ETCD, "its member has never started")
    well = learner.started and learner.health is Health.HEALTHY
    until = since + (LEARNER_DEADLINE if well else LEARNER_ILL_DEADLINE)
    if plane.at >= until or not learner.started:
        # A stalled learner is removed; otherwise it would block every later one.
        return _remove(plane, master)
    if not well:
        return Wait(message=f"learner {master.id} is not healthy", until=until)
    lag = _lag(learner, plane.members)
    if lag:
        return Wait(message=f"learner {master.id} is catching up: {lag}", until=until)
    projected = plane.projected(ChangeKind.PROMOTE, learner.id)
    if not projected.safe:
        reason = f"learner {master.id} is not promoted: {projected.reason}"
        return Wait(message=reason, until=until, reason_code=Reason.QUORUM_AT_RISK)
    return _try(plane, master, StepKind.PROMOTE_MEMBER, f"caught up; {projected.reason}")


def _remove(plane: ControlPlane, master: Master) -> Act | Wait:
    until = plane.pause_until(master.id, StepKind.REMOVE_MEMBER)
    if until is not None:
        return Wait(
            message=f"learner {master.id} could not be removed; the removal will be retried", until=until
        )
    return backup_first(plane, "", f"removing learner {master.id}") or Act(
        step=StepKind.REMOVE_MEMBER,
        target=master.target,
        reason=f"learner {master.id} did not become healthy in time",
        group=MASTERS,
    )


def _lag(learner: EtcdMember, members: tuple[EtcdMember, ...]) -> str:
    """How far the learner is behind, in words; empty when it is not, or when that is unknown: etcd itself
    refuses to promote a learner that is behind."""
    newest = max((each.revision or 0 for each in voters(members)), default=0)
    if learner.revision is None or learner.revision >= CAUGHT_UP * newest:
        return ""
    return f"revision {learner.revision} of {newest}"


def _has_to_join_control_plane(plane: ControlPlane, master: Master) -> bool:
    if master.node is None:
        return master.id not in plane.memory.joined
    last = plane.memory.last(master.id, StepKind.REPLACE_SYSTEM_DISK, StepKind.JOIN_CONTROL_PLANE)
    if last is None:
        return False
    return last.step is StepKind.REPLACE_SYSTEM_DISK or last.outcome is Outcome.FAILED


def _try(plane: ControlPlane, master: Master, step: StepKind, why: str) -> Act | Wait:
    if master.member is None and plane.has_given_up(master.id, step):
        return _delete(master, f"{step.value} failed {plane.failures(master.id, step)} times on {master.id}")
    until = plane.pause_until(master.id, step)
    if until is not None and (refusal := plane.refusal(master.id, step)):
        reason = refusal.describe(f"master {master.id} cannot join: ")
        return Wait(message=reason, until=until, reason_code=Reason.JOIN_REFUSED)
    if until is not None:
        last = plane.memory.last(master.id, step)
        detail = last.detail if last is not None else ""
        return Wait(message=f"{step.value} failed on {master.id}: {detail or 'no reason given'}", until=until)
    if step in (StepKind.JOIN_ETCD, StepKind.PROMOTE_MEMBER):
        backup = backup_first(plane, master.id, f"{step.value} of {master.id}")
        if backup is not None:
            return backup
    return Act(step=step, target=master.target, reason=f"{master.id}: {why}")


def _delete(master: Master, why: str) -> Act:
    """Delete the machine; another is launched in its place."""
    return Act(step=StepKind.DELETE_MACHINE, target=master.target, reason=why, group=MASTERS)
