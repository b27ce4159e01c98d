"""A cluster at one moment: its observation, memory and configuration, and the facts derived from them.

Facts that several planners need are derived here, once. This module connects to nothing and chooses no step.
"""

from collections.abc import Collection
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import cached_property

from wdrip.models.base.refusal import Refusal
from wdrip.models.cluster.digests import DesiredSpecs
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.observation.cluster import ClusterObservation, MachineState, NodeState
from wdrip.models.observation.workload import LOST_VOLUMES
from wdrip.models.reconcile.attempt import MASTERS, Attempt
from wdrip.models.reconcile.decision import Wait
from wdrip.models.reconcile.local_data import NodeData
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts import (
    circuit_breakers,
    leases,
    remediation,
    retries,
    symptoms,
    topology,
)
from wdrip.planning.facts.outdated_masters import OutdatedMasters
from wdrip.planning.facts.retries import MAX_TRIES, RECENT
from wdrip.planning.facts.subscriptions import why_subscription_holds
from wdrip.planning.facts.topology import Master
from wdrip.planning.workloads.consent import describe_hold, may_destroy

_NO_DATA = NodeData()
_ON_DATA_DISKS = NodeData(unknown="it has data disks, and failed to join with a new system disk")


@dataclass(frozen=True)
class ClusterFacts:
    """What exists, what must not be destroyed, and what has been tried. Planners get a `ControlPlane`."""

    observation: ClusterObservation
    memory: Memory
    """Already updated with this observation by `refresh_memory`."""
    config: ClusterConfig
    record: ClusterRecord | None = None
    """If None, the planners assume that no change is running and no machine is outdated."""

    # --- what exists ---

    @property
    def at(self) -> datetime:
        """The time of the observation."""
        return self.observation.at

    @property
    def members(self) -> tuple[EtcdMember, ...]:
        """The etcd members; empty if no master listed them."""
        return self.observation.members or ()

    @property
    def nodes_readable(self) -> bool:
        """True if the API server is healthy and has listed its Nodes. Otherwise no Node is evaluated."""
        return self.observation.api is Health.HEALTHY and self.observation.nodes is not None

    @property
    def is_etcd_full(self) -> bool:
        """True if etcd rejects writes because its database has reached its quota."""
        return any(member.full for member in self.members)

    def has_different_data(self, master: Master) -> bool:
        """True if the master's etcd data differs from the majority's."""
        return master.member is not None and master.member.id in self.memory.different_members

    @cached_property
    def masters(self) -> tuple[Master, ...]:
        """Every master's machine with its member and its Node, oldest first."""
        return topology.list_masters(self._with_stopped_leases)

    @cached_property
    def nodes(self) -> dict[str, NodeState]:
        """The Nodes by name; empty if unreadable. A Node whose lease is no longer renewed is not Ready."""
        return topology.nodes_by_name(self._with_stopped_leases)

    @cached_property
    def _with_stopped_leases(self) -> ClusterObservation:
        return leases.mark_stopped(self.observation, self.memory.first_seen)

    @cached_property
    def machines_by_pool(self) -> dict[str, tuple[MachineState, ...]]:
        """The machines of each pool that has any, by the pool's name, except those that ECS is reclaiming."""
        by_pool: dict[str, list[MachineState]] = {}
        for machine in self.observation.machines:
            if machine.node_pool and not machine.is_reclaimed:
                by_pool.setdefault(machine.node_pool, []).append(machine)
        return {pool: tuple(machines) for pool, machines in by_pool.items()}

    @cached_property
    def orphaned_members(self) -> tuple[EtcdMember, ...]:
        return topology.members_without_machine(self.observation)

    @cached_property
    def orphaned_nodes(self) -> tuple[NodeState, ...]:
        return topology.nodes_without_machine(self.observation)

    @property
    def desired_masters(self) -> int | None:
        """`spec.replicas` of the MasterSet; None if it could not be read.

        A scale-down stops early, at an odd number, if it would have to remove a master that is held.
        """
        master_set = self.observation.master_set
        if master_set is None:
            return None
        was_lowered = 0 < master_set.replicas < self.memory.masters_scaled_from
        if not was_lowered:
            return master_set.replicas
        # Volumes that cannot be read do not count here, because a passing error must not launch a master.
        voters = (master.machine for master in self.masters if master.is_voter)
        held = sum(self.has_cause_for_hold(machine) and bool(self.why_held(machine)) for machine in voters)
        if held <= master_set.replicas:
            return master_set.replicas
        return min(held if held % 2 else held + 1, self.memory.masters_scaled_from)

    def is_held(self, instance_id: str) -> bool:
        """True if the machine is broken, and stays because of its local data or its subscription."""
        return self.memory.machine(instance_id).held is not None

    def is_paused(self, instance_id: str) -> bool:
        """True if the machine's Node is annotated so that no step touches the machine."""
        return self.memory.machine(instance_id).is_paused

    @cached_property
    def specs(self) -> DesiredSpecs | None:
        return DesiredSpecs.of(self.record) if self.record is not None else None

    @cached_property
    def outdated(self) -> OutdatedMasters:
        return OutdatedMasters(self.masters, self.memory, self.record)

    # --- local volumes ---

    def node_data(self, machine: MachineState) -> NodeData:
        """Return the machine's local volumes and other ties to workloads; empty if they were not read."""
        data = self.observation.node_data.get(machine.node_name, _NO_DATA)
        if not data.volumes and self.memory.machine(machine.instance_id).lost_volumes:
            return LOST_VOLUMES
        # A user who deletes a Node leaves its PersistentVolumes alone, unlike a restore of etcd.
        is_empty = data == LOST_VOLUMES and self.was_node_deleted(machine) and not self._had_data(machine)
        return _NO_DATA if is_empty else data

    def _had_data(self, machine: MachineState) -> bool:
        """True if the machine was last seen with local data, or has not been seen since a recovery."""
        is_unseen = self.memory.machine(machine.instance_id).unseen_since_recovery
        return is_unseen or bool(self.memory.local_data.get(machine.node_name))

    def was_node_deleted(self, machine: MachineState) -> bool:
        """True if a user has deleted the machine's Node, which tells wdrip to replace the machine."""
        if node := self.nodes.get(machine.node_name):
            return node.deleted is not None
        is_lost = self.memory.machine(machine.instance_id).lost_node
        return self.nodes_readable and self.memory.machine(machine.instance_id).joined and not is_lost

    def was_broken_before_node_loss(self, instance_id: str) -> bool:
        """True if the machine was being healed when its Node disappeared."""
        since = self.since(symptoms.NODE_MISSING, instance_id)
        if since is None or self.memory.machine(instance_id).lost_node:
            return False
        # While a circuit breaker is tripped, a broken machine's services are restarted once an hour.
        restarts = self.memory.tried(instance_id, (StepKind.RESTART_SERVICES,), since - 2 * RECENT)
        return any(restart.finished <= since for restart in restarts)

    def was_given_up(self, instance_id: str) -> bool:
        """True if the machine was being healed when its Node disappeared, and a restart has not helped.

        Then a user has deleted the Node, even if many are missing. Nodes that an older snapshot of etcd lacks
        belong to working machines, which register them again.
        """
        return self.was_broken_before_node_loss(instance_id) and self.has_failed_to_register(instance_id)

    def has_failed_to_register(self, instance_id: str) -> bool:
        """True if the machine's Node is still missing, although its kubelet has been restarted since."""
        since = self.since(symptoms.NODE_MISSING, instance_id)
        if since is None:
            return False
        restarts = self.memory.tried(instance_id, (StepKind.RESTART_SERVICES,), since)
        grace = remediation.GRACE_PERIODS[StepKind.RESTART_SERVICES]
        return any(since < restart.finished <= self.at - grace for restart in restarts)

    @property
    def change_ignores_nodes(self) -> bool:
        """True if the running change ignores the preflight check `nodes`, so pinned pods may stay down."""
        change = self.record.change if self.record else None
        return change is not None and change.is_active and change.ignores_nodes

    def why_held(self, machine: MachineState) -> str:
        """Return why a subscription or local volumes keep wdrip from deleting the machine; else empty."""
        return why_subscription_holds(machine) or self.why_data_held(machine)

    def has_cause_for_hold(self, machine: MachineState) -> bool:
        """True if the machine has a subscription or local volumes. Unreadable volumes do not count."""
        return bool(machine.subscribed_until or self.node_data(machine).volumes)

    def may_have_data(self, machine: MachineState) -> bool:
        """True if the machine has local volumes, or if wdrip cannot tell. Consent is not considered."""
        data = self.node_data(machine)
        return bool(data.volumes or data.unknown) or self._failed_rejoin_with_data(machine)

    def why_data_held(self, machine: MachineState) -> str:
        """Return why local volumes keep wdrip from destroying the machine; empty if it may be destroyed."""
        data, node = self.node_data(machine), self.nodes.get(machine.node_name)
        if not (data.volumes or data.unknown) and self._failed_rejoin_with_data(machine):
            data = _ON_DATA_DISKS
        pools = (pool.spec for pool in self.observation.node_pools or () if pool.name == machine.node_pool)
        if may_destroy(machine, data, node, next(pools, None)):
            return ""
        return describe_hold(self.config.clusterid, machine, data, node)

    def _failed_rejoin_with_data(self, machine: MachineState) -> bool:
        """True if the machine failed to join again, and has a data disk that is not for containers."""
        if not self.memory.machine(machine.instance_id).has_failed_rejoin:
            return False
        pools = (pool for pool in self.observation.node_pools or () if pool.name == machine.node_pool)
        disks = (disk for pool in pools for disk in pool.spec.infra.data_disks)
        return machine.data_disks > sum(disk.container_storage for disk in disks)

    # --- symptoms and attempts ---

    def since(self, kind: str, subject: str = "") -> datetime | None:
        """Return since when the subject has had the symptom; None if it does not have it."""
        return symptoms.since(self.memory, kind, subject)

    def has_symptom_for(self, kind: str, subject: str, duration: timedelta) -> bool:
        since = self.since(kind, subject)
        return since is not None and self.at - since >= duration

    def count_failures(self, subject: str, step: StepKind) -> int:
        """Count the step's recent failures on the subject since its last success."""
        return len(self._list_failures(subject, step))

    def _list_failures(self, subject: str, step: StepKind) -> list[Attempt]:
        period = RECENT
        if step in retries.SETUP_STEPS:
            # Look further back, or the first failure of a slow node set-up would expire before the last try.
            # The time is doubled because the attempts of two masters may alternate.
            period += 2 * MAX_TRIES * self.config.node_setup.extra_time
        return retries.list_failures(self.memory, subject, step, self.at, period)

    def has_given_up(self, subject: str, step: StepKind) -> bool:
        """True if the step has failed MAX_TRIES times on the subject.

        False while a webhook or a policy rejects the step, because a replacement would be rejected too.
        Rejected attempts do not count afterwards either, and neither do those that the cloud denied to the
        account or its credentials: they say nothing about the machine.
        """
        causes = (attempt.cause for attempt in self._list_failures(subject, step))
        failures = sum(cause.refusal is None and not cause.denial for cause in causes)
        return failures >= MAX_TRIES and self.last_refusal(subject, step) is None

    def last_refusal(self, subject: str, step: StepKind) -> Refusal | None:
        """Return what (a webhook, policy, quota...) rejected the step's last attempt on the subject."""
        return retries.last_refusal(self.memory, subject, step)

    def pause_until(self, subject: str, step: StepKind) -> datetime | None:
        """Return when the step may be retried on the subject; None means now."""
        return retries.pause_until(self.memory, subject, step, self.at)

    def recent_attempts(self, subject: str, step: StepKind) -> tuple[Attempt, ...]:
        """Return the step's attempts on the subject within the last hour, oldest first."""
        return self.memory.tried(subject, (step,), self.at - RECENT)

    def last_error(self, subject: str, *steps: StepKind) -> str:
        """Return why the last of these steps on the subject failed, for a message."""
        last = self.memory.last(subject, *steps)
        return (last.detail if last is not None else "") or "no reason given"

    def was_drained(self, subject: str) -> bool:
        """True if a drain of the machine was attempted recently."""
        return bool(self.recent_attempts(subject, StepKind.DRAIN))

    def is_left_cordoned(self, subject: str) -> bool:
        """True if a drain has cordoned the machine's Node, and wdrip has not uncordoned it since."""
        return self.memory.machine(subject).steps.cordoned

    def describe_remediations(self, subject: str) -> str:
        """List the recent remediations of the machine; empty if there were none."""
        return remediation.describe_remediations(self.memory, subject, self.at)

    # --- circuit breakers ---

    @cached_property
    def _gone(self) -> dict[str, circuit_breakers.GoneMachine]:
        return circuit_breakers.find_gone(self.observation, self.memory)

    @cached_property
    def disrupted_zones(self) -> dict[str, str]:
        """The zones that lost their workers at once while most others are healthy, each with a message.

        These workers are neither rebooted nor replaced, and new machines go to another zone if possible.
        """
        return circuit_breakers.disrupted_zones(self.observation, self.memory, self._gone)

    def circuit_breaker_for_gone(self, pool: str) -> Wait | None:
        """Return a wait if too many machines have just disappeared at once. pool: empty for the masters."""
        return circuit_breakers.circuit_breaker_for_gone(
            self._gone, self.observation, self.disrupted_zones, pool
        )

    def wait_to_confirm_gone(self, pool: str) -> Wait | None:
        """Return a wait if machines of the pool have only just disappeared: the ECS list may lag."""
        return circuit_breakers.wait_to_confirm_gone(self._gone, self.at, pool)

    def throttled_until(self, group: str, size: int, besides: str = "") -> datetime | None:
        """Return when the hourly limit allows the next replacement in a group of `size`; None means now.

        besides: the id of a machine whose own replacement is not counted.
        """
        # Outdated masters, e.g. those of a failed change, do not count towards the hourly limit.
        ignored = {besides, *self.outdated.ids}
        if group == MASTERS and self.config.node_setup.all:
            # Nor do masters whose `nodeSetup` failed. Otherwise a failing scale-up could use up the limit,
            # and delay the replacement of a broken master.
            ignored |= {attempt.subject for attempt in self.memory.attempts if attempt.cause.setup}
        return circuit_breakers.throttled_until(self.memory, group, size, ignored, self.at)

    def find_affected(self, machines: Collection[MachineState], kinds: Collection[str]) -> tuple[str, ...]:
        """Return the ids of the machines that count towards the circuit breaker for these symptoms."""
        only_missing = set(kinds) == {symptoms.NODE_MISSING}
        instance_ids = [
            machine.instance_id
            for machine in machines
            if not only_missing
            or circuit_breakers.may_have_lost_node(self.nodes.get(machine.node_name), self.at)
        ]
        return circuit_breakers.find_affected(self.memory, instance_ids, kinds, self.at)
