"""Replaces the workflows of wdrip 0.2.0 with workflows of this version.

This version cannot replay their histories, so it reads their state from the recorded payloads: the input of
the last `observe` activity has both the index entry and the memory.
"""

import asyncio
import json
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import Annotated, Any

from pydantic import BaseModel, BeforeValidator, Field
from temporalio.api.common.v1 import Payloads
from temporalio.api.history.v1 import HistoryEvent
from temporalio.client import Client, WorkflowExecutionStatus
from temporalio.common import WorkflowIDConflictPolicy
from temporalio.service import RPCError, RPCStatusCode

from starters.client.cluster import WORKFLOW, require_same_cluster
from starters.client.management import describe_unmanaged, needs_workflow
from starters.client.temporal import list_unversioned_workers
from starters.runtime.logging import log
from wdrip import names
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.base.text import singular_or_plural
from wdrip.models.cluster.operation import Operation
from wdrip.models.cluster.progress import Progress
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.models.cluster.reference import ClusterRef
from wdrip.models.cluster.requests import DeleteRequest, ScaleRequest
from wdrip.models.events.event import Event
from wdrip.models.events.stream import EventStream
from wdrip.models.migrations.memory import migrate_memory
from wdrip.models.reconcile.attempt import Outcome, latest_attempts
from wdrip.models.reconcile.memory import Memory
from workflows.cluster.state import MAX_ATTEMPTS, ClusterState, MachinesToRetire, ReconcileState

_RECORD_ACTIVITIES = frozenset({"claim_name", "save_record"})
"""Activities whose input is the index entry."""


async def await_unversioned_workers_stopped(client: Client) -> None:
    """Wait until all workers of 0.2.0 have stopped: two versions that manage one cluster would conflict.

    Raises InvalidInput if one is still polling.
    """
    expiries = await list_unversioned_workers(client)
    if not expiries:
        return
    stopped = singular_or_plural(expiries, "has stopped", "have stopped")
    log(
        f"waiting until {max(expiries.values()):%H:%M:%S} UTC to be sure that {', '.join(expiries)} {stopped}"
    )
    while running := await list_unversioned_workers(client):
        for identity, expiry in running.items():
            # A worker counts as alive for a while after each poll, so a later expiry means a new poll.
            if expiry > expiries.get(identity, expiry):
                raise InvalidInput(
                    "worker", f"{identity} of wdrip 0.2.0 still polls for tasks", "stop it, then try again"
                )
            expiries.setdefault(identity, expiry)
        await asyncio.sleep(1)


async def migrate_cluster(
    client: Client, cluster: str, wanted: ClusterRef, record: ClusterRecord | None
) -> str:
    """Migrate one cluster and return the message to log. `record` is None if its index entry is unreadable.

    Raises WdripError if the cluster cannot be migrated now, or is unmanaged.
    """

    handle = client.get_workflow_handle(names.cluster_workflow_id(cluster))
    try:
        description = await handle.describe()
        history = await client.get_workflow_handle(description.id, run_id=description.run_id).fetch_history()
    except RPCError as error:
        if error.status != RPCStatusCode.NOT_FOUND:
            raise
        return _describe_missing_workflow(cluster, record, None)
    if description.status is not WorkflowExecutionStatus.RUNNING:
        return _describe_missing_workflow(cluster, record, description.status)
    try:
        state = read_unversioned_state(history.events, datetime.now(UTC))
    except ValueError as error:
        raise PermanentError(f"the state of its workflow cannot be read: {error}") from error
    if state is None:
        return "is already managed by this version"
    if state.record is not None:
        require_same_cluster(cluster, wanted, state.record.ref())
    state.bucket = wanted.bucket
    if state.progress.phase not in (Phase.RUNNING, Phase.DELETING):
        raise PermanentError(
            f"it is {state.progress.phase}: restart the worker of 0.2.0, let the operation finish, "
            "then migrate"
        )
    await _terminate_unversioned_backups(client, cluster)
    await client.start_workflow(
        WORKFLOW,
        state,
        id=description.id,
        task_queue=names.TASK_QUEUE,
        id_conflict_policy=WorkflowIDConflictPolicy.TERMINATE_EXISTING,
        static_summary=f"Kubernetes cluster {cluster}",
    )
    return f"migrated; the previous run was {description.run_id}"


def _describe_missing_workflow(cluster: str, record: ClusterRecord | None, status: int | None) -> str:
    """Return the message for a cluster without a workflow. Raises PermanentError if its phase needs one."""
    if record is not None and needs_workflow(record.phase):
        raise PermanentError(describe_unmanaged(cluster, record.phase, status))
    return "has no workflow to migrate"


async def _terminate_unversioned_backups(client: Client, cluster: str) -> None:
    """Terminate a backup or drill that 0.2.0 started: it cannot continue, and would block the next one."""

    for workflow_id in (names.backup_workflow_id(cluster), names.verify_workflow_id(cluster)):
        handle = client.get_workflow_handle(workflow_id)
        try:
            events = (await handle.fetch_history()).events
            workers = [
                event.workflow_task_completed_event_attributes.identity
                for event in events
                if event.HasField("workflow_task_completed_event_attributes")
            ]
            if workers and names.is_default_identity(workers[0]):
                await handle.terminate(reason="started by wdrip 0.2.0; this version runs the next backup")
        except RPCError as error:
            # The workflow does not exist, or has already ended.
            if error.status != RPCStatusCode.NOT_FOUND:
                raise


def read_unversioned_state(events: Iterable[HistoryEvent], now: datetime) -> ClusterState | None:
    """Rebuild the cluster's state from a workflow history of wdrip 0.2.0; None for a newer history.

    A recovery offer is dropped: it is planned again on request, or when the quorum is lost. Raises ValueError
    if this is not the history of a `Cluster` workflow.
    """
    first, *rest = events
    started = first.workflow_execution_started_event_attributes
    workflow_input: dict[str, Any] = _read_json(started.input)
    # Only versions after 0.2.0 write this field.
    if "format" in workflow_input:
        return None
    history = _History(
        ClusterState.model_validate(workflow_input),
        _UnversionedLoopState.model_validate(workflow_input.get("keeping") or {}),
    )
    for event in rest:
        history.read(event)
    return history.state(started.original_execution_run_id, now)


class _UnversionedLoopState(BaseModel):
    """The fields of 0.2.0's `ClusterState.keeping` that this version uses."""

    memory: Annotated[Memory, BeforeValidator(migrate_memory)] = Memory()
    scale: ScaleRequest | None = None
    operations: list[Operation] = Field(default_factory=list)


class _History:
    """One run's history, read event by event."""

    def __init__(self, initial: ClusterState, loop: _UnversionedLoopState) -> None:
        self._initial = initial
        self._record = initial.record
        self._memory = loop.memory
        self._scale = loop.scale
        self._operations = loop.operations
        self._scale_being_written: ScaleRequest | None = None
        self._delete = initial.delete
        self._retiring = initial.retiring
        self._recovered_at = initial.recovered_by_itself
        self._activities: dict[int, str] = {}
        """The name of each activity, by the ID of the event that scheduled it."""
        self._recoveries: dict[int, str] = {}
        """The attempt ID of each recovery, by the ID of the event that started it."""

    def read(self, event: HistoryEvent) -> None:
        """Update the reconstructed state with the next event of the workflow's history."""
        if event.HasField("activity_task_scheduled_event_attributes"):
            scheduled = event.activity_task_scheduled_event_attributes
            self._on_scheduled(event.event_id, scheduled.activity_type.name, scheduled.input)
        elif event.HasField("activity_task_completed_event_attributes"):
            done = event.activity_task_completed_event_attributes
            self._on_completed(self._activities.get(done.scheduled_event_id, ""))
        elif event.HasField("start_child_workflow_execution_initiated_event_attributes"):
            child = event.start_child_workflow_execution_initiated_event_attributes
            if child.workflow_type.name == "Recover":
                self._recoveries[event.event_id] = _read_field(child.input, "attempt_id")
                # Any recovery, even a manual one, restarts the cooldown of automatic recovery.
                self._recovered_at = event.event_time.ToDatetime(UTC)
        elif event.HasField("child_workflow_execution_completed_event_attributes"):
            ended = event.child_workflow_execution_completed_event_attributes
            if ended.initiated_event_id in self._recoveries:
                old = _read_field(ended.result, "old")
                attempt_id = self._recoveries[ended.initiated_event_id]
                self._retiring = (
                    MachinesToRetire(attempt_id=attempt_id, instance_ids=tuple(old)) if old else None
                )
        elif event.HasField("workflow_execution_update_accepted_event_attributes"):
            update = event.workflow_execution_update_accepted_event_attributes.accepted_request.input
            self._on_update(update.name, update.args)

    def _on_scheduled(self, event_id: int, activity: str, payloads: Payloads) -> None:
        """Remember a scheduled activity, and read the cluster's state from its input."""
        self._activities[event_id] = activity
        if activity in _RECORD_ACTIVITIES:
            self._record = ClusterRecord.model_validate(_read_json(payloads))
        elif activity == "observe":
            self._record = ClusterRecord.model_validate(_read_field(payloads, "record"))
            self._memory = Memory.model_validate(migrate_memory(_read_field(payloads, "memory")))
        elif activity == "set_replicas":
            self._scale_being_written = self._scale

    def _on_completed(self, activity: str) -> None:
        """Clear the pending scale, or the pending cleanup after a recovery, if this activity did it."""
        # Another number of masters may have been requested while this one was written.
        if activity == "set_replicas" and self._scale is self._scale_being_written:
            self._scale = None
        elif activity == "forget_former":
            self._retiring = None

    def _on_update(self, update: str, payloads: Payloads) -> None:
        if update == "scale":
            self._scale = ScaleRequest.model_validate(_read_json(payloads))
        elif update == "delete":
            self._delete = DeleteRequest.model_validate(_read_json(payloads))

    def state(self, run_id: str, now: datetime) -> ClusterState:
        """Return the reconstructed state as the new workflow's input, with the migration recorded."""
        recorded_phase = self._record.phase if self._record else Phase.PENDING
        phase = Phase.DELETING if self._delete else recorded_phase
        migration = Operation(
            what="migrate",
            subject="the cluster",
            why=f"previously managed by wdrip 0.2.0, in workflow run {run_id}",
            started=now,
            finished=now,
            outcome=Outcome.DONE,
        )
        memory = self._memory.at(now)
        kept = set(latest_attempts(memory.attempts, MAX_ATTEMPTS))
        state = ReconcileState(
            seed=memory.forget(lambda attempt: attempt not in kept),
            scale=self._scale,
            operations=self._operations,
        )
        state.remember(migration)
        events = EventStream()
        for operation in state.operations:
            events.add(Event.of_operation(operation), report=False, notify=False)
        return ClusterState(
            cluster=self._initial.cluster,
            record=self._record,
            progress=Progress(operation="delete" if self._delete else "keep", phase=phase),
            delete=self._delete,
            reconcile=state,
            events=events,
            recovered_by_itself=self._recovered_at,
            retiring=self._retiring,
        ).trimmed()


def _read_json(payloads: Payloads) -> Any:
    if not payloads.payloads or payloads.payloads[0].metadata.get("encoding") != b"json/plain":
        raise ValueError("its history is not wdrip's plain JSON")
    return json.loads(payloads.payloads[0].data)


def _read_field(payloads: Payloads, name: str) -> Any:
    payload = _read_json(payloads)
    if not isinstance(payload, dict) or name not in payload:
        raise ValueError(f"a payload of its history lacks `{name}`")
    return payload[name]
