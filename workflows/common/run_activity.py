"""How workflows call activities and children: one way to time out, to retry and to be cancelled."""

import asyncio
from collections.abc import Callable, Coroutine
from datetime import timedelta
from typing import Any, TypeVar, overload

from temporalio import workflow
from temporalio.common import RetryPolicy
from temporalio.workflow import ActivityCancellationType

with workflow.unsafe.imports_passed_through():
    from wdrip.names import Queue

HEARTBEAT = timedelta(seconds=10)
"""A dead worker is noticed after this time; `activities.runtime.interceptor` sends five heartbeats in it."""
_BEFORE = timedelta(seconds=2)
RETRY = RetryPolicy(
    initial_interval=timedelta(seconds=0.5), backoff_coefficient=2.0, maximum_interval=timedelta(seconds=20)
)
"""No count of attempts: a step is tried until its deadline, or until it fails permanently."""

Given = TypeVar("Given")
Result = TypeVar("Result")


@overload
async def run_activity(
    method: Callable[[Any, Given], Coroutine[Any, Any, Result]],
    given: Given,
    *,
    summary: str,
    deadline: timedelta,
    queue: Queue = ...,
    cancellation: ActivityCancellationType = ...,
) -> Result: ...
@overload
async def run_activity(
    method: Callable[[Any, Given], Result],
    given: Given,
    *,
    summary: str,
    deadline: timedelta,
    queue: Queue = ...,
    cancellation: ActivityCancellationType = ...,
) -> Result: ...
async def run_activity(
    method: Callable[[Any, Any], Any],
    given: object,
    *,
    summary: str,
    deadline: timedelta,
    queue: Queue = Queue.STEPS,
    cancellation: ActivityCancellationType = ActivityCancellationType.WAIT_CANCELLATION_COMPLETED,
) -> Any:
    """Run an activity (a method of an activity class) until it succeeds, at most for `deadline` in all.

    queue: whose slots it takes.
    cancellation: an activity that only reads may be abandoned when the caller is cancelled (`TRY_CANCEL`).

    Raises ActivityError when the activity failed permanently or its deadline passed.
    """
    return await wait_for_completion(
        workflow.start_activity_method(
            method,
            given,
            task_queue=task_queue(queue),
            summary=summary,
            # A little earlier than the others, so that an activity that no worker took up can be recognized.
            schedule_to_start_timeout=deadline - min(_BEFORE, deadline / 10),
            schedule_to_close_timeout=deadline,
            start_to_close_timeout=deadline,
            heartbeat_timeout=HEARTBEAT,
            retry_policy=RETRY,
            cancellation_type=cancellation,
        )
    )


def task_queue(queue: Queue) -> str:
    """The task queue for activities of this kind."""
    return queue.task_queue(workflow.info().task_queue)


async def wait_for_completion(handle: "asyncio.Task[Result]") -> Result:
    """Await an activity or child; when the caller is cancelled, cancel it, wait for its end, and stay
    cancelled.

    Awaiting the handle itself would lose the cancellation whenever the activity succeeds before it learns of
    it, and an activity left running would keep changing what is already being undone.
    """
    try:
        return await asyncio.shield(handle)
    except asyncio.CancelledError:
        handle.cancel()
        await asyncio.gather(handle, return_exceptions=True)
        raise


async def run_shielded(work: Coroutine[Any, Any, Result], requested: Callable[[], None]) -> Result:
    """Run a workflow's whole work, shielded from a request to cancel the workflow.

    requested: called when there is such a request; it cancels whatever the request should cancel.
    """
    task = asyncio.create_task(work)
    while not task.done():
        try:
            await workflow.wait([task])
        except asyncio.CancelledError:
            requested()
    return task.result()


async def run_parallel(*jobs: Coroutine[Any, Any, Any]) -> None:
    """Run jobs in parallel until all are done.

    When one fails, or when the caller is cancelled, the others are cancelled and awaited before the failure
    is raised: nothing still acts on the cloud while what was created is being undone.
    """
    tasks = [asyncio.create_task(job) for job in jobs]
    try:
        await asyncio.gather(*tasks)
    except (Exception, asyncio.CancelledError):
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        raise
