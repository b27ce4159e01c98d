"""The shortest histories in which data or a workload is at risk.

`WorkloadStage.run` also checks the rules of `WorkloadJudge` all along.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from datetime import timedelta

import pytest

from activities.pools import steps as pool_steps
from tests.world.adversarial.history import POOL, Breaks, Masters, Part, PoolDeleted, Released, Stops, Workers
from tests.world.adversarial.neighbours.history import ListFails, Refuses
from tests.world.adversarial.neighbours.pods import Need, Storage, Workload
from tests.world.adversarial.neighbours.refusals import Write
from tests.world.adversarial.rules import RuleBroken
from tests.world.adversarial.workloads.history import (
    EXCLUDED,
    Consents,
    DeletesNode,
    Deploys,
    EditsPool,
    MisEdits,
    Mistake,
    ProbeFails,
    Releases,
    Scales,
    SetsDrain,
    SoldOut,
    WorkerDies,
    WorkloadStage,
)
from tests.world.adversarial.workloads.rules import CONSENT, HELD_AFTER
from tests.world.machines import ZONES
from wdrip.models.reconcile.step_kind import StepKind

HOUR, MINUTE = timedelta(hours=1), timedelta(minutes=1)
LOCAL = [storage for storage in Storage if storage is not Storage.ZONAL]
DATABASE = Workload("db", POOL, 1, storage=Storage.LOCAL)
"""It runs on the first worker node."""


@pytest.fixture
def start() -> Iterator[Callable[..., WorkloadStage]]:
    """Takes the number of worker nodes, and the workloads."""
    with ExitStack() as stages:
        yield lambda workers, *workloads, masters=1: stages.enter_context(
            WorkloadStage(masters, workers, workloads=workloads)
        )


def kubelet_breaks(after: int, which: int) -> Breaks:
    """Return a fault that only a new system disk repairs."""
    return Breaks(after, which, StepKind.REPLACE_SYSTEM_DISK, Part.KUBELET)


def finish(stage: WorkloadStage) -> None:
    stage.loop.turn()
    stage.run(2 * HOUR, until=lambda: not stage.unfinished())
    assert not stage.unfinished(), "\n".join([*stage.judge.log, repr(stage.loop.decision)])


@pytest.mark.parametrize("storage", LOCAL, ids=repr)
def test_a_rollout_replaces_the_machine_with_data_only_after_consent(start, storage) -> None:
    stage = start(2, Workload("db", POOL, 1, storage=storage))
    held = stage.cluster.workers(POOL)[0]
    stage.happen([EditsPool(0)])
    stage.run(20 * MINUTE)
    assert stage.outdated() == [held]
    assert stage.cluster.serving("db")
    assert "data-db-0" in stage.shown()
    assert CONSENT in stage.shown()

    stage.happen([Consents(0, 1)])
    finish(stage)


@pytest.mark.parametrize("storage", LOCAL, ids=repr)
def test_a_broken_machine_with_data_is_held_beside_its_replacement(start, storage) -> None:
    stage = start(1, Workload("db", POOL, 1, storage=storage))
    stage.happen([kubelet_breaks(0, 1)])
    stage.run(HELD_AFTER)
    assert (len(stage.sound(POOL)), len(stage.cluster.workers(POOL))) == (1, 2)

    stage.happen([Consents(0, 1)])
    finish(stage)


def test_a_broken_master_with_data_is_replaced_and_its_machine_stays(start) -> None:
    stage = start(0, Workload("metrics", "", 1, storage=Storage.LOCAL), masters=3)
    held = stage.cluster.masters()[0]
    stage.happen([kubelet_breaks(0, 0)])
    stage.run(HELD_AFTER)
    assert len(stage.sound()) == len(stage.cluster.members) == 3
    assert held.id in stage.cluster.hosts
    assert held.id not in stage.cluster.backends


@pytest.mark.parametrize("cause", [EditsPool(0), kubelet_breaks(0, 1)], ids=["rollout", "healing"])
def test_no_disk_is_destroyed_while_the_volumes_cannot_be_read(start, cause) -> None:
    stage = start(1, DATABASE)
    stage.happen([ListFails(0, "persistentvolumes"), cause])
    stage.run(30 * MINUTE)
    assert "cannot list the volumes" in stage.shown()


@pytest.mark.parametrize("step", [StepKind.SHRINK_POOL, StepKind.REPLACE_SYSTEM_DISK])
def test_a_step_notices_that_consent_was_withdrawn_after_its_decision(start, monkeypatch, step) -> None:
    stage = start(1, DATABASE)
    node = stage.cluster.nodes[stage.cluster.workers(POOL)[0].node_name]
    monkeypatch.setattr(
        stage.judge, "begin", lambda act: act.step is step and node.annotations.pop(CONSENT, "")
    )
    stage.happen([Consents(0, 1), EditsPool(0) if step is StepKind.SHRINK_POOL else kubelet_breaks(0, 1)])
    stage.run(30 * MINUTE)
    assert CONSENT not in node.annotations
    assert stage.cluster.data_on(node.name)


@pytest.mark.parametrize("storage", LOCAL, ids=repr)
@pytest.mark.parametrize("removal", [DeletesNode(60, 1), Workers(60, 1), PoolDeleted(60)], ids=repr)
def test_a_requested_removal_waits_for_consent(start, removal, storage) -> None:
    stage = start(2, Workload("db", POOL, 2, storage=storage))
    with_data = {host.id for host in stage.cluster.workers(POOL)}
    stage.happen([removal])
    stage.run(HOUR)
    assert with_data <= stage.cluster.hosts.keys()
    assert {action.reason for action in stage.loop.memory.actions_needed} == {"MachineHeld"}
    if isinstance(removal, DeletesNode):
        assert (len(stage.sound(POOL)), len(stage.cluster.bought)) == (2, 1)
    else:
        assert len(stage.cluster.serving("db")) == 2

    stage.happen([Releases(0)])
    finish(stage)


def test_a_machine_whose_node_was_deleted_says_how_its_data_comes_back(start) -> None:
    stage = start(3, Workload("db", POOL, 2, storage=Storage.LOCAL))
    held = stage.cluster.workers(POOL)[0]
    stage.happen([DeletesNode(60, 1)])
    stage.run(HOUR)
    (action,) = stage.loop.memory.actions_needed
    assert "to get its Node back, restart its kubelet" in action.message
    assert len(stage.cluster.serving("db")) == 1

    stage.judge.deleted_nodes.clear()
    stage.cluster.add_node(held.id)
    stage.run(HOUR)
    assert (len(stage.cluster.serving("db")), stage.loop.memory.held) == (2, ())
    assert held in stage.cluster.workers(POOL) and len(stage.cluster.workers(POOL)) == 3


def test_only_the_user_brings_back_a_node_that_the_user_has_deleted(start) -> None:
    start(3, Workload("db", POOL, 2, storage=Storage.LOCAL)).play([DeletesNode(400, 1)])


@pytest.mark.parametrize("removal", [DeletesNode(60, 0), Masters(60, 1)], ids=repr)
def test_a_requested_removal_of_a_master_waits_for_consent(start, removal) -> None:
    stage = start(0, Workload("metrics", "", 2, storage=Storage.LOCAL), masters=3)
    stage.happen([removal])
    stage.run(HOUR)
    assert len(stage.sound()) == len(stage.cluster.members) == 3
    assert {action.reason for action in stage.loop.memory.actions_needed} == {"MachineHeld"}

    stage.happen([Releases(0)])
    finish(stage)


@pytest.mark.parametrize("removal", [DeletesNode(0, 1), Workers(0, 0), PoolDeleted(0)], ids=repr)
def test_the_judge_objects_if_a_request_is_taken_for_consent(start, monkeypatch, removal) -> None:
    stage = start(1, DATABASE)
    monkeypatch.setattr("wdrip.planning.workloads.consent.has_consent", lambda *_: True)
    with pytest.raises(RuleBroken, match="data is lost"):
        stage.play([removal])


@pytest.mark.parametrize(
    ("workload", "reason"),
    [
        (Workload("web", POOL, 2, needs=Need.CACHED_IMAGE), "ImagePullBackOff"),
        (Workload("web", POOL, 2, needs=Need.DEVICE), "example.com/device"),
        (Workload("web", POOL, 2, millicores=3000), "cpu"),
    ],
    ids=["image", "device", "cpu"],
)
def test_a_workload_that_cannot_run_on_new_machines_keeps_a_replica(start, workload, reason) -> None:
    stage = start(2, workload)
    stage.happen([EditsPool(0, cpu=2)])
    stage.run(30 * MINUTE)
    assert stage.cluster.serving("web")
    assert reason in stage.shown()


@pytest.mark.parametrize(("workers", "surge", "unavailable"), [(1, 1, 0), (2, 2, 0), (2, 0, 2), (2, 1, 1)])
def test_a_rollout_waits_for_replicas_that_start_slowly(start, workers, surge, unavailable) -> None:
    stage = start(workers, Workload("web", POOL, 2, startup_seconds=200))
    stage.happen([EditsPool(0, surge, unavailable)])
    finish(stage)


@pytest.mark.parametrize("writes", [1, 3, 5, 7])
def test_a_rollout_waits_for_replicas_whenever_its_worker_dies(start, writes) -> None:
    stage = start(2, Workload("web", POOL, 2, startup_seconds=200))
    stage.happen([WorkerDies(0, writes), EditsPool(0)])
    finish(stage)
    assert stage.loop.bucket.workers == 1


@pytest.mark.parametrize(
    ("startup", "timeout", "mishaps"), [(200, 600, [WorkerDies(150, 6)]), (800, 900, [])]
)
def test_starting_replicas_use_up_no_tries_of_a_rollout(start, startup, timeout, mishaps) -> None:
    stage = start(2, Workload("web", POOL, 3, startup_seconds=startup))
    stage.patch_pool({"drain": {"workloadTimeoutSeconds": timeout}})
    stage.happen([EditsPool(400, 0, "100%"), Released(5, 1), *mishaps])
    finish(stage)


def test_a_forced_drain_keeps_a_replica_that_has_become_the_last(start) -> None:
    stage = start(2, Workload("web", POOL, 2, max_unavailable=0))
    stage.patch_pool({"drain": {"onTimeout": "Delete", "timeoutSeconds": 300}})
    stage.happen([EditsPool(0, surge=0, unavailable=1), ProbeFails(100, 1, lasts=600)])
    assert len(stage.outdated()) == 2


def test_the_machine_of_a_cloud_disk_stays_while_its_zone_is_sold_out(start) -> None:
    stage = start(2, Workload("db", POOL, 1, storage=Storage.ZONAL))
    stage.happen([SoldOut(0, 0), EditsPool(0)])
    stage.run(30 * MINUTE)
    assert stage.cluster.serving("db")


def test_the_autoscaler_removes_only_the_idle_machine_without_data(start) -> None:
    stage = start(3, Workload("db", POOL, 2, storage=Storage.LOCAL_CSI))
    with_data = stage.cluster.workers(POOL)[:2]
    stage.happen([Scales(0, "db", 0)])
    stage.patch_pool({"autoscaling": {"min": 1, "max": 3}})
    stage.run(HOUR)
    assert stage.cluster.workers(POOL) == with_data


@pytest.mark.parametrize(
    ("workload", "setting", "rule"),
    [
        (DATABASE, SetsDrain(0, "deleteLocalVolumes", True), "data is lost"),
        (Workload("web", POOL, 2), SetsDrain(0, "workloadTimeoutSeconds", 0), "a workload is down"),
    ],
    ids=["data", "replicas"],
)
def test_the_judge_objects_if_a_protection_is_off_without_its_knowledge(
    start, monkeypatch, workload, setting, rule
) -> None:
    stage = start(1, workload)
    monkeypatch.setattr(stage.judge, "_drain_policy", lambda _host: {})
    stage.happen([setting])
    with pytest.raises(RuleBroken, match=rule):
        stage.play([EditsPool(0, surge=0, unavailable=1)])


def test_an_edit_of_the_drain_policy_restarts_a_stopped_rollout_once(start) -> None:
    stage = start(2, Workload("large", POOL, 2, millicores=2500))
    old = {host.id for host in stage.cluster.workers(POOL)}
    edit = SetsDrain(0, "ignoreBudgets", ["default/web"])
    # Each attempt launches one surge machine for each old one. Repeating the edit changes nothing.
    for event, bought in ((EditsPool(0, cpu=2), 2), (edit, 4), (edit, 4)):
        stage.happen([event])
        stage.run(2 * HOUR)
        assert len(stage.cluster.bought) == bought
        assert {host.id for host in stage.cluster.workers(POOL)} == old
        assert len(stage.cluster.serving("large")) == 2


@pytest.mark.long
@pytest.mark.parametrize("broken", [2, 3])
@pytest.mark.parametrize("remedy", [StepKind.REPLACE_SYSTEM_DISK, StepKind.DELETE_MACHINE])
def test_masters_whose_kubelets_fail_together_are_replaced_by_following_the_advice(
    start, broken, remedy
) -> None:
    stage = start(1, Workload("metrics", "", 2, storage=Storage.LOCAL), Workload("web", POOL, 2), masters=3)
    stage.play([Breaks(0, which, remedy, Part.KUBELET) for which in range(broken)])


def test_machines_that_are_left_to_users_excuse_only_their_own_pods(start, monkeypatch) -> None:
    stage = start(3, Workload("db", POOL, 3, storage=Storage.ZONAL), Workload("web", POOL, 3))
    stage.happen([kubelet_breaks(0, 1), kubelet_breaks(0, 2)])
    stage.require_pods(10 * MINUTE)
    assert stage.down() == "db runs 1 of 3 pods"

    stage.cluster.serving("web")[0].ready = False
    monkeypatch.setattr(stage.cluster, "_run_pods", lambda _kubelets: None)
    with pytest.raises(RuleBroken, match="web runs 2 of 3 pods"):
        stage.require_pods(MINUTE)


def test_the_last_of_several_broken_machines_excuses_no_pod(start) -> None:
    stage = start(2, Workload("db", POOL, 2, storage=Storage.ZONAL))
    stage.happen([kubelet_breaks(0, 1), kubelet_breaks(0, 2)])
    stage.run(MINUTE)
    stage.cluster.workers(POOL)[0].fault = None
    with pytest.raises(RuleBroken, match="db runs 1 of 2 pods"):
        stage.require_pods(MINUTE)


@pytest.mark.long
def test_a_held_surge_machine_does_not_hide_that_the_rollout_has_stopped(start) -> None:
    web = Workload("web", POOL, 2, startup_seconds=200, needs=Need.CACHED_IMAGE)
    stage = start(4, web, Workload("db", POOL, 3, storage=Storage.LOCAL_CSI, startup_seconds=200))
    queue = Workload("queue", POOL, 3, storage=Storage.ZONAL, max_unavailable=0)
    stage.happen([EditsPool(5, 1, 1, cpu=2), Deploys(150, queue), ListFails(1500, "persistentvolumeclaims")])
    stage.run(HOUR)
    reasons = {action.reason for action in stage.loop.memory.actions_needed}
    assert (len(stage.cluster.workers(POOL)), {"MachineHeld", "Stalled"} - reasons) == (5, set())


def test_a_blocked_scale_down_does_not_take_the_last_machine_in_a_disks_zone_instead():
    large = Workload("large", POOL, 2, millicores=2500, max_unavailable=0)
    database = Workload("db", POOL, 3, storage=Storage.ZONAL)
    with WorkloadStage(1, 3, workloads=(large, database)) as stage:
        stage.play([Workers(400, 1)])
        assert not [line for line in stage.loop.judge.log if "evicts db" in line]


@pytest.mark.parametrize(("size", "launches"), [(2, 1), (1, 0)])
@pytest.mark.long
def test_a_blocked_scale_down_replaces_the_lost_machine_in_a_disks_zone_if_it_can_stay(start, size, launches):
    web = Workload("web", POOL, 3, max_unavailable=0)
    stage = start(4, web, Workload("db", POOL, 3, storage=Storage.ZONAL, max_unavailable=0))
    stage.happen([Workers(5, size), Released(400, 2)])

    stage.run(HOUR)

    assert (len(stage.cluster.bought), len(stage.cluster.pending_pods())) == (launches, 1 - launches)
    stage.play(())


def test_a_rollout_stops_if_a_user_makes_the_replacement_too_small_during_the_drain():
    with WorkloadStage(1, 2, workloads=(Workload("large", POOL, 2, millicores=2500),)) as stage:
        stage.happen([EditsPool(0, surge=0, unavailable=1), EditsPool(5, surge=1, unavailable=1, cpu=2)])
        stage.run(timedelta(hours=1))
        assert stage.loop.decision.reason_code == "RolloutStopped"
        assert (stage.has_lost_room, len(stage.outdated()), stage._count_waiting()) == (True, 1, 1)


def test_a_rollout_replaces_a_surge_machine_that_a_scale_down_has_left_in_another_zone():
    database = Workload("db", POOL, 2, storage=Storage.ZONAL, max_unavailable=0, startup_seconds=20)
    with WorkloadStage(1, 2, workloads=(database,)) as stage:
        stage.play([EditsPool(100, surge="100%", cpu=2), Workers(100, 1)])
        assert (stage.outdated(), len(stage.cluster.serving("db"))) == ([], 1)


def test_a_rollout_stops_at_two_replicas_with_local_volumes_on_one_machine_and_names_their_budget():
    database = Workload("db", POOL, 3, storage=Storage.LOCAL_CSI, max_unavailable=1)
    with WorkloadStage(1, 3, workloads=(database,)) as stage:
        stage.happen([EditsPool(1500, surge=0, unavailable="100%"), SetsDrain(0, "deleteLocalVolumes", True)])
        stage.run(timedelta(hours=3))
        assert "PodDisruptionBudget default/db allows no eviction" in stage.loop.decision.message
        assert (len(stage.outdated()), len(stage.cluster.serving("db"))) == (1, 3)
        stage.play(())


def test_a_rollout_that_cannot_give_back_the_surge_machine_of_an_earlier_spec_is_a_stall(start):
    stage = start(4, Workload("web", POOL, 3, max_unavailable=1, startup_seconds=20))
    stage.happen([EditsPool(100), ListFails(100, "persistentvolumes"), EditsPool(400, surge=2)])
    stage.run(HOUR)
    stalls = [action.message for action in stage.loop.memory.actions_needed if action.reason == "Stalled"]
    assert len(stalls) == 1
    assert "the rollout of pool a waits until volumes can be read" in stalls[0]
    stage.play(())


def test_a_drain_spares_a_replica_that_becomes_the_last_ready_one_while_load_balancers_are_updated(start):
    web = Workload("web", POOL, 2, max_unavailable=1)
    stage = start(3, web, Workload("large", POOL, 3, millicores=2500, startup_seconds=200))
    backends = []

    def note_backends():
        nodes = (stage.cluster.nodes[pod.node] for pod in stage.cluster.serving("large"))
        backends.extend(node.name for node in nodes if EXCLUDED not in node.labels)

    stage.later(3450, note_backends)
    stage.happen([EditsPool(3000, surge=0, unavailable="100%"), ProbeFails(20, 4, 1500)])
    assert len(backends) == 1


def test_a_lower_size_removes_a_broken_machine_that_a_circuit_breaker_keeps_only_after_consent(start):
    stage = start(2, Workload("db", POOL, 3, storage=Storage.LOCAL))
    before = set(stage.cluster.hosts)
    stage.happen([kubelet_breaks(20, 2), kubelet_breaks(60, 1), Workers(3000, 1)])
    stage.run(20 * MINUTE)
    assert before <= stage.cluster.hosts.keys()
    stage.happen([Releases(0)])
    stage.run(20 * MINUTE)
    assert len(before - stage.cluster.hosts.keys()) == 1


def test_a_pool_gives_back_the_surge_machine_in_the_zone_of_a_disk_that_no_pod_uses(start):
    large = Workload("large", POOL, 3, millicores=2500, max_unavailable=0)
    stage = start(3, large, Workload("db", POOL, 3, storage=Storage.ZONAL, max_unavailable=1))
    stage.play([EditsPool(20, surge=2), Workers(3000, 1)])
    assert (len(stage.cluster.workers(POOL)), len(stage.cluster.serving("db"))) == (1, 1)


def test_the_repair_of_a_machine_is_progress_for_a_pool_whose_edit_is_refused(start):
    stage = start(4)
    stage.happen([kubelet_breaks(5, 2), EditsPool(5, surge=0, unavailable=1), MisEdits(5, Mistake.DECIMALS)])
    stage.run(33 * MINUTE)
    assert [action.reason for action in stage.loop.memory.actions_needed] == ["Refused"]
    stage.play(())


def test_a_drain_spares_a_replica_that_becomes_the_last_ready_one_while_its_eviction_is_refused(start):
    stage = start(2, Workload("web", POOL, 2))
    cluster = stage.cluster
    stage.happen([Refuses(0, Write.EVICT), EditsPool(0)])

    def fail_other_replica():
        (other,) = (pod for pod in cluster.serving("web") if not cluster.nodes[pod.node].unschedulable)
        other.fails_probe = True
        cluster.refusers.clear()

    def await_drain():
        is_draining = any(cluster.nodes[pod.node].unschedulable for pod in cluster.serving("web"))
        stage.later(30, fail_other_replica if is_draining else await_drain)

    await_drain()
    stage.run(15 * MINUTE)
    (last,) = cluster.serving("web")
    assert EXCLUDED not in cluster.nodes[last.node].labels


def test_a_drain_that_times_out_spares_a_last_replica_that_became_ready_during_it(start):
    stage = start(1, Workload("web", POOL, 2, max_unavailable=1))
    cluster = stage.cluster
    (host,) = cluster.workers(POOL)
    pods = cluster.serving("web")
    for pod in pods:
        pod.fails_probe = True
    stage.happen([SetsDrain(0, "onTimeout", "Delete"), EditsPool(0)])
    stage.run(10 * MINUTE, until=lambda: len(cluster.workers(POOL)) == 2)
    stage.later(5 * 60, lambda: setattr(pods[0], "fails_probe", False))
    stage.run(20 * MINUTE, until=lambda: "ShrinkPool" in "".join(stage.judge.log))
    assert host in cluster.workers(POOL)
    assert cluster.serving("web") == [pods[0]]


def test_a_rollout_keeps_the_only_machine_on_which_a_restarting_pod_fits(start):
    stage = start(1, Workload("large", POOL, 1, millicores=2500))
    (pod,) = stage.cluster.serving("large")
    pod.fails_probe = True
    stage.happen([EditsPool(0, cpu=2)])
    stage.run(HOUR)
    pod.fails_probe = False
    stage.run(5 * MINUTE)
    assert stage.cluster.serving("large") == [pod]


def test_two_disks_on_the_only_machine_of_a_zone_stop_a_rollout_under_a_budget_until_it_may_surge(start):
    web = Workload("web", POOL, 2, max_unavailable=1)
    db = Workload("db", POOL, 2, storage=Storage.ZONAL, max_unavailable=1, startup_seconds=20)
    stage = start(3, web, db)
    stage.happen([EditsPool(60, surge=0, unavailable=1), Released(0, 1), Scales(150, "db", 3)])
    stage.run(3 * HOUR)
    assert "RolloutStopped" in [action.reason for action in stage.loop.memory.actions_needed]
    assert (len(stage.cluster.serving("db")), stage._find_undone()) == (3, "")
    stage.patch_pool({"strategy": {"maxSurge": 1, "maxUnavailable": 0}})
    stage.run(HOUR)
    assert (len(stage.cluster.serving("db")), stage.outdated()) == (3, [])


def test_a_rollout_keeps_the_local_volume_of_a_restarting_pod_that_fits_nowhere_else(start):
    stage = start(1, Workload("large", POOL, 1, millicores=2500, storage=Storage.LOCAL))
    (pod,) = stage.cluster.serving("large")
    pod.fails_probe = True
    stage.happen([SetsDrain(0, "deleteLocalVolumes", True), EditsPool(0, cpu=2)])
    stage.run(HOUR)
    pod.fails_probe = False
    stage.run(5 * MINUTE)
    assert stage.cluster.serving("large") == [pod]


def test_a_held_rollout_does_not_undo_a_slow_drain_of_the_autoscaler(start, monkeypatch):
    stage = start(3, Workload("web", POOL, 9, max_unavailable=3))
    cluster = stage.cluster
    outdated = cluster.workers(POOL)
    stage.patch_pool({"autoscaling": {"min": 3, "max": 5}})
    for host in outdated:
        cluster.nodes[host.node_name].paused = True
    stage.run(MINUTE)
    stage.happen([EditsPool(0)])
    stage.patch_pool({"autoscaling": {"min": 4, "max": 5}, "infra": {"desiredCapacity": 4}})
    stage.run(5 * MINUTE)
    (new,) = (host for host in cluster.workers(POOL) if host not in outdated)
    cluster.nodes[new.node_name].paused, new.status = True, "Stopped"
    stage.run(8 * MINUTE)
    for host in outdated:
        cluster.nodes[host.node_name].paused = False
    stage.run(3 * MINUTE)
    begin = stage.judge.begin

    def use_up_the_budget(act):
        if act.step is StepKind.SHRINK_POOL:
            for pod in [pod for pod in cluster.pods.values() if act.target.instance_ids[0] not in pod.node][
                :3
            ]:
                pod.fails_probe = True
                stage.later(300, lambda pod=pod: setattr(pod, "fails_probe", False))
        return begin(act)

    monkeypatch.setattr(stage.judge, "begin", use_up_the_budget)
    stage.patch_pool({"autoscaling": {"min": 3, "max": 5}})
    stage.run(HOUR)
    assert len(cluster.workers(POOL)) == 3


def test_a_surge_machine_stays_once_a_larger_size_needs_it(start):
    stage = start(3, Workload("large", POOL, 3, millicores=2500))
    stage.happen([EditsPool(0, cpu=2), Workers(20, 4)])
    stage.run(2 * HOUR)
    # One machine for the size, and one surge machine for each outdated one.
    assert len(stage.cluster.bought) == 4
    assert stage.cluster.bought[0] in stage.cluster.workers(POOL)
    removals = [line for line in stage.judge.log if "no longer needs" in line]
    assert len(removals) == 3
    assert not [line for line in removals if stage.cluster.bought[0].id in line]


@pytest.mark.parametrize("resumed", [1, 2])
def test_a_resumed_surge_launch_does_not_cost_another_machine(start, monkeypatch, resumed):
    stage = start(3, Workload("large", POOL, 3, millicores=2500))
    make_attempt = pool_steps.make_attempt

    def forget_pair(*args, **fields):
        # A launch that is resumed after an interruption does not record which machine it replaces.
        is_resumed = fields.get("subject") in [host.id for host in stage.cluster.bought[resumed:][:1]]
        return make_attempt(*args, **(fields | {"replaces": ""} if is_resumed else fields))

    monkeypatch.setattr(pool_steps, "make_attempt", forget_pair)
    stage.happen([EditsPool(0, cpu=2), Workers(20, 4)])
    stage.run(2 * HOUR)
    assert len(stage.cluster.bought) <= 4
    assert len(stage.cluster.workers(POOL)) == 4


@pytest.mark.parametrize("surge", [1, 2, "100%"])
@pytest.mark.parametrize("mishap", [DeletesNode, Released])
def test_a_blocked_rollout_replaces_the_lost_machine_in_a_disks_zone(start, mishap, surge):
    db = Workload("db", POOL, 1, storage=Storage.ZONAL)
    stage = start(3, db, Workload("large", POOL, 2, millicores=2500, max_unavailable=0))
    # Its volumes keep the disk's machine from getting a surge machine.
    queue = Workload("queue", POOL, 1, storage=Storage.HOST_PATH)
    zone = stage.cluster.workers(POOL)[0].zone
    stage.happen([Deploys(100, queue), EditsPool(20, surge, 0, cpu=4), mishap(150, 1)])
    stage.run(HOUR)
    in_service = [host for host in stage.cluster.workers(POOL) if host.id not in stage.loop.memory.held]
    assert zone in {host.zone for host in in_service}
    assert len(in_service) <= 3 + {"100%": 3}.get(surge, surge)


def test_a_rollout_keeps_the_last_machine_in_the_zone_of_a_disk_whose_pod_is_not_ready(start):
    stage = start(1, Workload("db", POOL, 1, storage=Storage.ZONAL))
    (host,) = stage.cluster.workers(POOL)
    stage.cluster.pods["db-0"].fails_probe = True
    stage.patch_pool({"infra": {"zones": [zone for zone in ZONES if zone != host.zone]}})
    stage.happen([EditsPool(0)])
    stage.run(HOUR)
    assert stage.cluster.pods["db-0"].node == host.node_name
    assert "db-0 fits on no other Node" in stage.shown()


def test_a_rollout_continues_once_the_broken_machine_that_made_a_pod_late_is_gone(start):
    stage = start(2, Workload("db", POOL, 1, storage=Storage.ZONAL, max_unavailable=0))
    remedies = StepKind.DELETE_MACHINE, StepKind.REPLACE_SYSTEM_DISK
    stage.play(
        [EditsPool(100), Breaks(150, 1, remedies[0], Part.KUBELET), Breaks(400, 2, remedies[1], Part.KUBELET)]
    )


def test_a_size_that_is_lowered_during_a_launch_is_a_requested_scale_down(start):
    stage = start(3, Workload("web", POOL, 3, startup_seconds=20, needs=Need.DEVICE))
    stage.happen([EditsPool(0, surge=0, unavailable="100%"), Workers(30, 2)])
    finish(stage)
    steps = [line for line in stage.judge.log if "GrowPools" in line or "scales down" in line]
    assert [line.split(": ")[-1] for line in steps] == [
        "pool a has 1 of 3 machines",
        "pool a scales down from 3 to 2",
    ]


@pytest.mark.parametrize(
    "failure", [Breaks(100, 2, StepKind.DELETE_MACHINE, Part.KUBELET), Released(100, 2), DeletesNode(100, 2)]
)
def test_a_rollout_continues_after_another_machines_failure_has_made_a_workload_late(start, failure):
    large, web = Workload("large", POOL, 4, millicores=2500), Workload("web", POOL, 2, startup_seconds=200)
    start(4, large, web).play([EditsPool(0, cpu=4), failure])


def test_failing_machines_do_not_restart_the_rollout_of_a_broken_spec_without_end(start):
    stage = start(8, Workload("web", POOL, 2, needs=Need.CACHED_IMAGE))
    stage.happen([EditsPool(0, cpu=4)])
    for which in range(3, 9):
        stage.happen([Breaks(240, which, StepKind.RESTART_SERVICES, Part.KUBELET)])
        stage.run(2 * MINUTE)
    stage.run(HOUR)
    assert len([line for line in stage.judge.log if "is no longer being replaced" in line]) == 3
    assert "has stopped" in stage.shown()


def test_a_surge_machine_stays_if_the_old_machine_is_spare_only_because_of_it(start):
    stage = start(2, Workload("db", POOL, 2, storage=Storage.ZONAL, max_unavailable=0), masters=3)
    stage.play([Workers(60, 1), EditsPool(20, 1, 1, cpu=2), DeletesNode(20, 3)])


def test_a_rollout_continues_after_another_machines_failure_although_its_surge_machine_was_drained(start):
    start(4, Workload("web", POOL, 4, startup_seconds=500)).play([EditsPool(0), Stops(200, 3)])


def test_a_stopped_worker_whose_node_a_user_deletes_is_replaced_and_stays_stopped(start):
    stage = start(3, Workload("db", POOL, 2, storage=Storage.LABELLED))
    stopped = stage.cluster.workers(POOL)[0]
    stage.happen([Stops(60, 1), DeletesNode(0, 1)])
    stage.run(HOUR)
    assert (stage.loop.memory.held, stopped.status, len(stage.sound(POOL))) == ((stopped.id,), "Stopped", 3)
    stage.play(())
