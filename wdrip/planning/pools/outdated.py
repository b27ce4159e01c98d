"""Which machines of a pool are outdated, which of them a rollout replaces, and when it gives up.

A pool replaces the machines that an edit has outdated (`baseline.py`), and in an upgrade those with another
version. A rollout has no state of its own: it is derived from tags and attempts.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import TypeVar

from wdrip.errors import InvalidInput
from wdrip.models.api.node_pool import MAX_TAGS_BESIDE_SPEC, NodePoolSpec
from wdrip.models.api.stored_objects import StoredObject
from wdrip.models.base.text import abbreviate_list
from wdrip.models.change_state.change import ChangePhase, ChangeStage, StageKind
from wdrip.models.change_state.findings import Finding
from wdrip.models.cluster.digests import DesiredSpecs
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import MachineState, NodePoolState
from wdrip.models.reconcile.attempt import Attempt, Outcome, pool_group
from wdrip.models.reconcile.machine import KnownMachine
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.pool_memory import PoolMemory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.pools.baseline import is_enforced, list_missed
from wdrip.planning.pools.machines import classify_machines, find_replacements

MAX_FAILED_BATCHES = 2
"""A rollout stops after this many consecutive batches of failed machines. One may be due to a faulty host."""

MAX_EMPTY_BATCHES = 10
"""The limit for launches that create no machine, e.g. for lack of stock. It is reached after 15 minutes."""

MAX_FAILED_REMOVALS = 3
"""A rollout gives up on a machine whose drain or deletion has failed this often."""

MAX_UNMOVABLE = 3
"""A rollout stops once this many machines have pods that cannot move. Each has cost a surge machine."""

_Machine = TypeVar("_Machine", MachineState, KnownMachine)


@dataclass(frozen=True)
class Rollout:
    """The replacement of one pool's outdated machines."""

    due: tuple[MachineState, ...] = ()
    """The machines that must be replaced."""
    replaceable: tuple[MachineState, ...] = ()
    """The due machines that are not paused, held or out of retries, in the order of their replacement."""
    lacks_last: bool = False
    """True if the rollout has removed the last outdated machine, and its replacement is not Ready yet."""
    failure: str = ""
    """Why the rollout has stopped."""
    launch_failed: bool = False
    """True if any machine of the pool's last launch failed."""
    held: tuple[MachineState, ...] = ()
    """The due machines that stay because of their local volumes or subscriptions."""
    cannot_launch: bool = False
    """True if it has stopped because its launches failed."""
    kept: frozenset[str] = frozenset()
    """Instance ids of the outdated machines that are not due. None of them can be a surge machine."""

    @property
    def is_active(self) -> bool:
        return bool(self.replaceable or self.lacks_last) and not self.failure


def select_outdated(
    machines: Iterable[_Machine], spec: NodePoolSpec, pool_memory: PoolMemory, specs: DesiredSpecs | None
) -> list[_Machine]:
    """Return the machines whose spec is outdated. If `specs` is None, compare only the pool's fields."""
    return [machine for machine in machines if list_missed(machine, spec, pool_memory, specs)]


def is_outdated_by_edit(
    machine: MachineState, spec: NodePoolSpec, pool_memory: PoolMemory, specs: DesiredSpecs | None
) -> bool:
    missed = list_missed(machine, spec, pool_memory, specs)
    return any(is_enforced(requirement, spec, pool_memory.baseline) for requirement in missed)


def waits_for_expiry(machine: MachineState, spec: NodePoolSpec) -> bool:
    """True if a rollout leaves the machine out until its subscription ends.

    That can take years. Only a user who has set a `strategy` is asked to act, and has changes wait for it.
    """
    return spec.strategy is None and machine.subscribed_until is not None


def is_upgrade_stage(stage: ChangeStage | None) -> bool:
    """True if the stage sets the worker nodes' package, in an upgrade or a rollback."""
    return stage is not None and stage.kind is StageKind.ROLL_POOLS and stage.template is not None


def select_replaced(
    machines: Iterable[MachineState],
    spec: NodePoolSpec,
    pool_memory: PoolMemory,
    specs: DesiredSpecs | None,
    stage: ChangeStage | None,
) -> list[MachineState]:
    """Return the machines of a pool that are replaced during `stage`, or outside a change if it is None.

    The plan, the preflight checks and the rollout all use this rule. For `specs`, see `select_outdated`.
    """
    if stage is not None and stage.kind is not StageKind.ROLL_POOLS:
        # The control plane is not ready for new worker nodes yet.
        return []
    if spec.size_limit == 0:
        # Its machines get no replacement, so one that is held for its data must not delay a change.
        return []

    def is_replaced(machine: MachineState) -> bool:
        if specs and is_upgrade_stage(stage) and specs.is_behind_version(machine.spec):
            return True
        return is_outdated_by_edit(machine, spec, pool_memory, specs) and not waits_for_expiry(machine, spec)

    return list(filter(is_replaced, machines))


def find_outdated(plane: ControlPlane, pool: NodePoolState) -> list[MachineState]:
    """Return the pool's outdated machines, whether or not they will be replaced."""
    machines = plane.machines_by_pool.get(pool.name, ())
    return select_outdated(machines, pool.spec, _read_memory(plane, pool), plane.specs)


def count_outdated(record: ClusterRecord, memory: Memory, pool: StoredObject) -> int:
    """Count a pool's outdated machines from the bucket's documents; 0 if its spec cannot be parsed."""
    machines = (memory.machines.get(machine.instance_id) for machine in record.machines)
    pool_machines = [machine for machine in machines if machine and machine.node_pool == pool.name]
    try:
        spec = NodePoolSpec.read(pool.spec)
    except InvalidInput:
        return 0
    pool_memory = memory.pool(pool.name)
    return len(select_outdated(pool_machines, spec, pool_memory, DesiredSpecs.of(record)))


def find_rollout(plane: ControlPlane, pool: NodePoolState) -> Rollout:
    """Return the state of the pool's rollout. Requires an observation whose Nodes could be read."""
    due = [machine for machine in find_due(plane, pool) if not plane.is_held(machine.instance_id)]
    awaits_replacements = _lacks_last_machine(plane, pool)
    if not due and not awaits_replacements:
        return Rollout()
    attempts = _list_attempts(plane, pool)
    failed_removals = _group_failed_removals(pool, due, attempts)
    final_failures = [tries[-1] for tries in failed_removals.values() if len(tries) >= MAX_FAILED_REMOVALS]
    held = _select_held(plane, due)
    replaceable = _list_replaceable(plane, due, held, failed_removals)
    failure = str(
        why_no_spec_tag(pool)
        or _why_launches_fail(attempts)
        or _why_machines_fail(attempts)
        or why_stalled(plane, pool)
        or _why_removals_fail(final_failures, replaceable)
    )
    return Rollout(
        due=tuple(due),
        replaceable=replaceable,
        lacks_last=awaits_replacements,
        failure=failure,
        launch_failed=_has_last_launch_failed(attempts),
        held=held,
        cannot_launch=bool(_why_launches_fail(attempts)),
        kept=_find_kept(plane, pool, due),
    )


def _find_kept(plane: ControlPlane, pool: NodePoolState, due: Sequence[MachineState]) -> frozenset[str]:
    replacements = find_replacements(plane, classify_machines(plane, pool.name)).values()
    outdated = frozenset(machine.instance_id for machine in find_outdated(plane, pool))
    return outdated.difference(machine.instance_id for machine in (*due, *replacements))


def _group_failed_removals(
    pool: NodePoolState, machines: Sequence[MachineState], attempts: Sequence[Attempt]
) -> dict[str, list[Attempt]]:
    """Return each machine's failed drains and deletions, by instance id.

    A try that has only found a starting replica does not count, unless new replicas appear again and again.
    """
    grace = MAX_FAILED_REMOVALS * timedelta(seconds=pool.spec.drain.workload_timeout_seconds)
    first_waits: dict[str, datetime] = {}
    failed: dict[str, list[Attempt]] = {machine.instance_id: [] for machine in machines}
    for attempt in filter(is_failed_removal, attempts):
        if attempt.cause.starting:
            since = first_waits.setdefault(attempt.subject, attempt.finished)
            if attempt.finished < since + grace:
                continue
        if attempt.subject in failed:
            failed[attempt.subject].append(attempt)
    return failed


def _select_held(plane: ControlPlane, machines: Sequence[MachineState]) -> tuple[MachineState, ...]:
    """Return the machines that a rollout skips because they have a subscription or local volumes.

    A machine whose volumes cannot be read is not skipped: the rollout waits and keeps its surge machines.
    """
    may_be_held = filter(plane.has_cause_for_hold, machines)
    return tuple(machine for machine in may_be_held if plane.why_held(machine))


def _list_replaceable(
    plane: ControlPlane,
    outdated: Sequence[MachineState],
    held: Sequence[MachineState],
    failed_removals: Mapping[str, Sequence[Attempt]],
) -> tuple[MachineState, ...]:
    """Return the outdated machines that are not paused, held or out of retries, the next to replace first."""

    def order(machine: MachineState) -> tuple[bool, bool, bool, int, datetime, str]:
        """Sort broken and cordoned Nodes first, then those that are easiest to drain, then the oldest."""
        node = plane.nodes.get(machine.node_name)
        ready, cordoned = (node.is_ready, node.unschedulable) if node else (False, False)
        unsafe = plane.node_data(machine).unsafe_to_evict
        failures = len(failed_removals[machine.instance_id])
        return ready, not cordoned, unsafe, failures, machine.created, machine.instance_id

    skipped = {
        *plane.memory.select(lambda known: known.is_paused),
        *(machine.instance_id for machine in held),
    }
    return tuple(
        machine
        for machine in sorted(outdated, key=order)
        if len(failed_removals[machine.instance_id]) < MAX_FAILED_REMOVALS
        and machine.instance_id not in skipped
    )


def why_stalled(plane: ControlPlane, pool: NodePoolState) -> str:
    """Describe the evicted pod that was not Ready in time; empty if there is none since the last retry."""
    stall = _read_memory(plane, pool).stall
    retried_at = _retried_at(plane, pool)
    return stall.message if stall is not None and (retried_at is None or stall.at > retried_at) else ""


def why_no_spec_tag(pool: NodePoolState) -> Finding | None:
    """Return an error if the pool has too many tags for wdrip to add `names.TAG_SPEC`; otherwise None."""
    count = len(pool.spec.infra.tags)
    if count <= MAX_TAGS_BESIDE_SPEC:
        return None
    problem = f"has {count} tags, and ECS has no room for the tag wdrip needs to find outdated machines"
    return Finding(problem, f"remove {count - MAX_TAGS_BESIDE_SPEC}", field="spec.infra.tags")


def find_due(plane: ControlPlane, pool: NodePoolState) -> list[MachineState]:
    """Return the outdated machines that the pool's rollout should replace."""
    record, specs = plane.record, plane.specs
    if record is None or specs is None or pool.deleting:
        return []
    machines = plane.machines_by_pool.get(pool.name, ())
    memory = _read_memory(plane, pool)
    if record.change and record.change.phase is ChangePhase.STOPPED:
        # Only edits of the pool count: the user decides whether to resume the change or to roll it back.
        specs = None
    return select_replaced(machines, pool.spec, memory, specs, record.change.stage if record.change else None)


def _lacks_last_machine(plane: ControlPlane, pool: NodePoolState) -> bool:
    """True if the rollout has removed machines from the pool, and not all replacements have joined yet."""
    # Without a `strategy`, no machine is removed before its replacement is Ready.
    if plane.record is None or pool.spec.strategy is None or pool.deleting:
        return False
    machines = classify_machines(plane, pool.name)
    bounds = pool.spec.autoscaling
    size = min(pool.desired, bounds.max) if bounds else pool.desired
    if len(machines.ready) + len(machines.unhealthy) >= size:
        return False
    attempts = _list_attempts(plane, pool)
    if plane.record.stage_kind is StageKind.ROLL_POOLS:
        return any(attempt.step is StepKind.SHRINK_POOL for attempt in attempts)
    return count_vacated(attempts) > 0


def count_vacated(attempts: Iterable[Attempt]) -> int:
    """Count the machines that a pool's rollouts have removed first, and that no launch has replaced yet."""
    missing = 0
    for attempt in attempts:
        is_launched = attempt.step is StepKind.GROW_POOLS and attempt.outcome is Outcome.DONE
        missing = max(0, missing + attempt.vacated - is_launched)
    return missing


def _retried_at(plane: ControlPlane, pool: NodePoolState) -> datetime | None:
    """Return when the pool's spec was last edited or a change began. Either resets the rollout's failures."""
    change = plane.record.change if plane.record else None
    times = _read_memory(plane, pool).changed, change.started if change else None
    return max(filter(None, times), default=None)


def _list_attempts(plane: ControlPlane, pool: NodePoolState) -> list[Attempt]:
    """Return the pool's attempts since its spec was last edited or a cluster change began."""
    since = _retried_at(plane, pool)
    return [
        attempt
        for attempt in plane.memory.attempts
        if attempt.group == pool_group(pool.name) and (since is None or attempt.finished > since)
    ]


def _has_last_launch_failed(attempts: Sequence[Attempt]) -> bool:
    """True if any launch of the latest batch failed. A batch's launches share their start time."""
    launches = [attempt for attempt in attempts if attempt.step is StepKind.GROW_POOLS]
    # A failed launch for a pending pod's disk says nothing about the other zones.
    launches = [launch for launch in launches if launch.rollout or not launch.only_in]
    last_batch = (launch for launch in launches if launch.started == launches[-1].started)
    return any(launch.outcome is Outcome.FAILED for launch in last_batch)


def _why_launches_fail(attempts: Sequence[Attempt]) -> str:
    """Return why the rollout must stop after repeated launch failures; empty if it may continue."""
    failures = _list_failed_launches(attempts)
    # A lower limit applies to launches that failed after they had created a machine.
    with_machine = [launch for launch in failures if launch.is_about_machine]
    for failed, limit in ((with_machine, MAX_FAILED_BATCHES), (failures, MAX_EMPTY_BATCHES)):
        batch_count = len({launch.started for launch in failed})  # A batch's launches start together.
        if batch_count >= limit:
            return f"{limit} launches failed in a row: {failed[-1].detail or 'no reason was given'}"
    return ""


def _list_failed_launches(attempts: Sequence[Attempt]) -> list[Attempt]:
    """Return the rollout's launches since its last successful one, except those that Kubernetes rejected."""
    # Also count steps that failed as a whole: their attempts have neither a subject nor the rollout flag.
    launches = [
        attempt
        for attempt in attempts
        if attempt.step is StepKind.GROW_POOLS and (attempt.rollout or not attempt.subject)
    ]
    last_success = max(
        (launch.started for launch in launches if launch.outcome is Outcome.DONE), default=None
    )
    return [
        launch
        for launch in launches
        if (last_success is None or launch.started > last_success) and launch.refusal is None
    ]


def _why_machines_fail(attempts: Sequence[Attempt]) -> str:
    """Return why the rollout must stop if healing had to replace too many of its new machines; else empty.

    Such machines passed the check at their launch and failed later, e.g. only under load.
    """
    passed = {attempt.subject for attempt in attempts if attempt.rollout and attempt.outcome is Outcome.DONE}
    replaced = sorted(
        passed.intersection(attempt.subject for attempt in attempts if attempt.step.traits.replaces)
    )
    if len(replaced) < MAX_FAILED_BATCHES:
        return ""
    return f"the new machines {abbreviate_list(replaced)} became unhealthy and had to be replaced"


def _why_removals_fail(final_failures: Sequence[Attempt], replaceable: Sequence[MachineState]) -> str:
    """Return why the rollout must stop after failed removals; empty if it may continue.

    final_failures: the last attempt for each machine that has reached `MAX_FAILED_REMOVALS`.
    """
    if not final_failures:
        return ""
    # Continue with the other machines, unless too many drains have failed on pods that cannot move.
    with_unmovable_pods = sum(attempt.cause.workloads for attempt in final_failures)
    if replaceable and with_unmovable_pods < MAX_UNMOVABLE:
        return ""
    first = final_failures[0]
    detail = f": {first.detail}" if first.detail else ""
    if first.blocked_by:
        # Name the budget first: in the drain's own, longer message, truncation would cut the name off.
        remedy = "change the budget, or see drain.ignoreBudgets and drain.onTimeout"
        detail = f": PodDisruptionBudget {first.blocked_by} allows no eviction; {remedy}"
    return f"{first.subject} could not be removed in {MAX_FAILED_REMOVALS} tries{detail}"


def is_failed_removal(attempt: Attempt) -> bool:
    """True if a drain or deletion failed, except for a rejected cordon or newly found local volumes."""
    # A rejected cordon evicts nothing.
    cordon_rejected = attempt.not_deletable and attempt.refusal is not None
    return (
        attempt.step is StepKind.SHRINK_POOL
        and attempt.outcome is Outcome.FAILED
        and not cordon_rejected
        and not attempt.cause.held
    )


def _read_memory(plane: ControlPlane, pool: NodePoolState) -> PoolMemory:
    return plane.memory.pool(pool.name)
