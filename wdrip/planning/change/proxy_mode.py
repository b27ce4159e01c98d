"""Plans a change of `network.mode`: its stages, and which Node has the next turn.

SwitchProxyMode moves each Node to a temporary DaemonSet with the new mode. SettleProxyMode writes the mode to
the cluster's own ConfigMap, and moves each Node back. Without that write, it rolls back a stopped switch.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from wdrip import names
from wdrip.errors import InvalidInput
from wdrip.models.change.plan import Difference, Effect
from wdrip.models.change_state.change import SETTLE_PROXY_MODE, Change, ChangeStage, StageKind
from wdrip.models.change_state.template import Template
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.observation.cluster import NodeState
from wdrip.planning.create.proxy_modes import why_version_lacks
from wdrip.planning.facts.control_plane import ControlPlane

FIELD = "network.mode"


def list_proxy_stages(record: ClusterRecord, config: ClusterConfig, *, upgrades: bool) -> list[ChangeStage]:
    """Return the stages that lead to the mode in `config`, or that complete an earlier switch.

    Raises InvalidInput if the cluster's kube-proxy lacks the mode, or if the change also upgrades.
    """
    mode = config.network.mode
    if mode == record.config.network.mode:
        return [SETTLE_PROXY_MODE] if record.has_unsettled_proxy else []
    if upgrades:
        # A rollback of the upgrade could otherwise lead to a kube-proxy that lacks the mode.
        raise InvalidInput(FIELD, "cannot change together with a version", "apply the two changes separately")
    # Until the worker nodes are upgraded, kube-proxy may still have their version.
    workers = record.worker_software
    for version in (record.kubernetes_version, *([workers.versions.kubernetes] if workers else [])):
        if problem := why_version_lacks(mode, version):
            raise InvalidInput(FIELD, f"cannot change to {mode}, because {problem}", "choose another mode")
    title = f"Switch kube-proxy to {mode}, one Node at a time"
    switch = ChangeStage(kind=StageKind.SWITCH_PROXY_MODE, title=title, template=Template(config=config))
    return [switch, SETTLE_PROXY_MODE]


def list_proxy_notes(differences: Iterable[Difference]) -> Iterator[str]:
    """Yield what a user must know before the mode changes."""
    for difference in differences:
        if difference.effect is Effect.PROXY:
            yield "when a Node's mode changes, its open connections to Services may be reset"
            if difference.desired == "nftables":
                yield (
                    "in the mode nftables, NodePorts listen only on a Node's primary address unless "
                    "nodePortAddresses is set, and kube-proxy does not open them in a firewall on the machine"
                )


@dataclass(frozen=True)
class Turns:
    """The Nodes that have not had their turn in the running stage."""

    due: tuple[NodeState, ...]
    """In order. Worker nodes come first, because a failure on a master also cuts off admission webhooks."""
    unready: tuple[str, ...]
    """The names of the Nodes that must be healed first."""
    paused: tuple[str, ...]

    @property
    def count(self) -> int:
        return len(self.due) + len(self.unready) + len(self.paused)


def find_turns(plane: ControlPlane, change: Change) -> Turns:
    """Return the Nodes that the stage must still handle.

    Nobody repairs a broken Node that is held or not managed by wdrip, so the stage does not wait for it.
    """
    machines = [item for item in plane.observation.machines if not plane.is_held(item.instance_id)]
    roles = {machine.node_name: machine.role for machine in machines}
    left = [
        node
        for node in plane.nodes.values()
        if node.proxy_turn != change.position
        and node.deleted is None
        and (node.is_ready or node.name in roles)
        # A rollback concerns only the Nodes whose turn has begun.
        and (node.proxy_turn or not change.reverts_proxy)
    ]

    def order(node: NodeState) -> tuple[bool, bool, str]:
        # A turn that was interrupted is completed before another one begins.
        is_interrupted = node.proxy_turn == names.PROXY_TURN_BEGUN
        return not is_interrupted, roles.get(node.name) == names.ROLE_MASTER, node.name

    left.sort(key=order)
    return Turns(
        due=tuple(node for node in left if node.is_ready and not node.paused),
        unready=tuple(node.name for node in left if not node.is_ready and not node.paused),
        paused=tuple(node.name for node in left if node.paused),
    )


def count_turns_left(plane: ControlPlane) -> int:
    """Count the Nodes' turns in the rest of the running change, as a measure of its progress."""
    change = plane.record.change if plane.record else None
    if change is None or change.stage is None:
        return 0
    later = sum(stage.kind.changes_proxy for stage in change.remaining[1:])
    current = find_turns(plane, change).count if change.stage.kind.changes_proxy else 0
    return current + later * len(plane.nodes)
