"""Formats an operation's progress: its steps, its stages and the resources of the ROS stack."""

import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import TYPE_CHECKING

from rich.console import Console, Group
from rich.table import Table
from rich.text import Text

from starters.runtime.advice import add_context
from starters.runtime.logging import log
from starters.runtime.terminal import escape_controls
from wdrip.errors import WdripError
from wdrip.models.base.times import describe_duration
from wdrip.models.cluster.progress import Progress, Step, StepStatus
from wdrip.models.cluster.record import Phase

if TYPE_CHECKING:
    from wdrip.clients.ros import RosClient, Stack, StackResource
    from wdrip.models.config.provider import Provider

_MARKS = {"done": ("✓", "green"), "running": ("…", "cyan"), "failed": ("✗", "red"), "pending": ("·", "dim")}
_STEP_STATES = {
    StepStatus.PENDING: "pending",
    StepStatus.RUNNING: "running",
    StepStatus.DONE: "done",
    StepStatus.FAILED: "failed",
    StepStatus.SKIPPED: "pending",
}
STEP = "WDRIP::STEP"
"""`Row.kind` of a step."""
STAGE = "WDRIP::STAGE"
"""`Row.kind` of a change's stage."""
RECONCILE = "keep"
"""`Progress.operation` while a running cluster is reconciled."""
_FINAL_PHASES = (Phase.RUNNING, Phase.DELETED, Phase.FAILED)
_WIDE = 110
"""Terminal width from which a row fits with its type and its times."""
# Width of the longest resource type in our stacks, so that the lines are aligned.
_KIND_WIDTH = len("ALIYUN::SLB::BackendServerAttachment")

# ROS limits calls per minute and account, and users do not need faster updates.
_FRESH_SECONDS = 3.0


@dataclass(frozen=True)
class Row:
    """A resource of the ROS stack, or a step of the operation."""

    kind: str
    """Resource type such as `ALIYUN::ECS::VPC`, or `WDRIP::STEP`."""
    name: str
    status: str
    state: str
    """`done`, `running`, `failed` or `pending`."""
    started: datetime | None = None
    finished: datetime | None = None
    detail: str = ""

    @property
    def has_ended(self) -> bool:
        return self.state in ("done", "failed")


def step_mark(status: StepStatus) -> tuple[str, str]:
    """Return the symbol for a step, and its style."""
    return _MARKS[_STEP_STATES[status]]


def step_rows(progress: Progress) -> list[Row]:
    """Return the stages of a change, if there is one, and then the steps."""
    return [*_rows(STAGE, progress.change.stages if progress.change else ()), *_rows(STEP, progress.steps)]


def find_earlier_rows(
    progress: Progress, rows: Sequence[Row], *, change: bool = False, scale: bool = False
) -> set[Row]:
    """Return the finished rows of earlier operations, which are hidden while a new one is followed.

    change, scale: whether the command follows that operation. `wdrip watch` of an idle cluster hides nothing.
    """
    ended = {row for row in rows if row.has_ended}
    if progress.phase in (Phase.RECOVERING, Phase.DELETING, Phase.DELETED):
        # These operations start with a new list of steps, so every step is their own. Hide the stages of an
        # earlier change, and the stack's resources unless their status is that of a deletion.
        return {row for row in ended if row.kind != STEP and not row.status.startswith("DELETE_")}
    if change and progress.change and progress.change.stages:
        # Show the change's own stages, and whatever has finished since it began.
        began = progress.change.stages[0].started
        since_change = {row for row in ended if began and row.finished and row.finished > began}
        return {row for row in ended - since_change if row.kind != STAGE}
    return ended if scale else set()


def _rows(kind: str, steps: Sequence[Step]) -> list[Row]:
    return [
        Row(
            kind=kind,
            name=step.title,
            status=str(step.status),
            state=_STEP_STATES[step.status],
            started=step.started,
            finished=step.finished,
            detail=step.detail,
        )
        for step in steps
    ]


def table(
    progress: Progress, rows: Sequence[Row], now: datetime, width: int = _WIDE, height: int | None = None
) -> Group:
    """Return the table at the time `now`, followed by what the operation waits for.

    A narrow `width` omits types and times. Rows that do not fit into `height` (None: unlimited) are counted
    instead of shown, finished ones first.
    """
    shown = list(rows)
    while True:
        frame = Group(_grid(shown, rows, now, width), *_footer(progress, rows, shown, now))
        if height is None or not shown or _count_lines(frame, width) <= height:
            return frame
        shown.remove(_pick_row_to_omit(shown))


def _grid(shown: Sequence[Row], rows: Sequence[Row], now: datetime, width: int) -> Table:
    """Return a table of the `shown` rows. The count in its heading is of all `rows`."""
    narrow = width < _WIDE
    grid = Table(box=None, pad_edge=False, header_style="bold")
    grid.add_column("")
    if not narrow:
        grid.add_column("KIND", no_wrap=True)
    grid.add_column("NAME", overflow="fold")
    grid.add_column(f"STATUS [{format_count(rows)}]", no_wrap=True)
    for heading in () if narrow else ("STARTED", "FINISHED"):
        grid.add_column(f"{heading} {now.astimezone():%Z}", no_wrap=True)
    grid.add_column("ELAPSED", justify="right", no_wrap=True)
    for row in shown:
        mark, style = _MARKS[row.state]
        name = [_short_name(row)] if narrow else [row.kind, row.name]
        cells = [Text(escape_controls(part)) for part in name]
        times = [] if narrow else [_format_time(row.started), _format_time(row.finished)]
        grid.add_row(
            Text(mark, style), *cells, Text(escape_controls(row.status), style), *times, elapsed(row, now)
        )
        if row.state == "failed" and row.detail:
            # Put the reason in the NAME column of an extra row.
            grid.add_row("", *[""] * (len(name) - 1), Text(escape_controls(add_context(row.detail)), "red"))
    return grid


def _footer(progress: Progress, rows: Sequence[Row], shown: Sequence[Row], now: datetime) -> Iterator[Text]:
    """Yield the lines below the table: the number of rows that did not fit, if any, and the summary."""
    left_out = [row for row in rows if row not in shown]
    if left_out:
        done = sum(row.state == "done" for row in left_out)
        text = f"{done} more done"
        if done < len(left_out):
            text += f", {len(left_out) - done} more to come"
        yield Text(text, "dim")
    yield Text(add_context(summary(progress, now)), "bold")


def _count_lines(frame: Group, width: int) -> int:
    console = Console(width=width)
    return len(console.render_lines(frame, console.options, pad=False))


def _pick_row_to_omit(rows: Sequence[Row]) -> Row:
    """Return the row to omit first: the oldest finished one, else the last pending one, else the first."""
    done = [row for row in rows if row.state == "done"]
    pending = [row for row in reversed(rows) if row.state == "pending"]
    return (done or pending or rows)[0]


def _short_name(row: Row) -> str:
    """Return the name, with the last part of the resource type unless the name already contains it."""
    kind = row.kind.rpartition("::")[2]
    name_suffices = row.kind == STEP or kind.lower() in row.name.lower()
    return row.name if name_suffices else f"{kind} {row.name}"


def changed_lines(before: Sequence[Row], after: Sequence[Row], now: datetime) -> Iterator[str]:
    """Yield a line for each row that has ended since `before`: resources, then steps and stages by time."""
    # The start time tells apart several runs of the same step.
    known = {(row.kind, row.name, row.started, row.status) for row in before}
    stages = {row.name for row in after if row.kind == STAGE}

    def print_order(row: Row) -> tuple[bool, datetime, bool]:
        """Sort key: stack resources first, then by end time; in a tie, a step before a stage."""
        return row.kind in (STEP, STAGE), row.finished or now, row.kind == STAGE

    for row in sorted(after, key=print_order):
        repeats_stage = row.kind == STEP and row.state == "done" and row.name in stages
        if row.has_ended and not repeats_stage and (row.kind, row.name, row.started, row.status) not in known:
            yield line(row, after, now)


def wait_line(progress: Progress, now: datetime) -> str:
    """Return e.g. `… Waiting for etcd to be healthy (2 min, timeout 10 min)`."""
    since = progress.waiting_since or now
    times = describe_duration(now - since)
    if progress.waiting_until:
        times += f", timeout {describe_duration(progress.waiting_until - since)}"
    if any(step.status is StepStatus.RUNNING for step in progress.steps):
        return escape_controls(f"… Waiting for {progress.waiting_for} ({times})")
    on_timeout = f"; then {progress.then}" if progress.then and progress.waiting_until else ""
    return escape_controls(f"… Waiting: {progress.waiting_for} ({times}){on_timeout}")


def line(row: Row, rows: Sequence[Row], now: datetime) -> str:
    """Return one row as a line of text."""
    mark = _MARKS[row.state][0]
    parts = [
        f"{mark} 【{row.kind:<{_KIND_WIDTH}}】({row.name})",
        f"[{row.status}, {format_count(rows)}]",
        *(
            moment.astimezone().isoformat(timespec="seconds")
            for moment in (row.started, row.finished)
            if moment
        ),
        elapsed(row, now),
        row.detail if row.state == "failed" else "",
    ]
    return escape_controls(" ".join(part for part in parts if part))


def format_count(rows: Sequence[Row]) -> str:
    """Return the finished rows out of all, e.g. `7/23`. During a change, only its stages are counted."""
    rows = [row for row in rows if row.kind == STAGE] or rows
    return f"{sum(row.state == 'done' for row in rows)}/{len(rows)}"


def summary(progress: Progress, now: datetime) -> str:
    """Return the phase of the operation and what it waits for, in a sentence."""
    # Time only the steps: in a delete, the stack's resources are as old as the cluster.
    started = [step.started for step in progress.steps if step.started]
    finished = [step.finished for step in progress.steps if step.finished]
    is_step_running = any(step.status is StepStatus.RUNNING for step in progress.steps)
    has_ended = progress.phase in _FINAL_PHASES and not is_step_running
    end = max(finished, default=now) if has_ended else now
    text = str(progress.phase)
    # The steps of a running cluster are unrelated, so a total time would mean nothing.
    if progress.operation != RECONCILE:
        text = f"{progress.operation}: {text}"
        if started:
            text += f", {_format_seconds(end - min(started))}"
    if progress.change and progress.change.is_active:
        text += f"; {progress.change.description}"
    if progress.pause:
        text += f"; {progress.pause.describe()}"
    if progress.waiting_for:
        text += f"; {progress.wait_message}"
        if progress.waiting_since:
            text += f" since {_format_time(progress.waiting_since, zone=True)}"
        if progress.waiting_until:
            text += f", until {_format_time(progress.waiting_until, zone=True)} at most"
        if progress.then:
            text += f", then {progress.then}"
    return escape_controls(text)


def elapsed(row: Row, now: datetime) -> str:
    """Return the row's duration so far; empty if it has not started."""
    if row.started is None:
        return ""
    return _format_seconds((row.finished or now) - row.started)


def _format_seconds(duration: timedelta) -> str:
    return f"{max(duration.total_seconds(), 0):.0f}s"


def _format_time(moment: datetime | None, *, zone: bool = False) -> str:
    """Format a local time. `zone` adds the time zone, for messages that also contain a time in UTC."""
    return "" if moment is None else moment.astimezone().strftime("%H:%M:%S %Z" if zone else "%H:%M:%S")


class StackResources:
    """Polls a ROS stack's resources, with a rate limit. Watching continues if the cloud does not answer."""

    def __init__(self, provider: "Provider") -> None:
        self._provider = provider
        self._client: RosClient | None = None
        self._rows: Sequence[Row] = ()
        self._fetched_at = 0.0
        self._warned = False

    def __call__(self, stack_id: str, at_the_end: bool) -> Sequence[Row]:
        """Return the stack and its resources; the last known ones when the cloud does not answer."""
        is_fresh = time.monotonic() - self._fetched_at < _FRESH_SECONDS
        if not stack_id or (is_fresh and not at_the_end):
            return self._rows
        try:
            self._rows = self._fetch(stack_id)
        except WdripError as error:
            if not self._warned:
                log(f"the stack's resources cannot be shown: {error}")
                self._warned = True
        self._fetched_at = time.monotonic()
        return self._rows

    def _fetch(self, stack_id: str) -> Sequence[Row]:
        if self._client is None:
            from wdrip.clients.ros import RosClient

            self._client = RosClient(self._provider)
        stack = self._client.stack(stack_id)
        return [
            *([_stack_row(stack)] if stack else []),
            *(_resource_row(resource) for resource in self._client.resources(stack_id)),
        ]


def _stack_row(stack: "Stack") -> Row:
    return Row("ALIYUN::ROS::Stack", stack.name, stack.status, _row_state(stack.status), detail=stack.reason)


def _resource_row(resource: "StackResource") -> Row:
    state = _row_state(resource.status)
    # ROS reports when a resource was created and last changed, but not when an update or a delete began.
    is_create = resource.status.startswith("CREATE_")
    running_since = resource.updated if state == "running" else None
    return Row(
        kind=resource.type,
        name=resource.name,
        status=resource.status,
        state=state,
        started=resource.created if is_create else running_since,
        finished=resource.updated if state != "running" else None,
        detail=resource.reason,
    )


def _row_state(status: str) -> str:
    """Map `*_IN_PROGRESS` to running, `*_COMPLETE` to done, `*_FAILED` to failed, and `INIT_*` to pending."""
    if status.startswith("INIT_"):
        return "pending"
    if status.endswith("_FAILED"):
        return "failed"
    return "done" if status.endswith("_COMPLETE") else "running"
