"""Searches backups in a sandbox and reports the progress, for all workflows of this folder."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import timedelta
from itertools import groupby

from temporalio import workflow
from temporalio.common import SearchAttributeKey
from temporalio.exceptions import ActivityError, ApplicationError, FailureError, is_cancelled_exception

with workflow.unsafe.imports_passed_through():
    from activities.objects.points import ObjectPoints
    from activities.objects.search import ObjectSearches
    from activities.sandbox.dumps import SandboxRequests
    from wdrip import names
    from wdrip.errors import InvalidInput
    from wdrip.failures import INVALID_INPUT
    from wdrip.models.backup.index import Quality
    from wdrip.models.cluster.reference import find_missing_field
    from wdrip.models.objects.reports import UNKNOWN_CASCADE, FoundBackup, ObjectsState, describe_origin
    from wdrip.models.objects.requests import DiffRequest, FindRequest, RestoreRequest
    from wdrip.models.objects.tasks import BackupSearch, Inspection, InspectTask, PointTask, blame_field
    from wdrip.models.sandbox.dump import DumpRequest, ObjectDump
    from wdrip.models.sandbox.machine import MACHINE_LIFETIME
    from wdrip.names import Queue
from workflows.common.failures import describe_failure, invalid_request, reject_if, unwrap
from workflows.common.progress import show_text
from workflows.common.run_activity import run_activity, run_check

CHECK_DEADLINE = timedelta(minutes=5)
READ_DEADLINE = timedelta(minutes=30)
"""The timeout for reading all objects of a backup and of the cluster."""
_MAX_SEPARATE_NOTES = 3
"""More consecutive backups that are skipped for the same reason share one note."""

_BAD_SNAPSHOT = "the snapshot is bad"
_UNREADABLE = (_BAD_SNAPSHOT, f"it is {Quality.BAD}", f"it is {Quality.UNVERIFIED}")
"""The reasons for skipping a backup that do not tell whether it has the selected objects."""

_CLOSE_DEADLINE = timedelta(minutes=15)

_CLUSTER = SearchAttributeKey.for_keyword(names.SEARCH_CLUSTER)
_OPERATION = SearchAttributeKey.for_keyword(names.SEARCH_OPERATION)


class ObjectsRun:
    """The progress of one workflow run, as the query `state` returns it."""

    def __init__(self) -> None:
        self.state = ObjectsState(waiting_for="a worker")

    def show(self, waiting_for: str, **changes: object) -> None:
        self.state = self.state.model_copy(update={"waiting_for": waiting_for, **changes})
        show_text(f"Waiting for {waiting_for}")

    @contextmanager
    def start(self, request: DiffRequest, operation: str) -> Iterator[None]:
        """Validate the request. If the `with` block fails, show why, and raise the root cause."""
        workflow.upsert_search_attributes(
            [_CLUSTER.value_set(request.cluster), _OPERATION.value_set(operation)]
        )
        self.show(waiting_for="the request to be checked")
        try:
            reject_if(find_missing_field(request.cluster, request))
            if request.model_extra:
                remedy = f"the known fields are: {', '.join(type(request).model_fields)}"
                raise invalid_request(", ".join(request.model_extra), "is unknown", remedy)
            yield
        except FailureError as error:
            show_text(f"Failed: {describe_failure(error)}")
            raise unwrap(error) from error

    async def find_backup(
        self,
        request: FindRequest,
        *,
        namespace_only: bool = False,
        restore: RestoreRequest | None = None,
        reads_all: bool = False,
    ) -> FoundBackup:
        """Return the newest backup that has the selected objects. If none has, close the sandbox.

        The candidates are snapshots and the states of continuous backup at one moment. That is the time
        `request.at` or, for a `restore`, the moment just before the objects were deleted.
        """
        search = await self._plan_search(request, restore, reads_all=reads_all)
        problems: dict[str, str] = {}
        # With --cascade, a backup whose named objects still exist is used only if no older one has them.
        fallback: FoundBackup | None = None
        for candidate in search.list_dumps():
            if candidate.point is None and candidate.date in problems:
                continue
            origin = describe_origin(candidate.date, candidate.point)
            self.show(waiting_for=f"{origin} of {request.source_name} to be opened in a sandbox")
            try:
                dump, inspection = await _inspect(request, candidate, namespace_only, restore)
                why_unusable = inspection.lack
            except ActivityError as error:
                # Continue only if this backup is to blame, and the search has others.
                if len(search.dates) <= 1 or not await _is_backup_bad(candidate, error):
                    await close_sandbox(request.cluster)
                    raise
                why_unusable = _BAD_SNAPSHOT
            if not why_unusable:
                notes = _explain_choice(search, candidate, problems)
                doubts = _list_doubts(search, candidate, problems)
                found = FoundBackup(dump=dump, notes=(*notes, *inspection.notes), doubts=doubts)
                if not inspection.after_deletion:
                    return await _add_whole_dump(found, candidate, restore, inspection)
                fallback = fallback or found
                problems |= dict.fromkeys(
                    inspection.after_deletion, "the named objects were not deleted since"
                )
            elif candidate.point is None:
                problems[candidate.date] = why_unusable
            elif candidate.point != search.points[-1]:
                continue
            elif request.at:
                # The user asked for this exact time, so do not fall back to a snapshot.
                remedy = f"`wdrip backup log {request.source_name}` shows when objects existed"
                problem = f"{why_unusable} in {origin} of {request.source_name}"
                field = blame_field(request, [why_unusable])
                raise await self._give_up(request, InvalidInput(field, problem, remedy))
            elif search.is_partial and not reads_all:
                # The objects may have been terminating for a long time, waiting for a finalizer.
                return await self.find_backup(request, restore=restore, reads_all=True)
            else:
                note = f"the state just before the deletion is not used: {why_unusable}"
                search = search.with_points(()).with_notes(note)
        if fallback:
            return fallback
        raise await self._give_up(request, search.not_found_error(request, problems))

    async def _plan_search(
        self, request: FindRequest, restore: RestoreRequest | None, *, reads_all: bool
    ) -> BackupSearch:
        """List the backups to search. For --at, or to undo a deletion, also choose the point in time."""
        search = await run_check(
            ObjectSearches.list_backups_to_search, request, "List the backups", CHECK_DEADLINE
        )
        if not (request.at or (restore and restore.may_undo_deletion and search.is_continuous)):
            return search
        self.show(waiting_for="the recorded changes to be read")
        task = PointTask(
            request=request, search=search, finds_restored=_finds_restored(restore), reads_all=reads_all
        )
        return await run_activity(
            ObjectPoints.choose_point_in_time, task, "Choose the point in time", READ_DEADLINE, Queue.BACKUPS
        )

    async def _give_up(self, request: FindRequest, error: InvalidInput) -> ApplicationError:
        """Close the sandbox, and return the error with which the workflow fails."""
        self.show(waiting_for="the sandbox to be closed")
        await close_sandbox(request.cluster)
        return invalid_request(error.field, error.problem, error.remedy)


async def close_sandbox(cluster: str) -> None:
    """Close the cluster's sandbox now. A failure is ignored, because ECS releases the machine anyway."""
    with suppress(FailureError):
        await run_activity(SandboxRequests.close_sandbox, cluster, "Close the sandbox", _CLOSE_DEADLINE)


def _explain_choice(search: BackupSearch, chosen: DumpRequest, problems: dict[str, str]) -> tuple[str, ...]:
    """Return notes for the user: why each backup newer than `chosen` is not used, and the search's notes."""
    others = sorted((search.passed_over | problems).items(), reverse=True)
    unused = []
    for why, alike in groupby((item for item in others if item[0] > chosen.date), lambda item: item[1]):
        dates = [date for date, _ in alike]
        if len(dates) > _MAX_SEPARATE_NOTES:
            unused.append(f"the {len(dates)} backups from {dates[-1]} to {dates[0]} are not used: {why}")
        else:
            unused += [f"backup {date} is not used: {why}" for date in dates]
    # The search's notes are about its point in time, so omit them if a snapshot was chosen instead.
    notes = search.notes if chosen.point or not search.point else ()
    return (*unused, *notes)


def _list_doubts(search: BackupSearch, chosen: DumpRequest, problems: dict[str, str]) -> tuple[str, ...]:
    """Return why the chosen state may be wrong, or older than the last one that has the selected objects."""
    if chosen.point:
        return (chosen.point.warning,) if chosen.point.warning else ()
    # Once a readable backup lacks the objects, those after it do not matter.
    newer = (item for item in (search.passed_over | problems).items() if item[0] > chosen.date)
    date, why = min(newer, default=("", ""))
    unreadable = f"backup {date} is not used: {why}" if why in _UNREADABLE else ""
    return tuple(filter(None, (search.doubt, unreadable)))


def _finds_restored(restore: RestoreRequest | None) -> bool:
    """True if the search is for the state before a deletion even if the objects exist again."""
    return restore is not None and restore.cascade and restore.identifies_deletion


async def _add_whole_dump(
    found: FoundBackup, candidate: DumpRequest, restore: RestoreRequest | None, inspection: Inspection
) -> FoundBackup:
    """Add a dump of all namespaces if the plan needs one. Without --cascade, a failure is only a note."""
    if restore is None or not inspection.needs_whole_dump:
        return found
    try:
        whole = await _request_dump(candidate.model_copy(update={"namespace": "", "cluster_resources": ()}))
    except ActivityError as error:
        if restore.cascade or is_cancelled_exception(error):
            raise
        note = f"{UNKNOWN_CASCADE} outside of {restore.namespace}: {describe_failure(error)}"
        return FoundBackup(dump=found.dump, notes=(*found.notes, note), doubts=found.doubts)
    return found.model_copy(update={"whole_dump": whole})


async def _inspect(
    request: FindRequest, candidate: DumpRequest, namespace_only: bool, restore: RestoreRequest | None
) -> tuple[ObjectDump, Inspection]:
    """Dump a backup in the sandbox, and check whether it has the selected objects."""
    dump = await _request_dump(candidate)
    task = InspectTask(
        request=request,
        dump=dump,
        cluster_resources=candidate.cluster_resources,
        namespace_only=namespace_only,
        finds_cascade=restore is not None and restore.may_cascade,
        finds_restored=_finds_restored(restore),
    )
    summary = f"Look for the objects in {describe_origin(dump.date, dump.point)}"
    inspection = await run_activity(
        ObjectSearches.inspect_backup, task, summary, READ_DEADLINE, Queue.BACKUPS
    )
    if not inspection.missing_resources:
        return dump, inspection
    # Dump again with the selected cluster-scoped kinds, which only the first dump could identify.
    more = (*candidate.cluster_resources, *inspection.missing_resources)
    candidate = candidate.model_copy(update={"cluster_resources": more})
    return await _inspect(request, candidate, namespace_only, restore)


async def _is_backup_bad(candidate: DumpRequest, error: ActivityError) -> bool:
    """Return True if the sandbox rejected the backup because it is bad, so that another one may work."""
    cause = unwrap(error)
    # The first detail of an InvalidInput error is the field that it blames.
    if cause.type != INVALID_INPUT or list(cause.details[:1]) != ["--backup"]:
        return False
    summary = f"Check whether backup {candidate.date} is bad"
    return await run_check(ObjectSearches.is_backup_bad, candidate, summary, CHECK_DEADLINE)


async def _request_dump(request: DumpRequest) -> ObjectDump:
    """Return a dump of a backup's objects. Raises ActivityError, after the sandbox's machine is deleted."""
    backup = describe_origin(request.date, request.point) if request.date else "the newest good backup"
    summary = f"Read {backup} of {request.source or request.cluster} in a sandbox"
    return await run_activity(SandboxRequests.request_dump, request, summary, MACHINE_LIFETIME)
