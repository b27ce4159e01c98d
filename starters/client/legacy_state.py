"""Reads the state of a wdrip 0.2.0 `Cluster` workflow from its history, which this version cannot replay.

0.2.0 passed the index entry and the memory to every `observe` activity, so the last one has both.
"""

import json
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import Any

from pydantic import BaseModel, Field
from temporalio.api.common.v1 import Payloads
from temporalio.api.history.v1 import HistoryEvent

from wdrip.models.cluster.operation import Operation
from wdrip.models.cluster.progress import Progress
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.models.cluster.requests import DeleteRequest, ScaleRequest
from wdrip.models.reconcile.memory import Memory, Outcome, latest_attempts
from workflows.cluster.state import MAX_ATTEMPTS, ClusterState, ReconcileState, Retiring

_RECORDS = frozenset({"claim_name", "save_record"})
"""Activities whose input is the index entry."""


def read_legacy_state(events: Iterable[HistoryEvent], now: datetime) -> ClusterState | None:
    """Return the state to continue with; None if this version wrote the history.

    A recovery offer is dropped: it is planned again on request, or when the quorum is lost. Raises ValueError
    if this is not the history of a `Cluster` workflow.
    """
    first, *rest = events
    started = first.workflow_execution_started_event_attributes
    given: dict[str, Any] = _read_json(started.input)
    if "format" in given:
        return None
    history = _History(
        ClusterState.model_validate(given), _LegacyLoopState.model_validate(given.get("keeping") or {})
    )
    for event in rest:
        history.read(event)
    return history.state(started.original_execution_run_id, now)


class _LegacyLoopState(BaseModel):
    """The fields of 0.2.0's `ClusterState.keeping` that this version uses."""

    memory: Memory = Memory()
    scale: ScaleRequest | None = None
    operations: list[Operation] = Field(default_factory=list)


class _History:
    """One run's history, read event by event."""

    def __init__(self, initial: ClusterState, loop: _LegacyLoopState) -> None:
        self._initial = initial
        self._record = initial.record
        self._memory = loop.memory
        self._scale = loop.scale
        self._operations = loop.operations
        self._writing: ScaleRequest | None = None
        self._delete = initial.delete
        self._retiring = initial.retiring
        self._recovered = initial.recovered_by_itself
        self._activities: dict[int, str] = {}
        self._recoveries: dict[int, str] = {}

    def read(self, event: HistoryEvent) -> None:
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
                # Whether a user or the policy approved it, the policy waits its full pause again.
                self._recovered = event.event_time.ToDatetime(UTC)
        elif event.HasField("child_workflow_execution_completed_event_attributes"):
            ended = event.child_workflow_execution_completed_event_attributes
            if ended.initiated_event_id in self._recoveries:
                old = _read_field(ended.result, "old")
                attempt_id = self._recoveries[ended.initiated_event_id]
                self._retiring = Retiring(attempt_id=attempt_id, instance_ids=tuple(old)) if old else None
        elif event.HasField("workflow_execution_update_accepted_event_attributes"):
            update = event.workflow_execution_update_accepted_event_attributes.accepted_request.input
            self._on_update(update.name, update.args)

    def _on_scheduled(self, event_id: int, activity: str, given: Payloads) -> None:
        self._activities[event_id] = activity
        if activity in _RECORDS:
            self._record = ClusterRecord.model_validate(_read_json(given))
        elif activity == "observe":
            self._record = ClusterRecord.model_validate(_read_field(given, "record"))
            self._memory = Memory.model_validate(_read_field(given, "memory"))
        elif activity == "set_replicas":
            self._writing = self._scale

    def _on_completed(self, activity: str) -> None:
        # Another number of masters may have been requested while this one was written.
        if activity == "set_replicas" and self._scale is self._writing:
            self._scale = None
        elif activity == "forget_former":
            self._retiring = None

    def _on_update(self, update: str, given: Payloads) -> None:
        if update == "scale":
            self._scale = ScaleRequest.model_validate(_read_json(given))
        elif update == "delete":
            self._delete = DeleteRequest.model_validate(_read_json(given))

    def state(self, run_id: str, now: datetime) -> ClusterState:
        phase = Phase.DELETING if self._delete else self._record.phase if self._record else Phase.PENDING
        migration = Operation(
            what="migrate",
            subject="the cluster",
            why=f"previously managed by wdrip 0.2.0, in workflow run {run_id}",
            started=now,
            finished=now,
            outcome=Outcome.DONE,
        )
        memory = self._memory.at(now)
        state = ReconcileState(
            seed=memory.model_copy(update={"attempts": latest_attempts(memory.attempts, MAX_ATTEMPTS)}),
            scale=self._scale,
            operations=self._operations,
        )
        state.remember(migration)
        return ClusterState(
            cluster=self._initial.cluster,
            record=self._record,
            progress=Progress(operation="delete" if self._delete else "keep", phase=phase),
            delete=self._delete,
            reconcile=state,
            recovered_by_itself=self._recovered,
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
