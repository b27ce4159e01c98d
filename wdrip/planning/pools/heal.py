"""Healing the machines of node pools: remedies, with a brake and a rate limit for each pool."""

from collections.abc import Collection, Iterator
from dataclasses import dataclass
from datetime import timedelta
from functools import cached_property

from wdrip import names
from wdrip.models.observation.cluster import ApiRead, MachineState, NodeState
from wdrip.models.observation.refusal import describe_failure
from wdrip.models.reconcile.decision import Act, Gate, Settled, Target, Wait, first_of
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Outcome, pool_group
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.control_plane import ControlPlane
from wdrip.planning.healing import symptoms
from wdrip.planning.healing.circuit_breakers import BRAKED, TRIP_THRESHOLD, find_affected, is_tripped
from wdrip.planning.healing.remediation import (
    CONFIRM_AFTER,
    GRACE_PERIODS,
    UNHEALTHY_AFTER,
    next_remediation,
)
from wdrip.planning.healing.retries import JOIN_GRACE, MAX_PAUSE, MAX_TRIES, RECENT
from wdrip.planning.machine_guards import guard_step
from wdrip.planning.pools.machines import refused_join
from wdrip.planning.topology import is_node_healthy


def heal_workers(plane: ControlPlane, gate: Gate = lambda decision: decision) -> Act | Wait | Settled:
    """The next step for an unhealthy worker. Machines of pools that are being deleted, or that belong to no
    pool, are handled by pool planning.

    Settled, without a step, while the API server does not answer: no worker is judged by facts that could not
    be read.
    """
    if plane.observation.api is not Health.HEALTHY:
        return Settled()
    kept = sorted({pool.name for pool in plane.observation.node_pools or () if not pool.deleting})
    if ApiRead.NODE_POOLS in plane.observation.unreadable:
        # Starting a machine or restarting its services needs nothing of the pool's spec.
        kept = sorted(plane.memory.pools or ())
    brake = _Brake(plane, tuple(kept))
    steps = (step for pool in kept for step in _Pool(plane, pool, brake).steps())
    decision = first_of([gate(guard_step(plane, step)) for step in steps])
    return decision if isinstance(decision, Act | Wait) else Settled()


@dataclass(frozen=True)
class _Brake:
    """Which pools have so many machines with the same symptoms that a brake protects these machines."""

    plane: ControlPlane
    pools: tuple[str, ...]

    def unready(self, pool: str) -> str:
        """Why machines of the pool that are not Ready are left alone; empty when they are not."""
        return self._unready.get(pool, "")

    def vanished(self, pool: str) -> str:
        """Why machines without a Node are left alone. Apart from `unready`, so that deleting one Node of many
        that are not Ready is a person's consent to replace that machine."""
        return self._vanished.get(pool, "")

    def down(self, pool: str) -> str:
        """Why machines that do not start are left alone. Apart from `unready`, so that machines which
        somebody stopped do not keep others from being healed."""
        return self._down.get(pool, "")

    @cached_property
    def _unready(self) -> dict[str, str]:
        return self._on({symptoms.UNREADY, symptoms.NODE_MISSING})

    @cached_property
    def _vanished(self) -> dict[str, str]:
        return self._on({symptoms.NODE_MISSING})

    @cached_property
    def _down(self) -> dict[str, str]:
        return self._on({symptoms.UNREADY, symptoms.NODE_MISSING, symptoms.STOPPED})

    def _on(self, kinds: Collection[str]) -> dict[str, str]:
        """Pool to why machines with one of these symptoms are left alone in it."""
        workers = {pool: self._workers(pool) for pool in self.pools}
        everywhere = self._why("the cluster", [each for ids in workers.values() for each in ids], kinds)
        whys = {pool: self._why(f"pool {pool}", ids, kinds) or everywhere for pool, ids in workers.items()}
        return {pool: why for pool, why in whys.items() if why}

    def _workers(self, pool: str) -> list[str]:
        """Without those of a disrupted zone, which do not keep the others from being healed."""
        return [
            each.instance_id
            for each in self.plane.machines_by_pool.get(pool, ())
            if each.role == names.ROLE_WORKER and each.zone_id not in self.plane.disrupted_zones
        ]

    def _why(self, scope: str, workers: list[str], kinds: Collection[str]) -> str:
        ill = find_affected(self.plane.memory, workers, kinds, self.plane.at)
        if not is_tripped(len(ill), len(workers)):
            return ""
        return f"{len(ill)} of {len(workers)} workers of {scope} are unhealthy at once, more than {TRIP_THRESHOLD:.0%}"


@dataclass(frozen=True)
class _Pool:
    plane: ControlPlane
    name: str
    brake: _Brake

    def steps(self) -> Iterator[Act | Wait]:
        """One for each machine that needs one, oldest machine first."""
        for machine in sorted(self._machines, key=lambda each: (each.created, each.instance_id)):
            step = self._step(machine, self.plane.nodes.get(machine.node_name))
            if step is not None:
                yield step

    @property
    def _machines(self) -> tuple[MachineState, ...]:
        return self.plane.machines_by_pool.get(self.name, ())

    def _step(self, machine: MachineState, node: NodeState | None) -> Act | Wait | None:
        if not machine.is_confirmed:
            # `plan_pool` reports what it waits for.
            return None
        if machine.status == "Stopped":
            return self._start(machine)
        if not self.plane.nodes_readable or refused_join(self.plane, machine):
            # Its Node is unknown, or no remedy helps and `plan_pool` joins it again.
            return None
        if node is None:
            return self._bring_back_node(machine)
        if is_node_healthy(node, self.plane.at):
            return self._uncordon(machine, node)
        return self._heal(machine, node)

    def _start(self, machine: MachineState) -> Act | Wait:
        subject, at = machine.instance_id, self.plane.at
        since = self.plane.since(symptoms.STOPPED, subject) or at
        if at - since < CONFIRM_AFTER:
            return Wait(reason=f"{subject} is stopped", until=since + CONFIRM_AFTER)
        if self.plane.has_given_up(subject, StepKind.START_MACHINE):
            braked = self._disruption(machine) or self.brake.down(self.name)
            if braked and subject in self.plane.memory.joined:
                return self._braked(braked)
            return self._replace(machine, None, f"{subject} does not start")
        return self._try(machine, StepKind.START_MACHINE, f"{subject} was stopped")

    def _bring_back_node(self, machine: MachineState) -> Act | Wait | None:
        subject, at = machine.instance_id, self.plane.at
        missing = self.plane.since(symptoms.NODE_MISSING, subject)
        if missing is None:
            # It has never joined: pool planning waits for it, and replaces it.
            return None
        if at - missing < CONFIRM_AFTER:
            return Wait(reason=f"the Node of {subject} does not exist", until=missing + CONFIRM_AFTER)
        if vanished := self.brake.vanished(self.name):
            # Many Nodes missing at once mean that etcd went back in time; kubelets register again.
            if not self.plane.memory.tried(subject, (StepKind.RESTART_SERVICES,), at - RECENT):
                return self._act(StepKind.RESTART_SERVICES, machine, f"{subject} has no Node; {vanished}")
            return self._braked(vanished)
        return self._register_again(machine) or self._replace(
            machine, None, f"the Node of {subject} was deleted"
        )

    def _register_again(self, machine: MachineState) -> Act | Wait | None:
        """Make the kubelet of a machine that wdrip believed gone register again; no person wanted its Node
        deleted."""
        subject = machine.instance_id
        deleted = self.plane.memory.last(subject, StepKind.DELETE_NODE)
        if deleted is None or deleted.finished < self.plane.at - RECENT:
            return None
        restarted = self.plane.memory.tried(subject, (StepKind.RESTART_SERVICES,), deleted.finished)
        if not restarted:
            return self._act(StepKind.RESTART_SERVICES, machine, f"{subject} is back, without its Node")
        until = restarted[-1].finished + GRACE_PERIODS[StepKind.RESTART_SERVICES]
        if self.plane.at >= until:
            return None
        return Wait(reason=f"{subject} has time to register its Node", until=until)

    def _heal(self, machine: MachineState, node: NodeState) -> Act | Wait:
        subject, at = machine.instance_id, self.plane.at
        if self._has_new_disk(subject):
            return self._try(machine, StepKind.JOIN_WORKER, f"{subject} has a new disk")
        joined = self.plane.memory.last(subject, StepKind.JOIN_WORKER)
        since = self.plane.since(symptoms.UNREADY, subject) or at
        if joined is not None and at - joined.finished < JOIN_GRACE and joined.outcome is Outcome.DONE:
            return Wait(reason=f"{node.name} has just joined", until=joined.finished + JOIN_GRACE)
        if at - since < UNHEALTHY_AFTER:
            return Wait(reason=f"{node.name} is not Ready", until=since + UNHEALTHY_AFTER)
        return self._apply(machine, node)

    def _apply(self, machine: MachineState, node: NodeState) -> Act | Wait:
        subject, at = machine.instance_id, self.plane.at
        remedy = next_remediation(self.plane.memory, subject, at)
        why = f"{node.name} is not Ready {self.plane.describe_remediations(subject)}".rstrip()
        if not remedy.is_due(at):
            return Wait(reason=f"{why}; next {remedy.step.value}", until=remedy.ready_at)
        braked = self._disruption(machine) or self.brake.unready(self.name)
        if braked and (remedy.step.traits.destructive or self._restarts_fail):
            return self._braked(braked)
        if not remedy.step.traits.destructive:
            return self._act(remedy.step, machine, why)
        if remedy.step is StepKind.REBOOT:
            return self._drain_then(machine, node, why, remedy.step)
        return self._replace(machine, node, why, remedy.step)

    @cached_property
    def _restarts_fail(self) -> bool:
        """Whether the pool's latest restarts have all failed, a short while ago. Each takes a minute on a
        machine that hangs, everything else waits meanwhile, and hundreds may hang."""
        group, restart = pool_group(self.name), StepKind.RESTART_SERVICES
        tried = [each for each in self.plane.memory.attempts if (each.group, each.step) == (group, restart)]
        latest = tried[-MAX_TRIES:]
        failed = len(latest) == MAX_TRIES and all(each.outcome is Outcome.FAILED for each in latest)
        return failed and self.plane.at < latest[-1].finished + MAX_PAUSE

    def _disruption(self, machine: MachineState) -> str:
        """Why its zone is probably at fault; empty when it is not."""
        return self.plane.disrupted_zones.get(machine.zone_id, "")

    def _replace(
        self,
        machine: MachineState,
        node: NodeState | None,
        why: str,
        step: StepKind = StepKind.DELETE_MACHINE,
    ) -> Act | Wait:
        throttle = self.plane.throttled_until(pool_group(self.name), len(self._machines), machine.instance_id)
        if throttle is not None:
            reason = f"{why}; too many machines of {self.name} were replaced within an hour"
            return Wait(reason=reason, until=throttle, condition="Throttled")
        return self._drain_then(machine, node, why, step)

    def _drain_then(
        self, machine: MachineState, node: NodeState | None, why: str, step: StepKind
    ) -> Act | Wait:
        """Drain once, then `step`: pods that cannot be evicted are reported in the attempt, not waited
        for."""
        if node is not None and not self.plane.was_drained(machine.instance_id):
            return self._act(StepKind.DRAIN, machine, why)
        return self._try(machine, step, why)

    def _uncordon(self, machine: MachineState, node: NodeState) -> Act | Wait | None:
        """Remove a cordon that healing set; one set by a person or by a shrinking pool stays."""
        if not node.unschedulable or not self.plane.is_left_cordoned(machine.instance_id):
            return None
        return self._try(machine, StepKind.UNCORDON, f"{node.name} is Ready again")

    def _has_new_disk(self, subject: str) -> bool:
        last = self.plane.memory.last(subject, StepKind.REPLACE_SYSTEM_DISK, StepKind.JOIN_WORKER)
        if last is None or self.plane.has_given_up(subject, StepKind.JOIN_WORKER):
            return False
        replaced = last.step is StepKind.REPLACE_SYSTEM_DISK
        return (last.outcome is Outcome.DONE) if replaced else last.outcome is Outcome.FAILED

    def _try(self, machine: MachineState, step: StepKind, why: str) -> Act | Wait:
        until = self.plane.pause_until(machine.instance_id, step)
        last = self.plane.memory.last(machine.instance_id, step)
        if until is not None and last is not None:
            prefix = f"{step.value} failed on {machine.instance_id} and will be retried: "
            return Wait(reason=describe_failure(prefix, last.detail or "no reason given"), until=until)
        return self._act(step, machine, why)

    def _braked(self, why: str) -> Wait:
        return Wait(
            reason=f"{why}: nothing destructive is done; `kubectl delete node` replaces a single one",
            until=self.plane.at + timedelta(minutes=1),
            condition=BRAKED,
        )

    def _act(self, step: StepKind, machine: MachineState, reason: str) -> Act:
        target = Target(
            instance_id=machine.instance_id,
            node_name=machine.node_name,
            zone_id=machine.zone_id,
            node_pool=self.name,
        )
        return Act(step=step, target=target, reason=reason, group=pool_group(self.name))
