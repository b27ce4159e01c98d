"""When wdrip offers a recovery by itself, when its policy approves one, and when the quorum returns."""

import asyncio
from datetime import datetime, timedelta

import pytest

from tests.wdrip.backup_entries import entry
from tests.workflows.recovery.helpers import (
    LATER,
    NEWEST,
    OLDER,
    child,
    failure_of,
    is_recovered_from,
    lose_masters,
    make_offer,
    prepare,
    running,
    start,
    until_condition,
    until_logged,
    until_progress,
    until_recovery_ends,
    until_restoring,
    until_waiting_for,
)
from tests.world import recovery_activities
from tests.world.examples import example_config
from tests.world.stage import ENOUGH_SECONDS, POLL_SECONDS, Stage
from tests.world.world import Fault
from wdrip.failures import QUORUM_BACK
from wdrip.models.api.conditions import Reason
from wdrip.models.backup.index import Quality
from wdrip.models.cluster.record import Phase
from wdrip.models.config.quorum_loss import QuorumLossPolicy
from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.decision import Wait
from wdrip.models.recovery.plan import RecoverRequest
from wdrip.planning.recovery.approval import AutoApproval
from workflows.cluster.workflow import Cluster


async def running_by_policy(stage: Stage, masters: int) -> None:
    """Start a cluster that wdrip may recover by itself."""
    policy = QuorumLossPolicy(act_after_seconds=300)
    await running(
        stage, masters, config=example_config(stage.name).model_copy(update={"quorum_loss": policy})
    )


async def test_a_hung_only_master_is_rebooted_and_no_recovery_is_offered(stage: Stage) -> None:
    await running_by_policy(stage, masters=1)
    cluster = stage.world.cluster
    (host,) = cluster.masters()
    cluster.fast_forward(90)
    cluster.hang(host.id)
    await stage.until_seen("rebooted", lambda: host.works)
    await stage.until_seen("Ready", lambda: cluster.nodes[host.node_name].ready)
    await until_logged(stage, "Reboot")

    done = [
        (operation.what, operation.outcome)
        for operation in await stage.operations()
        if operation.what != "schedule"
    ]
    assert done == [("RestartServices", Outcome.FAILED), ("Reboot", Outcome.DONE)]
    assert "offer_recovery" not in stage.world.calls + stage.world.looks
    assert (await stage.handle.query(Cluster.offer)).offer is None


async def test_no_recovery_is_offered_for_unreachable_masters(stage: Stage) -> None:
    await running_by_policy(stage, masters=3)
    cluster = stage.world.cluster
    masters = [master.id for master in cluster.masters()]
    cluster.fast_forward(600)
    cluster.set_unreachable()
    cluster.tick()
    progress = await until_condition(stage, Reason.CONTROL_PLANE_SILENT)
    looks = stage.world.looks.count("observe")
    await stage.until_seen("looked on", lambda: stage.world.looks.count("observe") >= looks + 3)

    assert all(master in progress.waiting_for for master in masters)
    assert "the API server" in progress.waiting_for
    assert (await stage.handle.query(Cluster.offer)).offer is None
    assert progress.phase is Phase.RUNNING
    cluster.set_unreachable(False)
    cluster.tick()
    await until_progress(stage, lambda progress: progress.condition != Reason.CONTROL_PLANE_SILENT)
    done = {operation.what for operation in await stage.operations()}
    assert not done & {"RestartServices", "Reboot", "recover"}
    assert [master.id for master in cluster.masters()] == masters


async def test_failed_observation_does_not_withdraw_the_offer(stage: Stage) -> None:
    await running(stage, masters=3)
    stage.world.cluster.fast_forward(90)
    lose_masters(stage, left=1)
    await until_condition(stage, Reason.APPROVAL_NEEDED)
    stage.world.fail("observe", Fault.REFUSED)
    stage.world.cluster.tick()
    await until_condition(stage, Reason.NOT_SEEN)

    await stage.approve(NEWEST)


async def test_quorum_loss_replaces_an_earlier_unanswered_offer(stage: Stage) -> None:
    state = prepare(stage)
    state.offer = make_offer(stage, RecoverRequest(date=OLDER), age=timedelta(hours=5))
    lose_masters(stage)
    stage.world.cluster.fast_forward(600)
    await start(stage, state)
    await until_condition(stage, Reason.APPROVAL_NEEDED)

    await stage.approve(NEWEST)


# --- the policy -----------------------------------------------------------------------------------


@pytest.fixture
def policy_approves(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the policy approve without its waiting time, unless it has recovered the cluster before."""

    def once(*_: object, last_automatic: datetime | None) -> AutoApproval | Wait:
        return AutoApproval("policy") if last_automatic is None else Wait(message="a user")

    monkeypatch.setattr(recovery_activities, "decide_auto_approval", once)


async def test_policy_does_not_approve_an_older_backup_and_users_are_told_why(stage: Stage) -> None:
    await running_by_policy(stage, masters=1)
    stage.world.store[0] = entry(NEWEST, Quality.BAD, name=stage.name)
    stage.world.cluster.fast_forward(600)
    lose_masters(stage)

    progress = await until_condition(stage, Reason.APPROVAL_NEEDED)
    assert f"backup {NEWEST} has a newer state" in progress.waiting_for
    assert "automatically in" not in progress.waiting_for


async def test_wdrips_offer_is_planned_again_while_it_has_doubts(stage: Stage) -> None:
    state = prepare(stage)
    offer = make_offer(stage, RecoverRequest(requested_by="wdrip"), timedelta(minutes=11), True)
    state.offer = offer.model_copy(update={"plan": offer.plan.with_doubt("the bucket did not answer")})
    state.lost_since = offer.at
    stage.world.cluster.fast_forward(600)
    lose_masters(stage)
    await start(stage, state)
    await until_condition(stage, Reason.APPROVAL_NEEDED)

    assert (await stage.handle.query(Cluster.offer)).offer.plan.doubts == ()


async def test_failed_policy_check_neither_approves_nor_withdraws(stage: Stage) -> None:
    await running_by_policy(stage, masters=3)
    stage.world.fail("check_auto_approval", Fault.REFUSED)
    stage.world.cluster.fast_forward(600)
    lose_masters(stage, left=1)
    assert "check_auto_approval" in (await until_condition(stage, Reason.APPROVAL_NEEDED)).waiting_for
    assert "recover" not in {operation.what for operation in await stage.operations()}
    stage.world.lift_faults()
    await until_waiting_for(stage, "automatically in")


@pytest.mark.usefixtures("policy_approves")
async def test_policy_does_not_approve_an_offer_that_a_user_requested(stage: Stage) -> None:
    await running_by_policy(stage, masters=1)
    await stage.recover(date=OLDER)
    stage.world.cluster.fast_forward(600)
    lose_masters(stage)

    assert await until_restoring(stage) == NEWEST


@pytest.mark.usefixtures("policy_approves")
async def test_policy_approves_its_stale_offer_only_after_replanning(stage: Stage) -> None:
    state = prepare(stage)
    request = RecoverRequest(requested_by="wdrip")
    state.offer = make_offer(stage, request, age=timedelta(hours=5), only_while_lost=True)
    state.lost_since = state.offer.at
    stage.world.store.append(entry(LATER, Quality.SOUND, name=stage.name))
    stage.world.cluster.fast_forward(600)
    lose_masters(stage)
    await start(stage, state)
    await stage.until_called("switch_endpoint")

    assert (await until_recovery_ends(stage)).failure == ""
    assert is_recovered_from(stage, LATER)


@pytest.mark.usefixtures("policy_approves")
async def test_failed_automatic_recovery_does_not_count_against_the_daily_limit(stage: Stage) -> None:
    """Its cause may be over in minutes, such as a zone without stock."""
    await running_by_policy(stage, masters=1)
    stage.world.fail("build_recovery_master", Fault.REFUSED)
    stage.world.cluster.fast_forward(600)
    lose_masters(stage)
    await stage.until_called("release_recovery_master")
    stage.world.lift_faults()

    assert await until_restoring(stage) == NEWEST
    assert (await until_logged(stage, "recover")).outcome is Outcome.FAILED


# --- a quorum that returns ------------------------------------------------------------------------


async def test_a_quorum_without_an_api_server_ends_the_loss_and_the_next_one_starts_over(
    stage: Stage,
) -> None:
    await running(stage, masters=3)
    stage.world.cluster.fast_forward(90)
    bring_back = lose_masters(stage, left=1)
    await until_condition(stage, Reason.APPROVAL_NEEDED)
    stage.world.cluster.api_up = False
    bring_back()
    async with asyncio.timeout(ENOUGH_SECONDS):
        while (await stage.handle.query(Cluster.offer)).offer is not None:
            await asyncio.sleep(POLL_SECONDS)

    stage.world.store.append(entry(LATER, Quality.SOUND, name=stage.name))
    lose_masters(stage, left=1)
    await until_condition(stage, Reason.APPROVAL_NEEDED)
    await stage.approve(LATER)


async def test_a_quorum_that_is_back_before_anything_is_disturbed_ends_the_recovery(stage: Stage) -> None:
    await running(stage, masters=3)
    machines = dict(stage.world.machines)
    stage.world.cluster.fast_forward(90)
    bring_back = lose_masters(stage, left=1)
    await until_condition(stage, Reason.APPROVAL_NEEDED)
    automatic = (await stage.handle.query(Cluster.offer)).offer
    named = (await stage.recover(date=OLDER)).offer
    stage.world.fail("run_restore_test", Fault.HANGS)
    requested = (await stage.recover(consented=True)).offer
    assert automatic.plan.only_while_lost
    assert not named.plan.only_while_lost, "a user who names a backup wants it in any case"
    assert requested.plan.only_while_lost
    assert requested.plan.steps == automatic.plan.steps
    await stage.until_called("run_restore_test")
    bring_back()
    stage.world.lift_faults()
    progress = await until_recovery_ends(stage)

    assert (await failure_of(child(stage).result())).type == QUORUM_BACK
    assert progress.phase is Phase.RUNNING
    assert "3 of 3 voters" in progress.failure
    assert "3 of 3 voters" in (await until_logged(stage, "recover")).detail
    assert "stop_old_machines" not in stage.world.calls
    assert "release_recovery_master" in stage.world.calls
    assert stage.world.machines == machines
    assert stage.world.secrets == {stage.name}
    assert stage.world.index[stage.name].phase is Phase.RUNNING
    assert stage.name in stage.world.schedules
    assert stage.world.cluster.broken_rules == []
