"""Finds the machines that a rotation leaves behind, and says what to do about all that it affects."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime, timedelta

from wdrip import names
from wdrip.errors import InvalidInput
from wdrip.models.api.conditions import Reason
from wdrip.models.base.text import abbreviate_list
from wdrip.models.change_state.rotation import Rotation, RotationAction, RotationPhase
from wdrip.models.observation.cluster import MachineState, NodeState
from wdrip.models.reconcile.dependents import Dependent, Dependents, NameList
from wdrip.models.reconcile.problem import Problem
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.topology import instance_of
from wdrip.planning.rotation.machines import is_behind

REMEMBERED_NAMES = 100
"""For each list of the status. A plan has longer lists."""

_READ_EVERY = timedelta(minutes=5)
_PAUSE_PER_PAGE = timedelta(minutes=1)
"""So a cluster of any size gets less than one request a minute on average."""


def must_read_objects(rotation: Rotation, known: Dependents | None, now: datetime) -> bool:
    """True if a pass must list the token Secrets and the pods."""
    if rotation.phase is not RotationPhase.WAITING:
        return False
    if known is None or known.serial != rotation.trust.serial or known.read is None:
        return True
    return not known.read <= now < known.read + _READ_EVERY + known.pages * _PAUSE_PER_PAGE


def update_dependents(plane: ControlPlane) -> Dependents | None:
    """Return what the memory must hold for `wdrip status`; None unless a rotation waits for the user."""
    rotation, observation = plane.record.rotation if plane.record else None, plane.observation
    if rotation is None or rotation.phase is not RotationPhase.WAITING:
        return None
    known = observation.dependents or plane.memory.dependents
    if known is None or known.serial != rotation.trust.serial:
        known = Dependents(serial=rotation.trust.serial)
    error = "" if plane.nodes_readable else "the Nodes cannot be read"
    nodes = [*plane.nodes.values(), *(retired.node for retired in observation.retired if retired.node)]
    behind = [node.name for one, node in _pair(observation.machines, nodes) if is_behind(rotation, one, node)]
    unmanaged = _list_unmanaged(observation.machines, nodes, rotation.settled)
    lists = {
        **known.lists,
        Dependent.MACHINES: NameList.of(behind, error),
        Dependent.UNMANAGED_NODES: NameList.of(unmanaged, error),
    }
    return known.model_copy(
        update={"lists": {key: one.first(REMEMBERED_NAMES) for key, one in lists.items()}}
    )


def rotation_blockers(plane: ControlPlane) -> list[Problem]:
    """Return warnings about the worker nodes that lack the current credentials, in any phase."""
    rotation = plane.record.rotation if plane.record else None
    if rotation is None:
        return []
    if not plane.nodes_readable:
        return [one for one in plane.memory.problems if one.reason == Reason.CREDENTIALS_OUTDATED]
    paused, unreachable, others = list[str](), list[str](), list[str]()
    for machine, node in _pair(plane.observation.machines, plane.nodes.values()):
        if machine.role == names.ROLE_WORKER and is_behind(rotation, machine, node):
            group = paused if node.paused else others if _is_reachable(machine, node) else unreachable
            group.append(node.name)
    remedies = [(unreachable, "wdrip updates a machine as soon as it runs and its Cloud Assistant responds")]
    if paused:
        resume = f"`kubectl annotate node {paused[0]} {names.ANNOTATION_PAUSED}-`"
        remedies.append((paused, f"a paused Node catches up after {resume}"))
    # Until the rotation has settled, the others only wait for their turn.
    if rotation.settled:
        effect = "its kubelet may accept retired ones, or reject `kubectl logs`"
        remedies.append(
            (others, f"{effect}; wdrip keeps trying, see `wdrip get operations {plane.config.clusterid}`")
        )
    return [
        Problem(
            reason=Reason.CREDENTIALS_OUTDATED,
            message=f"the credentials of Node {abbreviate_list(group, 2)} are outdated; {remedy}",
        )
        for group, remedy in remedies
        if group
    ]


def list_affected_nodes(
    rotation: Rotation | None,
    action: RotationAction,
    machines: Sequence[MachineState],
    nodes: Sequence[NodeState],
    error: str = "",
) -> dict[str, NameList]:
    """Return a plan's lists of the Nodes that it cannot update. error: why the Nodes could not be read."""
    workers = [(one, node) for one, node in _pair(machines, nodes) if one.role == names.ROLE_WORKER]
    skipped = [(one, node) for one, node in workers if node.paused or not _is_reachable(one, node)]
    lists = {
        Dependent.UNREACHABLE_WORKERS: [node.name for _, node in skipped if not node.paused],
        Dependent.PAUSED_WORKERS: [node.name for _, node in skipped if node.paused],
        Dependent.UNMANAGED_NODES: _list_unmanaged(machines, nodes, None),
    }
    if rotation and action is RotationAction.COMPLETE:
        # A machine that has missed only the completion has certificates from the new CA.
        issuing = str(rotation.trust.serial - (rotation.trust.other is None))
        lists[Dependent.MACHINES] = [
            node.name
            for one, node in skipped
            if is_behind(rotation, one, node) and node.credentials != issuing
        ]
        lists[Dependent.UNMANAGED_NODES] = _list_unmanaged(machines, nodes, rotation.settled)
    return {key: NameList.of(found, error) for key, found in lists.items()}


def list_remedies(
    rotation: Rotation | None, action: RotationAction, affected: Mapping[str, NameList]
) -> Iterator[str]:
    """Yield a plan's note for each of its lists that is not known to be empty."""
    is_stop = action is RotationAction.STOP
    cut_off = "; if it has the new credentials, it is cut off until then, and its pods are evicted" * is_stop
    published = f" ({rotation.published:%Y-%m-%d %H:%M:%S} UTC)" if rotation and rotation.published else ""
    remedies = {
        Dependent.MACHINES: "a machine with the old credentials is cut off from the API server until wdrip "
        "can update it, and its pods are evicted",
        Dependent.UNREACHABLE_WORKERS: "an unreachable worker node is skipped, and catches up when it "
        f"returns{cut_off}",
        Dependent.PAUSED_WORKERS: "a paused worker node holds the rotation if it is Ready; otherwise it is "
        f"skipped, and catches up once its annotation {names.ANNOTATION_PAUSED} is removed{cut_off}",
        Dependent.UNMANAGED_NODES: "a Node that wdrip does not manage is cut off when its CA is retired, and "
        "its pods are evicted; give its kubelet the remaining CA and a certificate from it",
        Dependent.TOKEN_SECRETS: "the listed token Secrets stop working; delete and create them again "
        f"{'afterwards' if is_stop else 'first'}, and give their clients the new tokens",
        Dependent.PODS: f"pods that started before the new CA was published{published} may trust only the "
        "old one; restart those that call the API first",
    }
    return (remedy for key, remedy in remedies.items() if key in affected and affected[key].count != 0)


def require_matching_pods(mismatched: NameList) -> list[str]:
    """Raise InvalidInput if the restart of a kubelet would end pods. Return a note if that is unknown."""
    problem = "a kubelet's restart ends pods whose node selector or affinity no longer matches their Node"
    if mismatched.names:
        remedy = "restore the Node's labels, or move those pods first"
        raise InvalidInput("name", f"{problem}: {abbreviate_list(mismatched.names)}", remedy)
    return [f"{problem}, and not all pods could be checked: {mismatched.error}"] if mismatched.error else []


def _pair(
    machines: Iterable[MachineState], nodes: Iterable[NodeState]
) -> list[tuple[MachineState, NodeState]]:
    """Return the machines with their Nodes. One without a Node gets the current credentials when it joins."""
    by_name = {machine.node_name: machine for machine in machines if not machine.is_reclaimed}
    ordered = sorted(nodes, key=lambda node: node.name)
    return [(by_name[node.name], node) for node in ordered if node.name in by_name]


def _is_reachable(machine: MachineState, node: NodeState) -> bool:
    return machine.status == "Running" and node.is_ready


def _list_unmanaged(
    machines: Iterable[MachineState], nodes: Iterable[NodeState], joined_by: datetime | None
) -> list[str]:
    """Return the Nodes that wdrip never updates, except orphaned ones and those that joined later."""
    managed = {machine.node_name for machine in machines}
    return [
        node.name
        for node in nodes
        if node.name not in managed
        and (node.is_ready or not instance_of(node.name))
        and not (joined_by and node.created and node.created > joined_by)
    ]
