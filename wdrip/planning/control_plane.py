"""A cluster at one moment: the observation, the memory, the configuration, and the facts derived from them.

Facts that more than one planner needs are derived here, once. It connects to nothing and decides nothing: the
planners choose the next step.
"""

from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import cached_property

from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.observation.cluster import ClusterObservation, MachineState, NodeState
from wdrip.models.observation.refusal import Refusal
from wdrip.models.reconcile.decision import Wait
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.models.reconcile.memory import MASTERS, Memory, Outcome
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning import topology
from wdrip.planning.etcd.quorum import Change, ChangeKind, Projection, healthy, projection
from wdrip.planning.healing import circuit_breakers as brakes
from wdrip.planning.healing import leases, retries, symptoms
from wdrip.planning.healing import remediation as remedies
from wdrip.planning.healing.remediation import CONFIRM_AFTER, UNHEALTHY_AFTER, Remedy
from wdrip.planning.healing.retries import JOIN_GRACE, MAX_TRIES, RECENT
from wdrip.planning.topology import Master

BACKUP_FRESH = timedelta(minutes=5)
"""An older backup does not count as taken before a change: everything written since would be lost."""

LEASE_OVERDUE = timedelta(seconds=12)
"""A kubelet renews its lease every 10 s. Too short for evidence by itself, enough to confirm another sign."""


@dataclass(frozen=True)
class ControlPlane:
    """What every planner is given."""

    observation: ClusterObservation
    memory: Memory
    """As `symptoms.refresh_memory` by this observation."""
    config: ClusterConfig

    # --- what exists ------------------------------------------------------------------------------

    @property
    def at(self) -> datetime:
        """When it was observed."""
        return self.observation.at

    @property
    def members(self) -> tuple[EtcdMember, ...]:
        """etcd's members; none when no master lists them."""
        return self.observation.members or ()

    @property
    def nodes_readable(self) -> bool:
        """Whether the API server answers and lists its Nodes; otherwise no Node is judged, since none was
        read."""
        return self.observation.api is Health.HEALTHY and self.observation.nodes is not None

    @property
    def is_full(self) -> bool:
        """Whether etcd takes no writes because its database has reached its limit."""
        return any(each.full for each in self.members)

    def has_other_data(self, master: Master) -> bool:
        """Whether its member's data differs from that of most."""
        return master.member is not None and master.member.id in self.memory.different_members

    @cached_property
    def masters(self) -> tuple[Master, ...]:
        """Every master's machine with its member and its Node, oldest first."""
        return topology.masters_of(self._marked)

    @cached_property
    def nodes(self) -> dict[str, NodeState]:
        """By name; none when they could not be read. One whose lease has stopped is not Ready."""
        return topology.nodes_by_name(self._marked)

    @cached_property
    def _marked(self) -> ClusterObservation:
        return leases.mark_stopped(self.observation, self.memory.first_seen)

    @cached_property
    def machines_by_pool(self) -> dict[str, tuple[MachineState, ...]]:
        """The machines of each pool that has any, by the pool's name."""
        found: dict[str, list[MachineState]] = {}
        for each in self.observation.machines:
            if each.node_pool:
                found.setdefault(each.node_pool, []).append(each)
        return {pool: tuple(machines) for pool, machines in found.items()}

    @cached_property
    def orphaned_members(self) -> tuple[EtcdMember, ...]:
        """Orphaned members: their machine is gone."""
        return topology.members_without_machine(self.observation)

    @cached_property
    def orphaned_nodes(self) -> tuple[NodeState, ...]:
        """Orphaned Nodes: their machine is gone."""
        return topology.nodes_without_machine(self.observation)

    @property
    def wanted(self) -> int | None:
        """How many masters the MasterSet asks for; None when it could not be read."""
        master_set = self.observation.master_set
        return None if master_set is None else master_set.replicas

    # --- since when, and what was tried -----------------------------------------------------------

    def since(self, kind: str, subject: str = "") -> datetime | None:
        """Since when the subject has shown the symptom; None when it does not show it."""
        return symptoms.since(self.memory, kind, subject)

    def shows(self, kind: str, subject: str, patience: timedelta) -> bool:
        """Whether the subject has shown the symptom for so long."""
        since = self.since(kind, subject)
        return since is not None and self.at - since >= patience

    def failures(self, subject: str, step: StepKind) -> int:
        """How often the step has recently failed on the subject since its last success."""
        return retries.failures(self.memory, subject, step, self.at)

    def has_given_up(self, subject: str, step: StepKind) -> bool:
        """Whether the step has failed on the subject as often as it may be tried. Never while the cluster's
        rules refuse it: they would refuse another machine, too."""
        return self.failures(subject, step) >= MAX_TRIES and self.refusal(subject, step) is None

    def refusal(self, subject: str, step: StepKind) -> Refusal | None:
        """Who refused the last attempt of the step on the subject; None if nobody did."""
        return retries.refusal(self.memory, subject, step)

    def pause_until(self, subject: str, step: StepKind) -> datetime | None:
        """When the step may be tried again on the subject; None means now."""
        return retries.pause_until(self.memory, subject, step, self.at)

    def was_drained(self, subject: str) -> bool:
        """Whether a drain of the machine has been tried recently."""
        return bool(self.memory.tried(subject, (StepKind.DRAIN,), self.at - RECENT))

    def is_left_cordoned(self, subject: str) -> bool:
        """Whether a drain has cordoned the machine, and it has not been uncordoned since."""
        last = self.memory.last(subject, StepKind.DRAIN, StepKind.UNCORDON)
        return last is not None and (last.step is StepKind.DRAIN or last.outcome is Outcome.FAILED)

    def describe_remediations(self, subject: str) -> str:
        """Which remedies were tried on the machine recently; empty when none was."""
        return remedies.describe_remediations(self.memory, subject, self.at)

    # --- brakes -----------------------------------------------------------------------------------

    @cached_property
    def _gone(self) -> dict[str, brakes.Gone]:
        return brakes.gone(self.observation, self.memory)

    @cached_property
    def disrupted_zones(self) -> dict[str, str]:
        """Zones whose workers are lost at once while most others are healthy, and why that is believed. These
        workers are neither rebooted nor replaced, and no machine is launched there if another zone will
        do."""
        return brakes.disrupted_zones(self.observation, self.memory, self._gone)

    def circuit_breaker_for_gone(self, pool: str) -> Wait | None:
        """The wait while too many machines of the pool, of a zone, or of all pools, have just disappeared at
        once. pool: empty for the masters."""
        return brakes.circuit_breaker_for_gone(self._gone, self.observation, self.disrupted_zones, pool)

    def wait_to_confirm_gone(self, pool: str) -> Wait | None:
        """The wait for a second look at machines of the pool that are missing since this look."""
        return brakes.wait_to_confirm_gone(self._gone, self.at, pool)

    def throttled_until(self, group: str, size: int, besides: str = "") -> datetime | None:
        """When the next machine of a group of this size may be replaced; None means now."""
        return brakes.throttled_until(self.memory, group, size, besides, self.at)

    def master_throttled_until(self, master: Master) -> datetime | None:
        """When the master may be replaced; None means now."""
        return self.throttled_until(MASTERS, len(self.masters), master.id)

    @cached_property
    def masters_without_node(self) -> tuple[str, ...]:
        """Instance ids of masters that have lost their Nodes, see `brakes.find_affected`."""
        return brakes.find_affected(
            self.memory, [each.id for each in self.masters], (symptoms.NODE_MISSING,), self.at
        )

    @property
    def has_lost_master_nodes(self) -> bool:
        """Whether so many masters lost their Nodes at once that a person is unlikely to have deleted them."""
        return brakes.is_tripped(len(self.masters_without_node), len(self.masters))

    @cached_property
    def unready_masters(self) -> tuple[str, ...]:
        """Instance ids of masters whose Nodes are not Ready, see `brakes.find_affected`."""
        return brakes.find_affected(
            self.memory, [each.id for each in self.masters], (symptoms.UNREADY,), self.at
        )

    def is_tripped(self, master: Master) -> bool:
        """Whether so many masters are not Ready at once that the cause is probably not in this one, whose
        etcd is healthy: then its machine is kept."""
        return master.etcd_healthy and brakes.is_tripped(len(self.unready_masters), len(self.masters))

    # --- quorum and backup ------------------------------------------------------------------------

    def projected(self, kind: ChangeKind, member_id: str = "") -> Projection:
        """Whether quorum holds before and after the change.

        A master that starts again and again may be one that reboots in a loop. Its member is healthy whenever
        somebody looks, and does not count as healthy when another one is taken away.
        """
        taken = next((each for each in self.members if each.id == member_id), None)
        if kind in (ChangeKind.PROMOTE, ChangeKind.ADD_LEARNER) or not healthy([taken] if taken else []):
            return projection(self.members, Change(kind, member_id))
        unsteady = {each.name for each in self.nodes.values() if each.crashing}
        members = [
            each.model_copy(update={"health": Health.UNKNOWN})
            if each.name in unsteady and each is not taken
            else each
            for each in self.members
        ]
        return projection(members, Change(kind, member_id))

    def needs_backup(self, subject: str = "") -> bool:
        """Whether a backup is needed before etcd's membership or a master is changed.

        subject: the master whose own changes since the backup do not make it stale, so that one backup serves
        a join and the promotion after it. Empty: every change does.
        """
        backups = self.memory.tried("", (StepKind.BACK_UP,))
        taken = next((each.finished for each in reversed(backups) if each.outcome is Outcome.DONE), None)
        if taken is None or self.at - taken > BACKUP_FRESH:
            return True
        return any(
            each.finished > taken and each.step.traits.needs_backup and each.subject != subject
            for each in self.memory.attempts
        )

    # --- health of each master --------------------------------------------------------------------

    @cached_property
    def complete(self) -> tuple[Master, ...]:
        """The masters that are complete and healthy, whether or not they are behind the load balancer."""
        return tuple(
            each
            for each in self.masters
            if each.running
            and each.votes
            and each.etcd_healthy
            and each.node is not None
            and topology.is_well(each.node, self.at)
            and not self._has_failed_join(each)
            and not self.is_cut_off(each)
        )

    def is_cut_off(self, master: Master) -> bool:
        """True if two independent signs agree that the master's API server cannot write to etcd.

        The API server uses only the member on its machine, and the kubelet there reports only through it.
        """
        node = master.node
        renewed = node.lease_renewed if node is not None else None
        if renewed is None:
            silent = self.since(symptoms.UNREADY, master.id) is not None
        else:
            age = self.at - renewed
            # A Node that stays Ready with a much older lease has a clock that is behind.
            silent = age >= LEASE_OVERDUE and (age < 2 * topology.LEASE_FRESH or not (node and node.is_ready))
        unlisted = self.since(symptoms.API_UNLISTED, master.id) is not None
        unhealthy = master.member is not None and master.member.health is Health.UNHEALTHY
        return silent + unlisted + unhealthy > 1

    def _has_failed_join(self, master: Master) -> bool:
        """Whether its last join failed: its Node may be Ready all the same, without an API server. One that
        is in service already is judged by its health."""
        last = self.memory.last(master.id, StepKind.JOIN_CONTROL_PLANE)
        return last is not None and last.outcome is Outcome.FAILED and not master.behind

    @cached_property
    def serving(self) -> tuple[Master, ...]:
        """The serving masters that are behind the load balancer."""
        return tuple(each for each in self.complete if each.behind)

    @cached_property
    def ill(self) -> tuple[Master, ...]:
        """The masters whose Node or member has been unhealthy for longer than wdrip waits before it acts."""
        return tuple(each for each in self.masters if self._is_ill(each))

    @cached_property
    def to_replace(self) -> dict[str, str]:
        """Instance id to the reason why the master must be replaced, oldest first.

        Empty when the API server does not answer: no master is judged by facts that could not be read.
        """
        if not self.nodes_readable or self.observation.members is None:
            return {}
        reasons = {each.id: self._why_replaced(each) for each in self.masters if each.machine.is_confirmed}
        return {
            each.id: reasons[each.id]
            for each in self.masters
            if reasons.get(each.id) and self.master_throttled_until(each) is None
        }

    @cached_property
    def staying(self) -> tuple[Master, ...]:
        """The masters that do not have to be replaced."""
        return tuple(each for each in self.masters if each.id not in self.to_replace)

    @cached_property
    def leaving(self) -> Master | None:
        """The master to replace before anything else happens; None when other work comes first.

        A broken master is removed before its replacement joins (etcd's FAQ): it only counts against the
        quorum. So is one that never joined the control plane, otherwise masters that do not join pile up. One
        that serves is removed afterwards.
        """
        going = [each for each in self.masters if each.id in self.to_replace]
        broken = next((each for each in going if not self._serves_etcd(each)), None)
        if broken is not None or not going or self.wanted is None:
            return broken
        others = [each for each in self.serving if each.id not in self.to_replace]
        return going[0] if len(others) >= self.wanted else None

    def _serves_etcd(self, master: Master) -> bool:
        """Whether it is a healthy voter that is, or once was, part of the control plane."""
        registered = master.node is not None and not self._has_failed_join(master)
        joined = registered or not self.has_given_up(master.id, StepKind.JOIN_CONTROL_PLANE)
        return master.votes and master.etcd_healthy and joined

    def given_time(self, master: Master) -> datetime | None:
        """Until when wdrip waits for the master's last remedy, or its join, to take effect; None when it does
        not."""
        times = (remedies.under_way(self.memory, master.id, self.at), self._join_grace(master))
        until = max((each for each in times if each is not None), default=self.at)
        return until if until > self.at else None

    def remedy_for(self, master: Master) -> Remedy:
        """The next remedy for an unhealthy master. Remedies that stop its member for a while are skipped
        unless quorum holds without it."""
        skipped: set[StepKind] = set()
        if master.member is not None:
            if not self.projected(ChangeKind.INTERRUPT, master.member.id).safe:
                skipped = {StepKind.REBOOT, StepKind.REPLACE_SYSTEM_DISK}
            elif not self.projected(ChangeKind.REMOVE, master.member.id).safe:
                skipped = {StepKind.REPLACE_SYSTEM_DISK}
        first = StepKind.REPLACE_SYSTEM_DISK if master.lost_data else StepKind.RESTART_SERVICES
        return remedies.next_remediation(self.memory, master.id, self.at, skipped, first)

    def awaits_new_disk(self, master: Master) -> bool:
        """Whether the master has left etcd for a fresh system disk and does not have that disk yet."""
        if master.member is not None or master.node is None or not master.running:
            return False
        last = self.memory.last(
            master.id, StepKind.REMOVE_MEMBER, StepKind.JOIN_ETCD, StepKind.REPLACE_SYSTEM_DISK
        )
        left_for_it = last is not None and last.step is StepKind.REMOVE_MEMBER and last.group == MASTERS
        tried = self.memory.tried(master.id, (StepKind.REPLACE_SYSTEM_DISK,), self.at - RECENT)
        needed = self.wanted is not None and len(self.masters) <= self.wanted
        return left_for_it and not tried and needed

    def has_left_etcd(self, master: Master) -> bool:
        """Whether the machine was a master before and is no member now: its data is useless, so it is
        deleted.

        Not after a remedy that gave it a fresh disk: then it joins again.
        """
        if master.member is not None:
            return False
        last = self.memory.last(
            master.id, StepKind.REMOVE_MEMBER, StepKind.REPLACE_SYSTEM_DISK, StepKind.JOIN_ETCD
        )
        if last is None:
            return master.id in self.memory.joined
        return last.step is StepKind.REMOVE_MEMBER

    def _is_ill(self, master: Master) -> bool:
        if not master.running or not master.votes or self._is_rejoining(master):
            # A master that is still joining has deadlines of its own.
            return False
        if master.lost_data:
            return self.shows(symptoms.MEMBER_ILL, master.id, CONFIRM_AFTER)
        grace = self._join_grace(master)
        if grace is not None and self.at < grace:
            return False
        if self.shows(symptoms.MEMBER_ILL, master.id, UNHEALTHY_AFTER):
            return True
        # A refused join leaves a Node without its pod network, which no remedy cures.
        refused = self.refusal(master.id, StepKind.JOIN_CONTROL_PLANE) is not None and not master.behind
        return self.shows(symptoms.UNREADY, master.id, UNHEALTHY_AFTER) and not refused

    def _why_replaced(self, master: Master) -> str:
        """Why the master must be replaced; empty when it does not have to be."""
        lost = self.shows(symptoms.NODE_MISSING, master.id, CONFIRM_AFTER) and not self.has_lost_master_nodes
        if lost and master.member is not None:
            return f"the Node of {master.id} was deleted"
        if not master.running and self.has_given_up(master.id, StepKind.START_MACHINE):
            return f"{master.id} does not start"
        if master.votes and self.has_given_up(master.id, StepKind.JOIN_CONTROL_PLANE):
            return f"{master.id} does not join the control plane"
        return self._why_incurable(master) if master in self.ill else ""

    def _why_incurable(self, master: Master) -> str:
        """Why no remedy is tried on an unhealthy master; empty when one is."""
        if self.is_tripped(master):
            return ""
        remedy = self.remedy_for(master)
        if remedy.step is StepKind.DELETE_MACHINE and remedy.due(self.at):
            return f"{master.id} is still unhealthy {self.describe_remediations(master.id)}".rstrip()
        if self.wanted is not None and len(self.masters) > self.wanted:
            return f"{master.id} is unhealthy, and there are more masters than wanted"
        return ""

    def _join_grace(self, master: Master) -> datetime | None:
        joined = self.memory.last(master.id, StepKind.JOIN_CONTROL_PLANE)
        return joined.finished + JOIN_GRACE if joined is not None and joined.outcome is Outcome.DONE else None

    def _is_rejoining(self, master: Master) -> bool:
        last = self.memory.last(master.id, StepKind.REPLACE_SYSTEM_DISK, StepKind.JOIN_CONTROL_PLANE)
        replaced = last is not None and last.step is StepKind.REPLACE_SYSTEM_DISK
        return replaced and last is not None and last.outcome is Outcome.DONE
