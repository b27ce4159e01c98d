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
from wdrip.models.observation.workload import NodeData
from wdrip.models.reconcile.decision import Wait
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.memory import MASTERS, Attempt, Memory, Outcome
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.etcd.quorum import ChangeKind, MembershipChange, Projection, healthy, project_change
from wdrip.planning.facts import (
    circuit_breakers,
    leases,
    overload,
    remediation,
    retries,
    symptoms,
    system_events,
    topology,
)
from wdrip.planning.facts.outdated_masters import OutdatedMasters, list_failed_drains
from wdrip.planning.facts.remediation import CONFIRM_AFTER, UNHEALTHY_AFTER, Remediation
from wdrip.planning.facts.retries import MAX_TRIES, RECENT
from wdrip.planning.facts.subscriptions import why_subscription_holds
from wdrip.planning.facts.topology import Master
from wdrip.planning.workloads.volumes import has_consent, why_held

LEASE_OVERDUE = timedelta(seconds=12)
"""A kubelet renews its lease every 10 s. This delay proves nothing alone, but can confirm another symptom."""

_NO_DATA = NodeData()
_ON_DATA_DISKS = NodeData(unknown="it has data disks, and failed to join with a new system disk")

_OUTDATED = "an outdated master is being replaced"


@dataclass(frozen=True)
class ControlPlane:
    """The input of every planner."""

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

        A scale-down stops early, at an odd number, if it would have to remove a master with a subscription.
        """
        master_set = self.observation.master_set
        if master_set is None:
            return None
        was_lowered = 0 < master_set.replicas < self.memory.masters_scaled_from
        if not was_lowered:
            return master_set.replicas
        held = [
            master.machine for master in self.masters if master.is_voter and self.why_held(master.machine)
        ]
        if len(held) <= master_set.replicas or not any(machine.subscribed_until for machine in held):
            return master_set.replicas
        # Keep every voter that has a subscription or local volumes, but no more masters than before.
        odd_count = len(held) if len(held) % 2 else len(held) + 1
        return min(odd_count, self.memory.masters_scaled_from)

    def is_paused(self, instance_id: str) -> bool:
        """True if the machine's Node is annotated so that no step touches the machine."""
        return instance_id in self.memory.paused_machines

    @cached_property
    def specs(self) -> DesiredSpecs | None:
        return DesiredSpecs.of(self.record) if self.record is not None else None

    @cached_property
    def outdated(self) -> OutdatedMasters:
        return OutdatedMasters(self.masters, self.memory, self.record)

    # --- local volumes ---

    def node_data(self, machine: MachineState) -> NodeData:
        """Return the machine's local volumes and other ties to workloads; empty if they were not read."""
        return self.observation.node_data.get(machine.node_name, _NO_DATA)

    def was_node_deleted(self, machine: MachineState) -> bool:
        """True if a user has deleted the machine's Node, which tells wdrip to replace the machine."""
        if node := self.nodes.get(machine.node_name):
            return node.deleted is not None
        by_wdrip = machine.instance_id in self.memory.lost_nodes
        return self.nodes_readable and machine.instance_id in self.memory.joined and not by_wdrip

    def was_given_up(self, instance_id: str) -> bool:
        """True if the machine was being healed when its Node disappeared, and a restart has not helped.

        Then a user has deleted the Node, even if many are missing. Nodes that an older snapshot of etcd lacks
        belong to working machines, which register them again.
        """
        since = self.since(symptoms.NODE_MISSING, instance_id)
        if since is None or instance_id in self.memory.lost_nodes:
            return False
        # While a circuit breaker is tripped, a broken machine's services are restarted once an hour.
        restarts = self.memory.tried(instance_id, (StepKind.RESTART_SERVICES,), since - 2 * RECENT)
        grace = remediation.GRACE_PERIODS[StepKind.RESTART_SERVICES]
        return any(restart.finished <= since for restart in restarts) and any(
            since < restart.finished <= self.at - grace for restart in restarts
        )

    @property
    def change_ignores_nodes(self) -> bool:
        """True if the running change ignores the preflight check `nodes`, so local volumes may be lost."""
        change = self.record.change if self.record else None
        return change is not None and change.is_active and change.ignores_nodes

    def why_held(self, machine: MachineState, *, planned: bool = False) -> str:
        """Return why a subscription or local volumes keep wdrip from deleting the machine; else empty.

        planned: the machine would be replaced because it is outdated.
        """
        return why_subscription_holds(machine) or self.why_data_held(machine, planned=planned)

    def has_cause_for_hold(self, machine: MachineState) -> bool:
        """True if the machine has a subscription or local volumes. Unreadable volumes do not count."""
        return bool(machine.subscribed_until or self.node_data(machine).volumes)

    def why_data_held(self, machine: MachineState, *, planned: bool = False) -> str:
        """Return why local volumes keep wdrip from destroying the machine; empty if it may be destroyed.

        planned: the machine would be replaced because it is outdated.
        """
        reason = why_held(machine.instance_id, machine.node_name, self.node_data(machine))
        if not reason and self._failed_rejoin_with_data(machine):
            reason = why_held(machine.instance_id, machine.node_name, _ON_DATA_DISKS)
        if not reason:
            return ""
        # A user accepts the loss by deleting the Node, with `--ignore-preflight nodes` for a planned
        # replacement, or by consenting on the Node or its NodePool.
        if self.was_node_deleted(machine) or (planned and self.change_ignores_nodes):
            return ""
        specs = {pool.name: pool.spec for pool in self.observation.node_pools or ()}
        may_delete = has_consent(self.nodes.get(machine.node_name), specs.get(machine.node_pool))
        return "" if may_delete else reason

    def _failed_rejoin_with_data(self, machine: MachineState) -> bool:
        """True if the machine failed to join again, and has a data disk that is not for containers."""
        if machine.instance_id not in self.memory.failed_rejoins:
            return False
        pools = (pool for pool in self.observation.node_pools or () if pool.name == machine.node_pool)
        disks = (disk for pool in pools for disk in pool.spec.infra.data_disks)
        return machine.data_disks > sum(disk.container_storage for disk in disks)

    def why_master_held(self, master: Master) -> str:
        """Return why wdrip must not replace a working master; empty if it may."""
        return self.why_held(master.machine, planned=master.id in self.outdated.ids)

    @property
    def is_scaling_down(self) -> bool:
        """True if there are surplus masters because a user has lowered `replicas`, and not only because
        wdrip has launched a replacement."""
        desired = self.desired_masters
        return desired is not None and desired < min(len(self.masters), self.memory.masters_scaled_from)

    def is_removal_requested(self, master: Master) -> bool:
        """True if a user asked for the master's removal, so that its local volumes may be deleted: by
        deleting its Node, by scaling down, or with a change that has `--ignore-preflight nodes`."""
        if self.was_node_deleted(master.machine) and not self.has_lost_master_nodes:
            return True
        return self.is_scaling_down or (self.change_ignores_nodes and master.id in self.outdated.ids)

    # --- symptoms and attempts ---

    def since(self, kind: str, subject: str = "") -> datetime | None:
        """Return since when the subject has had the symptom; None if it does not have it."""
        return symptoms.since(self.memory, kind, subject)

    def has_symptom_for(self, kind: str, subject: str, duration: timedelta) -> bool:
        since = self.since(kind, subject)
        return since is not None and self.at - since >= duration

    def count_failures(self, subject: str, step: StepKind) -> int:
        """Count the step's recent failures on the subject since its last success."""
        period = RECENT
        if step in retries.SETUP_STEPS:
            # Look further back, or the first failure of a slow node set-up would expire before the last try.
            # The time is doubled because the attempts of two masters may alternate.
            period += 2 * MAX_TRIES * self.config.node_setup.extra_time
        return retries.count_failures(self.memory, subject, step, self.at, period)

    def has_given_up(self, subject: str, step: StepKind) -> bool:
        """True if the step has failed MAX_TRIES times on the subject.

        False while a webhook or a policy rejects the step, because a replacement would be rejected too.
        """
        return self.count_failures(subject, step) >= MAX_TRIES and self.last_refusal(subject, step) is None

    def last_refusal(self, subject: str, step: StepKind) -> Refusal | None:
        """Return what (a webhook, policy, quota...) rejected the step's last attempt on the subject."""
        return retries.last_refusal(self.memory, subject, step)

    def pause_until(self, subject: str, step: StepKind) -> datetime | None:
        """Return when the step may be retried on the subject; None means now."""
        return retries.pause_until(self.memory, subject, step, self.at)

    def recent_attempts(self, subject: str, step: StepKind) -> tuple[Attempt, ...]:
        """Return the step's attempts on the subject within the last hour, oldest first."""
        return self.memory.tried(subject, (step,), self.at - RECENT)

    def last_error(self, subject: str, step: StepKind) -> str:
        """Return why the step's last attempt on the subject failed, for a message."""
        last = self.memory.last(subject, step)
        return (last.detail if last is not None else "") or "no reason given"

    def was_drained(self, subject: str) -> bool:
        """True if a drain of the machine was attempted recently."""
        return bool(self.recent_attempts(subject, StepKind.DRAIN))

    def is_left_cordoned(self, subject: str) -> bool:
        """True if a drain has cordoned the machine's Node, and wdrip has not uncordoned it since."""
        last = self.memory.last(subject, StepKind.DRAIN, StepKind.UNCORDON)
        return last is not None and (last.step is StepKind.DRAIN or last.outcome is Outcome.FAILED)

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
            ignored |= {
                attempt.subject for attempt in self.memory.attempts if attempt.cause and attempt.cause.setup
            }
        return circuit_breakers.throttled_until(self.memory, group, size, ignored, self.at)

    def master_throttled_until(self, master: Master) -> datetime | None:
        """Return when the master may be replaced; None means now."""
        return self.throttled_until(MASTERS, len(self.masters), master.id)

    @cached_property
    def masters_without_node(self) -> tuple[str, ...]:
        """Ids of the masters that lost their Nodes, or were restarted since the first of them did."""
        return self.find_affected([master.machine for master in self.masters], {symptoms.NODE_MISSING})

    @property
    def has_lost_master_nodes(self) -> bool:
        """True if so many masters lost their Nodes at once that a user is unlikely to have deleted them."""
        return circuit_breakers.is_tripped(len(self.masters_without_node), len(self.masters))

    @cached_property
    def unready_masters(self) -> tuple[str, ...]:
        """Ids of the masters that are NotReady, or were restarted since the first of them became so."""
        # A master whose join has failed was never Ready, so it is no sign of a common cause.
        joined = [master.machine for master in self.masters if not self._has_failed_join(master)]
        return self.find_affected(joined, {symptoms.UNREADY})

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

    def is_tripped(self, master: Master) -> bool:
        """True if the circuit breaker protects the master: its etcd is healthy, and so many masters are not
        Ready at once that the cause is probably elsewhere."""
        return master.etcd_healthy and circuit_breakers.is_tripped(
            len(self.unready_masters), len(self.masters)
        )

    # --- quorum ---

    def project_change(self, kind: ChangeKind, member_id: str = "") -> Projection:
        """Predict whether the quorum holds before and after the change.

        A master that keeps restarting may be in a reboot loop and still look healthy at each observation. Its
        member does not count as healthy when another healthy member is taken away.
        """
        removed = next((member for member in self.members if member.id == member_id), None)
        takes_member_away = kind not in (ChangeKind.PROMOTE, ChangeKind.ADD_LEARNER)
        if not takes_member_away or removed is None or not healthy([removed]):
            return project_change(self.members, MembershipChange(kind, member_id))
        restarting = {node.name for node in self.nodes.values() if node.crashing}
        members = [
            member.model_copy(update={"health": Health.UNKNOWN})
            if member.name in restarting and member is not removed
            else member
            for member in self.members
        ]
        return project_change(members, MembershipChange(kind, member_id))

    # --- health of each master ---

    @cached_property
    def healthy_masters(self) -> tuple[Master, ...]:
        """The masters that have fully joined and are healthy, behind the load balancer or not."""
        return tuple(
            master
            for master in self.masters
            if master.is_healthy_voter
            and master.node is not None
            and topology.is_node_healthy(master.node, self.at)
            and not self._has_failed_join(master)
            and not self.is_cut_off_from_etcd(master)
        )

    def is_cut_off_from_etcd(self, master: Master) -> bool:
        """True if two independent symptoms show that the master's API server cannot write to etcd.

        The API server uses only its local etcd member, and the kubelet reports only through that API server.
        """
        node = master.node
        renewed = node.lease_renewed if node is not None else None
        if renewed is None:
            kubelet_overdue = self.since(symptoms.UNREADY, master.id) is not None
        else:
            age = self.at - renewed
            # A Node that stays Ready with a much older lease has a clock that is behind.
            clock_is_behind = age >= 2 * topology.LEASE_FRESH and node is not None and node.is_ready
            kubelet_overdue = age >= LEASE_OVERDUE and not clock_is_behind
        unlisted = self.since(symptoms.API_UNLISTED, master.id) is not None
        unhealthy = master.member is not None and master.member.health is Health.UNHEALTHY
        return sum((kubelet_overdue, unlisted, unhealthy)) >= 2

    def _has_failed_join(self, master: Master) -> bool:
        """True if the master's last join failed, so that its Node may be Ready without an API server. A
        master that is already behind the load balancer is judged only by its health."""
        last = self.memory.last(master.id, StepKind.JOIN_CONTROL_PLANE)
        return last is not None and last.outcome is Outcome.FAILED and not master.is_backend

    @cached_property
    def serving_masters(self) -> tuple[Master, ...]:
        """The healthy masters that are behind the load balancer."""
        return tuple(master for master in self.healthy_masters if master.is_backend)

    @cached_property
    def overloaded(self) -> frozenset[str]:
        """The instance ids of the masters that lack CPU. A remediation would only add to their load."""
        return overload.list_overloaded(self.memory, self.at)

    @cached_property
    def unhealthy_masters(self) -> tuple[Master, ...]:
        """The masters whose Node or etcd member has been unhealthy long enough for remediation."""
        return tuple(master for master in self.masters if self._needs_remediation(master))

    @cached_property
    def to_replace(self) -> dict[str, str]:
        """Why each master must be replaced, by instance id, oldest first; without those that the hourly limit
        delays. Empty if the Nodes or the etcd members could not be read."""
        reasons = dict(self._faults)
        if not any(reasons.values()):
            # No master is faulty, so one may be replaced because it is outdated or due for maintenance.
            reasons |= self._choose_planned_replacement(reasons.keys())
        # The hourly limit applies neither to outdated masters nor to a change's new masters that have failed.
        unthrottled = {*self.outdated.failed, *(id_ for id_, why in reasons.items() if why == _OUTDATED)}
        return {
            master.id: reasons[master.id]
            for master in self.masters
            if reasons.get(master.id)
            and (master.id in unthrottled or self.master_throttled_until(master) is None)
        }

    @cached_property
    def _faults(self) -> dict[str, str]:
        """Map each confirmed, unpaused master's id to why it must be replaced, or to "" if it works."""
        if not self.nodes_readable or self.observation.members is None:
            return {}
        return {
            master.id: self.outdated.failed.get(master.id) or self._why_replace(master)
            for master in self.masters
            if master.machine.is_confirmed and not self.is_paused(master.id)
        }

    def _choose_planned_replacement(self, candidates: Collection[str]) -> dict[str, str]:
        """Choose one working master to replace because it is outdated or due for maintenance, and return its
        instance id with the reason. The result is empty during healing or scaling."""
        surplus = len(self.masters) - (self.desired_masters or 0)
        candidates = set(candidates) - self._find_held_masters(counts_unreadable_volumes=surplus == 0)
        if surplus == 0 and len(self.serving_masters) == len(self.masters):
            # All masters are serving, so a new replacement may begin.
            events = system_events.find_due(self.memory, candidates, self.config.maintenance_windows, self.at)
        elif surplus == 1 and not self.unhealthy_masters:
            # The replacement already exists, so continue even if the maintenance window has closed.
            events = system_events.find_near(self.memory, candidates, self.at)
        else:
            return {}
        for event in events:
            # Skip a master that cannot be drained. It is healed after the maintenance, if necessary.
            if len(list_failed_drains(self.memory, event.instance_id)) < MAX_TRIES:
                return {event.instance_id: event.describe()}
        outdated = self.outdated.choose(candidates)
        return {outdated.id: _OUTDATED} if outdated else {}

    def _find_held_masters(self, *, counts_unreadable_volumes: bool) -> set[str]:
        """Return the ids of the masters that a subscription or local volumes keep from being replaced.

        counts_unreadable_volumes: also return the masters whose volumes could not be read. That is not needed
            once the replacement has been launched, because the drain reads the volumes again.
        """
        return {
            master.id
            for master in self.masters
            if (counts_unreadable_volumes or self.has_cause_for_hold(master.machine))
            and self.why_master_held(master)
        }

    def is_replacement_planned(self, master: Master) -> bool:
        """True if the master works, and is replaced for a change or before the cloud's maintenance."""
        return master.id in self.to_replace and not self._faults[master.id]

    def replaces_broken_master(self, new: Master | None = None) -> bool:
        """True if the master `new` (by default, the next to be launched) replaces a broken or lost one."""
        older = self.masters[: self.masters.index(new)] if new else self.masters
        working_count = sum(not self._faults.get(master.id) for master in older)
        # If fewer masters work than the cluster has had before, this is a replacement, not a scale-up.
        return working_count < self.memory.masters_reached

    def is_replaced_as_outdated(self, master: Master) -> bool:
        """True if a change replaces the master although nothing is wrong with it."""
        return self.to_replace.get(master.id) == _OUTDATED

    @cached_property
    def remaining_masters(self) -> tuple[Master, ...]:
        """The masters that need no replacement."""
        return tuple(master for master in self.masters if master.id not in self.to_replace)

    @cached_property
    def next_to_remove(self) -> Master | None:
        """The master to remove before anything else happens; None if other work comes first.

        A broken master is removed before its replacement joins (see etcd's FAQ), because it weakens the
        quorum. A master that never joined the control plane is also removed first, so that such masters do
        not pile up. A working master is removed after its replacement has joined.
        """
        to_remove = [master for master in self.masters if master.id in self.to_replace]
        broken = next((master for master in to_remove if self._is_broken(master)), None)
        if broken is not None:
            return broken
        if not to_remove or self.desired_masters is None:
            return None
        serving = {master.id for master in self.serving_masters}
        staying = (serving | self.excused_masters) - set(self.to_replace) - self.outdated.unchecked
        return to_remove[0] if len(staying) >= self.desired_masters else None

    @cached_property
    def excused_masters(self) -> frozenset[str]:
        """The masters for which a replacement does not wait, because wdrip does not heal them.

        These are the overloaded ones and, if a master's Node was deleted, those that the circuit breaker
        protects. Their etcd members are healthy.
        """
        excused = self.overloaded.intersection(one.id for one in self.masters if one.is_healthy_voter)
        if not any(master.node is None and master.id in self.to_replace for master in self.masters):
            return excused
        broken = (master for master in self.masters if master.node is not None and self.is_tripped(master))
        return excused.union(master.id for master in broken if master in self.unhealthy_masters)

    def _is_broken(self, master: Master) -> bool:
        """True if the master is not a healthy voter, or has failed to join the control plane."""
        if master.id in self.outdated.failed:
            return True
        if self.is_replacement_planned(master):
            # During a planned replacement, one bad observation does not make a master broken.
            return False
        never_joined = master.node is None and self.has_given_up(master.id, StepKind.JOIN_CONTROL_PLANE)
        return never_joined or self._has_failed_join(master) or not (master.is_voter and master.etcd_healthy)

    def grace_until(self, master: Master) -> datetime | None:
        """Return when the grace period of the master's last remediation or join ends; None if it is over."""
        join = retries.join_grace(self.memory, master.id)
        times = (remediation.grace_until(self.memory, master.id, self.at), join)
        until = max((time for time in times if time is not None), default=self.at)
        return until if until > self.at else None

    def next_remediation(self, master: Master) -> Remediation:
        """Return the next remediation for an unhealthy master, skipping those that would break the quorum or
        wipe local volumes."""
        skipped = {StepKind.REPLACE_SYSTEM_DISK} if self.why_data_held(master.machine) else set()
        if master.member is not None:
            if not self.project_change(ChangeKind.INTERRUPT, master.member.id).safe:
                skipped = {StepKind.REBOOT, StepKind.REPLACE_SYSTEM_DISK}
            elif not self.project_change(ChangeKind.REMOVE, master.member.id).safe:
                skipped = {StepKind.REPLACE_SYSTEM_DISK}
        first = StepKind.REPLACE_SYSTEM_DISK if master.lost_data else StepKind.RESTART_SERVICES
        return remediation.next_remediation(self.memory, master.id, self.at, skipped, first)

    def awaits_new_disk(self, master: Master) -> bool:
        """True if the master was removed from etcd to get a new system disk, and does not have it yet."""
        is_outside_etcd = master.member is None and master.node is not None and master.running
        if not is_outside_etcd or self.why_data_held(master.machine):
            return False
        last = self.memory.last(
            master.id, StepKind.REMOVE_MEMBER, StepKind.JOIN_ETCD, StepKind.REPLACE_SYSTEM_DISK
        )
        # Healing records its removals in the group MASTERS, which tells them from those of a scale-down.
        removed_for_disk = last is not None and last.step is StepKind.REMOVE_MEMBER and last.group == MASTERS
        disk_attempts = self.recent_attempts(master.id, StepKind.REPLACE_SYSTEM_DISK)
        is_needed = self.desired_masters is not None and len(self.masters) <= self.desired_masters
        return removed_for_disk and not disk_attempts and is_needed and master.id not in self.outdated.failed

    def has_left_etcd(self, master: Master) -> bool:
        """True if the master was removed from etcd, so that its machine must be deleted or held.

        False once the machine has a new system disk, because it then joins again.
        """
        if master.member is not None:
            return False
        last = self.memory.last(
            master.id, StepKind.REMOVE_MEMBER, StepKind.REPLACE_SYSTEM_DISK, StepKind.JOIN_ETCD
        )
        if last is None:
            # wdrip has no such attempt on record, so the master has left only if it had ever joined.
            return master.id in self.memory.joined
        if last.step is StepKind.REPLACE_SYSTEM_DISK and last.outcome is Outcome.FAILED:
            # It got no new disk. It counts as having left only if local volumes or a subscription hold it.
            return bool(self.why_held(master.machine))
        return last.step is StepKind.REMOVE_MEMBER

    def _needs_remediation(self, master: Master) -> bool:
        is_spared = self.is_paused(master.id) or master.id in self.overloaded
        return not is_spared and self._is_unhealthy_for_long(master)

    @cached_property
    def _overloaded_to_replace(self) -> Master | None:
        """The overloaded master that a rollout replaces first, because it would never become healthy."""
        overloaded = (one for one in self.masters if one.id in self.overloaded and not self.is_paused(one.id))
        unhealthy = filter(self._is_unhealthy_for_long, overloaded)
        return self.outdated.choose([master.id for master in unhealthy if not self.why_master_held(master)])

    def _is_unhealthy_for_long(self, master: Master) -> bool:
        """True if a running voter's etcd member or Node has been unhealthy beyond its grace period."""
        if not master.running or not master.is_voter or retries.is_rejoining(self.memory, master.id):
            # A master that is still joining has deadlines of its own.
            return False
        if master.lost_data:
            return self.has_symptom_for(symptoms.MEMBER_UNHEALTHY, master.id, CONFIRM_AFTER)
        grace = retries.join_grace(self.memory, master.id)
        if grace is not None and self.at < grace:
            return False
        if self.has_symptom_for(symptoms.MEMBER_UNHEALTHY, master.id, UNHEALTHY_AFTER):
            return True
        # A refused join leaves a Node without its pod network, which no remediation fixes.
        refused = self.last_refusal(master.id, StepKind.JOIN_CONTROL_PLANE) and not master.is_backend
        return self.has_symptom_for(symptoms.UNREADY, master.id, UNHEALTHY_AFTER) and not refused

    def _why_replace(self, master: Master) -> str:
        """Return why the master must be replaced; empty if it need not be."""
        lost_node = self.has_symptom_for(symptoms.NODE_MISSING, master.id, CONFIRM_AFTER)
        by_user = not self.has_lost_master_nodes or self.was_given_up(master.id)
        if lost_node and by_user and master.member is not None:
            return f"the Node of {master.id} was deleted"
        if not master.running and self.has_given_up(master.id, StepKind.START_MACHINE):
            return f"{master.id} cannot be started"
        if master.is_voter and self.has_given_up(master.id, StepKind.JOIN_CONTROL_PLANE):
            return f"{master.id} cannot join the control plane"
        if master is self._overloaded_to_replace:
            return _OUTDATED
        return self._why_not_repaired(master) if master in self.unhealthy_masters else ""

    def _why_not_repaired(self, master: Master) -> str:
        """Return why an unhealthy master is replaced instead of repaired; empty if it is repaired."""
        if self.is_tripped(master):
            return ""
        next_step = self.next_remediation(master)
        if next_step.step is StepKind.DELETE_MACHINE and next_step.is_due(self.at):
            return f"{master.id} is still unhealthy {self.describe_remediations(master.id)}".rstrip()
        # A new master that has failed leaves anyway, so it cannot take this one's place.
        count = sum(other.id not in self.outdated.failed for other in self.masters)
        if self.desired_masters is not None and count > self.desired_masters:
            return f"{master.id} is unhealthy, and there are more masters than desired"
        return ""
