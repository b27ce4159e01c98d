"""A missing Node costs no local data, whether a user has deleted it or the cluster has lost it."""

from contextlib import contextmanager
from copy import deepcopy

import pytest

from activities.observation import workload as observation
from activities.reconcile.tasks import Forget
from tests.world.adversarial.history import POOL, Breaks, ClockWrong, NodeDeleted, Part, Stops
from tests.world.adversarial.neighbours.pods import Storage, Workload
from tests.world.adversarial.reports import MINUTE, notifications
from tests.world.adversarial.sources import Lie, Source
from tests.world.adversarial.workloads.history import (
    Consents,
    DeletesNode,
    EditsPool,
    Releases,
    WorkloadStage,
)
from wdrip.models.reconcile.members import Health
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


def lose_volume(stage, host):
    """Remove the PersistentVolume of the machine, and the pod that uses it."""
    (volume,) = stage.cluster.data_on(host.node_name)
    del stage.cluster.volumes[volume.pod]
    stage.cluster.pods.pop(volume.pod, None)


def hold(stage, *, stopped=False):
    """Break the first worker node, and return it once it is held."""
    host = stage.cluster.workers(POOL)[0]
    stage.cluster.in_stock = not stopped
    stage.happen([Stops(0, 1) if stopped else Breaks(0, 1, StepKind.DELETE_MACHINE, Part.KUBELET)])
    stage.run(60 * MINUTE, until=lambda: stage.loop.memory.held)
    assert stage.loop.memory.held == (host.id,)
    return host


def assert_goes_once_released(stage, host):
    assert host.id in stage.cluster.hosts
    stage.happen([Releases(0)])
    stage.run(5 * MINUTE)
    assert host.id not in stage.cluster.hosts


def recover(stage, monkeypatch, forget):
    """Run the first reconcile pass after a recovery."""
    stage.loop.state.reset_after_recovery(in_place=forget is Forget.MASTERS)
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
        faults = [Breaks(0, one, StepKind.RESTART_SERVICES, Part.KUBELET) for one in running]
        faults += [Stops(0, one) for one in stops]
        stage.happen([*faults, *(NodeDeleted(0, one) for one in (*stops, *running))])
        stage.run(20 * MINUTE)
        assert stopped.id in stage.loop.memory.held


def register_again(cluster, *hosts):
    """Replace the machines' Nodes so quickly that no pass observes their absence."""
    for host in hosts:
        cluster.delete_node(host.node_name)
        cluster.add_node(host.id)
        cluster.nodes[host.node_name].ready = True


@pytest.mark.parametrize(
    ("others", "hours"), [(4, 0), (1, 0), (4, 25)], ids=["all", "one of five", "wdrip is down for a day"]
)
def test_a_stopped_worker_is_started_if_others_have_registered_again_between_two_passes(others, hours):
    with start(POOL, 5) as stage:
        cluster = stage.cluster
        stage.run(15 * MINUTE)
        stopped, *running = cluster.workers(POOL)
        stopped.status = "Stopped"
        cluster.delete_node(stopped.node_name)
        register_again(cluster, *running[:others])
        stage.pass_time(hours * 3600)
        stage.run(10 * MINUTE)
        assert (stopped.id in cluster.hosts, stopped.status) == (True, "Running")


def test_a_stopped_worker_is_started_if_all_volumes_were_lost_when_the_others_registered_again():
    with start(POOL, 4) as stage:
        cluster = stage.cluster
        stage.run(15 * MINUTE)
        stopped, *running = cluster.workers(POOL)
        stopped.status, cluster.workloads = "Stopped", type(cluster.workloads)()
        for host in (stopped, *running):
            lose_volume(stage, host)
        cluster.delete_node(stopped.node_name)
        register_again(cluster, *running)
        stage.run(10 * MINUTE)
        assert (stopped.id in cluster.hosts, stopped.status) == (True, "Running")


def test_a_stopped_worker_is_started_if_the_others_register_again_while_its_nodes_loss_is_confirmed():
    with start(POOL, 4) as stage:
        cluster = stage.cluster
        stage.run(15 * MINUTE)
        stopped, *running = cluster.workers(POOL)
        stopped.status = "Stopped"
        cluster.delete_node(stopped.node_name)
        stage.later(5, lambda: register_again(cluster, *running))
        stage.run(10 * MINUTE)
        assert (stopped.id in cluster.hosts, stopped.status) == (True, "Running")


def test_a_worker_with_a_broken_kubelet_is_held_if_the_others_have_registered_again_between_two_passes():
    with start(POOL, 4) as stage:
        stage.run(15 * MINUTE)
        broken, *running = stage.cluster.workers(POOL)
        stage.later(5, lambda: register_again(stage.cluster, *running))
        lose_nodes(stage, 1)
        stage.run(30 * MINUTE)
        assert stage.loop.memory.held == (broken.id,)


def test_a_held_worker_without_a_node_can_be_released_although_other_nodes_registered_again_earlier():
    with start(POOL, 4) as stage:
        stage.run(15 * MINUTE)
        register_again(stage.cluster, *stage.cluster.workers(POOL)[1:])
        held = hold(stage, stopped=True)
        stage.judge.deleted_nodes.add(held.node_name)
        stage.cluster.delete_node(held.node_name)
        stage.run(10 * MINUTE)
        assert_goes_once_released(stage, held)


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


def hold_master(stage):
    """Break the third master, and return it once it is replaced and held."""
    former = stage.cluster.masters()[2]
    stage.happen([Breaks(0, 2, StepKind.DELETE_MACHINE, Part.ETCD)])
    stage.run(180 * MINUTE, until=lambda: former not in stage.cluster.masters() and len(stage.sound()) == 3)
    assert former not in stage.cluster.masters()
    return former


def test_a_former_master_stays_held_if_the_masters_have_registered_again_between_two_passes():
    with start("") as stage:
        former = hold_master(stage)
        stage.run(2 * MINUTE)
        stage.cluster.delete_node(former.node_name)
        register_again(stage.cluster, *stage.cluster.masters())
        stage.run(10 * MINUTE)
        assert former.id in stage.cluster.hosts


def test_a_former_master_without_a_node_can_be_released_although_other_nodes_were_lost_earlier():
    with start("") as stage:
        former = hold_master(stage)
        stage.happen([Breaks(0, one, StepKind.RESTART_SERVICES, Part.KUBELET) for one in range(3)])
        for master in stage.cluster.masters():
            stage.cluster.delete_node(master.node_name)
        stage.run(30 * MINUTE)
        stage.judge.deleted_nodes.add(former.node_name)
        stage.cluster.delete_node(former.node_name)
        stage.run(10 * MINUTE)
        assert_goes_once_released(stage, former)


def test_a_former_master_stays_held_if_its_node_disappears_with_those_of_the_masters():
    with start("") as stage:
        former = hold_master(stage)
        stage.happen([Breaks(0, one, StepKind.RESTART_SERVICES, Part.KUBELET) for one in range(3)])
        for name in list(stage.cluster.nodes):
            stage.cluster.delete_node(name)
        stage.run(10 * MINUTE)
        assert (former.id in stage.cluster.hosts, len(stage.sound())) == (True, 3)
        assert "`wdrip release " in repr(stage.loop.stalls.alerts.open)


def test_the_circuit_breaker_protects_stopped_workers_that_have_lost_their_nodes():
    with WorkloadStage(1, 3) as stage:
        stage.loop.turn()
        before = set(stage.cluster.hosts)
        lose_nodes(stage, 1, 2, 3)
        stage.run(2 * MINUTE)
        stage.cluster.in_stock = False
        stage.happen([Stops(0, one) for one in (1, 2, 3)])
        stage.run(20 * MINUTE)
        assert stage.cluster.hosts.keys() == before


@pytest.mark.parametrize("size", [1, 3])
def test_a_held_worker_keeps_its_data_if_its_node_disappears_with_another(size):
    with start(POOL, size) as stage:
        stage.happen([Breaks(0, 1, StepKind.DELETE_MACHINE, Part.KUBELET)])
        stage.run(90 * MINUTE, until=lambda: stage.loop.memory.held and len(stage.sound(POOL)) == size)
        (held,) = stage.loop.memory.held
        stage.happen(
            [Breaks(0, 2, StepKind.RESTART_SERVICES, Part.KUBELET), NodeDeleted(0, 1), NodeDeleted(0, 2)]
        )
        stage.run(10 * MINUTE)
        assert (stage.loop.memory.held, len(stage.sound(POOL))) == ((held,), size)


def test_a_lost_node_is_still_no_consent_after_ecs_has_omitted_its_machine(monkeypatch):
    with start(POOL) as stage:
        lose_nodes(stage, 1)
        recover(stage, monkeypatch, Forget.MASTERS)
        stage.run(10 * MINUTE)
        (held,) = stage.loop.memory.held
        for source in (Source.TAGS, Source.IDS):
            stage.cluster.lie(source, Lie.LOSES, 3)
        stage.loop.turn()
        assert stage.loop.memory.machines[held].seen < max(
            one.seen for one in stage.loop.memory.machines.values()
        )
        for source in (Source.TAGS, Source.IDS):
            stage.cluster.tell_truth(source)
        stage.run(10 * MINUTE)
        assert stage.loop.memory.held == (held,)


def test_a_worker_whose_node_was_lost_in_a_recovery_is_restarted_before_it_is_replaced(monkeypatch):
    with start(POOL) as stage:
        workers = stage.sound(POOL)
        stage.happen([Breaks(0, 1, StepKind.RESTART_SERVICES, Part.KUBELET), NodeDeleted(0, 1)])
        recover(stage, monkeypatch, Forget.MASTERS)
        stage.run(10 * MINUTE)
        assert stage.sound(POOL) == stage.cluster.workers(POOL) == workers


@pytest.mark.parametrize(("masters", "workers", "pool"), [(3, 1, POOL), (1, 1, POOL), (1, 3, "")])
def test_the_only_machine_of_its_group_keeps_its_data_if_all_nodes_disappear(masters, workers, pool):
    with WorkloadStage(
        masters, workers, workloads=(Workload("db", pool, 1, storage=Storage.LOCAL),)
    ) as stage:
        stage.loop.turn()
        before, machines = stage.sound(pool), range(masters + workers)
        stage.happen([Breaks(0, one, StepKind.RESTART_SERVICES, Part.KUBELET) for one in machines])
        stage.happen([NodeDeleted(0, one) for one in machines])
        stage.run(15 * MINUTE)
        assert stage.sound(pool) == before


@pytest.mark.parametrize("omitted", [4, 5])
def test_a_node_that_disappears_while_ecs_omits_its_machine_is_no_consent(omitted):
    with start(POOL) as stage:
        before = set(stage.cluster.hosts)
        stage.happen([Breaks(0, one, StepKind.RESTART_SERVICES, Part.KUBELET) for one in (1, 2, 3)])
        for source in (Source.TAGS, Source.IDS):
            stage.cluster.lie(source, Lie.LOSES, omitted)
        for host in stage.cluster.workers(POOL):
            stage.cluster.delete_node(host.node_name)
        stage.run(2 * MINUTE)
        for source in (Source.TAGS, Source.IDS):
            stage.cluster.tell_truth(source)
        stage.run(10 * MINUTE)
        assert before <= stage.cluster.hosts.keys()


@pytest.mark.parametrize("has_volumes", [True, False])
def test_a_broken_worker_that_is_newer_than_the_backup_is_held_if_the_cluster_has_local_volumes(
    monkeypatch, has_volumes
):
    with start(POOL) if has_volumes else WorkloadStage(1, 3) as stage:
        stage.loop.turn()
        broken = stage.cluster.workers(POOL)[0]
        lose_nodes(stage, 1)
        # Only now, or the pod would get a new volume on that Node.
        if has_volumes:
            lose_volume(stage, broken)
        recover(stage, monkeypatch, Forget.MASTERS)
        stage.run(10 * MINUTE)
        assert (broken.id in stage.cluster.hosts, len(stage.sound(POOL))) == (has_volumes, 3)
        empty = {host.id for host in stage.sound(POOL) if not stage.cluster.data_on(host.node_name)}
        stage.happen([EditsPool(0)])
        stage.run(20 * MINUTE, until=lambda: empty.isdisjoint(stage.cluster.hosts))
        assert empty
        assert empty.isdisjoint(stage.cluster.hosts)


def test_a_user_can_delete_the_nodes_of_a_small_cluster_one_after_the_other():
    with WorkloadStage(1, 2) as stage:
        stage.loop.turn()
        deleted = {stage.cluster.masters()[0].id, stage.cluster.workers(POOL)[0].id}
        stage.happen([NodeDeleted(0, 0), NodeDeleted(120, 1)])
        stage.run(15 * MINUTE)
        assert deleted.isdisjoint(stage.cluster.hosts)


@pytest.mark.parametrize("lost", [(), (1, 2, 3)], ids=["one is stopped", "all have lost their Nodes"])
def test_a_worker_that_is_held_because_it_did_not_start_runs_again_when_stock_returns(lost):
    with start(POOL) as stage:
        workers = stage.cluster.workers(POOL)
        stage.cluster.in_stock = False
        stage.happen([*(Stops(0, one) for one in lost or (1,)), *(NodeDeleted(0, one) for one in lost)])
        stage.run(10 * MINUTE)
        assert workers[0].id in stage.loop.memory.held
        stage.cluster.in_stock = True
        stage.run(30 * MINUTE)
        assert (stage.sound(POOL), stage.loop.memory.held) == (workers, ())


def test_a_held_worker_that_a_user_stops_stays_stopped():
    with start(POOL) as stage:
        broken = stage.cluster.workers(POOL)[0]
        stage.happen([Breaks(0, 1, StepKind.DELETE_MACHINE, Part.KUBELET)])
        stage.run(60 * MINUTE, until=lambda: stage.loop.memory.held)
        stage.happen([Stops(0, 1)])
        stage.run(30 * MINUTE)
        assert (broken.status, stage.loop.memory.held) == ("Stopped", (broken.id,))


def test_a_pool_with_more_held_machines_than_replacements_says_how_to_release_one():
    with start(POOL, 5) as stage:
        for which in range(1, 5):
            stage.happen([Breaks(0, which, StepKind.DELETE_MACHINE, Part.KUBELET)])
            stage.run(90 * MINUTE, until=lambda count=which: len(stage.loop.memory.held) == count)
            stage.run(5 * MINUTE)
        stage.run(35 * MINUTE)
        assert "4 of 5 machines accept pods" in notifications(stage)[-1]
        assert f"kubectl annotate node {stage.cluster.workers(POOL)[3].node_name}" in notifications(stage)[-1]


@pytest.mark.parametrize("state", ["restarted", "held", "stopped"])
def test_a_broken_worker_keeps_its_data_if_etcd_loses_its_node_and_its_volume(state):
    with start(POOL) as stage:
        host, other, _ = stage.cluster.workers(POOL)
        if state == "restarted":
            stage.happen([Breaks(0, 1, StepKind.RESTART_SERVICES, Part.KUBELET)])
            stage.run(10 * MINUTE)
        else:
            hold(stage, stopped=state == "stopped")
        remedies = {1: StepKind.DELETE_MACHINE, 2: StepKind.RESTART_SERVICES}
        stage.happen([Breaks(0, which, remedy, Part.KUBELET) for which, remedy in remedies.items()])
        stage.cluster.delete_node(host.node_name)
        stage.cluster.delete_node(other.node_name)
        lose_volume(stage, host)
        stage.run(10 * MINUTE)
        assert host.id in stage.cluster.hosts


@pytest.mark.parametrize("has_node", [True, False])
def test_a_worker_stays_held_after_a_recovery_to_before_its_volume(monkeypatch, has_node):
    with start(POOL, 1) as stage:
        host = hold(stage)
        if not has_node:
            stage.cluster.delete_node(host.node_name)
        del stage.cluster.workloads["db"]
        lose_volume(stage, host)
        recover(stage, monkeypatch, Forget.MASTERS)
        stage.run(10 * MINUTE)
        (notice,) = stage.loop.memory.actions_needed
        assert (notice.reason, notice.subject) == ("MachineHeld", host.id)
        assert ("kubectl annotate node" in notice.message) == has_node
        if has_node:
            stage.happen([Consents(0, 1, None)])
            stage.run(10 * MINUTE)
            assert host.id not in stage.cluster.hosts


def test_deleting_a_restored_volume_is_no_consent_to_lose_newer_ones(monkeypatch):
    with start(POOL) as stage:
        host = hold(stage)
        recover(stage, monkeypatch, Forget.MASTERS)
        lose_volume(stage, host)
        stage.run(10 * MINUTE)
        assert stage.loop.memory.held == (host.id,)
        stage.happen([Consents(0, 1, None)])
        stage.run(10 * MINUTE)
        assert host.id not in stage.cluster.hosts


def test_the_start_of_a_held_worker_is_still_retried_after_a_recovery(monkeypatch):
    with start(POOL) as stage:
        host = hold(stage, stopped=True)
        recover(stage, monkeypatch, Forget.MASTERS)
        stage.cluster.in_stock = True
        stage.run(20 * MINUTE)
        assert host in stage.sound(POOL)


@pytest.mark.parametrize("hangs", [True, False])
def test_a_worker_whose_node_was_lost_is_rebooted_before_it_is_held(monkeypatch, hangs):
    with start(POOL) as stage:
        stage.happen([Breaks(0, 1, StepKind.REBOOT, Part.KUBELET), NodeDeleted(0, 1)])
        stage.cluster.workers(POOL)[0].hung = hangs
        recover(stage, monkeypatch, Forget.MASTERS)
        stage.run(15 * MINUTE)
        assert (len(stage.cluster.serving("db")), stage.cluster.bought) == (3, [])


def test_two_missing_nodes_are_no_consent_while_ecs_omits_the_machine_of_one():
    with start(POOL) as stage:
        before = set(stage.cluster.hosts)
        stage.happen([Breaks(0, one, StepKind.RESTART_SERVICES, Part.KUBELET) for one in (1, 2)])
        for source in (Source.TAGS, Source.IDS):
            stage.cluster.lie(source, Lie.LOSES, 3)
        for host in stage.cluster.workers(POOL)[:2]:
            stage.cluster.delete_node(host.node_name)
        stage.run(2 * MINUTE)
        assert before <= stage.cluster.hosts.keys()


def test_a_stopped_machine_that_is_held_without_a_node_does_not_undo_a_later_deletion(monkeypatch):
    with start(POOL, 1) as stage:
        lose_nodes(stage, 1)
        recover(stage, monkeypatch, Forget.MASTERS)
        stage.run(10 * MINUTE)
        stage.happen([Stops(0, 1)])
        stage.run(60 * MINUTE)
        deleted = stage.cluster.workers(POOL)[1]
        stage.happen([DeletesNode(0, 2)])
        stage.run(20 * MINUTE)
        assert deleted.id not in stage.cluster.hosts


@pytest.mark.parametrize("pool", ["", POOL], ids=["masters", "pool"])
def test_deleting_the_nodes_of_broken_machines_without_data_replaces_them_although_another_has_data(pool):
    database = Workload("db", POOL, 1, storage=Storage.LOCAL)
    with WorkloadStage(*((1, 3) if pool else (3, 1)), workloads=(database,)) as stage:
        stage.loop.turn()
        hosts = [*stage.cluster.masters(), *stage.cluster.workers(POOL)]
        empty = [host for host in stage.sound(pool) if not stage.cluster.data_on(host.node_name)][-2:]
        stage.happen([Breaks(0, hosts.index(host), StepKind.DELETE_MACHINE, Part.KUBELET) for host in empty])
        stage.run(15 * MINUTE)
        stage.happen([DeletesNode(0, hosts.index(host)) for host in empty])
        ids = {host.id for host in empty}
        stage.run(45 * MINUTE, until=lambda: ids.isdisjoint(stage.cluster.hosts))
        assert ids.isdisjoint(stage.cluster.hosts)


def test_a_worker_that_was_broken_without_data_is_not_held_although_the_backup_lacks_its_node(monkeypatch):
    with WorkloadStage(1, 3, workloads=(Workload("db", POOL, 1, storage=Storage.LOCAL),)) as stage:
        stage.loop.turn()
        hosts = [*stage.cluster.masters(), *stage.cluster.workers(POOL)]
        host = next(one for one in stage.sound(POOL) if not stage.cluster.data_on(one.node_name))
        stage.happen([Breaks(0, hosts.index(host), StepKind.DELETE_MACHINE, Part.KUBELET)])
        stage.run(15 * MINUTE, until=lambda: stage.loop.memory.machine(host.id).empty)
        stage.cluster.delete_node(host.node_name)
        recover(stage, monkeypatch, Forget.MASTERS)
        stage.run(60 * MINUTE, until=lambda: host.id not in stage.cluster.hosts)
        assert host.id not in stage.cluster.hosts


def test_a_hold_for_a_subscription_ends_with_it_after_a_recovery(monkeypatch):
    with WorkloadStage(1, 3) as stage:
        stage.loop.turn()
        stage.cluster.workers(POOL)[0].subscribed_until = stage.cluster.now() + 30 * 24 * 60 * MINUTE
        host = hold(stage)
        recover(stage, monkeypatch, Forget.MASTERS)
        host.subscribed_until = None
        stage.run(15 * MINUTE)
        assert host.id not in stage.cluster.hosts


@pytest.mark.parametrize("seconds_ahead", [0, -400, 8 * 3600])
@pytest.mark.parametrize("is_repaired", [False, True])
def test_a_restored_ready_condition_ends_a_hold_only_if_the_kubelet_runs(
    monkeypatch, is_repaired, seconds_ahead
):
    with start(POOL, 1) as stage:
        stage.happen([ClockWrong(0, 1, seconds_ahead)])
        stage.run(2 * MINUTE)
        host = hold(stage)
        stage.run(5 * MINUTE)
        del stage.cluster.workloads["db"]
        lose_volume(stage, host)
        stage.cluster.nodes[host.node_name].report(Health.HEALTHY, stage.cluster.now())
        stage.cluster.heard[host.node_name] = stage.cluster.now()
        if is_repaired:
            host.fault = None
        recover(stage, monkeypatch, Forget.MASTERS)
        stage.run(15 * MINUTE)
        with_lost_volumes = tuple(stage.loop.memory.select(lambda known: known.lost_volumes))
        assert with_lost_volumes == stage.loop.memory.held == (() if is_repaired else (host.id,))


def test_a_worker_whose_node_was_lost_is_not_rebooted_while_the_circuit_breaker_is_tripped(monkeypatch):
    with start(POOL) as stage:
        stage.happen([Breaks(0, one, StepKind.DELETE_MACHINE, Part.KUBELET) for one in (2, 3)])
        lose_nodes(stage, 1)
        recover(stage, monkeypatch, Forget.MASTERS)
        stage.run(10 * MINUTE)
        assert StepKind.REBOOT not in {attempt.step for attempt in stage.loop.memory.attempts}


def test_a_held_worker_whose_clock_was_ahead_stays_held_after_an_outage():
    with start(POOL, 1) as stage:
        stage.happen([ClockWrong(0, 1, 8 * 3600)])
        stage.loop.turn()
        hold(stage)
        stage.run(5 * MINUTE)
        before = set(stage.cluster.hosts)
        stage.cluster.api_up = False
        stage.loop.turn()
        stage.cluster.api_up = True
        stage.run(20 * MINUTE)
        assert stage.cluster.hosts.keys() == before


def test_a_worker_whose_kubelet_keeps_restarting_stays_held_although_its_node_is_ready(monkeypatch):
    with start(POOL, 1) as stage:
        host = hold(stage)
        read = observation._with_kubelet_state

        def read_as_crashing(node, *events):
            return read(node, *events).model_copy(update={"crashing": node.name == host.node_name})

        monkeypatch.setattr(observation, "_with_kubelet_state", read_as_crashing)
        host.fault = None
        stage.run(10 * MINUTE)
        assert stage.loop.memory.held == (host.id,)


def test_a_machine_stays_held_if_its_lost_node_registers_again_but_is_not_ready(monkeypatch):
    with start(POOL) as stage:
        host = stage.cluster.workers(POOL)[0]
        node = deepcopy(stage.cluster.nodes[host.node_name])
        lose_nodes(stage, 1)
        lose_volume(stage, host)
        recover(stage, monkeypatch, Forget.MASTERS)
        stage.run(15 * MINUTE)
        assert stage.loop.memory.held == (host.id,)

        node.report(Health.UNHEALTHY, stage.cluster.now())
        stage.cluster.nodes[host.node_name] = node
        stage.run(15 * MINUTE)
        assert stage.loop.memory.held == (host.id,)


def test_a_recovery_to_before_its_volume_does_not_cost_a_broken_worker_its_disk(monkeypatch):
    with start(POOL) as stage:
        host = stage.cluster.workers(POOL)[0]
        stage.happen([Breaks(0, 1, StepKind.REPLACE_SYSTEM_DISK, Part.KUBELET)])
        stage.run(3 * MINUTE)
        assert not stage.loop.memory.held
        del stage.cluster.workloads["db"]
        lose_volume(stage, host)
        recover(stage, monkeypatch, Forget.MASTERS)
        stage.run(45 * MINUTE)
        assert stage.loop.memory.held == (host.id,)


@pytest.mark.parametrize("has_other_volumes", [True, False])
def test_a_worker_that_broke_during_an_outage_is_held_if_its_volume_is_newer_than_the_backup(
    monkeypatch, has_other_volumes
):
    with start(POOL) as stage:
        stage.run(15 * MINUTE)
        hosts = stage.cluster.workers(POOL)
        del stage.cluster.workloads["db"]
        for host in hosts[:1] if has_other_volumes else hosts:
            lose_volume(stage, host)
        Breaks(0, 1, StepKind.REPLACE_SYSTEM_DISK, Part.KUBELET).happen(stage)
        stage.pass_time(300)
        recover(stage, monkeypatch, Forget.MASTERS)
        stage.run(45 * MINUTE)
        assert stage.loop.memory.held == (hosts[0].id,)
        assert len(stage.sound(POOL)) == 3


def test_a_worker_that_broke_during_an_outage_stays_held_when_the_other_local_volumes_go(monkeypatch):
    with start(POOL) as stage:
        stage.run(15 * MINUTE)
        broken, *others = stage.cluster.workers(POOL)
        del stage.cluster.workloads["db"]
        lose_volume(stage, broken)
        Breaks(0, 1, StepKind.REPLACE_SYSTEM_DISK, Part.KUBELET).happen(stage)
        stage.pass_time(300)
        recover(stage, monkeypatch, Forget.MASTERS)
        stage.run(45 * MINUTE)
        for host in others:
            lose_volume(stage, host)
        stage.run(15 * MINUTE)
        assert stage.loop.memory.held == (broken.id,)


@pytest.mark.parametrize("was_deleted_by_a_user", [True, False])
def test_a_worker_that_breaks_after_a_recovery_is_wiped_only_if_its_volume_was_deleted_before(
    monkeypatch, was_deleted_by_a_user
):
    with start(POOL) as stage:
        stage.run(15 * MINUTE)
        del stage.cluster.workloads["db"]
        host = stage.cluster.workers(POOL)[0]
        lose_volume(stage, host)
        if was_deleted_by_a_user:
            stage.run(65 * MINUTE)
        recover(stage, monkeypatch, Forget.MASTERS)
        stage.happen([Breaks(60, 1, StepKind.REPLACE_SYSTEM_DISK, Part.KUBELET)])
        stage.run(45 * MINUTE)
        assert (stage.loop.memory.held, host.works) == (
            ((), True) if was_deleted_by_a_user else ((host.id,), False)
        )
