"""What the report of a stall says, when it is sent, and that the simulation notices a wrong one."""

from datetime import timedelta

import pytest

from tests.world.adversarial import changes
from tests.world.adversarial.history import (
    BEGIN,
    POOL,
    Breaks,
    Hangs,
    Loops,
    Masters,
    Part,
    Paused,
    Released,
    Resumed,
    Stage,
    Untagged,
    Worker,
    Workers,
)
from tests.world.adversarial.loop import Mishap
from tests.world.adversarial.neighbours.history import ListFails, Refuses, SharedStage
from tests.world.adversarial.neighbours.pods import Need, Workload
from tests.world.adversarial.neighbours.refusals import Write
from tests.world.adversarial.reports import MINUTE, exit_code, notifications, run, sell_out
from tests.world.adversarial.rules import RuleBroken
from tests.world.adversarial.workloads.history import EditsPool, WorkloadStage
from tests.world.machines import ZONES
from wdrip.models.reconcile.decision import Wait
from wdrip.models.reconcile.step_kind import StepKind

pytestmark = pytest.mark.long


def test_a_failure_that_has_passed_is_not_the_remedy_of_another_cause():
    with WorkloadStage(1, 1) as stage:
        stage.cluster.sold_out.update(ZONES)
        stage.happen([Workers(0, 2)])
        stage.run(3 * MINUTE)
        stage.cluster.sold_out.clear()
        ListFails(0, "nodepools").happen(stage)
        stage.run(33 * MINUTE)
        (text,) = [text for text in notifications(stage) if "nodepool/a" in text]
    assert "cannot list" in text
    assert "instance types" not in text


def test_a_budget_that_did_not_stop_the_removal_of_a_master_is_no_cause_and_no_remedy():
    with WorkloadStage(3, 0, workloads=(Workload("web", "", 3, max_unavailable=0),)) as stage:
        stage.happen([Masters(0, 1)])
        stage.run(10 * MINUTE, until=lambda: "PodDisruptionBudget" in "".join(stage.judge.log))
        assert "1 pod is left" in stage.judge.log[-1]
        assert "the machine stays" not in stage.judge.log[-1]
        ListFails(0, "nodes").happen(stage)
        stage.run(35 * MINUTE)
        (text,) = notifications(stage)
    assert "PodDisruptionBudget" not in text


def test_the_remedy_of_a_stopped_rollout_starts_it_again():
    web = Workload("web", POOL, 1, needs=Need.CACHED_IMAGE)
    with WorkloadStage(1, 1, workloads=(web,)) as stage:
        stage.happen([EditsPool(0)])
        stage.run(45 * MINUTE)
        (text,) = notifications(stage)
        assert "ImagePullBackOff" in text
        assert "change spec.id" in text
        stage.cluster.deploy(Workload("web", POOL, 1))
        stage.run(20 * MINUTE)
        assert stage.outdated()
        stage.patch_pool({"id": "again"})
        stage.run(20 * MINUTE)
        assert not stage.outdated()
        assert exit_code(stage) == 0


def test_relaxing_the_budget_that_a_stall_names_ends_the_stall():
    with WorkloadStage(1, 2, workloads=(Workload("web", POOL, 2, max_unavailable=0),)) as stage:
        stage.happen([Workers(0, 1)])
        stage.run(70 * MINUTE)
        (stall,) = (one for one in stage.loop.read_facts().memory.problems if one.subject == "nodepool/a")
        assert "relax the PodDisruptionBudget default/web" in stall.detail
        stage.cluster.deploy(Workload("web", POOL, 2, max_unavailable=1))
        stage.run(60 * MINUTE, until=lambda: exit_code(stage) == 0)
        assert len(stage.sound(POOL)) == 1
        stage.require_pods(5 * MINUTE)


def test_a_failure_of_the_masters_does_not_hide_why_other_work_has_stalled(monkeypatch):
    monkeypatch.setattr("wdrip.planning.reconcile.decide.plan_certificates", lambda *_: Wait(message="later"))
    stage = Stage(1, 0)
    stage.cluster.in_stock = False
    stage.happen([Masters(0, 3)])
    run(stage, 33)
    assert any("cluster has stalled: later" in text for text in notifications(stage))


def test_a_pause_that_begins_during_a_step_is_no_stall():
    stage, seen = sell_out(Stage(1, 0)), []
    run(stage, 20)
    until_pause = (BEGIN + 29 * MINUTE - stage.cluster.now()).total_seconds()
    stage.later(until_pause, lambda: Paused(0, 7200).happen(stage))
    stage.later(until_pause + 180, lambda: seen.append((exit_code(stage), notifications(stage))))
    stage.loop.mishaps.append(Mishap.HANGS)
    run(stage, 20)
    assert seen == [(3, [])]


def test_a_stall_is_announced_within_the_time_of_a_pause_that_a_user_has_ended():
    stage = sell_out(Stage(1, 0))
    Paused(0, 7200).happen(stage)
    Resumed(0).happen(stage)
    run(stage, 35)
    assert exit_code(stage) == 1
    assert any("has stalled" in text for text in notifications(stage))


def test_a_pause_that_ends_during_a_step_no_longer_stops_the_time_of_a_stall():
    stage, seen = sell_out(Stage(1, 0)), []
    run(stage, 35)

    def pause_briefly():
        Paused(0, 120).happen(stage)
        stage.later(200, lambda: seen.append(stage.loop.read_facts().memory))

    stage.loop.mishaps.append(Mishap.HANGS)
    begin = stage.loop.judge.begin
    stage.loop.judge.begin = lambda act: (begin(act), seen or stage.later(60, pause_briefly))
    run(stage, 15)
    assert seen[0].pause is None
    assert "nodepool/a" in seen[0].shortfalls


def test_pools_beyond_the_fifth_share_one_notification():
    stage = Stage(1, 0)
    stage.cluster.in_stock = False
    for name in "abcdefg":
        stage.cluster.apply_pool(name, 1)
    run(stage, 45)
    *_, last = texts = notifications(stage)
    assert len(texts) == 6
    assert "more pools make no progress (f, g); nodepool/f has stalled" in last


def test_a_working_machine_is_progress_although_a_failed_one_cannot_be_removed():
    edit = changes.EditsPool(0, 0, 0, fails=True)
    changes.ChangeWorld(1, 1).play([edit, Resumed(150), Worker(0, Mishap.HANGS), Loops(0, 0, 2)])


def test_a_new_master_is_progress_while_the_failure_of_another_does_not_show_yet():
    broken = Breaks(400, 0, StepKind.REPLACE_SYSTEM_DISK, Part.KUBELET)
    Stage(3, 0).play([Released(60, 0), broken, Hangs(60, 1)])


def test_a_machine_that_failed_its_check_is_no_progress_when_it_loses_its_tags():
    world = changes.ChangeWorld(1, 1)
    world.play([changes.EditsPool(400, 1, 0, True), Worker(0, Mishap.HANGS), Untagged(1500, 1, 30)])
    assert any("lost its tags" in line for line in world.loop.judge.log)
    assert any("nodepool/a has stalled" in text for text in notifications(world))


@pytest.fixture
def no_stalls(monkeypatch):
    monkeypatch.setattr("wdrip.planning.reconcile.stalls.STALLED_AFTER", timedelta(days=9))


def test_the_judge_objects_to_silence_although_the_size_is_edited(no_stalls):
    stage = sell_out(Stage(1, 0))
    run(stage, 25)
    stage.cluster.apply_pool(POOL, 4)
    with pytest.raises(RuleBroken, match="a silent stall"):
        run(stage, 15)


def test_the_judge_objects_to_silence_about_a_node_without_a_machine(no_stalls):
    with SharedStage(1, 1) as stage:
        stage.happen([Refuses(0, Write.DELETE_NODE), Released(0, 1)])
        with pytest.raises(RuleBroken, match="a silent stall: the Nodes"):
            stage.run(60 * MINUTE)


@pytest.mark.parametrize(
    ("function", "text", "rule"),
    [
        ("_advise", "", "no remedy"),
        ("_describe_cause", "", "no cause"),
        ("_describe_cause", "a list fails", "the remedy of another cause"),
        ("_advise", "edit it in NodePool b", "another pool"),
    ],
)
def test_the_judge_objects_to_a_useless_notification(monkeypatch, function, text, rule):
    monkeypatch.setattr(f"wdrip.planning.reconcile.stalls.{function}", lambda *_: text)
    with pytest.raises(RuleBroken, match=rule):
        run(sell_out(Stage(1, 0)), 35)


def test_pods_on_machines_that_a_restart_repairs_are_not_left_to_users():
    with WorkloadStage(1, 3, workloads=(Workload("web", POOL, 3, 3000),)) as stage:
        stage.happen([Breaks(0, which, StepKind.RESTART_SERVICES) for which in (1, 2)])
        with pytest.raises(RuleBroken, match="web runs 1 of 3"):
            stage.require_pods(timedelta())
        stage.require_pods(5 * MINUTE)
