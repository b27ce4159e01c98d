"""A paused Node is no stall, and hides none that has another cause.

`StallJudge` fails these tests if a stall is silent.
"""

import pytest

from tests.world.adversarial.changes import Applies, ChangeWorld
from tests.world.adversarial.history import (
    POOL,
    Breaks,
    Hangs,
    Masters,
    NodeDeleted,
    Part,
    PausesNode,
    PoolDeleted,
    Released,
    Stage,
    Stops,
    Workers,
)
from tests.world.adversarial.neighbours.history import (
    AUTOSCALED,
    Finalizers,
    Jobs,
    ListFails,
    SharedStage,
    autoscaled,
)
from tests.world.adversarial.neighbours.pods import Workload
from tests.world.adversarial.rules import RuleBroken
from tests.world.adversarial.stalls import DETECTION, STALLED_AFTER
from tests.world.adversarial.workloads.history import EditsPool, WorkloadStage
from tests.world.machines import ZONES
from wdrip.models.reconcile.decision import first_of
from wdrip.models.reconcile.step_kind import StepKind

pytestmark = pytest.mark.long

IMMOVABLE = Workload("web", POOL, 3, millicores=2500, max_unavailable=0)


def pause(stage, host, status="Stopped"):
    host.status, stage.cluster.nodes[host.node_name].paused = status, True


def list_stalls(stage, *events):
    """Return the message of each stall that is announced in time, by subject."""
    stage.happen(events)
    stage.run(STALLED_AFTER + 4 * DETECTION)
    return {event.subject: event.message for event in stage.loop.stalls.events if event.reason == "Stalled"}


def test_the_judge_objects_if_the_wait_for_a_paused_node_hides_a_stall(monkeypatch):
    monkeypatch.setattr(
        "wdrip.planning.reconcile.gaps._Pool._decide",
        lambda pool: first_of(one.planned for one in pool.plan.about(f"nodepool/{POOL}")),
    )
    with WorkloadStage(1, 1) as stage:
        pause(stage, stage.cluster.workers(POOL)[0])
        stage.cluster.sold_out.update(ZONES)
        with pytest.raises(RuleBroken, match="a silent stall"):
            list_stalls(stage, Workers(0, 2))


@pytest.mark.parametrize(("status", "event"), [("Running", Workers(0, 1)), ("Stopped", PoolDeleted(0))])
def test_a_paused_node_does_not_hide_the_blocked_drain_of_another(status, event):
    with WorkloadStage(1, 2, workloads=(IMMOVABLE,)) as stage:
        stage.patch_pool({"drain": {"timeoutSeconds": 120}})
        pause(stage, stage.cluster.workers(POOL)[0], status)
        assert "PodDisruptionBudget" in list_stalls(stage, event)[f"nodepool/{POOL}"]


def test_a_paused_node_does_not_hide_a_rollout_that_is_sold_out():
    with WorkloadStage(1, 2) as stage:
        pause(stage, stage.cluster.workers(POOL)[0])
        stage.cluster.sold_out.update(ZONES)
        assert "launch" in list_stalls(stage, EditsPool(0))[f"nodepool/{POOL}"]


def test_a_paused_node_does_not_hide_the_circuit_breaker_that_holds_another():
    with WorkloadStage(1, 3) as stage:
        pause(stage, stage.cluster.workers(POOL)[0])
        stalls = list_stalls(stage, *(Breaks(0, which, StepKind.DELETE_MACHINE) for which in (2, 3)))
        assert "unhealthy at once" in stalls[f"nodepool/{POOL}"]


@pytest.mark.parametrize(("pods_fail", "cause"), [(False, "sold out"), (True, "pods")])
def test_a_paused_node_does_not_hide_that_the_autoscaler_cannot_help(pods_fail, cause):
    with SharedStage(1, 0, manifest=autoscaled(1, 1)) as stage:
        pause(stage, stage.cluster.workers(AUTOSCALED)[0])
        stage.cluster.sold_out.update(ZONES)
        stage.cluster.in_stock = False
        events = [ListFails(0, "pods")] if pods_fail else []
        assert cause in list_stalls(stage, *events, Jobs(0, 3))[f"nodepool/{AUTOSCALED}"]


@pytest.mark.parametrize(("resource", "masters"), [("nodepools", 1), ("nodes", 3)])
def test_a_paused_node_does_not_hide_a_failing_list(resource, masters):
    with SharedStage(masters, 2) as stage:
        pause(stage, stage.cluster.masters()[1] if masters > 1 else stage.cluster.workers(POOL)[0])
        stalls = list_stalls(stage, ListFails(60, resource), Released(0, masters + 1))
        assert any("cannot list" in message for message in stalls.values())


@pytest.mark.parametrize(("replicas", "stalled"), [(1, []), (5, []), (0, ["masterset"])])
def test_a_paused_master_excuses_the_scaling_that_needs_it_but_no_refused_size(replicas, stalled):
    stage = Stage(3, 0)
    pause(stage, stage.cluster.masters()[1])
    stage.later(2400, lambda: None)
    stage.happen([Masters(60, replicas)])
    assert [event.subject for event in stage.loop.stalls.events if event.reason == "Stalled"] == stalled
    assert len(stage.cluster.masters()) == 3


@pytest.mark.parametrize(("status", "event"), [("Stopped", Workers(0, 0)), ("Running", EditsPool(0))])
def test_a_pool_in_which_only_the_paused_machine_is_left_to_remove_has_not_stalled(status, event):
    with WorkloadStage(1, 2) as stage:
        pause(stage, stage.cluster.workers(POOL)[0], status)
        assert list_stalls(stage, event) == {}


def test_a_rollout_that_waits_for_a_paused_new_machine_has_not_stalled():
    with WorkloadStage(1, 2) as stage:
        stage.happen([EditsPool(0)])
        stage.run(STALLED_AFTER, until=lambda: len(stage.sound(POOL)) == 3)
        pause(stage, stage.cluster.workers(POOL)[-1])
        assert list_stalls(stage) == {}
        assert stage.outdated()


def test_a_change_that_waits_for_the_repair_of_a_paused_master_has_not_stalled():
    world = ChangeWorld(3, 0)
    PausesNode(0, 1, 2700, stops=True).happen(world)
    world.play([Applies(60)])
    assert not [event.message for event in world.loop.stalls.events if event.reason == "Stalled"]


def test_a_pool_grows_while_a_node_that_was_paused_during_its_drain_is_still_cordoned():
    with WorkloadStage(1, 2, workloads=(IMMOVABLE,)) as stage:

        def pause_the_cordoned_node():
            (node,) = (node for node in stage.cluster.nodes.values() if node.unschedulable)
            node.paused = True
            Workers(0, 3).happen(stage)

        stage.patch_pool({"drain": {"timeoutSeconds": 300}, "infra": {"desiredCapacity": 1}})
        stage.later(100, pause_the_cordoned_node)
        assert list_stalls(stage) == {}
        assert any(node.unschedulable for node in stage.cluster.nodes.values())
        assert len(stage.sound(POOL)) == 3


def test_a_master_whose_node_was_deleted_keeps_voting_until_the_paused_master_is_back():
    stage = Stage(3, 0)
    deleted = stage.cluster.masters()[0]
    PausesNode(0, 1, 2700, stops=True).happen(stage)
    stage.happen([NodeDeleted(0, 0)])
    assert stage.cluster.member_of(deleted)
    assert [event.reason for event in stage.loop.stalls.events] == ["MasterUnhealthy"]
    stage.play([])
    assert deleted not in stage.cluster.masters()


def test_a_master_whose_vote_is_needed_is_not_rebooted_until_the_paused_master_is_back():
    stage = Stage(3, 0)
    PausesNode(0, 1, 2700, stops=True).happen(stage)
    stage.happen([Breaks(0, 0, StepKind.REBOOT, Part.KUBELET)])
    assert not any("Reboot" in line for line in stage.loop.judge.log)
    (event,) = stage.loop.stalls.events
    assert "i-master1 is not Ready" in event.message
    stage.play([])


def test_users_learn_what_helps_if_a_paused_master_takes_the_api_server_down():
    stage = Stage(1, 1)
    PausesNode(0, 0, 4000).happen(stage)
    stage.happen([Hangs(0, 0)])
    assert "you cannot remove the annotation while the API server is down" in stage.loop.decision.message
    assert [event.reason for event in stage.loop.stalls.events] == ["ApiUnreachable"]
    stage.play([])


def test_a_pool_that_is_short_stalls_while_a_paused_master_takes_the_api_server_down():
    with SharedStage(1, 1) as stage:
        PausesNode(0, 0, 4000).happen(stage)
        stage.cluster.in_stock = False
        stalls = list_stalls(stage, Workers(0, 2), Hangs(300, 0))
    assert "reboot it in the ECS console" in stalls.pop(f"nodepool/{POOL}")
    assert not stalls


def test_the_stall_of_a_finalizer_lasts_while_a_paused_master_takes_the_api_server_down():
    with SharedStage(1, 2) as stage:
        pause(stage, stage.cluster.masters()[0], "Running")
        assert "cluster" in list_stalls(stage, Finalizers(0), Released(0, 1))
        stage.happen([Hangs(0, 0)])
        stage.run(2 * DETECTION)
        assert "cluster" in [action.subject for action in stage.loop.memory.actions_needed]


def test_the_quorum_is_not_called_lost_while_a_paused_master_has_not_been_restarted():
    stage = Stage(3, 0)
    PausesNode(0, 1, 4000).happen(stage)
    stage.happen([Hangs(0, 1), Released(0, 0)])
    assert stage.loop.decision.reason_code == "NodePaused"
    stage.play([])
    assert len(stage.cluster.masters()) == 3


def test_the_quorum_is_not_called_lost_while_a_paused_master_is_stopped():
    stage = Stage(3, 0)
    PausesNode(0, 1, 4000).happen(stage)
    stage.happen([Stops(0, 1), Released(0, 0)])
    assert stage.loop.decision.reason_code == "NodePaused"
