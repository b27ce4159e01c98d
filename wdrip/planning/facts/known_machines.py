"""Which machines the memory knows, which of them have joined, and what a recovery keeps of that."""

from collections.abc import Mapping
from datetime import datetime, timedelta

from wdrip import names
from wdrip.models.observation.cluster import ClusterObservation, MachineState
from wdrip.models.reconcile.memory import (
    RETENTION,
    Attempt,
    KnownMachine,
    Memory,
    Outcome,
    PoolMemory,
    Reclaim,
)
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.local_data import mark_restored
from wdrip.planning.facts.remediation import REMEDIATIONS
from wdrip.planning.facts.retries import RECENT
from wdrip.planning.facts.topology import (
    nodes_by_name,
)

JOIN_DEADLINE = timedelta(minutes=10)
"""From the start of a machine to its Ready Node; 90 s is usual. Cluster API allows a node the same time."""

MAX_ABSENT = 200
"""How many machines that no longer exist are retained in the memory."""

_PREVENTED_BY_LOCKS = frozenset(
    {
        *REMEDIATIONS,
        *(StepKind.START_MACHINE, StepKind.SHRINK_POOL),
        *(StepKind.JOIN_WORKER, StepKind.JOIN_ETCD, StepKind.JOIN_CONTROL_PLANE),
    }
)


def retain_workers(memory: Memory) -> Memory:
    """Return only the worker nodes' part of the memory, which stays valid after a recovery in place.

    Worker nodes keep running while etcd is restored, so they still count as joined even if the backup lacks
    their Nodes. Each Node counts as lost until it is observed, because its absence is no user's consent.
    """
    last_observed = max((known.seen for known in memory.machines.values()), default=None)
    workers = {
        instance: known
        for instance, known in memory.machines.items()
        if known.role == names.ROLE_WORKER
        and known.seen == last_observed
        and not was_removed_by_wdrip(memory, instance)
    }
    joined = tuple(id_ for id_ in memory.joined if id_ in workers)
    # Keep `first_spec`: it is the only record of the spec of machines that have no spec tag.
    pools = {
        name: PoolMemory(
            first_spec=pool.first_spec,
            accepted=pool.accepted,
            baseline=pool.baseline and pool.baseline.after_recovery(),
        )
        for name, pool in (memory.pools or {}).items()
    }
    # A held machine is started again only if its last start has failed.
    starts = [memory.last(id_, StepKind.START_MACHINE) for id_ in memory.held]
    held_for_data = (id_ for id_ in memory.held if id_ not in memory.empty_machines)
    return Memory(
        attempts=tuple(attempt for attempt in memory.attempts if attempt in starts),
        machines=workers,
        joined=joined,
        lost_nodes=joined,
        pools=pools or None,
        held=memory.held,
        lost_volumes=tuple(dict.fromkeys((*held_for_data, *memory.lost_volumes))),
        unseen_since_recovery=tuple(id_ for id_ in joined if id_ not in memory.empty_machines),
        empty_machines=tuple(id_ for id_ in memory.empty_machines if id_ in workers),
        failed_rejoins=memory.failed_rejoins,
        network_check=memory.network_check,
        local_data=mark_restored(memory),
    )


def was_removed_by_wdrip(memory: Memory, instance_id: str) -> bool:
    """True if wdrip's last attempt to remove the machine succeeded."""
    last = memory.last(instance_id, StepKind.SHRINK_POOL, StepKind.DELETE_MACHINE)
    return last is not None and last.outcome is Outcome.DONE


def update_machines(memory: Memory, observation: ClusterObservation) -> dict[str, KnownMachine]:
    """Return the existing machines, and those that disappeared within the last day."""
    at = observation.at
    existing = {
        machine.instance_id: _known_machine(machine, memory.machines.get(machine.instance_id), at)
        for machine in observation.machines
    }
    absent = [
        (instance, known)
        for instance, known in memory.machines.items()
        if instance not in existing and known.seen > at - RETENTION
    ]
    newest = sorted(absent, key=lambda item: (item[1].seen, item[0]))[-MAX_ABSENT:]
    machines = {**dict(newest), **existing}
    # `_known_machine` marks every reclaim as ANNOUNCED. Those that a step has dealt with are HANDLED.
    handled = {attempt.subject for attempt in memory.attempts if attempt.is_reclaim}
    handled |= {instance for instance, known in memory.machines.items() if known.reclaim is Reclaim.HANDLED}
    return machines | {
        instance: known.model_copy(update={"reclaim": Reclaim.HANDLED})
        for instance, known in machines.items()
        if known.reclaim and instance in handled
    }


def _known_machine(machine: MachineState, before: KnownMachine | None, at: datetime) -> KnownMachine:
    unlocked = None
    if before is not None and not machine.lock:
        unlocked = at if before.locked else before.unlocked
    return KnownMachine(
        role=machine.role,
        node_pool=machine.node_pool,
        zone_id=machine.zone_id,
        private_ip=machine.private_ip,
        data_disks=machine.data_disks,
        created=machine.created,
        seen=at,
        spec=machine.spec,
        spot=machine.spot,
        reclaim=Reclaim.ANNOUNCED if machine.is_reclaimed else None,
        locked=bool(machine.lock),
        unlocked=unlocked if unlocked and at - RECENT < unlocked <= at else None,
    )


def forget_locked_attempts(memory: Memory, machines: Mapping[str, KnownMachine]) -> Memory:
    """Return the memory without the failures that a lock may have caused, for the locks that have ended.

    They say nothing about the machine, so they must neither delay a retry nor count towards giving up.
    """

    def is_obsolete(attempt: Attempt) -> bool:
        unlocked = machines[attempt.subject].unlocked if attempt.subject in machines else None
        has_failed = attempt.outcome is Outcome.FAILED and attempt.step in _PREVENTED_BY_LOCKS
        return has_failed and unlocked is not None and attempt.started < unlocked

    attempts = tuple(attempt for attempt in memory.attempts if not is_obsolete(attempt))
    return (
        memory if len(attempts) == len(memory.attempts) else memory.model_copy(update={"attempts": attempts})
    )


def update_joined(
    memory: Memory,
    observation: ClusterObservation,
    machines: Mapping[str, KnownMachine],
    setup_time: timedelta,
) -> tuple[str, ...]:
    """Return the instance ids of the machines that have ever joined.

    This includes missing machines, which may reappear without their Nodes. If the memory is still empty,
    worker nodes that have had enough time to join are assumed to have joined.
    """
    nodes = nodes_by_name(observation)
    with_node = {machine.instance_id for machine in observation.machines if machine.node_name in nodes}
    older = {
        machine.instance_id
        for machine in observation.machines
        if _predates_memory(memory, machine, observation.at - setup_time)
    }
    return tuple(sorted(with_node | older | (set(memory.joined) & set(machines))))


def _predates_memory(memory: Memory, machine: MachineState, at: datetime) -> bool:
    """True if the machine is a worker node that had time to join before the memory was created."""
    is_new_memory = not memory.machines
    launched = memory.last(machine.instance_id, StepKind.GROW_POOLS) is not None
    may_be_joining = at < machine.created + JOIN_DEADLINE
    return is_new_memory and machine.role == names.ROLE_WORKER and not launched and not may_be_joining
