"""Which pods must move, and whether a pod fits on a Node by the scheduler's rules that involve no other pod.

Covered: resource requests, node selector, required node affinity, volume node affinity and attach limits,
taints and tolerations, cordons. The other rules are in `layout.py`.
"""

import sys
from collections.abc import Iterable, Mapping
from datetime import datetime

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

CPU, MEMORY, PODS = "cpu", "memory", "pods"

BLOCKING_EFFECTS = ("NoSchedule", "NoExecute")

CORDON = NodeTaint(key="node.kubernetes.io/unschedulable", effect="NoSchedule")
"""The taint of a cordoned Node."""


EXPENDABLE_BELOW = -10
"""No machine is added or retained for pods with a lower priority."""


def needs_eviction(pod: PodState, cordoned_at: datetime | None = None) -> bool:
    """True if a drain must wait for this pod to leave."""
    if pod.mirror or pod.owner == "DaemonSet" or pod.phase in ("Succeeded", "Failed"):
        return False
    # A new pod that tolerates the cordon could return after every eviction, so it is left alone.
    came_back = cordoned_at is not None and pod.created > cordoned_at
    return not (came_back and any(tolerates(toleration, CORDON) for toleration in pod.tolerations))


def group_by_node(pods: Iterable[PodState]) -> dict[str, list[PodState]]:
    by_node: dict[str, list[PodState]] = {}
    for pod in pods:
        if pod.node:
            by_node.setdefault(pod.node, []).append(pod)
    return by_node


def is_expendable(pod: PodState) -> bool:
    return pod.priority < EXPENDABLE_BELOW


def placement_order(pod: PodState) -> tuple[int, int, int, str]:
    """Return the key that sorts pods by priority, then largest first, so that large ones still find room."""
    return -pod.priority, -pod.requests.get(CPU, 0), -pod.requests.get(MEMORY, 0), pod.full_name


def requested_resources(pod: PodState) -> dict[str, int]:
    """Return the pod's requests, plus one of the Node's pod slots."""
    return {**pod.requests, PODS: 1}


def free_resources(node: NodeCapacity, pods: Iterable[PodState]) -> dict[str, int]:
    """Return the Node's allocatable resources minus the pods' requests. Completed pods use nothing."""
    free = dict(node.allocatable)
    for pod in pods:
        if pod.phase not in ("Succeeded", "Failed"):
            subtract(free, requested_resources(pod))
    return free


def subtract(free: dict[str, int], amounts: Amounts) -> None:
    """Subtract `amounts` from `free`, in place. Resources that `free` does not list are ignored."""
    for name, amount in amounts.items():
        if name in free:
            free[name] -= amount


def why_not_fit(pod: PodState, node: NodeCapacity, free: Amounts) -> str:
    """Return why the pod does not fit on a Node with these free resources; empty if it fits."""
    if node.unschedulable:
        return "the node is cordoned"
    untolerated = next((taint for taint in node.taints if _blocks(taint, pod.tolerations)), None)
    if untolerated is not None:
        return f"does not tolerate the taint {untolerated.key}"
    label = next((key for key, value in pod.node_selector.items() if node.labels.get(key) != value), None)
    if label is not None:
        return f"requires the label {label}={pod.node_selector[label]}"
    if not matches_node(pod, node):
        return "its node affinity does not match"
    if not all(any(selects(term, node.labels) for term in terms) for terms in pod.volumes):
        return "one of its volumes cannot be used on the Node"
    requests = requested_resources(pod)
    lacking = next((name for name, amount in requests.items() if amount > _available(name, free)), None)
    return f"requests more {lacking} than is available" if lacking is not None else ""


def _available(resource: str, free: Amounts) -> int:
    """Return the free amount. An unreported resource is 0, but an unreported volume limit is no limit."""
    return free.get(resource, sys.maxsize if resource.startswith(ATTACHABLE_VOLUMES_PREFIX) else 0)


def matches_node(pod: PodState, node: NodeCapacity) -> bool:
    """True if the pod's node selector and required node affinity match the Node."""
    if not pod.node_selector and not pod.node_affinity:
        return True
    labels = {**node.labels, NODE_NAME: node.name}
    if not pod.node_selector.items() <= labels.items():
        return False
    return not pod.node_affinity or any(selects(term, labels) for term in pod.node_affinity)


def tolerates_node(pod: PodState, node: NodeCapacity) -> bool:
    """True if the pod tolerates the Node's taints, and its cordon if it has one."""
    taints = (*node.taints, CORDON) if node.unschedulable else node.taints
    return not any(_blocks(taint, pod.tolerations) for taint in taints)


def selects(selector: Selector, labels: Mapping[str, str]) -> bool:
    return all(_matches(requirement, labels) for requirement in selector.requirements)


def tolerates(toleration: Toleration, taint: NodeTaint) -> bool:
    if toleration.effect and toleration.effect != taint.effect:
        return False
    if not toleration.key:
        return toleration.operator == "Exists"
    if toleration.key != taint.key:
        return False
    return toleration.operator == "Exists" or toleration.value == taint.value


def _blocks(taint: NodeTaint, tolerations: Iterable[Toleration]) -> bool:
    return taint.effect in BLOCKING_EFFECTS and not any(tolerates(item, taint) for item in tolerations)


def _matches(requirement: Requirement, labels: Mapping[str, str]) -> bool:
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
            return _compare(value, requirement.values) > 0
        case "Lt":
            return _compare(value, requirement.values) < 0


def _compare(value: str | None, bounds: tuple[str, ...]) -> int:
    """Return -1, 0 or 1. If either side is not a number, return 0 so that neither Gt nor Lt matches."""
    try:
        number, bound = int(value or ""), int(bounds[0])
    except (ValueError, IndexError):
        return 0
    return (number > bound) - (number < bound)
