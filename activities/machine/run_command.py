"""Running a `NodeOperation` on a machine through Cloud Assistant."""

import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from functools import partial
from time import monotonic
from uuid import uuid4

from temporalio import activity

from activities.store.logs import store_log
from activities.support.waiting import Pending, check_deadline, pause, quick_interval, wait_for
from wdrip.clients.ecs import EcsClient
from wdrip.clients.ecs_assistant import CommandResult
from wdrip.clients.errors import CredentialsError, ForbiddenError, QuotaExceededError, ThrottledError
from wdrip.errors import InvalidInput, PermanentError, TemporaryError, UnresponsiveError, WdripError
from wdrip.models.base.log_reference import QUOTE_BYTES, append_log_reference
from wdrip.models.base.refusal import find_refusal, with_refusal
from wdrip.models.base.text import truncate_bytes
from wdrip.models.package import AddonEntry, PackageEntry
from wdrip.nodes.launcher import ExitCode, NodeOperation, launch
from wdrip.security.redaction import redact

LAUNCHER_SECONDS = 50
"""How long the launcher script waits for the operation. Most end by then and need no second command, and the
total stays within Cloud Assistant's default timeout of 60 s."""
COMMAND_SECONDS = LAUNCHER_SECONDS + 10

DELIVERY_TIMEOUT = timedelta(seconds=60)
"""How long Cloud Assistant tries to deliver a command to a running machine before it gives up."""

START_SECONDS = 10
"""How long a query waits for its command to start; two seconds is usual. It must be short, because during an
outage each observation waits for every master."""

MIN_COMMAND_SECONDS = 10
"""The minimum `Timeout` that RunCommand accepts."""

LOG_TAIL_LENGTH = 160
"""How many characters from the end of a log go into an error message. The whole log is stored separately."""

_TRAP = re.compile(r"ERROR: line \d+: exit code \d+ from: ")
"""The line of the scripts' ERR trap, which names a command but not why it failed."""
_TRAP_BYTES = 120
_CONTEXT_BYTES = 300
"""Earlier log lines are added to a failure's reason up to this length."""

_CHECK_LOG = "check the machine's log under /var/lib/wdrip/operations"

_KILLED = (-1, 137, 143)
"""The exit codes of a process that a signal has ended. Without the launcher's report, they are its own."""

_TRANSFERS: Mapping[int, str] = {ExitCode.DOWNLOAD_FAILED: "download", ExitCode.UPLOAD_FAILED: "upload"}
"""Exit codes that are retried with a new URL, with their meaning."""

_EXPLANATIONS: Mapping[int, str] = {
    ExitCode.PACKAGE_CORRUPTED: "the package in the bucket is damaged (sha256 differs)",
    ExitCode.WRONG_KEY: "the machine does not have the key that the backup was encrypted with",
    ExitCode.SECRETS_CORRUPTED: "the machine could not decrypt the secrets sent to it; the next attempt "
    "sends them again",
}


class ScriptFailedError(PermanentError):
    """The script ran and failed, as opposed to the cloud or the connection."""


@dataclass(frozen=True)
class QueryResult:
    """The result of a quick query of a machine."""

    answered: bool
    """True if the machine started the command, which shows that it is alive."""
    output: str | None = None
    """None: the query failed, or did not end in time."""
    refused: str = ""
    """Why the cloud rejected the command, which says nothing about the machine; otherwise empty."""


def run_operation(
    ecs: EcsClient, instance_id: str, operation: NodeOperation, start_within: timedelta | None = None
) -> str:
    """Run `operation` on the machine, or attach to it if it is running, and return its output when it ends.

    start_within: how long after the activity was scheduled to wait for the machine to start a command.
    With None, wait until the activity's deadline.

    Raises PermanentError if the script fails (with its reason and the command that prints its log), no
    command starts, or the deadline passes. Raises TemporaryError if the machine or Cloud Assistant does not
    respond.
    """
    timer = _StartTimer(f"{operation.name} on {instance_id}", start_within)
    while True:
        try:
            result = _run_launcher(ecs, instance_id, operation, timer)
        except (ThrottledError, CredentialsError) as error:
            if start_within is None:
                raise
            # The command never reached the machine, so this time must not count against it.
            check_deadline(timer.what, Pending.after(error), _CHECK_LOG)
            pause(error.retry_after or 1)
            timer.reset()
            continue
        except TemporaryError as error:
            timer.check(str(error))
            raise
        if result.exit_code is None:
            reason = f"{result.error_code or result.status} {result.error_info}".strip()
            timer.check(reason)
            raise TemporaryError(f"{operation.name} on {instance_id}: {reason}")
        if result.exit_code in _KILLED and f"wdrip {operation.name}: " not in result.output:
            raise TemporaryError(
                f"{operation.name} on {instance_id}: the command was killed, e.g. by a reboot"
            )
        if result.exit_code == 0:
            return result.output
        if result.exit_code in (ExitCode.STILL_RUNNING, ExitCode.INTERRUPTED, ExitCode.SCRIPT_DAMAGED):
            _check_deadline(operation, instance_id, result.output)
            continue
        raise _script_error(operation, instance_id, result.exit_code, result.output)


def _script_error(operation: NodeOperation, instance_id: str, exit_code: int, log: str) -> WdripError:
    """Return the error for a failed script. If the failure is permanent, also store the log."""
    subject = f"{operation.name} on {instance_id}"
    if exit_code in _TRANSFERS:
        return TemporaryError(f"{subject}: {_TRANSFERS[exit_code]} failed: {log_tail(log)}")
    problem = _EXPLANATIONS.get(exit_code, f"failed with exit code {exit_code}")
    reason = failure_reason(log)
    if exit_code == ExitCode.PACKAGE_CORRUPTED and operation.if_corrupted:
        # The log adds only a hash. Without it, the remedy is at the end, which survives truncation.
        message = f"{subject}: {problem}; {operation.if_corrupted}"
    else:
        message = ": ".join(filter(None, (subject, problem, reason)))
    return with_refusal(
        ScriptFailedError(with_stored_log(message, operation.name, log)), find_refusal(reason)
    )


def with_package_remedy(
    operation: NodeOperation, bucket_name: str, archive: PackageEntry | AddonEntry
) -> NodeOperation:
    """Return the operation with the advice for the case that the archive which it downloads is damaged."""
    # An upload alone is not enough. It skips an object whose metadata has the right hash, and a cluster stays
    # with its original package for as long as that is in the bucket.
    command = f"`wdrip build --upload {archive.build_option}`"
    return replace(operation, if_corrupted=f"delete oss://{bucket_name}/{archive.key}, and run {command}")


def start_unattended(ecs: EcsClient, instance_id: str, operation: NodeOperation) -> None:
    """Start an operation on the machine without waiting for it. Failures are ignored."""
    with suppress(WdripError):
        _send_launcher(ecs, instance_id, operation, LAUNCHER_SECONDS, COMMAND_SECONDS)


def query_machine(ecs: EcsClient, instance_id: str, operation: NodeOperation, seconds: int) -> QueryResult:
    """Run a quick read-only operation. Waits START_SECONDS for it to start, and `seconds` in all."""
    now = monotonic()
    finish_by, start_by = now + seconds, now + min(seconds, START_SECONDS)
    started = False
    send = partial(_send_launcher, ecs, instance_id, operation, seconds, max(seconds, MIN_COMMAND_SECONDS))
    try:
        invocation = send()
        while monotonic() < (finish_by if started else start_by):
            result = ecs.command_result(invocation, instance_id)
            started = started or (result is not None and result.started)
            if result is not None and result.exit_code == ExitCode.SCRIPT_DAMAGED:
                invocation = send()
            elif result is not None and result.finished:
                return QueryResult(started, result.output if result.exit_code == 0 else None)
            pause(quick_interval(monotonic() - now))
    except (QuotaExceededError, ThrottledError, ForbiddenError, CredentialsError, InvalidInput) as error:
        return QueryResult(started, refused=str(error))
    except WdripError:
        # The machine has just stopped, or Cloud Assistant is not responding.
        return QueryResult(started)
    return QueryResult(started)


class _StartTimer:
    """Limits how long a machine may go without starting any of an activity's commands."""

    def __init__(self, what: str, limit: timedelta | None) -> None:
        self.what = what
        self._limit = limit
        self._since = activity.info().scheduled_time

    def reset(self) -> None:
        """Restart the timer: the machine has started a command, or could not be asked until now."""
        self._since = datetime.now(UTC)

    def check(self, seen: str) -> None:
        """Raise UnresponsiveError if the limit has passed."""
        if self._limit is not None and datetime.now(UTC) - self._since >= self._limit:
            seconds = self._limit.total_seconds()
            raise UnresponsiveError(
                f"{self.what}: Cloud Assistant did not start the command within {seconds:.0f} s; "
                f"last seen: {seen}"
            )


def _run_launcher(
    ecs: EcsClient, instance_id: str, operation: NodeOperation, timer: _StartTimer
) -> CommandResult:
    """Launch or attach to the operation, and wait for the launcher's result."""
    invocation = _send_launcher(ecs, instance_id, operation, LAUNCHER_SECONDS, COMMAND_SECONDS)

    def poll() -> CommandResult | Pending:
        result = ecs.command_result(invocation, instance_id)
        if result is not None and result.started:
            timer.reset()
        if result is not None and result.finished:
            return result
        seen = "not delivered yet" if result is None else f"{result.status}: {_last_line(result.output)}"
        timer.check(seen)
        return Pending(seen=seen, unresponsive=result is None or result.status in ("Pending", "Scheduled"))

    return wait_for(f"{operation.name} on {instance_id}", poll, _CHECK_LOG)


def _send_launcher(
    ecs: EcsClient, instance_id: str, operation: NodeOperation, wait_seconds: int, timeout_seconds: int
) -> str:
    """Send the launcher after its pieces, if it has any, and return its invocation id."""
    *pieces, launcher = launch(operation, wait_seconds)
    send = partial(ecs.run_command, instance_id, timeout_seconds=timeout_seconds)
    for piece in pieces:
        send(piece, name=f"{operation.name}-piece", client_token=uuid4().hex)
    # Every launch is a command of its own; the launcher makes sure that the operation runs once.
    return send(launcher, name=operation.name, client_token=uuid4().hex)


def _check_deadline(operation: NodeOperation, instance_id: str, log: str) -> None:
    """If the activity's deadline has passed, store the log so far and raise PermanentError."""
    try:
        check_deadline(f"{operation.name} on {instance_id}", Pending(seen=log_tail(log)), _CHECK_LOG)
    except PermanentError as error:
        raise PermanentError(with_stored_log(str(error), operation.name, log)) from None


def describe_with_log(message: str, subject: str, log: str) -> str:
    """Store the log under `subject`. Return the message, the log's end and the command to print the log."""
    return with_stored_log(f"{message}: {log_tail(log)}", subject, log)


def with_stored_log(message: str, subject: str, log: str) -> str:
    """Store the log, and return the message with the command that prints it."""
    return append_log_reference(message, store_log(subject, log)) if log.strip() else message


def failure_reason(log: str) -> str:
    """Extract why a script failed from its log: without secrets, on one line, in at most QUOTE_BYTES.

    The result is the line that reports the error, after as many of the preceding lines as fit.
    """
    lines = _list_lines_until_error(log)
    if not lines:
        return ""
    reason = truncate_bytes(lines.pop(), QUOTE_BYTES)
    if lines and _TRAP.match(reason):
        # The shell's ERR trap only names the failed command. The line before it is that command's last
        # output, which says more, so it gets most of the space.
        command = f" / {truncate_bytes(reason, _TRAP_BYTES)}"
        reason = truncate_bytes(lines.pop(), QUOTE_BYTES - len(command.encode())) + command
    while lines and len(f"{lines[-1]} / {reason}".encode()) <= _CONTEXT_BYTES:
        reason = f"{lines.pop()} / {reason}"
    return reason


def _list_lines_until_error(log: str) -> list[str]:
    """Return the log's redacted lines up to the `ERROR:` line that ended the script; all if there is none."""
    lines = [line.strip() for line in redact(log).splitlines() if line.strip()]
    errors = [number for number, line in enumerate(lines) if line.startswith("ERROR:")]
    # The lines after the last error come from the script's cleanup.
    lines = lines[: errors[-1] + 1] if errors else lines
    # After a failure in a subshell, the ERR trap of each enclosing shell reports it again. Drop the repeats.
    while len(lines) > 1 and _TRAP.match(lines[-1]) and lines[-2].startswith("ERROR:"):
        lines.pop()
    return lines


def log_tail(log: str) -> str:
    """Return the last lines of a log that fit into LOG_TAIL_LENGTH, without secrets, on one line."""
    lines = [line.strip() for line in redact(log).splitlines() if line.strip()]
    tail = ""
    for line in reversed(lines):
        longer = f"{line} / {tail}" if tail else line
        if tail and len(longer) > LOG_TAIL_LENGTH:
            break
        tail = longer
    return tail[-LOG_TAIL_LENGTH:]


def _last_line(log: str) -> str:
    lines = redact(log).strip().splitlines()
    return lines[-1][:200] if lines else ""
