"""Migrates a cluster's memory, and the attempts that the workflow's state holds beside it."""

import re
from collections.abc import Iterator
from datetime import timedelta
from typing import Any

from pydantic import AwareDatetime, TypeAdapter

from wdrip.errors import Denial
from wdrip.models.api.conditions import Reason
from wdrip.models.base.event_kind import EventKind
from wdrip.models.base.refusal import find_refusal
from wdrip.models.reconcile.attempt import Attempt
from wdrip.models.reconcile.cause import Cause
from wdrip.models.reconcile.machine import NEVER, KnownMachine, MachinePhase, Steps
from wdrip.models.reconcile.members import Health

LAST_FORMAT_WITHOUT_VERDICT = 6

_CLAIMS, _IDS = TypeAdapter(dict[str, list[str]]), TypeAdapter(list[str])
_MAP, _OBJECTS = TypeAdapter(dict[str, Any]), TypeAdapter(list[dict[str, Any]])
_MACHINES, _ATTEMPTS = TypeAdapter(dict[str, KnownMachine]), TypeAdapter(list[Attempt])
_TIMES = TypeAdapter(dict[str, AwareDatetime])
_LISTS: dict[str, dict[str, object]] = {
    "joined": {"joined": True},
    "lost_nodes": {"lost_node": True},
    "paused_machines": {"paused": True},
    "paused_unlisted": {"paused": True, "phase": MachinePhase.GONE},
    "lost_volumes": {"lost_volumes": True},
    "unseen_since_recovery": {"unseen_since_recovery": True},
    "empty_machines": {"empty": True},
    "failed_rejoins": {"steps": Steps(failed_rejoin=True)},
}
"""What each list of instance ids said about its machines."""
_DENIALS = {
    Denial.CREDENTIALS: re.compile(r"accessKeyId: the cloud does not accept|accessKeySecret: does not match"),
    Denial.PERMISSION: re.compile(r"the credentials lack|grant the access key's user the permission"),
    Denial.ACCOUNT: re.compile(r"Account\.Arrearage|DiskInArrears|NotEnoughBalance|InsufficientBalance"),
}
_AFTER_REFUSAL = re.compile(r"; (?:(?:find it with|check) `kubectl |log: )")
_UNELECTED = re.compile(r"(\S+) does not use its leader lease")


def migrate_stored_memory(stored: Any) -> Any:
    """Migrate the document in the bucket, which had no format until 0.6.0."""
    memory = stored.get("memory") if isinstance(stored, dict) else None
    if isinstance(memory, dict) and ("format" not in stored or "joined" in memory):
        return {**stored, "memory": migrate_memory(memory), "format": LAST_FORMAT_WITHOUT_VERDICT}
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
    _move_lists_into_records(memory)
    return memory


def _move_lists_into_records(memory: dict[str, Any]) -> None:
    """Until 0.6.0, lists of ids and the log of attempts stood in place of most fields of `KnownMachine`."""
    machines = _MACHINES.validate_python(memory.get("machines", {}))

    def write(instance_id: str, **fields: object) -> None:
        known = machines.get(instance_id, KnownMachine())
        machines[instance_id] = KnownMachine.model_validate(dict(known) | fields)

    for name, fields in _LISTS.items():
        for instance_id in _IDS.validate_python(memory.pop(name, ())):
            write(instance_id, **fields)
    # The order of the holds decides which machines get a replacement. Their times were not stored.
    for position, instance_id in enumerate(_IDS.validate_python(memory.pop("held", ()))):
        write(instance_id, held=NEVER + timedelta(seconds=position))
    resumed = _TIMES.validate_python(memory.pop("resumed", {}))
    if "" in resumed:
        memory["resumed_at"] = resumed.pop("").isoformat()
    for field, times in (
        ("resumed", resumed),
        ("registered", _TIMES.validate_python(memory.pop("registrations", {}))),
    ):
        for instance_id, moment in times.items():
            write(instance_id, **{field: moment})
    for attempt in _ATTEMPTS.validate_python(memory["attempts"]):
        if attempt.delays_pools:
            memory["masters_worked"] = attempt.finished.isoformat()
        if known := machines.get(attempt.subject):
            write(attempt.subject, steps=known.steps.after(attempt))
    memory["machines"] = _MACHINES.dump_python(machines, mode="json")


def _list_problems(memory: dict[str, Any]) -> Iterator[dict[str, Any]]:
    """Until 0.6.0, no verdict was stored. Collect its parts, which the first pass replaces."""
    unhealthy = {"kind": EventKind.UNHEALTHY}
    if "api-away/" in _MAP.validate_python(memory.get("first_seen", {})):
        yield unhealthy | {"reason": Reason.API_UNREACHABLE, "message": "the API server is down"}
    for member in _OBJECTS.validate_python(memory.get("last_members", ())):
        if member.get("health") == Health.UNHEALTHY:
            message = f"etcd member {member.get('name') or member.get('id')} is not healthy"
            yield unhealthy | {"reason": Reason.MASTER_UNHEALTHY, "message": message}
    shortfalls = _MAP.validate_python(memory.get("shortfalls", {}))
    for action in _OBJECTS.validate_python(memory.get("actions_needed", ())):
        subject, is_stall = str(action.get("subject", "")), action.get("reason") == Reason.STALLED
        remedy = _MAP.validate_python(shortfalls.get(subject, {})).get("remedy", "") if is_stall else ""
        # Those with a subject have a notification of their own.
        yield unhealthy | action | {"urgent": bool(subject), "detail": remedy}
    for obstacle in _OBJECTS.validate_python(memory.get("obstacles", ())):
        yield (unhealthy if obstacle.get("serious") else {}) | obstacle


def migrate_attempts(stored: Any) -> Any:
    return [_with_cause(attempt) for attempt in stored] if isinstance(stored, list) else stored


def _with_cause(attempt: Any) -> Any:
    """Until 0.4.0, only an attempt's `detail` said why it failed."""
    match attempt:
        case {"detail": str(detail)} if detail and "cause" not in attempt:
            denial = next((kind.value for kind, wording in _DENIALS.items() if wording.search(detail)), "")
            cause = {"unelected": _UNELECTED.findall(detail), "denial": denial}
            # The advice and the reference to a log followed what the API server had said.
            refusal = find_refusal(_AFTER_REFUSAL.split(detail)[0])
            return {**attempt, "cause": Cause.from_error(detail, refusal).model_dump() | cause}
    return attempt
