"""Removes from a backup's object what belonged to its earlier life, so that it can be created again."""

import re

from wdrip.planning.objects import kinds
from wdrip.planning.objects.kinds import Json, without
from wdrip.planning.objects.rules.state import LEADER
from wdrip.planning.objects.rules.table import rule_for

LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"

GENERATED_ANNOTATIONS = frozenset(
    {
        LEADER,
        "deployment.kubernetes.io/revision",
        "deprecated.daemonset.template.generation",
        "autoscaling.alpha.kubernetes.io/conditions",
        "autoscaling.alpha.kubernetes.io/current-metrics",
        "batch.kubernetes.io/job-tracking",
        # With this one, a new claim would count as having lost its volume.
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


def clean(resource: str, item: Json) -> Json:
    """Return the object without status, owners and whatever else the cluster generated.

    The result shares unchanged parts with `item`.
    """
    old = item["metadata"]
    metadata = {
        "name": old["name"],
        "namespace": old.get("namespace"),
        "labels": old.get("labels"),
        "annotations": without(kinds.annotations_of(item), GENERATED_ANNOTATIONS),
        "finalizers": [name for name in old.get("finalizers") or () if name not in _GENERATED_FINALIZERS],
    }
    head = {"apiVersion": item["apiVersion"], "kind": item["kind"], "metadata": metadata}
    cleaned = head | without(item, (*head, "status"))
    rule_for(resource).clean(cleaned)
    return cleaned | {"metadata": {name: value for name, value in metadata.items() if value}}


def without_last_applied(item: Json) -> Json:
    annotations = without(kinds.annotations_of(item), (LAST_APPLIED,))
    metadata = without(item["metadata"], ("annotations",))
    return item | {"metadata": metadata | ({"annotations": annotations} if annotations else {})}


def move(resource: str, item: Json, old: str, new: str) -> Json:
    """Return a cleaned object of namespace `old` as it must be in `new`."""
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
    if subject.get("namespace") == old:
        return subject | {"namespace": new}
    name = re.sub(rf"^(system:serviceaccounts?:){old}(?=:|$)", rf"\g<1>{new}", subject["name"])
    return subject | {"name": name}
