"""Carrying out a `NodeOperation` on a machine through Cloud Assistant, to its end."""

import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from time import monotonic
from uuid import uuid4

from temporalio import activity

from activities.store.logs import store_log
from activities.support.waiting import FIRST_INTERVAL, Pending, check_deadline, pause, wait_for
from wdrip.clients.ecs import CommandResult, EcsClient
from wdrip.clients.errors import ForbiddenError, QuotaExceededError, ThrottledError
from wdrip.errors import PermanentError, TemporaryError, WdripError
from wdrip.models.base.log_reference import QUOTE_BYTES, append_log_reference
from wdrip.models.base.text import truncate_bytes
from wdrip.nodes.exit_codes import ExitCode
from wdrip.nodes.launcher import NodeOperation, launch
from wdrip.security.redaction import redact

LAUNCHER_SECONDS = 50
"""How long the launcher waits on the machine: most operations have ended by then, without another command,
and the total stays within the 60 s that Cloud Assistant gives a command by default."""
COMMAND_SECONDS = LAUNCHER_SECONDS + 10

DELIVERY_TIMEOUT = timedelta(seconds=60)
"""How long Cloud Assistant tries to deliver a command to a running machine before it gives up."""

BEGUN_SECONDS = 10
"""How soon a healthy machine has started a command; two seconds are usual. An observation waits no longer for
a silent one: while a control plane is down, each observation waits for every master."""

SHORTEST_COMMAND_SECONDS = 10
"""The least that Cloud Assistant allows a command (RunCommand, Timeout)."""

LOG_TAIL_LENGTH = 160
"""Characters of the end of a failed operation's log that go into the failure; the log is kept apart."""

_TRAP = re.compile(r"ERROR: line \d+: exit code \d+ from: ")
"""The line of the scripts' ERR trap, which names a command but not why it failed."""
_TRAP_BYTES = 120
_CONTEXT_BYTES = 300
"""Earlier lines are quoted with a reason up to this length."""

_LOOK = "check the machine's log under /var/lib/wdrip/operations"

_TRANSFERS: Mapping[int, str] = {ExitCode.DOWNLOAD_FAILED: "download", ExitCode.UPLOAD_FAILED: "upload"}
"""Exit codes that are retried with a new URL, with their meaning."""

_EXPLANATIONS: Mapping[int, str] = {
    ExitCode.PACKAGE_CORRUPTED: "the software package in the bucket does not match the package index "
    "(sha256 differs); upload it again with `wdrip build --upload`",
    ExitCode.WRONG_KEY: "the machine does not have the key that the backup was encrypted with",
    ExitCode.SECRETS_CORRUPTED: "the machine could not decrypt the secrets sent to it; the next attempt "
    "sends them again",
}


@dataclass(frozen=True)
class QueryResult:
    """The result of a quick query of a machine."""

    answered: bool
    """Whether the machine started the query, which is a sign of life."""
    output: str | None = None
    """None: the query failed, or did not end in time."""
    refused: str = ""
    """Why the cloud passed it on to no machine: then silence says nothing of this one. Otherwise empty."""


def run_operation(
    ecs: EcsClient, instance_id: str, operation: NodeOperation, start_within: timedelta | None = None
) -> str:
    """Run `operation` on the machine, or attach to its run, until it ends; returns its output.

    start_within: how long, since the activity was scheduled, to try a machine that starts no command;
    None: until the activity's deadline.

    Raises PermanentError with the script's own reason and the command that prints its log when it
    failed, when no command was started or the activity's deadline passed; TemporaryError when the machine or
    its Cloud Assistant did not answer.
    """
    silence = _Silence(f"{operation.name} on {instance_id}", start_within)
    while True:
        try:
            result = _once(ecs, instance_id, operation, silence)
        except ThrottledError as error:
            if start_within is None:
                raise
            # The cloud did not ask the machine, whose time must not pass meanwhile.
            check_deadline(silence.what, str(error), _LOOK)
            pause(error.retry_after or 0)
            silence.broken()
            continue
        except TemporaryError as error:
            silence.check(str(error))
            raise
        if result.exit_code is None:
            reason = f"{result.error_code or result.status} {result.error_info}".strip()
            silence.check(reason)
            raise TemporaryError(f"{operation.name} on {instance_id}: {reason}")
        if result.exit_code == 0:
            return result.output
        if result.exit_code in (ExitCode.STILL_RUNNING, ExitCode.INTERRUPTED):
            _check_deadline(operation, instance_id, result.output)
            continue
        if result.exit_code in _TRANSFERS:
            what = _TRANSFERS[result.exit_code]
            raise TemporaryError(
                f"{operation.name} on {instance_id}: {what} failed: {log_tail(result.output)}"
            )
        problem = _EXPLANATIONS.get(result.exit_code, f"failed with exit code {result.exit_code}")
        message = ": ".join(
            filter(None, (f"{operation.name} on {instance_id}", problem, failure_reason(result.output)))
        )
        raise PermanentError(located(message, operation.name, result.output))


def start_unattended(ecs: EcsClient, instance_id: str, operation: NodeOperation) -> None:
    """Fire and forget: start an operation on the machine; failures are ignored."""
    with suppress(WdripError):
        _command(ecs, instance_id, operation, LAUNCHER_SECONDS, COMMAND_SECONDS)


def query_machine(ecs: EcsClient, instance_id: str, operation: NodeOperation, seconds: int) -> QueryResult:
    """The result of a quick read-only operation within `seconds`, if it starts within BEGUN_SECONDS."""
    now = monotonic()
    until, begun_until = now + seconds, now + min(seconds, BEGUN_SECONDS)
    answered = False
    try:
        invocation = _command(ecs, instance_id, operation, seconds, max(seconds, SHORTEST_COMMAND_SECONDS))
        while monotonic() < (until if answered else begun_until):
            result = ecs.command_result(invocation, instance_id)
            answered = answered or (result is not None and result.started)
            if result is not None and result.finished:
                return QueryResult(answered, result.output if result.exit_code == 0 else None)
            pause(FIRST_INTERVAL)
    except (QuotaExceededError, ThrottledError, ForbiddenError) as error:
        return QueryResult(answered, refused=str(error))
    except WdripError:
        # The machine has just stopped, or Cloud Assistant does not answer.
        return QueryResult(answered)
    return QueryResult(answered)


class _Silence:
    """How long a machine has started none of an activity's commands."""

    def __init__(self, what: str, limit: timedelta | None) -> None:
        self.what = what
        self._limit = limit
        self._heard = activity.info().scheduled_time

    def broken(self) -> None:
        """The machine has started a command, or could not be asked until now."""
        self._heard = datetime.now(UTC)

    def check(self, seen: str) -> None:
        """Raise PermanentError when it has lasted for too long."""
        if self._limit is not None and datetime.now(UTC) - self._heard >= self._limit:
            seconds = self._limit.total_seconds()
            raise PermanentError(
                f"{self.what}: Cloud Assistant did not start it within {seconds:.0f} s; last seen: {seen}"
            )


def _once(ecs: EcsClient, instance_id: str, operation: NodeOperation, silence: _Silence) -> CommandResult:
    """Launch, or attach, and wait for the launcher's report."""
    invocation = _command(ecs, instance_id, operation, LAUNCHER_SECONDS, COMMAND_SECONDS)

    def finished() -> CommandResult | Pending:
        result = ecs.command_result(invocation, instance_id)
        if result is not None and result.started:
            silence.broken()
        if result is not None and result.finished:
            return result
        seen = "not delivered yet" if result is None else f"{result.status}: {_last_line(result.output)}"
        silence.check(seen)
        return Pending(seen=seen)

    return wait_for(f"{operation.name} on {instance_id}", finished, _LOOK)


def _command(
    ecs: EcsClient, instance_id: str, operation: NodeOperation, wait_seconds: int, timeout_seconds: int
) -> str:
    """Launch; returns the id of the invocation."""
    return ecs.run_command(
        instance_id,
        launch(operation, wait_seconds),
        name=operation.name,
        timeout_seconds=timeout_seconds,
        # Every launch is a command of its own; the launcher makes sure that the operation runs once.
        client_token=uuid4().hex,
    )


def _check_deadline(operation: NodeOperation, instance_id: str, log: str) -> None:
    """Raise PermanentError, with the log so far kept, when the activity's deadline has passed."""
    try:
        check_deadline(f"{operation.name} on {instance_id}", log_tail(log), _LOOK)
    except PermanentError as error:
        raise PermanentError(located(str(error), operation.name, log)) from None


def describe_failure(words: str, subject: str, log: str) -> str:
    """What went wrong, the end of the log that shows it, and the command that prints the log.

    subject: part of the log's ID.
    """
    return located(f"{words}: {log_tail(log)}", subject, log)


def located(words: str, subject: str, log: str) -> str:
    """Store the log; returns the message with the command that prints it."""
    return append_log_reference(words, store_log(subject, log)) if log.strip() else words


def failure_reason(log: str) -> str:
    """Why a script failed, in its own words: without secrets, on one line, in QUOTE_BYTES at most.

    That is its last `ERROR:` line, after as many of the lines before it as fit: after the ERR trap's line,
    they are the failing program's output.
    """
    lines = [each.strip() for each in redact(log).splitlines() if each.strip()]
    errors = [number for number, line in enumerate(lines) if line.startswith("ERROR:")]
    # What follows is the script's cleanup.
    lines = lines[: errors[-1] + 1] if errors else lines
    # A failure in a subshell triggers the trap of each shell around it.
    while len(lines) > 1 and _TRAP.match(lines[-1]) and lines[-2].startswith("ERROR:"):
        lines.pop()
    if not lines:
        return ""
    reason = truncate_bytes(lines.pop(), QUOTE_BYTES)
    if lines and _TRAP.match(reason):
        command = f" / {truncate_bytes(reason, _TRAP_BYTES)}"
        reason = truncate_bytes(lines.pop(), QUOTE_BYTES - len(command.encode())) + command
    while lines and len(f"{lines[-1]} / {reason}".encode()) <= _CONTEXT_BYTES:
        reason = f"{lines.pop()} / {reason}"
    return reason


def log_tail(log: str) -> str:
    """The last lines of a log, as many as fit into LOG_TAIL_LENGTH, without secrets, on one line."""
    lines = [each.strip() for each in redact(log).splitlines() if each.strip()]
    words = ""
    for line in reversed(lines):
        longer = f"{line} / {words}" if words else line
        if words and len(longer) > LOG_TAIL_LENGTH:
            break
        words = longer
    return words[-LOG_TAIL_LENGTH:]


def _last_line(log: str) -> str:
    lines = redact(log).strip().splitlines()
    return lines[-1][:200] if lines else ""
