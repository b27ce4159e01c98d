"""Follows an operation on a cluster to its end."""

import asyncio
import sys
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from typing import Self, TextIO

from pydantic_core import to_jsonable_python
from rich.console import Console
from rich.live import Live
from temporalio.client import Client, WorkflowExecutionStatus
from temporalio.service import RPCError

from starters.client.cluster import query_progress, query_record, require_same_cluster
from starters.client.management import describe_unmanaged, is_open, needs_workflow
from starters.client.session import current_up_command
from starters.client.temporal import retry_call, retry_read, translate_rpc_errors
from starters.runtime.advice import add_context
from starters.runtime.logging import log
from starters.runtime.run import DONE, FAILED, print_error
from starters.view.documents import format_json_line
from starters.view.progress import (
    RECONCILE,
    STAGE,
    STEP,
    Row,
    StackResources,
    changed_lines,
    find_earlier_rows,
    step_rows,
    summary,
    table,
    wait_line,
)
from wdrip import names
from wdrip.errors import PermanentError
from wdrip.models.api.conditions import Reason
from wdrip.models.change_state.change import ChangePhase
from wdrip.models.cluster.progress import Progress, StepStatus
from wdrip.models.cluster.record import Phase
from wdrip.models.cluster.reference import ClusterRef
from wdrip.models.config.provider import Provider
from wdrip.models.reconcile.pause import Pause
from wdrip.models.recovery.plan import RECOVERED_FROM

_PAUSE_SECONDS = 1.0
_SLOW = timedelta(seconds=30)


class _RowFilter:
    """Hides the rows that earlier operations left in the progress."""

    def __init__(self, *, show_all: bool) -> None:
        self._hidden: set[Row] | None = set() if show_all else None

    def select(self, progress: Progress, rows: list[Row], *, change: bool, scale: bool) -> list[Row]:
        """Return the rows to show. The first call determines which rows belong to earlier operations."""
        if self._hidden is None:
            self._hidden = find_earlier_rows(progress, rows, change=change, scale=scale)
        # Forget rows that have changed or gone, so that they are shown if they appear again.
        self._hidden &= set(rows)
        return [row for row in rows if row not in self._hidden]


async def follow(
    client: Client,
    cluster: str,
    wanted: ClusterRef,
    provider: Provider,
    *,
    forever: bool = False,
    on_stderr: bool = False,
    documents: bool = False,
    printed_notes: Sequence[str] = (),
    change: bool = False,
    scale: bool = False,
    rotation: bool = False,
    manifests: bool = False,
) -> int:
    """Show progress until nothing is left to do. Return exit code 0, or 1 with the reason on stderr.

    forever: continue until the workflow ends.
    on_stderr: show the progress on stderr, because stdout is used for a document.
    documents: print a line of JSON whenever the progress changes.
    printed_notes: notes not to repeat at the end.
    change: this command has just requested a change, whose outcome counts even if it has already ended.
    scale: this command has just requested scaling, so steps that have already ended are not shown.
    rotation: the change is a rotation, which succeeds although it skips paused worker nodes that are down.
    manifests: the change applies manifests, so it fails if one is rejected.

    Raises InvalidInput if Temporal has no such cluster, or another one of that name. Raises PermanentError
    after ten minutes without an answer, or if the workflow ends and leaves the cluster unmanaged.
    """
    operation = ""
    follows_change = change
    read_stack_rows = StackResources(provider)
    row_filter = _RowFilter(show_all=documents)
    stream = sys.stderr if on_stderr else sys.stdout
    with Documents(cluster, stream) if documents else _choose_display(stream) as display:
        while True:
            status, progress = await _query_with_retries(client, cluster)
            workflow_ended = not is_open(status)
            require_same_cluster(cluster, wanted, progress)
            if not wanted.uid:
                # Stay with this cluster, even if another one later takes its name.
                wanted = wanted.model_copy(update={"uid": progress.uid})
            if progress.phase is not Phase.RUNNING:
                # Remember e.g. "create": once the cluster is Running, the workflow soon reports reconciling.
                operation = progress.operation
            if progress.change is not None and progress.change.is_active:
                follows_change = True
            is_final = workflow_ended or (is_over(progress) and not forever)
            stack_rows = await asyncio.to_thread(read_stack_rows, progress.stack_id, is_final)
            rows = [*stack_rows, *step_rows(progress)]
            display.show(progress, row_filter.select(progress, rows, change=follows_change, scale=scale))
            if is_final:
                break
            await asyncio.sleep(_PAUSE_SECONDS)
    if workflow_ended and needs_workflow(progress.phase):
        raise PermanentError(describe_unmanaged(cluster, progress.phase, status))
    operation = operation or progress.operation
    if (operation == "create" or change) and progress.phase is Phase.RUNNING:
        await _log_notes(client, cluster, printed_notes)
    if follows_change and progress.change and progress.change.phase is ChangePhase.STOPPED:
        print_error(f"the change of {cluster} did not complete: {progress.change.description}")
        return FAILED
    if (
        rotation
        and progress.condition == Reason.NODE_PAUSED
        and progress.change
        and not progress.change.is_active
    ):
        log(f"cluster {cluster}: {progress.change.description}")
        log(f"warning: {progress.waiting_for}")
        return DONE
    code = _report_outcome(cluster, progress, operation)
    if (operation == "create" or manifests) and code == DONE:
        with translate_rpc_errors(cluster):
            record = await retry_read(lambda: query_record(client, cluster))
        if record.manifests_failure:
            print_error(record.manifests_failure)
            return FAILED
    if operation == "recover" and code == DONE:
        # Print the notes last, so that the user notices a webhook that blocks the cluster.
        await _log_notes(client, cluster, printed_notes, since=RECOVERED_FROM)
    return code


def is_over(progress: Progress) -> bool:
    """True if nothing is left to do, or wdrip waits for the user or for the end of a pause."""
    if progress.phase is Phase.DELETED:
        return True
    if progress.phase is not Phase.RUNNING:
        # A failed create is still being rolled back; its workflow ends after that.
        return False
    if any(step.status is StepStatus.RUNNING for step in progress.steps):
        return False
    is_blocked = progress.needs_user or progress.condition == Reason.PAUSED
    if progress.change is not None and progress.change.is_active:
        return is_blocked
    # `settled` is the time at which a reconcile pass found nothing to do.
    return progress.operation != RECONCILE or progress.settled is not None or is_blocked


class _LiveTable:
    """For terminals: a table that is redrawn in place, and printed in full at the end."""

    def __init__(self, console: Console) -> None:
        self._live = Live(console=console, auto_refresh=False, transient=True)
        self._last: tuple[Progress, Sequence[Row]] | None = None

    def __enter__(self) -> Self:
        self._live.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._live.stop()
        if self._last is not None:
            console = self._live.console
            console.print(table(*self._last, datetime.now(UTC), console.width))

    def show(self, progress: Progress, rows: Sequence[Row]) -> None:
        self._last = progress, rows
        size = self._live.console.size
        # A table taller than the terminal cannot be redrawn in place.
        frame = table(progress, rows, datetime.now(UTC), size.width, size.height - 1)
        self._live.update(frame, refresh=True)


class _Lines:
    """Base of the displays that only append lines, and so need no cleanup."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        return


class ProgressLines(_Lines):
    """For files and pipes: a line when a step ends, and a line when a wait becomes slow."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream
        self._shown: Sequence[Row] = ()
        self._shown_wait: tuple[str, datetime | None] | None = None
        self._silent_since: datetime | None = None
        self._pause: Pause | None = None

    def show(self, progress: Progress, rows: Sequence[Row], now: datetime | None = None) -> None:
        """Print the rows that have ended. Then report that the cluster was paused or resumed, or else what
        it waits for, if that is slow or needs the user."""
        now = now or datetime.now(UTC)
        lines = list(changed_lines(self._shown, rows, now))
        wait = (progress.waiting_for, progress.waiting_since)
        if lines or self._silent_since is None:
            self._silent_since = now
        # Also count the time without output, because `waiting_since` restarts when the wait's text changes.
        is_slow = now - min(progress.waiting_since or now, self._silent_since) >= _SLOW
        if progress.pause != self._pause:
            lines.append(f"… {summary(progress, now)}")
        elif progress.waiting_for and wait != self._shown_wait and (is_slow or progress.needs_user):
            lines.append(wait_line(progress, now))
            self._shown_wait, self._silent_since = wait, now
        for line in lines:
            print(add_context(line), file=self._stream, flush=True)
        self._shown, self._pause = rows, progress.pause


class Documents(_Lines):
    """For programs: one line of JSON whenever something has changed."""

    def __init__(self, cluster: str, stream: TextIO) -> None:
        self._cluster = cluster
        self._stream = stream
        self._shown = ""

    def show(self, progress: Progress, rows: Sequence[Row]) -> None:
        content = {
            "name": self._cluster,
            **progress.model_dump(mode="json", exclude={"steps"}),
            # Print a boolean, because the timestamp changes with every reconcile pass.
            "settled": progress.settled is not None,
            "steps": to_jsonable_python([row for row in rows if row.kind == STEP]),
            "resources": to_jsonable_python([row for row in rows if row.kind not in (STEP, STAGE)]),
        }
        shown = format_json_line("ClusterProgress", content)
        if shown != self._shown:
            print(shown, file=self._stream, flush=True)
        self._shown = shown


def _choose_display(stream: TextIO) -> _LiveTable | ProgressLines:
    console = Console(file=stream)
    return _LiveTable(console) if console.is_terminal else ProgressLines(stream)


async def _query_with_retries(
    client: Client, cluster: str
) -> tuple[WorkflowExecutionStatus | None, Progress]:
    """Return the workflow's status and progress; retry while Temporal or the worker is unreachable."""
    outcome = (
        f"any operation on {cluster} continues once Temporal and a worker are running "
        f"(`{current_up_command()}` starts the local stack); follow it with `wdrip watch {cluster}`"
    )
    with translate_rpc_errors(cluster):
        return await retry_call(lambda: _query_state(client, cluster), outcome)


async def _query_state(client: Client, cluster: str) -> tuple[WorkflowExecutionStatus | None, Progress]:
    # Read the status first: if the workflow has ended, the progress is then the final one.
    description = await client.get_workflow_handle(names.cluster_workflow_id(cluster)).describe()
    progress = await query_progress(client, cluster)
    return description.status, progress


async def _log_notes(client: Client, cluster: str, printed_notes: Sequence[str], since: str = "") -> None:
    """Log the cluster's notes that were not printed yet.

    since: skip the notes before the last one that starts with this text.
    """
    try:
        notes = (await query_record(client, cluster)).notes
    except RPCError as error:
        log(f"warning: the notes could not be read ({error.message}); see `wdrip get {cluster} -o yaml`")
        return
    starts = [index for index, note in enumerate(notes) if since and note.startswith(since)]
    for note in notes[max(starts, default=0) :]:
        if note not in printed_notes:
            log(f"note: {note}")


def _report_outcome(cluster: str, progress: Progress, operation: str) -> int:
    """Log the result of the watched operation and return the exit code."""
    log("=" * 59)
    log(f"StackName: {names.stack_name(cluster)}")
    if progress.stack_id:
        log(f"  StackId: {progress.stack_id}")
    if progress.needs_user:
        print_error(f"{cluster} needs your action: {progress.waiting_for}")
        return FAILED
    if progress.pause and progress.phase is Phase.RUNNING:
        paused = f"{cluster} is paused until {progress.pause.end}; `wdrip resume {cluster}` ends the pause"
        if progress.condition == Reason.PAUSED and operation == RECONCILE:
            print_error(f"{progress.waiting_for}; {paused}")
            return FAILED
        log(f"warning: nothing is healed or scaled while {paused}")
    if progress.phase in (Phase.RUNNING, Phase.DELETED) and not progress.failure:
        what = "nothing is left to do" if operation == RECONCILE else f"{operation} done"
        log(f"cluster {cluster}: {what}, {progress.phase}")
        return DONE
    reason = progress.failure or f"the workflow ended while the cluster was {progress.phase}"
    print_error(f"{progress.operation} of {cluster} failed: {reason}")
    return FAILED
