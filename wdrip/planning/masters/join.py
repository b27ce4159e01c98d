"""How a master joins: from a machine to a voting member with a Node, step by step."""

from datetime import timedelta

from wdrip.models.api.conditions import Reason
from wdrip.models.reconcile.decision import Act, Wait
from wdrip.models.reconcile.machine import EtcdStage
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.etcd.quorum import ChangeKind, voters
from wdrip.planning.facts import symptoms
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.retries import SETUP_STEPS
from wdrip.planning.facts.topology import Master
from wdrip.planning.masters.backup_first import backup_first

BOOT_DEADLINE = timedelta(minutes=10)
"""From RunInstances to a running machine; the local cloud takes seconds, ECS one to two minutes."""

LEARNER_DEADLINE = timedelta(minutes=30)
"""From joining to caught up. Talos allows a join the same time; a database of 8 GiB takes minutes to copy."""

UNHEALTHY_LEARNER_DEADLINE = timedelta(minutes=10)
"""How long a learner may stay unhealthy; Talos retries a promotion for the same time."""

CAUGHT_UP = 0.9
"""etcd promotes a learner that has 90 % of the leader's log (`readyPercent`)."""


def plan_join(plane: ControlPlane, master: Master) -> Act | Wait | None:
    """Return the next step for a joining master; None once it has fully joined, even if it is unhealthy."""
    if not master.running:
        return _await_machine(plane, master)
    if master.member is None:
        return _join_etcd(plane, master)
    if master.member.learner:
        return _promote(plane, master, master.member)
    if _must_join_control_plane(plane, master):
        why = "it is an etcd voter but has no Node" if master.node is None else "its join is not complete"
        return plan_attempt(plane, master, StepKind.JOIN_CONTROL_PLANE, why)
    return None


def _await_machine(plane: ControlPlane, master: Master) -> Act | Wait | None:
    """Start a new master's machine or wait for it to boot; delete it if it misses the boot deadline."""
    if master.member is not None:
        # The machine has already joined etcd, so healing starts it.
        return None
    if master.machine.status == "Stopped":
        return plan_attempt(plane, master, StepKind.START_MACHINE, "it is stopped")
    until = master.machine.created + BOOT_DEADLINE
    if plane.at >= until and not plane.memory.machine(master.id).joined:
        minutes = BOOT_DEADLINE // timedelta(minutes=1)
        return master.act(
            StepKind.DELETE_MACHINE, f"{master.id} is still {master.machine.status} after {minutes} minutes"
        )
    return Wait(message=f"{master.id} is {master.machine.status}", until=max(until, plane.at))


def _join_etcd(plane: ControlPlane, master: Master) -> Act | Wait:
    projected = plane.project_change(ChangeKind.ADD_LEARNER)
    if not projected.safe:
        return Wait(message=f"{master.id} cannot join etcd yet: {projected.reason}")
    return plan_attempt(plane, master, StepKind.JOIN_ETCD, "it is not a member of etcd yet")


def _promote(plane: ControlPlane, master: Master, learner: EtcdMember) -> Act | Wait:
    """Plan an etcd learner's next step: start it, wait for it, promote it, or remove it if it stalls."""
    since = plane.since(symptoms.LEARNER, learner.id) or plane.at
    if not learner.started and not plane.has_given_up(master.id, StepKind.JOIN_ETCD):
        return plan_attempt(plane, master, StepKind.JOIN_ETCD, "its member has never started")
    is_healthy = learner.started and learner.health is Health.HEALTHY
    until = since + (LEARNER_DEADLINE if is_healthy else UNHEALTHY_LEARNER_DEADLINE)
    if plane.at >= until or not learner.started:
        # A stalled learner is removed; otherwise it would block every later one.
        return _remove_learner(plane, master, "did not become healthy in time")
    lag = _describe_lag(learner, plane.members)
    if lag or not is_healthy:
        state = f"catching up: {lag}" if is_healthy else "not healthy"
        return Wait(message=f"learner {master.id} is {state}", until=until)
    # An interrupted step records nothing, although it may have started the learner.
    if plane.memory.machine(master.id).steps.etcd not in (EtcdStage.LEARNER, EtcdStage.PROMOTED):
        return _complete_join(plane, master)
    projected = plane.project_change(ChangeKind.PROMOTE, learner.id)
    if not projected.safe:
        message = f"learner {master.id} cannot be promoted yet: {projected.reason}"
        return Wait(message=message, until=until, reason_code=Reason.QUORUM_AT_RISK)
    return plan_attempt(
        plane, master, StepKind.PROMOTE_MEMBER, f"the learner has caught up; {projected.reason}"
    )


def _complete_join(plane: ControlPlane, master: Master) -> Act | Wait:
    """Retry a JoinEtcd that did not finish although etcd started. Remove the learner after too many tries."""
    if plane.has_given_up(master.id, StepKind.JOIN_ETCD):
        return _remove_learner(
            plane, master, f"cannot join: {plane.last_error(master.id, StepKind.JOIN_ETCD)}"
        )
    return plan_attempt(plane, master, StepKind.JOIN_ETCD, "its join is not complete")


def _remove_learner(plane: ControlPlane, master: Master, why: str) -> Act | Wait:
    until = plane.pause_until(master.id, StepKind.REMOVE_MEMBER)
    if until is not None:
        return Wait(
            message=f"learner {master.id} could not be removed; the removal will be retried", until=until
        )
    removal = master.act(StepKind.REMOVE_MEMBER, f"learner {master.id} {why}")
    return backup_first(plane, "", f"removing learner {master.id}", before=removal) or removal


def _describe_lag(learner: EtcdMember, members: tuple[EtcdMember, ...]) -> str:
    """Say how far the learner is behind; empty if it has caught up or that is unknown. etcd checks it too."""
    newest = max((member.revision or 0 for member in voters(members)), default=0)
    if learner.revision is None or learner.revision >= CAUGHT_UP * newest:
        return ""
    return f"revision {learner.revision} of {newest}"


def _must_join_control_plane(plane: ControlPlane, master: Master) -> bool:
    """True if the master never joined, has a new system disk, or its join failed or may be incomplete."""
    known = plane.memory.machine(master.id)
    if master.node is None:
        return not known.joined
    if known.steps.join or known.steps.new_disk:
        return known.steps.new_disk is not None or known.steps.has_failed_join
    # An interrupted join may have registered the Node without running the `postKubeadmCommands`.
    is_new = not master.is_backend and known.steps.etcd is EtcdStage.PROMOTED
    return is_new and plane.config.node_setup.all is not None


def plan_attempt(plane: ControlPlane, master: Master, step: StepKind, why: str) -> Act | Wait:
    """Return the step for a joining master, or the backoff, backup or deletion that is due instead."""
    if master.member is None and plane.has_given_up(master.id, step):
        return master.act(
            StepKind.DELETE_MACHINE,
            f"{step.value} failed {plane.count_failures(master.id, step)} times on {master.id}",
        )
    until = plane.pause_until(master.id, step)
    if until is not None and (refusal := plane.last_refusal(master.id, step)):
        message = refusal.describe(f"master {master.id} cannot join: ")
        return Wait(message=message, until=until, reason_code=Reason.JOIN_REFUSED)
    if until is not None:
        return Wait(
            message=f"{step.value} failed on {master.id}: {plane.last_error(master.id, step)}", until=until
        )
    if step in (StepKind.JOIN_ETCD, StepKind.PROMOTE_MEMBER):
        backup = backup_first(plane, master.id, f"{step.value} of {master.id}", before=master.act(step, why))
        if backup is not None:
            return backup
    target = master.target
    if step in SETUP_STEPS and plane.config.node_setup.all and plane.replaces_broken_master(master):
        # A failing set-up must not keep the cluster from regaining a master.
        target = target.model_copy(update={"optional_setup": (master.id,)})
    return Act(step=step, target=target, reason=f"{master.id}: {why}")
