"""An operation's progress: a live table on a terminal, a line for each change elsewhere."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from rich.console import Console, Group
from rich.table import Table
from rich.text import Text

from starters.terminal import printable
from wdrip.models.cluster.progress import Progress, StepStatus
from wdrip.models.cluster.record import Phase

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
KEEP = "keep"
"""`Progress.operation` of whatever is done to a running cluster."""
_ENDS = (Phase.RUNNING, Phase.DELETED, Phase.FAILED)
_WIDE = 110
"""Columns from which a row fits with its type and its times."""
# Of the longest resource type in our stacks, so that the lines stand below each other.
_KIND_WIDTH = len("ALIYUN::SLB::BackendServerAttachment")


@dataclass(frozen=True)
class Row:
    """One thing that is made: a resource of the stack or a step of the operation."""

    kind: str
    """Resource type such as `ALIYUN::ECS::VPC`, or `WDRIP::STEP`."""
    name: str
    status: str
    state: str
    """`done`, `running`, `failed` or `pending`."""
    started: datetime | None = None
    finished: datetime | None = None
    detail: str = ""


def step_rows(progress: Progress) -> list[Row]:
    """A row for each step of the operation."""
    return [
        Row(
            kind=STEP,
            name=step.title,
            status=str(step.status),
            state=_STEP_STATES[step.status],
            started=step.started,
            finished=step.finished,
            detail=step.detail,
        )
        for step in progress.steps
    ]


def table(
    progress: Progress, rows: Sequence[Row], now: datetime, width: int = _WIDE, height: int | None = None
) -> Group:
    """The picture at the moment `now`: rows, then what is waited for.

    width: of the terminal; a narrow one shows neither types in full nor times. height: of the terminal; rows
    that do not fit are counted instead of shown, those that are done first. None: all are shown.
    """
    shown = list(rows)
    while True:
        picture = Group(_grid(shown, rows, now, width), *_below(progress, rows, shown, now))
        if height is None or not shown or _lines(picture, width) <= height:
            return picture
        shown.remove(_least_telling(shown))


def _grid(shown: Sequence[Row], rows: Sequence[Row], now: datetime, width: int) -> Table:
    narrow = width < _WIDE
    grid = Table(box=None, pad_edge=False, header_style="bold")
    grid.add_column("")
    if not narrow:
        grid.add_column("KIND", no_wrap=True)
    grid.add_column("NAME", overflow="fold")
    grid.add_column(f"STATUS [{count(rows)}]", no_wrap=True)
    for heading in () if narrow else ("STARTED", "FINISHED"):
        grid.add_column(f"{heading} {_local(now):%Z}", no_wrap=True)
    grid.add_column("ELAPSED", justify="right", no_wrap=True)
    for row in shown:
        mark, style = _MARKS[row.state]
        name = [_short(row)] if narrow else [row.kind, row.name]
        times = [] if narrow else [_clock(row.started), _clock(row.finished)]
        grid.add_row(Text(mark, style), *name, Text(row.status, style), *times, elapsed(row, now))
        if row.state == "failed" and row.detail:
            grid.add_row("", *[""] * (len(name) - 1), Text(printable(row.detail), "red"))
    return grid


def _below(progress: Progress, rows: Sequence[Row], shown: Sequence[Row], now: datetime) -> Iterator[Text]:
    left_out = [row for row in rows if row not in shown]
    if left_out:
        done = sum(row.state == "done" for row in left_out)
        words = f"{done} more done" + (
            f", {len(left_out) - done} more to come" if done < len(left_out) else ""
        )
        yield Text(words, "dim")
    yield Text(summary(progress, now), "bold")


def _lines(picture: Group, width: int) -> int:
    console = Console(width=width)
    return len(console.render_lines(picture, console.options, pad=False))


def _least_telling(rows: Sequence[Row]) -> Row:
    """The oldest that is done, else the last that is yet to come, else the first."""
    done = [row for row in rows if row.state == "done"]
    pending = [row for row in reversed(rows) if row.state == "pending"]
    return next(iter([*done, *pending, *rows]))


def _short(row: Row) -> str:
    """The name, with the last part of a resource's type where it says more."""
    kind = row.kind.rpartition("::")[2]
    enough = row.kind == STEP or kind.lower() in row.name.lower()
    return row.name if enough else f"{kind} {row.name}"


def changed_lines(before: Sequence[Row], after: Sequence[Row], now: datetime) -> Iterator[str]:
    """A line for each row that is new or whose status is another than before."""
    # The same step may run several times.
    known = {(row.kind, row.name, row.started): row.status for row in before}
    for row in after:
        if row.state != "pending" and known.get((row.kind, row.name, row.started)) != row.status:
            yield line(row, after, now)


def line(row: Row, rows: Sequence[Row], now: datetime) -> str:
    """One row as a line of text, in the form of the guide."""
    mark = _MARKS[row.state][0]
    words = [
        f"{mark} 【{row.kind:<{_KIND_WIDTH}}】({row.name})",
        f"[{row.status}, {count(rows)}]",
        *(_local(moment).isoformat(timespec="seconds") for moment in (row.started, row.finished) if moment),
        elapsed(row, now),
        row.detail if row.state == "failed" else "",
    ]
    return printable(" ".join(word for word in words if word))


def count(rows: Sequence[Row]) -> str:
    """How many rows are done, out of all: `7/23`."""
    return f"{sum(row.state == 'done' for row in rows)}/{len(rows)}"


def summary(progress: Progress, now: datetime) -> str:
    """The phase of the operation and what it waits for, in a sentence."""
    # A delete also shows the stack's resources, which are as old as the cluster.
    started = [step.started for step in progress.steps if step.started]
    finished = [step.finished for step in progress.steps if step.finished]
    over = progress.phase in _ENDS and not any(step.status is StepStatus.RUNNING for step in progress.steps)
    end = max(finished, default=now) if over else now
    text = str(progress.phase)
    # Of a cluster that runs, the steps shown have little to do with each other.
    if progress.operation != KEEP:
        text = f"{progress.operation}: {text}" + (f", {_seconds(end - min(started))}" if started else "")
    if progress.waiting_for:
        text += f"; {progress.wait_message}"
        if progress.waiting_since:
            text += f" since {_clock(progress.waiting_since, zone=True)}"
        if progress.waiting_until:
            text += f", until {_clock(progress.waiting_until, zone=True)} at most"
        if progress.then:
            text += f", then {progress.then}"
    return printable(text)


def elapsed(row: Row, now: datetime) -> str:
    """How long the row took, or has taken until now; empty when it has not begun."""
    if row.started is None:
        return ""
    return _seconds((row.finished or now) - row.started)


def _seconds(duration: timedelta) -> str:
    return f"{max(duration.total_seconds(), 0):.0f}s"


def _clock(moment: datetime | None, *, zone: bool = False) -> str:
    """zone: named, since what is waited for often has a time of its own, in UTC."""
    return "" if moment is None else _local(moment).strftime("%H:%M:%S %Z" if zone else "%H:%M:%S")


def _local(moment: datetime) -> datetime:
    """The time as the person's own clock shows it."""
    return moment.astimezone()
