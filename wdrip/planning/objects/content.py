"""Prepares an object's content for a restore to write, and keeps that content out of messages."""

import base64
import json
import re
from collections.abc import Sequence

from wdrip.models.objects.steps import FIELD_MANAGER, Owner, RestoreStep
from wdrip.planning.objects import kinds
from wdrip.planning.objects.kinds import Json, pick, without
from wdrip.planning.objects.rules.state import LEADER
from wdrip.planning.objects.rules.table import rule_for

_LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"

_GENERATED_ANNOTATIONS = frozenset(
    {
        LEADER,
        "deployment.kubernetes.io/revision",
        "deprecated.daemonset.template.generation",
        "autoscaling.alpha.kubernetes.io/conditions",
        "autoscaling.alpha.kubernetes.io/current-metrics",
        "batch.kubernetes.io/job-tracking",
        # With this annotation, a new claim would be marked as Lost.
        "pv.kubernetes.io/bind-completed",
        "pv.kubernetes.io/bound-by-controller",
        "volume.kubernetes.io/selected-node",
        "volume.kubernetes.io/storage-provisioner",
        "volume.beta.kubernetes.io/storage-provisioner",
    }
)

_GENERATED_FINALIZERS = frozenset(
    {
        "kubernetes.io/pvc-protection",
        "kubernetes.io/pv-protection",
        "service.kubernetes.io/load-balancer-cleanup",
        "service.k8s.alibaba/resources",
        "service.k8s.alibaba/nlb",
        "batch.kubernetes.io/job-tracking",
        "foregroundDeletion",
        "orphan",
    }
)

_MIN_SECRET_LENGTH = 4
"""Shorter Secret values are not redacted, because they would match ordinary words."""

_QUOTE_FOLLOWS = re.compile(
    r"(Invalid|Unsupported|Duplicate) value|: Not found|denied (the )?request|cannot be handled"
    r"|Internal error occurred(: failed calling webhook \"[^\"]*\")?|(?=[{\n])"
)
"""Matches the point after which an API error may quote the object. Validation prints a field's value (such as
a pod's environment) or a diff, and webhooks, policies and decoders can print anything."""


def clean(resource: str, item: Json) -> Json:
    """Return the object without status, owners and whatever else the cluster generated.

    The result shares unchanged parts with `item`.
    """
    old = item["metadata"]
    metadata = {
        "name": old["name"],
        "namespace": old.get("namespace"),
        "labels": old.get("labels"),
        "annotations": without(kinds.annotations_of(item), _GENERATED_ANNOTATIONS),
        "finalizers": [name for name in old.get("finalizers") or () if name not in _GENERATED_FINALIZERS],
    }
    head = {"apiVersion": item["apiVersion"], "kind": item["kind"], "metadata": metadata}
    cleaned = head | without(item, (*head, "status"))
    rule_for(resource).clean(cleaned)
    # Drop empty fields last, because the rule edits `metadata` in place.
    return cleaned | {"metadata": {name: value for name, value in metadata.items() if value}}


def without_last_applied(item: Json) -> Json:
    annotations = without(kinds.annotations_of(item), (_LAST_APPLIED,))
    metadata = without(item["metadata"], ("annotations",))
    return item | {"metadata": metadata | ({"annotations": annotations} if annotations else {})}


def move(resource: str, item: Json, old: str, new: str) -> Json:
    """Return a cleaned object moved from namespace `old` to `new`, including a RoleBinding's subjects."""
    metadata = item["metadata"]
    if resource == kinds.NAMESPACES:
        return item | {"metadata": metadata | {"name": new}}
    if metadata.get("namespace") != old:
        return item
    moved = item | {"metadata": metadata | {"namespace": new}}
    if resource == kinds.ROLE_BINDINGS and item.get("subjects"):
        moved["subjects"] = [_move_subject(subject, old, new) for subject in item["subjects"]]
    return moved


def _move_subject(subject: Json, old: str, new: str) -> Json:
    """Return the RBAC subject with namespace `old` replaced by `new`, also in user and group names."""
    if subject.get("namespace") == old:
        return subject | {"namespace": new}
    name = re.sub(rf"^(system:serviceaccounts?:){old}(?=:|$)", rf"\g<1>{new}", subject["name"])
    return subject | {"name": name}


def build_replacement(resource: str, content: Json, live: Json) -> Json:
    """Build the object that overwrites `live`: the backup's content plus generated and immutable fields."""
    current = live["metadata"]
    generated = {
        key: value for key, value in kinds.annotations_of(live).items() if key in _GENERATED_ANNOTATIONS
    }
    metadata = {name: value for name, value in content["metadata"].items() if name != "finalizers"}
    metadata |= pick(current, "uid", "resourceVersion", "finalizers", "ownerReferences")
    metadata["annotations"] = {**kinds.annotations_of(content), **generated}
    replacement = content | pick(live, "status") | {"metadata": metadata}
    return rule_for(resource).keep(replacement, live)


def plan_owner_patch(
    step: RestoreStep, live: Json, owners: Sequence[Json | None]
) -> tuple[Json | None, list[str]]:
    """Return a merge patch (or None) that restores owners and field managers, and notes for the user.

    owners: the live objects of `step.owners`. An owner that is missing or terminating is left out, because
    the garbage collector would delete the object.
    """
    references = list(kinds.owners_of(live))
    notes = []
    for owner, live_owner in zip(step.owners, owners, strict=True):
        if live_owner is None or kinds.is_terminating(live_owner):
            notes.append(f"without its owner {_describe_owner(owner)}, which is gone")
        elif all(reference["uid"] != live_owner["metadata"]["uid"] for reference in references):
            references.append(owner.reference | {"uid": live_owner["metadata"]["uid"]})
    changes: Json = {"ownerReferences": references} if references != kinds.owners_of(live) else {}
    # While an owner is missing, keep the restore's managedFields entry: the next restore looks for it.
    if step.managed_fields and not notes:
        changes["managedFields"] = [*step.managed_fields, *_list_later_managers(step, live)]
    patch = {"metadata": changes | pick(live["metadata"], "resourceVersion")} if changes else None
    return patch, notes


def plan_detachment(step: RestoreStep, live: Json) -> Json | None:
    """Return a merge patch that removes the references to the backup's owners; None if there are none."""
    deleted = {owner.reference["uid"] for owner in step.owners}
    references = [reference for reference in kinds.owners_of(live) if reference["uid"] not in deleted]
    if references == kinds.owners_of(live):
        return None
    return {"metadata": {"ownerReferences": references} | pick(live["metadata"], "resourceVersion")}


def _list_later_managers(step: RestoreStep, live: Json) -> list[Json]:
    """Return the live managedFields entries for status or scale, except wdrip's and those in the backup."""
    restored = (entry.get("manager") for entry in step.managed_fields if entry.get("subresource"))
    known = {FIELD_MANAGER, *restored}
    entries = live["metadata"].get("managedFields") or ()
    return [entry for entry in entries if entry.get("subresource") and entry.get("manager") not in known]


def _describe_owner(owner: Owner) -> str:
    return f"{owner.reference['kind']} {owner.reference['name']}"


def hide_values(step: RestoreStep, message: str) -> str:
    """Redact a Secret's values in a message from the API server."""
    data = step.content.get("data") if step.resource == kinds.SECRETS else None
    encoded = [value for value in (data or {}).values() if value]
    plain = [base64.b64decode(value).decode(errors="replace").strip() for value in encoded]
    quoted = [json.dumps(value, ensure_ascii=False)[1:-1] for value in plain]
    # Replace the longest value first, because it may contain a shorter one.
    for value in sorted({*encoded, *plain, *quoted}, key=len, reverse=True):
        if len(value) >= _MIN_SECRET_LENGTH:
            message = message.replace(value, "(hidden)")
    return message


def truncate_before_values(message: str) -> str:
    """Cut an API error off before it may quote the object, keeping the field or webhook that it names."""
    match = _QUOTE_FOLLOWS.search(message)
    return f"{message[: match.end()]} …" if match and message[match.end() :] else message
