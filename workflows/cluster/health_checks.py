"""Periodic checks of a cluster's backups and add-ons, which run between passes."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import timedelta

from temporalio import workflow
from temporalio.exceptions import FailureError

with workflow.unsafe.imports_passed_through():
    from activities.backup.health import BackupHealthChecks
    from activities.backup.schedules import BackupSchedules
    from activities.create.addons import Addons
    from activities.tasks import AddonsTask
    from wdrip.models.api.conditions import Reason
    from wdrip.models.backup.health import BackupDue, BackupHealth
    from wdrip.models.observation.addon import addons_unknown, recovery_unfinished
    from wdrip.models.reconcile.members import Health
    from wdrip.models.reconcile.problem import Problem
    from wdrip.names import Queue
from workflows.cluster.managed import ManagedCluster
from workflows.cluster.recovery.follow_up import retry_unfinished_stages
from workflows.common.failures import describe_failure
from workflows.common.run_activity import ABANDON, SHORT_DEADLINE, run_activity, run_check

_HEALTHY_INTERVAL = timedelta(minutes=10)
_UNHEALTHY_INTERVAL = timedelta(minutes=2)
_ADDONS_WAIT_SECONDS = 12.0
"""How long one check waits for the add-ons. It is longer than a restarted pod must stay running."""


async def run_due_checks(cluster: ManagedCluster) -> bool:
    """Run the checks that are due. Return True if a reason or message has changed."""

    def summarize() -> list[tuple[str, str]]:
        state = cluster.state.reconcile
        return [(health.reason, health.message) for health in (state.backups, state.addons) if health]

    before = summarize()
    await _check_backups(cluster)
    await _check_addons(cluster)
    return summarize() != before


async def check_backups_during_change(cluster: ManagedCluster) -> None:
    """Check the backups between the steps of a change, during which the loop may not be idle for hours."""
    if cluster.record.stage_kind is not None and not cluster.state.record_unsaved:
        await _check_backups(cluster)


async def check_addons_after_step(cluster: ManagedCluster, problems: Sequence[Problem]) -> None:
    """Check the add-ons while the machines of a recovered cluster are added, which may take an hour.

    problems: those before the step. The check takes a while, so it must not delay the repair of another one.
    """
    state = cluster.state.reconcile
    reasons = {problem.reason for problem in problems if problem.is_unhealthy}
    # The unfinished stages of a recovery are retried only while the loop is idle.
    if state.addons and reasons == {state.addons.reason} and state.unfinished is None:
        await _check_addons(cluster)


async def check_backups_until(cluster: ManagedCluster, has_ended: Callable[[], bool]) -> bool:
    """Check the backups during a step, which may last a day. Return True as soon as their health changes."""
    state, started = cluster.state.reconcile, workflow.now()
    while True:
        # A new backup does not end the wait: a check for each would multiply the history of a long drain.
        due = (state.backups_seen or started) + _find_backup_interval(cluster)
        with suppress(TimeoutError):
            timeout = max(due - workflow.now(), _UNHEALTHY_INTERVAL)
            await workflow.wait_condition(has_ended, timeout=timeout, timeout_summary="Check the backups")
        if has_ended():
            return False
        before = state.backups and state.backups.problems
        await _check_backups(cluster)
        if (state.backups and state.backups.problems) != before and not has_ended():
            return True


def on_new_backup(cluster: ManagedCluster) -> None:
    """Make the next health check of the backups due now, unless they were already healthy."""
    state = cluster.state.reconcile
    if state.backups is None or not state.backups.ok or state.backups.last_good is None:
        state.backups_seen = None
        cluster.wakeup.wake()


def _find_backup_interval(cluster: ManagedCluster) -> timedelta:
    backups = cluster.state.reconcile.backups
    return _HEALTHY_INTERVAL if backups and backups.ok else _UNHEALTHY_INTERVAL


def _is_backup_check_due(cluster: ManagedCluster) -> bool:
    state = cluster.state.reconcile
    if not state.backups or not state.backups_seen:
        return True
    return workflow.now() >= state.backups_seen + _find_backup_interval(cluster)


async def _check_backups(cluster: ManagedCluster) -> None:
    """Check the backups, repair their schedule if necessary, and start a backup that is due."""
    if not _is_backup_check_due(cluster):
        return
    state = cluster.state.reconcile
    try:
        summary = f"Check the backups of {cluster.name}"
        state.backups = health = await run_activity(
            BackupHealthChecks.check_backups,
            cluster.record.key,
            summary,
            SHORT_DEADLINE,
            Queue.PASSES,
            ABANDON,
        )
        if not health.scheduled:
            await _repair_schedule(cluster, "the schedule was gone")
        elif health.left_paused:
            # No recovery can be running, because none runs at the same time as this loop.
            await _repair_schedule(cluster, "the schedule was still paused after a recovery")
        elif not health.schedule_current:
            await _repair_schedule(cluster, "the schedule was out of date")
        if health.due is not None:
            await _start_backup(cluster, health.due)
    except FailureError as error:
        state.backups = BackupHealth(ok=False, reason=Reason.BACKUPS_UNKNOWN, message=describe_failure(error))
    state.backups_seen = workflow.now()
    cluster.tracker.show()


async def _repair_schedule(cluster: ManagedCluster, why: str) -> None:
    started, summary = workflow.now(), f"Schedule the backups of {cluster.name} again"
    await run_activity(BackupSchedules.schedule_backups, cluster.record.key, summary, SHORT_DEADLINE)
    cluster.log_operation("schedule", "backups", why, started)


async def _start_backup(cluster: ManagedCluster, due: BackupDue) -> None:
    """Start a backup ahead of the schedule, without waiting for it to finish."""
    started = workflow.now()
    is_first = due is BackupDue.FIRST
    method = BackupSchedules.start_first_backup if is_first else BackupSchedules.restart_backups
    summary = f"Start the {'first' if is_first else 'overdue'} backup of {cluster.name}"
    await run_activity(method, cluster.record.key, summary, SHORT_DEADLINE)
    if not is_first:
        why = "the schedule did not start a backup that was due"
        cluster.log_operation("schedule", "backups", why, started)


async def _check_addons(cluster: ManagedCluster) -> None:
    """Check the add-ons that a recovery left unhealthy, until they are healthy."""
    state = cluster.state.reconcile
    checked_recently = state.addons_seen and workflow.now() < state.addons_seen + _UNHEALTHY_INTERVAL
    if state.addons is None or state.addons.ok or checked_recently:
        return
    if state.looked is None or state.looked.api is not Health.HEALTHY:
        return  # The last reconcile pass did not see a healthy API server.
    stage_failure = await retry_unfinished_stages(cluster)
    task = AddonsTask(cluster=cluster.record.key, patience=_ADDONS_WAIT_SECONDS)
    try:
        summary = f"Check the add-ons of {cluster.name}"
        state.addons = await run_check(Addons.check_addons, task, summary, timedelta(minutes=1))
    except FailureError as error:
        state.addons = addons_unknown(describe_failure(error))
    if stage_failure and state.addons.ok:
        state.addons = recovery_unfinished(stage_failure)
    state.addons_seen = workflow.now()
    cluster.tracker.show()
