"""Writing the labels and taints of Nodes. Each function raises the client's errors."""

from contextlib import suppress

from wdrip import names
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.kubernetes.objects.nodes import FIELD_MANAGER
from wdrip.errors import WdripError
from wdrip.models.api.node_pool import NodeMarks
from wdrip.models.observation.workload import EXCLUDE_FROM_LOAD_BALANCERS
from wdrip.planning.pools.node_labels import (
    plan_carry_over,
    plan_outdated_taint,
    plan_undo_carry_over,
    plan_update,
)


def record_registration(api: ClusterApi, name: str, marks: NodeMarks) -> None:
    """Annotate a new Node with the labels and taints that it joined with. A later pass retries a failure."""
    with suppress(WdripError):
        node = api.node(name)
        if node is not None and not node.last_applied:
            api.change_node(name, {"metadata": {"annotations": {names.ANNOTATION_LAST_APPLIED: marks.text}}})


def update_node(api: ClusterApi, name: str, applied: str, desired: str) -> None:
    """Change a Node's labels and taints from the last applied spec of its pool to the desired one."""
    if node := api.node_object(name):
        api.change_node(name, plan_update(node, applied, desired))


def carry_over(api: ClusterApi, old_node: str, new_node: str) -> None:
    """Copy the labels and taints that users put on a Node to its replacement, if both exist."""
    old, new = api.node_object(old_node), api.node_object(new_node)
    if old and new and (patch := plan_carry_over(old, new)):
        api.change_node(new_node, patch)


def undo_carry_over(api: ClusterApi, old_node: str, new_node: str) -> None:
    """Remove the copied labels and taints from the new Node, when the old Node is not replaced after all."""
    old, new = api.node_object(old_node), api.node_object(new_node)
    if old and new and (patch := plan_undo_carry_over(old, new)):
        api.change_node(new_node, patch)


def mark_outdated(api: ClusterApi, name: str, *, outdated: bool) -> None:
    """Add or remove the taint that makes the scheduler avoid a Node which a rollout will drain."""
    if node := api.node_object(name):
        api.change_node(name, plan_outdated_taint(node, outdated=outdated))


def leave_load_balancers(api: ClusterApi, name: str) -> bool:
    """Exclude the Node from the Services' load balancers. Return False if it was excluded already."""
    node = api.node_object(name)
    if node is None or EXCLUDE_FROM_LOAD_BALANCERS in (node["metadata"].get("labels") or {}):
        return False
    api.label_node(name, {EXCLUDE_FROM_LOAD_BALANCERS: FIELD_MANAGER})
    return True


def rejoin_load_balancers(api: ClusterApi, name: str) -> None:
    """Undo `leave_load_balancers`. A label that a user has set stays."""
    if (node := api.node(name)) is not None and node.excluded_by_wdrip:
        api.change_node(name, {"metadata": {"labels": {EXCLUDE_FROM_LOAD_BALANCERS: None}}})
