"""Each kind of step, once: its activity, title, deadline and subjects.

What planning must know of it is beside the enum (wdrip/models/reconcile/step_kind.py).
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from temporalio import workflow

with workflow.unsafe.imports_passed_through():
    from activities.backup.backups import Backups
    from activities.healing.crds import CrdSteps
    from activities.healing.steps import MachineSteps
    from activities.masters.steps import MasterSteps
    from activities.pools.steps import PoolSteps
    from activities.tasks import BackupTask, StepResult, StepTask
    from wdrip.models.base.text import abbreviate_list
    from wdrip.models.cluster.record import ClusterRecord
    from wdrip.models.reconcile.decision import Act
    from wdrip.models.reconcile.memory import Attempt, Outcome, pool_group
    from wdrip.models.reconcile.step_kind import StepKind
from workflows.common.progress import StepInfo
from workflows.common.run_activity import run_activity

Subjects = Sequence[tuple[str, str]]
"""Subject and group of each attempt, see `Attempt`."""


def _one(step: Act) -> Subjects:
    return [(step.target.subject, step.group)]


def _zones(step: Act) -> Subjects:
    return [(zone, step.group) for zone in sorted({launch.zone_id for launch in step.target.launches})]


def _pools(step: Act) -> Subjects:
    return [("", pool_group(pool)) for pool in sorted({launch.node_pool for launch in step.target.launches})]


def _machines(step: Act) -> Subjects:
    return [(instance_id, step.group) for instance_id in step.target.instance_ids]


@dataclass(frozen=True)
class StepSpec:
    """What the workflow must know of a kind of step."""

    activity: Callable[[Any, StepTask], StepResult] | None
    """None: a backup is taken as every backup is."""
    title: str
    """With `{subject}`."""
    minutes: int = 10
    """Its deadline, including repetitions after lost replies."""
    subjects: Callable[[Act], Subjects] = _one
    """The subjects under which a step that failed as a whole is remembered."""
    reported: bool = False
    """Whether `kubectl get nodepool` shows its progress: machines as they start, and the budget that blocks a
    drain."""


# The longest leave room for a slow installation and a database of several GiB; a minute is usual.
STEP_SPECS: Mapping[StepKind, StepSpec] = {
    StepKind.LAUNCH_MASTER: StepSpec(
        MasterSteps.launch_master, "Start masters' machines in {subject}", minutes=30, subjects=_zones
    ),
    StepKind.JOIN_ETCD: StepSpec(MasterSteps.join_etcd, "Let {subject} join etcd as a learner", minutes=30),
    StepKind.PROMOTE_MEMBER: StepSpec(MasterSteps.promote_member, "Let {subject} vote in etcd"),
    StepKind.JOIN_CONTROL_PLANE: StepSpec(
        MasterSteps.join_control_plane, "Start the control plane on {subject}", minutes=20, subjects=_machines
    ),
    StepKind.SET_BACKENDS: StepSpec(
        MasterSteps.set_backends, "Put exactly these masters behind the load balancer: {subject}"
    ),
    StepKind.MOVE_LEADER: StepSpec(MasterSteps.move_leader, "Move etcd's leadership away from {subject}"),
    StepKind.DEFRAGMENT: StepSpec(
        MasterSteps.defragment, "Defragment the etcd member of {subject}", minutes=30
    ),
    StepKind.REMOVE_MEMBER: StepSpec(MasterSteps.remove_member, "Remove {subject} from etcd"),
    StepKind.BACK_UP: StepSpec(None, "Take a backup", minutes=30),
    StepKind.RESTART_CONTROLLERS: StepSpec(
        MasterSteps.restart_controllers,
        "Restart controller manager and scheduler on {subject}",
        minutes=5,
        subjects=_machines,
    ),
    StepKind.REPAIR_JOINS: StepSpec(
        MasterSteps.repair_joins, "Repair what joins need, from {subject}", minutes=5, subjects=_machines
    ),
    StepKind.DRAIN: StepSpec(MachineSteps.drain, "Drain {subject}", minutes=20),
    StepKind.UNCORDON: StepSpec(MachineSteps.uncordon, "Uncordon {subject}"),
    StepKind.START_MACHINE: StepSpec(MachineSteps.start_machine, "Start {subject}"),
    StepKind.RESTART_SERVICES: StepSpec(MachineSteps.restart_services, "Restart the services on {subject}"),
    StepKind.RENEW_CERTIFICATES: StepSpec(
        MachineSteps.renew_certificates, "Renew the certificates of {subject}"
    ),
    StepKind.REBOOT: StepSpec(MachineSteps.reboot, "Reboot {subject}"),
    StepKind.REPLACE_SYSTEM_DISK: StepSpec(
        MachineSteps.replace_system_disk, "Give {subject} a fresh system disk", minutes=20
    ),
    StepKind.JOIN_WORKER: StepSpec(MachineSteps.join_worker, "Let {subject} join as a worker", minutes=20),
    StepKind.DELETE_MACHINE: StepSpec(MachineSteps.delete_machine, "Delete {subject}"),
    StepKind.DELETE_NODE: StepSpec(MachineSteps.delete_node, "Delete the Node of {subject}"),
    StepKind.TAG_MACHINES: StepSpec(
        MachineSteps.tag_machines, "Restore the tags of machines: {subject}", subjects=_machines
    ),
    StepKind.GROW_POOLS: StepSpec(
        PoolSteps.grow_pools, "Grow {subject}", minutes=20, subjects=_pools, reported=True
    ),
    StepKind.SHRINK_POOL: StepSpec(
        PoolSteps.shrink_pool, "Remove machines from {subject}", minutes=15, subjects=_machines, reported=True
    ),
    StepKind.SET_DESIRED: StepSpec(PoolSteps.set_desired, "Set the desired number of {subject}"),
    StepKind.RELEASE_POOL: StepSpec(PoolSteps.release_pool, "Release the deleted pool {subject}"),
    StepKind.RESTORE_DEFINITIONS: StepSpec(
        CrdSteps.restore_definitions,
        "Recreate the definitions of MasterSet and NodePool, with their objects",
        minutes=2,
    ),
}

_SUMMARY = 180
"""Temporal takes a summary of at most 200 bytes."""

_NAMED = 5
"""Machines that a title names."""


@dataclass(frozen=True)
class DecidedStep(StepInfo):
    """A step of a decision as progress shows it."""

    attempt_id: str = ""


async def perform(record: ClusterRecord, step: Act, plan: DecidedStep) -> StepResult:
    """Carry the step out. Raises ActivityError when it failed as a whole."""
    activity = STEP_SPECS[step.step].activity
    if activity is None:
        return await _back_up(record, step, plan)
    return await run_activity(
        activity,
        StepTask(cluster=record.key, act=step, attempt_id=plan.attempt_id),
        summary=f"{plan.title}: {step.reason}"[:_SUMMARY],
        deadline=plan.deadline,
    )


async def _back_up(record: ClusterRecord, step: Act, plan: DecidedStep) -> StepResult:
    started = workflow.now()
    await run_activity(
        Backups.take_backup,
        BackupTask(cluster=record.key, reason=step.reason, attempt_id=plan.attempt_id),
        summary=f"{plan.title}: {step.reason}"[:_SUMMARY],
        deadline=plan.deadline,
    )
    done = Attempt(
        subject=step.target.subject,
        group=step.group,
        step=step.step,
        started=started,
        finished=workflow.now(),
        outcome=Outcome.DONE,
    )
    return StepResult(attempts=(done,))


def describe_step(step: Act, seconds: int | None, attempt_id: str) -> DecidedStep:
    """The step as progress shows it. seconds: how long its pool lets a drain take."""
    title = STEP_SPECS[step.step].title.format(subject=subject_of(step))
    return DecidedStep(
        f"{step.step.value}-{attempt_id}",
        title,
        f"a step to end ({title}), because {step.reason}",
        get_deadline(step, seconds),
        "the step counts as failed, and the next pass decides what to do instead",
        attempt_id=attempt_id,
    )


def get_deadline(step: Act, seconds: int | None) -> timedelta:
    """How long the step may take in total, including repetitions after lost replies."""
    if step.seconds is not None:
        return timedelta(seconds=step.seconds)
    return timedelta(seconds=seconds or 0, minutes=STEP_SPECS[step.step].minutes)


def subject_of(step: Act) -> str:
    """What the step is done to, in a few words."""
    target, machines = step.target, abbreviate_list(step.target.instance_ids, _NAMED)
    if step.step is StepKind.LAUNCH_MASTER:
        return ", ".join(launch.zone_id for launch in target.launches)
    pools = sorted({launch.node_pool for launch in target.launches})
    if pools:
        return f"{', '.join(pools)} by {len(target.launches)}"
    if target.node_pool and not target.instance_id:
        return target.node_pool + (f" ({machines})" if machines else "")
    return target.subject or machines or "the cluster"


def make_failed_attempts(
    step: Act, started: datetime, finished: datetime, detail: str
) -> tuple[Attempt, ...]:
    """What is remembered of a step that failed as a whole: an attempt on each of its subjects."""
    return tuple(
        Attempt(
            subject=subject,
            group=group,
            step=step.step,
            started=started,
            finished=finished,
            outcome=Outcome.FAILED,
            detail=detail,
        )
        for subject, group in STEP_SPECS[step.step].subjects(step)
    )
