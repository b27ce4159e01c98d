"""A cluster's events reach its history, its receivers and the log, and never hold up the cluster."""

import json
import logging
from collections.abc import Iterator

import pytest

from tests.receivers import TOKEN, Hook, running_hook
from tests.workflows.backups import back_up, scheduled
from tests.workflows.receivers import notify
from tests.workflows.recovery.helpers import NEWEST, failure_of, lose_masters, running
from tests.world.fast import connect
from tests.world.stage import Stage
from tests.world.world import Fault
from wdrip.clients.notifications import send
from wdrip.log_format import JsonFormatter
from wdrip.models.cluster.operation import OperationReport
from wdrip.models.cluster.record import Phase
from workflows.cluster.workflow import Cluster


@pytest.fixture
def hook() -> Iterator[Hook]:
    with running_hook() as running_one:
        yield running_one


def history(stage: Stage) -> list[str]:
    return [event.reason for event in sorted(stage.world.history.values(), key=lambda event: event.since)]


async def test_a_lost_quorum_is_told_once_and_well_again_follows(stage: Stage, hook: Hook) -> None:
    notify(stage, hook)
    await running(stage)
    stage.world.cluster.fast_forward(90)
    lose_masters(stage)
    await stage.until_seen("told", lambda: bool(hook.events("ApprovalNeeded")))
    passes = stage.world.looks.count("observe")
    await stage.until_seen("observed again", lambda: stage.world.looks.count("observe") > passes + 1)
    await stage.approve(NEWEST)
    await stage.until_seen("well again", lambda: bool(hook.events("Unhealthy")))

    assert [(item["kind"], item["resolved"], item["by"], item["command"]) for item in hook.events()] == [
        ("ApprovalNeeded", False, "", f"wdrip approve {stage.name}"),
        ("ApprovalNeeded", True, "a test", f"wdrip watch {stage.name}"),
        ("Unhealthy", True, "", f"wdrip status {stage.name}"),
    ]
    assert NEWEST in hook.events()[0]["detail"]
    assert "recover" in {event.reason for status in stage.world.statuses for event in status.events}
    payloads = b"".join(event.SerializeToString() for event in (await stage.handle.fetch_history()).events)
    assert TOKEN.encode() not in payloads


async def test_steps_run_while_hook_and_bucket_hang(stage: Stage, hook: Hook, monkeypatch, caplog) -> None:
    caplog.set_level(logging.INFO, "wdrip.events")
    monkeypatch.setattr(send, "DEADLINE_SECONDS", 40)
    notify(stage, hook, events=["OperationDone"])
    await stage.start_running()
    hook.stalls = True
    stage.world.fail("store_events", Fault.REFUSED)
    await stage.scale(3)
    await stage.until_masters(3)
    await stage.until_seen("sent", lambda: bool(hook.requests))
    assert (len(hook.requests), history(stage)) == (1, [])

    hook.stalls = False
    stage.world.lift_faults()
    done = [operation.what for operation in await stage.operations()]
    await stage.until_seen("stored", lambda: history(stage)[: len(done)] == done)
    lines = [
        json.loads(JsonFormatter().format(line)) for line in caplog.records if line.name == "wdrip.events"
    ]
    assert [line["event"]["reason"] for line in lines][: len(done)] == done
    assert (lines[0]["cluster"], lines[0]["event"]["by"]) == (stage.name, "a test")
    assert lines[0]["message"].startswith(f"{stage.name}: scale masters to 3 done: requested by a test")


@pytest.mark.long
async def test_a_message_outlasts_its_worker(temporal_address: str, hook: Hook) -> None:
    stage = Stage(await connect(temporal_address))
    notify(stage, hook, events=["OperationDone"])
    hook.status = 500
    async with stage.worker():
        await stage.start_running()
        await stage.scale(1)
        await stage.until_seen("refused", lambda: bool(hook.requests))
    hook.status = 200
    async with stage.worker():
        await stage.until_seen("delivered", lambda: bool(hook.events()))
        await stage.until_idle()
    assert [item["reason"] for item in hook.events()] == ["scale"]


@pytest.mark.long
async def test_new_runs_neither_lose_nor_repeat_an_event(short_runs: Stage, hook: Hook) -> None:
    stage = short_runs
    notify(stage, hook)
    await running(stage)
    stage.world.cluster.fast_forward(90)
    lose_masters(stage)
    await stage.until_seen("told", lambda: bool(hook.events("ApprovalNeeded")))
    passes = stage.world.looks.count("observe")
    await stage.until_seen("observed again", lambda: stage.world.looks.count("observe") > passes + 3)
    await stage.approve(NEWEST)
    await stage.until_seen("well again", lambda: bool(hook.events("Unhealthy")))
    assert len(hook.events("ApprovalNeeded", resolved=False)) == 1
    await stage.until_seen("stored", lambda: history(stage).count("recover") == 1)


async def test_the_history_has_create_delete_and_reports_of_other_workflows(stage: Stage) -> None:
    await stage.create(stage.request().model_copy(update={"requested_by": "alice"}))
    await stage.until(Phase.RUNNING)
    (create,) = await stage.operations()
    for uid in ("of-another-cluster", (await stage.ref()).uid):
        report = OperationReport(uid=uid, operation=create.model_copy(update={"what": uid[:10]}))
        await stage.handle.signal(Cluster.record_operation, report)
    await stage.delete()
    await stage.result()
    assert (create.what, create.by) == ("create", "alice")
    assert history(stage) == ["create", uid[:10], "delete"]


async def test_requested_backups_are_history_and_scheduled_ones_are_not(stage: Stage) -> None:
    await stage.start_running()
    await scheduled(stage)
    await back_up(stage)
    stage.world.fail("take_backup", Fault.REFUSED)
    await failure_of(back_up(stage))
    done = [operation for operation in await stage.operations() if operation.what == "backup"]
    assert [(operation.why, operation.outcome) for operation in done] == [
        ("by hand", "done"),
        ("by hand", "failed"),
    ]


@pytest.mark.long
async def test_the_workflow_outlasts_a_retry_of_the_message_about_its_failed_create(
    stage: Stage, hook: Hook
) -> None:
    notify(stage, hook)
    stage.world.fail("create_stack", Fault.REFUSED)
    hook.status = 500
    await stage.create()
    await stage.until_seen("refused", lambda: bool(hook.requests))
    hook.status = 200
    await failure_of(stage.handle.result())
    (told,) = hook.events()
    assert (told["title"], history(stage)) == (f"{stage.name}: create failed", ["create"])
    assert "refused by the simulated cloud" in told["detail"]
