"""The workflow's state and history stay small in a large cluster."""

from datetime import datetime, timedelta

import pytest
from google.protobuf.json_format import MessageToDict
from pydantic import BaseModel
from temporalio.contrib.pydantic import pydantic_data_converter

from activities.reconcile.tasks import ObservationSummary, Pass, PassTask
from activities.tasks import StepResult, StepTask
from tests.wdrip.models.records import record
from tests.workflows.failed_joins import JOINS, NOW, a_day_of_failed_joins
from tests.world.stage import Stage
from tests.world.world import Fault
from wdrip.models.base.text import MAX_TEXT_LENGTH
from wdrip.models.cluster.operation import MAX_OPERATIONS, Operations
from wdrip.models.cluster.record import Phase
from wdrip.models.cluster.revision import Revision
from wdrip.models.reconcile.attempt import MASTERS, Outcome
from wdrip.models.reconcile.decision import Act, Wait
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.step_kind import StepKind
from workflows.cluster.state import MAX_STATE_BYTES, ClusterState

FAR_BELOW = 1024 * 1024
"""Half of what Temporal takes in one payload."""
MAX_PASS_BYTES = 250_000
"""Bytes of its input: it gets the latest attempts for the memory, and those that become Events."""


async def size(given: BaseModel) -> int:
    """Bytes of the payload that Temporal would carry."""
    payloads = await pydantic_data_converter.encode([given])
    return sum(len(payload.data) for payload in payloads)


@pytest.mark.parametrize(
    "log",
    ["x" * 16_000, "机" * 16_000, f"{'x' * 8000}; log: `wdrip logs c1 id`{'x' * 8000}"],
    ids=["latin", "chinese", "with-log"],
)
async def test_a_day_of_failed_joins_of_a_thousand_nodes_stays_small(log: str) -> None:
    state = a_day_of_failed_joins(log)
    reconcile, cluster = state.reconcile, state.record
    assert cluster
    step = Act(step=StepKind.GROW_POOLS, reason=log)
    carried: dict[str, BaseModel] = {
        "state": state.trimmed(),
        "progress": state.progress,
        "pass": PassTask(
            cluster=cluster.key,
            attempts=tuple(reconcile.attempts),
            unreported=tuple(reconcile.unreported),
        ),
        "step": StepTask(cluster=cluster.key, act=step, attempt_id="a"),
        "result": StepResult(attempts=tuple(reconcile.unreported[-JOINS:])),
    }
    sizes = {name: await size(given) for name, given in carried.items()}
    assert sizes.pop("pass") <= MAX_PASS_BYTES
    assert max(sizes.values()) <= MAX_STATE_BYTES, sizes
    assert await size(Operations(operations=reconcile.operations)) <= FAR_BELOW, "a query's answer"


def test_a_state_that_is_small_enough_is_left_as_it_is() -> None:
    state = ClusterState(cluster="c1", record=record([]))
    assert state.trimmed() is state


def test_a_state_that_is_too_large_loses_its_oldest_operations_first() -> None:
    state = a_day_of_failed_joins("机" * 16_000)
    state.reconcile.last_step = "kept"
    trimmed = state.trimmed()
    operations, unreported = trimmed.reconcile.operations, trimmed.reconcile.unreported
    assert operations == state.reconcile.operations[MAX_OPERATIONS - len(operations) :]
    assert len(operations) < MAX_OPERATIONS
    assert unreported == state.reconcile.unreported[len(state.reconcile.unreported) - len(unreported) :]
    assert trimmed.reconcile.attempts == state.reconcile.attempts
    assert (trimmed.reconcile.last_step, trimmed.record) == ("kept", state.record)
    assert ClusterState.model_validate_json(trimmed.model_dump_json()) == trimmed


def test_attempts_that_the_bucket_has_are_carried_for_a_few_minutes_only() -> None:
    state = a_day_of_failed_joins("no").reconcile
    end = state.attempts_at
    assert end is not None

    def passed(now: datetime, version: int | None) -> None:
        looked = ObservationSummary(api=Health.HEALTHY, quorum=True)
        wait = Wait(message="a test")
        found = Pass(decision=wait, masters_settled=False, looked=looked, memory_version=version)
        state.remember_pass(PassTask(cluster=record([]).key), found, now)

    carried = list(state.attempts)
    passed(end + timedelta(hours=1), None)
    assert state.attempts == carried, "the bucket may not have them"
    passed(end + timedelta(minutes=1), 7)
    assert state.attempts == carried, "a late writer may erase them, however old they are"
    passed(end + timedelta(hours=1), 6)
    assert (state.attempts, state.memory_version) == ([], 7), "an older version is not believed"


def test_failed_joins_do_not_displace_what_was_done_to_masters() -> None:
    """While the bucket is unavailable, a worker that has just started knows attempts from here only."""
    state = a_day_of_failed_joins("no").reconcile
    joins = state.attempts[-JOINS:]
    reboot = joins[0].model_copy(update={"step": StepKind.REBOOT, "group": MASTERS})
    state.remember_attempts([reboot], NOW)
    for _ in range(10):
        state.remember_attempts(joins, NOW)
    assert reboot in state.attempts


async def test_long_join_errors_are_shortened_and_the_cluster_can_be_deleted(
    stage: Stage,
) -> None:
    await stage.start_running()
    stage.world.log_tail = "x" * 16_000
    stage.world.fail("grow_pools", Fault.REFUSED)
    stage.world.cluster.apply_pool("blue", 10)
    await stage.until_called("grow_pools")
    await stage.until_seen("reported", lambda: any(status.done for status in stage.world.statuses))

    failed = next(operation for operation in await stage.operations() if operation.what == "GrowPools")
    assert failed.outcome is Outcome.FAILED
    assert "characters, cut" in failed.detail
    assert len(failed.detail) <= MAX_TEXT_LENGTH
    progress = await stage.progress()
    assert max(len(step.detail) for step in progress.steps) <= MAX_TEXT_LENGTH
    events = (await stage.handle.fetch_history()).events
    assert max(len(str(MessageToDict(event))) for event in events) < 32_000
    await stage.delete()
    assert "deleted" in await stage.result()


@pytest.mark.parametrize(
    ("phase", "revision", "version"), [(Phase.RUNNING, 4, 1), (Phase.RUNNING, 0, 0), (Phase.CREATING, 4, 0)]
)
def test_an_adopted_cluster_is_expected_to_have_a_memory_unless_it_is_old_or_new(phase, revision, version):
    adopted = record([]).model_copy(update={"phase": phase, "revision": Revision(number=revision)})
    assert ClusterState.of_record(adopted, "bucket").reconcile.memory_version == version
