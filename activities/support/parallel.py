"""Runs calls of one activity in parallel. Each has the activity's heartbeats and deadline."""

import contextvars
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

Result = TypeVar("Result")
Other = TypeVar("Other")


def run_both(first: Callable[[], Result], second: Callable[[], Other]) -> tuple[Result, Other]:
    """Return the results of two parallel calls. An exception is raised once both have ended."""
    with ThreadPoolExecutor(max_workers=1, thread_name_prefix="part") as executor:
        future = executor.submit(contextvars.copy_context().run, second)
        result = first()
    return result, future.result()


def run_parallel(calls: Sequence[Callable[[], Result]], limit: int) -> list[Result]:
    """Run at most `limit` calls at a time, and return their results in order.

    A call that raises does not end the others; the first exception is raised once all have ended.
    """
    if not calls:
        return []
    with ThreadPoolExecutor(max_workers=min(limit, len(calls)), thread_name_prefix="part") as executor:
        # Each thread needs a context of its own: the activity is found through it.
        futures = [executor.submit(contextvars.copy_context().run, call) for call in calls]
    return [future.result() for future in futures]
