"""What a restore sends for an object that exists: its replacement, and its owners."""

import base64
import json
import re
from collections.abc import Sequence

from wdrip.models.objects.steps import FIELD_MANAGER, Owner, RestoreStep
from wdrip.planning.objects import kinds
from wdrip.planning.objects.cleaning import GENERATED_ANNOTATIONS
from wdrip.planning.objects.kinds import Json, pick
from wdrip.planning.objects.rules.table import rule_for

_MIN_SECRET_LENGTH = 4
"""A shorter value would also hide ordinary words."""

_QUOTE_FOLLOWS = re.compile(
    r"(Invalid|Unsupported|Duplicate) value|: Not found|denied (the )?request|cannot be handled"
    r"|Internal error occurred(: failed calling webhook \"[^\"]*\")?|(?=[{\n])"
)
"""Validation prints the value of a field, such as a pod template with its environment, or a diff on further
lines. Webhooks, policies and decoders print what they like."""


def build_replacement(resource: str, content: Json, live: Json) -> Json:
    """Return a cleaned object with what the cluster has added to the existing one, or does not let change."""
    current = live["metadata"]
    generated = {
        key: value for key, value in kinds.annotations_of(live).items() if key in GENERATED_ANNOTATIONS
    }
    metadata = {name: value for name, value in content["metadata"].items() if name != "finalizers"}
    metadata |= pick(current, "uid", "resourceVersion", "finalizers", "ownerReferences")
    metadata["annotations"] = {**kinds.annotations_of(content), **generated}
    return rule_for(resource).keep(content | pick(live, "status") | {"metadata": metadata}, live)


def plan_links(step: RestoreStep, live: Json, owners: Sequence[Json | None]) -> tuple[Json | None, list[str]]:
    """Return the merge patch, if any, that gives a restored object its owners and field managers, and notes.

    owners: those of the step as they are now. A reference to one that is missing or terminating is left out,
    because the garbage collector would delete the object.
    """
    references, notes = list(kinds.owners_of(live)), []
    for owner, found in zip(step.owners, owners, strict=True):
        if found is None or kinds.is_terminating(found):
            notes.append(f"without its owner {_describe_owner(owner)}, which is gone")
        elif all(reference["uid"] != found["metadata"]["uid"] for reference in references):
            references.append(owner.reference | {"uid": found["metadata"]["uid"]})
    changes: Json = {"ownerReferences": references} if references != kinds.owners_of(live) else {}
    # Until it has its owners, the restore's own entry must stay: the next restore looks for it.
    if step.managed_fields and not notes:
        changes["managedFields"] = [*step.managed_fields, *_list_later_managers(step, live)]
    return {"metadata": changes | pick(live["metadata"], "resourceVersion")} if changes else None, notes


def hide_values(step: RestoreStep, message: str) -> str:
    """Remove a Secret's values from what a server has said about it."""
    data = step.content.get("data") if step.resource == kinds.SECRETS else None
    encoded = [value for value in (data or {}).values() if value]
    plain = [base64.b64decode(value).decode(errors="replace").strip() for value in encoded]
    quoted = [json.dumps(value, ensure_ascii=False)[1:-1] for value in plain]
    for value in sorted({*encoded, *plain, *quoted}, key=len, reverse=True):
        if len(value) >= _MIN_SECRET_LENGTH:
            message = message.replace(value, "(hidden)")
    return message


def _list_later_managers(step: RestoreStep, live: Json) -> list[Json]:
    """Return the entries of the controllers that write the object's status or scale."""
    known = {FIELD_MANAGER, *(one.get("manager") for one in step.managed_fields if one.get("subresource"))}
    entries = live["metadata"].get("managedFields") or ()
    return [entry for entry in entries if entry.get("subresource") and entry.get("manager") not in known]


def _describe_owner(owner: Owner) -> str:
    return f"{owner.reference['kind']} {owner.reference['name']}"


def without_quotes(message: str) -> str:
    """Return the message up to where it may quote the object: the field, or who has refused it."""
    found = _QUOTE_FOLLOWS.search(message)
    return f"{message[: found.end()]} …" if found and message[found.end() :] else message
