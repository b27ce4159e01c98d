"""A recovery is offered first, and an approval covers only the offer that the user saw."""

import asyncio
from datetime import UTC, datetime, timedelta

import pytest

from tests.wdrip.backup_entries import entry
from tests.workflows.recovery.helpers import (
    LATER,
    NEWEST,
    OLDER,
    OTHER,
    child,
    failure_of,
    make_offer,
    prepare,
    recovering,
    refusal_of,
    running,
    start,
    until_recovery_ends,
    until_restoring,
)
from tests.workflows.recovery.retirement import read_retirement
from tests.world import recovery_activities
from tests.world.stage import Stage
from tests.world.world import Fault
from wdrip.failures import BACKUP_REFUSED, PERMANENT
from wdrip.models.backup.index import Quality
from wdrip.models.cluster.record import Phase
from wdrip.models.cluster.settings import Settings
from wdrip.models.recovery.plan import ApproveRequest, Offer, RecoverRequest, SizesChoice, WithdrawRequest
from workflows.cluster.state import MachinesToRetire
from workflows.cluster.workflow import Cluster


async def offered(stage: Stage) -> Offer | None:
    return (await stage.handle.query(Cluster.offer)).offer


async def withdraw(stage: Stage, offer: Offer) -> None:
    await stage.handle.execute_update(
        "withdraw", WithdrawRequest(offered=offer.at, **dict(await stage.ref()))
    )


async def test_offer_only_takes_a_backup_and_waits_for_approval(stage: Stage) -> None:
    await running(stage)
    machines = dict(stage.world.machines)
    await stage.recover(date=OLDER)
    assert stage.world.calls == ["take_backup"]
    assert stage.world.machines == machines
    assert OLDER in await refusal_of(stage.approve(NEWEST), "restores")
    await stage.approve(OLDER)

    assert await until_restoring(stage) == OLDER


async def test_nothing_to_approve_and_nothing_to_recover_from_are_refused(stage: Stage) -> None:
    await running(stage)
    assert "approval" in await refusal_of(stage.approve(NEWEST), "name")
    both = RecoverRequest(date=OLDER, at=datetime.now(UTC), **dict(await stage.ref()))
    assert "conflicts" in await refusal_of(stage.handle.execute_update("recover", both), "at")
    stage.world.store = []
    assert "itself" in await refusal_of(stage.recover(source=stage.name), "--from")
    error = await failure_of(stage.recover(consented=True))
    assert error.type == PERMANENT
    assert "no backups" in error.message
    assert (await stage.progress()).phase is Phase.RUNNING


async def test_approval_of_one_plan_does_not_start_another_from_the_same_backup(stage: Stage) -> None:
    await running(stage)
    shown = (await stage.recover(date=OLDER)).offer
    other = (await stage.recover(date=OLDER, sizes=SizesChoice.BACKUP)).offer
    assert shown
    assert other
    approval = ApproveRequest(offered=shown.at, restores=OLDER, **dict(await stage.ref()))
    assert other.at.isoformat() in await refusal_of(
        stage.handle.execute_update("approve", approval), "offered"
    )
    # A user who declines the first plan does not withdraw the second.
    for declined, left in ((shown, other), (other, None)):
        await withdraw(stage, declined)
        assert await offered(stage) == left


@pytest.mark.parametrize("earlier", [False, True], ids=["another name", "the same name"])
async def test_another_cluster_does_not_replace_a_protected_one(stage: Stage, earlier: bool) -> None:
    await running(stage)
    source = stage.name if earlier else OTHER
    await stage.recover(source=source, date=NEWEST)
    await stage.configure(Settings(deletion_protection=True))

    for request in (stage.recover(source=source, date=NEWEST, consented=True), stage.approve(NEWEST)):
        assert f"`wdrip protect {stage.name} --off`" in await refusal_of(request, "from")

    await stage.configure(Settings(deletion_protection=False))
    await stage.approve(NEWEST)
    await stage.until_called("pause_backups")


async def test_requests_and_a_late_offer_are_refused_during_a_recovery(stage: Stage) -> None:
    await running(stage)
    await stage.recover(date=OLDER)
    stage.world.fail("offer_recovery", Fault.HANGS)
    stage.world.fail("pause_backups", Fault.HANGS)
    late = asyncio.create_task(stage.recover(date=NEWEST))
    await stage.until_seen("planning", lambda: stage.world.is_hanging)
    await stage.approve(OLDER)
    await stage.until_called("pause_backups")
    for request in (stage.scale(3), stage.recover(consented=True)):
        assert Phase.RECOVERING in await refusal_of(request, "name")
    stage.world.lift_faults("offer_recovery")

    assert Phase.RECOVERING in await refusal_of(late, "name")
    stage.world.lift_faults()
    assert await until_restoring(stage) == OLDER
    assert await offered(stage) is None


# --- a stale offer --------------------------------------------------------------------------------


async def offered_days_ago(stage: Stage) -> Offer:
    """Start a cluster with an offer that nobody answered for five days."""
    state = prepare(stage)
    state.offer = make_offer(stage, RecoverRequest(), age=timedelta(days=5))
    await start(stage, state)
    return state.offer


async def test_stale_offer_is_planned_again_before_approval(stage: Stage) -> None:
    await offered_days_ago(stage)
    stage.world.store.append(entry(LATER, Quality.SOUND, name=stage.name))
    assert "changed" in await refusal_of(stage.approve(NEWEST), "offered")
    assert (await stage.progress()).phase is Phase.RUNNING
    await stage.approve(LATER)
    assert await until_restoring(stage) == LATER


async def test_approval_of_a_stale_offer_does_not_cover_a_doubt_that_is_new(stage: Stage) -> None:
    await offered_days_ago(stage)
    stage.world.store.append(entry(LATER, Quality.BAD, name=stage.name))
    assert "changed" in await refusal_of(stage.approve(NEWEST), "offered")
    assert LATER in (await offered(stage)).plan.doubts[0]


async def test_approval_fails_if_the_offer_is_withdrawn_during_replanning(stage: Stage) -> None:
    old = await offered_days_ago(stage)
    stage.world.fail("offer_recovery", Fault.HANGS)
    approval = asyncio.create_task(stage.approve(NEWEST))
    await stage.until_seen("planned again", lambda: stage.world.is_hanging)
    await withdraw(stage, old)
    stage.world.lift_faults()

    assert "withdrawn" in await refusal_of(approval, "offered")
    assert await offered(stage) is None
    assert (await stage.progress()).phase is Phase.RUNNING


async def test_approval_of_an_impossible_plan_is_refused(stage: Stage) -> None:
    await offered_days_ago(stage)
    stage.world.store.clear()
    error = await failure_of(stage.approve(NEWEST))
    assert error.type == PERMANENT
    assert "no backups" in error.message
    assert (await stage.progress()).phase is Phase.RUNNING


# --- a backup that does not restore ---------------------------------------------------------------


async def test_a_backup_that_does_not_restore_is_followed_by_an_offer_of_the_next(stage: Stage) -> None:
    state = prepare(stage)
    stage.world.bad_backups = {NEWEST}
    machines = dict(stage.world.machines)
    await recovering(stage, state, date=NEWEST)
    progress = await until_recovery_ends(stage)

    assert (await failure_of(child(stage).result())).type == BACKUP_REFUSED
    for named in (NEWEST, OLDER, "wdrip approve"):
        assert named in progress.failure
    assert stage.world.machines == machines
    assert "stop_old_machines" not in stage.world.calls
    await stage.approve(OLDER)
    assert await until_restoring(stage) == OLDER


async def test_newer_backup_is_not_offered_in_place_of_a_chosen_older_one(stage: Stage) -> None:
    stage.world.bad_backups = {OLDER}
    await recovering(stage, prepare(stage), date=OLDER)

    assert f"--backup {NEWEST}" in (await until_recovery_ends(stage)).failure
    assert await offered(stage) is None


async def test_consent_to_the_newest_state_does_not_cover_the_fallback_backup(stage: Stage) -> None:
    stage.world.bad_backups = {NEWEST}
    await recovering(stage, prepare(stage))

    assert "wdrip approve" in (await until_recovery_ends(stage)).failure
    offer = await offered(stage)
    assert (offer.plan.backup.date, offer.approved_by) == (OLDER, "")
    assert NEWEST in offer.plan.doubts[0]
    assert "stop_old_machines" not in stage.world.calls


async def test_consent_covers_a_fallback_whose_deltas_reach_the_same_state(
    stage: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(recovery_activities, "describe_newer_backup", lambda *_: "")
    stage.world.bad_backups = {NEWEST}
    await recovering(stage, prepare(stage))

    assert await until_restoring(stage) == OLDER
    assert (await stage.progress()).failure == ""


async def test_the_updates_own_consent_does_not_cover_a_doubt(stage: Stage) -> None:
    await running(stage)
    stage.world.store[0] = entry(NEWEST, Quality.BAD, name=stage.name)
    offer = (await stage.recover(consented=True)).offer

    assert (offer.approved_by, offer.request.consented) == ("", False)
    assert (await stage.progress()).phase is Phase.RUNNING
    await stage.approve(OLDER)
    assert await until_restoring(stage) == OLDER


async def test_no_backup_that_restores_leaves_everything_as_it_is(stage: Stage) -> None:
    state = prepare(stage)
    stage.world.bad_backups = {NEWEST, OLDER}
    machines = dict(stage.world.machines)
    await recovering(stage, state)
    await until_recovery_ends(stage)
    await stage.approve(OLDER)
    await stage.until_seen("both tried", lambda: stage.world.calls.count("run_restore_test") == 2)

    assert "no backup of" in (await until_recovery_ends(stage)).failure
    assert stage.world.machines == machines
    assert "stop_old_machines" not in stage.world.calls


# --- the old machines -----------------------------------------------------------------------------


@pytest.mark.parametrize(("source", "is_kept"), [("", True), (OTHER, False)])
async def test_a_second_recovery_deletes_what_the_first_has_left_if_it_can_still_check_it(
    stage: Stage, source: str, is_kept: bool
) -> None:
    state = prepare(stage)
    state.retiring = MachinesToRetire(attempt_id="first", instance_ids=("i-first",))
    await recovering(stage, state, source)

    task = await read_retirement(stage)
    assert ("i-first" in task.instance_ids, task.in_place) == (is_kept, not source)


async def test_a_second_recovery_that_is_in_doubt_holds_what_the_first_has_left(stage: Stage) -> None:
    """Only their disks may have the last changes that the first recovery took."""
    state = prepare(stage)
    state.retiring = MachinesToRetire(attempt_id="first", instance_ids=("i-first",))
    offer = make_offer(stage, RecoverRequest())
    plan = offer.plan.with_doubt("no backup or delta has the last changes")
    state.offer = offer.model_copy(update={"approved_by": "a test", "plan": plan})
    state.begin("recover", Phase.RECOVERING)
    await start(stage, state)

    assert "i-first" not in (await read_retirement(stage)).instance_ids
