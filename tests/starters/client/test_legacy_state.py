"""The state of a wdrip 0.2.0 workflow, read from histories that 0.2.0 wrote.

The histories in `released/` come from 0.2.0's own tests, without the events and inputs that are not read.
"""

import json
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path

import pytest
from temporalio.api.history.v1 import HistoryEvent
from temporalio.client import WorkflowHistory

from starters.client.migrate import read_unversioned_state
from wdrip.models.cluster.record import Phase
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from workflows.cluster.state import MAX_ATTEMPTS, MAX_STATE_BYTES, ClusterState

NOW = datetime(2026, 11, 26, 12, tzinfo=UTC)


def _events(name: str, until: str = "") -> Sequence[HistoryEvent]:
    """The history up to the update or activity of that name, without it."""
    text = (Path(__file__).parent / "released" / f"{name}-0.2.0.json").read_text(encoding="utf-8")
    events = WorkflowHistory.from_json(name, text).events
    ends = [index for index, event in enumerate(events) if until and until in _names(event)]
    return events[: ends[0]] if ends else events


def _names(event: HistoryEvent) -> tuple[str, str]:
    return (
        event.workflow_execution_update_accepted_event_attributes.accepted_request.input.name,
        event.activity_task_scheduled_event_attributes.activity_type.name,
    )


def _read(events: Sequence[HistoryEvent]) -> ClusterState:
    state = read_unversioned_state(events, NOW)
    assert state is not None
    return state


def test_cluster_of_0_2_0_continues_with_its_record_and_memory() -> None:
    state = _read(_events("cluster-scaled", until="delete"))

    assert state.record is not None
    assert (state.record.name, state.record.phase) == (state.cluster, Phase.RUNNING)
    assert len(state.record.machines) == 2
    assert state.progress.phase is Phase.RUNNING
    assert state.delete is None
    memory = state.reconcile.seed
    assert memory is not None
    assert {item.step for item in memory.attempts} >= {
        StepKind.LAUNCH_MASTER,
        StepKind.JOIN_ETCD,
    }
    assert len(memory.last_members) == 2
    assert state.reconcile.operations[-1].what == "migrate"


def test_memory_of_a_large_cluster_is_trimmed_to_the_state_limits() -> None:
    """1,000 Nodes, all unhealthy, and as many failed steps as 0.2.0 stored."""
    nodes = [f"i-bp12a2wcmbrd4383{number:04}" for number in range(1000)]
    steps = [StepKind.GROW_POOLS, StepKind.REBOOT]
    failed = [
        Attempt(
            subject=nodes[number],
            group="pool/default-nodepool",
            step=steps[number % 2],
            started=NOW,
            finished=NOW,
            outcome=Outcome.FAILED,
            detail="x" * 300,
        )
        for number in range(800)
    ]
    symptoms = {f"node-unhealthy/{node}": NOW for node in nodes}
    memory = Memory(attempts=tuple(failed), first_seen=symptoms).model_dump(mode="json") | {"joined": nodes}
    events = list(_events("cluster-scaled", until="delete"))
    observe = next(event for event in reversed(events) if "observe" in _names(event))
    payload = observe.activity_task_scheduled_event_attributes.input.payloads[0]
    payload.data = json.dumps(json.loads(payload.data) | {"memory": memory}).encode()

    state = _read(events)

    assert len(state.model_dump_json().encode()) <= MAX_STATE_BYTES
    assert state.reconcile.seed is not None
    kept = [one.model_dump(exclude={"cause"}) for one in state.reconcile.seed.attempts]
    assert kept == [one.model_dump(exclude={"cause"}) for one in failed[-2 * MAX_ATTEMPTS :]]
    assert state.reconcile.seed.first_seen == symptoms


def test_pending_scale_request_is_preserved() -> None:
    requested = _read(_events("cluster-scaled", until="set_replicas"))
    written = _read(_events("cluster-scaled", until="delete"))

    assert requested.reconcile.scale is not None
    assert requested.reconcile.scale.target == 2
    assert written.reconcile.scale is None


def test_scale_request_made_while_another_is_written_is_preserved() -> None:
    events = list(_events("cluster-scaled", until="delete"))
    requested = next(event for event in events if "scale" in _names(event))
    again = HistoryEvent()
    again.CopyFrom(requested)
    payload = again.workflow_execution_update_accepted_event_attributes.accepted_request.input.args.payloads[
        0
    ]
    payload.data = payload.data.replace(b'"target":2', b'"target":5')
    writing = next(index for index, event in enumerate(events) if "set_replicas" in _names(event))

    state = _read([*events[: writing + 1], again, *events[writing + 1 :]])

    assert state.reconcile.scale is not None
    assert state.reconcile.scale.target == 5


def test_missing_payload_field_is_reported() -> None:
    events = list(_events("cluster-recovered"))
    child = next(
        event.start_child_workflow_execution_initiated_event_attributes
        for event in events
        if event.start_child_workflow_execution_initiated_event_attributes.workflow_type.name == "Recover"
    )
    child.input.payloads[0].data = b"{}"

    with pytest.raises(ValueError, match="lacks `attempt_id`"):
        _read(events)


def test_started_delete_continues() -> None:
    state = _read(_events("cluster-scaled", until="delete_machines"))

    assert state.delete is not None
    assert state.progress.phase is Phase.DELETING


def test_machines_replaced_by_a_recovery_are_still_deleted_later() -> None:
    waiting = _read(_events("cluster-recovered", until="forget_former"))
    gone = _read(_events("cluster-recovered", until="delete"))

    assert waiting.retiring is not None
    assert len(waiting.retiring.instance_ids) == 1
    assert waiting.retiring.attempt_id
    assert waiting.recovered_by_itself is not None
    assert gone.retiring is None


def test_running_recovery_and_create_are_recognized() -> None:
    assert _read(_events("cluster-recovered", until="take_backup")).progress.phase is Phase.RUNNING
    recovering = [
        event
        for event in _events("cluster-recovered")
        if not event.HasField("child_workflow_execution_completed_event_attributes")
    ]
    cut = next(index for index, event in enumerate(recovering) if "Recover" in str(event))
    assert _read(recovering[: cut + 1]).progress.phase is Phase.RECOVERING
    assert _read(_events("cluster-scaled", until="define_objects")).progress.phase is Phase.CREATING


def test_history_of_this_version_needs_no_migration() -> None:
    events = list(_events("cluster-scaled"))
    payload = events[0].workflow_execution_started_event_attributes.input.payloads[0]
    payload.data = json.dumps(ClusterState(cluster="c").model_dump(mode="json")).encode()

    assert read_unversioned_state(events, NOW) is None


def test_payload_that_is_not_plain_json_is_reported() -> None:
    events = list(_events("cluster-scaled"))
    payload = events[0].workflow_execution_started_event_attributes.input.payloads[0]
    payload.metadata["encoding"] = b"binary/encrypted"

    with pytest.raises(ValueError, match="plain JSON"):
        read_unversioned_state(events, NOW)
