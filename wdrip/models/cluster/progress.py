"""The progress of a cluster's current operation, as `wdrip watch` and the Web UI show it."""

from datetime import datetime, timedelta
from enum import StrEnum

from pydantic import BaseModel, ConfigDict, Field

from wdrip.models.api.conditions import NEEDS_USER, Meanwhile, Reason
from wdrip.models.base.text import Text
from wdrip.models.change_state.change import Change, ChangePhase
from wdrip.models.cluster.record import Phase
from wdrip.models.cluster.reference import ClusterAnswer
from wdrip.models.reconcile.pause import Pause

_SHOWN_FOR = timedelta(minutes=10)
"""How long a finished change stays in the progress, so that a waiting command sees its outcome."""


class StepStatus(StrEnum):
    """The state of one step of an operation."""

    PENDING = "Pending"
    RUNNING = "Running"
    DONE = "Done"
    FAILED = "Failed"
    SKIPPED = "Skipped"


class Step(BaseModel):
    """One step of an operation."""

    model_config = ConfigDict(validate_assignment=True)

    name: str
    """A short, stable identifier, e.g. `etcd`."""
    title: Text
    """What the step does, e.g. `Start etcd with TLS`."""
    status: StepStatus = StepStatus.PENDING
    started: datetime | None = None
    finished: datetime | None = None
    detail: Text = ""
    """What the step is waiting for, or why it failed."""


class ChangeProgress(BaseModel):
    """How far a change has come."""

    id: str
    summary: Text
    phase: ChangePhase
    description: Text
    """The summary with the running stage, or with why it stopped."""
    stages: list[Step]

    @classmethod
    def recent(cls, change: Change | None, now: datetime) -> "ChangeProgress | None":
        """Return the progress of a change; None if it ended more than ten minutes ago."""
        if change is None or (not change.is_active and now - (change.ended or change.started) > _SHOWN_FOR):
            return None
        return cls.of(change)

    @classmethod
    def of(cls, change: Change) -> "ChangeProgress":
        """Describe each stage of the change as a step. A stopped change's current stage has failed."""
        stages, started = [], change.started
        for number, stage in enumerate(change.stages):
            step = Step(name=f"{number + 1}-{stage.kind}", title=stage.title)
            if number < change.index:
                step.status, step.started, step.finished = StepStatus.DONE, started, stage.finished
                started = stage.finished or started
            elif number > change.index:
                step.status = (
                    StepStatus.PENDING if change.phase is ChangePhase.RUNNING else StepStatus.SKIPPED
                )
            elif change.phase is ChangePhase.RUNNING:
                step.status, step.started = StepStatus.RUNNING, started
            else:
                step.status, step.started, step.finished = StepStatus.FAILED, started, change.ended
            stages.append(step)
        return cls(
            id=change.id,
            summary=change.summary,
            phase=change.phase,
            description=change.describe(),
            stages=stages,
        )

    @property
    def is_active(self) -> bool:
        return self.phase in (ChangePhase.RUNNING, ChangePhase.STOPPING)


def describe_wait(waiting_for: str, *, of_step: bool) -> str:
    """Return `waits for etcd to be healthy` for a step's wait, and otherwise `waits: i-1 is stopped`."""
    return f"waits for {waiting_for}" if of_step else f"waits: {waiting_for}"


class Progress(ClusterAnswer):
    """Result of the `progress` query: the state of the current operation."""

    model_config = ConfigDict(validate_assignment=True)

    operation: str = "create"
    phase: Phase = Phase.PENDING
    """Can be ahead of `ClusterRecord.phase`: a delete or a recovery changes it as soon as it is accepted,
    before the index entry is written. Pending until this workflow manages the cluster."""
    steps: list[Step] = Field(default_factory=list)
    waiting_for: Text = ""
    """Empty if the operation is not waiting."""
    waiting_since: datetime | None = None
    waiting_until: datetime | None = None
    then: Text = ""
    """What happens when the deadline passes."""
    condition: Text = ""
    """The reason code of the wait, e.g. `ApprovalNeeded`; `NotSeenYet` between a change and the next
    pass; otherwise empty."""
    settled: datetime | None = None
    """When a reconcile pass last found nothing to do and nothing to wait for. None while there is work, and
    before the first pass."""
    failure: Text = ""
    """Why the operation failed; empty if it has not."""
    stack_id: str = ""
    pause: Pause | None = None
    """None unless the cluster is paused."""
    change: ChangeProgress | None = None
    """The change that is running or has just ended."""

    @property
    def wait_message(self) -> str:
        """What the operation is waiting for, as a phrase."""
        running = any(step.status is StepStatus.RUNNING for step in self.steps)
        return describe_wait(self.waiting_for, of_step=running)

    @property
    def needs_user(self) -> bool:
        """True if nothing happens until a user does what `waiting_for` says."""
        if self.condition == Reason.ROLLOUT_STOPPED and self.change is not None and self.change.is_active:
            # The change stops or rolls back by itself.
            return False
        return NEEDS_USER.get(self.condition) is Meanwhile.STOPS and self.waiting_until is None
