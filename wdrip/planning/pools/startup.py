"""Nodes that come with a taint that the pool's spec does not have.

A cloud controller manager or a network plugin taints new Nodes until it has set them up. A young Node with
such a taint counts as coming. If the taint is still there after `STARTUP_DEADLINE`, further machines would
most likely keep it too: the pool buys none for pods that do not tolerate it. A Node that an operator cordons
from the start is treated alike.

A taint that a user puts on a working Node is no such sign. To tell them apart, the creation time of the
newest Node that was seen open to pods is remembered (`PoolObservation.opened`).
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from wdrip.models.api.node_pool import Taint
from wdrip.models.observation.workload import NodeCapacity, NodeTaint, PodState
from wdrip.planning.pools.scheduling import CORDON, UNBEARABLE, tolerates

STARTUP_DEADLINE = timedelta(minutes=10)
"""From the creation of a Node until its start-up taints are gone."""


@dataclass(frozen=True)
class StuckNode:
    """A Node that has never been open to pods."""

    name: str
    taints: tuple[NodeTaint, ...]

    def why_not(self, pod: PodState) -> str:
        """Why a machine like it would not help the pod; empty if the pod tolerates its taints."""
        for taint in self.taints:
            if not any(tolerates(toleration, taint) for toleration in pod.tolerations):
                return (
                    f"new Node {self.name} still has the taint {taint.key}; repair the controller that "
                    "should remove it, or add it to spec.taints"
                )
        return ""


def last_opened(
    nodes: Iterable[NodeCapacity], own: Sequence[Taint], before: datetime | None, now: datetime
) -> datetime:
    """The next value of `PoolObservation.opened`. nodes: the pool's. own: the taints of its spec.

    before: None if nothing is remembered; then only young Nodes are suspected.
    """
    created = [node.created for node in nodes if node.created and node.ready and not _foreign(node, own)]
    return max([min(before, now) if before else now - STARTUP_DEADLINE, *created])


def is_starting(node: NodeCapacity, own: Sequence[Taint], opened: datetime | None, now: datetime) -> bool:
    """True if the Node is young and waits for a taint to be removed."""
    if not node.ready or node.created is None or now >= node.created + STARTUP_DEADLINE:
        return False
    if opened is not None and node.created <= opened:
        # It may be slower than a newer Node, but a cordon is more likely a user's.
        return not node.unschedulable and bool(_foreign(node, own))
    return bool(_foreign(node, own))


def find_stuck_node(
    nodes: Iterable[NodeCapacity], own: Sequence[Taint], opened: datetime | None, now: datetime
) -> StuckNode | None:
    """The newest Node whose start-up taint is overdue, unless a newer Node has been open to pods."""
    overdue = [
        (node.created, node.name, taints)
        for node in nodes
        if node.ready
        and node.created is not None
        and opened is not None
        and opened < node.created <= now - STARTUP_DEADLINE
        and (taints := _foreign(node, own))
    ]
    newest = max(overdue, key=lambda found: found[:2], default=None)
    return None if newest is None else StuckNode(newest[1], newest[2])


def _foreign(node: NodeCapacity, own: Sequence[Taint]) -> tuple[NodeTaint, ...]:
    declared = {(taint.key, taint.effect) for taint in own}
    taints = dict.fromkeys((*node.taints, *([CORDON] if node.unschedulable else [])))
    return tuple(
        taint for taint in taints if taint.effect in UNBEARABLE and (taint.key, taint.effect) not in declared
    )
