"""Migrates a cluster's memory, and the attempts that the workflow's state holds beside it."""

import re
from collections.abc import Iterator
from typing import Any

from pydantic import TypeAdapter

from wdrip.models.api.conditions import Reason
from wdrip.models.base.event_kind import EventKind
from wdrip.models.reconcile.cause import Cause
from wdrip.models.reconcile.members import Health

_CLAIMS, _IDS = TypeAdapter(dict[str, list[str]]), TypeAdapter(list[str])
_MAP, _OBJECTS = TypeAdapter(dict[str, Any]), TypeAdapter(list[dict[str, Any]])
_UNELECTED = re.compile(r"(\S+) does not use its leader lease")


def migrate_stored_memory(stored: Any) -> Any:
    """Migrate the document in the bucket, which had no format until 0.6.0."""
    if isinstance(stored, dict) and "format" not in stored:
        return {**stored, "memory": migrate_memory(stored.get("memory"))}
    return stored


def migrate_memory(stored: Any) -> Any:
    if not isinstance(stored, dict):
        return stored
    memory = {**stored, "attempts": migrate_attempts(stored.get("attempts", []))}
    # Until 0.6.0, two fields stood in place of `local_data`.
    if "mounted_claims" in memory:
        memory["local_data"] = {
            node: [{"name": "", "claim": claim, "by_mount": True} for claim in claims]
            for node, claims in _CLAIMS.validate_python(memory.pop("mounted_claims")).items()
        }
    if "machines_with_data" in memory:
        # The next pass that sees a machine's volumes takes it off that list again.
        lost, with_data = map(
            _IDS.validate_python, (memory.get("lost_volumes", ()), memory.pop("machines_with_data"))
        )
        memory["lost_volumes"] = list(dict.fromkeys(lost + with_data))
    if "obstacles" in memory or "actions_needed" in memory:
        memory["problems"] = [*_list_problems(memory)]
    return memory


def _list_problems(memory: dict[str, Any]) -> Iterator[dict[str, Any]]:
    """Until 0.6.0, no verdict was stored. Collect its parts, which the first pass replaces."""
    unhealthy = {"kind": EventKind.UNHEALTHY}
    if "api-away/" in _MAP.validate_python(memory.get("first_seen", {})):
        yield unhealthy | {"reason": Reason.API_UNREACHABLE, "message": "the API server is down"}
    for member in _OBJECTS.validate_python(memory.get("last_members", ())):
        if member.get("health") == Health.UNHEALTHY:
            message = f"etcd member {member.get('name') or member.get('id')} is not healthy"
            yield unhealthy | {"reason": Reason.MASTER_UNHEALTHY, "message": message}
    for action in _OBJECTS.validate_python(memory.get("actions_needed", ())):
        # Those with a subject have a notification of their own.
        yield unhealthy | action | {"urgent": bool(action.get("subject"))}
    for obstacle in _OBJECTS.validate_python(memory.get("obstacles", ())):
        yield (unhealthy if obstacle.get("serious") else {}) | obstacle


def migrate_attempts(stored: Any) -> Any:
    return [_with_cause(attempt) for attempt in stored] if isinstance(stored, list) else stored


def _with_cause(attempt: Any) -> Any:
    """Until 0.4.0, only an attempt's `detail` said why it failed."""
    match attempt:
        case {"detail": str(detail)} if detail and "cause" not in attempt:
            cause = Cause.from_error(detail).model_dump() | {"unelected": _UNELECTED.findall(detail)}
            return {**attempt, "cause": cause}
    return attempt
