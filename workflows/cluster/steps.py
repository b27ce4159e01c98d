"""The activity, title and deadline of each kind of step that a pass can decide on.

What the planners need to know about a kind is in wdrip/models/reconcile/step_kind.py.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from temporalio import workflow

with workflow.unsafe.imports_passed_through():
    from activities.backup.backups import Backups
    from activities.change.steps import StageSteps
    from activities.healing.crds import CrdSteps
    from activities.healing.steps import MachineSteps
    from activities.masters.steps import MasterSteps
    from activities.pools.steps import PoolSteps
    from activities.rotation.steps import RotationSteps
    from activities.tasks import BackupTask, StepResult, StepTask
    from wdrip.models.base.text import abbreviate_list
    from wdrip.models.cluster.record import ClusterRecord
    from wdrip.models.reconcile.attempt import Attempt, Outcome, pool_group
    from wdrip.models.reconcile.cause import Cause
    from wdrip.models.reconcile.decision import Act
    from wdrip.models.reconcile.step_kind import StepKind
from workflows.common.progress import StepInfo
from workflows.common.run_activity import MAX_SUMMARY_LENGTH, run_activity

Subjects = Sequence[tuple[str, str]]
"""The `Attempt.subject` and `Attempt.group` of each attempt of a step."""

_MAX_NAMED_MACHINES = 5


def _by_target(step: Act) -> Subjects:
    """Return the (subject, group) of the step's only attempt."""
    return [(step.target.subject, step.group)]


def _by_zone(step: Act) -> Subjects:
    """Return an attempt's (subject, group) for each zone in which the step launches machines."""
    return [(zone, step.group) for zone in sorted({launch.zone_id for launch in step.target.launches})]


def _by_pool(step: Act) -> Subjects:
    """Return an attempt's (subject, group) for each node pool in which the step launches machines."""
    return [("", pool_group(pool)) for pool in sorted({launch.node_pool for launch in step.target.launches})]


def _by_machine(step: Act) -> Subjects:
    """Return an attempt's (subject, group) for each machine on which the step acts."""
    return [(instance_id, step.group) for instance_id in step.target.instance_ids]


@dataclass(frozen=True)
class StepSpec:
    """What the workflow needs to know about a kind of step."""

    activity: Callable[[Any, StepTask], StepResult] | None
    """None for a backup, which uses the same activity as every other backup."""
    title: str
    """May contain `{subject}`."""
    minutes: int = 10
    """The deadline, including retries."""
    subjects: Callable[[Act], Subjects] = _by_target
    """Returns the subjects that each get a failed attempt if the whole activity fails."""
    reports_progress: bool = False
    """True if `kubectl get nodepool` shows its progress: starting machines, or what blocks a drain."""


# A step usually takes a minute. The longest deadlines allow for a slow install and a database of several GiB.
STEP_SPECS: Mapping[StepKind, StepSpec] = {
    StepKind.LAUNCH_MASTER: StepSpec(MasterSteps.launch_master, "Launch masters in {subject}", 30, _by_zone),
    StepKind.JOIN_ETCD: StepSpec(MasterSteps.join_etcd, "Add {subject} to etcd as a learner", 30),
    StepKind.PROMOTE_MEMBER: StepSpec(
        MasterSteps.promote_member, "Promote {subject} to a voting etcd member"
    ),
    StepKind.JOIN_CONTROL_PLANE: StepSpec(
        MasterSteps.join_control_plane, "Start the control plane on {subject}", 20, _by_machine
    ),
    StepKind.CHECK_MASTER: StepSpec(MasterSteps.check_master, "Check the new master {subject}", 4),
    StepKind.SET_BACKENDS: StepSpec(
        MasterSteps.set_master_backends, "Set the load balancer's backends: {subject}"
    ),
    StepKind.MOVE_LEADER: StepSpec(MasterSteps.move_leader, "Move etcd's leadership away from {subject}"),
    StepKind.DEFRAGMENT: StepSpec(MasterSteps.defragment, "Defragment the etcd member of {subject}", 30),
    StepKind.REMOVE_MEMBER: StepSpec(MasterSteps.remove_member, "Remove {subject} from etcd"),
    StepKind.BACK_UP: StepSpec(None, "Take a backup", 30),
    StepKind.RESTART_CONTROLLERS: StepSpec(
        MasterSteps.restart_controllers, "Restart the controllers and scheduler on {subject}", 5, _by_machine
    ),
    StepKind.REPAIR_JOINS: StepSpec(
        MasterSteps.repair_joins, "Repair what kubeadm join needs, using {subject}", 5, _by_machine
    ),
    StepKind.DRAIN: StepSpec(MachineSteps.drain, "Drain {subject}", 20),
    StepKind.UNCORDON: StepSpec(MachineSteps.uncordon, "Uncordon {subject}"),
    StepKind.START_MACHINE: StepSpec(MachineSteps.start_machine, "Start {subject}"),
    StepKind.RESTART_SERVICES: StepSpec(MachineSteps.restart_services, "Restart the services on {subject}"),
    StepKind.RENEW_CERTIFICATES: StepSpec(
        MachineSteps.renew_certificates, "Renew the certificates of {subject}"
    ),
    StepKind.UPDATE_CREDENTIALS: StepSpec(
        RotationSteps.update_credentials, "Update the credentials of {subject}", subjects=_by_machine
    ),
    StepKind.REBOOT: StepSpec(MachineSteps.reboot, "Reboot {subject}"),
    StepKind.REPLACE_SYSTEM_DISK: StepSpec(
        MachineSteps.replace_system_disk, "Replace the system disk of {subject}", 20
    ),
    StepKind.JOIN_WORKER: StepSpec(MachineSteps.join_worker, "Join {subject} as a worker node", 20),
    StepKind.DELETE_MACHINE: StepSpec(MachineSteps.delete_machine, "Delete {subject}"),
    StepKind.DELETE_NODE: StepSpec(MachineSteps.delete_node, "Delete the Node of {subject}"),
    StepKind.TAG_MACHINES: StepSpec(
        MachineSteps.tag_machines, "Restore the tags of machines: {subject}", subjects=_by_machine
    ),
    StepKind.GROW_POOLS: StepSpec(
        PoolSteps.grow_pools, "Grow {subject}", 20, _by_pool, reports_progress=True
    ),
    StepKind.SHRINK_POOL: StepSpec(
        PoolSteps.shrink_pool, "Remove machines from {subject}", 15, _by_machine, reports_progress=True
    ),
    StepKind.SET_DESIRED: StepSpec(PoolSteps.set_desired, "Set the desired size of {subject}"),
    StepKind.RELEASE_POOL: StepSpec(PoolSteps.release_pool, "Remove the finalizer of deleted pool {subject}"),
    StepKind.RESTORE_DEFINITIONS: StepSpec(
        CrdSteps.restore_definitions, "Recreate the MasterSet and NodePool CRDs and their objects", 2
    ),
    StepKind.RUN_STAGE: StepSpec(StageSteps.run_stage, "Apply a stage of the change"),
}


@dataclass(frozen=True)
class DecidedStep(StepInfo):
    """One execution of a step that a pass decided on."""

    attempt_id: str = ""


async def run_step(record: ClusterRecord, step: Act, info: DecidedStep) -> StepResult:
    """Run the step's activity. Raises ActivityError if the whole activity fails."""
    summary = f"{info.title}: {step.reason}"[:MAX_SUMMARY_LENGTH]
    started = workflow.now()
    if activity := STEP_SPECS[step.step].activity:
        task = StepTask(cluster=record.key, act=step, attempt_id=info.attempt_id)
        return await run_activity(activity, task, summary, info.deadline)
    # Only the backup step has no activity in STEP_SPECS.
    backup = BackupTask(cluster=record.key, reason=step.reason, attempt_id=info.attempt_id)
    await run_activity(Backups.take_backup, backup, summary, info.deadline)
    return StepResult(attempts=_make_attempts(step, started, workflow.now(), Outcome.DONE, "", Cause()))


def describe_step(step: Act, extra_seconds: int | None, attempt_id: str) -> DecidedStep:
    """Return the step as the progress shows it."""
    title = step.title or STEP_SPECS[step.step].title.format(subject=describe_subject(step))
    return DecidedStep(
        f"{step.step.value}-{attempt_id}",
        title,
        f"a step to finish ({title}): {step.reason}",
        get_deadline(step, extra_seconds),
        "the step counts as failed, and the next pass decides what to do instead",
        why=step.reason,
        attempt_id=attempt_id,
    )


def get_deadline(step: Act, extra_seconds: int | None) -> timedelta:
    """Return how long the step may take, including retries and the extra time for a drain or a set-up."""
    if step.seconds is not None:
        return timedelta(seconds=step.seconds)
    return timedelta(seconds=extra_seconds or 0, minutes=STEP_SPECS[step.step].minutes)


def describe_subject(step: Act) -> str:
    """Return a short name for what the step acts on."""
    target, machines = step.target, abbreviate_list(step.target.instance_ids, _MAX_NAMED_MACHINES)
    if step.step is StepKind.LAUNCH_MASTER:
        return ", ".join(launch.zone_id for launch in target.launches)
    if pools := sorted({launch.node_pool for launch in target.launches}):
        return f"{', '.join(pools)} by {len(target.launches)}"
    if target.node_pool and not target.instance_id:
        return target.node_pool + (f" ({machines})" if machines else "")
    return step.title or target.subject or machines or "the cluster"


def make_failed_attempts(
    step: Act, started: datetime, finished: datetime, detail: str, cause: Cause | None = None
) -> tuple[Attempt, ...]:
    """Return a failed attempt for each subject of a step whose whole activity failed."""
    return _make_attempts(step, started, finished, Outcome.FAILED, detail, cause or Cause.from_error(detail))


def _make_attempts(
    step: Act, started: datetime, finished: datetime, outcome: Outcome, detail: str, cause: Cause
) -> tuple[Attempt, ...]:
    return tuple(
        Attempt(
            subject=subject,
            group=group,
            step=step.step,
            started=started,
            finished=finished,
            outcome=outcome,
            detail=detail,
            cause=cause,
        )
        for subject, group in STEP_SPECS[step.step].subjects(step)
    )
