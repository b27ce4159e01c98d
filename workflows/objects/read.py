"""The workflows `FindObjects` and `DiffBackup`, which change nothing in the cluster."""

from temporalio import workflow

with workflow.unsafe.imports_passed_through():
    from activities.objects.compare import ObjectComparisons
    from activities.objects.search import ObjectSearches
    from wdrip.models.objects.reports import BackupDiff, FoundBackup, ObjectsState, describe_counts
    from wdrip.models.objects.requests import (
        DIFF_WORKFLOW,
        FIND_WORKFLOW,
        QUERY_STATE,
        DiffRequest,
        FindRequest,
    )
    from wdrip.models.objects.tasks import CompareTask
    from wdrip.names import Queue
from workflows.common.progress import show_text
from workflows.common.run_activity import run_activity, run_check
from workflows.objects.search import CHECK_DEADLINE, READ_DEADLINE, ObjectsRun


@workflow.defn(name=FIND_WORKFLOW)
class FindObjects:
    """Finds the newest backup that has the selected objects, for `wdrip backup export` to read."""

    def __init__(self) -> None:
        self._run = ObjectsRun()

    @workflow.run
    async def run(self, request: FindRequest) -> FoundBackup:
        """Find the backup. Fails with InvalidInput if none has the objects, or with the sandbox's error."""
        with self._run.start(request, "export"):
            backup = await self._run.find_backup(request)
        show_text(f"The objects are in {backup.origin} of {backup.dump.source}")
        return backup

    @workflow.query(name=QUERY_STATE)
    def state(self) -> ObjectsState:
        return self._run.state


@workflow.defn(name=DIFF_WORKFLOW)
class DiffBackup:
    """Lists the objects that were deleted, changed and added since a backup."""

    def __init__(self) -> None:
        self._run = ObjectsRun()

    @workflow.run
    async def run(self, request: DiffRequest) -> BackupDiff:
        """Compare. Fails with InvalidInput if no backup has the namespace, or with the sandbox's error."""
        with self._run.start(request, "diff"):
            await run_check(ObjectSearches.check_diff, request, f"Check {request.cluster}", CHECK_DEADLINE)
            find_request = FindRequest.of(request)
            backup = await self._run.find_backup(find_request, namespace_only=True)
            self._run.show(waiting_for=f"{backup.origin} to be compared with the cluster")
            task, summary = (
                CompareTask(request=find_request, found=backup),
                "Compare the backup with the cluster",
            )
            diff = await run_activity(
                ObjectComparisons.compare_backup, task, summary, READ_DEADLINE, Queue.BACKUPS
            )
        show_text(f"Since {diff.origin}: {describe_counts(diff.counts)}")
        return diff

    @workflow.query(name=QUERY_STATE)
    def state(self) -> ObjectsState:
        return self._run.state
