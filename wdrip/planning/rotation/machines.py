"""Decides which machine gets the cluster's current CAs and keys next.

The machines follow the trust in the cluster's record, whether a change is running or not. So a worker node
that missed a rotation catches up when it returns. The stage UpdateCredentials only waits for the end.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import timedelta
from functools import cached_property

from wdrip import names
from wdrip.models.api.conditions import Reason
from wdrip.models.base.text import abbreviate_list
from wdrip.models.change_state.change import StageKind
from wdrip.models.change_state.rotation import Rotation, with_trust
from wdrip.models.observation.cluster import MachineState, NodeState
from wdrip.models.reconcile.attempt import MASTERS, Attempt, Outcome
from wdrip.models.reconcile.decision import Act, Decision, Settled, Target, Wait
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.etcd.quorum import ChangeKind
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.retries import MAX_TRIES
from wdrip.planning.facts.topology import Master, describe_machines, describe_masters, is_node_healthy
from wdrip.planning.gates.backoff import RETRY_GAP
from wdrip.planning.gates.machine_guards import guard_step, wait_for_uncertain
from wdrip.planning.gates.pause import wait_for_annotation

MAX_PARALLEL = 20
_BATCHES = 10
"""A tenth of the worker nodes is updated at once. Before Kubernetes 1.35, the restart of a kubelet makes its
pods unready until their next probe."""
_CLOCK_MARGIN = timedelta(minutes=2)
"""ECS dates a machine's creation by its own clock, and only to the minute."""
_FRESH_ATTEMPT = timedelta(minutes=2)
"""For this long, a failed update shows that a machine needs more than new credentials."""

_STEP = StepKind.UPDATE_CREDENTIALS
_REMEDIATIONS = (StepKind.START_MACHINE, StepKind.RESTART_SERVICES, StepKind.REBOOT)
_WAS_UNREACHABLE = "the CAs and keys were rotated while it was unreachable"


def is_behind(rotation: Rotation, machine: MachineState, node: NodeState | None) -> bool:
    """True unless the machine is known to have the credentials of `rotation.trust`."""
    if node is not None and node.credentials == str(rotation.trust.serial):
        return False
    return rotation.settled is None or machine.created <= rotation.settled + _CLOCK_MARGIN


@dataclass(frozen=True)
class CredentialUpdates:
    """The decisions about credentials, from the most urgent to the least."""

    broken_master: Act | Settled = Settled()  # noqa: RUF009 - it is frozen
    """Repeats the update that has left a master unhealthy. No remediation would repair its files."""
    cut_off: Act | Wait | Settled = Settled()  # noqa: RUF009
    """Updates worker nodes that may be NotReady only because their credentials are outdated."""
    rollout: Act | Wait | Settled = Settled()  # noqa: RUF009
    """Updates the masters and the Ready worker nodes. The rotation advances only when this is settled."""
    unreachable: Act | Settled = Settled()  # noqa: RUF009
    """Retries the worker nodes for which the rotation does not wait."""


def plan_credentials(plane: ControlPlane) -> CredentialUpdates:
    """Return what the machines need in order to have the cluster's current CAs and keys."""
    rotation = plane.record.rotation if plane.record else None
    if rotation is None:
        return CredentialUpdates()
    machines = _Machines(plane, rotation)
    if not plane.nodes_readable:
        return CredentialUpdates(machines.repair_master())
    cut_off = machines.reconnect_workers() or Settled()
    return CredentialUpdates(machines.repair_master(), cut_off, machines.roll_out(), machines.retry_skipped())


def update_before_harm(plane: ControlPlane, decision: Decision) -> Decision:
    """Return an update instead of a step that drains, reboots or replaces a machine which may only need that.

    Healing would otherwise overtake an update that waits for its backoff or for the bucket.
    """
    rotation = plane.record.rotation if plane.record else None
    if rotation is None or not isinstance(decision, Act) or not decision.step.traits.destructive:
        return decision
    update = _Machines(plane, rotation).update_suspect(decision.target.instance_id)
    return guard_step(plane, update) if update else decision


def update_before_drop(plane: ControlPlane) -> Act | Wait | None:
    """Update the working worker nodes that still need a CA which the change's next stage drops.

    Once that stage has begun, every master that joins rejects them, and a join must not wait for them.
    """
    record = plane.record
    if record is None or record.rotation is None or record.change is None:
        return None
    trust = next((stage.trust for stage in record.change.remaining[1:2]), None)
    if trust is None or trust == record.rotation.trust:
        return None
    outdated = _Machines(plane, record.rotation).workers
    following = with_trust(record.rotation.after_update(plane.at), trust, plane.at)
    return _Machines(plane, following).update_those_at_risk(outdated)


def count_updates_left(plane: ControlPlane) -> int:
    """Count the machines' updates in the rest of the rotation, as a measure of its progress."""
    record = plane.record
    if record is None:
        return 0
    stages = record.change.remaining[1:] if record.change and record.change.is_active else []
    later = sum(stage.kind is StageKind.UPDATE_CREDENTIALS for stage in stages) * len(plane.nodes)
    if record.rotation is None:
        return later
    machines = _Machines(plane, record.rotation)
    return later + sum(master.node is not None for master in machines.masters) + len(machines.workers)


@dataclass(frozen=True)
class _Machines:
    """The machines whose credentials are outdated."""

    plane: ControlPlane
    rotation: Rotation

    @cached_property
    def masters(self) -> list[Master]:
        return [one for one in self.plane.masters if is_behind(self.rotation, one.machine, one.node)]

    @cached_property
    def workers(self) -> list[MachineState]:
        """The worker nodes that have joined. Any other gets the current credentials when it does."""
        return [
            machine
            for machine in self.plane.observation.machines
            if machine.role == names.ROLE_WORKER
            and not machine.is_reclaimed
            and (node := self.plane.nodes.get(machine.node_name)) is not None
            and is_behind(self.rotation, machine, node)
        ]

    def repair_master(self) -> Act | Settled:
        plane = self.plane
        for master in self.masters:
            last = plane.memory.last(master.id, _STEP, StepKind.REPLACE_SYSTEM_DISK)
            if last is None or last.step is not _STEP or last.outcome is not Outcome.FAILED:
                continue
            responds = master.id in plane.observation.responding_masters
            may_retry = responds or not plane.has_given_up(master.id, _STEP)
            is_due = (may_retry and not plane.pause_until(master.id, _STEP)) or self._was_revived(master.id)
            if is_due and self._is_broken(master) and self._is_usable(master.machine):
                return self._update([master.machine], "its last update was interrupted")
        return Settled()

    def roll_out(self) -> Act | Wait | Settled:
        # A restarted kubelet requests tokens, which the masters must already sign with the right key. And
        # before a CA is dropped, every kubelet must have a certificate from the one that stays.
        if self.rotation.trust.other is None:
            return self._next_workers() or self._next_master() or self._retry_before_advancing()
        return self._next_master() or self._next_workers() or self._retry_before_advancing()

    def reconnect_workers(self) -> Act | Wait | None:
        """Make one attempt on each NotReady worker node, and another one after each of its remediations."""
        plane = self.plane
        unready = (one for one in self.workers if self._is_usable(one) and not self._is_ready(one))
        untried = [one for one in unready if not self._has_just_failed(one.instance_id)]
        if not untried:
            return None
        # During an outage of hundreds of machines, these attempts must leave time for healing.
        for last in plane.memory.attempts[-1:]:
            if last.step is _STEP and last.outcome is Outcome.FAILED and plane.at < last.finished + RETRY_GAP:
                message = f"the credentials of {describe_machines(untried)} are updated next"
                return Wait(message=message, until=last.finished + RETRY_GAP)
        return self._update(untried[:MAX_PARALLEL], _WAS_UNREACHABLE)

    def update_those_at_risk(self, workers: Sequence[MachineState]) -> Act | Wait | None:
        return self._update_awaited([one for one in workers if self._would_be_cut_off(one)])

    def retry_skipped(self) -> Act | Settled:
        skipped = (one for one in self.workers if self._is_usable(one) and not self._is_awaited(one))
        due = [one for one in skipped if self.plane.pause_until(one.instance_id, _STEP) is None]
        return self._update(due[: self._batch_size], _WAS_UNREACHABLE) if due else Settled()

    def update_suspect(self, instance_id: str) -> Act | None:
        """Return the machine's update if its credentials may be its only fault, and an attempt is left."""
        plane = self.plane
        last = plane.memory.last(instance_id, _STEP)
        has_tries_left = plane.count_failures(instance_id, _STEP) and not self._has_used_tries(instance_id)
        if last and self._is_fresh(last) and not has_tries_left:
            return None
        suspects = [one for one in self.workers if one.instance_id == instance_id and not self._is_ready(one)]
        if self.rotation.settled is None and instance_id in plane.observation.responding_masters:
            suspects += [
                one.machine for one in self.masters if one.id == instance_id and self._is_broken(one)
            ]
        usable = list(filter(self._is_usable, suspects))
        return self._update(usable, "outdated credentials may be why it is unhealthy") if usable else None

    def _next_master(self) -> Act | Wait | None:
        plane = self.plane
        if not self.masters:
            return self._await_unlisted_master()
        paused = [one.id for one in plane.masters if plane.is_paused(one.id)]
        unhealthy = [one for one in plane.masters if one not in plane.healthy_masters]
        if held := [one.id for one in (*self.masters, *unhealthy) if one.id in paused]:
            return wait_for_annotation(f"the rotation of credentials on master {held[0]} is held")
        if unhealthy := unhealthy or [one for one in self.masters if not one.machine.is_confirmed]:
            return _wait(f"{describe_masters(unhealthy)} must become healthy first", Reason.MASTER_UNHEALTHY)
        # A failed update is completed before another master is touched. The leader comes last.
        master = min(self.masters, key=lambda one: (not plane.count_failures(one.id, _STEP), one.is_leader))
        if len(plane.members) > 1 or (plane.desired_masters or 1) > 1:
            projection = plane.project_change(ChangeKind.INTERRUPT, master.target.member_id)
            if not projection.safe:
                return _wait(f"without master {master.id}, {projection.reason}", Reason.QUORUM_AT_RISK)
            if all(other.id == master.id for other in plane.serving_masters):
                return _wait(f"only master {master.id} may be behind the load balancer", Reason.LAST_BACKEND)
        return self._update_or_wait([master.machine])

    def _await_unlisted_master(self) -> Wait | None:
        """Wait for a master that ECS may only fail to list. It could not rejoin etcd after the next stage."""
        plane = self.plane
        if self.rotation.settled is not None or (plane.members and not plane.orphaned_members):
            return None
        if not plane.members:
            return _wait("etcd's members cannot be read", Reason.ETCD_UNKNOWN)
        return _wait("an etcd member has no machine", Reason.MASTER_UNHEALTHY)

    def _next_workers(self) -> Act | Wait | None:
        if decision := self._update_awaited(self.workers):
            return decision
        # A Node may be NotReady only for a moment, for example after the restart of an only master.
        return self.reconnect_workers() if self.rotation.settled is None else None

    def _update_awaited(self, workers: Sequence[MachineState]) -> Act | Wait | None:
        plane = self.plane
        awaited = [machine for machine in workers if self._is_awaited(machine)]
        # If an update breaks machines, it must not reach more than one batch.
        begun = [machine for machine in awaited if self._has_begun(machine)]
        if usable := [machine for machine in begun or awaited if self._is_usable(machine)]:
            return self._update_or_wait(usable)
        if paused := [machine.node_name for machine in awaited if plane.is_paused(machine.instance_id)]:
            return wait_for_annotation(f"the rotation of credentials on {abbreviate_list(paused)} is held")
        if stopped := next(filter(self._is_listed_wrongly, awaited), None):
            message = f"ECS lists {stopped.instance_id} as {stopped.status}, although its Node is Ready"
            return _wait(message, Reason.WAITING)
        return wait_for_uncertain(plane, awaited)

    def _retry_before_advancing(self) -> Act | Settled:
        """Retry the skipped Ready worker nodes if an update has succeeded elsewhere since they failed, or if
        no machine has been tried lately, for example during an outage or a pause.

        The cause of their failures may have ended, and their backoff would outlast the stage.
        """
        if self.rotation.settled is not None or update_before_drop(self.plane):
            return Settled()
        memory, record = self.plane.memory, self.plane.record
        updates = [one for one in memory.attempts if one.step is _STEP]
        since = max((one.finished for one in updates if one.outcome is Outcome.DONE), default=None)
        is_in_stage = record is not None and record.stage_kind is StageKind.UPDATE_CREDENTIALS
        if is_in_stage and not any(map(self._is_fresh, updates)):
            since = self.plane.at
        ready = (one for one in self.workers if self._is_usable(one) and self._is_ready(one))
        due = [one for one in ready if not memory.tried(one.instance_id, (_STEP,), since)]
        return self._update(due[: self._batch_size], _WAS_UNREACHABLE) if due else Settled()

    def _is_awaited(self, machine: MachineState) -> bool:
        """True if the rotation waits for the worker node: it works, or it did until its update."""
        plane, instance_id = self.plane, machine.instance_id
        if self._is_listed_wrongly(machine):
            return self.rotation.settled is None
        if plane.is_paused(instance_id) or not machine.is_confirmed:
            if machine.status == "Stopped":
                # ECS's list can lag after a start.
                is_working = plane.nodes[machine.node_name].is_ready
            else:
                is_working = self._is_ready(machine) or self._has_begun(machine)
            return is_working and self.rotation.settled is None
        if machine.status != "Running":
            return False
        is_unreachable = plane.has_given_up(instance_id, _STEP) and self._has_just_failed(instance_id)
        may_skip = is_unreachable and not self._would_be_cut_off(machine)
        return self._has_begun(machine) or (self._is_ready(machine) and not may_skip)

    def _would_be_cut_off(self, machine: MachineState) -> bool:
        """True if the masters are about to drop a CA, and the worker node's certificate may be from it."""
        trust, node = self.rotation.trust, self.plane.nodes[machine.node_name]
        is_dropping = trust.other is None and self.rotation.settled is None and bool(self.masters)
        published = self.rotation.published
        never_had_new = published is None or (
            not node.credentials and machine.created < published - _CLOCK_MARGIN
        )
        if trust.issuer == self.rotation.old and never_had_new:
            return False
        return is_dropping and node.credentials != str(trust.serial - 1)

    def _is_ready(self, machine: MachineState) -> bool:
        return is_node_healthy(self.plane.nodes[machine.node_name], self.plane.at)

    def _is_listed_wrongly(self, machine: MachineState) -> bool:
        """True if ECS lists the worker node as not running, but its Node is Ready. One of the two lags."""
        node = self.plane.nodes[machine.node_name]
        return machine.is_confirmed and machine.status != "Running" and node.is_ready

    def _is_broken(self, master: Master) -> bool:
        return master not in self.plane.healthy_masters and (master.is_voter or not self.plane.members)

    def _has_begun(self, machine: MachineState) -> bool:
        """True if the worker node was Ready before its update, which has not succeeded."""
        is_updating = self.plane.nodes[machine.node_name].credentials == names.CREDENTIALS_UPDATING
        return is_updating and not self.plane.is_paused(machine.instance_id)

    def _is_usable(self, machine: MachineState) -> bool:
        """True if the machine may get keys: it runs, certainly belongs to the cluster, and is not paused."""
        is_paused = self.plane.is_paused(machine.instance_id)
        return machine.status == "Running" and machine.is_confirmed and not is_paused

    def _is_fresh(self, attempt: Attempt) -> bool:
        # A slow attempt counts for longer, or it could alternate forever with the backup before a reboot.
        duration = attempt.finished - attempt.started
        return self.plane.at - attempt.finished < max(_FRESH_ATTEMPT, 3 * duration)

    def _has_just_failed(self, instance_id: str) -> bool:
        """True if an update has failed since the machine's last remediation, and in the running stage."""
        plane, record = self.plane, self.plane.record
        if not plane.count_failures(instance_id, _STEP) or self._was_revived(instance_id):
            return False
        change = record.change if record and record.stage_kind is StageKind.UPDATE_CREDENTIALS else None
        return change is None or bool(plane.memory.tried(instance_id, (_STEP,), change.stage_started))

    def _has_used_tries(self, instance_id: str) -> bool:
        """True if MAX_TRIES updates in a row have failed since the machine's last successful remediation."""
        memory = self.plane.memory
        revivals = (one for one in memory.tried(instance_id, _REMEDIATIONS) if one.outcome is Outcome.DONE)
        tries = memory.tried(instance_id, (_STEP,), max((one.finished for one in revivals), default=None))
        return min(len(tries), self.plane.count_failures(instance_id, _STEP)) >= MAX_TRIES

    def _was_revived(self, instance_id: str) -> bool:
        """True if a remediation has succeeded since the last attempt, so the machine may respond again."""
        last = self.plane.memory.last(instance_id, _STEP, *_REMEDIATIONS)
        return last is not None and last.step is not _STEP and last.outcome is Outcome.DONE

    @property
    def _batch_size(self) -> int:
        return min(max(len(self.plane.nodes) // _BATCHES, 1), MAX_PARALLEL)

    def _update_or_wait(self, machines: Sequence[MachineState]) -> Act | Wait:
        """Update a batch of the machines, or wait if all of them are in a backoff."""
        pauses = {one.instance_id: self.plane.pause_until(one.instance_id, _STEP) for one in machines}
        if due := [machine for machine in machines if pauses[machine.instance_id] is None]:
            change = self.plane.record.change if self.plane.record else None
            why = change.describe() if change and change.is_active else "the CAs and keys were rotated"
            return self._update(due[: self._batch_size], why)
        until, instance_id = min((until, id_) for id_, until in pauses.items() if until)
        failure = self.plane.memory.tried(instance_id, (_STEP,))[-1]
        message = failure.describe_failure(f"{_STEP.value} of {instance_id} failed and will be retried: ")
        return Wait(message=message, until=until, reason_code=Reason.STEP_FAILED)

    def _update(self, machines: Sequence[MachineState], why: str) -> Act:
        target = Target(instance_ids=tuple(machine.instance_id for machine in machines))
        group = MASTERS if machines[0].role == names.ROLE_MASTER else ""
        return Act(step=_STEP, target=target, reason=why, group=group)


def _wait(why: str, reason: Reason) -> Wait:
    return Wait(message=f"the rotation of credentials waits: {why}", reason_code=reason)
