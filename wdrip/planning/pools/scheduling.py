"""Whether a pod fits on a Node, by the rules of the scheduler that depend on nothing but these two.

Covered: requests against what is allocatable, node selector, required node affinity, the Nodes that may use
the pod's volumes and how many a Node takes, taints and tolerations, cordons. What depends on other pods is in
`layout.py`.
"""

import sys
from collections.abc import Iterable, Mapping

from wdrip.models.observation.workload import (
    ATTACHABLE_VOLUMES_PREFIX,
    NODE_NAME,
    Amounts,
    NodeCapacity,
    NodeTaint,
    PodState,
    Requirement,
    Selector,
    Toleration,
)

PODS = "pods"
"""The resource of which every pod uses one."""

UNBEARABLE = ("NoSchedule", "NoExecute")
"""Taint effects that keep a new pod away."""

CORDON = NodeTaint(key="node.kubernetes.io/unschedulable", effect="NoSchedule")
"""The taint of a cordoned Node."""


def takes(pod: PodState) -> dict[str, int]:
    """What a pod uses of a Node, including one of its pod slots."""
    return {**pod.requests, PODS: 1}


def free(node: NodeCapacity, pods: Iterable[PodState]) -> dict[str, int]:
    """What is left of a Node beside `pods`; completed ones use nothing."""
    left = dict(node.allocatable)
    for pod in pods:
        if pod.phase not in ("Succeeded", "Failed"):
            subtract(left, takes(pod))
    return left


def subtract(left: dict[str, int], amounts: Amounts) -> None:
    """Subtract `amounts` from `left`, in place. What is not listed there stays so."""
    for name, amount in amounts.items():
        if name in left:
            left[name] -= amount


def mismatch(pod: PodState, node: NodeCapacity, left: Amounts) -> str:
    """Why the pod does not fit on a Node that has `left` available; empty when it fits."""
    if node.unschedulable:
        return "the node is cordoned"
    unborne = next((each for each in node.taints if not _borne(each, pod.tolerations)), None)
    if unborne is not None:
        return f"does not tolerate the taint {unborne.key}"
    wrong = next((key for key, value in pod.node_selector.items() if node.labels.get(key) != value), None)
    if wrong is not None:
        return f"requires the label {wrong}={pod.node_selector[wrong]}"
    if not is_chosen(pod, node):
        return "its node affinity does not match"
    if not all(any(selects(term, node.labels) for term in terms) for terms in pod.volumes):
        return "one of its volumes cannot be used there"
    short = next((name for name, amount in takes(pod).items() if amount > _available(name, left)), None)
    return f"requests more {short} than is available" if short is not None else ""


def _available(resource: str, left: Amounts) -> int:
    return left.get(resource, sys.maxsize if resource.startswith(ATTACHABLE_VOLUMES_PREFIX) else 0)


def is_chosen(pod: PodState, node: NodeCapacity) -> bool:
    """Whether the pod's node selector and required node affinity match the Node."""
    if not pod.node_selector and not pod.node_affinity:
        return True
    labels = {**node.labels, NODE_NAME: node.name}
    return pod.node_selector.items() <= labels.items() and (
        not pod.node_affinity or any(selects(term, labels) for term in pod.node_affinity)
    )


def selects(selector: Selector, labels: Mapping[str, str]) -> bool:
    """Whether every requirement matches these labels."""
    return all(_holds(each, labels) for each in selector.requirements)


def tolerates(toleration: Toleration, taint: NodeTaint) -> bool:
    """Whether this toleration matches the taint."""
    if toleration.effect and toleration.effect != taint.effect:
        return False
    if not toleration.key:
        return toleration.operator == "Exists"
    if toleration.key != taint.key:
        return False
    return toleration.operator == "Exists" or toleration.value == taint.value


def _borne(taint: NodeTaint, tolerations: Iterable[Toleration]) -> bool:
    return taint.effect not in UNBEARABLE or any(tolerates(each, taint) for each in tolerations)


def _holds(requirement: Requirement, labels: Mapping[str, str]) -> bool:
    value = labels.get(requirement.key)
    match requirement.operator:
        case "Exists":
            return value is not None
        case "DoesNotExist":
            return value is None
        case "In":
            return value in requirement.values
        case "NotIn":
            return value not in requirement.values
        case "Gt":
            return _compares(value, requirement.values) > 0
        case "Lt":
            return _compares(value, requirement.values) < 0


def _compares(value: str | None, bounds: tuple[str, ...]) -> int:
    """-1, 0 or 1: how a label's number compares with the bound; 0 when either is not a number, so that
    nothing matches."""
    try:
        number, bound = int(value or ""), int(bounds[0])
    except (ValueError, IndexError):
        return 0
    return (number > bound) - (number < bound)
