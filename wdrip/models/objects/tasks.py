"""Inputs and results of the activities that find, compare and restore objects."""

from collections.abc import Iterable, Mapping, Sequence

from pydantic import BaseModel, ConfigDict

from wdrip.errors import InvalidInput
from wdrip.models.backup.timeline import PointInTime
from wdrip.models.base.text import Text, abbreviate_list
from wdrip.models.objects.reports import FoundBackup, RestorePlan, StoredList
from wdrip.models.objects.requests import KIND_FIELD, FindRequest, RestoreRequest
from wdrip.models.sandbox.dump import DumpRequest, ObjectDump

MAX_SEARCHED_BACKUPS = 60
"""Enough for the month that the default policy retains. A backup takes some seconds to open, or minutes if
etcd is large."""


class _Model(BaseModel):
    model_config = ConfigDict(frozen=True)


class BackupSearch(_Model):
    """The backups to open one after another, newest first."""

    dates: tuple[str, ...]
    passed_over: dict[str, str] = {}
    """Why other backups are not opened, by date."""
    unsearched: tuple[str, ...] = ()
    """The oldest and newest dates of the backups beyond the search limit, if there are any."""
    dump: DumpRequest
    """The request for the objects to read from each backup."""
    is_continuous: bool = False
    """True if the cluster records deltas."""
    point: PointInTime | None = None
    earlier_points: tuple[PointInTime, ...] = ()
    """The states to open after `point`, if the deletion may have begun earlier than the deltas show."""
    dates_before_point: int = 0
    """How many of `dates` are opened before `point`."""
    notes: tuple[Text, ...] = ()
    """What the user should know if `point` is used; without a point, why there is none."""
    doubt: Text = ""
    """Why the deltas could not be searched, although they may have a newer state than the snapshots."""
    is_partial: bool = False
    """True if `point` precedes a deletion that was found without reading the older deltas."""

    @property
    def points(self) -> tuple[PointInTime, ...]:
        return (self.point, *self.earlier_points) if self.point else ()

    def with_points(self, points: Sequence[PointInTime]) -> "BackupSearch":
        return self.model_copy(
            update={"point": next(iter(points), None), "earlier_points": tuple(points[1:])}
        )

    def with_notes(self, *notes: str) -> "BackupSearch":
        """Return a copy with these notes. Unlike `model_copy`, validation truncates them."""
        return BackupSearch.model_validate(dict(self) | {"notes": tuple(filter(None, notes))})

    def with_doubt(self, doubt: str) -> "BackupSearch":
        """Return a copy with this doubt, which is also its only note."""
        return BackupSearch.model_validate(dict(self) | {"doubt": doubt, "notes": (doubt,)})

    def list_dumps(self) -> list[DumpRequest]:
        """Return the requests for the snapshots and the points in time, in the order of the search."""
        dumps = [self.dump.model_copy(update={"date": date}) for date in self.dates]
        points = [self.dump.model_copy(update={"date": point.date, "point": point}) for point in self.points]
        return [*dumps[: self.dates_before_point], *points, *dumps[self.dates_before_point :]]

    def not_found_error(self, request: FindRequest, problems: Mapping[str, str]) -> InvalidInput:
        """Return the error for a search that found nothing. problems: what each backup lacks, by date."""
        dates: dict[str, list[str]] = {}
        for date, problem in problems.items():
            dates.setdefault(problem, []).append(date)
        listed = "; ".join(
            f"{problem} in backup{'s' if len(found) > 1 else ''} {abbreviate_list(found, 10)} "
            f"of {request.source_name}"
            for problem, found in dates.items()
        )
        if request.date:
            remedy = "choose another backup, or leave --backup out to search the newest ones"
        elif self.unsearched:
            remedy = (
                f"older backups were not searched ({' to '.join(self.unsearched)}): choose one with --backup"
            )
        else:
            remedy = "no other good backup is left to search; check the spelling"
        notes = () if self.point else self.notes
        return InvalidInput(blame_field(request, dates), "; ".join((listed, *notes)), remedy)


def blame_field(request: FindRequest, problems: Iterable[str]) -> str:
    """Return the option to name in the error about a selection that was not found."""
    if request.namespace and all(f"namespace {request.namespace}" in problem for problem in problems):
        return "--namespace"
    if request.resources:
        return KIND_FIELD
    return "--selector" if request.selector else "--namespace"


class PointTask(_Model):
    request: FindRequest
    search: BackupSearch
    finds_restored: bool = False
    """True to look for the deletion of named objects even if they exist again."""
    reads_all: bool = False
    """True to read all deltas, because the deletion began before the recent ones."""


class InspectTask(_Model):
    request: FindRequest
    dump: ObjectDump
    cluster_resources: tuple[str, ...]
    """The cluster-scoped resources that the dump includes."""
    namespace_only: bool = False
    """True to check only that the backup has the request's namespace."""
    finds_cascade: bool = False
    """True to set `Inspection.needs_whole_dump`."""
    finds_restored: bool = False
    """True to set `Inspection.after_deletion`."""


class Inspection(_Model):
    lack: Text = ""
    """Why the backup does not have the selected objects; empty if it has them."""
    missing_resources: tuple[str, ...] = ()
    """Selected cluster-scoped resources that the dump lacks. It must be requested again with them."""
    notes: tuple[Text, ...] = ()
    needs_whole_dump: bool = False
    """True if a selected cluster-scoped object was deleted, so that dependents may be in any namespace."""
    after_deletion: tuple[str, ...] = ()
    """If no named object was deleted since this backup: its date, and those of older ones like it."""


class CompareTask(_Model):
    request: FindRequest
    found: FoundBackup


class PlanTask(_Model):
    request: RestoreRequest
    found: FoundBackup


class StoredPlan(_Model):
    plan: RestorePlan
    steps: StoredList
    """The `RestoreStep`s."""


class ApplyTask(_Model):
    request: RestoreRequest
    steps: StoredList
    backup_before: str = ""


class ReadinessTask(_Model):
    request: RestoreRequest
    steps: StoredList
    results: StoredList
    seconds: float
    """How long to wait for workloads that are not Ready."""
