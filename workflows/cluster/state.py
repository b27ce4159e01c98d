"""The `Cluster` workflow's memory."""

from collections.abc import Iterable
from datetime import datetime, timedelta
from itertools import accumulate
from typing import Annotated, Any, Self

from pydantic import (
    AfterValidator,
    AwareDatetime,
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Field,
    ModelWrapValidatorHandler,
    SerializerFunctionWrapHandler,
    ValidationError,
    ValidatorFunctionWrapHandler,
    WrapValidator,
    field_serializer,
    model_validator,
)

from activities.reconcile.tasks import NOT_SEEN_YET, Forget, ObservationSummary, Pass, PassTask
from activities.tasks import SizesTask, UnfinishedStages
from wdrip.models.backup.health import BackupHealth
from wdrip.models.base.workflow_state import read_workflow_state
from wdrip.models.cluster.operation import MAX_OPERATIONS, Operation
from wdrip.models.cluster.progress import Progress
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.models.cluster.requests import CreateRequest, DeleteRequest, ScaleRequest
from wdrip.models.observation.addon import AddonHealth
from wdrip.models.reconcile.decision import Act, Wait
from wdrip.models.reconcile.memory import Attempt, Memory, latest_attempts
from wdrip.models.recovery.plan import Offer

MOST_BYTES = 200_000
"""Limit of the state as JSON when a run continues as another: a tenth of what Temporal accepts in one
payload."""

STATE_FORMAT = 2
"""Of `ClusterState.format`. wdrip 0.2.0 and earlier wrote none: see `starters.client.legacy_state`."""


_MEMORY = (("reconcile",), ("progress",))
"""Fields that a run which cannot read them starts without: the next pass finds again what matters."""
_NEEDED = (("reconcile", "scale"), ("reconcile", "forget"), ("progress", "phase"))
_NOTES = ("attempts", "operations", "unreported", "steps")

MAX_ATTEMPTS = 50
"""Limit of attempts that the bucket may not have yet, for growing pools and for all other steps, and of those
that no status reports yet; the latest are kept. The same limit applies to what wdrip 0.2.0 remembered."""

LATE_WRITER = timedelta(minutes=5)
"""How long a cancelled activity may still write a memory without the newest attempts."""


def _without_workers(record: ClusterRecord | None) -> ClusterRecord | None:
    return record and record.without_workers


def _understood(offer: Any, validate: ValidatorFunctionWrapHandler) -> Offer | None:
    """None for an offer of which this version does not know a part, e.g. a stage: without it, the plan would
    do something else than was shown. It is planned again. One that was approved is not left out."""
    try:
        found: Offer | None = validate(offer)
    except ValidationError:
        if isinstance(offer, dict) and offer.get("approved_by"):
            raise
        return None
    return found


def _with_key(sizes: Any) -> Any:
    """0.3.0 wrote the cluster's record in place of its key."""
    if not isinstance(sizes, dict) or "record" not in sizes:
        return sizes
    record = sizes["record"]
    key = {name: record[name] for name in ("name", "uid", "provider")} | {"epoch": record.get("epoch", 1)}
    return {"cluster": key} | {name: value for name, value in sizes.items() if name != "record"}


class ReconcileState(BaseModel):
    """What the loop remembers from one turn to the next. Whatever grows with the cluster is in the bucket."""

    model_config = ConfigDict(extra="ignore")

    attempts: list[Attempt] = Field(default_factory=list)
    """The latest, oldest first: the memory in the bucket may not have them yet."""
    attempts_at: AwareDatetime | None = None
    """When the latest of them were added."""
    memory_version: int = 0
    """Version of the newest known memory in the bucket; 0: none."""
    seed: Memory | None = None
    """What an earlier version remembered, until a pass has written it to the bucket."""
    forget: Forget = Forget.NOTHING
    """Which part of that memory belongs to another cluster, until a pass has rewritten it."""
    looked: ObservationSummary | None = None
    """What the last pass observed; None before the first."""
    seen: str = ""
    """What the last watch observed; the next one compares with it, so that no change between two is
    missed."""
    scale: ScaleRequest | None = None
    """An accepted `scale` that has not been written to the MasterSet yet."""
    operations: list[Operation] = Field(default_factory=list)
    """Oldest first."""
    unreported: list[Attempt] = Field(default_factory=list)
    """Attempts without an Event in the cluster."""
    backups: BackupHealth | None = None
    """The health of the backups, from the last check; None before the first."""
    backups_seen: AwareDatetime | None = None
    """When that check was."""
    addons: AddonHealth | None = None
    """Health of the add-ons after the latest recovery, checked until they are healthy; None: there was
    none."""
    addons_seen: AwareDatetime | None = None
    """When they were last checked."""
    unfinished: UnfinishedStages | None = None
    """Of the latest recovery; retried whenever the add-ons are checked."""
    last_step: str = ""
    """`Act.key` of the last step; empty when another decision followed it."""
    repeated: int = 0
    """How often that step ran in a row."""
    quiet: int = 0
    """Waits since something last happened."""

    def remember(self, operation: Operation) -> None:
        """Add an operation; the oldest are dropped."""
        self.operations = [*self.operations, operation][-MAX_OPERATIONS:]

    def remember_attempts(self, attempts: Iterable[Attempt], now: datetime) -> None:
        """Add a step's attempts; the oldest are dropped."""
        new, self.attempts_at = list(attempts), now
        self.attempts = list(latest_attempts([*self.attempts, *new], MAX_ATTEMPTS))
        self.unreported = [*self.unreported, *new][-MAX_ATTEMPTS:]

    def remember_pass(self, task: PassTask, found: Pass, now: datetime) -> None:
        """What is known after a pass."""
        self.looked = found.looked
        if found.memory_version is not None:
            self.memory_version = max(self.memory_version, found.memory_version)
            self.forget, self.seed = Forget.NOTHING, None
            if self.attempts_at is None or now - self.attempts_at > LATE_WRITER:
                self.attempts = []
        if found.reported:
            self.unreported = [each for each in self.unreported if each not in task.unreported]
        decision = found.decision
        waits = isinstance(decision, Wait) and decision.condition == NOT_SEEN_YET
        if not waits and not (isinstance(decision, Act) and decision.key == self.last_step):
            self.last_step, self.repeated = "", 0

    def forget_former(self, *, in_place: bool) -> None:
        """Start over after a recovery: earlier observations and attempts belong to another cluster. In place,
        the workers still belong to this one, and their memory is kept."""
        fresh = ReconcileState(
            operations=self.operations,
            memory_version=self.memory_version,
            forget=Forget.MASTERS if in_place else Forget.ALL,
        )
        for name in type(self).model_fields:
            setattr(self, name, getattr(fresh, name))


class Retiring(BaseModel):
    """Machines that a recovery has set aside, until they may be deleted."""

    model_config = ConfigDict(extra="forbid", frozen=True)

    attempt_id: str
    instance_ids: tuple[str, ...]
    after: AwareDatetime | None = None
    """Not before this time; None: as soon as the recovered cluster is complete and backed up."""

    def is_due(self, now: datetime) -> bool:
        """Whether they may be deleted, once the masters need no step."""
        return self.after is None or now >= self.after


class ClusterState(BaseModel):
    """Input of the `Cluster` workflow, and all that it carries from one run to the next.

    A starter gives the name; to keep or delete a cluster whose workflow is gone it gives the record, too.
    """

    model_config = ConfigDict(extra="ignore")

    @model_validator(mode="wrap")
    @classmethod
    def _of_another_version(cls, document: Any, validate: ModelWrapValidatorHandler[Self]) -> Self:
        return read_workflow_state(document, validate, memory=_MEMORY, needed=_NEEDED, notes=_NOTES)

    cluster: str
    format: int = STATE_FORMAT
    """Version of the format that was written."""
    record: Annotated[ClusterRecord | None, AfterValidator(_without_workers)] = None
    """Without workers: the index names them."""
    record_unsaved: bool = False
    """Whether the index is out of date: no pass reads it before it is updated."""
    bucket: str = ""
    """The bucket whose index has the record; the record does not contain it; empty: unknown."""
    progress: Progress = Field(default_factory=Progress)
    create: CreateRequest | None = None
    """An accepted create that has not begun."""
    delete: DeleteRequest | None = None
    """An accepted delete that has not begun."""
    reconcile: ReconcileState = Field(default_factory=ReconcileState)
    offer: Annotated[Offer | None, WrapValidator(_understood)] = None
    """A recovery that waits for consent or for its turn."""
    lost_since: AwareDatetime | None = None
    """When an observation first found the quorum permanently lost."""
    recovered_by_itself: AwareDatetime | None = None
    """When wdrip last began a recovery without a person's consent."""
    retiring: Retiring | None = None
    has_owner: bool = False
    """Whether the bucket names this workflow as the cluster's owner; 0.3.0 and earlier wrote no owner."""
    taken_over: str = ""
    """Why this workflow no longer keeps the cluster: another one does; empty while it keeps it."""
    unwritten: Annotated[SizesTask | None, BeforeValidator(_with_key)] = None
    """Sizes that a recovery must still write: nothing acts on the restored objects before."""

    @field_serializer("unwritten", mode="wrap")
    def _with_record(self, sizes: SizesTask | None, write: SerializerFunctionWrapHandler) -> Any:
        """With the cluster's record, which 0.3.0 needs after a roll-back."""
        return sizes and {**write(sizes), "record": self.record}

    def begin(self, operation: str, phase: Phase | None = None) -> None:
        """An operation begins, and with it a new phase, if one is given. The last result is forgotten:
        `watch` must not take it for this operation's."""
        progress = self.progress
        progress.operation, progress.phase = operation, phase or progress.phase
        progress.failure, progress.condition, progress.settled = "", "", None

    def reach(self, phase: Phase) -> None:
        """The operation has brought the cluster into that phase."""
        self.progress.phase = phase

    def fail(self, why: str, phase: Phase = Phase.FAILED) -> None:
        """The operation has failed, and leaves the cluster in that phase."""
        self.progress.failure, self.progress.phase = why, phase

    def trimmed(self) -> "ClusterState":
        """The state for the next run: unchanged, or trimmed to `MOST_BYTES`.

        Information for people is dropped first, oldest first: finished operations, then Events that wait for
        the API server. Requests, offers, and what prevents a step from being repeated stay.
        """
        kept, excess = self, self._bytes() - MOST_BYTES
        for name in ("operations", "unreported"):
            if excess <= 0:
                break
            items = getattr(self.reconcile, name)
            sizes = list(accumulate(len(each.model_dump_json().encode()) + 1 for each in items))
            gone = next((count for count, size in enumerate(sizes, 1) if size >= excess), len(items))
            reconcile = kept.reconcile.model_copy(update={name: items[gone:]})
            kept = kept.model_copy(update={"reconcile": reconcile})
            excess = kept._bytes() - MOST_BYTES
        return kept

    def _bytes(self) -> int:
        return len(self.model_dump_json().encode())
