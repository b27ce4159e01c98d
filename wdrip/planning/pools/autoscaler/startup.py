"""Startup taints: taints of new Nodes that are not in the pool's spec.

A cloud controller manager or a network plugin taints new Nodes until it has set them up. A young Node with
such a taint counts as starting. If the taint is still there after `STARTUP_DEADLINE`, it would most likely
stay on further Nodes too, so the pool adds none for pods that do not tolerate it. The same applies to a Node
that a controller cordons from the start.

A taint that a user puts on a working Node does not count. `PoolObservation.newest_schedulable` tells the two
cases apart.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from wdrip.models.api.node_pool import Taint
from wdrip.models.observation.workload import NodeCapacity, NodeTaint, PodState
from wdrip.planning.workloads.scheduling import BLOCKING_EFFECTS, CORDON, tolerates

STARTUP_DEADLINE = timedelta(minutes=10)
"""The time from the creation of a Node until its startup taints must be gone."""


@dataclass(frozen=True)
class StuckNode:
    """A Node that has never been schedulable."""

    name: str
    taints: tuple[NodeTaint, ...]

    def why_not(self, pod: PodState) -> str:
        """Return why another such Node would not help the pod; empty if the pod tolerates the taints."""
        for taint in self.taints:
            if not any(tolerates(toleration, taint) for toleration in pod.tolerations):
                return (
                    f"new Node {self.name} still has the taint {taint.key}; repair the controller that "
                    "should remove it, or add the taint to spec.taints"
                )
        return ""


def find_newest_schedulable(
    nodes: Iterable[NodeCapacity], declared: Sequence[Taint], previous: datetime | None, now: datetime
) -> datetime:
    """Return the creation time of the pool's newest Node that has ever been schedulable.

    Only Nodes created after that time can count as stuck with a startup taint.

    declared: the taints in the pool's spec, which do not make a Node unschedulable in this sense.
    previous: the last result, which remembers Nodes that have been tainted since. On the first call, all
        Nodes older than STARTUP_DEADLINE are assumed to have been schedulable.
    """
    created = [
        node.created for node in nodes if node.created and node.ready and not _extra_taints(node, declared)
    ]
    lower_bound = min(previous, now) if previous else now - STARTUP_DEADLINE
    return max([lower_bound, *created])


def is_starting(
    node: NodeCapacity, declared: Sequence[Taint], newest_schedulable: datetime | None, now: datetime
) -> bool:
    """True if a new Node is Ready, but still has a taint that is not `declared` in its pool's spec."""
    if not node.ready or node.created is None or now >= node.created + STARTUP_DEADLINE:
        return False
    if newest_schedulable is not None and node.created <= newest_schedulable and node.unschedulable:
        # This Node or a newer one has been schedulable, so the cordon is most likely a user's.
        return False
    return bool(_extra_taints(node, declared))


def find_stuck_node(
    nodes: Iterable[NodeCapacity],
    declared: Sequence[Taint],
    newest_schedulable: datetime | None,
    now: datetime,
) -> StuckNode | None:
    """Return the newest Node whose startup taint is overdue, unless a newer Node has been schedulable."""
    if newest_schedulable is None:
        return None
    overdue = {}
    for node in nodes:
        is_past_deadline = node.created and newest_schedulable < node.created <= now - STARTUP_DEADLINE
        if node.ready and is_past_deadline and (taints := _extra_taints(node, declared)):
            overdue[node.created, node.name] = StuckNode(node.name, taints)
    return overdue[max(overdue)] if overdue else None


def _extra_taints(node: NodeCapacity, declared: Sequence[Taint]) -> tuple[NodeTaint, ...]:
    """Return the Node's blocking taints that are not in the pool's spec. A cordon counts as a taint."""
    known = {(taint.key, taint.effect) for taint in declared}
    taints = dict.fromkeys((*node.taints, *([CORDON] if node.unschedulable else [])))
    return tuple(
        taint
        for taint in taints
        if taint.effect in BLOCKING_EFFECTS and (taint.key, taint.effect) not in known
    )
