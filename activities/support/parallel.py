"""Running several calls of one activity in parallel, each with the activity's heartbeats and deadline."""

import contextvars
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

Result = TypeVar("Result")
Other = TypeVar("Other")


def run_both(first: Callable[[], Result], second: Callable[[], Other]) -> tuple[Result, Other]:
    """The results of two parallel calls; an exception is raised once both have ended."""
    with ThreadPoolExecutor(max_workers=1, thread_name_prefix="part") as executor:
        future = executor.submit(contextvars.copy_context().run, second)
        found = first()
    return found, future.result()


def run_parallel(calls: Sequence[Callable[[], Result]], most: int) -> list[Result]:
    """The calls' results in order, with a limited number running at a time.

    A call that raises does not end the others; the first exception is raised once all have ended.
    """
    if not calls:
        return []
    with ThreadPoolExecutor(max_workers=min(most, len(calls)), thread_name_prefix="part") as executor:
        # Each thread needs a context of its own: the activity is found through it.
        futures = [executor.submit(contextvars.copy_context().run, call) for call in calls]
    return [future.result() for future in futures]
