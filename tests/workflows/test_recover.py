"""`recover` and `approve`: a lost cluster comes back, and nothing old goes before the new is proven."""

import asyncio
from datetime import datetime, timedelta
from typing import Any

import pytest
from temporalio.client import WorkflowHandle, WorkflowUpdateFailedError
from temporalio.exceptions import ApplicationError

from tests.wdrip.backup_entries import entry
from tests.world import recovery_activities
from tests.world.fast import connect
from tests.world.stage import ENOUGH_SECONDS, POLL_SECONDS, Stage
from tests.world.world import Fault
from wdrip import names
from wdrip.failures import INVALID_INPUT
from wdrip.models.backup.index import Quality
from wdrip.models.cluster.progress import Progress, StepStatus
from wdrip.models.cluster.record import Phase
from wdrip.models.cluster.settings import Settings
from wdrip.models.config.quorum_loss import QuorumLossPolicy
from wdrip.models.reconcile.decision import Wait
from wdrip.models.reconcile.memory import Outcome
from wdrip.models.recovery.plan import ApproveRequest, Offer, SizesChoice, WithdrawRequest
from wdrip.planning.create.addons import report_healthy, report_unhealthy
from wdrip.planning.recovery.approval import AutoApproval
from workflows.cluster.state import ClusterState
from workflows.cluster.workflow import Cluster

LATER, NEWEST, OLDER = "20211002-1653", "20211002-1024", "20211002-1014"

BEFORE_THE_SWITCH = (
    "pause_backups",
    "stage_identity",
    "build_recovery_master",
    "prove_backup",
    "restore_backup",
    "set_old_aside",
    "start_restored_control_plane",
    "clean_stale",
    "check_restored_node",
    "adopt_identity",
    "switch_endpoint",
)
AFTER_THE_SWITCH = ("bind_addons", "renew_workers", "await_workers", "resume_backups")


async def running(stage: Stage, masters: int = 1, workers: int = 0) -> None:
    """A cluster with two good backups."""
    await stage.start_running(masters, workers)
    stage.world.store = [entry(date, Quality.SOUND, name=stage.name) for date in (NEWEST, OLDER)]


def lose_masters(stage: Stage, left: int = 0) -> None:
    masters = [master.id for master in stage.world.cluster.masters()]
    for instance_id in masters[: len(masters) - left]:
        stage.world.cluster.lose(instance_id)
        del stage.world.machines[instance_id]


async def until_recovery_ends(stage: Stage) -> Progress:
    """The progress, once the recovery is over."""
    async with asyncio.timeout(ENOUGH_SECONDS):
        while (progress := await stage.progress()).phase is Phase.RECOVERING:
            await asyncio.sleep(POLL_SECONDS)
    return progress


async def until_waiting_for(stage: Stage, text: str) -> Progress:
    """Return the progress once the workflow waits for something that contains this text."""
    async with asyncio.timeout(ENOUGH_SECONDS):
        while text not in (progress := await stage.progress()).waiting_for:
            await asyncio.sleep(POLL_SECONDS)
    return progress


def refused(error: WorkflowUpdateFailedError) -> str:
    cause = error.cause
    assert isinstance(cause, ApplicationError)
    assert cause.type == INVALID_INPUT
    return cause.message


async def test_a_lost_cluster_comes_back_grows_and_keeps_its_workers(stage: Stage) -> None:
    await running(stage, masters=3, workers=2)
    workers = {worker.id for worker in stage.world.cluster.workers("blue")}
    lose_masters(stage)
    offered = await stage.recover(consented=True)
    assert offered.offer
    assert offered.offer.plan.backup.date == NEWEST
    assert offered.offer.plan.wanted_masters == 3
    assert "no master lists etcd's members" in offered.notes[0]
    progress = await until_recovery_ends(stage)

    assert (progress.phase, progress.failure) == (Phase.RUNNING, "")
    await stage.until_seen("grown again", lambda: stage.world.cluster.voting() == 3)
    assert stage.world.cluster.broken_rules == []
    assert {worker.id for worker in stage.world.cluster.workers("blue")} == workers
    assert stage.name in stage.world.schedules
    record = stage.world.index[stage.name]
    assert record.phase is Phase.RUNNING
    assert f"recovered from backup {NEWEST} of {stage.name}" in record.notes
    done = next(operation for operation in await stage.operations() if operation.what == "recover")
    assert (done.outcome, done.why) == (Outcome.DONE, "approved by a test")


async def running_by_policy(stage: Stage, masters: int) -> None:
    """A cluster with a good backup that wdrip may recover by itself."""
    policy = QuorumLossPolicy(act_after_seconds=300)
    await stage.start_running(
        masters, config=stage.request().config.model_copy(update={"quorum_loss": policy})
    )
    stage.world.store = [entry(NEWEST, Quality.SOUND, name=stage.name)]


async def test_a_hung_only_master_is_rebooted_and_no_recovery_is_offered(stage: Stage) -> None:
    await running_by_policy(stage, masters=1)
    cluster = stage.world.cluster
    (host,) = cluster.masters()
    cluster.fast_forward(90)
    cluster.hang(host.id)
    await stage.until_seen("rebooted", lambda: host.works)
    await stage.until_seen("Ready", lambda: cluster.nodes[host.node_name].ready)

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
    progress = await until_waiting_for(stage, "the masters may still be working")
    looks = stage.world.looks.count("observe")
    await stage.until_seen("looked on", lambda: stage.world.looks.count("observe") >= looks + 3)

    assert all(master in progress.waiting_for for master in masters)
    assert "the API server" in progress.waiting_for
    assert (await stage.handle.query(Cluster.offer)).offer is None
    assert progress.phase is Phase.RUNNING
    cluster.set_unreachable(False)
    async with asyncio.timeout(ENOUGH_SECONDS):
        while "may still be working" in (await stage.progress()).waiting_for:
            await asyncio.sleep(POLL_SECONDS)
    done = {operation.what for operation in await stage.operations()}
    assert not done & {"RestartServices", "Reboot", "recover"}
    assert [master.id for master in cluster.masters()] == masters


async def test_old_masters_are_deleted_only_when_the_new_ones_are_complete(
    stage: Stage,
) -> None:
    await running(stage, masters=3)
    stage.world.cluster.fast_forward(90)
    lose_masters(stage, left=1)
    progress = await until_waiting_for(stage, "approval of a recovery")
    assert "wdrip approve" in progress.waiting_for
    assert progress.then == "nothing happens automatically"
    assert len(stage.world.machines) == 1
    before = len(stage.world.calls)
    stage.world.fail("build_recovery_master", Fault.HANGS)
    await stage.approve(NEWEST)
    await stage.until_called("build_recovery_master")
    stage.world.cluster.reset_clock()
    stage.world.lift_faults()
    await until_recovery_ends(stage)
    await stage.until_seen("retired", lambda: "forget_former" in stage.world.calls)

    assert stage.world.cluster.broken_rules == []
    calls = stage.world.calls[before:]
    retired = calls.index("retire_old_machines")
    assert calls[:retired].count("join_control_plane") == 2
    assert calls[:retired][-1] == "take_backup"
    assert len(stage.world.machines) == 3
    assert [secret for secret in stage.world.secrets if "/" in secret] == []


async def test_failed_observation_does_not_withdraw_the_offer(stage: Stage) -> None:
    await running(stage, masters=3)
    stage.world.cluster.fast_forward(90)
    lose_masters(stage, left=1)
    await until_waiting_for(stage, "approval of a recovery")
    stage.world.fail("observe", Fault.REFUSED)
    stage.world.cluster.tick()
    await until_waiting_for(stage, "could not be observed")

    await stage.approve(NEWEST)


async def test_failed_policy_check_neither_approves_nor_withdraws(stage: Stage) -> None:
    await running_by_policy(stage, masters=3)
    stage.world.fail("judge_consent", Fault.REFUSED)
    stage.world.cluster.fast_forward(600)
    lose_masters(stage, left=1)
    await until_waiting_for(stage, "the policy could not be checked")
    assert "recover" not in {operation.what for operation in await stage.operations()}
    stage.world.lift_faults()
    await until_waiting_for(stage, "automatically in")


async def test_a_quorum_without_an_api_server_ends_the_loss_and_the_next_one_starts_over(
    stage: Stage,
) -> None:
    await running(stage, masters=3)
    cluster, machines = stage.world.cluster, dict(stage.world.machines)
    masters = cluster.masters()[:2]
    cluster.fast_forward(90)
    lose_masters(stage, left=1)
    await until_waiting_for(stage, "approval of a recovery")
    cluster.api_up = False
    for host in masters:
        cluster.find_again(host)
        stage.world.machines[host.id] = machines[host.id]
    async with asyncio.timeout(ENOUGH_SECONDS):
        while (await stage.handle.query(Cluster.offer)).offer is not None:
            await asyncio.sleep(POLL_SECONDS)

    stage.world.store.append(entry(LATER, Quality.SOUND, name=stage.name))
    lose_masters(stage, left=1)
    await until_waiting_for(stage, "approval of a recovery")
    await stage.approve(LATER)


async def test_quorum_loss_replaces_an_earlier_unanswered_offer(stage: Stage) -> None:
    await running(stage)
    offer = (await stage.recover(date=OLDER)).offer
    assert offer
    record = stage.world.index[stage.name]
    await stage.handle.terminate("another run goes on")
    lose_masters(stage)
    state = ClusterState(
        cluster=stage.name,
        record=record,
        progress=Progress(phase=Phase.RUNNING),
        offer=offer.model_copy(update={"at": offer.at - timedelta(hours=5)}),
    )
    stage.world.cluster.fast_forward(600)
    await stage.client.start_workflow(Cluster.run, state, id=stage.name, task_queue=stage.name)
    await until_waiting_for(stage, "approval of a recovery")
    await stage.approve(NEWEST)


async def test_approval_of_one_plan_does_not_start_another_from_the_same_backup(stage: Stage) -> None:
    await running(stage)
    shown = (await stage.recover(date=OLDER)).offer
    other = (await stage.recover(date=OLDER, sizes=SizesChoice.BACKUP)).offer
    assert shown
    assert other
    approval = ApproveRequest(offered=shown.at, restores=OLDER, **dict(await stage.ref()))
    with pytest.raises(WorkflowUpdateFailedError) as refusal:
        await stage.handle.execute_update("approve", approval)
    assert "another recovery is offered now" in refused(refusal.value)
    # Who declines the first plan does not withdraw the second.
    for each, left in ((shown, other), (other, None)):
        withdrawal = WithdrawRequest(offered=each.at, **dict(await stage.ref()))
        await stage.handle.execute_update("withdraw", withdrawal)
        assert (await stage.handle.query(Cluster.offer)).offer == left


async def offered_days_ago(stage: Stage) -> Offer:
    """A running cluster with an offer that nobody answered for five days."""
    await running(stage)
    offer = (await stage.recover()).offer
    assert offer
    record = stage.world.index[stage.name]
    await stage.handle.terminate("another run goes on")
    old = offer.model_copy(update={"at": offer.at - timedelta(days=5)})
    state = ClusterState(cluster=stage.name, record=record, progress=Progress(phase=Phase.RUNNING), offer=old)
    await stage.client.start_workflow(Cluster.run, state, id=stage.name, task_queue=stage.name)
    return old


async def test_approval_fails_if_the_offer_is_withdrawn_during_replanning(stage: Stage) -> None:
    old = await offered_days_ago(stage)
    stage.world.looks.clear()
    stage.world.fail("offer_recovery", Fault.HANGS)
    approval = asyncio.create_task(stage.approve(NEWEST))
    await stage.until_seen("planned again", lambda: stage.world.is_hanging)
    withdrawal = WithdrawRequest(offered=old.at, **dict(await stage.ref()))
    await stage.handle.execute_update("withdraw", withdrawal)
    stage.world.lift_faults()
    with pytest.raises(WorkflowUpdateFailedError) as refusal:
        await approval
    assert "withdrawn or replaced meanwhile" in refused(refusal.value)
    assert (await stage.handle.query(Cluster.offer)).offer is None
    assert (await stage.progress()).phase is Phase.RUNNING


async def test_approval_of_an_impossible_plan_is_refused(stage: Stage) -> None:
    await offered_days_ago(stage)
    stage.world.store.clear()
    with pytest.raises(WorkflowUpdateFailedError) as refusal:
        await stage.approve(NEWEST)
    assert "has no backups" in str(refusal.value.cause)
    assert (await stage.progress()).phase is Phase.RUNNING


async def test_stale_offer_is_planned_again_before_approval(stage: Stage) -> None:
    await offered_days_ago(stage)
    stage.world.store.append(entry(LATER, Quality.SOUND, name=stage.name))
    with pytest.raises(WorkflowUpdateFailedError) as refusal:
        await stage.approve(NEWEST)
    assert "the plan has changed since" in refused(refusal.value)
    assert (await stage.progress()).phase is Phase.RUNNING
    await stage.approve(LATER)
    assert (await until_recovery_ends(stage)).failure == ""


async def test_policy_does_not_approve_an_offer_that_a_user_requested(
    stage: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    await running_by_policy(stage, masters=1)
    stage.world.store.append(entry(OLDER, Quality.SOUND, name=stage.name))
    await stage.recover(date=OLDER)
    monkeypatch.setattr(recovery_activities, "decide_auto_approval", lambda *_, **__: AutoApproval("policy"))
    stage.world.cluster.fast_forward(600)
    lose_masters(stage)
    await stage.until_seen("recovered", lambda: "switch_endpoint" in stage.world.calls)
    assert (await until_recovery_ends(stage)).failure == ""

    assert f"recovered from backup {NEWEST} of {stage.name}" in stage.world.index[stage.name].notes


async def test_failed_automatic_recovery_does_not_count_against_the_daily_limit(
    stage: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its cause may be over in minutes, such as a zone without stock."""

    def once(*_: object, last_automatic: datetime | None) -> AutoApproval | Wait:
        return AutoApproval("policy") if last_automatic is None else Wait(message="a user")

    await running_by_policy(stage, masters=1)
    monkeypatch.setattr(recovery_activities, "decide_auto_approval", once)
    stage.world.fail("build_recovery_master", Fault.REFUSED)
    stage.world.cluster.fast_forward(600)
    lose_masters(stage)
    async with asyncio.timeout(ENOUGH_SECONDS):
        while not any(operation.what == "recover" for operation in await stage.operations()):
            await asyncio.sleep(POLL_SECONDS)
    stage.world.lift_faults()
    await stage.until_seen("recovered", lambda: "switch_endpoint" in stage.world.calls)


async def test_offer_only_takes_a_backup_and_waits_for_approval(stage: Stage) -> None:
    await running(stage)
    machines = dict(stage.world.machines)
    before = len(stage.world.calls)
    await stage.recover(date=OLDER)
    assert stage.world.calls[before:] == ["take_backup"]
    assert stage.world.machines == machines
    with pytest.raises(WorkflowUpdateFailedError) as other:
        await stage.approve(NEWEST)
    assert f"backup {OLDER} is offered now, not {NEWEST}" in refused(other.value)
    await stage.approve(OLDER)
    progress = await until_recovery_ends(stage)

    assert progress.failure == ""
    assert f"recovered from backup {OLDER} of {stage.name}" in stage.world.index[stage.name].notes


async def test_an_earlier_cluster_of_the_name_replaces_this_one(stage: Stage) -> None:
    await running(stage)
    stage.world.bad_backups = {NEWEST}
    await stage.recover(source=stage.name, date=NEWEST, consented=True)
    progress = await until_recovery_ends(stage)
    # Still of the earlier cluster, whose name alone would mean this one.
    assert f"backup {OLDER} is offered instead" in progress.failure
    await stage.approve(OLDER)
    progress = await until_recovery_ends(stage)

    assert progress.failure == ""
    assert f"recovered from backup {OLDER} of {stage.name}" in stage.world.index[stage.name].notes
    assert "bind_pools" in stage.world.calls
    assert "renew_workers" not in stage.world.calls
    assert stage.world.cluster.broken_rules == []


@pytest.mark.parametrize("earlier", [False, True], ids=["another name", "the same name"])
async def test_another_cluster_does_not_replace_a_protected_one(stage: Stage, earlier: bool) -> None:
    await running(stage)
    source = stage.name if earlier else "kubernetes-id-120"
    stage.world.store = [entry(NEWEST, Quality.VERIFIED, name=source)]
    await stage.recover(source=source, date=NEWEST)
    await stage.configure(Settings(deletion_protection=True))

    with pytest.raises(WorkflowUpdateFailedError) as requested:
        await stage.recover(source=source, date=NEWEST, consented=True)
    with pytest.raises(WorkflowUpdateFailedError) as approved:
        await stage.approve(NEWEST)
    for item in (requested, approved):
        assert "is protected from deletion" in refused(item.value)
        assert f"`wdrip protect {stage.name} --off`" in refused(item.value)

    await stage.configure(Settings(deletion_protection=False))
    await stage.approve(NEWEST)
    assert (await until_recovery_ends(stage)).failure == ""


async def test_nothing_to_approve_and_nothing_to_recover_from_are_refused(stage: Stage) -> None:
    await running(stage)
    with pytest.raises(WorkflowUpdateFailedError) as nothing:
        await stage.approve(NEWEST)
    assert "waits for approval" in refused(nothing.value)
    with pytest.raises(WorkflowUpdateFailedError) as itself:
        await stage.recover(source=stage.name)
    assert "is " + stage.name + " itself" in refused(itself.value)
    stage.world.store = []
    with pytest.raises(WorkflowUpdateFailedError) as without:
        await stage.recover(consented=True)
    assert isinstance(without.value.cause, ApplicationError)
    assert "has no backups" in without.value.cause.message
    assert (await stage.progress()).phase is Phase.RUNNING


@pytest.mark.parametrize("activity", BEFORE_THE_SWITCH)
async def test_failure_before_the_switch_is_rolled_back(stage: Stage, activity: str) -> None:
    await running(stage)
    machines, backends = dict(stage.world.machines), stage.world.cluster.backends
    secrets = set(stage.world.secrets)
    stage.world.fail(activity, Fault.FAILED_HALFWAY)
    await stage.recover(consented=True)
    progress = await until_recovery_ends(stage)
    stage.world.lift_faults()

    assert progress.phase is Phase.RUNNING
    assert activity in progress.failure
    assert "everything is unchanged" in progress.failure
    assert stage.world.machines == machines
    assert stage.world.secrets == secrets
    assert stage.world.identity == {}
    assert stage.world.cluster.backends == backends
    assert [master.status for master in stage.world.cluster.masters()] == ["Running"]
    assert stage.name in stage.world.schedules
    assert stage.world.cluster.broken_rules == []


async def test_a_lost_reply_at_every_stage_changes_nothing_in_the_end(stage: Stage) -> None:
    await running(stage)
    activities = (*BEFORE_THE_SWITCH, *AFTER_THE_SWITCH)
    for activity in activities:
        stage.world.fail(activity, Fault.REPLY_LOST)
    await stage.recover(consented=True)
    progress = await until_recovery_ends(stage)
    await stage.until_called("forget_former")

    assert progress.failure == ""
    assert [activity for activity in activities if stage.world.calls.count(activity) < 2] == []
    assert len(stage.world.machines) == 1
    assert stage.world.cluster.broken_rules == []


@pytest.mark.parametrize("activity", AFTER_THE_SWITCH)
async def test_failure_after_the_switch_is_reported_and_not_rolled_back(stage: Stage, activity: str) -> None:
    await running(stage)
    stage.world.fail(activity, Fault.REFUSED)
    await stage.recover(consented=True)
    progress = await until_recovery_ends(stage)

    assert progress.failure == ""
    assert any(activity in note for note in stage.world.index[stage.name].notes)
    assert "release_recovery_master" not in stage.world.calls


async def test_the_loop_resumes_backups_that_a_recovery_left_paused(stage: Stage) -> None:
    await running(stage)
    stage.world.fail("resume_backups", Fault.REFUSED)
    await stage.recover(consented=True)
    await until_recovery_ends(stage)
    await stage.until_seen("resumed", lambda: stage.name in stage.world.schedules)

    why = "a recovery that has ended left them paused"
    async with asyncio.timeout(ENOUGH_SECONDS):
        while why not in {operation.why for operation in await stage.operations()}:
            await asyncio.sleep(POLL_SECONDS)


async def test_unhealthy_add_ons_are_reported_without_a_rollback(stage: Stage) -> None:
    await running(stage)
    text = "DaemonSet kube-proxy: pod p: CrashLoopBackOff after Error, exit code 1"
    stage.world.addon_health = report_unhealthy([text])
    await stage.recover(consented=True)
    progress = await until_recovery_ends(stage)
    assert progress.failure == ""
    assert "release_recovery_master" not in stage.world.calls
    assert f"AddOnsNotReady: {text}" in stage.world.index[stage.name].notes
    (step,) = [step for step in progress.steps if step.name == "see-addons"]
    assert (step.status, step.detail) == (StepStatus.FAILED, text)
    statuses = stage.world.statuses
    await stage.until_seen("reported", lambda: statuses[-1].addons == stage.world.addon_health)


async def test_add_ons_are_checked_until_they_are_healthy(stage: Stage) -> None:
    await running(stage)
    stage.world.addon_looks = [report_unhealthy(["Deployment coredns: pod p: has not started yet"])]
    await stage.recover(consented=True)
    await until_recovery_ends(stage)
    await stage.until_seen("well", lambda: stage.world.statuses[-1].addons == report_healthy())
    assert stage.world.looks.count("look_at_addons") == 2


async def test_hanging_add_on_check_times_out(stage: Stage) -> None:
    await running(stage)
    stage.world.fail("look_at_addons", Fault.HANGS)
    await stage.recover(consented=True)
    await stage.until_called("look_at_addons")
    progress = await until_recovery_ends(stage)
    assert (progress.phase, progress.failure) == (Phase.RUNNING, "")
    assert "resume_backups" in stage.world.calls
    stage.world.lift_faults()


async def test_old_machines_stay_while_the_recovered_cluster_cannot_be_backed_up(stage: Stage) -> None:
    await running(stage)
    stage.world.fail("take_backup", Fault.REFUSED)
    await stage.recover(date=NEWEST, consented=True)
    await until_recovery_ends(stage)
    await stage.until_called("take_backup")
    async with asyncio.timeout(ENOUGH_SECONDS):
        while not any(operation.what == "retire" for operation in await stage.operations()):
            await asyncio.sleep(POLL_SECONDS)

    assert "retire_old_machines" not in stage.world.calls
    assert len(stage.world.machines) == 2


async def test_a_backup_that_does_not_restore_is_followed_by_an_offer_of_the_next(stage: Stage) -> None:
    await running(stage)
    stage.world.bad_backups = {NEWEST}
    machines = dict(stage.world.machines)
    await stage.recover(date=NEWEST)
    await stage.approve(NEWEST)
    progress = await until_recovery_ends(stage)

    assert f"backup {NEWEST} of {stage.name} does not restore" in progress.failure
    assert f"backup {OLDER} is offered instead" in progress.failure
    assert stage.world.machines == machines
    assert "set_old_aside" not in stage.world.calls
    await stage.approve(OLDER)
    assert (await until_recovery_ends(stage)).failure == ""
    assert stage.world.proven == {OLDER}


async def test_newer_backup_is_not_offered_in_place_of_a_chosen_older_one(stage: Stage) -> None:
    await running(stage)
    stage.world.bad_backups = {OLDER}
    await stage.recover(date=OLDER)
    await stage.approve(OLDER)
    progress = await until_recovery_ends(stage)

    assert f"--backup {NEWEST}" in progress.failure
    assert (await stage.handle.query(Cluster.offer)).offer is None


async def test_approval_without_a_date_covers_the_fallback_backup(stage: Stage) -> None:
    await running(stage)
    stage.world.bad_backups = {NEWEST}
    await stage.recover(consented=True)
    await stage.until_called("switch_endpoint")
    assert (await until_recovery_ends(stage)).failure == ""

    assert f"recovered from backup {OLDER} of {stage.name}" in stage.world.index[stage.name].notes


async def test_no_backup_that_restores_leaves_everything_as_it_is(stage: Stage) -> None:
    await running(stage)
    stage.world.bad_backups = {NEWEST, OLDER}
    machines = dict(stage.world.machines)
    await stage.recover(consented=True)
    async with asyncio.timeout(ENOUGH_SECONDS):
        while "no backup of" not in (await stage.progress()).failure:
            await asyncio.sleep(POLL_SECONDS)

    assert stage.world.machines == machines
    assert "set_old_aside" not in stage.world.calls


async def test_add_ons_are_bound_first_after_the_switch(stage: Stage) -> None:
    await running(stage)
    stage.world.store = [entry(NEWEST, Quality.VERIFIED, name="kubernetes-id-120")]
    await stage.recover(source="kubernetes-id-120", consented=True)
    await until_recovery_ends(stage)
    calls = stage.world.calls
    assert calls[calls.index("switch_endpoint") + 1] == "bind_addons"


async def test_onto_another_cluster_its_own_state_is_saved_and_its_machines_replaced(stage: Stage) -> None:
    await running(stage)
    old = "kubernetes-id-120"
    stage.world.store = [entry(NEWEST, Quality.VERIFIED, name=old)]
    before = len(stage.world.calls)
    first = list(stage.world.machines)
    await stage.recover(source=old, consented=True)
    assert (await until_recovery_ends(stage)).failure == ""
    await stage.until_called("forget_former")

    calls = stage.world.calls[before:]
    assert calls.index("take_backup") < calls.index("build_recovery_master")
    assert stage.world.replaced == [f"before {old} is recovered onto it"]
    assert calls.index("set_old_aside") < calls.index("switch_endpoint") < calls.index("bind_pools")
    assert stage.world.identity == {stage.name: old}
    assert set(stage.world.machines).isdisjoint(first)
    assert stage.world.cluster.broken_rules == []


@pytest.mark.parametrize("activity", ["set_old_aside", "adopt_identity"])
async def test_recovery_onto_another_cluster_rolls_back_before_the_switch(
    stage: Stage, activity: str
) -> None:
    await running(stage, workers=1)
    stage.world.store = [entry(NEWEST, Quality.VERIFIED, name="kubernetes-id-120")]
    hosts = {key: (host.record, host.status) for key, host in stage.world.cluster.hosts.items()}
    stage.world.fail(activity, Fault.FAILED_HALFWAY)
    await stage.recover(source="kubernetes-id-120", consented=True)
    progress = await until_recovery_ends(stage)

    assert "everything is unchanged" in progress.failure
    assert {k: (host.record, host.status) for k, host in stage.world.cluster.hosts.items()} == hosts
    assert stage.world.identity == {}


async def test_requests_during_a_recovery_are_refused(stage: Stage) -> None:
    await running(stage)
    stage.world.fail("build_recovery_master", Fault.HANGS)
    await stage.recover(consented=True)
    await stage.until_called("build_recovery_master")
    for asked in (stage.scale(3), stage.recover(consented=True)):
        with pytest.raises(WorkflowUpdateFailedError) as error:
            await asked
        assert "is Recovering" in refused(error.value)
    stage.world.lift_faults()
    assert (await until_recovery_ends(stage)).failure == ""


async def test_offer_that_arrives_after_another_was_approved_is_refused(stage: Stage) -> None:
    await running(stage)
    await stage.recover(date=OLDER)
    stage.world.fail("offer_recovery", Fault.HANGS)
    stage.world.fail("build_recovery_master", Fault.HANGS)
    looks = stage.world.looks.count("offer_recovery")
    late = asyncio.create_task(stage.recover(date=NEWEST))
    await stage.until_seen("asked", lambda: stage.world.looks.count("offer_recovery") > looks)
    await stage.approve(OLDER)
    await stage.until_called("build_recovery_master")
    stage.world.lift_faults()
    with pytest.raises(WorkflowUpdateFailedError) as error:
        await late
    assert "is Recovering" in refused(error.value)
    assert (await until_recovery_ends(stage)).failure == ""
    assert stage.world.proven == {OLDER}
    assert (await stage.handle.query(Cluster.offer)).offer is None


async def test_an_index_that_cannot_be_written_ends_nothing_and_is_written_later(stage: Stage) -> None:
    await running(stage)
    stage.world.fail("save_record", Fault.REFUSED)
    await stage.recover(date=NEWEST, consented=True)
    assert (await until_recovery_ends(stage)).failure == ""
    assert f"recovered from backup {NEWEST}" not in str(stage.world.index[stage.name].notes)
    stage.world.lift_faults()
    await stage.until_seen(
        "recorded", lambda: f"recovered from backup {NEWEST}" in str(stage.world.index[stage.name].notes)
    )
    assert stage.world.index[stage.name].phase is Phase.RUNNING


async def test_recovery_waits_for_the_running_step(stage: Stage) -> None:
    await running(stage)
    stage.world.fail("join_etcd", Fault.HANGS)
    stage.world.cluster.scale(3)
    await stage.until_called("join_etcd")
    await stage.recover(consented=True)
    progress = await stage.progress()
    assert (progress.operation, progress.phase) == ("recover", Phase.RECOVERING)
    assert "pause_backups" not in stage.world.calls
    stage.world.lift_faults()
    assert (await until_recovery_ends(stage)).failure == ""
    await stage.until_masters(3)


@pytest.mark.parametrize("activity", ["build_recovery_master", "start_restored_control_plane"])
async def test_delete_during_a_recovery_leaves_nothing(stage: Stage, activity: str) -> None:
    await running(stage)
    stage.world.fail(activity, Fault.HANGS)
    await stage.recover(consented=True)
    await stage.until_called(activity)
    await stage.delete()
    await stage.result()

    assert stage.world.billed() == []
    assert stage.world.index == {}


async def test_a_cluster_whose_workflow_is_gone_is_recovered_by_its_index_entry(stage: Stage) -> None:
    await running(stage)
    record = stage.world.index[stage.name]
    await stage.handle.terminate("the Temporal database is lost")
    lose_masters(stage)
    await stage.recover(consented=True, record=record)
    assert (await until_recovery_ends(stage)).failure == ""
    assert len(stage.world.cluster.masters()) == 1


@pytest.mark.parametrize("activity", ["prove_backup", "switch_endpoint", "await_workers"])
async def test_new_temporal_worker_continues_interrupted_work(temporal_address: str, activity: str) -> None:
    client = await connect(temporal_address)
    stage = Stage(client)
    async with stage.worker(grace=timedelta()):
        await running(stage)
        stage.world.fail(activity, Fault.HANGS)
        await stage.recover(consented=True)
        await stage.until_called(activity)
    stage.world.lift_faults()
    async with stage.worker():
        assert (await until_recovery_ends(stage)).failure == ""
        await stage.until_called("forget_former")

    assert stage.world.cluster.broken_rules == []
    assert len(stage.world.machines) == 1


# --- a quorum that comes back ---------------------------------------------------------------------


async def test_a_quorum_that_is_back_before_anything_is_disturbed_ends_the_recovery(stage: Stage) -> None:
    await running(stage, masters=3)
    masters, machines = stage.world.cluster.masters()[:2], dict(stage.world.machines)
    stage.world.cluster.fast_forward(90)
    lose_masters(stage, left=1)
    stage.world.fail("prove_backup", Fault.HANGS)
    await until_waiting_for(stage, "approval of a recovery")
    await stage.approve(NEWEST)
    await stage.until_called("prove_backup")
    for host in masters:
        stage.world.cluster.find_again(host)
        stage.world.machines[host.id] = machines[host.id]
    before = len(stage.world.calls)
    stage.world.lift_faults()
    progress = await until_recovery_ends(stage)

    assert progress.phase is Phase.RUNNING
    assert "etcd has its quorum again: 3 of 3 voters healthy" in progress.failure
    assert "the recovery ends; everything is unchanged" in progress.failure
    assert "set_old_aside" not in stage.world.calls
    assert "release_recovery_master" in stage.world.calls[before:]
    assert stage.world.machines == machines
    assert stage.world.secrets == {stage.name}
    done = next(operation for operation in await stage.operations() if operation.what == "recover")
    assert "etcd has its quorum again" in done.detail
    assert stage.world.index[stage.name].phase is Phase.RUNNING
    assert stage.name in stage.world.schedules
    assert stage.world.cluster.broken_rules == []


async def test_quorum_that_returns_after_the_preflight_check_ends_the_recovery(stage: Stage) -> None:
    """For example, the worker is down between the check and the next step."""
    await running(stage, masters=3)
    masters, machines = stage.world.cluster.masters()[:2], dict(stage.world.machines)
    stage.world.cluster.fast_forward(90)
    lose_masters(stage, left=1)
    stage.world.fail("look_again", Fault.HANGS)
    await until_waiting_for(stage, "approval of a recovery")
    await stage.approve(NEWEST)
    await stage.until_seen("looked", lambda: "look_again" in stage.world.looks)
    for host in masters:
        stage.world.cluster.find_again(host)
        stage.world.machines[host.id] = machines[host.id]
    stage.world.lift_faults()
    progress = await until_recovery_ends(stage)

    assert "etcd has its quorum again: 3 of 3 voters healthy" in progress.failure
    assert "the recovery ends; everything is unchanged" in progress.failure
    assert "start_restored_control_plane" not in stage.world.calls
    assert [master.status for master in stage.world.cluster.masters()] == ["Running"] * 3
    assert stage.world.machines == machines
    assert stage.world.cluster.broken_rules == []


async def test_a_quorum_that_stays_lost_is_recovered(stage: Stage) -> None:
    await running(stage, masters=3)
    stage.world.cluster.fast_forward(90)
    lose_masters(stage, left=1)
    await until_waiting_for(stage, "approval of a recovery")
    await stage.approve(NEWEST)
    assert (await until_recovery_ends(stage)).failure == ""
    assert "look_again" in stage.world.looks
    assert "set_old_aside" in stage.world.calls


async def test_requested_recovery_ends_when_the_quorum_returns(stage: Stage) -> None:
    await running(stage, masters=3)
    masters, machines = stage.world.cluster.masters()[:2], dict(stage.world.machines)
    stage.world.cluster.fast_forward(90)
    lose_masters(stage, left=1)
    await until_waiting_for(stage, "approval of a recovery")
    named = (await stage.recover(date=OLDER)).offer
    assert named
    assert not named.plan.only_while_lost, "who names a backup goes back to it in any case"
    stage.world.fail("prove_backup", Fault.HANGS)
    offer = (await stage.recover(consented=True)).offer
    assert offer
    assert offer.plan.only_while_lost
    await stage.until_called("prove_backup")
    for host in masters:
        stage.world.cluster.find_again(host)
        stage.world.machines[host.id] = machines[host.id]
    stage.world.lift_faults()
    progress = await until_recovery_ends(stage)

    assert "etcd has its quorum again: 3 of 3 voters healthy" in progress.failure
    assert "set_old_aside" not in stage.world.calls
    assert stage.world.machines == machines


async def test_requested_recovery_of_a_healthy_cluster_proceeds(stage: Stage) -> None:
    await running(stage)
    await stage.recover(date=OLDER, consented=True)
    assert (await until_recovery_ends(stage)).failure == ""
    assert f"recovered from backup {OLDER} of {stage.name}" in stage.world.index[stage.name].notes


# --- sizes ----------------------------------------------------------------------------------------


async def test_an_older_backup_takes_no_worker_and_no_master_away(stage: Stage) -> None:
    await running(stage, masters=3, workers=2)
    cluster = stage.world.cluster
    cluster.apply_pool("since", 1)
    await stage.until_seen("grown", lambda: len(cluster.workers("since")) == 1)
    workers = {worker.id for pool in ("blue", "since") for worker in cluster.workers(pool)}
    stage.world.restored = (1, {"blue": 1, "gone-since": 4})
    await stage.recover(date=OLDER, consented=True)
    assert (await until_recovery_ends(stage)).failure == ""
    await stage.until_seen("retired", lambda: "forget_former" in stage.world.calls)

    assert cluster.voting() == 3
    assert {name: each.desired for name, each in cluster.pools.items()} == {
        "blue": 2,
        "default-nodepool": 0,
        "since": 1,
    }
    assert {worker.id for pool in ("blue", "since") for worker in cluster.workers(pool)} == workers
    assert "shrink_pool" not in stage.world.calls
    assert cluster.workers("gone-since") == []
    assert cluster.broken_rules == []


async def test_the_sizes_at_the_backup_come_back_on_request(stage: Stage) -> None:
    await running(stage, workers=2)
    stage.world.restored = (1, {"blue": 1})
    await stage.recover(date=OLDER, consented=True, sizes=SizesChoice.BACKUP)
    assert (await until_recovery_ends(stage)).failure == ""
    await stage.until_seen("shrunk", lambda: len(stage.world.cluster.workers("blue")) == 1)
    assert "write_sizes" not in stage.world.calls


async def test_nothing_acts_on_what_was_restored_before_the_sizes_are_written(stage: Stage) -> None:
    await running(stage, workers=2)
    stage.world.restored = (3, {"blue": 1})
    stage.world.fail("write_sizes", Fault.REFUSED)
    await stage.recover(date=OLDER, consented=True)
    assert (await until_recovery_ends(stage)).failure == ""
    progress = await until_waiting_for(stage, "the sizes from before the recovery are not written yet")
    assert "write_sizes was refused" in progress.waiting_for
    looks = stage.world.looks.count("observe")
    stage.world.cluster.tick()
    await stage.until_seen("looked", lambda: stage.world.looks.count("observe") > looks + 1)
    assert {"shrink_pool", "launch_master"} & set(stage.world.calls) == set()
    await stage.scale(3)
    stage.world.lift_faults()
    stage.world.cluster.tick()
    await stage.until_seen("grown", lambda: stage.world.cluster.voting() == 3)

    assert len(stage.world.cluster.workers("blue")) == 2
    assert "shrink_pool" not in stage.world.calls
    assert "write-sizes" in {operation.what for operation in await stage.operations()}


async def test_a_cluster_whose_workflow_is_gone_has_the_sizes_of_the_bucket_s_copy(stage: Stage) -> None:
    await running(stage, workers=2)
    copy = stage.world.kept_objects
    await stage.until_seen("kept", lambda: copy[stage.name].desired.get("blue") == 2)
    record = stage.world.index[stage.name]
    await stage.handle.terminate("the Temporal database is lost")
    lose_masters(stage)
    stage.world.restored = (1, {})
    await stage.recover(consented=True, record=record)
    assert (await until_recovery_ends(stage)).failure == ""
    assert stage.world.cluster.pools["blue"].desired == 2


async def test_onto_another_cluster_nothing_of_the_target_shrinks(stage: Stage) -> None:
    await running(stage, masters=3, workers=2)
    stage.world.store = [entry(NEWEST, Quality.VERIFIED, name="kubernetes-id-120")]
    stage.world.restored = (1, {"blue": 3, "of-the-other": 1})
    await stage.recover(source="kubernetes-id-120", consented=True)
    assert (await until_recovery_ends(stage)).failure == ""
    calls = stage.world.calls
    assert calls.index("bind_pools") < calls.index("write_sizes")
    await stage.until_seen("grown", lambda: stage.world.cluster.voting() == 3)
    sizes = {name: each.desired for name, each in stage.world.cluster.pools.items()}
    assert sizes == {"blue": 3, "of-the-other": 1, "default-nodepool": 0}


async def hung_at(stage: Stage, activity: str, source: str = "") -> None:
    """A recovery of a cluster with two workers, from a backup that has one; it hangs in this activity."""
    await running(stage, workers=2)
    stage.world.store = [entry(NEWEST, Quality.VERIFIED, name=source or stage.name)]
    stage.world.restored = (1, {"blue": 1})
    stage.world.fail(activity, Fault.HANGS)
    await stage.recover(source=source, consented=True)
    await stage.until_called(activity)


def child(stage: Stage) -> "WorkflowHandle[Any, Any]":
    return stage.client.get_workflow_handle(names.recovery_workflow_id(stage.name))


@pytest.mark.parametrize(
    ("activity", "source", "done"),
    [
        ("bind_addons", "", {"write_sizes", "renew_workers", "resume_backups"}),
        ("bind_addons", "kubernetes-id-120", {"bind_pools", "write_sizes", "resume_backups"}),
        ("bind_pools", "kubernetes-id-120", {"write_sizes", "resume_backups"}),
    ],
)
async def test_cancel_after_the_switch_skips_only_the_waits(
    stage: Stage, activity: str, source: str, done: set[str]
) -> None:
    await hung_at(stage, activity, source)
    await child(stage).cancel()
    assert (await until_recovery_ends(stage)).failure == ""
    stage.world.lift_faults()
    assert done <= set(stage.world.calls)
    assert "await_workers" not in stage.world.calls
    await stage.until_called("forget_former")

    assert stage.world.cluster.pools["blue"].desired == 2
    assert "shrink_pool" not in stage.world.calls


async def test_a_recovery_cancelled_while_it_writes_sizes_has_them_written_before_anything_acts(
    stage: Stage,
) -> None:
    await running(stage, workers=2)
    stage.world.restored = (1, {"blue": 1})
    stage.world.fail("write_sizes", Fault.REFUSED)
    stage.world.fail("renew_workers", Fault.HANGS)
    await stage.recover(consented=True)
    await stage.until_called("renew_workers")
    await child(stage).cancel()
    assert (await until_recovery_ends(stage)).failure == ""
    await until_waiting_for(stage, "the sizes from before the recovery are not written yet")
    stage.world.lift_faults()
    stage.world.cluster.tick()
    await stage.until_seen("written", lambda: stage.world.cluster.pools["blue"].desired == 2)
    assert "shrink_pool" not in stage.world.calls


@pytest.mark.parametrize(
    ("source", "sizes", "masters"),
    [
        ("", SizesChoice.NOW, 3),
        ("", SizesChoice.BACKUP, 1),
        ("kubernetes-id-120", SizesChoice.NOW, 1),
    ],
)
async def test_an_accepted_scale_outlasts_a_recovery_or_is_named(
    stage: Stage, source: str, sizes: SizesChoice, masters: int
) -> None:
    await running(stage)
    stage.world.store = [entry(NEWEST, Quality.VERIFIED, name=source or stage.name)]
    stage.world.restored = (1, {})
    stage.world.fail("set_replicas", Fault.REFUSED)
    await stage.scale(3)
    await stage.recover(source=source, consented=True, sizes=sizes)
    assert (await until_recovery_ends(stage)).failure == ""
    stage.world.lift_faults()
    stage.world.cluster.tick()
    await stage.until_masters(masters)
    await stage.until_called("forget_former")

    named = "3 masters were requested before the recovery: request them again"
    assert (named in stage.world.index[stage.name].notes) == (masters == 1)
    assert stage.world.cluster.voting() == masters


@pytest.mark.parametrize("source", ["", "kubernetes-id-120"])
async def test_a_recovery_terminated_after_the_switch_takes_no_worker_away(stage: Stage, source: str) -> None:
    await hung_at(stage, "bind_addons", source)
    looks = stage.world.looks.count("observe")
    await child(stage).terminate("terminated by a user")
    await until_recovery_ends(stage)
    stage.world.lift_faults()
    await stage.until_seen("looked", lambda: stage.world.looks.count("observe") > looks + 1)

    assert stage.world.cluster.pools["blue"].desired == 2
    assert "shrink_pool" not in stage.world.calls


@pytest.mark.parametrize("activity", ["prove_backup", "start_restored_control_plane", "switch_endpoint"])
async def test_rolled_back_recovery_leaves_the_sizes_alone(stage: Stage, activity: str) -> None:
    await running(stage, workers=2)
    stage.world.fail(activity, Fault.REFUSED)
    await stage.recover(consented=True)
    assert "everything is unchanged" in (await until_recovery_ends(stage)).failure
    stage.world.cluster.apply_pool("blue", 3)
    await stage.until_seen("grown", lambda: len(stage.world.cluster.workers("blue")) == 3)
    assert "write_sizes" not in stage.world.calls


async def test_sizes_stay_pending_when_the_rollback_of_the_switch_fails(stage: Stage) -> None:
    """The restored objects may be what the API server shows."""
    await running(stage, workers=2)
    stage.world.restored = (1, {"blue": 1})
    for activity, fault in (
        ("switch_endpoint", Fault.FAILED_HALFWAY),
        ("switch_back", Fault.REFUSED),
        ("write_sizes", Fault.REFUSED),
    ):
        stage.world.fail(activity, fault)
    await stage.recover(consented=True)
    assert "not everything could be rolled back" in (await until_recovery_ends(stage)).failure
    await until_waiting_for(stage, "the sizes from before the recovery are not written yet")
    assert "shrink_pool" not in stage.world.calls


async def test_second_cancel_does_not_stop_the_rollback_of_a_recovery(stage: Stage) -> None:
    await hung_at(stage, "start_restored_control_plane")
    machines = set(stage.world.machines)
    stage.world.fail("take_old_back", Fault.HANGS)
    await child(stage).cancel()
    await stage.until_called("take_old_back")
    await child(stage).cancel()
    stage.world.lift_faults()
    progress = await until_recovery_ends(stage)

    assert progress.failure == "it was cancelled; everything is unchanged"
    assert {host.status for host in stage.world.cluster.hosts.values()} == {"Running"}
    assert "release_recovery_master" in stage.world.calls
    assert machines - set(stage.world.machines)
    assert {"write_sizes", "shrink_pool"} & set(stage.world.calls) == set()


async def test_a_recovery_that_was_lost_with_its_workflow_takes_no_worker_away(stage: Stage) -> None:
    """The loop runs again while the user reads the new offer."""
    await hung_at(stage, "bind_addons")
    await stage.handle.terminate("the Temporal database is lost")
    looks = stage.world.looks.count("observe")
    await stage.recover(record=stage.world.index[stage.name])
    await stage.until_seen("looked", lambda: stage.world.looks.count("observe") > looks)
    stage.world.lift_faults()

    assert stage.world.cluster.pools["blue"].desired == 2
    assert "shrink_pool" not in stage.world.calls


async def test_policy_approves_its_stale_offer_only_after_replanning(
    stage: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    await running(stage)
    stage.world.cluster.fast_forward(600)
    lose_masters(stage)
    await until_waiting_for(stage, "approval of a recovery")
    offer = (await stage.handle.query(Cluster.offer)).offer
    assert offer
    await stage.handle.terminate("another run goes on")
    stage.world.store.append(entry(LATER, Quality.SOUND, name=stage.name))
    monkeypatch.setattr(recovery_activities, "decide_auto_approval", lambda *_, **__: AutoApproval("policy"))
    then = offer.at - timedelta(hours=5)
    state = ClusterState(
        cluster=stage.name,
        record=stage.world.index[stage.name],
        progress=Progress(phase=Phase.RUNNING),
        offer=offer.model_copy(update={"at": then}),
        lost_since=then,
    )
    await stage.client.start_workflow(Cluster.run, state, id=stage.name, task_queue=stage.name)
    await stage.until_seen("recovered", lambda: "switch_endpoint" in stage.world.calls)
    assert (await until_recovery_ends(stage)).failure == ""

    assert f"recovered from backup {LATER} of {stage.name}" in stage.world.index[stage.name].notes
