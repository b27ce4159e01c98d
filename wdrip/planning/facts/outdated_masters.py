"""Which masters are outdated, and whether their replacements have succeeded or failed."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import datetime
from functools import cached_property
from itertools import takewhile

from wdrip import names
from wdrip.models.change_state.change import StageKind
from wdrip.models.cluster.digests import DesiredSpecs
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.reconcile.attempt import MASTERS, Attempt, Outcome
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.retries import MAX_TRIES
from wdrip.planning.facts.topology import Master

MAX_FAILURES = 2
"""How often a new master may fail to start its control plane, or fail its check. The limit is low because
etcd has an even number of voters until that master is removed."""

_FINAL_STEPS = (StepKind.JOIN_CONTROL_PLANE, StepKind.CHECK_MASTER)
_JOINS = (StepKind.START_MACHINE, StepKind.JOIN_ETCD, StepKind.PROMOTE_MEMBER, *_FINAL_STEPS)
_REMOVALS = tuple(kind for kind in StepKind if kind.traits.replaces)


def list_failed_drains(memory: Memory, instance_id: str, since: datetime | None = None) -> list[Attempt]:
    """Return the drains of the machine that have failed since its last successful one, the latest first."""
    drains = reversed(memory.tried(instance_id, (StepKind.DRAIN,), since))
    return list(takewhile(lambda drain: drain.outcome is Outcome.FAILED, drains))


@dataclass(frozen=True)
class OutdatedMasters:
    """Compares the masters with the desired spec in the cluster's record."""

    masters: Sequence[Master]
    memory: Memory
    record: ClusterRecord | None

    @cached_property
    def ids(self) -> frozenset[str]:
        """The instance ids of the outdated masters, including deleted ones that the memory still lists."""
        if self.record is None:
            return frozenset()
        specs = DesiredSpecs.of(self.record)
        return frozenset(instance for instance, tag in self._specs.items() if specs.is_master_outdated(tag))

    @cached_property
    def voters(self) -> tuple[Master, ...]:
        """The outdated masters that vote in etcd."""
        return tuple(master for master in self.masters if master.id in self.ids and master.is_voter)

    @cached_property
    def unchecked(self) -> frozenset[str]:
        """Ids of the new masters that must still pass CheckMaster before they serve or replace a master."""
        return frozenset(instance for instance in self._new_ids if not self._has_passed(instance))

    @cached_property
    def failed(self) -> dict[str, str]:
        """Why each master that failed to join during a change must be removed, by instance id."""
        reasons = {instance: self._why_failed(instance) for instance in sorted(self.unchecked)}
        if self.record is not None and self.record.change is not None:
            # These masters cannot finish joining: the cluster's join configuration no longer matches them.
            reasons |= {
                master.id: f"{master.id} is outdated before it has joined"
                for master in self.masters
                if master.id in self.ids and self._is_unfinished(master)
            }
        return {instance: why for instance, why in reasons.items() if why}

    @cached_property
    def failure(self) -> str:
        """Why the replacement of the outdated masters must stop; empty if it may go on."""
        if reasons := [why for instance, why in self.failed.items() if instance in self._new_ids]:
            return reasons[0]
        replaced = sorted(instance for instance in self._new_ids if self._was_replaced(instance))
        if len(replaced) >= MAX_FAILURES:
            return f"the new masters {', '.join(replaced)} became unhealthy and had to be replaced"
        return self._why_not_drained() or self._why_no_launch()

    def choose(self, candidates: Collection[str]) -> Master | None:
        """Return the next master to replace; None unless a change is replacing the masters.

        A master whose removal has begun comes first, then the oldest. The etcd leader comes last.
        """
        if self._rollout_started is None or self.failure:
            return None
        allowed = (master for master in self.voters if master.id in candidates)
        # A master that is being removed is no load balancer backend any more. `voters` is oldest first.
        return min(allowed, key=lambda master: (master.is_backend, master.is_leader), default=None)

    @cached_property
    def _rollout_started(self) -> datetime | None:
        """The change's start time while it is replacing outdated masters; otherwise None.

        Once the last outdated master has left etcd, no master is left to roll back to, so new masters are
        healed as usual.
        """
        record = self.record
        if record is None or record.change is None or record.stage_kind is not StageKind.ROLL_MASTERS:
            return None
        return record.change.started if self.voters else None

    @cached_property
    def _specs(self) -> dict[str, str]:
        """The spec of each current or remembered master, by instance id."""
        known = self.memory.machines.items()
        remembered = {id_: machine.spec for id_, machine in known if machine.role == names.ROLE_MASTER}
        return remembered | {master.id: master.machine.spec for master in self.masters}

    @cached_property
    def _new_ids(self) -> tuple[str, ...]:
        """The up-to-date masters that join, or have joined, during the change."""
        if self._rollout_started is None:
            return ()
        outside_load_balancer = {master.id for master in self.masters if not master.is_backend}

        def is_new(instance_id: str) -> bool:
            has_not_joined = not self.memory.machine(instance_id).joined
            tried_during_change = bool(self._attempts(instance_id, StepKind.JOIN_CONTROL_PLANE))
            # Old attempts are forgotten, so after a long pause only the load balancer shows that it is new.
            return has_not_joined or tried_during_change or instance_id in outside_load_balancer

        up_to_date = self._specs.keys() - self.ids
        return tuple(filter(is_new, up_to_date))

    def _attempts(self, instance_id: str, *steps: StepKind) -> tuple[Attempt, ...]:
        return self.memory.tried(instance_id, steps, self._rollout_started)

    def _failures(self, instance_id: str, *steps: StepKind) -> list[Attempt]:
        return [
            attempt for attempt in self._attempts(instance_id, *steps) if attempt.outcome is Outcome.FAILED
        ]

    def _has_passed(self, instance_id: str) -> bool:
        return any(
            check.outcome is Outcome.DONE for check in self._attempts(instance_id, StepKind.CHECK_MASTER)
        )

    def _was_replaced(self, instance_id: str) -> bool:
        """True if healing has begun to replace the new master. Steps before it joined etcd do not count."""
        joins = self._attempts(instance_id, StepKind.JOIN_ETCD)
        if not joins and self.memory.machine(instance_id).joined:
            # It has joined, but that attempt is no longer recorded, so it is unknown which steps came later.
            return False
        since = joins[0].finished if joins else self._rollout_started
        removal_steps = self.memory.tried(instance_id, _REMOVALS, since)
        # The group MASTERS shows that healing ran the step.
        return any(attempt.group == MASTERS for attempt in removal_steps)

    def _why_failed(self, instance_id: str) -> str:
        """Return why a new master counts as failed: repeated errors, or healing replaced it. Else empty."""
        out_of_tries = any(len(self._failures(instance_id, step)) >= MAX_FAILURES for step in _FINAL_STEPS)
        if not out_of_tries and not self._was_replaced(instance_id):
            return ""
        if failures := self._failures(instance_id, *_JOINS):
            return f"{failures[-1].step.value} failed on the new master {instance_id}: {failures[-1].detail}"
        return f"the new master {instance_id} did not become healthy"

    def _is_unfinished(self, master: Master) -> bool:
        """True if the master has not finished joining, and is not behind the load balancer."""
        last = self.memory.last(master.id, *_FINAL_STEPS)
        has_failed = last is not None and last.outcome is Outcome.FAILED
        return not master.is_backend and (has_failed or not self.memory.machine(master.id).joined)

    def _why_not_drained(self) -> str:
        """Return the drain error of an outdated master that has failed MAX_TRIES drains; else empty."""
        if self._rollout_started is None:
            return ""
        for master in self.voters:
            # Ignore healing's drains (the attempts with a `group`): their failures block nothing.
            drains = list_failed_drains(self.memory, master.id, self._rollout_started)
            failed = [drain for drain in drains if not drain.group]
            if len(failed) >= MAX_TRIES:
                return f"master {master.id} stays: {failed[0].detail}"
        return ""

    def _why_no_launch(self) -> str:
        """Return the cloud's errors if the last launches in every zone have failed."""
        if self._rollout_started is None or self.record is None:
            return ""
        errors = []
        for zone in self.record.config.iaas.all_zones:
            last_launches = self._attempts(zone, StepKind.LAUNCH_MASTER)[-MAX_TRIES:]
            if sum(launch.outcome is Outcome.FAILED for launch in last_launches) < MAX_TRIES:
                return ""
            errors.append(f"{zone}: {last_launches[-1].detail}")
        return f"no zone could provide a new master: {'; '.join(errors)}"
