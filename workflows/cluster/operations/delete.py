"""Delete a cluster and everything that was created for it."""

from collections.abc import Sequence
from datetime import datetime

from temporalio import workflow
from temporalio.exceptions import ApplicationError, FailureError

with workflow.unsafe.imports_passed_through():
    from activities.backup.backups import Backups
    from activities.backup.copies import Copies
    from activities.tasks import BackupTask, CopyTask
    from wdrip.errors import InvalidInput
    from wdrip.failures import DELETE_FAILED
    from wdrip.models.backup.index import BackupEntry
    from wdrip.models.cluster.local_data import LocalData
    from wdrip.models.cluster.operation import CLUSTER_AND_BACKUPS
    from wdrip.models.cluster.record import Phase
    from wdrip.models.cluster.requests import Accepted, DeleteRequest
from workflows.cluster import local_data
from workflows.cluster.managed import describe_requester
from workflows.cluster.operations.base import LongOperation
from workflows.cluster.operations.create import delete_temporary_objects
from workflows.cluster.ownership import ensure_adopted
from workflows.cluster.validators import require_same_cluster
from workflows.common.failures import describe_failure, invalid_request, reject_if, unwrap
from workflows.common.progress import StepInfo
from workflows.common.run_activity import run_activity
from workflows.delete import teardown

_IN_USE = (Phase.RUNNING, Phase.RECOVERING)


class DeleteOperation(LongOperation[DeleteRequest, Accepted]):
    """Cancels whatever is running, deletes the cluster, and ends the workflow."""

    name = "delete"
    phase = Phase.DELETING
    interruptible = False
    runs_after_takeover = True

    _started: datetime
    _saved = ""
    """The date of the last backup, or why there is none."""

    def validate(self, request: DeleteRequest) -> None:
        require_same_cluster(self.cluster, request)
        if self.is_queued:
            return
        name, record = self.cluster.name, self.cluster.record
        if self.cluster.is_being_created and not request.force:
            raise invalid_request(
                "name",
                f"cluster {name} is still being created",
                "wait until it is Running, or use --force to cancel the create and delete it",
            )
        # --force does not override the protection of a cluster that is in use or being recovered.
        in_use = record.phase in _IN_USE
        if record.config.deletion_protection and (in_use or not request.force):
            if in_use:
                remedy = f"`wdrip protect {name} --off` removes the protection"
            else:
                remedy = f"the cluster is {record.phase}, so --force deletes it anyway"
            raise invalid_request("name", f"cluster {name} is protected from deletion", remedy)

    async def accept(self, request: DeleteRequest) -> Accepted:
        data = LocalData() if self.is_queued else await local_data.read(self.cluster)
        # Other updates may have run during the await.
        self.validate(request)
        if self.is_queued:
            return self.cluster.accepted(self.name, "the delete is already running")
        reject_if(_find_refusal(self.cluster.name, request, data))
        await ensure_adopted(self.cluster)
        if data.needs_consent:
            local_data.log_consent(self.cluster, "the cluster", data, request.requested_by)
        self.state.delete = request
        self.state.begin(self.name, self.phase)
        run, notes = self.cluster.run, []
        if run.create_task and run.create_task.cancel():
            notes.append("the create in progress is cancelled first")
        if run.interruptible_task:
            # The running step ends before anything is deleted. Tags identify the machines that it created.
            run.interruptible_task.cancel()
        if self._wants_last_backup:
            notes.append("a last backup is taken first, if etcd can be read")
        return self.cluster.accepted(self.name, *notes)

    @property
    def is_queued(self) -> bool:
        return self.state.delete is not None

    @property
    def is_waiting(self) -> bool:
        """True if a delete is accepted but has not begun, so the progress still shows earlier steps."""
        steps = self.state.progress.steps
        return self.is_queued and all(step.name != teardown.MARK_DELETING.name for step in steps)

    @property
    def _wants_last_backup(self) -> bool:
        request = self.state.delete
        return self.cluster.record.phase in _IN_USE and not (request and request.delete_backups)

    def plan_progress(self) -> Sequence[StepInfo]:
        # `tear_down` adds the other steps once the index entry is known to be this cluster's.
        return [*([teardown.LAST_BACKUP] if self._wants_last_backup else []), teardown.MARK_DELETING]

    async def run(self) -> str:
        cluster = self.cluster
        self._started = workflow.now()
        cluster.wakeup.stop_watch()
        cluster.run.reconcile_label = ""
        self.tracker.end_wait()
        self.begin()
        queued_create, self.state.create = self.state.create, None
        if queued_create:
            await delete_temporary_objects(queued_create)
        # No backup can begin once the cluster is marked as being deleted.
        if self._wants_last_backup:
            self._saved = await self._take_last_backup()
        await self._mark_deleting()
        # The removals run in reverse order: the backups go after the cluster, and the index entry last.
        index_entry, *others = teardown.EVERYTHING
        backups = [teardown.BACKUPS] if self.state.delete and self.state.delete.delete_backups else []
        problems = await teardown.tear_down(self.tracker, cluster.record, [index_entry, *backups, *others])
        await self._log("; ".join(problems), erase=bool(backups) and not problems)
        await workflow.wait_condition(workflow.all_handlers_finished)
        if problems:
            await self._fail("; ".join(problems))
        self.state.reach(Phase.DELETED)
        cluster.update_record(phase=Phase.DELETED)
        cluster.show()
        return f"cluster {cluster.name} is deleted"

    async def _take_last_backup(self) -> str:
        """Back up etcd, even without a quorum. Return the backup's date, or why there is none."""
        info, record = teardown.LAST_BACKUP, self.cluster.record
        task = BackupTask(
            cluster=record.key.any_copy,
            reason="before the delete",
            attempt_id=workflow.uuid4().hex,
            from_survivor=True,
        )
        try:
            async with self.tracker.step(info) as step:
                if record.phase is Phase.RECOVERING:
                    # A state that is only partly restored must not become the newest backup.
                    raise ApplicationError("the cluster is in the middle of a recovery")
                entry = await run_activity(Backups.take_backup, task, info.title, info.deadline)
                copy_failure = await self._copy_last_backup(entry) if entry.second_copy else ""
                step.title = f"{info.title}: {entry.date}{' (not copied)' if copy_failure else ''}"
        except FailureError as error:
            return f"no last backup could be taken: {describe_failure(error)}"
        return f"the last backup is {entry.date}{copy_failure}"

    async def _copy_last_backup(self, entry: BackupEntry) -> str:
        """Make the second copy now, because that needs a master. Return a note if it fails."""
        task = CopyTask(cluster=self.cluster.record.key.any_copy, date=entry.date)
        summary = f"Copy backup {entry.date} into the second bucket"
        try:
            await run_activity(Copies.copy_backup, task, summary, teardown.LAST_BACKUP.deadline)
        except FailureError as error:
            return f", which has no second copy: {describe_failure(error)}"
        return ""

    async def _mark_deleting(self) -> None:
        self.cluster.update_record(phase=Phase.DELETING)
        try:
            async with self.tracker.step(teardown.MARK_DELETING):
                await self.cluster.save_record(teardown.MARK_DELETING.title)
        except FailureError as error:
            # The entry may belong to another cluster, and then nothing of this name may be deleted.
            self.state.fail(describe_failure(error))
            self.cluster.show()
            await self._log(describe_failure(error))
            raise unwrap(error) from error

    async def _log(self, failure: str, *, erase: bool = False) -> None:
        """Record the delete as the last event, and publish all events. erase: also delete the history."""
        request = self.state.delete or DeleteRequest()
        by, why = request.requested_by, describe_requester(request.requested_by)
        subject = CLUSTER_AND_BACKUPS if failure and request.delete_backups else "the cluster"
        self.cluster.log_operation(self.name, subject, why, self._started, failure, note=self._saved, by=by)
        await self.cluster.events.finish(erase=erase)

    async def _fail(self, failure: str) -> None:
        self.state.fail(failure)
        self.cluster.update_record(phase=Phase.FAILED)
        self.cluster.add_notes(self.state.progress.failure)
        await self.cluster.save_record("Record the failure in the index")
        self.cluster.show()
        # Commands show the progress, and not the workflow's error.
        self.state.fail(f"{failure}; {self._describe_retry()}")
        raise ApplicationError(self.state.progress.failure, type=DELETE_FAILED, non_retryable=True)

    def _describe_retry(self) -> str:
        """Return the advice to repeat the request with its options.

        Without --delete-backups, a retry would remove the index entry, and leave the backups for good.
        """
        options = " --force" if self.cluster.record.config.deletion_protection else ""
        if self.state.delete and self.state.delete.delete_backups:
            options += " --delete-backups"
        return f"`wdrip delete -n {self.cluster.name}{options}` tries again"


def _find_refusal(name: str, request: DeleteRequest, data: LocalData) -> InvalidInput | None:
    """Return why the request's consent does not cover the cluster's local data; None if it does."""
    if not request.delete_local_volumes:
        return data.find_refusal()
    if data.needs_consent and request.premises not in ("", data.premises):
        problem = f"the local data of {name} has changed since it was shown"
        return InvalidInput("premises", problem, "repeat the command, and read the new list")
    return None
