"""A missing Node is consent to delete local volumes only if a user is likely to have deleted it."""

from contextlib import contextmanager

import pytest

from activities.reconcile.tasks import Forget
from tests.world.adversarial.history import POOL, Breaks, NodeDeleted, Part, Stops
from tests.world.adversarial.neighbours.pods import Storage, Workload
from tests.world.adversarial.reports import MINUTE
from tests.world.adversarial.workloads.history import WorkloadStage
from wdrip.models.reconcile.step_kind import StepKind


@contextmanager
def start(pool, size=3):
    """Yield a cluster in which each machine of the group has a local volume."""
    workload = Workload("db", pool, size, storage=Storage.LOCAL)
    with WorkloadStage(*((1, size) if pool else (size, 0)), workloads=(workload,)) as stage:
        stage.loop.turn()
        yield stage


def lose_nodes(stage, *which):
    """Remove the Nodes of machines whose kubelets cannot register again."""
    faults = [Breaks(0, one, StepKind.DELETE_MACHINE, Part.KUBELET) for one in which]
    stage.happen([*faults, *(NodeDeleted(0, one) for one in which)])


def recover(stage, monkeypatch, forget):
    """Run the first reconcile pass after a recovery."""
    task = stage.loop._task
    with monkeypatch.context() as patch:
        patch.setattr(stage.loop, "_task", lambda: task().model_copy(update={"forget": forget}))
        stage.loop.turn()


@pytest.mark.parametrize("forget", [Forget.MASTERS, Forget.ALL])
def test_a_worker_whose_node_is_not_in_the_backup_is_held_and_replaced(monkeypatch, forget):
    with start(POOL) as stage:
        stage.run(15 * MINUTE)
        broken = stage.cluster.workers(POOL)[0]
        lose_nodes(stage, 1)
        recover(stage, monkeypatch, forget)
        stage.run(10 * MINUTE)
        assert (stage.loop.memory.held, len(stage.sound(POOL))) == ((broken.id,), 3)


def test_a_recovery_does_not_end_the_hold_of_a_worker_without_a_node(monkeypatch):
    with start(POOL) as stage:
        lose_nodes(stage, 1, 2)
        stage.run(9 * MINUTE)
        stage.judge.count_loss(stage._release_if_advised())
        stage.run(20 * MINUTE)
        (held,) = stage.loop.memory.held
        recover(stage, monkeypatch, Forget.MASTERS)
        stage.run(10 * MINUTE)
        assert held in stage.cluster.hosts


@pytest.mark.parametrize("running", [(1, 2), (1,), ()], ids=["two others", "one other", "all are stopped"])
def test_a_stopped_worker_that_loses_its_node_with_others_is_held(running):
    with start(POOL, 4) as stage:
        stopped = stage.cluster.workers(POOL)[2]
        stage.cluster.in_stock = False
        stops = (3,) if running else (3, 4)
        stage.happen([*(Stops(0, one) for one in stops), *(NodeDeleted(0, one) for one in stops)])
        stage.happen([Breaks(0, one, StepKind.RESTART_SERVICES, Part.KUBELET) for one in running])
        stage.happen([NodeDeleted(0, one) for one in running])
        stage.run(20 * MINUTE)
        assert stopped.id in stage.loop.memory.held


@pytest.mark.parametrize("pool", ["", POOL], ids=["masters", "pool"])
def test_an_earlier_restart_does_not_turn_the_loss_of_many_nodes_into_consent(pool):
    with start(pool) as stage:
        before = set(stage.cluster.hosts)
        stage.happen([Breaks(0, 1, StepKind.RESTART_SERVICES, Part.KUBELET)])
        stage.run(10 * MINUTE)
        assert len(stage.sound(pool)) == 3
        lose_nodes(stage, 1, 2)
        stage.run(10 * MINUTE)
        assert before <= stage.cluster.hosts.keys()


def test_a_former_master_stays_held_if_its_node_disappears_with_those_of_the_masters():
    with start("") as stage:
        former = stage.cluster.masters()[2]
        stage.happen([Breaks(0, 2, StepKind.DELETE_MACHINE, Part.ETCD)])
        stage.run(
            180 * MINUTE, until=lambda: former not in stage.cluster.masters() and len(stage.sound()) == 3
        )
        assert former not in stage.cluster.masters()
        stage.happen([Breaks(0, one, StepKind.RESTART_SERVICES, Part.KUBELET) for one in range(3)])
        for name in list(stage.cluster.nodes):
            stage.cluster.delete_node(name)
        stage.run(10 * MINUTE)
        assert (former.id in stage.cluster.hosts, len(stage.sound())) == (True, 3)
        assert "delete the machine in the ECS console" in repr(stage.loop.stalls.alerts.open)
