"""The remediations of an unhealthy machine: their order, and how long each may take to help."""

from collections.abc import Collection
from dataclasses import dataclass
from datetime import datetime, timedelta

from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts import backoffs
from wdrip.planning.facts.retries import RECENT

HEARTBEAT = timedelta(seconds=40)
"""A Node is marked NotReady when its kubelet has not reported for this long (`--node-monitor-grace-period`).
"""

UNHEALTHY_AFTER = 2 * HEARTBEAT
"""How long a Node must be NotReady before remediation: 120 s after its kubelet last reported."""

CONFIRM_AFTER = timedelta(seconds=20)
"""How long a symptom must last to rule out a lagging list. Longer than one observation takes."""

REMEDIATIONS = (
    StepKind.RESTART_SERVICES,
    StepKind.REBOOT,
    StepKind.REPLACE_SYSTEM_DISK,
    StepKind.DELETE_MACHINE,
)
"""In this order: each costs more than the previous one."""

GRACE_PERIODS = {
    StepKind.RESTART_SERVICES: timedelta(minutes=1),
    StepKind.REBOOT: timedelta(minutes=3),
    StepKind.REPLACE_SYSTEM_DISK: timedelta(minutes=10),
    StepKind.DELETE_MACHINE: timedelta(minutes=5),
}
"""How long a remediation may take to help. A Node is Ready within seconds of a restart, within a minute or
two of a reboot, and on a new disk after an installation. Ten minutes is Cluster API's `nodeStartupTimeout`.
"""


@dataclass(frozen=True)
class Remediation:
    """The next remediation of a machine, which must not start before `ready_at`."""

    step: StepKind
    ready_at: datetime

    def is_due(self, at: datetime) -> bool:
        return at >= self.ready_at


def next_remediation(
    memory: Memory,
    instance_id: str,
    at: datetime,
    skipped: Collection[StepKind] = (),
    first: StepKind = REMEDIATIONS[0],
) -> Remediation:
    """Return the remediation that follows the strongest recent one; `first` if there was none.

    skipped: remediations that must not run now, e.g. because of the quorum. Deletion is never skipped.
    first: the mildest one that can help; e.g. a restart does not bring back a lost data directory.

    After a pause the sequence starts over, so that a new disk does not immediately wipe a user's repair.
    """
    tried = memory.tried(instance_id, REMEDIATIONS, memory.not_before_resume(at - RECENT, instance_id))
    strongest = max((REMEDIATIONS.index(attempt.step) for attempt in tried), default=-1)
    start = max(strongest + 1, REMEDIATIONS.index(first))
    step = next((kind for kind in REMEDIATIONS[start:] if kind not in skipped), REMEDIATIONS[-1])
    if not tried:
        return Remediation(step, at)
    last = tried[-1]
    # A remediation that failed has no effect to wait for.
    pause = GRACE_PERIODS[last.step] if last.outcome is Outcome.DONE else backoffs.STEP.after(1)
    return Remediation(step, last.finished + pause)


def grace_until(memory: Memory, instance_id: str, at: datetime) -> datetime | None:
    """Return when the grace period of the machine's last remediation ends; None if it has ended."""
    tried = memory.tried(instance_id, REMEDIATIONS, at - RECENT)
    if not tried or tried[-1].outcome is not Outcome.DONE:
        return None
    until = tried[-1].finished + GRACE_PERIODS[tried[-1].step]
    return until if until > at else None


def describe_remediations(
    memory: Memory, instance_id: str, at: datetime, since: datetime | None = None
) -> str:
    """List the remediations after `since`, e.g. `after RestartServices, Reboot (failed)`; empty if none.

    since: None means within the last hour.
    """
    steps = [
        attempt.step.value + (" (failed)" if attempt.outcome is Outcome.FAILED else "")
        for attempt in memory.tried(instance_id, REMEDIATIONS, since or at - RECENT)
    ]
    return f"after {', '.join(steps)}" if steps else ""
