"""The state of a `Cluster` workflow of wdrip 0.2.0, read from its history: this version cannot run its code.

That version gave the index entry and its memory to each look as an activity's input, so the history's last
look holds both.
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


def former_state(events: Iterable[HistoryEvent], now: datetime) -> ClusterState | None:
    """The state with which this version continues to keep the cluster; None when this version wrote it.

    An offered recovery is left out: it is planned again on request, or when the quorum is lost.
    Raises ValueError when the history is not one of a `Cluster` workflow.
    """
    first, *rest = events
    started = first.workflow_execution_started_event_attributes
    given: dict[str, Any] = _json(started.input)
    if "format" in given:
        return None
    history = _History(ClusterState.model_validate(given), _Kept.model_validate(given.get("keeping") or {}))
    for event in rest:
        history.read(event)
    return history.state(started.original_execution_run_id, now)


class _Kept(BaseModel):
    """The part of that version's `ClusterState.keeping` that this version uses."""

    memory: Memory = Memory()
    scale: ScaleRequest | None = None
    operations: list[Operation] = Field(default_factory=list)


class _History:
    """One run's history, read event by event."""

    def __init__(self, given: ClusterState, kept: _Kept) -> None:
        self._given = given
        self._record = given.record
        self._memory = kept.memory
        self._scale = kept.scale
        self._operations = kept.operations
        self._writing: ScaleRequest | None = None
        self._delete = given.delete
        self._retiring = given.retiring
        self._recovered = given.recovered_by_itself
        self._activities: dict[int, str] = {}
        self._recoveries: dict[int, str] = {}

    def read(self, event: HistoryEvent) -> None:
        if event.HasField("activity_task_scheduled_event_attributes"):
            scheduled = event.activity_task_scheduled_event_attributes
            self._scheduled(event.event_id, scheduled.activity_type.name, scheduled.input)
        elif event.HasField("activity_task_completed_event_attributes"):
            done = event.activity_task_completed_event_attributes
            self._done(self._activities.get(done.scheduled_event_id, ""))
        elif event.HasField("start_child_workflow_execution_initiated_event_attributes"):
            child = event.start_child_workflow_execution_initiated_event_attributes
            if child.workflow_type.name == "Recover":
                self._recoveries[event.event_id] = _field(child.input, "attempt_id")
                # Whoever consented, a person or the policy: the policy waits for its full pause again.
                self._recovered = event.event_time.ToDatetime(UTC)
        elif event.HasField("child_workflow_execution_completed_event_attributes"):
            ended = event.child_workflow_execution_completed_event_attributes
            if ended.initiated_event_id in self._recoveries:
                old = _field(ended.result, "old")
                attempt_id = self._recoveries[ended.initiated_event_id]
                self._retiring = Retiring(attempt_id=attempt_id, instance_ids=tuple(old)) if old else None
        elif event.HasField("workflow_execution_update_accepted_event_attributes"):
            asked = event.workflow_execution_update_accepted_event_attributes.accepted_request.input
            self._asked(asked.name, asked.args)

    def _scheduled(self, event_id: int, activity: str, given: Payloads) -> None:
        self._activities[event_id] = activity
        if activity in _RECORDS:
            self._record = ClusterRecord.model_validate(_json(given))
        elif activity == "observe":
            self._record = ClusterRecord.model_validate(_field(given, "record"))
            self._memory = Memory.model_validate(_field(given, "memory"))
        elif activity == "set_replicas":
            self._writing = self._scale

    def _done(self, activity: str) -> None:
        # Another number may have been asked for while this one was written.
        if activity == "set_replicas" and self._scale is self._writing:
            self._scale = None
        elif activity == "forget_former":
            self._retiring = None

    def _asked(self, update: str, given: Payloads) -> None:
        if update == "scale":
            self._scale = ScaleRequest.model_validate(_json(given))
        elif update == "delete":
            self._delete = DeleteRequest.model_validate(_json(given))

    def state(self, run_id: str, now: datetime) -> ClusterState:
        phase = Phase.DELETING if self._delete else self._record.phase if self._record else Phase.PENDING
        brought = Operation(
            what="migrate",
            subject="the cluster",
            why=f"kept by wdrip 0.2.0 until then, by the workflow run {run_id}",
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
        state.remember(brought)
        return ClusterState(
            cluster=self._given.cluster,
            record=self._record,
            progress=Progress(operation="delete" if self._delete else "keep", phase=phase),
            delete=self._delete,
            reconcile=state,
            recovered_by_itself=self._recovered,
            retiring=self._retiring,
        ).trimmed()


def _json(payloads: Payloads) -> Any:
    if not payloads.payloads or payloads.payloads[0].metadata.get("encoding") != b"json/plain":
        raise ValueError("its history is not wdrip's plain JSON")
    return json.loads(payloads.payloads[0].data)


def _field(payloads: Payloads, name: str) -> Any:
    found = _json(payloads)
    if not isinstance(found, dict) or name not in found:
        raise ValueError(f"a payload of its history lacks `{name}`")
    return found[name]
