"""Exponential backoff for steps that fail or have no effect.

If the planners ask for a step again right after it ran, then it failed, another client reverted it, or its
effect shows late. Only that step backs off: steps on other subjects go ahead.
"""

import hashlib
from collections.abc import Collection
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from wdrip.models.api.conditions import Reason
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.decision import Act, Decision, Wait
from wdrip.models.reconcile.memory import Memory, Repeat
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts import backoffs
from wdrip.planning.facts.control_plane import ControlPlane

MAX_REPEATS = 200
"""How many steps are tracked for backoff; the oldest are dropped first."""

RETRY_GAP = timedelta(seconds=30)
"""The pause between a failure on one worker node and a retry on another. Otherwise the retries for a hundred
Nodes, each waiting for a hanging webhook, would leave no time for anything else."""

_SUSPICIOUS_REPEATS = 5
"""After this many repetitions (half a minute), a lagging list no longer explains the missing effect."""


def count_repeat(memory: Memory, key: str, runs_in_a_row: int, at: datetime) -> Memory:
    """Return the memory with one more run counted for the last step, which lengthens that step's backoff.

    Several passes may follow one run, so the count rises only if a step has run since the last counting.

    key: the step's `Act.key`; empty if there is no last step.
    runs_in_a_row: the workflow's own count of the step's runs, which restarts when another step runs.
    """
    if not key:
        return memory
    counted = memory.repeats.get(_digest(key))
    if counted is None:
        count = max(runs_in_a_row, 1)
    else:
        has_newer_attempt = any(attempt.finished > counted.at for attempt in memory.attempts)
        if not has_newer_attempt and runs_in_a_row <= counted.count:
            return memory
        count = counted.count + 1
    # The Temporal worker that ran the step may have a clock that is ahead of this one.
    seen = max([at, *(attempt.finished for attempt in memory.attempts)])
    repeats = {**memory.repeats, _digest(key): Repeat(count=count, at=seen)}
    newest = sorted(repeats.items(), key=lambda item: item[1].at)[-MAX_REPEATS:]
    return memory.model_copy(update={"repeats": dict(newest)})


def is_backoff_over(memory: Memory, key: str, waits: int) -> bool:
    """True if the last step's backoff is over: the workflow has waited as many times as the step has run."""
    repeat = memory.repeats.get(_digest(key))
    return repeat is not None and waits >= repeat.count


def drop_finished_repeats(memory: Memory, pending: Collection[str]) -> Memory:
    """Reset the backoff of the steps that no planner asks for any more. pending: see `Pacer.pending`."""
    repeats = {digest: repeat for digest, repeat in memory.repeats.items() if digest in pending}
    return memory.model_copy(update={"repeats": repeats})


@dataclass
class Pacer:
    """Applies the backoff to the steps of one decision."""

    plane: ControlPlane
    released: str = ""
    """The key of a step whose backoff is over regardless of the time, see `is_backoff_over`."""
    pending: set[str] = field(default_factory=set)
    """The keys of `Memory.repeats` whose steps a planner asked for again."""
    _unobserved_etcd_change: Wait | None = None
    """The wait for a change to etcd's members that is not observed yet."""

    def pace(self, decision: Decision) -> Decision:
        """Return the decision, or a wait if its step is backing off. Call this in order of priority.

        Until the effect of a change to etcd is observed, all later changes to etcd wait too, because the
        quorum would be evaluated on stale data.
        """
        if not isinstance(decision, Act):
            return decision
        repeat = self.plane.memory.repeats.get(digest := _digest(decision.key))
        if repeat is not None:
            self.pending.add(digest)
        # The steps that need a backup are those that affect etcd, unless they run on a worker node.
        changes_etcd = decision.step.traits.needs_backup and not decision.target.node_pool
        failure = self._last_failure(decision)
        until = max(self._repeat_at(decision, repeat), self._retry_at(decision, failure))
        if until <= self.plane.at:
            if changes_etcd and self._unobserved_etcd_change:
                return self._unobserved_etcd_change
            return decision
        wait = _wait_for_backoff(decision, until, repeat, failure)
        if changes_etcd and failure is None:
            self._unobserved_etcd_change = self._unobserved_etcd_change or wait
        return wait

    def _repeat_at(self, act: Act, repeat: Repeat | None) -> datetime:
        """Return the earliest time at which a step that had no visible effect may run again."""
        now = self.plane.at
        # `released` is the step whose backoff is known to be over. A time far ahead is from a wrong clock.
        if repeat is None or act.key == self.released or repeat.at > now + backoffs.NO_EFFECT.limit:
            return now
        return repeat.at + backoffs.NO_EFFECT.after(repeat.count)

    def _retry_at(self, act: Act, failure: Attempt | None) -> datetime:
        """Return the earliest time at which a failed step may be retried."""
        target = act.target
        retry_at = self.plane.at
        # Steps of pools are exempt: their planner counts its failures, and retries the first one at once.
        if not target.node_pool and not target.launches:
            retry_at = max(retry_at, self.plane.pause_until(target.subject, act.step) or retry_at)
        is_node_step = target.instance_id and (target.node_pool or act.step is StepKind.DELETE_NODE)
        if failure and is_node_step:
            # Pause after a failure on another Node too, or retries on many Nodes would starve other steps.
            last = self.plane.memory.attempts[-1]
            if last.outcome is Outcome.FAILED and last.subject != failure.subject:
                retry_at = max(retry_at, last.finished + RETRY_GAP)
        return retry_at

    def _last_failure(self, act: Act) -> Attempt | None:
        """Return the step's last attempt if it failed."""
        subjects = (act.target.subject, *act.target.instance_ids)
        attempts = [
            attempt for subject in subjects for attempt in self.plane.memory.tried(subject, (act.step,))
        ]
        if act.target.node_pool:
            attempts = [attempt for attempt in attempts if attempt.group == act.group]
        last = max(attempts, key=lambda attempt: attempt.finished, default=None)
        return last if last is not None and last.outcome is Outcome.FAILED else None


def _wait_for_backoff(act: Act, until: datetime, repeat: Repeat | None, failure: Attempt | None) -> Wait:
    pool = f"pool {act.target.node_pool}" if act.target.node_pool else ""
    subject = act.target.instance_id or pool
    step = f"{act.step.value} of {subject}" if subject else act.step.value
    if failure is not None:
        message = failure.describe_failure(f"{step} failed and will be retried: ")
        return Wait(message=message, until=until, reason_code=Reason.STEP_FAILED)
    if repeat is not None and repeat.count >= _SUSPICIOUS_REPEATS:
        message = (
            f"{step} ran {repeat.count} times without effect ({act.reason}); check whether a controller or "
            "a mutating webhook reverts it"
        )
    else:
        message = f"{step} has run, but its effect has not been observed yet"
    return Wait(message=message, until=until, reason_code=Reason.NOT_SEEN_YET)


def _digest(key: str) -> str:
    return hashlib.sha256(key.encode()).hexdigest()[:16]
