"""Updating each machine's record from an observation, and what a recovery keeps of the records."""

from collections.abc import Mapping
from datetime import datetime, timedelta

from wdrip import names
from wdrip.models.observation.cluster import ClusterObservation, MachineState, NodeState
from wdrip.models.reconcile.attempt import GROWTH_RETENTION, RETENTION, Attempt, Outcome
from wdrip.models.reconcile.machine import NEVER, KnownMachine, MachinePhase, Reclaim, Steps
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.pool_memory import PoolMemory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.local_data import mark_restored
from wdrip.planning.facts.remediation import REMEDIATIONS
from wdrip.planning.facts.retries import RECENT
from wdrip.planning.facts.topology import (
    instance_of,
    nodes_by_name,
)

JOIN_DEADLINE = timedelta(minutes=10)
"""From the start of a machine to its Ready Node; 90 s is usual. Cluster API allows a node the same time."""


JUST_DELETED = timedelta(minutes=2)
"""How long the Node of a machine that wdrip has deleted may still appear alive."""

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
        instance: known.model_copy(
            update={
                "steps": known.steps.restarted(),
                "registered": None,
                "lost_node": known.joined,
                "paused": False,
                "resumed": None,
                "lost_volumes": known.lost_volumes or (known.held is not None and not known.empty),
                "unseen_since_recovery": known.joined and not known.empty,
            }
        )
        for instance, known in memory.machines.items()
        if known.role == names.ROLE_WORKER
        and (known.held or known.lost_volumes or (known.seen == last_observed and not known.steps.removed))
    }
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
    return Memory(
        attempts=tuple(attempt for attempt in memory.attempts if attempt in starts),
        machines=workers,
        pools=pools or None,
        network_check=memory.network_check,
        local_data=mark_restored(memory),
    )


def was_removed_by_wdrip(memory: Memory, instance_id: str) -> bool:
    return memory.machine(instance_id).steps.removed is not None


def update_machines(
    memory: Memory, observation: ClusterObservation, setup_time: timedelta
) -> dict[str, KnownMachine]:
    """Return the records of the existing machines, and of those that disappeared within the last day.

    setup_time: see `NodeSetup.extra_time`.
    """
    at, update = observation.at, _Update(memory, observation, setup_time)
    existing = {machine.instance_id: update.of_existing(machine) for machine in observation.machines}
    absent = sorted(
        (known.seen, instance)
        for instance, known in memory.machines.items()
        if instance not in existing and known.seen > at - RETENTION
    )
    return {instance: update.of_absent(instance) for _, instance in absent[-MAX_ABSENT:]} | existing


class _Update:
    """Applies one observation to the records."""

    def __init__(self, memory: Memory, observation: ClusterObservation, setup_time: timedelta) -> None:
        self._memory, self._at, self._setup_time = memory, observation.at, setup_time
        self._are_nodes_read = observation.nodes is not None
        self._nodes = nodes_by_name(observation)
        self._paused = {instance_of(node.name) for node in self._nodes.values() if node.paused}
        self._handled = {attempt.subject for attempt in memory.attempts if attempt.is_reclaim}
        seen = (known.seen for known in memory.machines.values() if known.seen <= self._at)
        self._last_pass = max(seen, default=NEVER)

    def of_existing(self, machine: MachineState) -> KnownMachine:
        before, node = self._memory.machine(machine.instance_id), self._nodes.get(machine.node_name)
        joined = before.joined or node is not None or self._predates_memory(machine, before)
        # If the Nodes cannot be read, the last known pause still applies: a user's repair may be the cause.
        paused = bool(node and node.paused) if self._are_nodes_read else before.paused
        unlocked = None if machine.lock else self._at if before.locked else before.unlocked
        observed = {
            "role": machine.role,
            "node_pool": machine.node_pool,
            "zone_id": machine.zone_id,
            "private_ip": machine.private_ip,
            "data_disks": machine.data_disks,
            "created": machine.created,
            "seen": self._at,
            "spec": machine.spec,
            "spot": machine.spot,
            "reclaim": self._find_reclaim(machine.instance_id, before) if machine.is_reclaimed else None,
            "locked": bool(machine.lock),
            "unlocked": self._if_recent(unlocked),
            "phase": None if before.phase is MachinePhase.GONE else before.phase,
            "steps": self._find_steps(before, node),
            "joined": joined,
            "lost_node": node is None and joined and self._may_have_lost_node(machine.instance_id, before),
            "paused": paused,
            "resumed": self._at if before.is_paused and not paused else self._if_recent(before.resumed),
        }
        return before.model_copy(update=observed)

    def of_absent(self, instance_id: str) -> KnownMachine:
        before = self._memory.machines[instance_id]
        return before.in_phase(MachinePhase.GONE, self._at).model_copy(
            update={
                "reclaim": before.reclaim and self._find_reclaim(instance_id, before),
                "paused": instance_id in self._paused if self._are_nodes_read else before.paused,
                "resumed": self._at if before.is_paused else self._if_recent(before.resumed),
                "registered": None if self._are_nodes_read else before.registered,
                "empty": False,
            }
        )

    def _predates_memory(self, machine: MachineState, before: KnownMachine) -> bool:
        """True if the machine is a worker node that had time to join before the memory was created."""
        had_time = self._at >= machine.created + JOIN_DEADLINE + self._setup_time
        is_new_memory = self._last_pass == NEVER and before.steps.launch is None
        return is_new_memory and machine.role == names.ROLE_WORKER and had_time

    def _may_have_lost_node(self, instance_id: str, before: KnownMachine) -> bool:
        """True unless a user must have deleted the missing Node of a machine that has joined."""
        # Nobody has seen what became of the Node of a machine that is only assumed to have joined, or that
        # ECS omitted from its last list.
        was_unobserved = (
            not before.joined or before.phase is MachinePhase.GONE or before.seen < self._last_pass
        )
        by_wdrip = self._are_nodes_read and self._memory.last(instance_id, StepKind.DELETE_NODE) is not None
        return before.lost_node or was_unobserved or by_wdrip

    def _find_reclaim(self, instance_id: str, before: KnownMachine) -> Reclaim:
        is_handled = before.reclaim is Reclaim.HANDLED or instance_id in self._handled
        return Reclaim.HANDLED if is_handled else Reclaim.ANNOUNCED

    def _find_steps(self, before: KnownMachine, node: NodeState | None) -> Steps:
        """Drop the steps of a machine that works, once they are old. Unfinished ones outlast any pause."""
        steps = before.steps
        if (last := steps.last) is None:
            return steps
        renewed = node.lease_renewed if node is not None and node.is_ready else None
        if steps.removed and renewed and min(renewed, self._at) > steps.removed + JUST_DELETED:
            # The removal was abandoned, for example because a user raised the pool's size during the drain.
            steps = steps.model_copy(update={"removed": None})
        works = node is not None and node.is_ready and not (steps.cordoned and node.unschedulable)
        is_over = works and last < self._at - GROWTH_RETENTION
        return steps.restarted() if is_over else steps

    def _if_recent(self, moment: datetime | None) -> datetime | None:
        return moment if moment and self._at - RECENT < moment <= self._at else None


def forget_locked_attempts(memory: Memory, machines: Mapping[str, KnownMachine]) -> Memory:
    """Return the memory without the failures that a lock may have caused, for the locks that have ended.

    They say nothing about the machine, so they must neither delay a retry nor count towards giving up.
    """

    def is_obsolete(attempt: Attempt) -> bool:
        unlocked = machines[attempt.subject].unlocked if attempt.subject in machines else None
        has_failed = attempt.outcome is Outcome.FAILED and attempt.step in _PREVENTED_BY_LOCKS
        return has_failed and unlocked is not None and attempt.started < unlocked

    return memory.forget(is_obsolete)
