"""No pool's work delays another pool for long."""

from collections import Counter
from datetime import timedelta

import pytest

from tests.wdrip.planning.pods_and_nodes import NOW, ago
from tests.wdrip.planning.pools.observations import ZONES, a_pool, attempt, machine, ready, removed, seen
from tests.world.planes import plane
from tests.world.planners import plan_pools
from wdrip.models.api.node_pool import DrainPolicy
from wdrip.models.observation.pools import PoolObservation
from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.decision import Act, Target
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.pools.drain import drain_start_time
from wdrip.planning.pools.machines import classify_machines
from wdrip.planning.pools.status import pool_status
from wdrip.planning.pools.turns import DRAIN_TIME_SLICE, why_drain_is_preempted

OF_A, OF_B = machine(1, "a"), machine(2, "b")
DRAIN = Act(step=StepKind.SHRINK_POOL, target=Target(node_pool="a", instance_ids=("i-1",)), reason="a test")


def draining(worker, minutes):
    return ready(worker, unschedulable=True, cordoned_by_wdrip=True, cordoned=ago(minutes=minutes))


def interruption(pools, nodes, running=DRAIN, at=NOW):
    """Why the running step is preempted, and the step that follows."""
    observed = plane(seen(pools, [OF_A, OF_B], nodes, at=at))
    chosen = plan_pools(observed, {}, ZONES)
    return why_drain_is_preempted(observed, running, chosen), chosen


def test_pool_whose_step_ran_last_comes_last():
    memory = Memory(attempts=(attempt("i-9", StepKind.SHRINK_POOL, Outcome.DONE, 1),))
    observed = plane(seen([a_pool(0), a_pool(0, "b")], [OF_A, OF_B]), memory)
    assert removed(plan_pools(observed, {}, ZONES)) == ["i-2"]


def test_large_scale_up_shares_the_step_with_a_small_one():
    step = plan_pools(plane(seen([a_pool(100), a_pool(2, "b")], [])), {}, ZONES)
    assert Counter(launch.node_pool for launch in step.target.launches) == {"a": 8, "b": 2}


@pytest.mark.parametrize(("of_b", "step"), [(2, StepKind.GROW_POOLS), (0, StepKind.SHRINK_POOL)])
def test_blocked_drain_is_preempted_by_another_pool(of_b, step):
    pools = [a_pool(0), a_pool(of_b, "b")]
    why, chosen = interruption(pools, [draining(OF_A, 3), ready(OF_B)])
    assert (chosen.step, chosen.group) == (step, "pool/b")
    assert chosen.reason in why
    assert interruption(pools, [draining(OF_A, 1), ready(OF_B)])[0] == ""


def test_blocked_drain_continues_while_nothing_else_is_to_be_done():
    assert interruption([a_pool(0), a_pool(1, "b")], [draining(OF_A, 600), ready(OF_B)])[0] == ""


def test_blocked_drain_ends_when_its_machine_is_needed_again():
    why, chosen = interruption([a_pool(1), a_pool(1, "b")], [draining(OF_A, 3), ready(OF_B)])
    assert why
    assert chosen.step is StepKind.UNCORDON


def test_blocked_drains_of_two_pools_alternate():
    pools, nodes = [a_pool(0), a_pool(0, "b")], [draining(OF_A, 30), draining(OF_B, 30)]
    turns = [interruption(pools, nodes, at=at) for at in (NOW, NOW + DRAIN_TIME_SLICE)]
    assert {(bool(why), chosen.target.node_pool) for why, chosen in turns} == {(False, "a"), (True, "b")}


def test_step_that_has_deleted_a_machine_is_not_preempted_before_it_records_that():
    running = DRAIN.model_copy(update={"target": Target(node_pool="a", instance_ids=("i-1", "i-gone"))})
    assert interruption([a_pool(0), a_pool(2, "b")], [draining(OF_A, 3), ready(OF_B)], running)[0] == ""


@pytest.mark.parametrize(("cordoned", "left"), [(5, 10), (60, 1), (None, 15)])
def test_resumed_drain_retains_its_deadline_but_gets_a_minute(cordoned, left):
    node = ready(OF_A, unschedulable=True) if cordoned is None else draining(OF_A, cordoned)
    deadline = drain_start_time(node, DrainPolicy(), NOW) + timedelta(minutes=15)
    assert deadline == NOW + timedelta(minutes=left)


def test_machine_whose_node_is_terminating_is_not_ready_and_is_removed_first():
    newer = machine(3, "a", minutes=20)
    observed = plane(seen([a_pool(1)], [OF_A, newer], [ready(OF_A, deleted=ago(minutes=1)), ready(newer)]))
    assert classify_machines(observed, "a").ready == (newer,)
    assert removed(plan_pools(observed, {}, ZONES)) == ["i-1"]


def test_refuser_of_an_eviction_is_named_while_the_next_machine_is_drained():
    denied = 'admission webhook "guard.example.com" denied the request: no'
    memory = Memory(attempts=(attempt("i-3", StepKind.SHRINK_POOL, Outcome.FAILED, 1, detail=denied),))
    observed = plane(seen([a_pool(1)], [OF_A, machine(3, "a", minutes=20)]), memory)
    step = plan_pools(observed, {}, ZONES)
    assert removed(step) == ["i-1"]
    blocked = pool_status(observed, a_pool(1), step, PoolObservation()).conditions[1]
    assert (blocked.type, blocked.status, blocked.reason) == ("DrainBlocked", "True", "RequestRefused")
    assert denied in blocked.message
