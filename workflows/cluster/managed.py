"""What the parts of the `Cluster` workflow share (state, record, progress), and how the Web UI shows it."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from datetime import datetime, timedelta

from temporalio import workflow
from temporalio.common import SearchAttributeKey
from temporalio.exceptions import ApplicationError, FailureError

with workflow.unsafe.imports_passed_through():
    from activities.store.index import Index
    from wdrip import names
    from wdrip.failures import BEHIND, PERMANENT, TAKEN_OVER
    from wdrip.models.api.conditions import NEEDS_USER, Reason
    from wdrip.models.change_state.change import ChangePhase
    from wdrip.models.cluster.operation import Operation
    from wdrip.models.cluster.progress import ChangeProgress
    from wdrip.models.cluster.record import ClusterRecord, Phase
    from wdrip.models.cluster.reference import ClusterRef
    from wdrip.models.cluster.requests import Accepted
    from wdrip.models.cluster.revision import Revision
    from wdrip.models.cluster.rotation_advice import describe_interruption, describe_waiting
    from wdrip.models.reconcile.attempt import Outcome
from workflows.cluster.events import EventPublisher
from workflows.cluster.state import ClusterState, RunState
from workflows.cluster.wakeup import Wakeup
from workflows.common.failures import describe_failure, failure_type
from workflows.common.progress import ProgressTracker, render_details
from workflows.common.run_activity import run_activity, run_check

HOUSEKEEPING_DEADLINE = timedelta(minutes=5)
"""For short activities that are not a step of their own, such as a write to the bucket."""

_SAVE_NOW_DEADLINE = timedelta(seconds=10)
"""Short, because a user is waiting, and the loop writes the record before the next pass anyway."""

_KEYS = {name: SearchAttributeKey.for_keyword(name) for name in names.SEARCH_ATTRIBUTES}


def describe_requester(user: str) -> str:
    return f"requested by {user or 'an unknown user'}"


def behind_error(cluster: str) -> ApplicationError:
    """Return the error of a request that reached a workflow which is behind the bucket."""
    message = f"the bucket has a newer record of {cluster} than Temporal, so nothing was changed; try again"
    return ApplicationError(message, type=BEHIND, non_retryable=True)


class ManagedCluster:
    """The cluster, as one run of its workflow sees it."""

    def __init__(self, state: ClusterState) -> None:
        self.name = state.cluster
        self.state = state
        self.run = RunState(_read_search_attributes())
        self.tracker = ProgressTracker(state.progress, self.show)
        self.wakeup = Wakeup(state.reconcile)
        self.events = EventPublisher(state)

    @property
    def record(self) -> ClusterRecord:
        if self.state.record is None:
            message = f"cluster {self.name} does not exist yet: its workflow has accepted no create request"
            raise ApplicationError(message, type=PERMANENT, non_retryable=True)
        return self.state.record

    @property
    def ref(self) -> ClusterRef:
        """Identifies the cluster to callers. It has no uid until a create is accepted."""
        record, bucket = self.state.record, self.state.bucket
        return record.ref(bucket) if record else ClusterRef(bucket=bucket)

    @property
    def is_running(self) -> bool:
        """True if the cluster is to be reconciled."""
        return self.state.record is not None and self.state.progress.phase is Phase.RUNNING

    @property
    def is_being_created(self) -> bool:
        task = self.run.create_task
        return self.state.create is not None or (task is not None and not task.done())

    @property
    def desired_masters(self) -> int:
        """The MasterSet's last observed replicas or the number of recorded masters, whichever is larger."""
        observed = self.state.reconcile.looked
        recorded = sum(machine.role == names.ROLE_MASTER for machine in self.record.machines)
        return max((observed.replicas if observed else None) or 0, recorded, 1)

    def accepted(self, operation: str, *notes: str) -> Accepted:
        return Accepted(cluster=self.name, operation=operation, notes=list(notes))

    def show(self) -> None:
        """Update the Web UI."""
        _show_cluster(self.state, self.run, self.tracker)

    def log_operation(
        self,
        what: str,
        subject: str,
        why: str,
        started: datetime,
        failure: str = "",
        *,
        note: str = "",
        by: str = "",
        notify: bool = True,
    ) -> None:
        """Record an operation that ends now. by: who requested or approved it; empty for wdrip itself."""
        operation = Operation(
            what=what,
            subject=subject,
            why=why,
            started=started,
            finished=workflow.now(),
            outcome=Outcome.FAILED if failure else Outcome.DONE,
            detail=failure or note,
            by=by,
        )
        self.events.record_operation(operation, notify=notify)

    def log_request(self, what: str, by: str, started: datetime, failure: str = "") -> None:
        """Record an operation on the whole cluster that a user requested."""
        self.log_operation(what, "the cluster", describe_requester(by), started, failure, by=by)

    def update_record(self, **changes: object) -> None:
        """Change the workflow's copy of the record. The index is not written."""
        self.state.record = self.record.model_copy(update={**changes, "updated": workflow.now()})

    def add_notes(self, *notes: str) -> None:
        self.update_record(notes=[*self.record.notes, *notes])

    def begin_revision(self) -> None:
        """Give the record a new revision, which the next write stores.

        Call it after work that must not be repeated, even if the record is unchanged. A workflow that is
        restored from before that work then finds itself behind the bucket.
        """
        self._set_revision(self.record.revision.next(workflow.now()))
        self.run.revised = self.record

    def _set_revision(self, revision: Revision) -> None:
        self.state.record = self.record.model_copy(update={"revision": revision})

    async def _write_record(
        self, run: Callable[..., Awaitable[Revision]], summary: str, deadline: timedelta
    ) -> None:
        """Write the record, unless the bucket has a newer one. run: `run_activity` or `run_check`."""
        if not (self.record.revision.unconfirmed and _is_same(self.run.revised, self.record)):
            self.begin_revision()
        stored = await run(Index.save_record, self.record, summary, deadline)
        if not self.record.revision.includes(stored):
            raise behind_error(self.name)
        self._set_revision(self.record.revision.confirm(stored))

    async def save_record(self, summary: str) -> None:
        """Write the record to the index. Raises FailureError if that fails."""
        await self._write_record(run_activity, summary, HOUSEKEEPING_DEADLINE)

    async def save_record_now(self, summary: str) -> str:
        """Write the record from an update handler, because a long step may delay the loop's next write.
        Return why that failed, or an empty string."""
        self.run.saving_updates += 1
        try:
            await self._write_record(run_check, summary, _SAVE_NOW_DEADLINE)
        except FailureError as error:
            return describe_failure(error)
        finally:
            self.run.saving_updates -= 1
        return ""

    async def try_save_record(self, summary: str = "Record the cluster in the index") -> str:
        """Write the record if it is marked as unsaved. Return why that failed, or an empty string."""
        if not self.state.record_unsaved:
            return ""
        if self.run.saving_updates:
            # OSS has no conditional overwrite, so avoid two writes at the same time.
            with suppress(TimeoutError):
                await workflow.wait_condition(lambda: not self.run.saving_updates, timeout=_SAVE_NOW_DEADLINE)
        previous_timestamp = self.record.updated
        # A new timestamp makes every cached copy stale.
        self.update_record()
        record = self.record
        try:
            await self._write_record(run_activity, summary, timedelta(minutes=1))
        except FailureError as error:
            if failure_type(error) == TAKEN_OVER:
                self.state.taken_over = describe_failure(error)
            if record.change is not None and self.record.updated == record.updated:
                # Undo the new timestamp. Activities reject a stored record that is older than the
                # workflow's, so healing would stop.
                self.state.record = self.record.model_copy(update={"updated": previous_timestamp})
            return f"the index could not be updated: {describe_failure(error)}"
        # If an update handler changed the record during the write, it is still unsaved.
        if _is_same(record, self.record):
            self.state.record_unsaved = False
        return ""


def _is_same(earlier: ClusterRecord | None, record: ClusterRecord) -> bool:
    """True if the records differ at most in their timestamps and revisions."""
    if earlier is None:
        return False
    return earlier.model_copy(update={"updated": record.updated, "revision": record.revision}) == record


def _read_search_attributes() -> dict[str, str]:
    """Return the search attributes that this run inherited from the previous one."""
    return {name: workflow.info().typed_search_attributes.get(key) or "" for name, key in _KEYS.items()}


def explain_cancellation(cluster: str) -> str:
    """Return the advice for a user whose request to cancel the workflow was rejected."""
    return f"running work continues; `wdrip delete -n {cluster}` deletes the cluster and its data"


def _show_cluster(state: ClusterState, run: RunState, tracker: ProgressTracker) -> None:
    """Set the current details, and the search attributes that have changed."""
    _show_details(state, run, tracker)
    if state.record is not None and not run.memo_written:
        # With the uid in the memo, a client that lists workflows need not query each of them.
        run.memo_written = True
        workflow.upsert_memo({names.MEMO_CLUSTER_UID: state.record.uid})
    _upsert_search_attributes(state, run)


def _show_details(state: ClusterState, run: RunState, tracker: ProgressTracker) -> None:
    """Show the cluster's phase, warnings, latest change and steps as Current Details in the Web UI."""
    progress, backups = state.progress, state.reconcile.backups
    warnings = [
        f"{health.reason}: {health.message}"
        for health in (backups, state.reconcile.addons)
        if health is not None and not health.ok
    ]
    pause = state.record.pause if state.record else None
    if pause is not None:
        warnings.insert(0, f"no step begins, because the cluster is {pause.describe()}")
    if progress.phase is Phase.RUNNING:
        warnings += _describe_actions_needed(state, run)
    warnings += state.events.errors
    if run.cancellation_rejected:
        warnings.append(f"cancelling this workflow is rejected: {explain_cancellation(state.cluster)}")
    status = f"Cluster {state.cluster}: {progress.phase}{', paused' if pause else ''}"
    last_change = state.record.change if state.record else None
    change = ChangeProgress.recent(last_change, workflow.now())
    if change is None and last_change is not None and last_change.phase is ChangePhase.STOPPED:
        warnings.append(f"the last change did not complete: {last_change.describe()}")
    if state.record and (next_step := describe_interruption(state.record) or describe_waiting(state.record)):
        warnings.append(next_step)
    workflow.set_current_details(render_details(tracker, status, warnings, change))


def _upsert_search_attributes(state: ClusterState, run: RunState) -> None:
    progress, backups = state.progress, state.reconcile.backups
    pause = state.record.pause if state.record else None
    label = run.reconcile_label or (Reason.PAUSED.value if pause else "")
    desired = {
        names.SEARCH_CLUSTER: state.cluster,
        names.SEARCH_REGION: state.record.region if state.record else "",
        names.SEARCH_PHASE: str(progress.phase),
        names.SEARCH_OPERATION: label if progress.phase is Phase.RUNNING else progress.operation,
        names.SEARCH_BACKUP: backups.reason if backups else "",
    }
    if changed := {name: value for name, value in desired.items() if run.search_attributes[name] != value}:
        run.search_attributes |= changed
        keys = [(_KEYS[name], value) for name, value in changed.items()]
        workflow.upsert_search_attributes(
            [key.value_set(value) if value else key.value_unset() for key, value in keys]
        )


def _describe_actions_needed(state: ClusterState, run: RunState) -> list[str]:
    """Return a warning for each problem that a user must resolve."""
    progress = state.progress
    reasons = {action.message: action.reason for action in run.actions_needed}
    # The wait for an approval is the workflow's own, so no pass reports it.
    is_unreported = progress.condition in NEEDS_USER and progress.condition not in reasons.values()
    if is_unreported and progress.waiting_for:
        reasons[progress.waiting_for] = progress.condition
    return [f"your action is needed ({reason}): {message}" for message, reason in reasons.items()]
