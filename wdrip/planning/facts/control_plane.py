"""Which masters are healthy, which need a remediation, and which must be replaced.

This module connects to nothing and chooses no step.
"""

from collections.abc import Collection
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import cached_property

from wdrip.models.reconcile.attempt import MASTERS
from wdrip.models.reconcile.machine import EtcdStage, MachinePhase
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.etcd.quorum import ChangeKind, MembershipChange, Projection, healthy, project_change
from wdrip.planning.facts import (
    circuit_breakers,
    overload,
    remediation,
    retries,
    symptoms,
    system_events,
    topology,
)
from wdrip.planning.facts.cluster_facts import ClusterFacts
from wdrip.planning.facts.outdated_masters import list_failed_drains
from wdrip.planning.facts.remediation import CONFIRM_AFTER, UNHEALTHY_AFTER, Remediation
from wdrip.planning.facts.retries import MAX_TRIES
from wdrip.planning.facts.topology import Master

LEASE_OVERDUE = timedelta(seconds=12)
"""A kubelet renews its lease every 10 s. This delay proves nothing alone, but can confirm another symptom."""

_OUTDATED = "an outdated master is being replaced"


@dataclass(frozen=True)
class ControlPlane(ClusterFacts):
    """The input of every planner: the facts about a cluster, and what follows from them for its masters."""

    @property
    def is_scaling_down(self) -> bool:
        """True if there are surplus masters because a user has lowered `replicas`, and not only because
        wdrip has launched a replacement."""
        desired = self.desired_masters
        return desired is not None and desired < min(len(self.masters), self.memory.masters_scaled_from)

    # --- circuit breakers ---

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
        """Ids of the masters that are NotReady, or were restarted since the first of them became so. Those
        that have lost their Nodes together count too."""
        # A master whose join has failed was never Ready, so it is no sign of a common cause.
        joined = [master.machine for master in self.masters if not self._has_failed_join(master)]
        lost = self.masters_without_node if self.has_lost_master_nodes else ()
        return tuple(dict.fromkeys((*self.find_affected(joined, {symptoms.UNREADY}), *lost)))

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
        return not master.is_backend and self.memory.machine(master.id).steps.has_failed_join

    def find_phase(self, master: Master) -> MachinePhase:
        """Requires an observation whose Nodes and etcd members could be read."""
        known = self.memory.machine(master.id)
        if master in self.healthy_masters:
            return MachinePhase.READY
        if self.has_left_etcd(master) and not self.awaits_new_disk(master):
            return MachinePhase.LEAVING
        if self._has_failed_join(master):
            is_refused = known.steps.join is not None and known.steps.join.refused
            return MachinePhase.REFUSED if is_refused else MachinePhase.FAILED
        is_first_join = not known.joined or (known.phase is MachinePhase.JOINING and not master.is_backend)
        return MachinePhase.JOINING if is_first_join else MachinePhase.UNHEALTHY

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
            and self.why_held(master.machine)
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

        These are the overloaded ones and, if a master is gone or its Node was deleted, those that a circuit
        breaker protects. Their etcd members are healthy.
        """
        voters = [master for master in self.masters if master.is_healthy_voter]
        excused = self.overloaded.intersection(master.id for master in voters)
        is_short = len(self.masters) < self.memory.masters_reached
        if not is_short and not any(one.node is None and one.id in self.to_replace for one in self.masters):
            return excused
        lost = self.memory.select(lambda known: known.lost_node) if self.has_lost_master_nodes else ()
        broken = (master for master in self.unhealthy_masters if master.node and self.is_tripped(master))
        return excused.union((one.id for one in broken), (one.id for one in voters if one.id in lost))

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
        removed_for_disk = self.memory.machine(master.id).steps.etcd is EtcdStage.REMOVED_BY_HEALING
        disk_attempts = self.recent_attempts(master.id, StepKind.REPLACE_SYSTEM_DISK)
        is_needed = self.desired_masters is not None and len(self.masters) <= self.desired_masters
        return removed_for_disk and not disk_attempts and is_needed and master.id not in self.outdated.failed

    def has_left_etcd(self, master: Master) -> bool:
        """True if the master was removed from etcd, so that its machine must be deleted or held.

        False once the machine has a new system disk, because it then joins again.
        """
        if master.member is not None:
            return False
        known = self.memory.machine(master.id)
        if known.steps.etcd is None:
            # wdrip has done nothing about its member, so the master has left only if it had ever joined.
            return known.joined
        if known.steps.etcd is EtcdStage.OLD_DISK:
            # It counts as having left only if local volumes or a subscription hold it.
            return bool(self.why_held(master.machine))
        return known.steps.etcd in (EtcdStage.REMOVED, EtcdStage.REMOVED_BY_HEALING)

    def _needs_remediation(self, master: Master) -> bool:
        is_spared = self.is_paused(master.id) or master.id in self.overloaded
        return not is_spared and self._is_unhealthy_for_long(master)

    @cached_property
    def _overloaded_to_replace(self) -> Master | None:
        """The overloaded master that a rollout replaces first, because it would never become healthy."""
        overloaded = (one for one in self.masters if one.id in self.overloaded and not self.is_paused(one.id))
        unhealthy = filter(self._is_unhealthy_for_long, overloaded)
        return self.outdated.choose([master.id for master in unhealthy if not self.why_held(master.machine)])

    def _is_unhealthy_for_long(self, master: Master) -> bool:
        """True if a running voter's etcd member or Node has been unhealthy beyond its grace period."""
        if not master.running or not master.is_voter or self.memory.machine(master.id).steps.has_new_disk:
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
            if not self.memory.machine(master.id).lost_node:
                return f"the Node of {master.id} was deleted"
            if self.has_failed_to_register(master.id):
                return f"the cluster has lost the Node of {master.id}"
        # ECS may still list a machine as stopped that is already running, and cannot be started again.
        is_stopped = not master.running and not master.etcd_healthy
        if is_stopped and self.has_given_up(master.id, StepKind.START_MACHINE):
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
