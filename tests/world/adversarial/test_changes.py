"""Outdated machines are replaced: chosen histories, then random ones with every fault of the world."""

from collections.abc import Callable
from datetime import timedelta

import pytest
from hypothesis import HealthCheck, Phase, given, seed, settings
from hypothesis import strategies as st

from tests.world.adversarial import history as happens
from tests.world.adversarial.changes import (
    FIRST_MINOR,
    Applies,
    ChangeWorld,
    EditsPool,
    GoesBack,
    LosesSpecTag,
    StopsChange,
)
from tests.world.adversarial.history import POOL, Event
from tests.world.adversarial.loop import Mishap
from tests.world.adversarial.settings import AFTER, MACHINES, SEEDS, SOURCES, USERS, WHICH, WORKERS
from tests.world.adversarial.sources import Lie, Source
from wdrip.models.api.conditions import Reason
from wdrip.models.change_state.change import ChangePhase
from wdrip.models.reconcile.step_kind import StepKind

HISTORIES = 25
"""Of one seed."""

FAILURES = [StepKind.JOIN_CONTROL_PLANE, StepKind.CHECK_MASTER]


def steps(world: ChangeWorld, kind: StepKind) -> list[str]:
    """The machines on which that step ran, in order."""
    return [act.target.instance_id for act in world.loop.acts if act.step is kind]


def master_ids(world: ChangeWorld) -> list[str]:
    return [master.id for master in world.cluster.masters()]


def run_until(world: ChangeWorld, event: Event, holds: Callable[[], object]) -> None:
    event.happen(world)
    for _ in range(100):
        world.loop.turn()
        if holds():
            return
    pytest.fail("\n".join(world.loop.judge.log))


def after_step(world: ChangeWorld, event: Event, kind: StepKind) -> None:
    run_until(world, event, lambda: steps(world, kind))


def observed_world(workers: int) -> ChangeWorld:
    """Its machines have no spec tag, so they count as made from the spec of the first pass."""
    world = ChangeWorld(1, workers)
    world.loop.turn()
    return world


def test_single_master_passes_through_two() -> None:
    world = ChangeWorld(1, 1)
    after_step(world, Applies(0), StepKind.DELETE_NODE)
    assert " ".join(act.step for act in world.loop.acts) == (
        "BackUp FinishStage RunStage LaunchMaster JoinEtcd PromoteMember JoinControlPlane CheckMaster "
        "SetBackends SetBackends Drain BackUp MoveLeader RemoveMember DeleteMachine FinishStage DeleteNode"
    )
    assert world.change.phase is ChangePhase.DONE
    (drain,) = (act for act in world.loop.acts if act.step is StepKind.DRAIN)
    assert drain.target.heirs == (world.cluster.masters()[0].node_name,)


def test_masters_are_replaced_one_at_a_time_and_the_leader_last() -> None:
    """Five replacements are more than healing may make in an hour."""
    world, counts = ChangeWorld(5, 0), []
    old, zones = master_ids(world), sorted(master.zone for master in world.cluster.masters())

    def is_done() -> bool:
        counts.append(len(world.cluster.masters()))
        return not world.change.is_active

    run_until(world, Applies(0), is_done)
    assert steps(world, StepKind.REMOVE_MEMBER) == [*old[1:], old[0]]
    assert steps(world, StepKind.MOVE_LEADER) == old[:1]
    assert set(counts) == {5, 6}
    assert sorted(master.zone for master in world.cluster.masters()) == zones
    assert world.cluster.now() - world.change.started < timedelta(hours=1)


def test_outdated_master_stays_without_a_change() -> None:
    world = ChangeWorld(3, 0)
    for master in world.cluster.masters():
        master.spec = "another"
    world.play([])
    assert world.loop.acts == []


@pytest.mark.parametrize("masters", [1, 3])
@pytest.mark.parametrize("step", FAILURES)
def test_failing_master_is_removed_and_the_change_says_why(step: StepKind, masters: int) -> None:
    world = ChangeWorld(masters, 0)
    old, sans = master_ids(world), world.loop.record.config.sans
    world.play([Applies(0, fails=step)])
    assert world.change.phase is ChangePhase.STOPPED
    assert f"{step.value} failed on the new master i-master" in world.change.message
    assert "unknown flag" in world.change.message
    assert (master_ids(world), world.loop.record.config.sans) == (old, sans)
    assert len(steps(world, StepKind.LAUNCH_MASTER)) == 1
    assert not steps(world, StepKind.SET_BACKENDS)


def test_failed_changes_delay_neither_healing_nor_the_corrected_change() -> None:
    world = ChangeWorld(3, 0)
    began = world.cluster.now()
    for _ in range(3):
        failing = Applies(0, fails=StepKind.JOIN_CONTROL_PLANE)
        run_until(world, failing, lambda: world.change.phase is ChangePhase.STOPPED)
    run_until(world, happens.Released(0, 1), lambda: len(steps(world, StepKind.LAUNCH_MASTER)) == 4)
    run_until(world, Applies(0), lambda: world.change.phase is ChangePhase.DONE)
    assert world.cluster.now() - began < timedelta(hours=1)


@pytest.mark.parametrize("step", [StepKind.DRAIN, StepKind.REMOVE_MEMBER])
def test_change_ends_if_another_master_is_released_while_an_outdated_one_leaves(step: StepKind) -> None:
    world = ChangeWorld(3, 0)
    begin = world.loop.judge.begin

    def release_during_the_step(act) -> None:
        begin(act)
        if act.step is step and len(steps(world, step)) == 1:
            other = next(host for host in world.cluster.masters() if host.id != act.target.instance_id)
            world.later(1, lambda: world.cluster.hosts.pop(other.id))

    world.loop.judge.begin = release_during_the_step
    world.play([Applies(0)])
    assert world.change.phase is ChangePhase.DONE
    assert world.cluster.voting() == 3


def test_change_stops_if_no_zone_has_a_machine() -> None:
    world = ChangeWorld(1, 0)
    world.cluster.in_stock = False
    world.play([Applies(0)])
    assert "no zone could provide a new master" in world.change.message
    assert "NoStock" in world.change.message


def test_new_master_that_never_becomes_ready_stops_the_change() -> None:
    world = ChangeWorld(3, 0)
    old = master_ids(world)
    after_step(world, Applies(0), StepKind.JOIN_CONTROL_PLANE)
    happens.Breaks(0, 3, StepKind.DELETE_MACHINE, happens.Part.KUBELET).happen(world)
    world.pass_time(60)
    world.play([])
    assert master_ids(world) == old
    assert "did not become healthy" in world.change.message


def test_broken_old_master_leaves_first_and_the_change_goes_on() -> None:
    world = ChangeWorld(3, 0)
    leader = master_ids(world)[0]
    after_step(world, Applies(0), StepKind.LAUNCH_MASTER)
    world.cluster.hosts[leader].fault = StepKind.DELETE_MACHINE
    world.play([])
    assert steps(world, StepKind.REMOVE_MEMBER)[0] == leader
    assert world.change.phase is ChangePhase.DONE


def test_master_that_healing_launches_from_a_bad_spec_is_replaced_by_a_good_one() -> None:
    world = ChangeWorld(3, 0)
    after_step(world, Applies(0, fails=StepKind.CHECK_MASTER), StepKind.RUN_STAGE)
    world.cluster.lose(master_ids(world)[1])
    world.play([])
    assert world.change.phase is ChangePhase.STOPPED
    assert not {master.spec for master in world.cluster.masters()} & world.cluster.bad_specs.keys()


@pytest.mark.parametrize("step", [StepKind.LAUNCH_MASTER, StepKind.PROMOTE_MEMBER, StepKind.DRAIN])
def test_stopped_change_leaves_the_old_master_in_service(step: StepKind) -> None:
    world = ChangeWorld(1, 0)
    old = master_ids(world)
    after_step(world, Applies(0), step)
    StopsChange(0).happen(world)
    world.play([])
    assert master_ids(world) == old


def test_change_ends_although_the_learner_fails_just_before_its_promotion() -> None:
    world = ChangeWorld(1, 0)
    world.play([Applies(0), happens.Loops(400, 1, 6), happens.CutOff(5, 0, 250)])
    refused, promoted = steps(world, StepKind.PROMOTE_MEMBER)
    assert master_ids(world) == [refused] == [promoted]


def test_change_waits_for_a_paused_master_and_says_so() -> None:
    world = ChangeWorld(3, 0)
    paused = world.cluster.masters()[1]
    world.cluster.nodes[paused.node_name].paused = True
    run_until(world, Applies(0), lambda: len(steps(world, StepKind.DELETE_NODE)) == 2)
    world.loop.turn()
    assert f"the outdated master {paused.id} is held" in world.loop.decision.reason


def test_half_written_configuration_does_not_block_healing() -> None:
    world = ChangeWorld(3, 0)
    after_step(world, Applies(0), StepKind.FINISH_STAGE)
    world.loop.mishaps.append(Mishap.BREAKS)
    world.loop.turn()
    world.cluster.lose(master_ids(world)[1])
    world.play([])
    assert world.change.phase is ChangePhase.DONE


def test_lost_spec_tag_is_restored_and_replaces_no_master() -> None:
    world = ChangeWorld(1, 0)
    after_step(world, Applies(0), StepKind.CHECK_MASTER)
    LosesSpecTag(0, 1).happen(world)
    run_until(world, happens.Resumed(0), lambda: not world.change.is_active)
    assert len(steps(world, StepKind.LAUNCH_MASTER)) == 1
    assert world.cluster.masters()[0].has_spec_tag


@pytest.mark.parametrize("stops", [False, True])
def test_failed_master_that_is_paused_for_debugging_replaces_no_working_one(stops: bool) -> None:
    world = ChangeWorld(3, 0)
    old, failures = master_ids(world), 1 if stops else 2
    failing = Applies(0, fails=StepKind.CHECK_MASTER)
    run_until(world, failing, lambda: len(steps(world, StepKind.CHECK_MASTER)) == failures)
    node = world.cluster.nodes[world.cluster.masters()[-1].node_name]
    node.paused = True
    world.happen([StopsChange(0)] * stops + [happens.Resumed(600)])
    assert (world.loop.decision.reason_code, set(world.cluster.backends)) == (Reason.NODE_PAUSED, set(old))
    node.paused = False
    world.play([])
    assert master_ids(world) == old


def test_new_master_is_checked_after_a_pause_of_days() -> None:
    world = ChangeWorld(1, 0)
    old = master_ids(world)
    after_step(world, Applies(0, fails=StepKind.CHECK_MASTER), StepKind.JOIN_CONTROL_PLANE)
    happens.Paused(0, 2 * 86400).happen(world)
    world.loop.turn()
    world.pass_time(2 * 86400)
    world.play([])
    assert master_ids(world) == old


def test_master_that_was_uncordoned_after_a_stop_is_drained_again() -> None:
    world = ChangeWorld(3, 0)
    after_step(world, Applies(0), StepKind.DRAIN)
    run_until(world, StopsChange(0), lambda: not world.change.is_active)
    world.cluster.scale(5)
    run_until(world, happens.Resumed(0), lambda: not world.unfinished())
    world.loop.acts.clear()
    world.play([Applies(0)])
    assert steps(world, StepKind.DRAIN) == steps(world, StepKind.REMOVE_MEMBER)


def test_nodes_that_all_become_unready_hold_the_rollout_and_healing() -> None:
    """As when a webhook that has lost its pod refuses their heartbeats."""
    world = observed_world(3)
    after_step(world, EditsPool(0), StepKind.SHRINK_POOL)
    workers = world.cluster.workers(POOL)
    for host in workers:
        host.fault = StepKind.DELETE_MACHINE
    world.happen([happens.Resumed(3600)])
    assert world.cluster.workers(POOL) == workers


def test_paused_new_worker_node_that_is_not_ready_replaces_no_working_one() -> None:
    world = observed_world(2)
    after_step(world, EditsPool(0), StepKind.GROW_POOLS)
    new = world.cluster.workers(POOL)[-1]
    new.fault, world.cluster.nodes[new.node_name].paused = StepKind.REBOOT, True
    world.happen([happens.Resumed(600)])
    assert not steps(world, StepKind.SHRINK_POOL)


def test_upgrade_stops_if_new_worker_nodes_pass_the_check_and_fail_later() -> None:
    world = ChangeWorld(1, 6)
    Applies(0, minors=1).happen(world)
    while world.change is None or world.change.is_active:
        world.loop.turn()
        new = [host for host in world.cluster.workers(POOL) if host.minor > FIRST_MINOR]
        if new and world.loop.acts[-1].step is StepKind.SHRINK_POOL:
            new[-1].fault = StepKind.DELETE_MACHINE
    assert "became unhealthy and had to be replaced" in world.change.message
    world.play([])
    assert sum(host.minor == FIRST_MINOR for host in world.cluster.workers(POOL)) >= 4


def test_surplus_machine_of_an_earlier_edit_replaces_none_unchecked() -> None:
    world = observed_world(2)
    old = world.cluster.workers(POOL)
    world.loop.mishaps.append(Mishap.BREAKS)
    after_step(world, EditsPool(0, fails=True), StepKind.GROW_POOLS)
    EditsPool(0, fails=True).happen(world)
    world.play([])
    assert world.cluster.workers(POOL) == old


def test_pool_without_surge_checks_the_machine_of_a_failed_step_and_buys_no_other() -> None:
    world = observed_world(2)
    after_step(world, EditsPool(0, surge=0), StepKind.SHRINK_POOL)
    world.loop.mishaps.append(Mishap.BREAKS)
    sizes = set()

    def is_done() -> bool:
        sizes.add(len(world.cluster.workers(POOL)))
        return not world.unfinished()

    run_until(world, happens.Resumed(0), is_done)
    assert sizes == {1, 2}


def test_pool_without_surge_keeps_its_last_machine_until_a_sold_out_launch_succeeds() -> None:
    world = ChangeWorld(1, 3)
    world.play([EditsPool(0, 0, 0), happens.NoStock(0, 2500), happens.Workers(400, 1)])
    reasons = [act.reason for act in world.loop.acts if act.step is StepKind.GROW_POOLS]
    assert "pool a replaces outdated machines, 1 of 1 are left" in reasons
    assert "pool a has 0 of 1 machines" not in reasons


def test_failed_replacement_of_a_master_does_not_postpone_the_stall_of_a_change_that_cannot_stop() -> None:
    world = ChangeWorld(1, 0)
    outage = happens.Fails(0, Source.BUCKET, Lie.SILENT, 1, 2500)
    world.play([Applies(400, 0, StepKind.JOIN_CONTROL_PLANE), happens.Hangs(400, 0), outage])
    stall = next(event for event in world.loop.stalls.events if event.reason == "Stalled")
    assert (stall.subject, "the bucket is unreachable" in stall.message) == ("masterset", True)


@pytest.mark.parametrize("earlier", [[], [EditsPool(0, 0, 1)]], ids=["first rollout", "second rollout"])
def test_deletion_of_a_broken_outdated_machine_is_no_progress_even_if_one_may_be_unavailable(earlier) -> None:
    world = observed_world(1)
    world.play(earlier)
    began = world.cluster.now()
    fault = happens.Breaks(0, 1, StepKind.DELETE_MACHINE, happens.Part.KUBELET)
    world.play([fault, EditsPool(0, 1, 1, fails=True), happens.NoStock(400, 2500)])
    stall = next(event for event in world.loop.stalls.events if event.reason == "Stalled")
    assert stall.at - began < timedelta(minutes=40)


def test_pool_without_surge_keeps_its_last_machine_if_the_launch_after_a_sold_out_one_fails_its_check():
    world = ChangeWorld(1, 3)
    world.play([EditsPool(0, 0, 0, fails=True), happens.NoStock(0, 800), happens.Workers(400, 1)])
    assert "pool a has 0 of 1 machines" not in [act.reason for act in world.loop.acts]


def test_chain_takes_every_machine_through_each_minor_version() -> None:
    world = ChangeWorld(1, 2)
    world.play([Applies(0, minors=2)])
    assert {host.minor for host in world.cluster.hosts.values()} == {FIRST_MINOR + 2}
    assert len(steps(world, StepKind.REMOVE_MEMBER)) == 2


def test_rollback_from_the_middle_replaces_only_the_new_master() -> None:
    world = ChangeWorld(3, 1)
    after_step(world, Applies(0, minors=1), StepKind.DELETE_MACHINE)
    *old, new = master_ids(world)
    GoesBack(0).happen(world)
    world.play([])
    assert {host.minor for host in world.cluster.hosts.values()} == {FIRST_MINOR}
    assert (master_ids(world)[:2], steps(world, StepKind.REMOVE_MEMBER)[1:]) == (old, [new])


@pytest.mark.long
@pytest.mark.parametrize("remedy", [StepKind.RESTART_SERVICES, StepKind.DELETE_MACHINE])
def test_the_only_old_master_is_healed_if_its_kubelet_fails_and_so_does_its_replacement(remedy) -> None:
    world = ChangeWorld(1, 0)
    after_step(world, Applies(0, 0, StepKind.CHECK_MASTER), StepKind.JOIN_ETCD)
    old, new = master_ids(world)
    happens.Breaks(0, 0, remedy, happens.Part.KUBELET).happen(world)
    world.pass_time(240)
    world.play([])
    assert new not in master_ids(world)
    assert (old in master_ids(world)) == (remedy is StepKind.RESTART_SERVICES)


FAILING = st.sampled_from([None, None, None, *FAILURES, StepKind.GROW_POOLS])
CHANGES = st.builds(Applies, AFTER, st.integers(0, 2), FAILING)
EDITS = st.builds(EditsPool, AFTER, st.integers(0, 2), st.integers(0, 1), st.booleans())
REQUESTS = [
    CHANGES,
    EDITS,
    st.builds(StopsChange, AFTER),
    st.builds(GoesBack, AFTER),
    st.builds(LosesSpecTag, AFTER, WHICH),
]
FAULTS = st.lists(st.one_of(*MACHINES, *USERS, *WORKERS, *SOURCES * 4, *REQUESTS * 2), min_size=1, max_size=5)


def test_a_removal_that_ecs_shows_late_counts_as_progress_when_it_is_shown() -> None:
    ChangeWorld(1, 1).play([EditsPool(0, 0, 0, False), happens.Fails(0, Source.IDS, Lie.LAGS, 1, 2500)])


def test_a_deleted_machine_that_ecs_still_lists_uses_up_max_unavailable_after_failed_removals() -> None:
    lag = happens.Fails(0, Source.TAGS, Lie.LAGS, 1, 800)
    ChangeWorld(1, 2).play([EditsPool(0, 0, 0, False), happens.Loops(0, 0, 12), lag])


@pytest.mark.timeout(900)
@pytest.mark.parametrize("number", SEEDS)
@pytest.mark.parametrize("first", [CHANGES, EDITS], ids=["cluster", "pool"])
@pytest.mark.long
def test_change_harms_nothing_and_ends(first: st.SearchStrategy[Event], number: int) -> None:
    @seed(number)
    @settings(
        max_examples=HISTORIES,
        database=None,
        phases=[Phase.generate, Phase.shrink],
        suppress_health_check=[HealthCheck.too_slow],
    )
    @given(masters=st.sampled_from([1, 3]), workers=st.integers(0, 3), change=first, events=FAULTS)
    def play(masters: int, workers: int, change: Event, events: list[Event]) -> None:
        ChangeWorld(masters, workers).play([change, *events])

    play()
