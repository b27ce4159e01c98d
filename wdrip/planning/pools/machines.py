"""The machines of a pool, by state."""

from dataclasses import dataclass

from wdrip.models.members import Health
from wdrip.models.memory import Attempt, Outcome
from wdrip.models.observation import MachineState
from wdrip.models.refusal import find_refusal
from wdrip.models.step_kind import StepKind
from wdrip.planning.control_plane import ControlPlane
from wdrip.planning.symptoms import JOIN_DEADLINE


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
        return tuple(each for each in self.there if each.sure)

    @property
    def all(self) -> tuple[MachineState, ...]:
        """Every machine that costs money."""
        return (*self.there, *self.failed)


def pool_machines(plane: ControlPlane, pool: str) -> PoolMachines:
    """The pool's machines. The observation must have Nodes."""
    found: dict[str, list[MachineState]] = {}
    for machine in plane.machines_of.get(pool, ()):
        found.setdefault(_state(plane, machine), []).append(machine)
    return PoolMachines(**{state: tuple(machines) for state, machines in found.items()})


def _state(plane: ControlPlane, machine: MachineState) -> str:
    node = plane.nodes.get(machine.node_name)
    if node is not None and node.ready is Health.HEALTHY and node.deleted is None:
        return "ready"
    if not machine.sure or (node is not None and node.deleted is not None):
        # It counts as existing, but is not judged here. Healing replaces one whose Node is terminating.
        return "unhealthy"
    growth = plane.memory.last(machine.instance_id, StepKind.GROW_POOLS)
    overdue = plane.at >= machine.created + JOIN_DEADLINE
    if node is None:
        return "unhealthy" if machine.instance_id in plane.memory.joined else _unregistered(growth, overdue)
    if growth is None:
        return "unhealthy" if overdue else "joining"
    # Once its Ready condition has changed after the launch, the launch no longer describes its state.
    unchanged = node.ready_changed is None or node.ready_changed <= growth.finished
    if growth.outcome is Outcome.DONE or not unchanged:
        return "unhealthy"
    return "refused" if find_refusal(growth.detail) else "failed"


def _unregistered(growth: Attempt | None, overdue: bool) -> str:
    if growth is not None and growth.outcome is Outcome.FAILED:
        return "refused" if find_refusal(growth.detail) else "failed"
    return "failed" if overdue else "joining"
