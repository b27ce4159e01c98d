"""Inputs and results of the activities that find, compare and restore objects."""

from collections.abc import Mapping

from pydantic import BaseModel, ConfigDict

from wdrip.errors import InvalidInput
from wdrip.models.base.text import Text
from wdrip.models.objects.reports import FoundBackup, RestorePlan, StoredList
from wdrip.models.objects.requests import KIND_FIELD, FindRequest, RestoreRequest
from wdrip.models.sandbox.dump import DumpRequest, ObjectDump

MAX_SEARCHED_BACKUPS = 10
"""A backup takes some seconds to open, or minutes if etcd is large."""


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

    def not_found_error(self, request: FindRequest, problems: Mapping[str, str]) -> InvalidInput:
        """Return the error for a search that found nothing. problems: what each backup lacks, by date."""
        dates: dict[str, list[str]] = {}
        for date, problem in problems.items():
            dates.setdefault(problem, []).append(date)
        listed = "; ".join(
            f"{problem} in backup{'s' if len(found) > 1 else ''} {', '.join(found)} of {request.source_name}"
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
        if request.namespace and all(f"namespace {request.namespace}" in problem for problem in dates):
            return InvalidInput("--namespace", listed, remedy)
        field = KIND_FIELD if request.resources else "--selector" if request.selector else "--namespace"
        return InvalidInput(field, listed, remedy)


class InspectTask(_Model):
    request: FindRequest
    dump: ObjectDump
    cluster_resources: tuple[str, ...]
    """The cluster-scoped resources that the dump includes."""
    namespace_only: bool = False
    """True to check only that the backup has the request's namespace."""


class Inspection(_Model):
    lack: Text = ""
    """Why the backup does not have the selected objects; empty if it has them."""
    missing_resources: tuple[str, ...] = ()
    """Selected cluster-scoped resources that the dump lacks. It must be requested again with them."""
    notes: tuple[Text, ...] = ()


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
