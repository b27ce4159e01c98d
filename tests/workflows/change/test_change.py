"""A change from its request to its end: the updates `plan_change`, `apply` and `stop_change`."""

from datetime import UTC, datetime, timedelta

import pytest

from tests.workflows.change.helpers import (
    ARGUMENT,
    apply,
    config_of,
    outdated_masters,
    plan,
    record_of,
    running,
    until_ended,
)
from tests.workflows.recovery.helpers import prepare, refusal_of, start, until_logged, until_progress
from tests.world.change_activities import NEW, OLD
from tests.world.stage import Stage
from tests.world.world import Fault
from wdrip.models.backup.health import BackupHealth
from wdrip.models.change.transitions import begin_change
from wdrip.models.change_state.change import Change, ChangePhase, ChangeStage, StageKind
from wdrip.models.cluster.digests import master_digest
from wdrip.models.cluster.progress import StepStatus
from wdrip.models.cluster.requests import StopRequest
from wdrip.models.cluster.settings import Settings
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.backoffs import Backoff
from workflows.cluster.workflow import Cluster

UPGRADE = {"kubernetes": NEW.versions.kubernetes}


async def test_new_argument_replaces_the_master_and_excludes_a_second_change(stage: Stage):
    await running(stage)
    config, before = config_of(stage, ARGUMENT), record_of(stage)
    planned = await plan(stage, config=config)
    assert record_of(stage) == before
    stage.world.fail("run_stage", Fault.HANGS)
    await apply(stage, config=config, premises=planned.premises)
    assert (await stage.progress()).settled is None

    await stage.until_called("run_stage")
    assert record_of(stage).config == before.config, "healing must not get the new argument before kubeadm"
    assert "is running" in await refusal_of(apply(stage, **UPGRADE), "name")
    shown = (await stage.progress()).change
    assert [step.status for step in shown.stages] == [StepStatus.DONE, StepStatus.RUNNING, StepStatus.PENDING]
    await stage.configure(Settings(deletion_protection=True))
    stage.world.lift_faults()

    assert (await until_ended(stage)).phase is ChangePhase.DONE
    (master,), record = stage.world.cluster.masters(), record_of(stage)
    assert master.id != before.machines[0].instance_id and master.spec == master_digest(record)
    assert record.config.kubernetes == config.kubernetes and record.config.deletion_protection
    done = await until_logged(stage, "change")
    assert (done.outcome, done.by, done.subject) == ("done", "a test", planned.summary)
    await until_progress(stage, lambda progress: progress.settled is not None)


@pytest.mark.parametrize(("check", "ordered"), [("nodes", True), ("budgets", False)])
async def test_only_ignoring_the_check_nodes_orders_the_loss_of_local_volumes(stage: Stage, check, ordered):
    await running(stage)
    await stage.pause()
    await apply(stage, **UPGRADE, rehearse=False, ignored_checks=[check])
    assert record_of(stage).change.ignores_nodes is ordered


async def test_backup_policy_applies_before_the_stages_of_its_change(stage: Stage):
    await running(stage)
    stage.world.fail("run_stage", Fault.HANGS)
    await apply(stage, config=config_of(stage, ARGUMENT, "backup: {intervalSeconds: 120}\n"))
    await stage.until_called("run_stage")
    assert stage.world.schedules[stage.name].interval_seconds == 120
    stage.world.lift_faults()


@pytest.mark.parametrize(("minutes", "is_checked"), [(0, False), (11, True)])
async def test_backups_are_checked_between_the_steps_of_a_change_when_that_is_due(
    stage: Stage, minutes: int, is_checked: bool
):
    state, now = prepare(stage), datetime.now(UTC)
    stages = [ChangeStage(kind=StageKind.LOAD_IMAGES, title="Load")]
    change = Change(id="1", summary="a change", started=now, stages=stages)
    state.record = stage.world.index[stage.name] = begin_change(record_of(stage), change)
    state.reconcile.backups = BackupHealth(ok=True, reason="BackupRecent", message="")
    state.reconcile.backups_seen = now - timedelta(minutes=minutes)
    stage.world.fail("run_stage", Fault.HANGS)
    await start(stage, state)
    await stage.until_called("run_stage")
    assert ("check_backups" in stage.world.looks) == is_checked
    stage.world.lift_faults()


async def test_plan_is_not_carried_out_after_the_cluster_has_changed(stage: Stage):
    await running(stage)
    planned = await plan(stage, **UPGRADE)
    await stage.configure(Settings(deletion_protection=True))
    await refusal_of(apply(stage, premises=planned.premises, **UPGRADE), "premises")
    await refusal_of(
        stage.handle.execute_update(Cluster.stop_change, StopRequest(**dict(await stage.ref()))), "name"
    )

    same = config_of(stage, more="deletionProtection: true\n")
    assert (await apply(stage, config=same)).notes == ["nothing differs"]
    await apply(stage, config=config_of(stage, more="deletionProtection: false\n"))
    assert not record_of(stage).config.deletion_protection
    assert record_of(stage).change is None


async def test_both_names_of_a_query_show_the_pause_and_the_change(stage: Stage):
    await running(stage)
    await stage.pause()
    await apply(stage, config=config_of(stage, ARGUMENT))
    for name in ("progress", "full_progress"):
        progress = await stage.handle.query(name)
        assert progress["pause"] and progress["change"]
    for name in ("operations", "full_operations"):
        assert (await stage.handle.query(name))["operations"][-1]["what"] == "apply"


async def test_failed_rehearsal_stops_the_upgrade_before_anything_is_touched(stage: Stage):
    await running(stage)
    stage.world.sandboxes.rehearsal_failure = "kube-apiserver: unrecognized feature gate"
    before = record_of(stage)
    await apply(stage, **UPGRADE)
    change = await until_ended(stage)
    assert (change.phase, change.index) == (ChangePhase.STOPPED, 0)
    assert "unrecognized feature gate" in (await until_logged(stage, "change")).detail
    assert record_of(stage).template == before.template
    assert not {"run_stage", "launch_master"} & set(stage.world.calls)


@pytest.mark.long
async def test_upgrade_replaces_the_masters_and_then_the_worker_nodes(stage: Stage):
    await running(stage, masters=1, workers=2)
    cluster = stage.world.cluster
    old = set(cluster.hosts)
    stage.world.fail("join_etcd", Fault.HANGS)
    await apply(stage, **UPGRADE)
    await stage.until_called("join_etcd")
    assert (record_of(stage).software, record_of(stage).worker_software) == (NEW, OLD)
    stage.world.lift_faults()

    change = await until_ended(stage)
    assert change.phase is ChangePhase.DONE, change.message
    record, calls = record_of(stage), stage.world.calls
    assert (record.package, record.kubernetes_version, record.worker_software) == (NEW.name, "v1.37.3", None)
    assert len(cluster.hosts) == 3 and not old & set(cluster.hosts) and not outdated_masters(stage)
    assert calls.index("rehearse_versions") < calls.index("run_stage") < calls.index("launch_master")
    assert "remove_member" not in calls[calls.index("grow_pools") :]
    assert record.way_back.old.software == OLD and record.way_back.until is not None


@pytest.mark.long
async def test_change_whose_new_master_fails_stops_and_a_corrected_one_follows(stage: Stage, monkeypatch):
    monkeypatch.setattr("wdrip.planning.facts.backoffs.STEP", Backoff((timedelta(),)))
    await running(stage)
    cluster, before, config = stage.world.cluster, record_of(stage), config_of(stage, ARGUMENT)
    cluster.bad_specs[master_digest(before.model_copy(update={"config": config}))] = StepKind.CHECK_MASTER
    await apply(stage, config=config)
    change = await until_ended(stage)
    assert change.phase is ChangePhase.STOPPED and "unknown flag" in change.message
    assert change.stages[change.index].kind is StageKind.ROLL_MASTERS
    assert [host.id for host in cluster.masters()] == [before.machines[0].instance_id]
    assert record_of(stage).template == before.template
    assert master_digest(before).startswith(cluster.joinable)

    await apply(stage, config=config_of(stage, ARGUMENT.replace("2h", "3h")))
    assert (await until_ended(stage)).phase is ChangePhase.DONE
    assert not outdated_masters(stage)


async def test_allow_list_that_locks_the_worker_out_is_rolled_back_and_stops_the_change(stage: Stage):
    await running(stage)
    sources = ["203.0.113.0/24"]
    config = config_of(stage, more=f"apiEndpoint: {{allowedSources: {sources}}}\n")
    stage.world.fail("check_api_access", Fault.REFUSED)
    await apply(stage, config=config)
    assert "the previous allow-list applies again" in (await until_ended(stage)).message
    assert stage.world.allow_lists == [sources, None]
    assert record_of(stage).config.api_endpoint.allowed_sources is None

    stage.world.lift_faults()
    await apply(stage, config=config)
    assert (await until_ended(stage)).phase is ChangePhase.DONE
    assert record_of(stage).config.api_endpoint.allowed_sources == stage.world.allow_lists[-1] == sources
