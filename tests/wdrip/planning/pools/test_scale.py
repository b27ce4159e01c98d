"""A pool reaches its desired size step by step, whatever fails, and never exceeds it."""

from datetime import timedelta
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.wdrip.planning.pods_and_nodes import NOW, ago
from tests.wdrip.planning.pools.observations import (
    ZONES,
    H,
    J,
    K,
    a_pool,
    attempt,
    grow_failed,
    machine,
    ready,
    removed,
    seen,
)
from tests.world.planes import marked, plane
from tests.world.planners import plan_pool, plan_pools
from wdrip.models.observation.cluster import (
    Discovery,
    MachineState,
    NodePoolState,
    NodeState,
)
from wdrip.models.observation.pools import NodeLoad, PoolObservation, ScalingDecision
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.decision import Act, Decision, Settled, Wait
from wdrip.models.reconcile.machine import KnownMachine
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.pools.backoff import why_unavailable, why_zonal_launch_failed, why_zone_is_unavailable
from wdrip.planning.pools.grow import MAX_LAUNCHES
from wdrip.planning.pools.machines import classify_machines
from wdrip.planning.pools.recheck import confirm_removals
from wdrip.planning.pools.shrink import MAX_REMOVALS


def plan(
    pool: NodePoolState,
    machines: list[MachineState],
    nodes: list[NodeState] | None = None,
    attempts: tuple[Attempt, ...] = (),
    joined: tuple[str, ...] = (),
    facts: PoolObservation | None = None,
    scaling: ScalingDecision | None = None,
) -> Decision:
    memory = marked(Memory(attempts=attempts), joined=joined)
    return plan_pool(
        plane(seen([pool], machines, nodes), memory), pool, facts or PoolObservation(), ZONES, scaling
    )


def launched(decision: Decision) -> list[str]:
    assert isinstance(decision, Act), decision
    assert decision.step is StepKind.GROW_POOLS
    return [launch.zone_id for launch in decision.target.launches]


def expect_wait(decision: Decision) -> Wait:
    assert isinstance(decision, Wait), decision
    return decision


# Growth


def test_pool_at_its_desired_size_is_settled() -> None:
    assert plan(a_pool(2), [machine(1), machine(2)]) == Settled()
    assert plan(a_pool(0), []) == Settled()


@pytest.mark.parametrize(
    ("there", "desired", "zones"),
    [
        ([], 1, [K]),
        ([], 4, [K, H, J, K]),
        ([K, K], 5, [H, J, H]),
        ([K, H, J], 4, [K]),
        ([], 25, [K, H, J] * 3 + [K]),
    ],
)
def test_growth_is_one_bounded_batch_spread_over_the_zones(
    there: list[str], desired: int, zones: list[str]
) -> None:
    machines = [machine(number, zone=zone) for number, zone in enumerate(there)]
    assert launched(plan(a_pool(desired), machines)) == zones
    assert len(zones) <= MAX_LAUNCHES


def test_pools_zones_override_the_clusters() -> None:
    assert launched(plan(a_pool(3, infra={"zones": [J, H]}), [])) == [J, H, J]


def test_joining_machines_count_and_limit_the_batch() -> None:
    young = [machine(number, minutes=1) for number in range(8)]
    joined = tuple(attempt(item.instance_id, StepKind.GROW_POOLS, Outcome.DONE, 0) for item in young)
    assert len(launched(plan(a_pool(20), young, nodes=[], attempts=joined))) == MAX_LAUNCHES - 8
    waiting = expect_wait(plan(a_pool(8), young, nodes=[], attempts=joined))
    assert waiting.until == NOW + timedelta(minutes=9)
    assert "i-0, i-1, i-2 and 5 more" in waiting.reason
    assert "12:09:00 UTC" in waiting.reason


def test_interrupted_joins_are_resumed_with_the_missing_launches() -> None:
    there = [machine(1), machine(2, zone=H, minutes=1), machine(3, zone=J, minutes=1)]
    nodes = [ready(there[0]), ready(there[1], Health.UNHEALTHY)]
    decision = plan(a_pool(4), there, nodes)
    assert isinstance(decision, Act)
    assert decision.step is StepKind.GROW_POOLS
    assert [(launch.instance_id, launch.zone_id) for launch in decision.target.launches] == [
        ("i-2", H),
        ("i-3", J),
        ("", K),
    ]
    assert "3 of 4" in decision.reason
    assert "i-2, i-3 was interrupted" in decision.reason
    complete = plan(a_pool(3), there, nodes)
    assert launched(complete) == [H, J]
    # One that is not wanted any more is not helped in.
    assert removed(plan(a_pool(2), there, nodes)) == ["i-2"]


def test_resumed_joins_limit_the_batch_and_wait_after_failures() -> None:
    young = [machine(number, minutes=1) for number in range(12)]
    assert len(launched(plan(a_pool(20), young, nodes=[]))) == MAX_LAUNCHES
    broken = (grow_failed("", 3), grow_failed("", 0.1))
    assert expect_wait(plan(a_pool(12), young, nodes=[], attempts=broken)).reason_code == "LaunchFailed"


# What fails


@pytest.mark.parametrize(
    ("minutes", "node", "attempts", "joined", "state"),
    [
        (1, None, (), (), "joining"),
        (9.9, None, (), (), "joining"),
        (10, None, (), (), "failed"),
        (1, None, (grow_failed("i-1", 0),), (), "failed"),
        (60, None, (), ("i-1",), "unhealthy"),
        (1, Health.UNHEALTHY, (), (), "joining"),
        (60, Health.UNHEALTHY, (), (), "unhealthy"),
        (60, Health.UNKNOWN, (), (), "unhealthy"),
        (1, Health.UNHEALTHY, (grow_failed("i-1", 0),), (), "failed"),
        (60, Health.HEALTHY, (grow_failed("i-1", 50),), (), "ready"),
        (5, Health.UNHEALTHY, (attempt("i-1", StepKind.GROW_POOLS, Outcome.DONE, 1),), (), "unhealthy"),
    ],
)
def test_machines_are_classified_by_state(
    minutes: float,
    node: Health | None,
    attempts: tuple[Attempt, ...],
    joined: tuple[str, ...],
    state: str,
) -> None:
    one = machine(1, minutes=minutes)
    nodes = [] if node is None else [ready(one, node)]
    found = classify_machines(
        plane(seen([], [one], nodes), marked(Memory(attempts=attempts), joined=joined)), "a"
    )
    assert getattr(found, state) == (one,)
    assert found.all == (one,)


def test_machine_that_was_ready_after_a_failed_launch_is_left_to_healing() -> None:
    one = machine(1)
    nodes = [ready(one, Health.UNKNOWN, ready_changed=ago(minutes=5))]
    memory = Memory(attempts=(grow_failed("i-1", 50),))
    assert classify_machines(plane(seen([], [one], nodes), memory), "a").unhealthy == (one,)


def test_failed_machine_is_replaced() -> None:
    machines = [machine(1), machine(2, minutes=11)]
    decision = plan(a_pool(2), machines, nodes=[ready(machines[0])])
    assert removed(decision) == ["i-2"]
    assert launched(plan(a_pool(2), machines[:1])) == [H]


def test_undeletable_failed_machine_does_not_block_growth() -> None:
    machines = [machine(1), machine(2, minutes=20)]
    undeletable = (attempt("i-2", StepKind.SHRINK_POOL, Outcome.FAILED, 1),)
    assert launched(plan(a_pool(2), machines, [ready(machines[0])], undeletable)) == [H]


def test_a_failed_machine_is_reported_until_its_removal_is_retried() -> None:
    machines = [machine(1), machine(2, minutes=20)]

    def after(minutes):
        failure = attempt("i-2", StepKind.SHRINK_POOL, Outcome.FAILED, minutes, detail="no answer")
        return plan(a_pool(1), machines, [ready(machines[0])], (failure,))

    assert "i-2 stays: no answer" in expect_wait(after(1)).reason
    assert removed(after(3)) == ["i-2"]


def test_unhealthy_machine_is_reported_but_not_replaced() -> None:
    machines = [machine(1), machine(2)]
    decision = plan(a_pool(2), machines, [ready(machines[0]), ready(machines[1], Health.UNKNOWN)])
    assert expect_wait(decision).reason_code == "NotReady"


@pytest.mark.parametrize(
    ("failures", "last", "pause"),
    [(1, 0.1, None), (2, 0.5, 1), (2, 1.0, None), (3, 1.5, 2), (5, 7, 8), (9, 29, 30), (9, 30, None)],
)
def test_failing_launches_back_off_exponentially(failures: int, last: float, pause: float | None) -> None:
    attempts = tuple(
        grow_failed(f"i-{number}", last + 40 * (failures - 1 - number), detail=f"no Node{'!' * number}")
        for number in range(failures)
    )
    decision = plan(a_pool(1), [], attempts=attempts)
    if pause is None:
        assert launched(decision)
        return
    waiting = expect_wait(decision)
    assert waiting.until == ago(minutes=last) + timedelta(minutes=pause)
    assert (waiting.reason_code, "no Node" in waiting.reason) == ("LaunchFailed", True)


def test_launches_that_create_no_machine_are_retried_every_two_minutes_and_push_out_no_other_attempt() -> (
    None
):
    joined = attempt("i-1", StepKind.GROW_POOLS, Outcome.DONE, 200)
    failed = (grow_failed(K, 1 + 2 * batch) for batch in range(60) for _ in range(MAX_LAUNCHES))
    memory = Memory(attempts=(joined, *sorted(failed, key=lambda one: one.finished))).at(NOW)
    assert (memory.attempts[0], len(memory.attempts)) == (joined, 1 + 12 * MAX_LAUNCHES)
    waiting = expect_wait(plan(a_pool(1), [], attempts=memory.attempts))
    assert (waiting.until, waiting.reason[:26]) == (NOW + timedelta(minutes=1), "12 or more launches failed")


def test_exceeded_quota_has_its_own_reason() -> None:
    attempts = grow_failed(K, 3), grow_failed(K, 0.1, over_quota=True)
    assert expect_wait(plan(a_pool(1), [], attempts=attempts)).reason_code == "QuotaExceeded"


def same_failures(number: int, minutes: float) -> tuple[Attempt, ...]:
    """Machines that came and failed for the same reason, the last one some minutes ago."""
    return tuple(
        grow_failed(f"i-{item}", minutes + 40 * item, detail=f"i-{item} did not join at 12:0{item}")
        for item in range(number)
    )


def test_repeated_identical_failures_stop_launches_for_hours() -> None:
    rare = expect_wait(plan(a_pool(5), [], attempts=same_failures(6, 31)))
    assert rare.until == ago(minutes=31) + timedelta(hours=6)
    assert "spec changes" in rare.reason
    assert launched(plan(a_pool(5), [], attempts=same_failures(5, 31)))
    assert len(launched(plan(a_pool(5), [], attempts=same_failures(6, 361)))) == 1, "a single one is tried"
    new_spec = PoolObservation(spec_changed=ago(minutes=1))
    assert len(launched(plan(a_pool(5), [], attempts=same_failures(6, 31), facts=new_spec))) == 5


def test_failures_six_hours_apart_still_count_as_a_series() -> None:
    memory = Memory()
    for hours in range(36, 0, -6):
        memory = memory.record(same_failures(1, hours * 60)[0])
    assert len(launched(plan(a_pool(5), [], attempts=memory.attempts))) == 1


def test_different_failures_do_not_stop_launches() -> None:
    other = (grow_failed("i-9", 31, detail="no connection"),)
    earlier = tuple(failure for failure in same_failures(6, 71))
    assert launched(plan(a_pool(1), [], attempts=(*earlier, *other)))


def test_machine_for_pods_that_are_bound_to_a_zone_is_launched_only_there() -> None:
    needs = ScalingDecision(desired=3, reason="two pods found no room", required_zones=(H,))
    decision = plan(a_pool(3), [machine(1, zone=H)], scaling=needs)
    assert launched(decision) == [H, K]
    assert isinstance(decision, Act)
    assert [launch.only_here for launch in decision.target.launches] == [True, False]


def test_zone_without_stock_is_skipped_but_the_pool_is_not() -> None:
    failed = tuple(grow_failed(H, minutes, only_in=H, detail="no stock") for minutes in (2, 1))
    pool = a_pool(2)

    def closed(*attempts: Attempt, zone: str = H, **known: Any) -> str:
        found = plane(seen([pool], [machine(1)]), Memory(attempts=attempts, **known))
        return why_zone_is_unavailable(found, pool, PoolObservation(), zone)

    assert "no stock" in closed(*failed)
    assert closed(*failed, zone=K) == ""
    assert closed(failed[0]) == "", "the first failure is tried again at once"
    came = attempt("i-2", StepKind.GROW_POOLS, Outcome.DONE, 0)
    assert closed(*failed, came), "one that came elsewhere says nothing of this zone"
    there = {"i-2": KnownMachine(zone_id=H, created=NOW, seen=NOW)}
    assert closed(*failed, came, machines=there) == ""
    found = plane(seen([pool], [machine(1)]), Memory(attempts=failed))
    assert why_unavailable(found, pool, PoolObservation(), classify_machines(found, pool.name)) == ""
    assert why_zonal_launch_failed(found, pool) == "no stock"
    written = attempt("", StepKind.SET_DESIRED, Outcome.DONE, 0)
    found = plane(seen([pool], [machine(1)]), Memory(attempts=(*failed, written)))
    assert why_zonal_launch_failed(found, pool) == "", "a number that was written since counts"


def rejected(subject: str, minutes: float, **more: Any) -> Attempt:
    return attempt(
        subject, StepKind.SHRINK_POOL, Outcome.FAILED, minutes, detail="protected", not_deletable=True, **more
    )


def test_no_other_machine_is_removed_instead_of_an_undeletable_one() -> None:
    machines = [machine(1), machine(2, minutes=50), machine(3, minutes=40)]
    waiting = expect_wait(plan(a_pool(2), machines, attempts=(rejected("i-3", 5),)))
    assert (waiting.reason_code, waiting.until) == ("NotDeletable", ago(minutes=5) + timedelta(minutes=30))
    assert "i-3 stays: protected" in waiting.reason
    fewer = plan(a_pool(1), machines, attempts=(rejected("i-3", 5),))
    assert isinstance(fewer, Act)
    assert fewer.target.instance_ids == ("i-2",)
    again = plan(a_pool(2), machines, attempts=(rejected("i-3", 31),))
    assert isinstance(again, Act)
    assert again.target.instance_ids == ("i-3",)
    rarer = expect_wait(plan(a_pool(2), machines, attempts=(rejected("i-3", 90), rejected("i-3", 31))))
    assert rarer.until == ago(minutes=31) + timedelta(hours=1)


def test_no_other_machine_is_removed_instead_of_one_without_a_node() -> None:
    machines = [machine(1), machine(2, minutes=50)]
    failure = attempt("i-2", StepKind.SHRINK_POOL, Outcome.FAILED, 1, detail="no answer")
    waiting = expect_wait(plan(a_pool(1), machines, [ready(machines[0])], (failure,), joined=("i-1", "i-2")))
    assert "i-2 stays: no answer" in waiting.reason


@pytest.mark.parametrize("discovery", [Discovery.BY_ID, Discovery.UNCLEAR])
def test_shrink_waits_for_an_undeletable_machine_that_ecs_no_longer_lists(discovery: Discovery) -> None:
    unlisted = machine(3, minutes=40).model_copy(update={"discovery": discovery})
    machines = [machine(1), machine(2, minutes=50), unlisted]
    waiting = expect_wait(plan(a_pool(1), machines, attempts=(rejected("i-3", 5),)))
    assert "i-3" in waiting.reason


def test_cordon_left_by_an_interrupted_removal_is_removed() -> None:
    one = machine(1)
    left = ready(one, unschedulable=True, cordoned_by_wdrip=True)
    decision = plan(a_pool(1), [one], [left])
    assert isinstance(decision, Act)
    assert (decision.step, decision.target.node_name) == (StepKind.UNCORDON, one.node_name)
    by_user = ready(one, unschedulable=True)
    assert isinstance(plan(a_pool(1), [one], [by_user]), Settled)
    assert isinstance(removal := plan(a_pool(0), [one], [left]), Act)
    assert removal.step is StepKind.SHRINK_POOL


def test_failed_batch_counts_once_and_a_success_or_new_spec_ends_the_backoff() -> None:
    batch = tuple(grow_failed(f"i-{number}", 0.1) for number in range(5))
    earlier = (grow_failed("i-9", 5),)
    good = (attempt("i-8", StepKind.GROW_POOLS, Outcome.DONE, 2),)
    assert launched(plan(a_pool(1), [], attempts=batch))
    assert expect_wait(plan(a_pool(1), [], attempts=(*earlier, *batch)))
    assert launched(plan(a_pool(1), [], attempts=(*earlier, *good, *batch)))
    new_spec = PoolObservation(spec_changed=ago(minutes=0.05))
    assert launched(plan(a_pool(1), [], attempts=(*earlier, *batch), facts=new_spec))


# Shrinking


def test_order_of_removal() -> None:
    """Broken, cordoned, empty, without bare pods, newest: each alone decides."""
    machines = [machine(number, minutes=100 - number) for number in range(1, 7)]
    nodes = [
        ready(machines[0], Health.UNHEALTHY),
        ready(machines[1], unschedulable=True),
        *map(ready, machines[2:]),
    ]
    loads = {
        machines[0].node_name: NodeLoad(pods=9, bare=9),
        machines[1].node_name: NodeLoad(pods=9, bare=9),
        machines[3].node_name: NodeLoad(pods=2, bare=0),
        machines[4].node_name: NodeLoad(pods=1, bare=0),
        machines[5].node_name: NodeLoad(pods=1, bare=1),
    }
    order: list[str] = []
    for desired in range(5, 0, -1):
        (gone,) = removed(plan(a_pool(desired), machines, nodes, facts=PoolObservation(loads=loads)))
        order.append(gone)
        keep = [i for i, each in enumerate(machines) if each.instance_id != gone]
        machines, nodes = [machines[i] for i in keep], [nodes[i] for i in keep]
    assert order == ["i-1", "i-2", "i-3", "i-5", "i-4"]
    assert machines[0].instance_id == "i-6"


def test_pool_shrinks_in_bounded_batches() -> None:
    machines = [machine(number) for number in range(12)]
    assert len(removed(plan(a_pool(0), machines))) == MAX_REMOVALS
    assert len(removed(plan(a_pool(10), machines))) == 2


def test_machine_with_a_blocked_drain_is_skipped_for_another() -> None:
    machines = [machine(1, minutes=10), machine(2, minutes=20)]
    blocked = attempt(
        "i-1", StepKind.SHRINK_POOL, Outcome.FAILED, 5, detail="budget default/web blocks default/w"
    )
    assert removed(plan(a_pool(1), machines, attempts=(blocked,))) == ["i-2"]
    decision = expect_wait(plan(a_pool(0), machines[:1], attempts=(blocked,)))
    assert decision.until == NOW + timedelta(minutes=25)
    assert "default/web blocks default/w" in decision.reason
    assert "12:25:00 UTC" in decision.reason
    later = blocked.model_copy(update={"finished": ago(minutes=30)})
    assert removed(plan(a_pool(0), machines[:1], attempts=(later,))) == ["i-1"]
    changed = PoolObservation(spec_changed=ago(minutes=1))
    assert removed(plan(a_pool(0), machines[:1], attempts=(blocked,), facts=changed)) == ["i-1"]


def test_raising_the_size_during_a_drain_cancels_removals() -> None:
    machines = [machine(number) for number in range(3)]
    ids = ["i-2", "i-1"]
    for desired, due in ((1, ("i-2", "i-1")), (2, ("i-2",)), (3, ()), (9, ())):
        assert confirm_removals(plane(seen([a_pool(desired)], machines)), "a", ids) == due
    assert confirm_removals(plane(seen([a_pool(3, deleting=True)], machines)), "a", ids) == ("i-2", "i-1")
    assert confirm_removals(plane(seen([], machines)), "a", ids) == ()
    blind = seen([a_pool(1)], machines).model_copy(update={"nodes": None})
    assert confirm_removals(plane(blind), "a", ids) == ()


def test_machine_that_is_gone_already_is_not_counted_again() -> None:
    """Two were to go; one is gone: the other one still goes, and no third."""
    machines = [machine(0), machine(1)]
    assert confirm_removals(plane(seen([a_pool(1)], machines)), "a", ["i-2", "i-1"]) == ("i-1",)


# Deleted pools


def test_deleted_pool_removes_its_machines_and_then_its_finalizer() -> None:
    pool = a_pool(3, deleting=True)
    assert set(removed(plan(pool, [machine(1), machine(2, minutes=1)]))) == {"i-1", "i-2"}
    decision = plan(pool, [])
    assert isinstance(decision, Act)
    assert (decision.step, decision.target.node_pool) == (StepKind.RELEASE_POOL, "a")


def test_deleted_pool_with_an_invalid_spec_is_still_removed() -> None:
    assert removed(plan(a_pool(1, deleting=True, autoscaling={"min": 2, "max": 1}), [machine(1)]))


# What cannot be done


def test_wrong_spec_changes_nothing_and_says_what_to_do() -> None:
    decision = expect_wait(plan(a_pool(5, autoscaling={"min": 2, "max": 1}), [machine(1)]))
    assert decision.reason_code == "Refused"
    assert "min 2 is above max 1; raise max or lower min" in decision.reason


def test_unavailable_instance_type_blocks_only_growth() -> None:
    facts = PoolObservation(refusal="spec.infra: no instance type with 3 vCPU")
    assert expect_wait(plan(a_pool(1), [], facts=facts)).reason_code == "Refused"
    assert removed(plan(a_pool(0), [machine(1)], facts=facts)) == ["i-1"]


@pytest.mark.parametrize("blind", [{"nodes": None}, {"api": Health.UNKNOWN}, {"api": Health.UNHEALTHY}])
def test_without_the_api_nothing_is_done(blind: dict[str, Any]) -> None:
    observation = seen([a_pool(9)], [machine(1)]).model_copy(update=blind)
    decision = plan_pools(plane(observation), {}, ZONES)
    assert expect_wait(decision).reason_code == "ApiUnreachable"
    nothing = observation.model_copy(update={"node_pools": None})
    assert expect_wait(plan_pools(plane(nothing), {}, ZONES)).reason_code == "ApiUnreachable"


# Autoscaling


def plan_autoscaled(
    desired: int, scaling: ScalingDecision, machines: list[MachineState], **more: Any
) -> Decision:
    pool = a_pool(desired, autoscaling={"min": 0, "max": 10})
    return plan(pool, machines, scaling=scaling, **more)


def test_autoscaler_writes_the_new_size_first() -> None:
    decision = plan_autoscaled(
        1, ScalingDecision(desired=3, reason="pod default/p found no room"), [machine(1)]
    )
    assert isinstance(decision, Act)
    assert (decision.step, decision.target.desired) == (StepKind.SET_DESIRED, 3)
    assert decision.reason == "pod default/p found no room"


def test_autoscaler_chooses_the_machine_to_remove() -> None:
    machines = [machine(1), machine(2)]
    scaling = ScalingDecision(desired=1, remove=(machines[0].node_name,), reason="under-used")
    decision = plan_autoscaled(2, scaling, machines)
    assert removed(decision) == ["i-1"]
    assert isinstance(decision, Act)
    assert decision.target.desired == 1


def test_decision_to_remove_a_missing_machine_is_ignored() -> None:
    scaling = ScalingDecision(desired=0, remove=("gone",), reason="under-used")
    assert plan_autoscaled(1, scaling, [machine(1)]) == Settled()


def test_pool_without_autoscaling_ignores_scaling_decisions() -> None:
    stale = ScalingDecision(desired=5, reason="stale")
    assert plan(a_pool(1), [machine(1)], scaling=stale) == Settled()


# Several pools


def test_pools_grow_together_in_one_bounded_step() -> None:
    observation = seen([a_pool(8, "b"), a_pool(2, "a"), a_pool(0, "c")], [])
    decision = plan_pools(plane(observation), {}, ZONES)
    assert isinstance(decision, Act)
    assert [launch.node_pool for launch in decision.target.launches] == ["a"] * 2 + ["b"] * 8
    assert all(part in decision.reason for part in ("pool a", "0 of 2", "pool b", "0 of 8"))


def test_waiting_pool_delays_no_other() -> None:
    wrong = a_pool(1, "a", autoscaling={"min": 2, "max": 1})
    decision = plan_pools(plane(seen([wrong, a_pool(1, "b")], [])), {}, ZONES)
    assert launched(decision) == [K]
    alone = plan_pools(plane(seen([wrong, a_pool(0, "b")], [])), {}, ZONES)
    assert expect_wait(alone).reason_code == "Refused"


def test_machines_of_an_unknown_pool_are_reported_and_left() -> None:
    decision = expect_wait(plan_pools(plane(seen([], [machine(1, "lost")])), {}, ZONES))
    assert decision.reason_code == "StrayMachines"
    assert "NodePool lost" in decision.reason
    assert "i-1" in decision.reason


# Always


@settings(max_examples=150, deadline=None)
@given(
    ages=st.lists(st.sampled_from([1, 9, 11, 60]), max_size=15),
    nodes=st.lists(st.sampled_from([None, *Health]), min_size=15, max_size=15),
    desired=st.integers(0, 20),
    failed=st.sets(st.integers(0, 14), max_size=4),
)
def test_pool_converges_to_its_desired_size_and_never_exceeds_it(
    ages: list[int], nodes: list[Health | None], desired: int, failed: set[int]
) -> None:
    """Every step succeeds, and healing makes the unhealthy machines Ready."""
    machines = [machine(number, minutes=age) for number, age in enumerate(ages)]
    states = {
        each.instance_id: ready(each, health)
        for each, health in zip(machines, nodes, strict=False)
        if health is not None
    }
    attempts = tuple(grow_failed(f"i-{number}", 0) for number in failed)
    number = 100
    for _ in range(40):
        observation = seen([a_pool(desired)], machines, list(states.values()))
        memory = Memory(attempts=attempts)
        decision = plan_pool(plane(observation, memory), observation.node_pools[0], PoolObservation(), ZONES)  # type: ignore[index]
        found = classify_machines(plane(observation, memory), "a")
        if isinstance(decision, Settled):
            break
        if isinstance(decision, Wait):
            assert decision.reason_code in ("NotReady", "Joining")
            states |= {item.instance_id: ready(item) for item in (*found.unhealthy, *found.joining)}
            continue
        assert isinstance(decision, Act)
        if decision.step is StepKind.GROW_POOLS:
            taken_up = {launch.instance_id for launch in decision.target.launches if launch.instance_id}
            assert taken_up <= {item.instance_id for item in found.joining}
            assert len(found.active) + len(decision.target.launches) - len(taken_up) <= desired
            states |= {
                machine.instance_id: ready(machine) for machine in machines if machine.instance_id in taken_up
            }
            for launch in decision.target.launches:
                if launch.instance_id:
                    continue
                number += 1
                machines.append(machine(number, zone=launch.zone_id, minutes=0))
                states[machines[-1].instance_id] = ready(machines[-1])
        else:
            gone = set(decision.target.instance_ids)
            healthy = gone & {item.instance_id for item in found.active}
            assert not healthy or len(found.active) - len(healthy) >= desired
            machines = [machine for machine in machines if machine.instance_id not in gone]
            states = {key: node for key, node in states.items() if key not in gone}
    assert len(machines) == desired
    assert all(states[machine.instance_id].ready is Health.HEALTHY for machine in machines)
