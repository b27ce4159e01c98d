"""The activity, title, deadline and rollback of each stage of a recovery.

A stage's prerequisites are in wdrip/models/recovery/stages.py. The longest deadlines allow for
etcd's largest database, 8 GiB, at 10 MB/s.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from temporalio import workflow
from temporalio.exceptions import FailureError

with workflow.unsafe.imports_passed_through():
    from activities.backup.backups import Backups
    from activities.backup.schedules import BackupSchedules
    from activities.create.addons import Addons
    from activities.recovery.endpoint import RecoveryEndpoint
    from activities.recovery.identity import RecoveryIdentity
    from activities.recovery.last_changes import RecoveryLastChanges
    from activities.recovery.masters import RecoveryMasters
    from activities.recovery.objects import RecoveryAddons, RecoverySizes
    from activities.recovery.old_machines import OldMachines, RecoveryPreflight
    from activities.recovery.workers import RecoveryWorkers
    from activities.tasks import AddonsTask, BackupTask, RecoverTask
    from wdrip.failures import PERMANENT, PermanentDetail
    from wdrip.models.recovery.plan import RecoveryPlan, Stage
    from wdrip.models.recovery.stages import TRAITS
from workflows.common.failures import unwrap
from workflows.common.progress import StepInfo

_ROLLED_BACK = "the recovery ends, its new resources are removed, and the old machines are unchanged"
_CONTINUES = "the recovery continues, and the remaining work is reported"

_ADDONS_SECONDS = 18.0
"""The time for the add-ons to become Ready and stay Ready. The rest of the stage's time is for reading the
logs of those that do not, and for webhooks that do not respond."""


@dataclass(frozen=True)
class Rollback:
    """Rolls back a stage. It is safe to run if the stage did nothing."""

    name: str
    activity: Callable[[Any, RecoverTask], Any]
    title: str
    waiting_for: str
    minutes: int

    @property
    def step(self) -> StepInfo:
        deadline = timedelta(minutes=self.minutes)
        return StepInfo(self.name, self.title, self.waiting_for, deadline, "the error lists what is left")


def _make_backup_task(task: RecoverTask) -> BackupTask:
    reason = f"before {task.plan.source} is recovered onto it"
    return BackupTask(cluster=task.cluster, reason=reason, attempt_id=task.attempt_id, from_survivor=True)


def _make_addons_task(task: RecoverTask) -> AddonsTask:
    return AddonsTask(cluster=task.cluster, patience=_ADDONS_SECONDS, network=task.network)


@dataclass(frozen=True)
class StageSpec:
    """What the workflow needs to know about a stage."""

    activity: Callable[..., Any]
    title: str
    waiting_for: str
    summary: str
    """May contain `{source}`, `{target}` and the backup's `{date}`."""
    minutes: float
    """The stage's timeout."""
    then: str = _ROLLED_BACK
    """What happens at the timeout."""
    task: Callable[[RecoverTask], Any] = lambda task: task
    """Returns the activity's input."""
    rollback: Rollback | None = None
    skipped_if_cancelled: bool = False
    """True if the stage is skipped when the recovery is cancelled after the load balancer's switch."""
    retried: bool = False
    """True if the reconcile loop retries the stage after errors for which `may_succeed_later` holds."""


STAGE_SPECS: Mapping[Stage, StageSpec] = {
    Stage.PAUSE_AUTOMATION: StageSpec(
        BackupSchedules.pause_backups,
        "Pause the scheduled backups",
        "Temporal to pause the schedule",
        "Pause the scheduled backups",
        minutes=5,
        rollback=Rollback(
            "resume-backups",
            BackupSchedules.resume_backups,
            "Resume the scheduled backups",
            "Temporal to resume them",
            minutes=5,
        ),
    ),
    Stage.BACK_UP_TARGET: StageSpec(
        Backups.take_backup,
        "Back up the current state",
        "a backup of the target's own state",
        "Back up {target} before {source} is recovered onto it",
        minutes=30,
        task=_make_backup_task,
    ),
    Stage.STAGE_IDENTITY: StageSpec(
        RecoveryIdentity.stage_identity,
        "Stage the cluster's identity",
        "the encrypted secrets in the bucket",
        "Stage the encrypted secrets of {source}",
        minutes=5,
        rollback=Rollback(
            "put-identity-back",
            RecoveryIdentity.roll_back_identity,
            "Restore the previous identity",
            "the bucket to answer",
            # Retry for long: wdrip cannot reach this cluster while it has another cluster's secrets.
            minutes=60,
        ),
    ),
    Stage.BUILD_MASTER: StageSpec(
        RecoveryMasters.build_recovery_master,
        "Build a new master beside the old machines",
        "the machine to start, and its software and keys to be installed",
        "Start a machine, install the software, send the secrets",
        minutes=30,
        rollback=Rollback(
            "release-master",
            RecoveryMasters.release_recovery_master,
            "Remove what was built",
            "the recovery's machine to be gone",
            minutes=15,
        ),
    ),
    Stage.PROVE_BACKUP: StageSpec(
        RecoveryMasters.run_restore_test,
        "Verify that the backup restores",
        "the backup to be restored into a separate etcd, and read",
        "Restore backup {date} to verify it",
        minutes=60,
    ),
    Stage.RESTORE_ETCD: StageSpec(
        RecoveryMasters.restore_backup,
        "Restore etcd",
        "the restored etcd to be healthy and complete",
        "Start etcd as a new cluster from backup {date}",
        minutes=60,
    ),
    Stage.CATCH_UP: StageSpec(
        RecoveryLastChanges.catch_up,
        "Catch up with the old masters",
        "the old masters' changes since the backup to be copied to the new master",
        "Copy the old masters' changes while they still serve",
        minutes=60,
    ),
    Stage.LOOK_AGAIN: StageSpec(
        RecoveryPreflight.confirm_quorum_lost,
        "Check that the quorum is still lost",
        "a last check of etcd's members and the API server",
        "Check whether etcd still has no quorum",
        minutes=10,
    ),
    Stage.TAKE_LAST_CHANGES: StageSpec(
        RecoveryLastChanges.take_last_changes,
        "Take the old masters' last changes",
        "the old API servers to stop, and their last changes to be copied to the new master",
        "Stop the old API servers, and copy their last changes",
        minutes=30,
        rollback=Rollback(
            "start-old-api-servers",
            RecoveryLastChanges.unfence_old_masters,
            "Start the old API servers again",
            "the old masters to start their kubelets",
            # Retry for long: the cluster has no API server until then.
            minutes=60,
        ),
    ),
    Stage.SET_OLD_ASIDE: StageSpec(
        OldMachines.stop_old_machines,
        "Stop the old machines",
        "the old machines to be stopped",
        "Stop the old machines; their disks are preserved",
        minutes=15,
        rollback=Rollback(
            "take-old-back",
            OldMachines.restart_old_machines,
            "Start the old machines again",
            "the old machines to run",
            # Retry for long: the old machines have the latest state, and nothing else restarts them.
            minutes=60,
        ),
    ),
    Stage.START_CONTROL_PLANE: StageSpec(
        RecoveryMasters.start_restored_control_plane,
        "Start a private API server",
        "a private API server to start on the restored etcd, and the new master's Node to register",
        "Start a private API server, and register the new master",
        minutes=20,
    ),
    Stage.CLEAN_STALE: StageSpec(
        RecoveryMasters.remove_stale_nodes,
        "Remove stale objects",
        "the removal of the Nodes and leases of deleted machines",
        "Remove Nodes, leases and tokens of machines that no longer exist",
        minutes=30,
    ),
    Stage.CHECK_API: StageSpec(
        RecoveryMasters.check_restored_node,
        "Start the control plane",
        "the new master's Node to be Ready, and its API server to restart with admission control",
        "Replace the private API server with the regular control plane",
        minutes=20,
    ),
    Stage.ADOPT_IDENTITY: StageSpec(
        RecoveryIdentity.adopt_identity,
        "Adopt the identity",
        "the bucket to accept the secrets",
        "Make the staged secrets the cluster's own",
        minutes=5,
    ),
    Stage.SWITCH_ENDPOINT: StageSpec(
        RecoveryEndpoint.switch_endpoint,
        "Switch the load balancer to the new master",
        "the ROS stack to be updated and the API server to answer through the load balancer",
        "Put only the new master behind the load balancer",
        minutes=20,
        rollback=Rollback(
            "switch-back",
            RecoveryEndpoint.switch_back,
            "Switch the load balancer back to the old masters",
            "the ROS stack to be updated",
            minutes=15,
        ),
    ),
    Stage.BIND_ADDONS: StageSpec(
        RecoveryAddons.bind_addons,
        "Adapt the add-ons to this cluster",
        "the API server to accept the images of this cluster's package",
        "Give the add-ons the images that this cluster's machines have",
        minutes=5,
        then=_CONTINUES,
        retried=True,
    ),
    Stage.BIND_TO_TARGET: StageSpec(
        RecoveryEndpoint.bind_pools,
        "Bind the node pools to this cloud",
        "the API server to accept the changed NodePools",
        "Remove the other cloud's settings from the NodePools",
        minutes=10,
        then=_CONTINUES,
        retried=True,
    ),
    Stage.WRITE_SIZES: StageSpec(
        RecoverySizes.write_sizes,
        "Write the current sizes",
        "the API server to accept the MasterSet and NodePools with the sizes that were last requested",
        "Restore the last requested numbers of masters and workers",
        minutes=5,
        then="the recovery continues, and scaling waits until the MasterSet and NodePools have been updated",
        task=lambda task: task.sizes,
    ),
    Stage.RENEW_WATCHERS: StageSpec(
        RecoveryWorkers.restart_worker_services,
        "Restart the services on the workers",
        "kubelet and kube-proxy to be restarted on each worker",
        "Restart kubelet and kube-proxy on the workers",
        minutes=15,
        then=_CONTINUES,
    ),
    Stage.AWAIT_WORKERS: StageSpec(
        RecoveryWorkers.await_workers,
        "Wait for the workers",
        "every running worker to be Ready",
        "Wait until the workers are Ready",
        minutes=5,
        then=_CONTINUES,
        skipped_if_cancelled=True,
    ),
    Stage.SEE_ADDONS: StageSpec(
        Addons.check_addons,
        "Check the add-ons",
        "the add-ons in kube-system to be Ready",
        "Check whether the restored add-ons are Ready",
        minutes=0.75,
        then=_CONTINUES,
        task=_make_addons_task,
        skipped_if_cancelled=True,
    ),
    Stage.RESUME_AUTOMATION: StageSpec(
        BackupSchedules.resume_backups,
        "Resume the scheduled backups",
        "Temporal to resume them",
        "Resume the scheduled backups",
        minutes=5,
        then=_CONTINUES,
    ),
}
"""The stages that the `Recover` workflow runs."""

FINISH_SETUP = StepInfo(
    "finish-setup",
    "Finish the new master's set-up",
    "the postKubeadmCommands of nodeSetup.all",
    timedelta(minutes=15),
    _CONTINUES,
)
"""Runs after those stages, so that the user's commands do not prolong the outage."""

BACK_UP_RESULT = StepInfo(
    Stage.BACK_UP_RESULT.value,
    "Back up the recovered cluster",
    "a backup of the recovered cluster",
    timedelta(minutes=30),
    "the old machines stay unchanged, and wdrip retries",
)
RETIRE_OLD_MACHINES = StepInfo(
    Stage.RETIRE_OLD_MACHINES.value,
    "Delete the old machines",
    "the stopped machines to be gone",
    timedelta(minutes=15),
    "wdrip retries",
)
"""The `Cluster` workflow runs these two, once the cluster has all its masters."""


def may_succeed_later(error: FailureError) -> bool:
    """True if a retry may help: admission rejected the stage, or the cluster did not respond in time."""
    cause = unwrap(error)
    if cause.type != PERMANENT:
        return True
    if not cause.details:
        return False
    detail: PermanentDetail = cause.details[0]
    return detail["refused"]


def describe_stage(stage: Stage) -> StepInfo:
    spec = STAGE_SPECS[stage]
    return StepInfo(stage.value, spec.title, spec.waiting_for, timedelta(minutes=spec.minutes), spec.then)


def describe_stages(plan: RecoveryPlan) -> tuple[StepInfo, ...]:
    """Return the plan's stages that the `Recover` workflow runs, as the progress shows them."""
    return tuple(describe_stage(stage) for stage in plan.steps if not TRAITS[stage].later)
