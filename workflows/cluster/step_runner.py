"""Runs the step that a pass decided on, and preempts it if something more urgent happens meanwhile."""

import asyncio
from collections.abc import Coroutine, Sequence
from datetime import timedelta
from functools import partial
from typing import Any

from temporalio import workflow
from temporalio.exceptions import FailureError
from temporalio.workflow import ActivityHandle

from workflows.cluster.health_checks import check_backups_until

with workflow.unsafe.imports_passed_through():
    from activities.reconcile.reconcile import Reconcile
    from activities.reconcile.tasks import Pass, StepPreemption, StepWatchTask
    from activities.tasks import StepResult
    from wdrip.failures import STALLED, TAKEN_OVER
    from wdrip.models.cluster.operation import Operation
    from wdrip.models.cluster.progress import StepStatus
    from wdrip.models.events.event import PREEMPTED
    from wdrip.models.observation.workload import join_removal_notes
    from wdrip.models.reconcile.attempt import Attempt, Outcome, latest_attempts
    from wdrip.models.reconcile.decision import Act
    from wdrip.models.reconcile.step_kind import StepKind
from workflows.cluster import changes, steps
from workflows.cluster.health_checks import on_new_backup
from workflows.cluster.managed import ManagedCluster
from workflows.cluster.state import RECONCILE
from workflows.common.failures import describe_failure, failure_type, find_cause, never_started
from workflows.common.run_activity import ABANDON, HEARTBEAT_TIMEOUT, RETRY, ignore_result, run_parallel

PASS_DEADLINE = timedelta(minutes=2)
_MAX_SHOWN_STEPS = 6
_MAX_WATCH_ATTEMPTS = 10
"""If the pass has stored all attempts, the watch gets only the latest ones, which a cancelled activity could
still overwrite in the bucket. The next pass gets all of them again."""
_MAX_STALLS = 3
"""A step that stalls this often in a row counts as failed. Otherwise it would block other work forever."""


class Preempted(Exception):
    """The step was stopped without having failed. The message says why."""


class _StepTask:
    """The asyncio task of one step, which the watch can cancel."""

    def __init__(self) -> None:
        self._task: asyncio.Task[StepResult] | None = None
        self._reason = ""

    @property
    def ended(self) -> bool:
        return self._task is not None and self._task.done()

    def preempt(self, reason: str) -> None:
        """Cancel the step if it is running. The next pass observes the step's partial effects."""
        if self._task is not None and self._task.cancel():
            self._reason = reason

    async def run(self, work: Coroutine[Any, Any, StepResult]) -> StepResult:
        """Return the step's result. Raises Preempted, or whatever the step raises."""
        task = self._task = asyncio.create_task(work)
        try:
            # Awaiting the task itself would confuse a cancellation of the caller with one of the step.
            await workflow.wait_condition(task.done)
        except asyncio.CancelledError:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
            raise
        if task.cancelled():
            raise Preempted(self._reason)
        return task.result()


class StepRunner:
    """Runs one step at a time, and records its attempts for the next pass."""

    def __init__(self, cluster: ManagedCluster) -> None:
        self._cluster = cluster
        self._state = cluster.state.reconcile
        self._stalls: dict[str, int] = {}
        """How often in a row each step has stalled, by `Act.key`."""

    async def run(self, step: Act, decided_by: Pass, sizes_failure: str) -> None:
        """Run the step and watch the cluster in parallel.

        sizes_failure: after a recovery, the error that prevented writing the requested sizes to the MasterSet
            and NodePools; otherwise empty. It is only passed on to the watch.
        """
        self._cluster.state.begin(RECONCILE)
        if step.step in (StepKind.FINISH_STAGE, StepKind.STOP_CHANGE):
            # These steps only change the record, so they have no activity.
            changes.complete_step(self._cluster, step)
            return
        self._cluster.tracker.trim_steps(_MAX_SHOWN_STEPS - 1)
        task = _StepTask()
        info = steps.describe_step(step, decided_by.step_seconds, workflow.uuid4().hex[:12])
        attempts = tuple(self._state.attempts)
        if decided_by.memory_version is not None:
            # The pass has saved all attempts in the bucket, so the watch needs only the latest ones.
            attempts = latest_attempts(attempts, _MAX_WATCH_ATTEMPTS)
        jobs = [
            self._watch(step, info, task, attempts, sizes_failure),
            self._run_and_record(step, info, task),
            self._cluster.wakeup.keep_watching(self._cluster.record.key, lambda: task.ended),
        ]
        if step.step.traits.stops_on_pause:
            jobs.append(self._preempt_on_pause(task))
        await run_parallel(*jobs)

    async def _preempt_on_pause(self, task: _StepTask) -> None:
        await workflow.wait_condition(lambda: task.ended or self._cluster.record.pause is not None)
        task.preempt("the cluster was paused")

    async def _run_and_record(self, step: Act, info: steps.DecidedStep, task: _StepTask) -> None:
        """Run the step, remember its attempts, and add it to the cluster's history."""
        state, started = self._state, workflow.now()
        note, notify = "", True
        try:
            attempts = await self._attempt(step, info, task)
        except Preempted as error:
            # No attempt is recorded, so a later pass can decide on the step again.
            state.last_step, state.repeated = "", 0
            state.quiet = 0  # Reset the backoff between passes.
            failure, notify = f"{PREEMPTED}{error}", False
        else:
            is_repeat = _repeats_failed_launch(attempts, state.attempts)
            notify = not (is_repeat or _repeats_failed_join(attempts, state.operations))
            state.remember_attempts(attempts, workflow.now())
            state.last_step, state.repeated = step.key, state.repeated + 1
            state.quiet = 0
            failure = _describe_step_failure(step, attempts)
            if step.step is StepKind.BACK_UP:
                on_new_backup(self._cluster)
            else:
                note = _make_note(step, attempts)
        what, subject = step.step.value, steps.describe_subject(step)
        self._cluster.log_operation(what, subject, step.reason, started, failure, note=note, notify=notify)
        if step.step is StepKind.RUN_STAGE and not failure:
            changes.complete_step(self._cluster, step, note)

    async def _run_step(self, step: Act, info: steps.DecidedStep) -> StepResult:
        if step.step is StepKind.RUN_STAGE:
            # If the stage has a new allow-list for the API server, a child workflow applies that first.
            await changes.change_allow_list(self._cluster)
        return await steps.run_step(self._cluster.record, step, info)

    async def _attempt(self, step: Act, info: steps.DecidedStep, task: _StepTask) -> tuple[Attempt, ...]:
        """Run the step and return its attempts. A failure of the activity becomes failed attempts.

        Raises Preempted instead if the activity never started, or if it stalled: its retries took so long
        that the decision to run it is out of date. _MAX_STALLS stalls in a row count as a failure.
        """
        started = workflow.now()
        # Reset the count of consecutive stalls. It is stored again below if this run stalls too.
        stalls = self._stalls.pop(step.key, 0) + 1
        try:
            async with self._cluster.tracker.step(info) as shown:
                result = await task.run(self._run_step(step, info))
        except FailureError as error:
            if never_started(error):
                # Nothing was tried, so this must not count as an attempt without effect.
                raise Preempted("no Temporal worker began the step in time") from error
            if failure_type(error) == STALLED and stalls < _MAX_STALLS:
                self._stalls[step.key] = stalls
                raise Preempted(describe_failure(error)) from error
            return steps.make_failed_attempts(
                step, started, workflow.now(), describe_failure(error), find_cause(error)
            )
        if failure := _describe_failures(result.attempts):
            shown.status, shown.detail = StepStatus.FAILED, failure
        return result.attempts

    async def _watch(
        self,
        step: Act,
        info: steps.DecidedStep,
        task: _StepTask,
        attempts: tuple[Attempt, ...],
        sizes_failure: str,
    ) -> None:
        """Observe during a long step: preempt it for urgent work, and report progress and stalls."""
        report = steps.STEP_SPECS[step.step].reports_progress
        if await _ends_within(task, timedelta(seconds=10 if report else 20)):
            return
        watched = self._cluster.state.events.alerts.watched
        while not task.ended:
            watch = self._start_watch(step, info, attempts, sizes_failure, watched)
            try:
                has_news = await check_backups_until(self._cluster, partial(_has_either_ended, task, watch))
            finally:
                watch.cancel()
            if has_news:
                # The next watch reports the new health of the backups.
                continue
            if task.ended or watch.cancelled():
                return
            error = watch.exception()
            if error is None and (problems := watch.result().problems) is not None:
                self._cluster.events.observe_during_step(problems)
                watched = tuple(problem.label for problem in problems)
                continue
            if error is None:
                task.preempt(watch.result().reason)
            elif failure_type(error) == TAKEN_OVER:
                task.preempt(describe_failure(error))
            else:
                # The step continues; the pass after it observes the cluster anyway.
                failure = describe_failure(error)
                workflow.logger.warning("the step's progress could not be observed: %s", failure)
            return

    def _start_watch(
        self,
        step: Act,
        info: steps.DecidedStep,
        attempts: tuple[Attempt, ...],
        sizes_failure: str,
        watched: tuple[str, ...],
    ) -> ActivityHandle[StepPreemption]:
        state = self._state
        watch = workflow.start_activity_method(
            Reconcile.watch_step,
            StepWatchTask(
                cluster=self._cluster.record.key,
                attempts=attempts,
                memory_version=state.memory_version,
                seed=state.seed,
                unwritten=sizes_failure,
                scale_failure=self._cluster.run.scale_failure,
                forget=state.forget,
                backups=state.backups,
                addons=state.addons,
                pause=self._cluster.record.pause,
                step=step,
                report=steps.STEP_SPECS[step.step].reports_progress,
                watched=watched,
            ),
            summary=f"Watch {self._cluster.name} during the step",
            schedule_to_close_timeout=info.deadline + PASS_DEADLINE,
            heartbeat_timeout=HEARTBEAT_TIMEOUT,
            retry_policy=RETRY,
            cancellation_type=ABANDON,
        )
        ignore_result(watch)
        return watch


def _has_either_ended(task: _StepTask, watch: ActivityHandle[StepPreemption]) -> bool:
    return task.ended or watch.done()


async def _ends_within(task: _StepTask, duration: timedelta) -> bool:
    """Wait for the step to end. Return False if it is still running after `duration`."""
    try:
        await workflow.wait_condition(
            lambda: task.ended, timeout=duration, timeout_summary="Watch the cluster if the step takes longer"
        )
    except TimeoutError:
        return False
    return True


def _repeats_failed_join(attempts: Sequence[Attempt], operations: Sequence[Operation]) -> bool:
    """True if a machine failed to join again, like at its last try. A held machine retries indefinitely."""
    joins = (operation for operation in operations if operation.what == StepKind.JOIN_WORKER.value)
    outcomes = {join.subject: join.outcome for join in joins}
    return any(
        attempt.step is StepKind.JOIN_WORKER
        and attempt.outcome is Outcome.FAILED
        and outcomes.get(attempt.subject) is Outcome.FAILED
        for attempt in attempts
    )


def _repeats_failed_launch(attempts: Sequence[Attempt], earlier: Sequence[Attempt]) -> bool:
    """True if pools got no machine from the cloud, like at their last try.

    A sold-out pool retries every few minutes. Users are told of the first failure, and of the stall.
    """

    def got_no_machine(attempt: Attempt) -> bool:
        return attempt.outcome is Outcome.FAILED and not attempt.is_about_machine

    # The launch that answers a reclaim is no step, so nobody was notified of its failure.
    reclaimed = {attempt.subject for attempt in earlier if attempt.is_reclaim}
    last_launches = {
        attempt.group: attempt
        for attempt in earlier
        if attempt.step is StepKind.GROW_POOLS and attempt.replaces not in reclaimed
    }
    failing = {group for group, attempt in last_launches.items() if got_no_machine(attempt)}
    return bool(attempts) and all(
        attempt.step is StepKind.GROW_POOLS and got_no_machine(attempt) and attempt.group in failing
        for attempt in attempts
    )


def _make_note(step: Act, attempts: tuple[Attempt, ...]) -> str:
    """Return what the cluster's history says about the step besides its outcome."""
    if step.step is StepKind.RUN_STAGE:
        return "".join(attempt.detail for attempt in attempts)
    deletes_machine_or_disk = step.step.traits.destructive and step.step.traits.needs_bucket
    if not deletes_machine_or_disk:
        return ""
    if not attempts:
        return "drained; the deletion waits until the evicted pods are Ready"
    # The history must say which local volumes were deleted.
    done = (attempt for attempt in attempts if attempt.outcome is Outcome.DONE)
    return join_removal_notes(attempt.detail for attempt in done)


def _describe_step_failure(step: Act, attempts: tuple[Attempt, ...]) -> str:
    """Return why the step failed, prefixed with the volumes that it did delete; empty if nothing failed."""
    failure = _describe_failures(attempts)
    if failure and step.step is not StepKind.RUN_STAGE and (note := _make_note(step, attempts)):
        return f"{note}; {failure}"
    return failure


def _describe_failures(attempts: tuple[Attempt, ...]) -> str:
    """Return the distinct messages of the failed attempts; empty if none failed."""
    failed = (attempt for attempt in attempts if attempt.outcome is Outcome.FAILED)
    return "; ".join(dict.fromkeys(attempt.detail or "no reason given" for attempt in failed))
