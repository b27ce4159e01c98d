"""What wdrip waits for neither starves other work, nor hides that it is not done."""

import pytest

from tests.world.adversarial.history import POOL, Breaks, Part, Released, Stage, Workers
from tests.world.adversarial.loop import Mishap
from tests.world.adversarial.neighbours.history import KubeadmConfigDamaged, ListFails, SharedStage
from tests.world.adversarial.neighbours.pods import Storage, Workload
from tests.world.adversarial.reports import MINUTE, exit_code, notifications, run
from tests.world.adversarial.workloads.history import EditsPool, WorkloadStage
from wdrip.models.reconcile.step_kind import StepKind

DATABASE = Workload("db", POOL, 1, storage=Storage.ZONAL)


def test_another_master_repairs_the_join_configuration_if_the_first_is_paused():
    with SharedStage(3, 0) as stage:
        stage.cluster.nodes[stage.cluster.masters()[0].node_name].paused = True
        stage.happen([KubeadmConfigDamaged(0, deleted=True), Workers(0, 1)])
        stage.run(10 * MINUTE)
        assert len(stage.sound(POOL)) == 1


@pytest.mark.parametrize("is_pending", [True, False])
def test_unreadable_volumes_stall_an_autoscaled_pool_only_if_a_pod_with_a_claim_is_pending(is_pending):
    with WorkloadStage(1, 1, workloads=(DATABASE,)) as stage:
        stage.patch_pool({"autoscaling": {"min": 1, "max": 3}})
        stage.happen([ListFails(0, "persistentvolumes")])
        stage.cluster.nodes[stage.cluster.pods.pop("db-0").node].unschedulable = is_pending
        stage.run(40 * MINUTE)
        assert (len(stage.cluster.pending_pods()), stage.cluster.bought) == (is_pending, [])
        assert ["cannot list" in text for text in notifications(stage)] == [True] * is_pending


def lose_the_databases_machine(stage):
    host = stage.cluster._host_named(stage.cluster.pods["db-0"].node)
    stage.judge.count_loss(host)
    del stage.cluster.hosts[host.id]
    return host.zone


def strand_the_database(stage):
    """Let the pool replace the database's machine in another zone, because its own is sold out."""
    stage.run(MINUTE)
    stage.cluster.sold_out.add(lose_the_databases_machine(stage))
    stage.run(8 * MINUTE)
    assert (len(stage.sound(POOL)), stage.cluster.serving("db")) == (stage.workers, [])


def test_a_rollout_whose_drains_are_blocked_does_not_keep_a_pod_from_the_zone_of_its_disk():
    with WorkloadStage(1, 2, workloads=(DATABASE,)) as stage:
        strand_the_database(stage)
        stage.cluster.deploy(Workload("web", POOL, 2, max_unavailable=0))
        stage.cluster.sold_out.clear()
        stage.happen([EditsPool(0)])
        stage.run(40 * MINUTE, until=lambda: stage.cluster.serving("db"))
        assert (len(stage.cluster.serving("db")), len(stage.cluster.workers(POOL))) == (1, 3)


@pytest.mark.long
def test_a_rollout_that_waits_for_a_paused_node_does_not_hide_a_pod_that_lacks_its_zone():
    with WorkloadStage(1, 2, workloads=(DATABASE,)) as stage:
        strand_the_database(stage)
        stage.happen([EditsPool(0)])
        stage.run(10 * MINUTE, until=lambda: len(stage.sound(POOL)) == 3)
        host = stage.cluster.workers(POOL)[-1]
        host.status, stage.cluster.nodes[host.node_name].paused = "Stopped", True
        stage.run(40 * MINUTE, until=lambda: notifications(stage))
        assert "pod default/db-0 needs a machine" in notifications(stage)[0]


def test_a_defragmentation_that_keeps_failing_stalls_although_nothing_waits_for_it(monkeypatch):
    stage = Stage(1, 0)
    with monkeypatch.context() as patch:
        patch.setattr("wdrip.planning.masters.space._is_worthwhile", lambda *_, **__: True)
        stage.loop.mishaps += [Mishap.BREAKS] * 20
        run(stage, 40)
        (text,) = notifications(stage)
        assert (exit_code(stage), StepKind.DEFRAGMENT.value in text, "it broke" in text) == (1, True, True)
    run(stage, 16)
    assert exit_code(stage) == 0


def test_holding_a_broken_outdated_machine_is_no_progress():
    with WorkloadStage(1, 1, workloads=(Workload("db", POOL, 1, storage=Storage.LOCAL),)) as stage:
        stage.cluster.in_stock = False
        stage.happen([EditsPool(0), Breaks(60, 1, StepKind.DELETE_MACHINE, Part.KUBELET)])
        stage.run(20 * MINUTE)
        (held,) = stage.loop.memory.held
        since = stage.loop.memory.shortfalls[f"nodepool/{POOL}"].since
        assert since < stage.loop.memory.last(held, StepKind.REBOOT).finished


def test_losing_outdated_machines_is_no_progress():
    with WorkloadStage(1, 3) as stage:
        stage.cluster.in_stock = False
        stage.happen([EditsPool(0)])
        stage.run(5 * MINUTE)
        since = stage.loop.memory.shortfalls[f"nodepool/{POOL}"].since
        for _ in range(3):
            stage.happen([Released(0, 1)])
            stage.run(12 * MINUTE)
        assert stage.loop.memory.shortfalls[f"nodepool/{POOL}"].since == since
        assert (stage.cluster.workers(POOL), exit_code(stage)) == ([], 1)
