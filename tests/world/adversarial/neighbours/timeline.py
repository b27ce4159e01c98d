"""Simulated time for the product's own activities: an hour of waiting takes none, and every run is the same.

The parallel parts of a step are threads of which one runs at a time, until it pauses.
"""

import dataclasses
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta, tzinfo
from functools import partial
from threading import Semaphore, Thread, current_thread
from typing import Any, Self

import pytest
from temporalio import activity
from temporalio.testing import ActivityEnvironment

from activities.support import parallel
from activities.support.waiting import MARGIN

MAX_PAUSE = 60.0
"""Seconds. A pause lasts longer than asked once a step has waited for long, which saves most of its polls."""

_INFO = ActivityEnvironment().info


class WorkerKilled(BaseException):
    """Ends an activity as the death of its process does: no handler of the product sees it."""


class _Part(Thread):
    """One of the parallel calls of a step."""

    def __init__(self, call: Callable[[], None], due: datetime) -> None:
        super().__init__(daemon=True)
        self.due, self.finished = due, False
        self._call, self._may_run, self._has_paused = call, Semaphore(0), Semaphore(0)
        self.start()

    def run(self) -> None:
        self._may_run.acquire()
        self._call()
        self.finished = True
        self._has_paused.release()

    def resume(self) -> None:
        """Let it run until it pauses or ends."""
        self._may_run.release()
        self._has_paused.acquire()

    def pause(self, until: datetime) -> None:
        """Called by the part itself."""
        self.due = until
        self._has_paused.release()
        self._may_run.acquire()


class Timeline:
    """The clock, the pauses and the threads of one worker."""

    def __init__(self, now: Callable[[], datetime], pass_time: Callable[[float], None]) -> None:
        self.now, self._pass_time = now, pass_time
        self.info = _INFO
        self.cancelled = False
        self.writes_left: int | None = None
        """The worker dies once its steps have made that many more writes. 0 while it is dead."""
        self._preempts: Callable[[], bool] | None = None
        """Set while a step runs; called whenever time has passed."""

    def install(self, patch: pytest.MonkeyPatch) -> None:
        """Let the product's activities live in this time."""
        clock = _datetime_with(self.now)
        for name, module in list(sys.modules.items()):
            if name.startswith("activities.") and vars(module).get("datetime") is datetime:
                patch.setattr(module, "datetime", clock)
            if name.startswith("activities.") and vars(module).get("monotonic") is time.monotonic:
                patch.setattr(module, "monotonic", lambda: self.now().timestamp())
        patch.setattr(parallel, "ThreadPoolExecutor", lambda **_: _Executor(self))
        patch.setattr(activity, "info", lambda: self.info)
        patch.setattr(activity, "heartbeat", self._heartbeat)
        patch.setattr(activity, "is_cancelled", lambda: self.cancelled)
        patch.setattr(activity, "is_worker_shutdown", lambda: False)
        patch.setattr(activity, "wait_for_cancelled_sync", self.pause)

    @contextmanager
    def step(self, limit: timedelta, preempts: Callable[[], bool]) -> Iterator[None]:
        """A step is scheduled now. It is cancelled once `preempts` returns True."""
        now = self.now()
        self.info = dataclasses.replace(
            _INFO, scheduled_time=now, started_time=now, schedule_to_close_timeout=limit
        )
        self._preempts = preempts
        try:
            yield
        finally:
            self._preempts, self.cancelled = None, False

    def count_write(self) -> None:
        """Note that a write has had its effect. Raises WorkerKilled if it is the worker's last one."""
        if self.writes_left and self._preempts is not None:
            self.writes_left -= 1
            self.require_alive()

    def require_alive(self) -> None:
        """Raise WorkerKilled if the worker has died, perhaps in another part of the step."""
        if self.writes_left == 0:
            raise WorkerKilled

    def retry(self) -> None:
        """Temporal starts the step's next attempt."""
        self.info = dataclasses.replace(self.info, attempt=self.info.attempt + 1, started_time=self.now())

    def pause(self, seconds: float) -> None:
        """Sleep between two polls."""
        if self._preempts is not None:
            elapsed = self.now() - self.info.scheduled_time
            left = (self.info.schedule_to_close_timeout or timedelta()) - MARGIN - elapsed
            seconds = max(seconds, min(1 + elapsed.total_seconds() / 2, MAX_PAUSE, left.total_seconds()))
        self.sleep(seconds)

    def sleep(self, seconds: float) -> None:
        """Let that much time pass, unless the step is cancelled meanwhile."""
        until, thread = self.now() + timedelta(seconds=seconds), current_thread()
        if isinstance(thread, _Part):
            thread.pause(until)
            self.require_alive()
            return
        # What the watch observes is not part of the step.
        preempts, self._preempts = self._preempts, None
        try:
            while not self.cancelled and self.now() < until:
                self._pass_time(min(MAX_PAUSE, (until - self.now()).total_seconds()))
                self.cancelled = preempts is not None and preempts()
        finally:
            self._preempts = preempts

    def run_parallel(self, calls: list[Callable[[], None]]) -> None:
        """Run the calls to their ends. None of them may raise."""
        if self._preempts is None or len(calls) == 1:
            # An observation takes no time, so the order of its parts does not matter.
            for call in calls:
                call()
            return
        parts = [_Part(call, self.now()) for call in calls]
        while parts := [part for part in parts if not part.finished]:
            part = min(parts, key=lambda part: part.due)
            if part.due > self.now() and self.writes_left != 0:
                self.sleep((part.due - self.now()).total_seconds())
            part.resume()

    def _heartbeat(self, *details: Any) -> None:
        if not self.info.heartbeat_details:
            self.info = dataclasses.replace(self.info, heartbeat_details=details)


class _Executor:
    """As much of a ThreadPoolExecutor as `activities.support.parallel` uses."""

    def __init__(self, timeline: Timeline) -> None:
        self._timeline = timeline
        self._calls: list[Callable[[], None]] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._timeline.run_parallel(self._calls)

    def submit(self, call: Callable[..., Any], *given: Any) -> Future[Any]:
        future = Future[Any]()
        self._calls.append(partial(_resolve, self._timeline, future, partial(call, *given)))
        return future


def _resolve(timeline: Timeline, future: Future[Any], call: Callable[[], Any]) -> None:
    try:
        timeline.require_alive()
        future.set_result(call())
    except BaseException as error:  # noqa: BLE001 - raised again by whoever asks for the result
        future.set_exception(error)


def _datetime_with(now: Callable[[], datetime]) -> type:
    class Meta(type):
        def __instancecheck__(cls, instance: object) -> bool:
            return isinstance(instance, datetime)

    class Simulated(datetime, metaclass=Meta):
        @classmethod
        def now(cls, tz: tzinfo | None = UTC) -> Any:
            return now().astimezone(tz)

    return Simulated
