"""The CAs and keys are rotated: chosen histories, then random ones with every fault of the world."""

from collections.abc import Callable
from datetime import timedelta
from functools import partial

import pytest
from hypothesis import HealthCheck, Phase, given, seed, settings
from hypothesis import strategies as st

from tests.world.adversarial.changes import Applies, StopsChange
from tests.world.adversarial.history import (
    POOL,
    Event,
    Fails,
    Hangs,
    Masters,
    NodeDeleted,
    PausesNode,
    Released,
    Workers,
)
from tests.world.adversarial.rotations import Rotates, RotationWorld, SwitchedOff, UpdateFails
from tests.world.adversarial.rules import RuleBroken
from tests.world.adversarial.settings import AFTER, LASTS, MACHINES, SEEDS, SOURCES, USERS, WHICH, WORKERS
from tests.world.adversarial.sources import Lie, Source
from tests.world.credentials import FIRST_TRUST, Interruption, accepted
from wdrip.models.api.conditions import Reason
from wdrip.models.change_state.change import ChangePhase
from wdrip.models.change_state.rotation import RotationPhase
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.change import sequencer
from wdrip.planning.rotation import machines

HISTORIES = 3 if list(SEEDS) == [0] else 15
"""Of one seed. Each takes up to two seconds, so the fixed seed plays only a few."""


def run_until(world: RotationWorld, holds: Callable[[], object]) -> None:
    for _ in range(200):
        world.loop.turn(patience=60)
        if holds():
            return
    pytest.fail("\n".join(world.loop.judge.log))


def rotate(world: RotationWorld, *actions: str) -> None:
    for action in actions:
        Rotates(0, action).happen(world)
        run_until(world, lambda: world.change.phase is ChangePhase.DONE)


def updated(world: RotationWorld) -> list[str]:
    acts = (act for act in world.loop.acts if act.step is StepKind.UPDATE_CREDENTIALS)
    return [instance_id for act in acts for instance_id in act.target.instance_ids]


def is_unharmed(world: RotationWorld) -> bool:
    return not any(act.step.traits.destructive for act in world.loop.acts)


def test_each_machine_is_updated_once_in_each_state_and_the_wait_is_no_stall() -> None:
    world = RotationWorld(3, 2)
    leader, second, third, *workers = world.cluster.hosts
    rotate(world, "start")
    assert (updated(world), world.cluster.backups) == ([second, third, leader, *workers] * 2, 3)
    world.play([Workers(3000, 3)])
    assert (world.rotation.phase, world.loop.exit_code()) == (RotationPhase.WAITING, 0)
    assert not world.loop.stalls.events
    rotate(world, "complete")
    assert updated(world)[10:] == [*list(world.cluster.hosts)[3:], second, third, leader]
    assert all(accepted(host.trust) == {2} for host in world.cluster.hosts.values())


@pytest.mark.parametrize("updates", [1, 5, 8])
def test_stop_returns_to_the_old_credentials(updates: int) -> None:
    world = RotationWorld(3, 1)
    Rotates(0).happen(world)
    run_until(world, lambda: len(updated(world)) == updates)
    rotate(world, "stop")
    assert all(accepted(host.trust) == {1} for host in world.cluster.hosts.values())


@pytest.mark.parametrize("where", Interruption)
@pytest.mark.parametrize(("masters", "spared"), [(1, 0), (3, 1), (1, 1)], ids=["only", "master", "worker"])
def test_failed_update_is_repeated_before_any_other(masters: int, spared: int, where: Interruption) -> None:
    world = RotationWorld(masters, 2)
    UpdateFails(0, where, spared).happen(world)
    rotate(world, "start")
    assert updated(world)[spared] == updated(world)[spared + 1]
    assert is_unharmed(world)


def test_updates_that_failed_while_a_worker_hung_do_not_count_after_its_reboot() -> None:
    world = RotationWorld(1, 1)
    PausesNode(0, 0, 1000).happen(world)
    world.play([Rotates(0), Hangs(0, 1), UpdateFails(0, Interruption.HALFWAY, spared=1, times=2)])
    assert [act.step for act in world.loop.acts if act.step.traits.replaces] == []
    assert world.rotation.phase is RotationPhase.WAITING


@pytest.mark.parametrize(
    "faults", [[], [Fails(0, Source.BUCKET, Lie.SILENT, 1, 1500)]], ids=["", "no bucket"]
)
def test_switched_off_worker_catches_up_after_the_old_credentials_are_retired(faults: list[Event]) -> None:
    world = RotationWorld(1, 3)
    SwitchedOff(0, 0, 600).happen(world)
    rotate(world, "start", "complete")
    away = world.cluster.workers(POOL)[0]
    assert away.trust == FIRST_TRUST and away.rejected
    world.play(faults)
    assert is_unharmed(world)


def test_paused_worker_that_looks_released_for_a_moment_gets_the_new_credentials() -> None:
    omissions = [Fails(0, source, Lie.LOSES, 1, 30) for source in (Source.TAGS, Source.IDS)]
    world = RotationWorld(3, 2)
    world.loop.turn()
    world.play([Rotates(0), SwitchedOff(0, 1, 30), *omissions])
    assert StepKind.DELETE_NODE in [act.step for act in world.loop.acts]
    assert not any(act.step.traits.replaces for act in world.loop.acts)
    assert world.rotation.phase is RotationPhase.WAITING


def test_worker_that_returns_catches_up_while_a_paused_master_holds_the_next_rotation() -> None:
    world = RotationWorld(1, 3)
    SwitchedOff(0, 0, 600).happen(world)
    rotate(world, "start", "complete")
    world.play([PausesNode(0, 0, 1500), Rotates(0)])
    assert is_unharmed(world)


def test_ready_worker_without_cloud_assistant_holds_only_the_completion_and_users_are_told() -> None:
    world = RotationWorld(1, 1)
    (worker,) = world.cluster.workers(POOL)
    world.cluster.lie(Source.ASSISTANT, Lie.LOSES, int(worker.id[-1]))
    rotate(world, "start")
    Rotates(0, "complete").happen(world)
    run_until(world, lambda: world.cluster.now() - world.change.started > timedelta(minutes=35))
    assert world.loop.exit_code() == 1 and world.cluster.is_ready(worker)
    world.cluster.tell_truth(Source.ASSISTANT)
    world.play([])
    assert world.rotation.phase is RotationPhase.COMPLETED


def test_a_stop_backs_off_while_it_waits_for_a_worker_that_needs_the_new_ca() -> None:
    world = RotationWorld(1, 1)
    (worker,) = world.cluster.workers(POOL)
    rotate(world, "start")
    world.cluster.lie(Source.ASSISTANT, Lie.LOSES, int(worker.id[-1]))
    world.loop.acts.clear()
    Rotates(0, "stop").happen(world)
    world.loop.turn()
    run_until(world, lambda: world.cluster.now() - world.change.started > timedelta(minutes=60))
    assert world.loop.exit_code() == 1 and updated(world).count(worker.id) < 15
    world.cluster.tell_truth(Source.ASSISTANT)
    world.play([])
    assert world.rotation.phase is RotationPhase.STOPPED


def test_paused_worker_does_not_hide_what_the_rotation_waits_for() -> None:
    world = RotationWorld(1, 2)
    for event in (SwitchedOff(0, 0, 3000), UpdateFails(0, Interruption.BEFORE, times=2), Rotates(0)):
        event.happen(world)
    run_until(world, lambda: len(updated(world)) == 2)
    world.loop.turn()
    assert world.loop.decision.reason_code == Reason.STEP_FAILED


def test_a_worker_that_was_skipped_during_an_outage_of_ecs_is_updated_before_the_stage_ends():
    world = RotationWorld(3, 1)
    outage = Fails(0, Source.IDS, Lie.SILENT, 1, 800)
    world.loop.turn()
    world.happen([Rotates(0), UpdateFails(0, Interruption.BEFORE, 3), outage, Rotates(70, "stop")])
    run_until(world, lambda: world.change.index > 0)
    assert world.cluster.workers(POOL)[0].trust == world.rotation.trust


def test_a_worker_that_was_skipped_before_an_outage_of_the_api_server_is_tried_again_before_the_stage_ends():
    world = RotationWorld(1, 2)
    world.loop.turn()
    world.happen(
        [Rotates(0), Fails(0, Source.IDS, Lie.LOSES, 2, 250), Fails(150, Source.API, Lie.LOSES, 1, 800)]
    )
    run_until(world, lambda: world.change.index > 1)
    assert all(host.trust == world.rotation.trust for host in world.cluster.workers(POOL))


@pytest.mark.parametrize("is_paused", [False, True])
def test_a_rotation_waits_for_a_ready_worker_that_ecs_still_lists_as_stopped(is_paused):
    world = RotationWorld(1, 1)
    (worker,) = world.cluster.workers(POOL)
    world.loop.turn()
    worker.status = "Stopped"
    Fails(0, Source.TAGS, Lie.LAGS, 1, 800).happen(world)
    worker.status = "Running"
    if is_paused:
        PausesNode(0, 1, 1000).happen(world)
    Rotates(0).happen(world)
    run_until(world, lambda: world.change and world.change.index > 1)
    assert worker.trust == world.rotation.trust


def test_a_worker_that_missed_a_rotation_catches_up_although_its_update_fails_in_the_next():
    first = [SwitchedOff(0, 0, 2500), Hangs(400, 0)]
    second = [Fails(400, Source.TAGS, Lie.SILENT, 1, 2500), UpdateFails(70, Interruption.BEFORE, 3, 4)]
    play(3, 2, None, [(Rotates(0), first), (Rotates(150), second), (Rotates(150), [])])


def test_a_node_that_is_lost_while_a_refusing_api_server_waits_for_a_paused_master_is_no_silent_stall():
    refusal = Fails(0, Source.API, Lie.LOSES, 1, 2500)
    play(3, 1, 0, [(Rotates(0), [NodeDeleted(0, 0), refusal])])


def test_a_repair_is_progress_if_a_refusing_api_server_hid_that_the_masters_were_once_as_close():
    refusal = Fails(0, Source.API, Lie.LOSES, 1, 2500)
    play(3, 1, None, [(Rotates(0), [Hangs(0, 0), refusal]), (Rotates(150), [NodeDeleted(0, 1)])])


def test_a_released_machine_that_ecs_still_lists_is_no_stall_while_its_node_is_paused():
    lag = Fails(0, Source.IDS, Lie.LAGS, 1, 2500)
    play(1, 2, None, [(Rotates(0), [lag, SwitchedOff(15, 0, 800), Released(45, 1)])])


@pytest.mark.parametrize(
    ("masters", "event", "voters"), [(1, Masters(0, 3), 3), (3, Masters(0, 5), 5), (3, Released(0, 0), 3)]
)
def test_masters_join_and_reject_nobody_while_the_completion_waits_for_a_worker(masters, event, voters):
    world = RotationWorld(masters, 1)
    cluster = world.cluster
    world.loop.turn()
    SwitchedOff(0, 0, 10**5).happen(world)
    rotate(world, "start")
    (worker,) = cluster.workers(POOL)
    worker.status, cluster.nodes[worker.node_name].paused = "Running", False
    UpdateFails(0, Interruption.BEFORE, 0, 400).happen(world)
    Rotates(0, "complete").happen(world)
    run_until(world, lambda: cluster.now() - world.change.started > timedelta(minutes=5))
    event.happen(world)
    run_until(world, lambda: worker.rejected or cluster.now() - world.change.started > timedelta(minutes=50))
    assert (cluster.voting(), worker.rejected, world.loop.exit_code()) == (voters, False, 1)
    cluster.interruptions.clear()
    world.play([])
    assert world.rotation.phase is RotationPhase.COMPLETED


def test_the_rules_notice_a_planner_that_drops_a_ca_too_early(monkeypatch) -> None:
    monkeypatch.setattr(sequencer, "update_before_drop", lambda _plane: None)
    rounds = [(Rotates(0), [SwitchedOff(0, 0, 300), UpdateFails(290, Interruption.BEFORE, 0, 20)])]
    with pytest.raises(RuleBroken, match="drops the CA"):
        play(3, 1, None, [*rounds, (Rotates(900), [])])


def test_the_rules_notice_a_planner_that_forgets_the_workers(monkeypatch) -> None:
    monkeypatch.setattr(machines._Machines, "workers", [])
    with pytest.raises(RuleBroken, match="behind"):
        rotate(RotationWorld(1, 1), "start")


SOON = st.sampled_from([0, 15, 30, 45, 70, 100, 150, 400])
"""An undisturbed request takes two or three minutes."""
REQUESTS = st.one_of(
    st.builds(Rotates, AFTER),
    st.builds(Rotates, st.sampled_from([400, 1500])),
    st.builds(Rotates, SOON, st.sampled_from(["stop", "stop", "start", "complete"])),
    st.builds(StopsChange, SOON),
)
OF_ROTATIONS = st.one_of(
    st.builds(UpdateFails, SOON, st.sampled_from(Interruption), WHICH, st.integers(1, 4)),
    st.builds(SwitchedOff, SOON, WHICH, LASTS),
    st.builds(Applies, AFTER, st.integers(0, 1)),
)
KINDS = [OF_ROTATIONS, *map(st.one_of, (MACHINES, USERS, WORKERS, SOURCES))]
FAULTS = st.lists(st.sampled_from(KINDS).flatmap(lambda kind: kind), min_size=1, max_size=3)
ROUNDS = st.lists(st.tuples(REQUESTS, FAULTS | st.just([])), min_size=1, max_size=4)


def play(masters: int, workers: int, paused: int | None, rounds: list[tuple[Event, list[Event]]]) -> None:
    """Play requests, each with the faults that follow it. Then a user completes or continues the rotation."""
    world, when = RotationWorld(masters, workers), 0
    if paused is not None:
        # The pause comes first, because wdrip cannot honour one that a lying source hides.
        PausesNode(0, paused, 1000).happen(world)
    world.loop.turn()
    for request, faults in rounds:
        when += request.after
        world.later(when, partial(request.happen, world))
        for fault in faults:
            world.later(when + fault.after, partial(fault.happen, world))
    world.play([])
    Rotates(0).happen(world)
    world.play([])


@pytest.mark.timeout(900)
@pytest.mark.parametrize("number", SEEDS)
@pytest.mark.long
def test_rotation_harms_nothing_and_reaches_every_machine(number: int) -> None:
    @seed(number)
    @settings(
        max_examples=HISTORIES,
        database=None,
        phases=[Phase.generate, Phase.shrink],
        suppress_health_check=[HealthCheck.too_slow],
    )
    @given(
        masters=st.sampled_from([3, 1]),
        workers=st.integers(1, 3),
        paused=st.sampled_from([None] * 6 + [0, 3]),
        faults=FAULTS,
        rounds=ROUNDS,
    )
    def check(masters: int, workers: int, paused: int | None, faults: list[Event], rounds: list) -> None:
        play(masters, workers, paused, [(Rotates(0), faults), *rounds])

    check()
