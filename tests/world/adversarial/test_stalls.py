"""A cluster that makes no progress tells its users, with the cause and a remedy."""

from datetime import timedelta

import pytest

from tests.world.adversarial import changes, loop
from tests.world.adversarial.billing.history import BillingStage, Reclaims, SpotSoldOut
from tests.world.adversarial.history import (
    BEGIN,
    POOL,
    CutOff,
    Fails,
    Hangs,
    Loops,
    Masters,
    NoStock,
    Paused,
    PausesNode,
    PoolDeleted,
    Released,
    Stage,
    Workers,
    ZoneDown,
)
from tests.world.adversarial.neighbours.cloud import Ecs, Scripts
from tests.world.adversarial.neighbours.history import AUTOSCALED, Jobs, ListFails, SharedStage, autoscaled
from tests.world.adversarial.neighbours.pods import Storage, Workload
from tests.world.adversarial.neighbours.refusals import Refuser, Write
from tests.world.adversarial.reports import MINUTE, exit_code, notifications, run, sell_out
from tests.world.adversarial.rules import RuleBroken
from tests.world.adversarial.sources import Lie, Source
from tests.world.adversarial.workloads.history import (
    DeletesNode,
    EditsPool,
    MisEdits,
    Mistake,
    SoldOut,
    WorkloadStage,
)
from tests.world.machines import ZONES
from wdrip.models.config.maintenance import MaintenanceWindow
from wdrip.models.reconcile.decision import Act, Settled, Wait
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.models.reconcile.system_events import SystemEvent


def test_a_sold_out_pool_needs_a_user_after_30_minutes_until_it_grows() -> None:
    stage = sell_out(Stage(1, 0))
    run(stage, 28)
    assert (exit_code(stage), notifications(stage)) == (3, [])

    run(stage, 4)
    assert exit_code(stage) == 1
    run(stage, 90)
    (text,) = notifications(stage)
    assert text.startswith("[wdrip] k8s: nodepool/a makes no progress\n")
    assert "sold out" in text
    assert "allow other instance types or zones in NodePool a" in text

    stage.cluster.in_stock = True
    stage.play(())
    assert exit_code(stage) == 0
    assert notifications(stage)[1].startswith("[wdrip] k8s: nodepool/a is no longer stalled\n")


def test_masters_that_cannot_be_launched_need_a_user() -> None:
    stage = Stage(1, 0)
    stage.cluster.in_stock = False
    stage.happen([Masters(0, 3)])
    run(stage, 33)
    assert exit_code(stage) == 1
    (text,) = notifications(stage)
    assert "masterset has stalled" in text
    assert "sold out" in text


def test_a_reason_that_no_list_has_becomes_a_stall(monkeypatch) -> None:
    stage, wait = Stage(1, 1), Wait(message="the moon is not full", reason_code="OfANewerVersion")
    monkeypatch.setattr("wdrip.planning.pools.scale.plan_pool", lambda *_: (wait,))
    stage.loop.stalls.is_disturbed = lambda _group: True
    run(stage, 32)
    assert exit_code(stage) == 1
    (text,) = notifications(stage)
    assert wait.message in text
    assert "wdrip get operations" in text


def test_work_that_belongs_to_no_machines_can_stall(monkeypatch) -> None:
    stage = Stage(1, 1)
    monkeypatch.setattr("wdrip.planning.reconcile.decide.plan_certificates", lambda *_: Wait(message="later"))
    run(stage, 32)
    assert exit_code(stage) == 1
    assert "cluster has stalled: later" in notifications(stage)[0]


def test_a_pool_that_gains_a_machine_every_20_minutes_has_not_stalled() -> None:
    stage = sell_out(Stage(1, 0), 4)
    for machines in (1, 2, 3):
        run(stage, 20)
        assert exit_code(stage) == 3
        stage.cluster.start_workers(POOL, machines)
        stage.cluster.apply_pool(POOL, 4)
    run(stage, 20)
    assert not notifications(stage)


def test_regaining_a_lost_machine_is_no_progress() -> None:
    stage = sell_out(Stage(1, 2), 4)
    run(stage, 10)
    del stage.cluster.hosts[stage.cluster.workers(POOL)[0].id]
    run(stage, 10)
    stage.cluster.start_workers(POOL, 1)
    stage.cluster.apply_pool(POOL, 4)
    run(stage, 13)
    assert len(stage.cluster.workers(POOL)) == 2
    assert exit_code(stage) == 1


def test_an_edit_of_the_size_is_no_progress() -> None:
    stage = sell_out(Stage(1, 0))
    for size in (5, 2, 4):
        run(stage, 11)
        stage.cluster.apply_pool(POOL, size)
    assert exit_code(stage) == 1


def test_another_pools_progress_hides_no_stall(monkeypatch) -> None:
    stage = Stage(1, 1)
    monkeypatch.setattr(
        "wdrip.planning.pools.grow._launch_backoff",
        lambda context, _: Wait(message="no machine for b") if context.pool.name == "b" else None,
    )
    stage.cluster.apply_pool("b", 1)
    for size in (2, 3, 4):
        stage.cluster.apply_pool(POOL, size)
        run(stage, 11)
    assert len(stage.cluster.workers(POOL)) == 4
    assert ["nodepool/b has stalled: no machine for b" in text for text in notifications(stage)] == [True]


def test_a_pause_is_no_stall_and_the_time_counts_from_its_end() -> None:
    stage = sell_out(Stage(1, 0))
    run(stage, 20)
    stage.happen([Paused(0, 7200)])
    run(stage, 25)
    assert (exit_code(stage), notifications(stage)) == (3, [])
    run(stage, 8)
    assert exit_code(stage) == 1


def test_work_that_waits_for_a_maintenance_window_is_no_stall(monkeypatch) -> None:
    class WithWindow(Stage):
        def _record(self):
            record, windows = super()._record(), [MaintenanceWindow(schedule="0 2 * * 6")]
            config = record.config.model_copy(update={"maintenance_windows": windows})
            return record.model_copy(update={"config": config})

    planned = Act(step=StepKind.DEFRAGMENT, reason="it has unused space")
    monkeypatch.setattr(
        "wdrip.planning.reconcile.decide.plan_defragmentation",
        lambda _plane, urgent=False: Settled() if urgent else planned,
    )
    stage = WithWindow(1, 1)
    run(stage, 120)
    assert "OutsideWindow" in [blocker.reason for blocker in stage.loop.read_facts().memory.problems]
    assert (exit_code(stage), notifications(stage)) == (0, [])


def test_a_drain_that_is_blocked_for_hours_stalls_while_its_step_runs() -> None:
    with WorkloadStage(1, 2, workloads=(Workload("web", POOL, 2, max_unavailable=0),)) as stage:
        stage.patch_pool({"drain": {"timeoutSeconds": 3600}})
        seen = []
        stage.later(40 * 60, lambda: seen.append((exit_code(stage), notifications(stage), stage.judge._step)))
        stage.happen([Workers(0, 1)])
        ((code, (text,), step),) = seen
        assert (code, step.step.value) == (1, "ShrinkPool")
        assert "PodDisruptionBudget" in text


@pytest.mark.long
def test_a_rollout_of_an_hour_has_not_stalled() -> None:
    with WorkloadStage(1, 6, workloads=(Workload("web", POOL, 6, 2500, startup_seconds=400),)) as stage:
        began = stage.cluster.now()
        stage.happen([EditsPool(0)])
        stage.run(120 * MINUTE, until=lambda: not stage.unfinished())
        assert not stage.unfinished()
        assert stage.cluster.now() - began > 40 * MINUTE
        assert not notifications(stage)


def test_an_autoscaled_pool_that_gives_up_its_size_has_stalled_while_pods_are_pending() -> None:
    with SharedStage(1, 0, manifest=autoscaled(0, 0)) as stage:
        stage.cluster.sold_out.update(ZONES)
        stage.cluster.in_stock = False
        stage.happen([Jobs(0, 1)])
        stage.run(45 * MINUTE)
        assert exit_code(stage) == 1
        (text,) = notifications(stage)
        assert f"nodepool/{AUTOSCALED} has stalled" in text


@pytest.mark.long
@pytest.mark.parametrize("resource", ["nodes", "nodepools"])
def test_a_list_that_hides_a_short_pool_is_announced_as_the_cause_of_a_stall(resource) -> None:
    with SharedStage(1, 1) as stage:
        stage.happen([ListFails(0, resource), Released(0, 1)])
        stage.run(45 * MINUTE)
        assert exit_code(stage) == 1
        assert any("cannot list" in text for text in notifications(stage))
        stage.send_neighbours_away()
        stage.run(10 * MINUTE)
        assert (exit_code(stage), len(stage.sound(POOL))) == (0, 1)


@pytest.mark.long
def test_an_autoscaled_pool_has_stalled_while_pods_cannot_be_listed() -> None:
    with SharedStage(1, 0, manifest=autoscaled(0, 0)) as stage:
        stage.happen([ListFails(0, "pods"), Jobs(0, 1)])
        stage.run(35 * MINUTE)
        (text,) = notifications(stage)
        assert (exit_code(stage), f"nodepool/{AUTOSCALED} has stalled" in text, "pods" in text) == (
            1,
            True,
            True,
        )


def slow_down_joins(monkeypatch, seconds: int) -> None:
    join = Scripts._join
    monkeypatch.setattr(Scripts, "_join", lambda self, *rest: (self._sleep(seconds), join(self, *rest))[1])


def plan_maintenance(monkeypatch, stage: WorkloadStage, hosts: list) -> set[str]:
    """Let ECS announce a reboot of these machines for tomorrow, and return their ids."""
    ids, when = {host.id for host in hosts}, stage.cluster.now() + timedelta(days=1)
    planned = {"type": "SystemMaintenance.Reboot", "status": "Scheduled", "not_before": when}
    events = [SystemEvent(instance_id=host.id, **planned) for host in hosts]
    monkeypatch.setattr(Ecs, "system_events", lambda _, of: [one for one in events if one.instance_id in of])
    stage.judge.outdated |= ids
    for host in hosts:
        stage.judge.count_loss(host)
    return ids


@pytest.mark.long
@pytest.mark.parametrize(("masters", "workers"), [(1, 7), (3, 0)])
def test_replacements_for_maintenance_that_follow_each_other_are_no_stall(
    monkeypatch, masters, workers
) -> None:
    slow_down_joins(monkeypatch, 280)
    monkeypatch.setitem(loop._LASTS, StepKind.LAUNCH_MASTER, 360)
    with WorkloadStage(masters, workers) as stage:
        cluster, began = stage.cluster, stage.cluster.now()
        ids = plan_maintenance(monkeypatch, stage, cluster.workers(POOL) or cluster.masters())
        monkeypatch.setattr(stage.judge, "_is_complete", lambda _group: False)
        stage.run(60 * MINUTE, until=lambda: not ids & cluster.hosts.keys())
        assert not ids & cluster.hosts.keys()
        assert cluster.now() - began > 32 * MINUTE
        assert not notifications(stage)


def test_a_replacement_for_maintenance_whose_drain_is_blocked_stalls(monkeypatch) -> None:
    with WorkloadStage(1, 2, workloads=(Workload("web", POOL, 2, max_unavailable=0),)) as stage:
        stage.patch_pool({"drain": {"timeoutSeconds": 2400}})
        plan_maintenance(monkeypatch, stage, stage.cluster.workers(POOL))
        stage.run(35 * MINUTE)
        assert "PodDisruptionBudget" in notifications(stage)[0]


@pytest.mark.long
def test_overlapping_reclaims_are_no_stall_until_a_replacement_fails(monkeypatch) -> None:
    slow_down_joins(monkeypatch, 100)
    with BillingStage(1, 8, spot={}) as stage:
        stage.happen([Reclaims(90)] * 24)
        assert (len(stage.cluster.bought), notifications(stage)) == (24, [])
        stage.happen([SpotSoldOut(0), Reclaims(0)])
        stage.run(30 * MINUTE)
        assert exit_code(stage) == 1


def strand_a_pod(stage: BillingStage) -> None:
    zone = ZONES.index(stage.cluster.volumes["db-0"].zone)
    stage.happen([SoldOut(0, zone), Reclaims(10)])


DATABASE = Workload("db", POOL, 1, storage=Storage.ZONAL)


@pytest.mark.long
def test_reclaims_in_other_zones_do_not_hide_a_pod_that_lacks_its_zone() -> None:
    with BillingStage(1, 1, workloads=(DATABASE,), spot={}) as stage:
        strand_a_pod(stage)
        stage.happen([Reclaims(600)] * 3)
        assert "pod default/db-0 needs a machine" in notifications(stage)[0]


@pytest.mark.long
def test_a_failing_list_of_volumes_does_not_hide_a_pod_that_lacks_its_zone() -> None:
    with BillingStage(1, 1, workloads=(DATABASE,), spot={}) as stage:
        strand_a_pod(stage)
        stage.run(12 * MINUTE)
        stage.happen([ListFails(0, "persistentvolumes")])
        stage.run(25 * MINUTE)
        (text,) = notifications(stage)
        assert "a pod may still need a machine" in text


@pytest.mark.long
@pytest.mark.parametrize("resource", ["persistentvolumes", "pods"])
def test_a_list_that_failed_first_does_not_hide_a_pod_that_lacks_its_zone(resource) -> None:
    with BillingStage(1, 1, workloads=(DATABASE,), spot={}) as stage:
        stage.happen([ListFails(0, resource)])
        strand_a_pod(stage)
        stage.run(45 * MINUTE)
        assert (stage.cluster.serving("db"), exit_code(stage)) == ([], 1)
        (text,) = notifications(stage)
        assert "a pod may still need a machine in the zone of its volume" in text

        stage.cluster.sold_out.clear()
        stage.send_neighbours_away()
        stage.run(15 * MINUTE)
        assert (len(stage.cluster.serving("db")), exit_code(stage)) == (1, 0)


@pytest.mark.long
def test_a_failing_list_of_volumes_is_no_stall_while_no_pod_waits() -> None:
    with BillingStage(1, 1, workloads=(DATABASE,), spot={}) as stage:
        stage.happen([ListFails(0, "persistentvolumes"), Reclaims(10)])
        stage.run(45 * MINUTE)
        assert (len(stage.cluster.serving("db")), notifications(stage)) == (1, [])


@pytest.mark.long
def test_a_machine_in_the_zone_of_a_disk_is_progress() -> None:
    with BillingStage(1, 1, workloads=(DATABASE,), spot={}) as stage:
        strand_a_pod(stage)
        stage.cluster.deploy(Workload("web", POOL, 1))
        stage.cluster.refusers[Write.EVICT] = Refuser.DENIES
        stage.run(12 * MINUTE)
        stage.cluster.sold_out.clear()
        stage.run(18 * MINUTE)
        assert stage.cluster.serving("db")
        assert (len(stage.cluster.workers(POOL)), notifications(stage)) == (2, [])


def test_a_pool_that_is_complete_during_a_step_has_made_progress() -> None:
    stage = sell_out(Stage(1, 0), 1)
    run(stage, 20)
    stage.loop.mishaps.append(loop.Mishap.HANGS)
    stage.loop.judge.begin = lambda _act: stage.later(60, lambda: stage.cluster.start_workers(POOL, 1))
    while not stage.cluster.workers(POOL):
        stage.loop.turn(patience=60)
    assert stage.loop.read_facts().memory.shortfalls[f"nodepool/{POOL}"].since > BEGIN + 20 * MINUTE


@pytest.mark.long
def test_a_pool_that_recovered_during_another_pools_drain_gets_30_minutes_for_its_next_fault() -> None:
    with WorkloadStage(1, 2, workloads=(Workload("web", POOL, 2, max_unavailable=0),)) as stage:
        stage.cluster.apply_manifest("b", {"infra": {"desiredCapacity": 1}})
        stage.run(3 * MINUTE)
        (host,) = stage.cluster.workers("b")
        stage.patch_pool({"drain": {"timeoutSeconds": 2700}, "infra": {"desiredCapacity": 1}})
        # The first fault ends before healing would preempt the drain.
        for seconds, lasts in ((200, 90), (2300, 240)):
            stage.later(seconds, lambda: setattr(host, "fault", StepKind.REBOOT))
            stage.later(seconds + lasts, lambda: setattr(host, "fault", None))
        stage.run(44 * MINUTE)
        stalled = {event.subject for event in stage.loop.stalls.events if event.reason == "Stalled"}
        assert stalled == {f"nodepool/{POOL}"}


@pytest.mark.parametrize(("size", "stalls"), [(3, 0), (6, 1)])
def test_a_paused_node_is_no_stall_and_does_not_hide_that_its_pool_is_sold_out(size, stalls) -> None:
    stage = Stage(1, 3)
    host = stage.cluster.workers(POOL)[0]
    host.status, stage.cluster.nodes[host.node_name].paused = "Stopped", True
    run(sell_out(stage, size), 33)
    assert ["sold out" in text for text in notifications(stage)] == [True] * stalls


@pytest.mark.long
def test_each_stall_of_a_pool_begins_and_ends_with_a_notification_while_a_paused_master_is_broken() -> None:
    stage = Stage(3, 0)
    host = stage.cluster.masters()[1]
    host.status, stage.cluster.nodes[host.node_name].paused = "Stopped", True
    for size in (1, 2):
        run(sell_out(stage, size), 33)
        stage.cluster.in_stock = True
        run(stage, 12)
    events = [(event.subject, event.resolved) for event in stage.loop.stalls.events]
    assert events == [("", False), *[(f"nodepool/{POOL}", False), (f"nodepool/{POOL}", True)] * 2]


def test_a_pool_that_was_edited_while_the_api_server_refused_wdrip_is_no_stall_afterwards() -> None:
    stage = Stage(1, 1)
    stage.play((Workers(0, 2), Fails(0, Source.API, Lie.LOSES, 1, 2500)))
    assert {event.subject for event in stage.loop.stalls.events if event.reason == "Stalled"} == {"masterset"}


@pytest.mark.parametrize(
    "obstacles",
    [(changes.Applies(0), NoStock(0, 2500)), (Released(0, 1), Fails(0, Source.IDS, Lie.SILENT, 1, 2500))],
    ids=["suspended by a change and sold out", "a loss cannot be confirmed"],
)
@pytest.mark.long
def test_the_stall_of_a_rollout_ends_with_the_first_progress_that_wdrip_can_see(obstacles) -> None:
    stage = changes.ChangeWorld(1, 2)
    stage.play((*obstacles, changes.EditsPool(0, surge=0)))
    events = [event for event in stage.loop.stalls.events if event.subject == f"nodepool/{POOL}"]
    assert [(event.reason, event.resolved) for event in events] == [("Stalled", False), ("Stalled", True)]


@pytest.mark.long
def test_the_loss_of_a_machine_does_not_end_the_stall_of_a_refused_pool() -> None:
    with WorkloadStage(1, 2) as stage:
        stage.happen([EditsPool(0), MisEdits(600, Mistake.DECIMALS), DeletesNode(2100, 1)])
        stage.run(10 * MINUTE)
        assert [event.resolved for event in stage.loop.stalls.events if event.reason == "Stalled"] == [False]


def test_the_judge_objects_to_a_false_stall_of_a_complete_pool(monkeypatch) -> None:
    stage = Stage(1, 1)
    monkeypatch.setattr("wdrip.planning.pools.scale.plan_pool", lambda *_: (Wait(message="in vain"),))
    with pytest.raises(RuleBroken, match="a false stall"):
        run(stage, 32)


def test_the_judge_objects_to_a_false_stall_of_a_pool_that_grows(monkeypatch) -> None:
    monkeypatch.setattr("wdrip.planning.reconcile.gaps.Gap.distance_to", lambda *_: 1)
    stage = sell_out(Stage(1, 0), 4)
    run(stage, 20)
    stage.cluster.start_workers(POOL, 1)
    stage.cluster.apply_pool(POOL, 4)
    with pytest.raises(RuleBroken, match="a false stall"):
        run(stage, 12)


def test_the_judge_objects_to_a_silent_stall_of_an_autoscaled_pool(monkeypatch) -> None:
    monkeypatch.setattr("wdrip.planning.reconcile.stalls.STALLED_AFTER", timedelta(days=1))
    with SharedStage(1, 0, manifest=autoscaled(0, 0)) as stage:
        stage.cluster.sold_out.update(ZONES)
        stage.cluster.in_stock = False
        stage.happen([Jobs(0, 1)])
        with pytest.raises(RuleBroken, match="a silent stall"):
            stage.run(45 * MINUTE)


def test_the_judge_objects_to_silence_about_a_pod_that_lacks_its_zone(monkeypatch) -> None:
    monkeypatch.setattr("wdrip.planning.reconcile.stalls.STALLED_AFTER", timedelta(days=1))
    with BillingStage(1, 1, workloads=(DATABASE,), spot={}) as stage:
        strand_a_pod(stage)
        with pytest.raises(RuleBroken, match="a silent stall"):
            stage.run(45 * MINUTE)


@pytest.mark.parametrize(
    ("silenced", "rule"),
    [
        ("activities.reconcile.reconcile.list_notifications", "no notification"),
        ("starters.client.health._show_verdict", "exits with 3"),
    ],
)
def test_the_judge_objects_to_a_silent_stall(monkeypatch, silenced, rule) -> None:
    monkeypatch.setattr(silenced, lambda *_: ())
    with pytest.raises(RuleBroken, match=rule):
        Stage(1, 0).play((NoStock(0, 3600), Workers(0, 3)))


def test_progress_just_before_an_outage_counts_once_the_masters_can_be_observed_again():
    Stage(3, 0).play((Masters(1500, 1), CutOff(60, 0, 2500)))


def test_the_masters_time_starts_again_after_an_outage_that_waited_for_a_paused_master():
    stage = Stage(3, 3)
    PausesNode(0, 1, 4000, False).happen(stage)
    stage.play((Hangs(0, 0), Fails(0, Source.API, Lie.SILENT, 1, 2500)))


def test_a_deleted_pool_is_removed_although_ecs_refuses_a_list_during_its_last_step():
    Stage(1, 0).play((PoolDeleted(0), Fails(5, Source.TAGS, Lie.SILENT, 1, 30)))


def test_a_worker_that_is_ready_between_its_reboots_makes_no_progress():
    stage = Stage(1, 2)
    stage.happen([Hangs(5, 1), Loops(400, 1, 35), ZoneDown(0, 1, 250)])
    assert exit_code(stage) == 1
    assert f"nodepool/{POOL}" in stage.loop.stalls.alerts.watched
