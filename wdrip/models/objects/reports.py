"""Plans and results. A workflow's history has their counts; the lists of objects are in the bucket."""

from collections.abc import Iterable, Mapping
from enum import StrEnum

from pydantic import AwareDatetime, BaseModel, ConfigDict, Field

from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.backup.shared_resources import SharedResources
from wdrip.models.backup.timeline import PointInTime, format_exact_time
from wdrip.models.base.text import Text, abbreviate_list
from wdrip.models.recovery.plan import advise_on_sharing
from wdrip.models.sandbox.dump import ObjectDump

MAX_SAMPLES = 20
"""How many objects a plan or a result names inline, for clients that cannot read the bucket."""

UNKNOWN_CASCADE = "it is not known what the deletion took with it"


class _Model(BaseModel):
    model_config = ConfigDict(frozen=True)


class StoredList(_Model):
    """A list of any length, in encrypted parts in the bucket."""

    prefix: str
    parts: int = 0


class Action(StrEnum):
    """What a restore plans to do with an object."""

    CREATE = "create"
    OVERWRITE = "overwrite"
    SKIP = "skip"
    REFUSE = "refuse"


class Outcome(StrEnum):
    RESTORED = "restored"
    SKIPPED = "skipped"
    REFUSED = "refused"


class Change(StrEnum):
    """What happened to an object since a backup."""

    DELETED = "deleted"
    CHANGED = "changed"
    ADDED = "added"


class ListedObject(_Model):
    """One line of a plan, a result or a comparison. It never includes the object's content."""

    namespace: str = ""
    group: str = ""
    kind: str
    name: str
    message: str = ""

    @property
    def reference(self) -> str:
        """The object as kubectl accepts it, e.g. `deployment/web` or `cart.example.com/one`."""
        is_custom = "." in self.group and not self.group.endswith(".k8s.io")
        group = f".{self.group}" if is_custom else ""
        return f"{self.kind.lower()}{group}/{self.name}"

    @property
    def full_name(self) -> str:
        return f"{self.reference} in {self.namespace}" if self.namespace else self.reference


class PlannedObject(ListedObject):
    action: Action
    routine: bool = False
    """True if the object is skipped for a harmless reason: it exists, or a controller recreates it."""
    warnings: tuple[str, ...] = ()
    """What the user should know about the object before approving the plan."""


class RestoredObject(ListedObject):
    outcome: Outcome
    routine: bool = False


class ChangedObject(ListedObject):
    change: Change
    fields: tuple[str, ...] = ()
    """The paths that differ, e.g. `spec.replicas` or `data.password`; never their values."""


class FoundBackup(_Model):
    """The backup that has the selected objects. The result of the `FindObjects` workflow."""

    dump: ObjectDump
    notes: tuple[Text, ...] = ()
    """Why newer backups are not used, and which kinds could not be read."""
    doubts: tuple[Text, ...] = ()
    """Why this state may be older than the one that was asked for, or wrong."""
    whole_dump: ObjectDump | None = None
    """The same backup with all namespaces, if a restore must look for dependents outside of `dump`."""

    @property
    def origin(self) -> str:
        return describe_origin(self.dump.date, self.dump.point)


class _Report(_Model):
    source: str
    """The cluster whose backup was read."""
    backup: str
    """The backup's date."""
    taken_at: AwareDatetime
    notes: tuple[Text, ...] = ()
    objects: StoredList
    point: PointInTime | None = Field(None, exclude_if=lambda point: point is None)
    """Set if deltas were replayed. `backup` is then their base snapshot, and `taken_at` the point's time."""

    @property
    def origin(self) -> str:
        return describe_origin(self.backup, self.point)

    @property
    def option(self) -> str:
        """The command-line option that selects the same state again."""
        return f"--at {format_exact_time(self.point.time)}" if self.point else f"--backup {self.backup}"


class BackupDiff(_Report):
    """The result of the `DiffBackup` workflow. `objects` lists `ChangedObject`s."""

    counts: dict[Change, int]
    not_compared: int = 0
    """How many kinds could not be listed, in the backup or in the cluster."""


class PlannedCascade(_Model):
    """What the deletion of the selected objects took with it. `objects` lists `PlannedObject`s."""

    included: bool
    """True if the plan includes these objects. If not, the actions are those that `cascade` would take."""
    recorded: bool
    """False if no delta has the deletion, so that dependents deleted separately may be among the objects."""
    counts: dict[Action, int]
    samples: tuple[Text, ...] = ()
    """The first objects, except those that exist or are left to their controllers."""
    objects: StoredList

    @property
    def left_out(self) -> int:
        """The number of objects that only a request with `cascade` tries to restore."""
        return 0 if self.included else sum(self.counts.values()) - self.counts[Action.SKIP]


class RestorePlan(_Report):
    """What a restore will do. `objects` lists `PlannedObject`s, in the order of the restore."""

    id: str
    counts: dict[Action, int]
    samples: tuple[Text, ...] = ()
    """The first objects that will be overwritten, that need attention, or that will be created."""
    source_answers: bool = False
    """True if the backup is another cluster's, whose API server responded when this was planned."""
    shared_resources: SharedResources | None = None
    """For another cluster's backup: the planned objects that both clusters would act on."""
    warnings: tuple[Text, ...] = ()
    """The first warnings, each with the objects to which it applies."""
    cascade: PlannedCascade | None = Field(None, exclude_if=lambda cascade: cascade is None)
    """None if the deletion of the selected objects took no other objects with it."""
    doubts: tuple[Text, ...] = ()
    """See `FoundBackup.doubts`. Consent in advance does not cover them."""

    @property
    def changes(self) -> int:
        return self.counts[Action.CREATE] + self.counts[Action.OVERWRITE]

    def check_consent(self) -> PermanentError | None:
        """Return an error if consent in advance (`--yes`) does not cover this plan, else None."""
        if not self.doubts:
            return None
        return PermanentError(
            f"--yes covers only the state that was asked for, so nothing was changed: {self.doubts[0]}",
            remedy="repeat the command without --yes, and confirm its plan",
        )

    def check_sharing(self, *, allowed: bool) -> InvalidInput | None:
        """Return an error if two running clusters would compete for cloud resources, else None."""
        shared = self.shared_resources
        if allowed or not self.source_answers or shared is None or not shared.may_conflict:
            return None
        return InvalidInput(
            "--from",
            f"the API server of {self.source} still answers, and both clusters would act on "
            f"{shared.describe()}",
            advise_on_sharing(self.source, "`wdrip restore`"),
        )


class AppliedPlan(_Model):
    """The outcome of the planned objects. `objects` lists `RestoredObject`s."""

    counts: dict[Outcome, int]
    refusals: tuple[Text, ...] = ()
    """The first objects that were refused, each with the reason."""
    objects: StoredList


class Readiness(_Model):
    """The selected workloads after a restore. `objects` lists those that are not Ready, with the reasons."""

    total: int
    ready: int
    samples: tuple[Text, ...] = ()
    """The first workloads that are not Ready. The reasons may quote content, so only `objects` has them."""
    objects: StoredList

    def describe(self) -> str:
        return f"{self.ready} of {self.total} workloads are Ready"


class RestoreResult(_Model):
    """The result of the `RestoreObjects` workflow."""

    plan: RestorePlan
    applied: AppliedPlan | None = None
    """None after a dry run, and if the plan was withdrawn or not approved in time."""
    backup_before: str = ""
    """The date of the backup that was taken before objects were overwritten."""
    workloads: Readiness | None = None
    """None if the plan was not carried out, or the workloads could not be checked."""

    @property
    def is_ready(self) -> bool:
        return self.workloads is not None and self.workloads.ready == self.workloads.total

    def describe_workloads(self) -> str:
        return self.workloads.describe() if self.workloads else "the workloads could not be checked"


class ObjectsState(_Model):
    """The response of the query `state`."""

    waiting_for: str
    """What the workflow is waiting for, e.g. `the plan`."""
    plan: RestorePlan | None = None
    needs_approval: bool = False


def describe_origin(date: str, point: PointInTime | None) -> str:
    """Name a snapshot or a point in time, e.g. `backup 20211002-1024`."""
    return f"revision {point.revision} ({format_exact_time(point.time)})" if point else f"backup {date}"


def describe_counts(counts: Mapping[Change, int] | Mapping[Outcome, int]) -> str:
    """Return e.g. `12 restored, 3 skipped, 0 refused`."""
    return ", ".join(f"{counts[state]} {state}" for state in (*Change, *Outcome) if state in counts)


def group_warnings(objects: Iterable[PlannedObject], limit: int = 3) -> list[str]:
    """Return one line for each distinct warning, with the names of up to `limit` affected objects."""
    names: dict[str, list[str]] = {}
    for planned in objects:
        for warning in planned.warnings:
            names.setdefault(warning, []).append(planned.full_name)
    return [f"{abbreviate_list(subjects, limit)}: {warning}" for warning, subjects in names.items()]
