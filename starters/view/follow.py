"""Follows an operation on a cluster to its end."""

import asyncio
import sys
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from types import TracebackType
from typing import Protocol, Self, TextIO

from pydantic_core import to_jsonable_python
from rich.console import Console
from rich.live import Live
from temporalio.client import Client, WorkflowExecutionStatus
from temporalio.service import RPCError

from starters.client.cluster import query_notes, query_progress, require_same
from starters.client.management import is_open, needs_workflow, unkept
from starters.client.temporal import rpc_errors_in_words
from starters.client.waiting import patiently
from starters.log import log
from starters.run import DONE, FAILED, say
from starters.view.documents import one_line
from starters.view.progress import KEEP, STEP, Row, changed_lines, step_rows, summary, table
from wdrip import names
from wdrip.errors import PermanentError
from wdrip.models.cluster.progress import Progress, StepStatus
from wdrip.models.cluster.record import Phase
from wdrip.models.cluster.reference import ClusterRef
from wdrip.models.recovery.plan import RECOVERED_FROM

_PAUSE_SECONDS = 1.0

Resources = Callable[[str, bool], Sequence[Row]]
"""Asks the cloud for the rows of a stack by its id (empty: there is none yet), and once more at the end."""


async def follow(
    client: Client,
    cluster: str,
    meant: ClusterRef,
    resources: Resources,
    *,
    forever: bool = False,
    aside: bool = False,
    documents: bool = False,
    noted: Sequence[str] = (),
) -> int:
    """Show what is done until nothing is left to do: exit code 0, or 1 with the reason on stderr.

    forever: until the cluster's workflow ends. aside: on stderr, because stdout has a document. documents: a
    line of JSON for each change. noted: the notes of a create that were printed already; the others follow
    at its end. Ctrl-C ends the watching only.

    Raises InvalidInput when Temporal knows no such cluster, or another one of that name, PermanentError when
    nobody answers for ten minutes, or when the workflow ends and leaves a cluster that nobody keeps.
    """
    watched = ""
    stream = sys.stderr if aside else sys.stdout
    with Documents(cluster, stream) if documents else _display(stream) as display:
        while True:
            status, progress = await _look_patiently(client, cluster)
            closed = not is_open(status)
            require_same(cluster, meant, progress)
            if not meant.uid:
                meant = meant.model_copy(update={"uid": progress.uid})
            if progress.phase is not Phase.RUNNING:
                # Once the cluster runs, it is soon kept, which is another operation.
                watched = progress.operation
            ends = closed or (is_over(progress) and not forever)
            stack = await asyncio.to_thread(resources, progress.stack_id, ends)
            display.show(progress, [*stack, *step_rows(progress)])
            if ends:
                break
            await asyncio.sleep(_PAUSE_SECONDS)
    if closed and needs_workflow(progress.phase):
        raise PermanentError(unkept(cluster, progress.phase, status))
    watched = watched or progress.operation
    if watched == "create" and progress.phase is Phase.RUNNING:
        await _log_notes(client, cluster, noted)
    code = _outcome(cluster, progress, watched)
    if watched == "recover" and code == DONE:
        # Last, so that a webhook which blocks the cluster is not overlooked.
        await _log_notes(client, cluster, noted, since=RECOVERED_FROM)
    return code


def is_over(progress: Progress) -> bool:
    """Whether nothing is left to do, or wdrip waits for a person."""
    if progress.phase is Phase.DELETED:
        return True
    if progress.phase is not Phase.RUNNING:
        # One that failed is still taken back: its workflow ends then.
        return False
    if any(step.status is StepStatus.RUNNING for step in progress.steps):
        return False
    return progress.operation != KEEP or progress.settled is not None or progress.needs_user


class _Display(Protocol):
    def __enter__(self) -> Self: ...

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None: ...

    def show(self, progress: Progress, rows: Sequence[Row]) -> None: ...


class _LiveTable:
    """A table that is drawn over itself as long as it changes, for terminals; whole at the end."""

    def __init__(self, console: Console) -> None:
        self._live = Live(console=console, auto_refresh=False, transient=True)
        self._last: tuple[Progress, Sequence[Row]] | None = None

    def __enter__(self) -> Self:
        self._live.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._live.stop()
        if self._last is not None:
            console = self._live.console
            console.print(table(*self._last, datetime.now(UTC), console.width))

    def show(self, progress: Progress, rows: Sequence[Row]) -> None:
        self._last = progress, rows
        size = self._live.console.size
        # What is taller than the terminal could not be drawn over.
        picture = table(progress, rows, datetime.now(UTC), size.width, size.height - 1)
        self._live.update(picture, refresh=True)


class _Lines:
    """What is printed stays as it is, so nothing has to be ended."""

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        return


class _ChangedLines(_Lines):
    """A line per change, for files and pipes."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream
        self._shown: Sequence[Row] = ()
        self._waiting_for = ""

    def show(self, progress: Progress, rows: Sequence[Row]) -> None:
        now = datetime.now(UTC)
        for line in changed_lines(self._shown, rows, now):
            print(line, file=self._stream, flush=True)
        if progress.waiting_for and progress.waiting_for != self._waiting_for:
            print(f"… {summary(progress, now)}", file=self._stream, flush=True)
        self._shown, self._waiting_for = rows, progress.waiting_for


class Documents(_Lines):
    """A JSON document a line, whenever anything has changed, for programs."""

    def __init__(self, cluster: str, stream: TextIO) -> None:
        self._cluster = cluster
        self._stream = stream
        self._shown = ""

    def show(self, progress: Progress, rows: Sequence[Row]) -> None:
        content = {
            "name": self._cluster,
            **progress.model_dump(mode="json", exclude={"steps"}),
            # Each pass over a healthy cluster has another time.
            "settled": progress.settled is not None,
            "steps": to_jsonable_python([each for each in rows if each.kind == STEP]),
            "resources": to_jsonable_python([each for each in rows if each.kind != STEP]),
        }
        shown = one_line("ClusterProgress", content)
        if shown != self._shown:
            print(shown, file=self._stream, flush=True)
        self._shown = shown


def _display(stream: TextIO) -> _Display:
    console = Console(file=stream)
    return _LiveTable(console) if console.is_terminal else _ChangedLines(stream)


async def _look_patiently(client: Client, cluster: str) -> tuple[WorkflowExecutionStatus | None, Progress]:
    """The workflow's status and its progress; waits while Temporal or the worker is away."""
    outcome = (
        f"this stops no operation on {cluster}: it goes on when they are back (`wdrip up` starts the local "
        f"ones); follow it with `wdrip watch {cluster}`"
    )
    with rpc_errors_in_words(cluster):
        return await patiently(lambda: _look(client, cluster), outcome)


async def _look(client: Client, cluster: str) -> tuple[WorkflowExecutionStatus | None, Progress]:
    # The status first, so that the progress read after an end is that of the end.
    description = await client.get_workflow_handle(names.cluster_workflow_id(cluster)).describe()
    progress = await query_progress(client, cluster)
    return description.status, progress


async def _log_notes(client: Client, cluster: str, noted: Sequence[str], since: str = "") -> None:
    """Say where the cluster differs from the request, e.g. which manifests were not applied.

    since: only from the last note that begins so.
    """
    try:
        notes = await query_notes(client, cluster)
    except RPCError as error:
        log(f"warning: the notes could not be read ({error.message}); see `wdrip get {cluster} -o yaml`")
        return
    starts = [index for index, note in enumerate(notes) if since and note.startswith(since)]
    for note in notes[max(starts, default=0) :]:
        if note not in noted:
            log(f"note: {note}")


def _outcome(cluster: str, progress: Progress, watched: str) -> int:
    """The exit code. watched: the operation that was followed to its end."""
    log("=" * 59)
    log(f"StackName: {names.stack_name(cluster)}")
    if progress.stack_id:
        log(f"  StackId: {progress.stack_id}")
    if progress.needs_user:
        say(f"{cluster} waits for a person: {progress.waiting_for}")
        return FAILED
    if progress.phase in (Phase.RUNNING, Phase.DELETED) and not progress.failure:
        what = "nothing is left to do" if watched == KEEP else f"{watched} done"
        log(f"cluster {cluster}: {what}, {progress.phase}")
        return DONE
    reason = progress.failure or f"the workflow ended while it was {progress.phase}"
    say(f"{progress.operation} of {cluster} failed: {reason}")
    return FAILED
