"""The phases of a pool's machines."""

from dataclasses import dataclass
from datetime import datetime, timedelta

from wdrip.models.observation.cluster import Discovery, MachineState, NodeState
from wdrip.models.reconcile.attempt import Attempt, Outcome, pool_group
from wdrip.models.reconcile.machine import MachinePhase, StepEnd
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.known_machines import JOIN_DEADLINE

REFUSAL_TTL = timedelta(hours=6)
"""How long a refusal explains later join failures of the same machine. After that it is replaced."""

MAX_HELD = 3
"""How many of a pool's held machines get a replacement, besides those whose Node a user has deleted."""

_RESUME_WITHIN = timedelta(hours=1)
"""How long after its deadline an interrupted join is still resumed."""
_REGISTRATION_TIME = timedelta(minutes=1)
"""A Ready condition that last changed this soon after the Node's creation is still the initial one."""


@dataclass(frozen=True)
class PoolMachines:
    """The machines of a pool, by `MachinePhase`."""

    ready: tuple[MachineState, ...] = ()
    joining: tuple[MachineState, ...] = ()
    unhealthy: tuple[MachineState, ...] = ()
    failed: tuple[MachineState, ...] = ()
    refused: tuple[MachineState, ...] = ()
    held: tuple[MachineState, ...] = ()

    @property
    def active(self) -> tuple[MachineState, ...]:
        """The machines that count towards the desired size."""
        return (*self.ready, *self.joining, *self.unhealthy, *self.refused)

    @property
    def confirmed(self) -> tuple[MachineState, ...]:
        """The active machines that certainly exist. Only these count when deciding to remove a machine."""
        return tuple(machine for machine in self.active if machine.is_confirmed)

    @property
    def all(self) -> tuple[MachineState, ...]:
        """Every machine that is billed."""
        return (*self.active, *self.failed, *self.held)


def classify_machines(plane: ControlPlane, pool: str) -> PoolMachines:
    """Group the machines by phase. Requires an observation whose Nodes could be read."""
    by_phase: dict[str, list[MachineState]] = {}
    phases = find_phases(plane, pool)
    for machine in plane.machines_by_pool.get(pool, ()):
        by_phase.setdefault(phases[machine.instance_id].lower(), []).append(machine)
    return PoolMachines(**{phase: tuple(machines) for phase, machines in by_phase.items()})


def find_phases(plane: ControlPlane, pool: str) -> dict[str, MachinePhase]:
    """Return the phase of each of the pool's machines, from its record and the observation."""
    machines = {machine.instance_id: machine for machine in plane.machines_by_pool.get(pool, ())}
    # Only MAX_HELD broken machines get a replacement, and others count as usual. A user who deletes a Node
    # asks for one, so that has no limit.
    held = [instance_id for instance_id in plane.memory.held if instance_id in machines]
    deleted = [instance_id for instance_id in held if plane.was_node_deleted(machines[instance_id])]
    held = deleted + [instance_id for instance_id in held if instance_id not in deleted][:MAX_HELD]
    return {id_: MachinePhase.HELD if id_ in held else _classify(plane, one) for id_, one in machines.items()}


def find_replacements(plane: ControlPlane, machines: PoolMachines) -> dict[str, MachineState]:
    """Map the instance id of each machine that is being replaced to its surge machine."""
    active = {machine.instance_id: machine for machine in machines.confirmed}
    steps = ((plane.memory.machine(instance_id).steps, machine) for instance_id, machine in active.items())
    pairs = [(one.replaces, machine) for one, machine in steps if one.replaces in active]
    return dict(sorted(pairs, key=lambda pair: (pair[1].created, pair[1].instance_id)))


def find_refused_join(plane: ControlPlane, machine: MachineState) -> Attempt | None:
    """Return the refused join that explains why the machine has never become Ready, if any.

    A later join may fail on a side effect, such as a Node without a pod CIDR. The refusal still counts then,
    until another machine of the pool has joined or `REFUSAL_TTL` has passed.
    """
    steps = plane.memory.machine(machine.instance_id).steps
    launch, refused = steps.launch, steps.refusal
    if launch is None or refused is None or not _was_never_ready(plane, machine, launch):
        return None
    if launch.refused:
        return refused
    launches = (
        known.steps.launch for known in plane.memory.machines.values() if known.node_pool == machine.node_pool
    )
    another_has_joined = any(one and not one.failed and one.started > refused.started for one in launches)
    return None if another_has_joined or plane.at >= refused.finished + REFUSAL_TTL else refused


def has_failed_rollout(plane: ControlPlane, machine: MachineState) -> bool:
    """True if a rollout's launch of the machine failed. Its Node may be Ready all the same."""
    last = plane.memory.machine(machine.instance_id).steps.launch
    if last is None or not last.rollout or not last.failed:
        return False
    # A failed machine is deleted, so spare one that lacks its tags, is paused, or was rejected by a policy.
    return machine.is_confirmed and not plane.is_paused(machine.instance_id) and not last.refused


def has_failed_setup(plane: ControlPlane, machine: MachineState) -> bool:
    """True if the set-up failed in the machine's last join. Its Node may be Ready all the same."""
    steps = plane.memory.machine(machine.instance_id).steps
    last = max(filter(None, (steps.launch, steps.join)), key=lambda end: end.finished, default=None)
    return bool(last and last.in_setup) and machine.is_confirmed and not plane.is_paused(machine.instance_id)


def has_passed_launch(plane: ControlPlane, machine: MachineState) -> bool:
    """False for a machine that counts as ready only because it lacks the tags that allow its deletion."""
    if machine.is_confirmed:
        return True
    return (
        _classify_ready(plane, machine.model_copy(update={"discovery": Discovery.LISTED}))
        is MachinePhase.READY
    )


def join_deadline(plane: ControlPlane, machine: MachineState) -> datetime:
    return machine.created + JOIN_DEADLINE + plane.config.node_setup.extra_time


def measure_setup_time(plane: ControlPlane, pool: str) -> timedelta:
    """Return the duration of the pool's slowest recent join, up to the time limit of the set-up.

    A Node is Ready before its `postKubeadmCommands` end, so its GPUs and taints may be this much later.
    """
    successful_join = pool_group(pool), StepKind.GROW_POOLS, Outcome.DONE
    durations = [
        attempt.finished - attempt.started
        for attempt in plane.memory.attempts
        if (attempt.group, attempt.step, attempt.outcome) == successful_join
    ]
    return min(max([timedelta(), *durations]), plane.config.node_setup.extra_time)


def _may_lack_setup(plane: ControlPlane, machine: MachineState) -> bool:
    """True if the machine's join was interrupted, perhaps before its `postKubeadmCommands`."""
    if not plane.config.node_setup.extra_time or _is_overdue(plane, machine):
        return False
    is_interrupted = not has_launch_ended(plane, machine)
    return is_interrupted and machine.is_confirmed and not plane.is_paused(machine.instance_id)


def has_launch_ended(plane: ControlPlane, machine: MachineState) -> bool:
    """False if the step that launched the machine still runs, was interrupted, or is long ago."""
    return plane.memory.machine(machine.instance_id).steps.launch is not None


def _is_overdue(plane: ControlPlane, machine: MachineState) -> bool:
    """True after the join's deadline, unless recent work on the masters has kept it from being resumed."""
    deadline = join_deadline(plane, machine)
    if plane.at < deadline:
        return False
    if plane.at >= deadline + _RESUME_WITHIN or has_launch_ended(plane, machine):
        return True
    worked = plane.memory.masters_worked
    return worked is None or worked <= max(machine.created, plane.at - JOIN_DEADLINE)


def _classify_ready(plane: ControlPlane, machine: MachineState) -> MachinePhase:
    if has_failed_rollout(plane, machine) or has_failed_setup(plane, machine):
        return MachinePhase.FAILED
    return MachinePhase.JOINING if _may_lack_setup(plane, machine) else MachinePhase.READY


def _was_never_ready(plane: ControlPlane, machine: MachineState, join: StepEnd) -> bool:
    """True if the machine has no Node yet, or a Node that has not been Ready since it registered."""
    node = plane.nodes.get(machine.node_name)
    if node is None:
        return not plane.memory.machine(machine.instance_id).joined
    if node.is_ready or node.deleted is not None:
        return False
    # The kubelet registers a Node once it is no longer refused, which may be long after the join failed.
    registered = node.created + _REGISTRATION_TIME if node.created else join.finished
    return node.ready_changed is None or node.ready_changed <= max(join.finished, registered)


def _classify(plane: ControlPlane, machine: MachineState) -> MachinePhase:
    node = plane.nodes.get(machine.node_name)
    if node is not None and node.is_ready and node.deleted is None:
        return _classify_ready(plane, machine)
    if not machine.is_confirmed or (node is not None and node.deleted is not None):
        # The machine still counts as existing. If its Node is terminating, the replacement waits for that.
        return MachinePhase.UNHEALTHY
    if plane.is_paused(machine.instance_id):
        return MachinePhase.UNHEALTHY
    return (
        MachinePhase.REFUSED
        if find_refused_join(plane, machine)
        else _classify_not_ready(plane, machine, node)
    )


def _classify_not_ready(plane: ControlPlane, machine: MachineState, node: NodeState | None) -> MachinePhase:
    launch = plane.memory.machine(machine.instance_id).steps.launch
    launch_failed = launch is not None and launch.failed
    overdue = _is_overdue(plane, machine)
    if node is None:
        if plane.memory.machine(machine.instance_id).joined:
            return MachinePhase.UNHEALTHY
        return MachinePhase.FAILED if launch_failed or overdue else MachinePhase.JOINING
    if launch is None:
        return MachinePhase.UNHEALTHY if overdue else MachinePhase.JOINING
    # If the Node's Ready condition changed after the launch, the launch's outcome is out of date.
    unchanged = node.ready_changed is None or node.ready_changed <= launch.finished
    return MachinePhase.FAILED if launch_failed and unchanged else MachinePhase.UNHEALTHY
