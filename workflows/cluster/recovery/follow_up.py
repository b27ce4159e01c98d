"""The work that a recovery leaves to the reconcile loop."""

from datetime import timedelta

from temporalio import workflow
from temporalio.exceptions import FailureError

with workflow.unsafe.imports_passed_through():
    from activities.backup.backups import Backups
    from activities.recovery.identity import RecoveryIdentity
    from activities.recovery.old_machines import OldMachines
    from activities.tasks import BackupTask, RetireTask, UnfinishedStages
    from wdrip.models.recovery.plan import Stage
from workflows.cluster.managed import ManagedCluster
from workflows.cluster.state import MachinesToRetire
from workflows.common.failures import describe_failure, find_cause
from workflows.common.run_activity import MAX_SUMMARY_LENGTH, run_activity
from workflows.recovery.stages import BACK_UP_RESULT, RETIRE_OLD_MACHINES, STAGE_SPECS, may_succeed_later

_DEADLINE = timedelta(minutes=1)
_RETIRE_RETRY_INTERVAL = timedelta(minutes=10)


async def write_sizes(cluster: ManagedCluster) -> str:
    """Write the MasterSet and NodePool sizes if a recovery could not. Return the error; empty if none."""
    task = cluster.state.unwritten
    if task is None:
        return ""
    stage = STAGE_SPECS[Stage.WRITE_SIZES]
    started = workflow.now()
    try:
        notes = await run_activity(stage.activity, task, stage.summary, _DEADLINE)
    except FailureError as error:
        return find_cause(error).describe(
            "the MasterSet and NodePool sizes from before the recovery are not restored yet: ",
            describe_failure(error),
        )
    cluster.state.unwritten = None
    why = "the recovery could not write the sizes"
    cluster.log_operation("write-sizes", "MasterSet and NodePools", why, started, note="; ".join(notes))
    return ""


async def retry_unfinished_stages(cluster: ManagedCluster) -> str:
    """Retry the recovery's unfinished stages. Return why one is still unfinished, or an empty string."""
    state = cluster.state.reconcile
    if state.unfinished is None:
        return ""
    task = state.unfinished.task
    remaining: dict[Stage, str] = {}
    for stage in state.unfinished.stages:
        spec, started, failure = STAGE_SPECS[stage], workflow.now(), ""
        if cluster.record.pause is not None:
            remaining[stage] = f"{spec.title}: the cluster is paused"
            continue
        try:
            await run_activity(spec.activity, task, spec.title, _DEADLINE)
        except FailureError as error:
            failure = describe_failure(error)
            if may_succeed_later(error):
                remaining[stage] = find_cause(error).describe(f"{spec.title}: ", failure)
                continue
        # The stage has succeeded or failed permanently, so it is logged and not retried.
        why = "the recovery could not finish this stage"
        cluster.log_operation(stage.value, task.plan.target, why, started, failure)
    state.unfinished = UnfinishedStages(task=task, stages=tuple(remaining)) if remaining else None
    return next(iter(remaining.values()), "")


async def retire_old_machines(cluster: ManagedCluster) -> bool:
    """Back up the cluster, then delete or hold what a recovery has stopped. Return True if this was due.

    Call it only when the masters need no step.
    """
    machines = cluster.state.retiring
    started, failure = workflow.now(), ""
    if machines is None or not machines.is_due(started) or cluster.record.pause is not None:
        return False
    try:
        backup = BackupTask(
            cluster=cluster.record.key, reason="after a recovery", attempt_id=workflow.uuid4().hex
        )
        await cluster.tracker.run(BACK_UP_RESULT, Backups.take_backup, backup)
        if cluster.record.pause is not None:
            # The cluster was paused during the backup.
            return True
        await _retire(cluster, machines)
        cluster.state.retiring = None
    except FailureError as error:
        retry_at = workflow.now() + _RETIRE_RETRY_INTERVAL
        cluster.state.retiring = machines.model_copy(update={"after": retry_at})
        failure = describe_failure(error)
    why = "the recovered cluster is complete and backed up; machines with local data are held"
    cluster.log_operation("retire", _describe(machines), why, started, failure)
    return True


async def _retire(cluster: ManagedCluster, machines: MachinesToRetire) -> None:
    key = cluster.record.key
    task = RetireTask(
        cluster=key,
        instance_ids=machines.instance_ids,
        attempt_id=machines.attempt_id,
        in_place=machines.in_place,
        consented=machines.consented,
    )
    async with cluster.tracker.step(RETIRE_OLD_MACHINES):
        summary = f"Delete {_describe(machines)}"[:MAX_SUMMARY_LENGTH]
        await run_activity(OldMachines.retire_old_machines, task, summary, RETIRE_OLD_MACHINES.deadline)
        summary = "Delete the secrets that the recovery replaced"
        await run_activity(RecoveryIdentity.delete_previous_secrets, task, summary, _DEADLINE)


def _describe(machines: MachinesToRetire) -> str:
    return ", ".join(machines.instance_ids) or "what the recovery replaced"
