"""The machines of a pool, classified by state."""

from dataclasses import dataclass
from datetime import datetime, timedelta

from wdrip.models.observation.cluster import Discovery, MachineState, NodeState
from wdrip.models.reconcile.memory import MASTERS, Attempt, Outcome, pool_group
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
    ready: tuple[MachineState, ...] = ()
    joining: tuple[MachineState, ...] = ()
    """Starting: they have no Ready Node yet."""
    unhealthy: tuple[MachineState, ...] = ()
    """They were Ready or have a Node, and are not Ready now. Healing handles them."""
    failed: tuple[MachineState, ...] = ()
    """They did not become Ready in time, reported a failure, or failed a rollout's check of Services."""
    refused: tuple[MachineState, ...] = ()
    """A webhook or policy refused their join. They are not replaced: new ones would be refused too."""
    held: tuple[MachineState, ...] = ()
    """They are broken, and stay because of their local volumes. Other machines take their place."""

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
    """Group the machines by state. Requires an observation whose Nodes could be read."""
    by_state: dict[str, list[MachineState]] = {}
    machines = {machine.instance_id: machine for machine in plane.machines_by_pool.get(pool, ())}
    # Only MAX_HELD broken machines get a replacement, and others count as usual. A user who deletes a Node
    # asks for one, so that has no limit.
    held = [instance_id for instance_id in plane.memory.held if instance_id in machines]
    deleted = [instance_id for instance_id in held if plane.was_node_deleted(machines[instance_id])]
    held = deleted + [instance_id for instance_id in held if instance_id not in deleted][:MAX_HELD]
    for instance_id, machine in machines.items():
        by_state.setdefault("held" if instance_id in held else _classify(plane, machine), []).append(machine)
    return PoolMachines(**{state: tuple(machines) for state, machines in by_state.items()})


def find_replacements(plane: ControlPlane, machines: PoolMachines) -> dict[str, MachineState]:
    """Map the instance id of each machine that is being replaced to its surge machine."""
    active = {machine.instance_id: machine for machine in machines.confirmed}
    return {
        attempt.replaces: active[attempt.subject]
        for attempt in plane.memory.attempts
        if attempt.replaces in active and attempt.subject in active
    }


def find_refused_join(plane: ControlPlane, machine: MachineState) -> Attempt | None:
    """Return the refused join that explains why the machine has never become Ready, if any.

    A later join may fail on a side effect, such as a Node without a pod CIDR. The refusal still counts then,
    until another machine of the pool has joined or `REFUSAL_TTL` has passed. It does not explain why a
    machine takes no commands: such a machine could never show that the refusal has ended.
    """
    joins = plane.memory.tried(machine.instance_id, (StepKind.GROW_POOLS,))
    if not joins or joins[-1].outcome is Outcome.DONE or not _was_never_ready(plane, machine, joins[-1]):
        return None
    refused = next((join for join in reversed(joins) if join.refusal), None)
    if refused is None or refused is joins[-1]:
        return refused
    if joins[-1].cause.unresponsive:
        return None
    another_has_joined = any(
        (other.group, other.step, other.outcome) == (refused.group, StepKind.GROW_POOLS, Outcome.DONE)
        and other.started > refused.started
        for other in plane.memory.attempts
    )
    return None if another_has_joined or plane.at >= refused.finished + REFUSAL_TTL else refused


def has_failed_rollout(plane: ControlPlane, machine: MachineState) -> bool:
    """True if a rollout's launch of the machine failed. Its Node may be Ready all the same."""
    last = plane.memory.last(machine.instance_id, StepKind.GROW_POOLS)
    if last is None or not last.rollout or last.outcome is Outcome.DONE:
        return False
    # A failed machine is deleted, so spare one that lacks its tags, is paused, or was rejected by a policy.
    return machine.is_confirmed and not plane.is_paused(machine.instance_id) and not last.refusal


def find_failed_setup(plane: ControlPlane, machine: MachineState) -> Attempt | None:
    """Return the machine's last join if its set-up failed. Its Node may be Ready all the same."""
    last = plane.memory.last(machine.instance_id, StepKind.GROW_POOLS, StepKind.JOIN_WORKER)
    if last is None or not last.cause.setup:
        return None
    return last if machine.is_confirmed and not plane.is_paused(machine.instance_id) else None


def has_passed_launch(plane: ControlPlane, machine: MachineState) -> bool:
    """False for a machine that counts as ready only because it lacks the tags that allow its deletion."""
    if machine.is_confirmed:
        return True
    return _classify_ready(plane, machine.model_copy(update={"discovery": Discovery.LISTED})) == "ready"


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
    is_interrupted = not _has_join_ended(plane, machine)
    return is_interrupted and machine.is_confirmed and not plane.is_paused(machine.instance_id)


def _has_join_ended(plane: ControlPlane, machine: MachineState) -> bool:
    # An interrupted join records no attempt. A large pool does not keep an attempt for each machine either,
    # so any later GrowPools step of the pool counts too: it has resumed this join.
    return any(
        attempt.subject == machine.instance_id
        or (attempt.group == pool_group(machine.node_pool) and attempt.started > machine.created)
        for attempt in reversed(plane.memory.attempts)
        if attempt.step is StepKind.GROW_POOLS
    )


def _is_overdue(plane: ControlPlane, machine: MachineState) -> bool:
    """True after the join's deadline, unless recent work on the masters has kept it from being resumed."""
    deadline = join_deadline(plane, machine)
    if plane.at < deadline:
        return False
    if plane.at >= deadline + _RESUME_WITHIN or _has_join_ended(plane, machine):
        return True
    since = max(machine.created, plane.at - JOIN_DEADLINE)
    # The steps that replace a lost master have no group.
    others = (attempt for attempt in plane.memory.attempts if attempt.subject != machine.instance_id)
    return not any(attempt.group in (MASTERS, "") and attempt.finished > since for attempt in others)


def _classify_ready(plane: ControlPlane, machine: MachineState) -> str:
    if has_failed_rollout(plane, machine) or find_failed_setup(plane, machine):
        return "failed"
    return "joining" if _may_lack_setup(plane, machine) else "ready"


def _was_never_ready(plane: ControlPlane, machine: MachineState, join: Attempt) -> bool:
    """True if the machine has no Node yet, or a Node that has not been Ready since it registered."""
    node = plane.nodes.get(machine.node_name)
    if node is None:
        return machine.instance_id not in plane.memory.joined
    if node.is_ready or node.deleted is not None:
        return False
    # The kubelet registers a Node once it is no longer refused, which may be long after the join failed.
    registered = node.created + _REGISTRATION_TIME if node.created else join.finished
    return node.ready_changed is None or node.ready_changed <= max(join.finished, registered)


def _classify(plane: ControlPlane, machine: MachineState) -> str:
    """Return the name of the field of `PoolMachines` in which the machine belongs."""
    node = plane.nodes.get(machine.node_name)
    if node is not None and node.is_ready and node.deleted is None:
        return _classify_ready(plane, machine)
    if not machine.is_confirmed or (node is not None and node.deleted is not None):
        # The machine still counts as existing. If its Node is terminating, the replacement waits for that.
        return "unhealthy"
    if plane.is_paused(machine.instance_id):
        return "unhealthy"
    return "refused" if find_refused_join(plane, machine) else _classify_not_ready(plane, machine, node)


def _classify_not_ready(plane: ControlPlane, machine: MachineState, node: NodeState | None) -> str:
    """Return `joining`, `failed` (the launch did not succeed) or `unhealthy` (left to healing)."""
    launch = plane.memory.last(machine.instance_id, StepKind.GROW_POOLS)
    launch_failed = launch is not None and launch.outcome is Outcome.FAILED
    overdue = _is_overdue(plane, machine)
    if node is None:
        if machine.instance_id in plane.memory.joined:
            return "unhealthy"
        return "failed" if launch_failed or overdue else "joining"
    if launch is None:
        return "unhealthy" if overdue else "joining"
    # If the Node's Ready condition changed after the launch, the launch's outcome is out of date.
    unchanged = node.ready_changed is None or node.ready_changed <= launch.finished
    return "failed" if launch_failed and unchanged else "unhealthy"
