"""What the cluster's workflow does when a stage of a recovery fails. test_stages.py tries every stage."""

from tests.workflows.recovery.helpers import (
    NEWEST,
    child,
    failure_of,
    is_recovered_from,
    lose_masters,
    prepare,
    recovering,
    start,
    until_condition,
    until_logged,
    until_recovery_ends,
)
from tests.workflows.recovery.snapshots import AFTER_THE_SWITCH, snapshot
from tests.world.examples import example_config
from tests.world.existing import add_running_cluster
from tests.world.machines import ZONES
from tests.world.stage import Stage
from tests.world.world import Fault
from wdrip import names
from wdrip.failures import RECOVER_NOT_UNDONE
from wdrip.models.api.conditions import Reason
from wdrip.models.cluster.progress import StepStatus
from wdrip.models.cluster.record import Phase
from wdrip.models.reconcile.attempt import Outcome
from wdrip.planning.create.addons import report_healthy, report_unhealthy
from workflows.cluster.state import MachinesToRetire
from workflows.cluster.workflow import Cluster


async def test_rolled_back_recovery_is_reported_and_leaves_the_sizes_alone(stage: Stage) -> None:
    state = prepare(stage, workers=1)
    before = snapshot(stage.world)
    stage.world.fail("switch_endpoint", Fault.REFUSED)
    await recovering(stage, state)
    progress = await until_recovery_ends(stage)

    assert progress.phase is Phase.RUNNING
    assert "switch_endpoint" in progress.failure
    assert "unchanged" in progress.failure
    assert snapshot(stage.world) == before
    stage.world.cluster.apply_pool("blue", 2)
    await stage.until_seen("grown", lambda: len(stage.world.cluster.workers("blue")) == 2)
    assert "write_sizes" not in stage.world.calls


async def test_sizes_stay_pending_when_the_rollback_of_the_switch_fails(stage: Stage) -> None:
    """The restored objects may be what the API server shows."""
    stage.world.restored = (1, {"blue": 1})
    stage.world.fail("switch_endpoint", Fault.FAILED_HALFWAY)
    stage.world.fail("switch_back", Fault.REFUSED)
    stage.world.fail("write_sizes", Fault.REFUSED)
    await recovering(stage, prepare(stage, workers=2))

    assert "switch_back" in (await until_recovery_ends(stage)).failure
    assert (await failure_of(child(stage).result())).type == RECOVER_NOT_UNDONE
    await until_condition(stage, Reason.SIZES_NOT_WRITTEN)
    assert "shrink_pool" not in stage.world.calls


async def test_failures_after_the_switch_are_reported_and_the_loop_resumes_the_backups(stage: Stage) -> None:
    for activity in AFTER_THE_SWITCH:
        stage.world.fail(activity, Fault.REFUSED)
    await recovering(stage, prepare(stage))

    assert (await until_recovery_ends(stage)).failure == ""
    notes = str(stage.world.index[stage.name].notes)
    assert [activity for activity in AFTER_THE_SWITCH if activity not in notes] == []
    assert "release_recovery_master" not in stage.world.calls
    await stage.until_seen("resumed", lambda: stage.name in stage.world.schedules)
    assert "paused" in (await until_logged(stage, "schedule")).why


async def test_a_stage_that_the_cluster_refused_is_named_and_retried(stage: Stage) -> None:
    state = prepare(stage)
    lose_masters(stage)
    stage.world.log_tail = (
        ': failed calling webhook "guard.example.com": no endpoints available for service "x"'
    )
    stage.world.fail("bind_addons", Fault.REFUSED)
    stage.world.fail("restart_worker_services", Fault.HANGS)
    await recovering(stage, state)
    await stage.until_called("restart_worker_services")
    stage.world.lift_faults()
    assert (await until_recovery_ends(stage)).failure == ""
    await stage.until_seen("checked again", lambda: stage.world.looks.count("check_addons") > 1)
    passes = stage.world.looks.count("observe")
    stage.world.cluster.tick()
    await stage.until_seen("passed again", lambda: stage.world.looks.count("observe") > passes)

    assert any('webhook "guard.example.com"' in note for note in stage.world.index[stage.name].notes)
    assert [done.outcome for done in await stage.operations() if done.what == "bind-addons"] == [Outcome.DONE]
    assert stage.world.cluster.broken_rules == []


async def test_unhealthy_add_ons_are_reported_without_a_rollback_and_checked_until_they_are_healthy(
    stage: Stage,
) -> None:
    text = "DaemonSet kube-proxy: pod p: CrashLoopBackOff after Error, exit code 1"
    unhealthy, statuses = report_unhealthy([text]), stage.world.statuses
    stage.world.addon_looks = [unhealthy]
    await recovering(stage, prepare(stage))
    progress = await until_recovery_ends(stage)

    assert progress.failure == ""
    assert "release_recovery_master" not in stage.world.calls
    assert f"AddOnsNotReady: {text}" in stage.world.index[stage.name].notes
    (step,) = [step for step in progress.steps if step.name == "see-addons"]
    assert (step.status, step.detail) == (StepStatus.FAILED, text)
    await stage.until_seen("healthy", lambda: bool(statuses) and statuses[-1].addons == report_healthy())
    assert statuses[0].addons == unhealthy
    assert stage.world.looks.count("check_addons") == 2


async def test_add_ons_are_checked_again_before_all_machines_are_back(stage: Stage) -> None:
    world = stage.world
    state = add_running_cluster(world, example_config(stage.name))
    state.reconcile.addons = report_unhealthy(["Deployment coredns: no pod is Ready"])
    world.cluster.scale(3)
    world.fail("join_etcd", Fault.HANGS)
    await stage.client.start_workflow(Cluster.run, state, id=stage.name, task_queue=stage.name)
    await stage.until_called("join_etcd")
    assert world.memories[stage.name].memory.is_healthy


async def test_old_machines_stay_while_the_recovered_cluster_cannot_be_backed_up(stage: Stage) -> None:
    state = prepare(stage)
    old = stage.world.cluster.add_host("old", ZONES[0], names.ROLE_RETIRED)
    state.retiring = MachinesToRetire(attempt_id="attempt", instance_ids=(old.id,))
    stage.world.fail("take_backup", Fault.REFUSED)
    await start(stage, state)
    await stage.until_called("take_backup")

    assert (await until_logged(stage, "retire")).outcome is Outcome.FAILED
    assert "retire_old_machines" not in stage.world.calls
    assert old.id in stage.world.cluster.hosts


async def test_an_index_that_cannot_be_written_ends_nothing_and_is_written_later(stage: Stage) -> None:
    stage.world.fail("save_record", Fault.REFUSED)
    await recovering(stage, prepare(stage))
    await stage.until_called("resume_backups")
    assert (await until_recovery_ends(stage)).failure == ""
    assert not is_recovered_from(stage, NEWEST)
    stage.world.lift_faults()

    await stage.until_seen("recorded", lambda: is_recovered_from(stage, NEWEST))
    assert stage.world.index[stage.name].phase is Phase.RUNNING
