"""When a failed step may be retried, and how often at most."""

from datetime import datetime, timedelta
from itertools import takewhile

from wdrip.models.base.refusal import Refusal
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts import backoffs

RECENT = timedelta(hours=1)
"""Older attempts no longer count. Cluster API forgets a remediation after the same time
(`minHealthyPeriod`)."""

MAX_TRIES = 3
"""Attempts to join or start one machine; after that, a new machine is cheaper."""

SETUP_STEPS = (StepKind.GROW_POOLS, StepKind.JOIN_WORKER, StepKind.JOIN_ETCD, StepKind.JOIN_CONTROL_PLANE)
"""The steps that run the user's set-up, and can therefore take `NodeSetup.extra_time` longer."""

JOIN_GRACE = timedelta(minutes=5)
"""A Node that has just joined is NotReady until its pod network is there."""


def list_failures(
    memory: Memory, subject: str, step: StepKind, at: datetime, period: timedelta = RECENT
) -> list[Attempt]:
    """Return the step's recent failures on the subject since its last success, newest first."""
    attempts = reversed(memory.tried(subject, (step,), at - period))
    return list(takewhile(lambda attempt: attempt.outcome is not Outcome.DONE, attempts))


def count_failures(memory: Memory, subject: str, step: StepKind, at: datetime) -> int:
    """Count the step's recent failures on the subject since its last success."""
    return len(list_failures(memory, subject, step, at, RECENT))


def last_refusal(memory: Memory, subject: str, step: StepKind) -> Refusal | None:
    """Return what (a webhook, policy or quota) rejected the step's last attempt; None if nothing did."""
    last = memory.last(subject, step)
    return last.refusal if last is not None else None


def pause_until(memory: Memory, subject: str, step: StepKind, at: datetime) -> datetime | None:
    """Return when the step may be retried on the subject; None means now."""
    count = count_failures(memory, subject, step, at)
    last = memory.last(subject, step)
    if not count or last is None:
        return None
    until = last.finished + backoffs.STEP.after(count)
    return until if until > at else None


def join_grace(memory: Memory, master_id: str) -> datetime | None:
    """Return when a master that has just joined must be Ready; None unless its last join succeeded."""
    join = memory.machine(master_id).steps.join
    return join.finished + JOIN_GRACE if join is not None and not join.failed else None
