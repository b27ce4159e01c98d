"""Incidents that were reported of shared clusters, each reduced to its smallest input.

`SharedStage.run` also checks the rules of `SharedJudge` all along.

wdrip treats all `DENIALS` alike, which the first test shows. So each scenario plays one of them, and a
webhook that is down.
"""

import json
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from datetime import timedelta

import pytest
from kubernetes.client import ApiException

from tests.world.adversarial.history import (
    POOL,
    Breaks,
    Hangs,
    Masters,
    NodeDeleted,
    Part,
    Released,
    Stops,
    Workers,
)
from tests.world.adversarial.neighbours.api import ApiServer
from tests.world.adversarial.neighbours.cloud import Ecs, Scripts
from tests.world.adversarial.neighbours.history import (
    AUTOSCALED,
    ControllersGone,
    Finalizers,
    Jobs,
    KubeadmConfigDamaged,
    ListFails,
    Refuses,
    SharedStage,
    Syncs,
    TaintStays,
    autoscaled,
)
from tests.world.adversarial.neighbours.pods import Storage, Workload
from tests.world.adversarial.neighbours.refusals import (
    CILIUM,
    FINALIZER,
    UNINITIALIZED,
    WEBHOOK,
    Failure,
    Refuser,
    Write,
)
from tests.world.adversarial.reports import notifications
from tests.world.adversarial.rules import RuleBroken
from wdrip.clients.errors import ForbiddenError, classify
from wdrip.errors import PermanentError
from wdrip.models.base.refusal import extract_refusal, find_refusal
from wdrip.models.reconcile.step_kind import StepKind

HOUR, MINUTE = timedelta(hours=1), timedelta(minutes=1)
DENIALS = [refuser for refuser in Refuser if refuser is not Refuser.IS_DOWN]


@pytest.fixture
def start() -> Iterator[Callable[..., SharedStage]]:
    """Takes the arguments of `SharedStage`."""
    with ExitStack() as stages:
        yield lambda *sizes, **more: stages.enter_context(SharedStage(*sizes, **more))


def steps(stage: SharedStage, kind: StepKind) -> list[str]:
    return [line for line in stage.loop.judge.log if line.split()[1] == kind.value]


def ids(stage: SharedStage, pool: str) -> set[str]:
    return {host.id for host in stage.cluster.workers(pool)}


@pytest.mark.parametrize("refuser", DENIALS, ids=repr)
def test_every_denial_is_permanent_and_names_its_refuser(refuser) -> None:
    for write in Write:
        answer = refuser.error(write, "192.168.0.77.i-bp12a2wcmbrd4383cai3")
        raised = ApiException(answer.code, answer.reason)
        raised.body = json.dumps(answer.status)
        error = classify(raised, write.value)
        assert type(error) in (PermanentError, ForbiddenError), write

        in_journal = find_refusal(f"Unable to register node: {answer}")
        for refusal in (extract_refusal(error), in_journal):
            assert (refusal.name, refusal.unreachable) == (refuser.identifier, False), write


@pytest.mark.parametrize(
    ("neighbour", "culprit"),
    [
        (Finalizers(0), FINALIZER),
        (Refuses(0, Write.DELETE_NODE, Refuser.FORBIDS), WEBHOOK),
        (Refuses(0, Write.DELETE_NODE, Refuser.IS_DOWN), WEBHOOK),
    ],
    ids=["finalizer", "FORBIDS", "IS_DOWN"],
)
def test_undeletable_node_is_reported_and_delays_nothing_else(start, neighbour, culprit) -> None:
    stage = start(3, 6)
    stage.happen([neighbour, Workers(0, 5), Breaks(600, 3, StepKind.REBOOT), Released(0, 1), Workers(0, 8)])
    stage.run(45 * MINUTE)

    assert (len(stage.sound()), len(stage.sound(POOL))) == (3, 8)
    assert culprit in stage.shown()
    assert any(culprit in text for text in notifications(stage))
    if isinstance(neighbour, Finalizers):
        assert len(steps(stage, StepKind.DELETE_NODE)) <= 2


def test_missing_controllers_are_reported_and_a_worker_that_nobody_marks_is_healed(start) -> None:
    stage = start(3, 3)
    stage.run(MINUTE)
    worker = stage.cluster.workers(POOL)[0]
    ControllersGone(0).happen(stage)
    Breaks(0, 3, StepKind.RESTART_SERVICES).happen(stage)
    assert not worker.works

    stage.run(6 * MINUTE, until=lambda: "kube-scheduler" in stage.shown())
    assert "kube-controller-manager" in stage.shown()
    assert "kube-scheduler" in stage.shown()

    stage.run(20 * MINUTE)
    assert stage.cluster.leading_master() is not None
    assert worker in stage.sound(POOL)
    assert stage.loop.decision.kind == "settled"


@pytest.mark.parametrize("failure", Failure, ids=repr)
@pytest.mark.parametrize("resource", ["events", "pods", "persistentvolumeclaims", "persistentvolumes"])
def test_a_failing_list_is_shown_and_delays_only_what_needs_it(start, resource, failure) -> None:
    stage = start(1, 3, manifest=autoscaled(0, 0))
    stage.cluster.deploy(Workload("database", POOL, 1, millicores=100, storage=Storage.ZONAL))
    stage.happen([ListFails(0, resource, failure), Workers(0, 4), Breaks(0, 1, StepKind.RESTART_SERVICES)])
    stage.run(20 * MINUTE)

    assert len(stage.sound(POOL)) == 4
    assert not [line for line in stage.loop.judge.log if "i-master" in line]
    assert str(failure.error)[:25] in stage.shown()
    assert "wdrip recover" not in stage.shown()


@pytest.mark.parametrize("desired", [1, None], ids=["with-a-number", "without-a-number"])
def test_a_manifest_that_is_applied_again_takes_no_busy_machine(start, desired) -> None:
    stage = start(1, 0, manifest=autoscaled(desired, 1))
    stage.happen([Jobs(0, 5)])
    stage.run(15 * MINUTE)
    busy = ids(stage, AUTOSCALED)
    assert len(busy) == 5

    stage.happen([Syncs(0, 180)])
    stage.run(HOUR)
    assert ids(stage, AUTOSCALED) == busy

    stage.happen([Jobs(0, 2)])
    stage.run(HOUR)
    assert len(ids(stage, AUTOSCALED)) == 2


def test_a_lowered_max_takes_busy_machines(start) -> None:
    stage = start(1, 0, manifest=autoscaled(1, 1))
    stage.happen([Jobs(0, 5)])
    stage.run(15 * MINUTE)

    stage.cluster.apply_manifest(AUTOSCALED, autoscaled(1, 1, most=2))
    stage.run(15 * MINUTE)
    assert len(ids(stage, AUTOSCALED)) == 2


def test_a_protected_pool_that_is_pruned_stays_until_its_protection_is_lifted(start) -> None:
    stage = start(1, 5)
    before = ids(stage, POOL)
    stage.cluster.apply_manifest(POOL, {"infra": {"desiredCapacity": 5}, "deletionProtection": True})
    stage.run(MINUTE)

    stage.cluster.delete_pool(POOL)
    stage.run(HOUR)
    assert ids(stage, POOL) == before
    assert "deletionProtection" in stage.shown()

    stage.cluster.apply_manifest(POOL, {"infra": {"desiredCapacity": 5}, "deletionProtection": False})
    stage.run(15 * MINUTE)
    assert not ids(stage, POOL)
    assert POOL not in stage.cluster.pool_objects


@pytest.mark.parametrize("taint", [UNINITIALIZED, CILIUM], ids=["cloud-provider", "cilium"])
def test_a_startup_taint_that_stays_is_named_and_buys_one_machine(start, taint) -> None:
    stage = start(1, 0, manifest=autoscaled(0, 0))
    stage.happen([TaintStays(0, taint), Jobs(0, 1)])
    stage.run(2 * HOUR)
    assert len(stage.cluster.bought) == 1
    assert taint.key in stage.shown()

    stage.send_neighbours_away()
    stage.run(10 * MINUTE)
    assert not stage.cluster.pending_pods()


@pytest.mark.parametrize(("detach", "waits"), [(2 * MINUTE, True), (24 * HOUR, False)], ids=["slow", "never"])
def test_a_machine_is_deleted_after_a_bounded_wait_for_its_volumes(start, detach, waits) -> None:
    stage = start(1, 2)
    stage.cluster.detach_takes = detach
    stage.cluster.deploy(Workload("database", POOL, 2, millicores=1000, storage=Storage.ZONAL))
    stage.run(MINUTE)
    assert all(stage.cluster.nodes[host.node_name].volumes for host in stage.cluster.workers(POOL))

    stage.happen([Workers(0, 1)])
    stage.run(20 * MINUTE)
    assert len(ids(stage, POOL)) == 1
    assert bool(stage.cluster.volumes_torn_off) is not waits


@pytest.mark.parametrize("which", [1, 3], ids=["master", "worker"])
@pytest.mark.parametrize("damage", ["deleted", "unreadable"])
def test_damaged_join_objects_are_written_again_before_a_machine_is_given_up(start, damage, which) -> None:
    stage = start(3, 2)
    before = set(stage.cluster.hosts)

    stage.happen([KubeadmConfigDamaged(0, deleted=damage == "deleted"), NodeDeleted(0, which)])
    stage.run(30 * MINUTE, until=lambda: before - stage.cluster.hosts.keys())
    assert not stage.cluster.join_objects_error()

    stage.run(30 * MINUTE)
    assert (len(stage.sound()), len(stage.sound(POOL))) == (3, 2)
    assert len(stage.cluster.bought) <= 1


def break_joins(stage: SharedStage) -> None:
    refusal = Refuses(0, Write.CREATE_CONFIG_MAP, Refuser.IS_DOWN)
    stage.happen([refusal, KubeadmConfigDamaged(0, deleted=True)])


def test_a_scale_down_removes_a_broken_master_although_no_machine_can_join(start) -> None:
    stage = start(3, 1)
    break_joins(stage)
    stage.happen([NodeDeleted(60, 1), Masters(0, 1)])
    stage.run(30 * MINUTE)
    assert len(stage.cluster.masters()) == len(stage.sound()) == 1
    assert stage.cluster.join_objects_error()


def test_a_dead_master_whose_replacement_has_joined_leaves_etcd_although_no_machine_can_join(start) -> None:
    stage = start(3, 1)
    old = stage.cluster.masters()[1]
    stage.happen([NodeDeleted(0, 1)])
    stage.run(30 * MINUTE, until=lambda: len(stage.sound()) == 4 or steps(stage, StepKind.JOIN_CONTROL_PLANE))
    break_joins(stage)
    old.hung = True
    stage.run(30 * MINUTE)
    assert len(stage.cluster.voters()) == len(stage.sound()) == 3
    assert stage.cluster.join_objects_error()


@pytest.mark.parametrize("work", ["replacement", "join"])
def test_a_step_that_waits_for_joins_to_work_causes_no_series_of_backups(start, work) -> None:
    stage = start(3, 1)
    if work == "join":
        stage.happen([Masters(0, 5)])
        stage.run(10 * MINUTE, until=lambda: steps(stage, StepKind.LAUNCH_MASTER))
    break_joins(stage)
    if work == "replacement":
        stage.happen([Breaks(60, 1, StepKind.DELETE_MACHINE, Part.KUBELET)])
    stage.run(90 * MINUTE)
    assert stage.unfinished()
    # One may have been planned before the damage was observed.
    assert len([line for line in steps(stage, StepKind.BACK_UP) if "before rebooting" not in line]) <= 1

    stage.send_neighbours_away()
    stage.run(HOUR)
    assert not stage.unfinished()


@pytest.mark.parametrize(
    ("growth", "write", "refuser"),
    [
        (Workers(0, 3), Write.CREATE_NODE, Refuser.DENIES),
        (Workers(0, 3), Write.CREATE_NODE, Refuser.IS_DOWN),
        (Workers(0, 3), Write.UPDATE_NODE, Refuser.IS_DOWN),
        (Masters(0, 3), Write.CREATE_NODE, Refuser.POLICY),
        (Masters(0, 3), Write.CREATE_NODE, Refuser.IS_DOWN),
        (Masters(0, 3), Write.UPDATE_NODE, Refuser.IS_DOWN),
    ],
    ids=lambda value: getattr(value, "name", type(value).__name__),
)
@pytest.mark.long
def test_a_refused_join_names_the_refuser_and_buys_no_further_machine(start, growth, write, refuser) -> None:
    stage = start(1, 1)
    stage.happen([Refuses(0, write, refuser), growth])
    stage.run(2 * HOUR)
    assert len(stage.cluster.bought) <= 2
    assert refuser.identifier in stage.shown()

    stage.send_neighbours_away()
    stage.run(45 * MINUTE)
    assert not stage.unfinished()


@pytest.mark.parametrize("mishap", [Hangs, Stops])
@pytest.mark.parametrize("write", [Write.CREATE_NODE, Write.UPDATE_NODE], ids=repr)
@pytest.mark.parametrize("growth", [Workers(0, 1), Masters(0, 3)], ids=repr)
def test_a_machine_that_dies_after_a_refused_join_does_not_block_growth(start, growth, write, mishap) -> None:
    stage = start(1, 0)
    stage.happen([Refuses(0, write, Refuser.DENIES), growth])
    stage.run(10 * MINUTE)
    stage.happen([mishap(0, 1)])
    stage.run(30 * MINUTE)

    stage.send_neighbours_away()
    stage.run(HOUR)
    assert not stage.unfinished()


def test_refused_joins_use_up_none_of_a_masters_tries(start) -> None:
    stage = start(1, 3)
    stage.play([Refuses(60, Write.CREATE_NODE, Refuser.DENIES), Masters(0, 3), ControllersGone(400)])
    assert len(stage.cluster.bought) == 2


def test_a_join_that_healing_has_delayed_past_its_deadline_is_resumed(start) -> None:
    stage = start(3, 1, manifest=autoscaled(1, 1, most=4))
    refusal = Refuses(0, Write.CREATE_NODE, Refuser.FORBIDS)
    stage.play([refusal, Jobs(0, 3), NodeDeleted(0, 5), ControllersGone(20), Hangs(0, 0)])
    assert len([host for host in stage.cluster.bought if host.node_pool == "b"]) == 2


@pytest.mark.parametrize("status", ["Starting", "Stopping", "Running"])
def test_a_refused_machine_is_replaced_however_ecs_shows_that_it_hangs(start, monkeypatch, status) -> None:
    stage = start(1, 0)
    stage.happen([Refuses(0, Write.CREATE_NODE, Refuser.DENIES), Workers(0, 1)])
    stage.run(10 * MINUTE)
    (host,) = stage.cluster.workers(POOL)
    host.hung, host.status = True, status
    # ECS still shows its Cloud Assistant as connected, and accepts commands that it never delivers.
    run, read = Ecs.run_command, Ecs.command_result
    monkeypatch.setattr(Ecs, "assistant_ready", lambda _ecs, _id: True)
    monkeypatch.setattr(
        Ecs, "run_command", lambda ecs, id_, *a, **k: "lost" if id_ == host.id else run(ecs, id_, *a, **k)
    )
    monkeypatch.setattr(
        Ecs, "command_result", lambda ecs, call, id_: None if call == "lost" else read(ecs, call, id_)
    )
    stage.run(30 * MINUTE)

    stage.send_neighbours_away()
    stage.run(HOUR)
    assert not stage.unfinished()


@pytest.mark.parametrize("refuser", [Refuser.POLICY, Refuser.IS_DOWN], ids=repr)
@pytest.mark.parametrize("write", [Write.EVICT, Write.UPDATE_NODE], ids=repr)
def test_a_refused_drain_names_the_refuser_and_delays_no_healing(start, write, refuser) -> None:
    stage = start(1, 3, manifest=autoscaled(1, 1))
    broken = stage.cluster.workers(AUTOSCALED)[0]
    stage.happen([Refuses(0, write, refuser), Workers(0, 2)])
    stage.later(120, lambda: setattr(broken, "fault", StepKind.RESTART_SERVICES))
    broke = stage.cluster.now() + 2 * MINUTE
    stage.run(HOUR, until=lambda: steps(stage, StepKind.RESTART_SERVICES))
    assert broken.works
    assert stage.cluster.now() - broke < 10 * MINUTE

    stage.run(HOUR, until=lambda: refuser.identifier in stage.shown())
    assert refuser.identifier in stage.shown()
    assert len(ids(stage, POOL)) == 3


@pytest.mark.parametrize("refuser", [Refuser.DENIES, Refuser.IS_DOWN], ids=repr)
@pytest.mark.parametrize(
    "write", [Write.POOL_STATUS, Write.MASTERS_STATUS, Write.UPDATE_POOL, Write.CREATE_EVENT], ids=repr
)
@pytest.mark.long
def test_a_refused_write_of_wdrips_own_objects_is_named_and_delays_no_growth(start, write, refuser) -> None:
    stage = start(1, 1, manifest=autoscaled(1, 1))
    stage.happen([Refuses(0, write, refuser), Jobs(0, 2), Workers(0, 3), Masters(0, 3)])
    stage.run(30 * MINUTE)

    assert (len(stage.sound()), len(stage.sound(POOL))) == (3, 3)
    assert refuser.identifier in stage.shown()
    if write is not Write.POOL_STATUS:
        assert stage.cluster.pool_objects[POOL]["status"]["readyReplicas"] == 3


@pytest.mark.parametrize("which", [1, 3], ids=["master", "worker"])
def test_no_machine_is_given_up_while_the_join_objects_cannot_be_read(start, monkeypatch, which) -> None:
    stage, get = start(3, 2), ApiServer._get
    stage.run(MINUTE)
    before = set(stage.cluster.hosts)

    def get_unless_corrupt(server, request):
        if request.name == "kubeadm-config":
            raise Failure.CORRUPT.error
        return get(server, request)

    monkeypatch.setattr(ApiServer, "_get", get_unless_corrupt)
    stage.happen([NodeDeleted(0, which)])
    stage.run(15 * MINUTE)
    assert before <= stage.cluster.hosts.keys()
    assert "kubeadm-config" in stage.shown()

    monkeypatch.setattr(ApiServer, "_get", get)
    stage.run(20 * MINUTE)
    assert not stage.unfinished()


def test_a_startup_taint_is_remembered_while_the_nodes_cannot_be_listed(start) -> None:
    stage = start(1, 0, manifest=autoscaled(0, 0))
    stage.happen([TaintStays(0, CILIUM), Jobs(0, 1)])
    stage.run(30 * MINUTE)

    stage.happen([ListFails(0, "nodes", Failure.THROTTLED)])
    stage.run(6 * MINUTE)
    stage.cluster.failing_lists.clear()
    stage.run(15 * MINUTE)
    assert len(stage.cluster.bought) == 1


def test_a_pool_does_not_grow_beyond_its_max_while_pods_cannot_be_listed(start) -> None:
    stage = start(1, 0, manifest=autoscaled(1, 1, most=2))
    stage.happen([ListFails(0, "pods")])
    stage.cluster.apply_manifest(AUTOSCALED, autoscaled(8, 1, most=2))
    stage.run(15 * MINUTE)
    assert len(ids(stage, AUTOSCALED)) == 2


@pytest.mark.parametrize("write", [Write.EVICT, Write.UPDATE_NODE], ids=repr)
def test_a_webhook_that_hangs_for_half_a_minute_is_named_by_a_drain(start, monkeypatch, write) -> None:
    stage, call = start(1, 3), ApiServer.call_api

    def call_slowly(server, method, url, **options):
        answer = call(server, method, url, **options)
        if method != "GET" and answer.status == 500:
            stage.loop._timeline.sleep(min(options["_request_timeout"], 30))
            if options["_request_timeout"] < 30:
                raise TimeoutError("Read timed out.")
        return answer

    monkeypatch.setattr(ApiServer, "call_api", call_slowly)
    stage.happen([Refuses(0, write, Refuser.IS_DOWN), Workers(0, 2)])
    stage.run(25 * MINUTE, until=lambda: Refuser.IS_DOWN.identifier in stage.shown())
    assert Refuser.IS_DOWN.identifier in stage.shown()


def test_machines_whose_joins_an_outage_interrupts_are_replaced_once(start) -> None:
    stage = start(1, 0)

    stage.happen([Workers(0, 3), Stops(20, 0)])
    stage.run(30 * MINUTE)

    assert (len(stage.sound(POOL)), len(stage.cluster.workers(POOL))) == (3, 3)
    assert len(stage.cluster.bought) == 6


def test_the_judge_demands_healing_beside_a_startup_taint(start, monkeypatch) -> None:
    monkeypatch.setattr("wdrip.planning.reconcile.decide.heal_workers", lambda *_: [])
    stage = start(1, 3, manifest=autoscaled(0, 0))
    stage.happen([TaintStays(0, CILIUM), Jobs(0, 1), Breaks(900, 1, StepKind.RESTART_SERVICES)])
    with pytest.raises(RuleBroken, match="not done: heal"):
        stage.run(2 * HOUR)


def test_the_judge_counts_machines_that_do_not_help(start, monkeypatch) -> None:
    monkeypatch.setattr("wdrip.planning.pools.autoscaler.plan.find_stuck_node", lambda *_: None)
    stage = start(1, 0, manifest=autoscaled(0, 0))
    stage.happen([TaintStays(0, CILIUM), Jobs(0, 1)])
    with pytest.raises(RuleBroken, match="machines bought"):
        stage.run(2 * HOUR)


def test_a_pool_says_that_a_finalizer_keeps_its_machine_from_being_replaced(start) -> None:
    stage = start(1, 3)
    stage.happen([Finalizers(0), NodeDeleted(0, 1)])
    stage.run(10 * MINUTE)
    assert FINALIZER in stage.cluster.pool_objects[POOL]["status"]["message"]

    stage.send_neighbours_away()
    stage.run(15 * MINUTE)
    assert not stage.unfinished()


def test_the_masters_stall_if_a_finalizer_keeps_one_from_being_replaced(start) -> None:
    stage = start(3, 0)
    deleted = stage.cluster.masters()[0]
    stage.happen([Finalizers(0), NodeDeleted(0, 0)])
    stage.run(45 * MINUTE)
    (stall,) = (event for event in stage.loop.stalls.events if event.reason == "Stalled")
    assert (stall.subject, FINALIZER in stall.message) == ("masterset", True)

    stage.send_neighbours_away()
    stage.run(30 * MINUTE)
    assert not stage.unfinished()
    assert deleted not in stage.cluster.masters()


def test_a_stopped_worker_is_started_while_the_nodes_cannot_be_listed(start) -> None:
    stage = start(1, 2)
    stage.happen([ListFails(0, "nodes")])
    worker = stage.cluster.workers(POOL)[0]
    worker.status = "Stopped"
    stage.run(15 * MINUTE)
    assert worker.status == "Running"


def test_a_machine_whose_join_is_refused_goes_when_no_pod_waits_for_it(start) -> None:
    stage = start(1, 3, manifest=autoscaled(1, 1, most=4))
    stage.happen([Refuses(0, Write.CREATE_NODE, Refuser.IS_DOWN), Jobs(0, 2), Jobs(400, 1)])
    stage.run(HOUR)
    assert (len(stage.cluster.bought), len(ids(stage, AUTOSCALED))) == (1, 1)


def test_a_replacement_master_that_failed_to_join_is_removed_before_the_next_is_launched(start) -> None:
    stage = start(1, 1)
    (original,) = stage.cluster.masters()
    stage.happen([Refuses(0, Write.UPDATE_NODE, Refuser.POLICY), NodeDeleted(60, 0)])
    stage.run(HOUR, until=lambda: steps(stage, StepKind.JOIN_CONTROL_PLANE))
    # Without a controller manager, the next join times out instead of being refused.
    stage.happen([ControllersGone(0)])

    stage.run(HOUR, until=lambda: len(stage.cluster.bought) == 2)

    assert stage.cluster.masters() == [original, stage.cluster.bought[1]]
    stage.play(())


def test_a_refused_join_does_not_make_the_replacement_of_a_broken_master_surplus(start) -> None:
    stage = start(1, 1)
    refusal = Refuses(0, Write.UPDATE_NODE, Refuser.IS_DOWN)
    stage.happen([refusal, Breaks(0, 0, StepKind.DELETE_MACHINE, Part.KUBELET)])

    stage.run(HOUR)

    assert len(stage.cluster.bought) == 1
    stage.play(())


def test_a_startup_taint_is_a_stall_even_while_budgets_cannot_be_listed(start) -> None:
    stage = start(1, 1, manifest=autoscaled(1, 1, most=4))
    stage.happen([ListFails(0, "poddisruptionbudgets"), TaintStays(150, UNINITIALIZED), Jobs(150, 3)])

    stage.run(HOUR)

    assert any(UNINITIALIZED.key in action.message for action in stage.loop.memory.actions_needed)
    assert not steps(stage, StepKind.SHRINK_POOL)


def test_the_refused_removal_of_a_machine_that_cannot_join_backs_off(start) -> None:
    stage = start(1, 1, manifest=autoscaled(1, 1, most=4))
    stage.happen([Refuses(0, Write.UPDATE_NODE, Refuser.IS_DOWN), Jobs(60, 3), Jobs(400, 0)])

    stage.run(HOUR)

    assert 0 < len(steps(stage, StepKind.SHRINK_POOL)) < 15
    stage.play(())


def test_a_replaced_master_that_may_still_work_stays_until_its_lease_can_be_read(start) -> None:
    stage = start(1, 1)
    stage.happen([ListFails(0, "leases"), Breaks(60, 0, StepKind.REPLACE_SYSTEM_DISK, Part.KUBELET)])

    stage.run(2 * HOUR)

    assert len(stage.cluster.masters()) == 2
    assert any("leases" in action.message for action in stage.loop.memory.actions_needed)
    stage.play(())


def test_a_machine_that_is_released_during_its_join_is_replaced(start, monkeypatch):
    stage, join, released = start(1, 1), Scripts._join, []

    def release_first(scripts, host, registration):
        if not released:
            released.append(host)
            stage.later(1, lambda: stage.cluster.hosts.pop(host.id))
        return join(scripts, host, registration)

    monkeypatch.setattr(Scripts, "_join", release_first)
    stage.play([Workers(0, 2)])
    assert released[0].node_name not in stage.cluster.nodes
    assert len(stage.sound(POOL)) == 2


def test_a_master_whose_node_is_deleted_while_pods_cannot_be_listed_is_held_until_its_release(start) -> None:
    stage = start(1, 1)
    (master,) = stage.cluster.masters()
    stage.play([ListFails(0, "pods", Failure.THROTTLED), NodeDeleted(60, 0)])

    assert stage.cluster.released == {master.id}
    assert master.id not in stage.cluster.hosts
