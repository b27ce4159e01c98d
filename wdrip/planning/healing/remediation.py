"""The remedies for an unhealthy machine, how long each may take, and which were tried."""

from collections.abc import Collection
from dataclasses import dataclass
from datetime import datetime, timedelta

from wdrip.models.reconcile.memory import Memory, Outcome
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.healing.retries import FIRST_PAUSE, RECENT

HEARTBEAT = timedelta(seconds=40)
"""A Node is marked NotReady when its kubelet has been silent for this long
(`--node-monitor-grace-period`)."""

UNHEALTHY_AFTER = 2 * HEARTBEAT
"""Two heartbeat periods of NotReady; with the one before the mark, 120 s after the kubelet fell silent."""

CONFIRM_AFTER = timedelta(seconds=20)
"""For a symptom that is certain unless a list lags: longer than one look takes."""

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
"""How long a remedy may take to help: a Node is Ready again within seconds, after a reboot within a minute or
two, on a new disk after an installation. Ten minutes is Cluster API's `nodeStartupTimeout`."""


@dataclass(frozen=True)
class Remedy:
    """The next remedy for a machine, not before `ready_at`."""

    step: StepKind
    ready_at: datetime

    def due(self, at: datetime) -> bool:
        """Whether its time has come."""
        return at >= self.ready_at


def next_remediation(
    memory: Memory,
    instance_id: str,
    at: datetime,
    skipped: Collection[StepKind] = (),
    first: StepKind = REMEDIATIONS[0],
) -> Remedy:
    """The remedy after the strongest one tried recently; `first` again when none was.

    skipped: remedies that must not be used now, e.g. because a projection forbids them; never the last one.
    first: the mildest that makes sense, e.g. a lost data directory needs no restart.
    """
    tried = memory.tried(instance_id, REMEDIATIONS, at - RECENT)
    strongest = max((REMEDIATIONS.index(each.step) for each in tried), default=-1)
    left = [
        each for each in REMEDIATIONS[max(strongest + 1, REMEDIATIONS.index(first)) :] if each not in skipped
    ]
    step = left[0] if left else REMEDIATIONS[-1]
    if not tried:
        return Remedy(step, at)
    last = tried[-1]
    # A remedy that could not be carried out has no effect to wait for.
    pause = GRACE_PERIODS[last.step] if last.outcome is Outcome.DONE else FIRST_PAUSE
    return Remedy(step, last.finished + pause)


def under_way(memory: Memory, instance_id: str, at: datetime) -> datetime | None:
    """Until when wdrip waits for the last remedy on this machine to take effect; None when it does not."""
    tried = memory.tried(instance_id, REMEDIATIONS, at - RECENT)
    if not tried or tried[-1].outcome is not Outcome.DONE:
        return None
    until = tried[-1].finished + GRACE_PERIODS[tried[-1].step]
    return until if until > at else None


def describe_remediations(
    memory: Memory, instance_id: str, at: datetime, since: datetime | None = None
) -> str:
    """The remedies tried since then, e.g. `after RestartServices, Reboot (failed)`; empty when nothing was.

    since: None: recently.
    """
    words = [
        each.step.value + (" (failed)" if each.outcome is Outcome.FAILED else "")
        for each in memory.tried(instance_id, REMEDIATIONS, since or at - RECENT)
    ]
    return f"after {', '.join(words)}" if words else ""
