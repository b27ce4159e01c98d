"""The Nodes that are Ready but reject pods, for example under disk pressure.

They are only reported. A new machine would run the same pods, and depend on the same controllers.
"""

from collections.abc import Sequence
from datetime import datetime, timedelta

from wdrip.models.base.text import abbreviate_list, singular_or_plural
from wdrip.models.observation.cluster import NodeState
from wdrip.planning.facts.control_plane import ControlPlane

_REMEDIES = {
    "DiskPressure": "free disk space, limit the pods' ephemeral storage, or use larger disks",
    "MemoryPressure": "set memory requests and limits on the pods, or use a larger instance type",
    "PIDPressure": "find the pod that starts too many processes, and stop it",
    "NetworkUnavailable": "repair the network plugin, or the controller that creates the Node's route",
}


def list_impaired(plane: ControlPlane) -> list[NodeState]:
    """Return such Nodes of the unpaused machines, beginning with the one that has been impaired longest."""
    machines = (one for one in plane.observation.machines if not plane.is_paused(one.instance_id))
    nodes = (plane.nodes.get(machine.node_name) for machine in machines)
    impaired = (node for node in nodes if node is not None and node.impairment and node.is_ready)
    return sorted(impaired, key=lambda node: (find_onset(node, plane.at) or plane.at, node.name))


def find_onset(node: NodeState, now: datetime) -> datetime | None:
    """Return when the impairment began, by wdrip's clock; None if that is unknown."""
    if node.impaired_since is None:
        return None
    # The kubelet dates both its conditions and its lease, so the lease shows how far its clock is ahead.
    onset = node.impaired_since - max((node.lease_renewed or now) - now, timedelta())
    return onset if onset <= now else None


def describe_impairment(nodes: list[NodeState]) -> str:
    """Name the first Node's impairment, and the Nodes that share it."""
    kind = nodes[0].impairment
    names = [node.name for node in nodes if node.impairment == kind]
    state = singular_or_plural(names, "is Ready, but rejects", "are Ready, but reject")
    cause = kind if kind in _REMEDIES else f"the taint {kind}"
    return f"{abbreviate_list(names)} {state} pods because of {cause}"


def advise_on_impairment(node: NodeState) -> str:
    remedy = _REMEDIES.get(node.impairment, "repair the controller that should remove the taint")
    return f"{remedy}; `kubectl describe node {node.name}` shows the details"


def describe_missing_network(nodes: Sequence[str]) -> str:
    """Name the Nodes that lack the user's own pod network, with the remedy."""
    return (
        f"no pod can start on Node {abbreviate_list(nodes, 2)} for lack of a pod network; install or repair "
        f"your network plugin, and see `kubectl describe node {nodes[0]}`"
    )
