"""How workflows run activities and children: one way to time out, to retry and to handle cancellation."""

import asyncio
from collections.abc import Callable, Coroutine
from datetime import timedelta
from typing import Any, TypeVar, overload

from temporalio import workflow
from temporalio.common import RetryPolicy
from temporalio.workflow import ActivityCancellationType

with workflow.unsafe.imports_passed_through():
    from wdrip.names import Queue

HEARTBEAT_TIMEOUT = timedelta(seconds=10)
"""A dead worker is noticed after this time. `activities.runtime.interceptor` sends five heartbeats in it."""
SHORT_DEADLINE = timedelta(seconds=30)
RETRY = RetryPolicy(
    initial_interval=timedelta(seconds=0.5), backoff_coefficient=2.0, maximum_interval=timedelta(seconds=20)
)
"""Attempts are unlimited: an activity is retried until its deadline, or until it fails permanently."""
ABANDON = ActivityCancellationType.TRY_CANCEL
"""A cancellation does not wait for the activity to end."""
MAX_SUMMARY_LENGTH = 180
"""Temporal accepts a summary of at most 200 bytes."""

Argument = TypeVar("Argument")
Result = TypeVar("Result")
ActivityMethod = Callable[[Any, Argument], Result]


@overload
async def run_activity(
    method: ActivityMethod[Argument, Coroutine[Any, Any, Result]],
    argument: Argument,
    summary: str,
    deadline: timedelta,
    queue: Queue = ...,
    cancellation: ActivityCancellationType = ...,
) -> Result: ...
@overload
async def run_activity(
    method: ActivityMethod[Argument, Result],
    argument: Argument,
    summary: str,
    deadline: timedelta,
    queue: Queue = ...,
    cancellation: ActivityCancellationType = ...,
) -> Result: ...
async def run_activity(
    method: ActivityMethod[Any, Any],
    argument: object,
    summary: str,
    deadline: timedelta,
    queue: Queue = Queue.STEPS,
    cancellation: ActivityCancellationType = ActivityCancellationType.WAIT_CANCELLATION_COMPLETED,
) -> Any:
    """Run a method of an activity class until it succeeds.

    Raises ActivityError if it fails permanently, or if `deadline` passes. The deadline includes all retries.
    """
    handle = workflow.start_activity_method(
        method,
        argument,
        task_queue=get_task_queue(queue),
        summary=summary,
        # Slightly shorter than the others, so that an activity that no worker picked up can be recognized.
        schedule_to_start_timeout=deadline - min(timedelta(seconds=2), deadline / 10),
        schedule_to_close_timeout=deadline,
        start_to_close_timeout=deadline,
        heartbeat_timeout=HEARTBEAT_TIMEOUT,
        retry_policy=RETRY,
        cancellation_type=cancellation,
    )
    return await wait_for_completion(handle)


async def run_check(
    method: ActivityMethod[Argument, Result],
    argument: Argument,
    summary: str,
    deadline: timedelta = SHORT_DEADLINE,
) -> Result:
    """Run a short activity that is safe to abandon: a cancellation does not wait for it to end."""
    return await run_activity(method, argument, summary, deadline, Queue.PASSES, ABANDON)


def get_task_queue(queue: Queue) -> str:
    return queue.task_queue(workflow.info().task_queue)


def ignore_result(handle: "asyncio.Task[Any]") -> None:
    """Stop asyncio from logging the failure of an activity that nothing awaits."""
    handle.add_done_callback(lambda ended: ended.cancelled() or ended.exception())


async def wait_for_completion(handle: "asyncio.Task[Result]") -> Result:
    """Await an activity or a child. If the caller is cancelled, cancel it, wait until it ends, and re-raise.

    Awaiting the handle directly would lose the cancellation if the activity succeeds before it notices. And
    an activity that is left running could still change what is being rolled back.
    """
    try:
        return await asyncio.shield(handle)
    except asyncio.CancelledError:
        handle.cancel()
        await asyncio.gather(handle, return_exceptions=True)
        raise


async def run_shielded(work: Coroutine[Any, Any, Result], on_cancellation: Callable[[], None]) -> Result:
    """Run `work` to its end even if the workflow is cancelled; `on_cancellation` decides what to cancel."""
    task = asyncio.create_task(work)
    while not task.done():
        try:
            await workflow.wait([task])
        except asyncio.CancelledError:
            on_cancellation()
    return task.result()


async def run_parallel(*jobs: Coroutine[Any, Any, Any]) -> None:
    """Run jobs in parallel until all are done.

    If one fails or the caller is cancelled, the others are cancelled and awaited before the error is raised,
    so that nothing still changes the cloud during a rollback.
    """
    tasks = [asyncio.create_task(job) for job in jobs]
    try:
        await asyncio.gather(*tasks)
    except (Exception, asyncio.CancelledError):
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        raise
