"""Healing worker nodes: remediation steps, with a circuit breaker and a rate limit for each pool."""

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import cached_property

from wdrip.models.api.conditions import Reason
from wdrip.models.observation.cluster import MachineState, NodeState
from wdrip.models.reconcile.attempt import Outcome, pool_group
from wdrip.models.reconcile.decision import Act, Target, Wait
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts import backoffs, symptoms
from wdrip.planning.facts.advice import advise_release, advise_replacement
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.remediation import CONFIRM_AFTER, GRACE_PERIODS, UNHEALTHY_AFTER, next_remediation
from wdrip.planning.facts.retries import JOIN_GRACE, MAX_TRIES, RECENT
from wdrip.planning.facts.topology import is_node_healthy
from wdrip.planning.healing.breakers import CircuitBreakers, list_healed_pools
from wdrip.planning.pools.accepted import for_new_machines
from wdrip.planning.pools.held import report_held
from wdrip.planning.pools.machines import find_refused_join
from wdrip.planning.pools.spec import find_pool_problems

_JOIN_FIELDS = ("metadata.name", "spec.labels", "spec.taints", "spec.kubeletArguments", "spec.setup")
"""The fields of a NodePool that a join uses. A problem in another field only prevents launches."""

_JOIN_PAUSE_FACTOR = 10
"""A held machine waits this many times as long as its last join took, because a join delays other steps."""


def heal_workers(plane: ControlPlane) -> list[tuple[MachineState, Act | Wait]]:
    """Return each worker node that needs a repair, with its next step.

    Nothing is done while the API server is down, because the Nodes' health is unknown then. Machines of
    deleted pools, or of no pool, are handled in `scale.py`, which also reports the held machines.
    """
    return [(machine, step) for machine, step in _plan_steps(plane) if not _is_hold(step)]


def list_due_holds(plane: ControlPlane) -> set[str]:
    """Return the broken machines that healing would replace now, but for their data or subscription."""
    return {machine.instance_id for machine, step in _plan_steps(plane) if _is_hold(step)}


def _is_hold(step: Act | Wait) -> bool:
    return isinstance(step, Wait) and step.reason_code == Reason.MACHINE_HELD


def _plan_steps(plane: ControlPlane) -> Iterator[tuple[MachineState, Act | Wait]]:
    if plane.observation.api is not Health.HEALTHY:
        return
    pools = list_healed_pools(plane)
    breakers = CircuitBreakers(plane, pools)
    for pool in pools:
        yield from _PoolHealer(plane, pool, breakers).plan_steps()


@dataclass(frozen=True)
class _PoolHealer:
    plane: ControlPlane
    name: str
    breakers: CircuitBreakers

    def plan_steps(self) -> Iterator[tuple[MachineState, Act | Wait]]:
        """Yield each machine that needs a step, with that step, oldest machine first."""
        for machine in sorted(self._machines, key=lambda machine: (machine.created, machine.instance_id)):
            plan = self._plan_held if self.plane.is_held(machine.instance_id) else self._plan_step
            if step := plan(machine, self.plane.nodes.get(machine.node_name)):
                yield machine, step

    @property
    def _machines(self) -> tuple[MachineState, ...]:
        return self.plane.machines_by_pool.get(self.name, ())

    def _plan_step(self, machine: MachineState, node: NodeState | None) -> Act | Wait | None:
        if not machine.is_confirmed:
            # `plan_pool` reports this.
            return None
        if machine.status == "Stopped":
            return self._replace_on_request(machine) or self._start(machine)
        if not self.plane.nodes_readable or find_refused_join(self.plane, machine):
            # No remediation helps after a rejected join, which `plan_pool` retries.
            return None
        if node is None:
            return self._handle_missing_node(machine)
        if is_node_healthy(node, self.plane.at):
            return self._uncordon(machine, node)
        return self._handle_not_ready(machine, node)

    def _plan_held(self, machine: MachineState, node: NodeState | None) -> Act | Wait | None:
        """Delete a broken machine once no local volume or subscription prevents that any more."""
        if not self.plane.nodes_readable or not machine.is_confirmed:
            return None
        if self.plane.why_held(machine):
            if machine.status == "Stopped":
                return self._retry_start(machine)
            return self._retry_join(machine) if node is not None else None
        if node is None and machine.status == "Running":
            return self._handle_missing_node(machine)
        why = f"{machine.instance_id} is broken, and no longer held"
        return self._act_with_backoff(machine, StepKind.DELETE_MACHINE, why)

    def _retry_start(self, machine: MachineState) -> Act | None:
        """Retry the failed start of a held machine now and then, because its type may be in stock again.

        It is also started when ECS has lifted its lock. Otherwise a held machine that has run since its last
        failed start was stopped by a user, and stays stopped. So does one whose Node a user has deleted.
        """
        plane, subject = self.plane, machine.instance_id
        if plane.is_paused(subject) or plane.was_node_deleted(machine):
            return None
        last = plane.memory.last(subject, StepKind.START_MACHINE)
        known = plane.memory.machines.get(subject)
        is_due = (
            last is not None
            and last.outcome is Outcome.FAILED
            and plane.at >= last.finished + backoffs.STEP.limit
        )
        if known and known.unlocked and (last is None or last.started < known.unlocked):
            is_due = True
        message = f"{subject} is held, and may start now"
        return self._act(StepKind.START_MACHINE, machine, message) if is_due else None

    def _retry_join(self, machine: MachineState) -> Act | None:
        """Retry the failed join of a held machine now and then, because a user may have repaired its disk.

        There is no wait in between, so that the hold stays a notice, and is neither a stall nor pending work.
        """
        plane, subject = self.plane, machine.instance_id
        has_failed = plane.memory.machine(subject).has_failed_rejoin
        if not has_failed or machine.status != "Running" or plane.is_paused(subject):
            return None
        if last := plane.memory.last(subject, StepKind.JOIN_WORKER):
            pause = max(backoffs.STEP.limit, _JOIN_PAUSE_FACTOR * (last.finished - last.started))
            if plane.at < last.finished + pause:
                return None
        return self._act(StepKind.JOIN_WORKER, machine, f"{subject} is held, and may have been repaired")

    def _replace_on_request(self, machine: MachineState) -> Act | Wait | None:
        """Replace a stopped machine whose Node a user has deleted.

        A start would undo that request, and register the Node again without the user's labels.
        """
        plane, subject = self.plane, machine.instance_id
        since = plane.since(symptoms.STOPPED_WITHOUT_NODE, subject)
        if since is None or not plane.was_node_deleted(machine) or machine.subscribed_until:
            return None
        if plane.at - since < CONFIRM_AFTER:
            return Wait(message=f"the Node of {subject} does not exist", until=since + CONFIRM_AFTER)
        return self._replace(machine, None, f"the Node of {subject} was deleted")

    def _start(self, machine: MachineState) -> Act | Wait:
        """Start a stopped machine, or replace it once the start has failed too often."""
        subject, now = machine.instance_id, self.plane.at
        since = self.plane.since(symptoms.STOPPED, subject) or now
        if now - since < CONFIRM_AFTER:
            return Wait(message=f"{subject} is stopped", until=since + CONFIRM_AFTER)
        if self.plane.has_given_up(subject, StepKind.START_MACHINE):
            node = self.plane.nodes.get(machine.node_name)
            # A Node whose lease has stopped is not Ready here, whatever its clock. See `leases.mark_stopped`.
            if node is not None and node.is_ready:
                message = f"ECS lists {subject} as stopped, although its Node is Ready"
                return Wait(message=message, until=now + CONFIRM_AFTER)
            tripped = self.plane.disrupted_zones.get(machine.zone_id) or self.breakers.stopped.get(self.name)
            # No user can delete a Node that is lost, and a hold destroys nothing.
            will_be_held = self.plane.memory.machine(subject).lost_node and self.plane.why_held(machine)
            is_exempt = will_be_held or self.plane.was_node_deleted(machine)
            if tripped and self.plane.memory.machine(subject).joined and not is_exempt:
                return self._wait_for_breaker(tripped)
            return self._replace(machine, None, f"{subject} does not start")
        return self._act_with_backoff(machine, StepKind.START_MACHINE, f"{subject} was stopped")

    def _handle_missing_node(self, machine: MachineState) -> Act | Wait | None:
        """Replace the machine if a user deleted its Node. If the Node was lost, restart the kubelet."""
        subject, now = machine.instance_id, self.plane.at
        since = self.plane.since(symptoms.NODE_MISSING, subject)
        if since is None:
            # It has never joined: `plan_pool` waits for it, or replaces it.
            return None
        if now - since < CONFIRM_AFTER:
            return Wait(message=f"the Node of {subject} does not exist", until=since + CONFIRM_AFTER)
        tripped = self.breakers.node_missing.get(self.name)
        if tripped and not self.plane.was_given_up(subject):
            # Many missing Nodes suggest that etcd was restored. A restarted kubelet registers its Node.
            if not self.plane.memory.tried(subject, (StepKind.RESTART_SERVICES,), max(since, now - RECENT)):
                return self._act(StepKind.RESTART_SERVICES, machine, f"{subject} has no Node; {tripped}")
            return self._wait_for_breaker(tripped)
        message = f"the Node of {subject} was deleted"
        return self._register_again(machine, since) or self._replace(machine, None, message)

    def _register_again(self, machine: MachineState, since: datetime) -> Act | Wait | None:
        """Restart the kubelet if no user deleted the Node, which has been missing since that time.

        A machine that would be held is also rebooted, because no replacement could run its pods.
        """
        subject = machine.instance_id
        deletion = self.plane.memory.last(subject, StepKind.DELETE_NODE)
        if deletion is not None and deletion.finished >= self.plane.at - RECENT:
            since, reason = deletion.finished, f"{subject} exists again, but its Node does not"
        elif self.plane.memory.machine(subject).lost_node:
            reason = f"the cluster has lost the Node of {subject}"
        else:
            return None
        steps = [StepKind.RESTART_SERVICES]
        tripped = machine.zone_id in self.plane.disrupted_zones or self.name in self.breakers.not_ready
        if self.plane.why_held(machine) and not tripped:
            steps.append(StepKind.REBOOT)
        for step in steps:
            attempts = self.plane.memory.tried(subject, (step,), since)
            if not attempts:
                return self._act(step, machine, reason)
            if self.plane.at < (until := attempts[-1].finished + GRACE_PERIODS[step]):
                return Wait(message=f"{subject} has not registered its Node again yet", until=until)
        return None

    def _handle_not_ready(self, machine: MachineState, node: NodeState) -> Act | Wait:
        subject, now = machine.instance_id, self.plane.at
        if self._has_new_disk(subject):
            return self._act_with_backoff(machine, StepKind.JOIN_WORKER, f"{subject} has a new disk")
        join = self.plane.memory.machine(subject).steps.join
        since = self.plane.since(symptoms.UNREADY, subject) or now
        if join is not None and now - join.finished < JOIN_GRACE and not join.failed:
            return Wait(message=f"{node.name} has just joined", until=join.finished + JOIN_GRACE)
        if now - since < UNHEALTHY_AFTER:
            return Wait(message=f"{node.name} is not Ready", until=since + UNHEALTHY_AFTER)
        return self._remediate(machine, node)

    def _remediate(self, machine: MachineState, node: NodeState) -> Act | Wait:
        """Return the next remediation of a NotReady Node, or wait for its time or a circuit breaker."""
        subject, now = machine.instance_id, self.plane.at
        remediation = next_remediation(self.plane.memory, subject, now)
        step = remediation.step
        message = f"{node.name} is not Ready {self.plane.describe_remediations(subject)}".rstrip()
        if not remediation.is_due(now):
            return Wait(message=f"{message}; the next step is {step.value}", until=remediation.ready_at)
        tripped = self.plane.disrupted_zones.get(machine.zone_id) or self.breakers.not_ready.get(self.name)
        if tripped and (step.traits.destructive or self._restarts_are_failing):
            return self._wait_for_breaker(tripped)
        if not step.traits.destructive:
            return self._act(step, machine, message)
        if step is StepKind.REBOOT:
            return self._drain_then(machine, node, message, step)
        return self._replace(machine, node, message, step)

    @cached_property
    def _restarts_are_failing(self) -> bool:
        """True if the pool's latest restarts have all failed recently.

        On a hung machine each restart blocks all other steps for a minute, and hundreds of machines may hang.
        """
        restarts = (
            attempt for attempt in self.plane.memory.attempts if attempt.step is StepKind.RESTART_SERVICES
        )
        latest = [attempt for attempt in restarts if attempt.group == pool_group(self.name)][-MAX_TRIES:]
        failed = len(latest) == MAX_TRIES and all(attempt.outcome is Outcome.FAILED for attempt in latest)
        return failed and self.plane.at < latest[-1].finished + backoffs.STEP.limit

    def _replace(
        self,
        machine: MachineState,
        node: NodeState | None,
        why: str,
        step: StepKind = StepKind.DELETE_MACHINE,
    ) -> Act | Wait:
        """Plan the machine's deletion or new system disk, unless a hold or the hourly limit prevents it."""
        # A subscription prevents a deletion, but not a new system disk.
        why_held = self.plane.why_held if step is StepKind.DELETE_MACHINE else self.plane.why_data_held
        if why_held(machine):
            return report_held(self.plane, machine)
        if node is not None and (problem := self._why_cannot_rejoin):
            message = (
                f"{node.name} is not Ready, and gets no new system disk until NodePool {self.name} is "
                f"corrected, because it could not join again: {problem}"
            )
            return Wait(message=message, reason_code=Reason.REFUSED)
        until = self.plane.throttled_until(pool_group(self.name), len(self._machines), machine.instance_id)
        if until is not None:
            message = f"{why}; too many machines of {self.name} were replaced within an hour"
            return Wait(message=message, until=until, reason_code=Reason.THROTTLED)
        return self._drain_then(machine, node, why, step)

    @cached_property
    def _why_cannot_rejoin(self) -> str:
        """The problem that would fail a join, if the pool is refused and has no last accepted spec."""
        plane, config = self.plane, self.plane.config
        pool = next((pool for pool in plane.observation.node_pools or () if pool.name == self.name), None)
        memory = plane.memory.pool(self.name)
        if pool is None or for_new_machines(pool, memory, config) is not None:
            return ""
        problems = find_pool_problems(pool, config, config.iaas.all_zones)
        # The limit for the size of the join's command applies to the spec as a whole.
        fatal = pool.problems or [
            problem
            for problem in problems
            if problem.field == "spec" or problem.field.startswith(_JOIN_FIELDS)
        ]
        return str(fatal[0]) if fatal else ""

    def _drain_then(
        self, machine: MachineState, node: NodeState | None, why: str, step: StepKind
    ) -> Act | Wait:
        """Drain once, then run `step`. Pods that cannot be evicted are reported, not waited for."""
        if node is not None and not self.plane.was_drained(machine.instance_id):
            return self._act(StepKind.DRAIN, machine, why)
        return self._act_with_backoff(machine, step, why)

    def _uncordon(self, machine: MachineState, node: NodeState) -> Act | Wait | None:
        """Uncordon a Node that healing cordoned. Keep a cordon set by a user or by a shrinking pool."""
        if not node.unschedulable or not self.plane.is_left_cordoned(machine.instance_id):
            return None
        return self._act_with_backoff(machine, StepKind.UNCORDON, f"{node.name} is Ready again")

    def _has_new_disk(self, subject: str) -> bool:
        """True if the machine has a new system disk and must still join with it."""
        steps = self.plane.memory.machine(subject).steps
        must_join = steps.has_new_disk or (steps.has_failed_join and steps.new_disk is None)
        return must_join and not self.plane.has_given_up(subject, StepKind.JOIN_WORKER)

    def _act_with_backoff(self, machine: MachineState, step: StepKind, why: str) -> Act | Wait:
        until = self.plane.pause_until(machine.instance_id, step)
        last = self.plane.memory.last(machine.instance_id, step)
        if until is not None and last is not None:
            prefix = f"{step.value} failed on {machine.instance_id} and will be retried: "
            return Wait(message=last.describe_failure(prefix), until=until)
        return self._act(step, machine, why)

    @cached_property
    def _advice(self) -> str:
        """How a user can have one of the pool's broken machines replaced despite a circuit breaker."""
        plane = self.plane
        broken = (
            machine
            for machine in self._machines
            if not plane.is_held(machine.instance_id)
            and any(plane.since(kind, machine.instance_id) for kind in (symptoms.UNREADY, symptoms.STOPPED))
        )
        release = advise_release(plane, self._machines) if self.name in self.breakers.node_missing else ""
        return f"check the kubelets' logs{release}" if release else advise_replacement(plane, broken)

    def _wait_for_breaker(self, why: str) -> Wait:
        return Wait(
            message=f"{why}: destructive steps are paused; {self._advice}",
            until=self.plane.at + timedelta(minutes=1),
            reason_code=Reason.CIRCUIT_BREAKER,
        )

    def _act(self, step: StepKind, machine: MachineState, reason: str) -> Act:
        target = Target(
            instance_id=machine.instance_id,
            node_name=machine.node_name,
            zone_id=machine.zone_id,
            node_pool=self.name,
        )
        return Act(step=step, target=target, reason=reason, group=pool_group(self.name))
