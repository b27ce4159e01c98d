"""Tracks an operation's steps and waits, and renders them as Markdown for *Current Details* in the Web UI."""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import datetime, timedelta

from temporalio import workflow

from workflows.common.failures import describe_failure
from workflows.common.run_activity import ActivityMethod, Argument, Result, run_activity

with workflow.unsafe.imports_passed_through():
    from wdrip.models.base.escaping import escape_markdown
    from wdrip.models.cluster.progress import ChangeProgress, Progress, Step, StepStatus


_MARKS = {
    StepStatus.PENDING: "·",
    StepStatus.RUNNING: "▶",
    StepStatus.DONE: "✓",
    StepStatus.FAILED: "✗",
    StepStatus.SKIPPED: "–",
}
_DOUBLED_ENDINGS = {"Put": "Putting", "Set": "Setting", "Stop": "Stopping"}


@dataclass(frozen=True)
class StepInfo:
    """A step's deadline, and how the step is described to users."""

    name: str
    title: str
    """Starts with a verb in the imperative: "Start etcd"."""
    waiting_for: str
    """Completes "waits for …"."""
    deadline: timedelta
    then: str = "the step fails"
    """What happens when the deadline passes."""
    why: str = ""
    """Why the step is necessary, if a planner decided on it."""

    def as_pending(self) -> Step:
        return Step(name=self.name, title=self.title)


class ProgressTracker:
    """Updates a `Progress` while steps run, alone or in parallel, and calls `on_change` after each update."""

    def __init__(self, progress: Progress, on_change: Callable[[], None]) -> None:
        self.progress = progress
        self._on_change = on_change
        self._planned: Sequence[StepInfo] = ()
        self._running: dict[str, StepInfo] = {}
        self._child: Progress | None = None
        self._wait: tuple[str, datetime, datetime | None, str] | None = None
        """The wait between steps: for what, since when, until when, and what happens then."""
        if progress.waiting_for and progress.waiting_since:
            # The wait began in the previous run.
            self._wait = progress.waiting_for, progress.waiting_since, progress.waiting_until, progress.then

    @property
    def running_step(self) -> StepInfo | None:
        """The most recently started of this workflow's running steps."""
        return next(reversed(self._running.values()), None)

    @property
    def awaited_step(self) -> StepInfo | None:
        """The step that `Progress.waiting_for` is about. A child workflow may be running it."""
        running = {step.name for step in self.progress.steps if step.status is StepStatus.RUNNING}
        matches = (info for info in self._planned if info.waiting_for == self.progress.waiting_for)
        return self.running_step or next((info for info in matches if info.name in running), None)

    def set_steps(self, steps: Sequence[StepInfo]) -> None:
        self._planned = steps
        self.progress.steps = [info.as_pending() for info in steps]
        self.show()

    def add_steps(self, steps: Sequence[StepInfo]) -> None:
        self.progress.steps += [info.as_pending() for info in steps]

    @asynccontextmanager
    async def step(self, info: StepInfo) -> AsyncIterator[Step]:
        """Run the body as this step: Running, then Done, Failed or, if it is cancelled, Skipped."""
        step = self._find_or_add(info)
        step.status, step.started, step.finished = StepStatus.RUNNING, workflow.now(), None
        self._running[info.name] = info
        self.show()
        try:
            yield step
        except asyncio.CancelledError:
            # This step did not fail: the operation was cancelled, or a parallel step failed.
            self._finish(step, StepStatus.SKIPPED, "cancelled")
            raise
        except Exception as error:
            self._finish(step, StepStatus.FAILED, describe_failure(error))
            raise
        self._finish(step, StepStatus.DONE, "")

    async def run(
        self, info: StepInfo, method: ActivityMethod[Argument, Result], argument: Argument, summary: str = ""
    ) -> Result:
        """Run a step that is one activity. The activity's summary defaults to the step's title."""
        async with self.step(info):
            return await run_activity(method, argument, summary or info.title, info.deadline)

    def skip_pending(self) -> None:
        for step in self.progress.steps:
            if step.status is StepStatus.PENDING:
                step.status = StepStatus.SKIPPED
        self._child = None
        self.show()

    def trim_steps(self, count: int) -> None:
        self.progress.steps = self.progress.steps[-count:]
        self.show()

    def show_wait(self, waiting_for: str, until: datetime | None, then: str) -> None:
        """Show a wait between steps. Without `until`, it lasts until something changes."""
        # `_wait` begins with (waiting_for, since). A wait for the same thing keeps its start time.
        since = self._wait[1] if self._wait and self._wait[0] == waiting_for else workflow.now()
        self._wait = (waiting_for, since, until, then)
        self.show()

    def end_wait(self) -> None:
        self._wait = None
        self.show()

    def merge(self, child: Progress) -> None:
        """Apply a child workflow's report on its steps."""
        reported = {step.name: step for step in child.steps}
        self.progress.steps = [reported.get(step.name, step) for step in self.progress.steps]
        self.progress.stack_id = child.stack_id or self.progress.stack_id
        self._child = child if child.waiting_for else None
        self.show()

    def find_failed_step(self) -> str:
        """Return the title of the first failed step, or else of the first cancelled one, if any."""
        failed = [step.title for step in self.progress.steps if step.status is StepStatus.FAILED]
        cancelled = [step.title for step in self.progress.steps if step.detail == "cancelled"]
        return next(iter([*failed, *cancelled]), "")

    def show(self) -> None:
        """Publish the progress. It shows the wait of the running step, a child or the loop, in that order."""
        wait: tuple[str, datetime | None, datetime | None, str] = self._wait or ("", None, None, "")
        if info := self.running_step:
            since = self._find_or_add(info).started or workflow.now()
            wait = info.waiting_for, since, since + info.deadline, info.then
        elif child := self._child:
            wait = child.waiting_for, child.waiting_since, child.waiting_until, child.then
        progress = self.progress
        progress.waiting_for, progress.waiting_since, progress.waiting_until, progress.then = wait
        self._on_change()

    def _finish(self, step: Step, status: StepStatus, detail: str) -> None:
        step.status, step.detail, step.finished = status, detail, workflow.now()
        del self._running[step.name]
        self.show()

    def _find_or_add(self, info: StepInfo) -> Step:
        for step in self.progress.steps:
            if step.name == info.name:
                return step
        self.add_steps([info])
        return self.progress.steps[-1]


def show_text(message: str) -> None:
    """Show the message as the workflow's current details in Temporal's UI."""
    workflow.set_current_details(_escape(message))


def render_details(
    tracker: ProgressTracker,
    status: str = "",
    warnings: Sequence[str] = (),
    change: ChangeProgress | None = None,
) -> str:
    """Return what is happening now, then `status` and `warnings`, the failure, stages and steps."""
    progress, current = tracker.progress, _render_current(tracker)
    paragraphs = [
        *current,
        f"**{_escape(status)}**" if status and not current else _escape(status),
        *(f"Warning: {_escape(warning)}" for warning in warnings),
        f"Failed: {_escape(progress.failure)}" if progress.failure else "",
        f"Change: {_escape(change.description)}" if change else "",
        "\n".join(map(_render_step, change.stages if change else ())),
        "Latest steps:" if change and progress.steps else "",
        "\n".join(map(_render_step, progress.steps)),
    ]
    return "\n\n".join(filter(None, paragraphs))


def to_headline(title: str) -> str:
    """Turn a step's title (`Promote i-1`) into the headline shown while it runs (`Promoting i-1`)."""
    verb, _, rest = title.partition(" ")
    return f"{_DOUBLED_ENDINGS.get(verb, verb.removesuffix('e') + 'ing')} {rest}"


def _escape(message: str) -> str:
    return escape_markdown(message, keep_code=True)


def _render_current(tracker: ProgressTracker) -> list[str]:
    """Return a headline and the details of the running step or wait; empty if there is neither."""
    progress, step = tracker.progress, tracker.awaited_step
    if not progress.waiting_for or not progress.waiting_since:
        return []
    why = progress.waiting_for
    if step:
        why = step.why or f"waiting for {progress.waiting_for}"
    deadline = f"{progress.waiting_until:%H:%M:%S} UTC; then" if progress.waiting_until else "none;"
    lines = (
        f"- *Why:* {_escape(why)}",
        f"- *Started:* {progress.waiting_since:%H:%M:%S} UTC",
        f"- *Deadline:* {deadline} {_escape(progress.then)}",
    )
    return [f"**{_escape(to_headline(step.title)) if step else 'Waiting'}**", "\n".join(lines)]


def _render_step(step: Step) -> str:
    line = f"- {_MARKS[step.status]} {_escape(step.title)}"
    if step.started and step.finished:
        line += f" ({(step.finished - step.started).total_seconds():.1f} s)"
    return f"{line}: {_escape(step.detail)}" if step.detail else line
