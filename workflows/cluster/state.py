"""The `Cluster` workflow's state. `ClusterState` is passed from run to run; `RunState` lasts for one run."""

import asyncio
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import StrEnum
from itertools import accumulate
from typing import Annotated, Any

from pydantic import AfterValidator, AwareDatetime, BaseModel, ConfigDict, Field, model_validator
from temporalio.exceptions import ApplicationError

from activities.reconcile.tasks import Forget, ObservationSummary, Pass, PassTask
from activities.tasks import SizesTask, UnfinishedStages
from wdrip.models.api.conditions import Reason
from wdrip.models.backup.health import BackupHealth
from wdrip.models.base.stored import STORAGE_FORMAT
from wdrip.models.cluster.operation import MAX_OPERATIONS, Operation
from wdrip.models.cluster.progress import Progress
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.models.cluster.requests import CreateRequest, DeleteRequest, ScaleRequest
from wdrip.models.events.stream import EventStream
from wdrip.models.migrations.state import migrate_state
from wdrip.models.observation.addon import AddonHealth
from wdrip.models.reconcile.attempt import Attempt, Outcome, latest_attempts
from wdrip.models.reconcile.decision import Act, Wait
from wdrip.models.reconcile.local_data import Mount
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.problem import Problem
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.models.recovery.plan import Offer

RECONCILE, RECOVER = "keep", "recover"
"""Values of `Progress.operation`: while a running cluster is reconciled, and during a recovery."""

MAX_STATE_BYTES = 200_000
"""The size limit of the state as JSON at continue-as-new: a tenth of Temporal's limit for a payload."""

MAX_ATTEMPTS = 50
"""How many attempts the state holds in each of three groups: growing pools, all other steps, and attempts
without an Event yet. It also limits the attempts that are taken over from wdrip 0.2.0."""

_REMOVALS = (StepKind.REMOVE_MEMBER, StepKind.SHRINK_POOL)

_LATE_WRITE_WINDOW = timedelta(minutes=5)
"""For this long, a cancelled activity can still overwrite the latest attempts in the bucket's memory."""


def _drop_workers(record: ClusterRecord | None) -> ClusterRecord | None:
    return record.without_workers if record else None


class ReconcileState(BaseModel):
    """What the reconcile loop needs between passes. Anything that grows with the cluster is in the bucket."""

    model_config = ConfigDict(extra="ignore")

    attempts: list[Attempt] = Field(default_factory=list)
    """The latest attempts, oldest first, which the memory in the bucket may not have yet."""
    attempts_at: AwareDatetime | None = None
    """When attempts were last added."""
    memory_version: int = 0
    """The highest known version of the memory in the bucket; 0 if there is none."""
    seed: Memory | None = None
    """The memory that `wdrip migrate` took from 0.2.0, until a pass has written it to the bucket."""
    forget: Forget = Forget.NOTHING
    """The part of the bucket's memory that a recovery made obsolete, until a pass has rewritten it."""
    looked: ObservationSummary | None = None
    """What the last pass observed; None before the first."""
    seen: str = ""
    """A digest of what the last watch observed. The next watch compares with it, so no change is missed."""
    mounts: list[Mount] = Field(default_factory=list)
    """What the watch has reported, until a pass has written it to the bucket."""
    scale: ScaleRequest | None = None
    """An accepted `scale` that has not been written to the MasterSet yet."""
    operations: list[Operation] = Field(default_factory=list)
    """Oldest first."""
    unreported: list[Attempt] = Field(default_factory=list)
    """Attempts for which no Event has been written yet."""
    backups: BackupHealth | None = None
    """The health of the backups, from the last check; None before the first."""
    backups_seen: AwareDatetime | None = None
    """When the backups were last checked. Setting it to None makes a check due."""
    addons: AddonHealth | None = None
    """The health of the add-ons, which is checked only after a recovery and until they are healthy."""
    addons_seen: AwareDatetime | None = None
    unfinished: UnfinishedStages | None = None
    """Stages of the latest recovery that are retried whenever the add-ons are checked."""
    last_step: str = ""
    """`Act.key` of the last step; empty when another decision followed it."""
    repeated: int = 0
    """How often that step ran in a row."""
    quiet: int = 0
    """The number of waits since something last happened, for the backoff."""
    stalled_seconds: float = 0
    """For how long the running change has neither completed a stage nor removed a machine."""

    def remember(self, operation: Operation) -> None:
        """Add an operation; the oldest are dropped."""
        self.operations = [*self.operations, operation][-MAX_OPERATIONS:]

    def remember_attempts(self, attempts: Iterable[Attempt], now: datetime) -> None:
        """Add a step's attempts, dropping the oldest. A successful removal resets the time spent stalled."""
        new = list(attempts)
        self.attempts_at = now
        self.attempts = list(latest_attempts([*self.attempts, *new], MAX_ATTEMPTS))
        self.unreported = [*self.unreported, *new][-MAX_ATTEMPTS:]
        if any(attempt.step in _REMOVALS and attempt.outcome is Outcome.DONE for attempt in new):
            self.stalled_seconds = 0

    def remember_pass(self, task: PassTask, found: Pass, now: datetime) -> None:
        """Update the state from the result of a pass."""
        self.looked = found.looked
        if found.memory_version is not None:
            # The pass has saved the memory to the bucket, so drop the changes that were waiting for that.
            self.memory_version = max(self.memory_version, found.memory_version)
            self.forget, self.seed = Forget.NOTHING, None
            self.mounts = [mount for mount in self.mounts if mount not in task.mounts]
            # Keep recent attempts: a cancelled activity may still overwrite them in the bucket.
            if self.attempts_at is None or now - self.attempts_at > _LATE_WRITE_WINDOW:
                self.attempts = []
        if found.reported:
            self.unreported = [attempt for attempt in self.unreported if attempt not in task.unreported]
        decision = found.decision
        awaits_effect = isinstance(decision, Wait) and decision.reason_code == Reason.NOT_SEEN_YET
        repeats_step = isinstance(decision, Act) and decision.key == self.last_step
        if not (awaits_effect or repeats_step):
            self.last_step, self.repeated = "", 0

    def reset_after_recovery(self, *, in_place: bool) -> None:
        """Discard the observations and attempts from before a recovery. After a recovery in place the worker
        nodes are the same, so their memory is preserved."""
        fresh = ReconcileState(
            operations=self.operations,
            mounts=self.mounts,
            memory_version=self.memory_version,
            forget=Forget.MASTERS if in_place else Forget.ALL,
        )
        # Reset in place, because other parts of the workflow hold this object.
        for name in type(self).model_fields:
            setattr(self, name, getattr(fresh, name))


class MachinesToRetire(BaseModel):
    """The machines that a recovery stopped. They may go once the cluster is complete and backed up."""

    model_config = ConfigDict(extra="ignore", frozen=True)

    attempt_id: str
    instance_ids: tuple[str, ...]
    after: AwareDatetime | None = None
    """The time of the next try, after a failed one."""
    in_place: bool = True
    """False if the cluster now has another cluster's objects, which say nothing about these machines."""
    consented: dict[str, tuple[str, ...]] = Field(default_factory=dict)
    """The names of the local volumes whose loss a user has accepted, by instance id."""

    def is_due(self, now: datetime) -> bool:
        return self.after is None or now >= self.after


class Behind(StrEnum):
    """What the bucket knows that the workflow did not."""

    RECORD = "Record"
    DELETED = "Deleted"


class ClusterState(BaseModel):
    """Input of the `Cluster` workflow, and all that it carries from one run to the next.

    A client sets only the name. To adopt or delete a cluster whose workflow is gone, it also sets the record.
    """

    model_config = ConfigDict(extra="ignore")

    @model_validator(mode="before")
    @classmethod
    def _migrate(cls, stored: Any) -> Any:
        return migrate_state(stored)

    cluster: str
    format: int = STORAGE_FORMAT
    """wdrip 0.2.0 wrote none: see `starters.client.migrate`."""
    record: Annotated[ClusterRecord | None, AfterValidator(_drop_workers)] = None
    """Without the worker nodes, which only the index lists."""
    record_unsaved: bool = False
    """True if the index entry is stale. No pass runs until it is written, unless the cluster has a change."""
    bucket: str = ""
    """The name of the bucket that has the record; empty if unknown."""
    progress: Progress = Field(default_factory=Progress)
    create: CreateRequest | None = None
    """An accepted create that has not begun."""
    delete: DeleteRequest | None = None
    """An accepted delete, queued or running."""
    reconcile: ReconcileState = Field(default_factory=ReconcileState)
    events: EventStream = Field(default_factory=EventStream)
    offer: Offer | None = None
    """A recovery that is waiting for approval or, once approved, is queued."""
    lost_since: AwareDatetime | None = None
    """When an observation first found the quorum permanently lost."""
    recovered_by_itself: AwareDatetime | None = None
    """When wdrip last started a recovery without a user's approval."""
    retiring: MachinesToRetire | None = None
    has_owner: bool = False
    """True if the bucket records this workflow as the owner. 0.3.0 and earlier recorded no owner."""
    taken_over: str = ""
    """The error that showed that another workflow manages the cluster now; empty until then."""
    behind: Behind | None = None
    """Set from when the workflow finds itself behind the bucket until it has adopted the cluster again."""
    caught_up: AwareDatetime | None = None
    """When it last did so."""
    unwritten: SizesTask | None = None
    """Sizes that a recovery must still write. Until then, nothing acts on the restored objects."""

    @classmethod
    def of_record(cls, record: ClusterRecord, bucket: str) -> "ClusterState":
        """Return the state with which a workflow starts for a cluster that exists already."""
        # A record without a revision may be from 0.2.0, which stored no memory.
        had_memory = record.phase is Phase.RUNNING and record.revision.number > 0
        reconcile = ReconcileState(memory_version=int(had_memory))
        return cls(cluster=record.name, record=record, bucket=bucket, reconcile=reconcile)

    def begin(self, operation: str, phase: Phase | None = None) -> None:
        """Begin an operation, and clear the previous result so that `wdrip watch` does not report it."""
        progress = self.progress
        progress.operation, progress.phase = operation, phase or progress.phase
        progress.failure, progress.condition, progress.settled = "", "", None

    def reach(self, phase: Phase) -> None:
        """Set the phase that the operation has reached."""
        self.progress.phase = phase

    def fail(self, why: str, phase: Phase = Phase.FAILED) -> None:
        """Mark the operation as failed, with the phase in which it leaves the cluster."""
        self.progress.failure, self.progress.phase = why, phase

    def trimmed(self) -> "ClusterState":
        """Return the state for the next run, trimmed to `MAX_STATE_BYTES`.

        Only information for users is dropped, oldest first: finished operations, then unwritten Events.
        Requests, offers and whatever prevents a step from being repeated are preserved.
        """
        state = self
        excess = self._count_bytes() - MAX_STATE_BYTES
        for name in ("operations", "unreported"):
            if excess <= 0:
                break
            items = getattr(self.reconcile, name)
            # Drop the fewest items whose bytes, each with its comma, cover the excess.
            totals = list(accumulate(len(item.model_dump_json().encode()) + 1 for item in items))
            dropped = next((count for count, size in enumerate(totals, 1) if size >= excess), len(items))
            reconcile = state.reconcile.model_copy(update={name: items[dropped:]})  # type: ignore[computed-keys]
            state = state.model_copy(update={"reconcile": reconcile})
            excess = state._count_bytes() - MAX_STATE_BYTES
        return state

    def _count_bytes(self) -> int:
        return len(self.model_dump_json().encode())


@dataclass
class RunState:
    """What one run needs in memory only. None of it is stored or passed to the next run."""

    search_attributes: dict[str, str]
    """Their current values, so that only changes are upserted."""
    memo_written: bool = False
    reconcile_label: str = ""
    """The kind of the running step or the reason code of the wait, for `WdripOperation`; empty if idle."""
    scale_failure: str = ""
    """See `PassTask.scale_failure`."""
    actions_needed: tuple[Problem, ...] = ()
    """What needed a user at the last pass, for the Web UI."""
    validating_create: bool = False
    rejection: ApplicationError | None = None
    """Why an update that could have started this workflow failed."""
    ownership_only: bool = False
    """True if `adopt` took over a cluster that is not Running, so that this workflow has nothing to do."""
    create_cancelled: bool = False
    """True if the workflow was cancelled before the cluster was complete."""
    cancellation_rejected: bool = False
    """True if the workflow was cancelled later, and continues anyway."""
    create_task: asyncio.Task[None] | None = None
    interruptible_task: asyncio.Task[str | None] | None = None
    """The current iteration of the reconcile loop, or the running operation if it is interruptible."""
    applying: bool = False
    """True while the update `apply` is being handled."""
    saving_updates: int = 0
    """How many updates are writing the record."""
    revised: ClusterRecord | None = None
    """The record as it was when it got its revision. A retry of a failed write uses that revision again."""
    is_ending: bool = False
    """True if the workflow is behind the bucket, and ends instead of managing the cluster again."""
    rehearsal: asyncio.Task[None] | None = None
    last_pass: datetime | None = None

    @property
    def is_rehearsing(self) -> bool:
        return self.rehearsal is not None and not self.rehearsal.done()
