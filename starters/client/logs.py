"""Finding the stored logs of a cluster."""

import asyncio
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from starters.client.session import find_record
from wdrip import names
from wdrip.errors import InvalidInput, WdripError
from wdrip.models.base.log_reference import log_id, log_script
from wdrip.models.cluster.operation import Operation
from wdrip.models.cluster.record import Phase
from wdrip.models.config.provider import WdripConfig

if TYPE_CHECKING:
    from wdrip.clients.oss import Bucket, ObjectInfo


def list_logs(bucket: "Bucket", cluster: str) -> "list[ObjectInfo]":
    """The logs stored under that name, oldest first. Those of a failed create outlive its index entry."""
    found = (each for each in bucket.list(names.logs_prefix(cluster)) if names.log_time(each.key))
    return sorted(found, key=lambda each: log_id(each.key))


def find_logs(
    config: WdripConfig, bucket: "Bucket", cluster: str, logs: "Sequence[ObjectInfo]", operation: str
) -> "list[ObjectInfo]":
    """The logs that the argument OPERATION of `wdrip logs` selects. Raises InvalidInput if there are none.

    It may also be a bucket key: messages of earlier versions have one.
    """
    named = [each for each in logs if operation in (each.key, log_id(each.key), log_script(each.key))]
    if named:
        return named[-1:]
    problem = f"cluster `{cluster}` has no log of `{operation}`"
    if logs and operation.isalpha():
        try:
            if found := _of_operation(config, bucket, cluster, logs, operation.lower()):
                return found
        except WdripError as error:
            problem = f"`{operation}` is no log or script, and the operations cannot be listed ({error})"
    raise InvalidInput("OPERATION", problem, f"choose an ID from `wdrip logs {cluster} --list`")


def _of_operation(
    config: WdripConfig, bucket: "Bucket", cluster: str, logs: "Sequence[ObjectInfo]", operation: str
) -> "list[ObjectInfo]":
    record = find_record(bucket, cluster)
    if record is None or record.phase in (Phase.CREATING, Phase.FAILED):
        return list(logs) if operation == "create" else []
    from starters.client.operations import ask_operations

    operations = asyncio.run(ask_operations(config, cluster)).operations
    runs = [each for each in operations if each.what.lower() == operation]
    latest = next(filter(None, reversed(logs_by_operation(runs, (each.key for each in logs)))), [])
    return [each for each in logs if each.key in latest]


def logs_by_operation(operations: Sequence[Operation], logs: Iterable[str]) -> list[list[str]]:
    """The keys of the logs that were stored during each operation: one runs at a time."""
    found = [(names.log_time(key), key) for key in logs]
    # A key has whole seconds.
    return [
        [key for at, key in found if at and each.started.replace(microsecond=0) <= at <= each.finished]
        for each in operations
    ]
