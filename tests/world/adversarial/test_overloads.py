"""Masters that lack CPU: wdrip leaves them alone, tells the user, and can carry out its own advice."""

from datetime import timedelta

import pytest
from hypothesis import HealthCheck, Phase, given, seed, settings
from hypothesis import strategies as st

from starters.client.health import build_status
from starters.status import _exit_code
from tests.advice.follow import find_arguments
from tests.world.adversarial.changes import Applies, ChangeWorld
from tests.world.adversarial.history import (
    POOL,
    Breaks,
    Fails,
    Masters,
    NodeDeleted,
    Overloaded,
    Part,
    Paused,
    Resumed,
    Stage,
)
from tests.world.adversarial.rules import RuleBroken
from tests.world.adversarial.settings import AFTER, LASTS, MACHINES, SEEDS, SOURCES, USERS, WHICH, WORKERS
from tests.world.adversarial.sources import Lie, Source
from tests.world.load import STARVED, load_output
from tests.world.machines import Load
from wdrip.models.api.conditions import Reason
from wdrip.models.change_state.change import ChangePhase
from wdrip.models.reconcile.decision import Act, Wait
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.change.differences import list_differences, with_value
from wdrip.planning.change.stages import list_stages
from wdrip.planning.events.messages import describe_event

REMEDIATIONS = {StepKind.RESTART_SERVICES, StepKind.REBOOT, StepKind.REPLACE_SYSTEM_DISK}

HISTORIES = 10
"""Of one seed."""

OVERLOADS = st.builds(Overloaded, AFTER, WHICH, st.sampled_from(Load), LASTS)
OTHERS = st.one_of(*MACHINES, *USERS, *WORKERS, *SOURCES * 2, st.builds(Applies, AFTER))
EVENTS = st.tuples(st.lists(OVERLOADS, min_size=1, max_size=3), st.lists(OTHERS, max_size=3)).flatmap(
    lambda both: st.permutations([*both[0], *both[1]])
)


def overloaded(masters, load, count=1, workers=1, world=Stage):
    """Return a cluster whose oldest masters have just become overloaded, and stay so."""
    stage = world(masters, workers)
    stage.loop.turn()
    for host in stage.cluster.masters()[:count]:
        host.load = load
    return stage


def run(stage, minutes) -> list[tuple[timedelta, Act]]:
    """Reconcile for that long. Return the steps, each with the time at which it was decided."""
    began, steps = stage.cluster.now(), []
    while (elapsed := stage.cluster.now() - began) < timedelta(minutes=minutes):
        stage.loop.turn()
        if isinstance(stage.loop.decision, Act):
            steps.append((elapsed, stage.loop.decision))
    return steps


def kinds(steps) -> set[StepKind]:
    return {act.step for _, act in steps}


def notifications(stage):
    return [event for event in stage.loop.stalls.events if event.reason == Reason.MASTER_OVERLOADED]


@pytest.mark.parametrize("load", [Load.HIGH, Load.STARVED])
@pytest.mark.parametrize(("masters", "count"), [(1, 1), (3, 1), (3, 2), (3, 3)])
def test_overloaded_masters_are_reported_and_left_alone(masters, count, load):
    stage = overloaded(masters, load, count)
    slow = {host.id for host in stage.cluster.masters()[:count]}
    assert kinds(run(stage, 4)) <= {StepKind.SET_BACKENDS}
    assert {event.subject for event in notifications(stage)} == slow
    told = describe_event("c1", notifications(stage)[0], "en", "")
    assert "is overloaded" in told.title
    assert "larger instance type" in told.what

    assert kinds(run(stage, 40)) <= {StepKind.SET_BACKENDS}
    status = build_status(stage.loop.read_facts(), None, "test", stage.cluster.now())
    assert _exit_code([status]) == 1
    assert any("is overloaded" in reason and "larger instance type" in reason for reason in status.reasons)
    measurements = [machine for machine, *_ in stage.cluster.assistant.commands]
    assert max(map(measurements.count, slow)) <= 25

    for host in stage.cluster.masters():
        host.load = None
    assert kinds(run(stage, 12)) <= {StepKind.SET_BACKENDS}
    assert not stage.unfinished()
    assert [event.resolved for event in notifications(stage)] == [False] * count + [True] * count


def test_the_rule_notices_a_restart_of_an_overloaded_master(monkeypatch):
    monkeypatch.setattr("wdrip.planning.facts.overload.STARVED_THREADS", 100)
    with pytest.raises(RuleBroken, match="only lacks CPU"):
        Stage(1, 0).play([Overloaded(60, 0, Load.STARVED, 800)])


def test_an_api_server_that_never_answers_is_restarted_after_ten_minutes_and_gets_as_long_again():
    steps = run(overloaded(1, Load.SILENT), 25)
    assert [act.step for _, act in steps] == [StepKind.RESTART_SERVICES, StepKind.REBOOT]
    (restarted, _), (rebooted, _) = steps
    assert timedelta(minutes=10) <= restarted < timedelta(minutes=12)
    assert timedelta(minutes=10) <= rebooted - restarted < timedelta(minutes=12)


@pytest.mark.parametrize("masters", [1, 3])
def test_a_service_that_fails_during_an_overload_is_restarted(masters):
    stage = overloaded(masters, Load.STARVED)
    run(stage, 10)
    host = stage.cluster.masters()[0]
    host.fault = StepKind.RESTART_SERVICES
    assert kinds(run(stage, 5)) & REMEDIATIONS == {StepKind.RESTART_SERVICES}
    assert host.fault is None


def test_a_machine_that_hangs_during_an_overload_is_rebooted():
    stage = overloaded(1, Load.STARVED)
    run(stage, 5)
    host = stage.cluster.masters()[0]
    host.hung = True
    assert StepKind.REBOOT in kinds(run(stage, 13))
    assert not host.hung


def test_a_broken_master_is_healed_beside_an_overloaded_one():
    stage = overloaded(3, Load.STARVED)
    run(stage, 5)
    broken = stage.cluster.masters()[1]
    broken.fault = StepKind.RESTART_SERVICES
    restarted = [act.target.instance_id for _, act in run(stage, 10) if act.step in REMEDIATIONS]
    assert restarted == [broken.id]


@pytest.mark.parametrize("masters", [1, 3])
def test_a_deadlocked_kubelet_is_restarted_on_a_busy_master_that_answers_quickly(masters, monkeypatch):
    monkeypatch.setattr("tests.world.load.measure", lambda _: load_output(STARVED, took=0.2))
    stage = overloaded(masters, None)
    host = stage.cluster.masters()[0]
    host.fault, host.etcd_hit = StepKind.RESTART_SERVICES, False
    assert kinds(run(stage, 3)) & REMEDIATIONS == {StepKind.RESTART_SERVICES}
    assert not notifications(stage)


def test_a_lost_master_is_replaced_while_the_others_are_overloaded():
    stage = overloaded(3, Load.HIGH, 2)
    run(stage, 5)
    lost = stage.cluster.hosts.pop(stage.cluster.masters()[2].id)
    assert not kinds(run(stage, 10)) & REMEDIATIONS
    assert stage.cluster.member_of(lost) is None
    assert len(stage.cluster.voters()) == 3


def test_a_master_that_hangs_is_rebooted_while_the_others_are_overloaded():
    stage = overloaded(3, Load.HIGH, 2)
    run(stage, 5)
    host = stage.cluster.masters()[2]
    host.hung = True
    assert {act.target.instance_id for _, act in run(stage, 7) if act.step in REMEDIATIONS} == {host.id}
    assert not host.hung


@pytest.mark.parametrize("load", [Load.HIGH, Load.STARVED])
def test_without_a_quorum_a_master_that_hangs_is_rebooted_beside_an_overloaded_one(load):
    stage = overloaded(3, load)
    run(stage, 5)
    _, hung, lost = stage.cluster.masters()
    hung.hung = True
    del stage.cluster.hosts[lost.id]
    assert {act.target.instance_id for _, act in run(stage, 6) if act.step in REMEDIATIONS} == {hung.id}
    assert not hung.hung


def test_a_worker_node_gets_more_time_while_its_api_server_is_overloaded():
    stage = overloaded(1, Load.HIGH)
    run(stage, 3)
    stage.cluster.workers(POOL)[0].fault = StepKind.RESTART_SERVICES
    [(after, act)] = run(stage, 20)
    assert (act.step, act.target.node_pool) == (StepKind.RESTART_SERVICES, POOL)
    assert timedelta(minutes=14) < after < timedelta(minutes=17)


def test_controllers_get_more_time_on_an_overloaded_master():
    stage = overloaded(1, Load.HIGH, workers=0)
    run(stage, 3)
    stage.cluster.masters()[0].controllers = False
    [(after, act)] = run(stage, 20)
    assert act.step is StepKind.RESTART_CONTROLLERS
    assert timedelta(minutes=14) < after < timedelta(minutes=18)


def test_masters_are_added_beside_an_overloaded_one():
    stage = overloaded(1, Load.HIGH)
    run(stage, 3)
    Masters(0, 3).happen(stage)
    run(stage, 15)
    assert len(stage.cluster.voters()) == 3


@pytest.mark.parametrize(
    ("masters", "count", "load"),
    [(1, 1, Load.HIGH), (3, 1, Load.HIGH), (3, 3, Load.HIGH), (3, 1, Load.STARVED)],
)
def test_a_larger_instance_type_replaces_the_overloaded_masters(masters, count, load):
    """The overload lasts until each master is gone."""
    world = overloaded(masters, load, count, world=ChangeWorld)
    old = {host.id for host in world.cluster.masters()}
    run(world, 5)
    advice = notifications(world)[0].message
    assert "iaas.instance" in advice
    assert find_arguments(advice, "wdrip apply", {"FILE": "c.yaml"}) == ["apply", "--config", "c.yaml"]

    record = world.loop.record
    larger = with_value(record.config, "iaas.instance", "ecs.c7.4xlarge")
    world.loop.begin(list_stages(record, larger, list_differences(record.config, larger)))
    assert not kinds(run(world, 30)) & REMEDIATIONS
    assert world.change.phase is ChangePhase.DONE
    assert old.isdisjoint(world.cluster.hosts)
    assert not world.unfinished()
    assert notifications(world)[-1].resolved


def test_a_master_that_is_too_slow_for_a_rollout_is_resized_during_a_pause():
    stage = overloaded(1, Load.STARVED)
    host, name = stage.cluster.masters()[0], stage.loop.read_facts().record.config.clusterid
    run(stage, 5)
    wait = stage.loop.decision
    assert isinstance(wait, Wait)
    assert find_arguments(wait.message, "wdrip pause") == ["pause", name]
    assert find_arguments(wait.message, "wdrip resume") == ["resume", name]

    Paused(0, 7200).happen(stage)
    # ECS changes the type of a stopped instance only.
    host.status = "Stopped"
    assert run(stage, 5) == []
    host.status, host.load = "Running", None
    Resumed(0).happen(stage)
    assert run(stage, 5) == []
    assert not stage.unfinished()
    assert notifications(stage)[-1].resolved


def test_the_end_of_an_overload_is_progress_if_the_masters_could_not_be_counted_before():
    outage = Fails(0, Source.ASSISTANT, Lie.SILENT, 1, 2500)
    fault = Breaks(1500, 1, StepKind.REPLACE_SYSTEM_DISK, Part.KUBELET)
    ChangeWorld(3, 0).play([outage, fault, Overloaded(400, 0, Load.HIGH, 800)])


def test_a_finished_replacement_is_progress_although_another_master_has_just_become_overloaded():
    replacement = [NodeDeleted(150, 2), Breaks(400, 3, StepKind.RESTART_SERVICES, Part.ALL)]
    overloads = [Overloaded(150, 0, Load.HIGH, 30), Overloaded(150, 0, Load.HIGH, 2500)]
    ChangeWorld(3, 0).play([Overloaded(0, 0, Load.STARVED, 30), *replacement, *overloads])


@pytest.mark.timeout(900)
@pytest.mark.parametrize("number", SEEDS)
@pytest.mark.long
def test_no_overload_is_fed_and_the_cluster_converges(number):
    @seed(number)
    @settings(
        max_examples=HISTORIES,
        database=None,
        phases=[Phase.generate, Phase.shrink],
        suppress_health_check=[HealthCheck.too_slow],
    )
    @given(masters=st.sampled_from([1, 3]), workers=st.sampled_from([0, 1, 3]), events=EVENTS)
    def play(masters, workers, events):
        ChangeWorld(masters, workers).play(events)

    play()
