"""Reads the stored logs of a cluster, and the current logs of its machines."""

import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING
from uuid import uuid4

from starters.client.session import find_record
from wdrip import names
from wdrip.clients.ecs import EcsClient, Instance
from wdrip.clients.ecs_assistant import CommandResult
from wdrip.errors import InvalidInput, TemporaryError, WdripError
from wdrip.models.base.log_reference import log_id, log_script
from wdrip.models.cluster.operation import Operation
from wdrip.models.cluster.record import Phase
from wdrip.models.config.provider import WdripConfig
from wdrip.models.reconcile.memory import Memory
from wdrip.nodes.machine_logs import log_scripts, unpack_log

if TYPE_CHECKING:
    from wdrip.clients.oss import Bucket, ObjectInfo

MAX_WORKERS = 10
"""How many worker nodes are read unless the user names them. Cloud Assistant may have a daily quota."""

_COMMAND_SECONDS = 70
"""Enough for every command of the longest script to time out."""
_START_SECONDS = 20
_END_SECONDS = _START_SECONDS + _COMMAND_SECONDS
_POLL_SECONDS = 1.0


def list_logs(bucket: "Bucket", cluster: str) -> "list[ObjectInfo]":
    """Return the cluster's stored logs, oldest first. Logs of a failed create outlive its index entry."""
    logs = (info for info in bucket.list(names.logs_prefix(cluster)) if names.log_time(info.key))
    return sorted(logs, key=lambda info: log_id(info.key))


def find_logs(
    config: WdripConfig, bucket: "Bucket", cluster: str, logs: "Sequence[ObjectInfo]", operation: str
) -> "list[ObjectInfo]":
    """Return the logs that the OPERATION argument of `wdrip logs` selects. Raises InvalidInput if none.

    OPERATION may also be a bucket key, because messages of earlier versions contain one.
    """
    matches = [info for info in logs if operation in (info.key, log_id(info.key), log_script(info.key))]
    if matches:
        return matches[-1:]
    problem = f"cluster `{cluster}` has no log of `{operation}`"
    if logs and operation.isalpha():
        try:
            if operation_logs := _find_operation_logs(config, bucket, cluster, logs, operation.lower()):
                return operation_logs
        except WdripError as error:
            problem = (
                f"`{operation}` is not a log ID or a script, and the operations cannot be listed ({error})"
            )
    raise InvalidInput("OPERATION", problem, f"choose an ID from `wdrip logs {cluster} --list`")


def _find_operation_logs(
    config: WdripConfig, bucket: "Bucket", cluster: str, logs: "Sequence[ObjectInfo]", operation: str
) -> "list[ObjectInfo]":
    """Return the logs of the most recent operation of this kind (e.g. `create`) that stored any."""
    record = find_record(bucket, cluster)
    if record is None or record.phase in (Phase.CREATING, Phase.FAILED):
        # Without a cluster that was created successfully, all logs count as those of the create.
        return list(logs) if operation == "create" else []
    from starters.client.operations import read_operations

    _, operations = read_operations(config, bucket, cluster)
    runs = [run for run in operations if run.what.lower() == operation]
    keys_by_run = logs_by_operation(runs, (info.key for info in logs))
    latest = next((keys for keys in reversed(keys_by_run) if keys), [])
    return [info for info in logs if info.key in latest]


def logs_by_operation(operations: Sequence[Operation], logs: Iterable[str]) -> list[list[str]]:
    """Return the keys of the logs stored during each operation (only one runs at a time)."""
    timed = [(names.log_time(key), key) for key in logs]
    # The time in a key is rounded down to seconds.
    return [
        [key for at, key in timed if at and run.started.replace(microsecond=0) <= at <= run.finished]
        for run in operations
    ]


@dataclass
class MachineLogs:
    """What was read from one machine."""

    logs: dict[str, str] = field(default_factory=dict)
    """The text of each log by name, not yet redacted."""
    problems: dict[str, str] = field(default_factory=dict)
    """Why a log is missing, by its name."""


def choose_machines(machines: Sequence[Instance], memory: Memory) -> list[Instance]:
    """Return all masters and MAX_WORKERS workers: first those with a symptom, then the newest."""
    # A machine's symptom is stored as `KIND/INSTANCE_ID`.
    suspects = {symptom.partition("/")[2] for symptom in memory.first_seen}

    def rank(machine: Instance) -> tuple[bool, bool, float]:
        """Sort key: running machines first; among them, those with a symptom; then the newest."""
        created = machine.created.timestamp() if machine.created else 0
        return machine.status != "Running", machine.instance_id not in suspects, -created

    workers = sorted((machine for machine in machines if _role(machine) == names.ROLE_WORKER), key=rank)
    return [*(machine for machine in machines if _role(machine) != names.ROLE_WORKER), *workers[:MAX_WORKERS]]


def read_machine_logs(ecs: EcsClient, machine: Instance) -> MachineLogs:
    """Read a machine's logs through Cloud Assistant, in parallel. Failures are returned, not raised."""
    report, scripts = MachineLogs(), log_scripts(_role(machine))
    if machine.status != "Running":
        return MachineLogs(problems=dict.fromkeys(scripts, f"the machine is {machine.status}"))
    pending: dict[str, str] = {}
    for name, script in scripts.items():
        try:
            pending[name] = ecs.run_command(
                machine.instance_id,
                script,
                name=f"diagnose-{name}",
                timeout_seconds=_COMMAND_SECONDS,
                client_token=uuid4().hex,
            )
        except WdripError as error:
            # The other commands would be refused too, each after its retries.
            report.problems = dict.fromkeys(scripts.keys() - pending.keys(), str(error))
            break
    _await_results(ecs, machine.instance_id, pending, report)
    return report


def _await_results(ecs: EcsClient, instance_id: str, pending: dict[str, str], report: MachineLogs) -> None:
    """Poll the commands and add their output to `report`. `pending` maps log names to invocation IDs."""
    sent_at = time.monotonic()
    # Give up early unless a command starts. `problem` is reported for the logs that never arrive.
    timeout, problem = _START_SECONDS, "Cloud Assistant on the machine does not respond"
    while pending and time.monotonic() < sent_at + timeout:
        time.sleep(_POLL_SECONDS)
        try:
            for name, invocation in list(pending.items()):
                result = ecs.command_result(invocation, instance_id)
                if result is not None and result.started:
                    # Cloud Assistant responds, so give the commands their full time.
                    timeout, problem = _END_SECONDS, "the command did not end in time"
                if result is not None and result.finished:
                    del pending[name]
                    _add_result(report, name, result)
        except WdripError as error:
            problem = str(error)
            if not isinstance(error, TemporaryError):
                break
    report.problems |= dict.fromkeys(pending, problem)


def _add_result(report: MachineLogs, name: str, result: CommandResult) -> None:
    if (log := unpack_log(result.output)) is not None:
        report.logs[name] = log
    else:
        cause = result.output.strip().rpartition("\n")[2][:200] or result.error_code
        report.problems[name] = f"the command ended as {result.status}: {cause or 'no output'}"


def _role(machine: Instance) -> str:
    """Return the machine's role. For a machine that a recovery has retired, return the role that it had."""
    return machine.tags.get(names.TAG_FORMER_ROLE) or machine.tags.get(names.TAG_ROLE, "")
