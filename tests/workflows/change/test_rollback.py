"""The rollback of an upgrade, and a recovery in the middle of one."""

import pytest

from tests.wdrip.planning.change.clusters import upgrade
from tests.wdrip.planning.change.upgrades import run_until
from tests.workflows.change.helpers import apply, config_of, outdated_masters, record_of, running, until_ended
from tests.workflows.recovery.helpers import (
    NEWEST,
    make_offer,
    prepare,
    start,
    until_condition,
    until_logged,
    until_recovery_ends,
)
from tests.world.change_activities import NEW, OLD
from tests.world.stage import Stage
from tests.world.world import Fault
from wdrip.models.api.conditions import Reason
from wdrip.models.change_state.change import ChangePhase, ChangeStage, StageKind
from wdrip.models.change_state.template import Template
from wdrip.models.cluster.record import Phase
from wdrip.models.recovery.plan import RecoveredSettings, RecoverRequest

UPGRADE = {"kubernetes": NEW.versions.kubernetes, "rehearse": False}


@pytest.mark.long
async def test_masters_are_healed_with_the_new_package_if_the_last_old_one_dies_in_a_rollback(stage: Stage):
    await running(stage, masters=3)
    world, cluster = stage.world, stage.world.cluster
    old = set(cluster.hosts)
    await apply(stage, **UPGRADE)
    await stage.until_seen("two old masters gone", lambda: len(old & set(cluster.hosts)) == 1)
    await stage.pause()
    await until_condition(stage, Reason.PAUSED)
    await apply(stage, back=True, ignored_checks=["nodes"])
    assert record_of(stage).change.ignores_nodes
    (last,) = old & set(cluster.hosts)
    assert record_of(stage).software == OLD
    del world.machines[last]
    cluster.lose(last)
    world.fail("join_etcd", Fault.HANGS)
    cluster.fast_forward(30)
    await stage.resume()

    change = await until_ended(stage)
    assert change.phase is ChangePhase.STOPPED and "is gone" in change.message
    await stage.until_seen("a replacement", lambda: len(cluster.masters()) == 3)
    assert (record_of(stage).software, record_of(stage).worker_software) == (NEW, OLD)
    assert not outdated_masters(stage) and not cluster.broken_rules


async def recover_while_upgrading(stage: Stage, *follow_up: ChangeStage) -> None:
    """Start the workflow with an approved recovery to the old package, at the masters' stage."""
    state = prepare(stage, config=config_of(stage))
    before = record_of(stage).with_template(Template(config=config_of(stage), software=OLD))
    record = run_until(before, upgrade(before, NEW.versions.kubernetes, OLD, NEW), StageKind.ROLL_MASTERS)
    state.record = stage.world.index[stage.name] = record
    settings = RecoveredSettings(
        kubernetes=before.config.kubernetes,
        addons=before.config.addons,
        addon_packages=(),
        template=before.template,
        follow_up=follow_up,
        written=record.template,
    )
    offer = make_offer(stage, RecoverRequest(consented=True))
    plan = offer.plan.model_copy(update={"settings": settings})
    state.offer = offer.model_copy(update={"approved_by": "a test", "plan": plan})
    state.begin("recover", Phase.RECOVERING)
    await start(stage, state)
    assert (await until_recovery_ends(stage)).failure == ""


async def test_recovery_stops_the_upgrade_and_runs_the_stages_that_its_data_lacks(stage: Stage):
    stage.world.fail("run_stage", Fault.HANGS)
    await recover_while_upgrading(
        stage, ChangeStage(kind=StageKind.UPDATE_ADDONS, title="Update the add-ons")
    )
    stopped = await until_logged(stage, "change")
    assert "1.37.3" in stopped.subject and f"recovered from backup {NEWEST}" in stopped.detail
    await stage.until_called("run_stage")
    assert record_of(stage).change.origin.software == NEW, "what the restored ConfigMaps were written for"
    stage.world.lift_faults()

    change = await until_ended(stage)
    assert (change.phase, [done.kind for done in change.stages]) == (
        ChangePhase.DONE,
        [StageKind.UPDATE_ADDONS],
    )
    record = record_of(stage)
    assert (record.software, record.worker_software, record.kubernetes_version) == (OLD, None, "v1.36.8")
    assert record.way_back.until is not None
    assert "launch_master" not in stage.world.calls


@pytest.mark.long
async def test_offer_is_planned_again_if_a_change_has_moved_on(stage: Stage):
    await running(stage)
    await stage.recover()
    stage.world.fail("run_stage", Fault.HANGS)
    await apply(stage, **UPGRADE)
    await stage.until_called("run_stage")
    await stage.approve(NEWEST)
    assert stage.world.looks.count("offer_recovery") == 2
    stage.world.lift_faults()
    assert (await until_recovery_ends(stage)).failure == ""
    assert record_of(stage).change.phase is ChangePhase.STOPPED
