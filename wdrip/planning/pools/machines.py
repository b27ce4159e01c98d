"""The machines of a pool, by state."""

from dataclasses import dataclass
from datetime import timedelta

from wdrip.models.observation.cluster import MachineState, NodeState
from wdrip.models.observation.refusal import find_refusal
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Attempt, Outcome
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.control_plane import ControlPlane
from wdrip.planning.healing.symptoms import JOIN_DEADLINE

REFUSAL_COUNTS = timedelta(hours=6)
"""How long a refusal explains later failures of the same machine's join; then the machine is replaced."""

_REGISTRATION = timedelta(minutes=1)
"""A Ready condition that last changed this soon after the Node's creation is still its first."""


@dataclass(frozen=True)
class PoolMachines:
    """The machines of one pool, by state."""

    ready: tuple[MachineState, ...] = ()
    joining: tuple[MachineState, ...] = ()
    """Starting: they have no Ready Node yet."""
    unhealthy: tuple[MachineState, ...] = ()
    """They were Ready or have a Node, and are not Ready now: healing handles them."""
    failed: tuple[MachineState, ...] = ()
    """They did not become Ready in time, or reported a failure."""
    refused: tuple[MachineState, ...] = ()
    """A webhook or policy refused their join. They stay, since new ones would be refused as well."""

    @property
    def there(self) -> tuple[MachineState, ...]:
        """Those that count towards the desired number."""
        return (*self.ready, *self.joining, *self.unhealthy, *self.refused)

    @property
    def certain(self) -> tuple[MachineState, ...]:
        """Those of them that are known to exist: none is removed because there is one that may be gone."""
        return tuple(each for each in self.there if each.is_confirmed)

    @property
    def all(self) -> tuple[MachineState, ...]:
        """Every machine that costs money."""
        return (*self.there, *self.failed)


def pool_machines(plane: ControlPlane, pool: str) -> PoolMachines:
    """The pool's machines. The observation must have Nodes."""
    found: dict[str, list[MachineState]] = {}
    for machine in plane.machines_by_pool.get(pool, ()):
        found.setdefault(_state(plane, machine), []).append(machine)
    return PoolMachines(**{state: tuple(machines) for state, machines in found.items()})


def refused_join(plane: ControlPlane, machine: MachineState) -> Attempt | None:
    """The refusal because of which the machine has not become Ready; None if there is none.

    A later join may fail on a consequence, such as a Node that got no pod CIDR. The refusal still counts
    then, until another machine of the pool has joined or it is too old.
    """
    joins = plane.memory.tried(machine.instance_id, (StepKind.GROW_POOLS,))
    if not joins or joins[-1].outcome is Outcome.DONE or not _never_ready(plane, machine, joins[-1]):
        return None
    refused = next((join for join in reversed(joins) if find_refusal(join.detail)), None)
    if refused is None or refused is joins[-1]:
        return refused
    ended = plane.at >= refused.finished + REFUSAL_COUNTS or any(
        (other.group, other.step, other.outcome) == (refused.group, StepKind.GROW_POOLS, Outcome.DONE)
        and other.started > refused.started
        for other in plane.memory.attempts
    )
    return None if ended else refused


def _never_ready(plane: ControlPlane, machine: MachineState, join: Attempt) -> bool:
    """A kubelet registers by itself when the refusal ends, but the rest of the join is still missing."""
    node = plane.nodes.get(machine.node_name)
    if node is None:
        return machine.instance_id not in plane.memory.joined
    if node.is_ready or node.deleted is not None:
        return False
    registered = node.created + _REGISTRATION if node.created else join.finished
    return node.ready_changed is None or node.ready_changed <= max(join.finished, registered)


def _state(plane: ControlPlane, machine: MachineState) -> str:
    node = plane.nodes.get(machine.node_name)
    if node is not None and node.ready is Health.HEALTHY and node.deleted is None:
        return "ready"
    if not machine.is_confirmed or (node is not None and node.deleted is not None):
        # It counts as existing, but is not judged here. One whose Node is terminating is replaced after that.
        return "unhealthy"
    return "refused" if refused_join(plane, machine) else _not_ready(plane, machine, node)


def _not_ready(plane: ControlPlane, machine: MachineState, node: NodeState | None) -> str:
    growth = plane.memory.last(machine.instance_id, StepKind.GROW_POOLS)
    launched_badly = growth is not None and growth.outcome is Outcome.FAILED
    overdue = plane.at >= machine.created + JOIN_DEADLINE
    if node is None:
        if machine.instance_id in plane.memory.joined:
            return "unhealthy"
        return "failed" if launched_badly or overdue else "joining"
    if growth is None:
        return "unhealthy" if overdue else "joining"
    # Once its Ready condition has changed after the launch, the launch no longer describes its state.
    unchanged = node.ready_changed is None or node.ready_changed <= growth.finished
    return "failed" if launched_badly and unchanged else "unhealthy"
