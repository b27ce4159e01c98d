"""Searches backups in a sandbox and reports the progress, for all workflows of this folder."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import timedelta

from temporalio import workflow
from temporalio.common import SearchAttributeKey
from temporalio.exceptions import ActivityError, FailureError

with workflow.unsafe.imports_passed_through():
    from activities.objects.search import ObjectSearches
    from activities.sandbox.dumps import SandboxRequests
    from wdrip import names
    from wdrip.failures import INVALID_INPUT
    from wdrip.models.cluster.reference import find_missing_field
    from wdrip.models.objects.reports import FoundBackup, ObjectsState
    from wdrip.models.objects.requests import DiffRequest, FindRequest
    from wdrip.models.objects.tasks import Inspection, InspectTask
    from wdrip.models.sandbox.dump import DumpRequest, ObjectDump
    from wdrip.models.sandbox.machine import MACHINE_LIFETIME
    from wdrip.names import Queue
from workflows.common.failures import describe_failure, invalid_request, reject_if, unwrap
from workflows.common.progress import show_text
from workflows.common.run_activity import run_activity, run_check

CHECK_DEADLINE = timedelta(minutes=5)
READ_DEADLINE = timedelta(minutes=30)
"""The timeout for reading all objects of a backup and of the cluster."""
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
        self.show("the request to be checked")
        try:
            reject_if(find_missing_field(request.cluster, request))
            if request.model_extra:
                remedy = f"the known fields are: {', '.join(type(request).model_fields)}"
                raise invalid_request(", ".join(request.model_extra), "is unknown", remedy)
            yield
        except FailureError as error:
            show_text(f"Failed: {describe_failure(error)}")
            raise unwrap(error) from error

    async def find_backup(self, request: FindRequest, *, namespace_only: bool = False) -> FoundBackup:
        """Return the newest backup that has the selected objects. If none has, close the sandbox."""
        search = await run_check(
            ObjectSearches.list_backups_to_search, request, "List the backups", CHECK_DEADLINE
        )
        problems: dict[str, str] = {}
        for date in search.dates:
            self.show(f"backup {date} of {request.source_name} to be opened in a sandbox")
            try:
                dump, inspection = await _inspect(
                    request, search.dump.model_copy(update={"date": date}), namespace_only
                )
            except ActivityError as error:
                if _is_bad_backup(error) and len(search.dates) > 1:
                    problems[date] = "the snapshot is bad"
                    continue
                await close_sandbox(request.cluster)
                raise
            if not inspection.lack:
                others = sorted((search.passed_over | problems).items(), reverse=True)
                unused = (f"backup {other} is not used: {why}" for other, why in others if other > date)
                return FoundBackup(dump=dump, notes=(*unused, *inspection.notes))
            problems[date] = inspection.lack
        self.show("the sandbox to be closed")
        await close_sandbox(request.cluster)
        lack = search.not_found_error(request, problems)
        raise invalid_request(lack.field, lack.problem, lack.remedy)


async def close_sandbox(cluster: str) -> None:
    """Close the cluster's sandbox now. A failure is ignored, because ECS releases the machine anyway."""
    with suppress(FailureError):
        await run_activity(SandboxRequests.close_sandbox, cluster, "Close the sandbox", _CLOSE_DEADLINE)


async def _inspect(
    request: FindRequest, wanted: DumpRequest, namespace_only: bool
) -> tuple[ObjectDump, Inspection]:
    """Dump a backup in the sandbox, and check whether it has the selected objects."""
    dump = await _request_dump(wanted)
    task = InspectTask(
        request=request, dump=dump, cluster_resources=wanted.cluster_resources, namespace_only=namespace_only
    )
    summary = f"Look for the objects in backup {dump.date}"
    inspection = await run_activity(
        ObjectSearches.inspect_backup, task, summary, READ_DEADLINE, Queue.BACKUPS
    )
    if not inspection.missing_resources:
        return dump, inspection
    # Dump again with the selected cluster-scoped kinds, which only the first dump could identify.
    more = (*wanted.cluster_resources, *inspection.missing_resources)
    return await _inspect(request, wanted.model_copy(update={"cluster_resources": more}), namespace_only)


def _is_bad_backup(error: ActivityError) -> bool:
    cause = unwrap(error)
    return cause.type == INVALID_INPUT and " is bad: " in cause.message


async def _request_dump(request: DumpRequest) -> ObjectDump:
    """Return a dump of a backup's objects. Raises ActivityError, after the sandbox's machine is deleted."""
    backup = f"backup {request.date}" if request.date else "the newest good backup"
    summary = f"Read {backup} of {request.source or request.cluster} in a sandbox"
    return await run_activity(SandboxRequests.request_dump, request, summary, MACHINE_LIFETIME)
