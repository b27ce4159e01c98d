"""A pool's status shows how many machines there are, and why there are not as many as desired."""

from typing import Any

import pytest

from tests.wdrip.planning.pods_and_nodes import NOW, ago, budget, pod
from tests.wdrip.planning.pools.observations import ZONES, a_pool, attempt, grow_failed, machine, ready, seen
from tests.world.planes import plane
from tests.world.planners import plan_pool
from wdrip.models.api.conditions import Condition
from wdrip.models.api.node_pool import DrainPolicy, NodePoolStatus, PoolPhase
from wdrip.models.observation.cluster import MachineState, NodePoolState
from wdrip.models.observation.pools import PoolObservation, ScalingDecision
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.pools.drain import plan_drain
from wdrip.planning.pools.status import pool_status

BLOCKED = attempt(
    "i-1", StepKind.SHRINK_POOL, Outcome.FAILED, 5, detail="pods are left", blocked_by="default/web"
)


def status(
    pool: NodePoolState,
    machines: list[MachineState],
    attempts: tuple[Attempt, ...] = (),
    facts: PoolObservation | None = None,
    previous: tuple[Condition, ...] = (),
    scaling: ScalingDecision | None = None,
    **more: Any,
) -> NodePoolStatus:
    observation = seen([pool], machines, **more)
    found, facts = plane(observation, Memory(attempts=attempts)), facts or PoolObservation()
    decision = plan_pool(found, pool, facts, ZONES, scaling)
    return pool_status(found, pool, decision, facts, previous, scaling=scaling)


@pytest.mark.parametrize(
    ("pool", "machines", "attempts", "phase", "message"),
    [
        (a_pool(1), [machine(1)], (), PoolPhase.READY, ""),
        (a_pool(2), [machine(1)], (), PoolPhase.GROWING, "has 1 of 2 machines"),
        (a_pool(0), [machine(1)], (), PoolPhase.SHRINKING, "scales down from 1 to 0"),
        (a_pool(0), [machine(1)], (BLOCKED,), PoolPhase.WAITING, "pods are left; next try at 12:25"),
        (a_pool(1, deleting=True), [machine(1)], (), PoolPhase.DELETING, "pool a is deleted"),
        (a_pool(1, labels={"wdrip/x": ""}), [], (), PoolPhase.REFUSED, "wdrip/x is reserved for wdrip"),
    ],
)
def test_phase_and_message(
    pool: NodePoolState,
    machines: list[MachineState],
    attempts: tuple[Attempt, ...],
    phase: PoolPhase,
    message: str,
) -> None:
    found = status(pool, machines, attempts)
    assert found.phase is phase
    assert message in found.message
    assert bool(found.message) == bool(message)
    condition = found.conditions[0]
    assert (condition.type, condition.status) == ("Ready", "True" if phase is PoolPhase.READY else "False")
    assert (found.observed_generation, condition.observed_generation) == (2, 2)


def test_joining_and_failed_machines_count_as_replicas_but_not_as_ready() -> None:
    machines = [machine(1), machine(2, minutes=1), machine(3, minutes=20)]
    found = status(a_pool(2), machines, nodes=[ready(machines[0])])
    assert (found.replicas, found.ready_replicas, found.phase) == (3, 1, PoolPhase.REPLACING)
    found = status(a_pool(2), machines[:2], nodes=[ready(machines[0])])
    assert (found.replicas, found.ready_replicas, found.phase) == (2, 1, PoolPhase.GROWING)


def test_ready_condition_has_the_reason_of_the_wait() -> None:
    attempts = (grow_failed("i-1", 0.1), grow_failed("i-2", 5))
    assert status(a_pool(1), [], attempts).conditions[0].reason == "LaunchFailed"
    one = machine(1)
    assert status(a_pool(1), [one], nodes=[ready(one, Health.UNKNOWN)]).conditions[0].reason == "NotReady"


def test_blocking_budget_is_named_until_the_drain_is_tried_again() -> None:
    found = status(a_pool(0), [machine(1)], (BLOCKED,))
    assert found.blocking_budget == "default/web"
    assert [condition.status for condition in found.conditions if condition.type == "DrainBlocked"] == [
        "True"
    ]
    later = BLOCKED.model_copy(update={"finished": ago(minutes=30)})
    assert status(a_pool(0), [machine(1)], (later,)).blocking_budget == ""


def test_instance_type_and_autoscaling_reason_are_in_the_status() -> None:
    facts = PoolObservation(instance_type="ecs.c6.xlarge")
    scaling = ScalingDecision(desired=1, reason="every machine is in use")
    found = status(a_pool(1, autoscaling={"min": 0, "max": 2}), [machine(1)], facts=facts, scaling=scaling)
    assert (found.instance_type, found.autoscaling_reason) == ("ecs.c6.xlarge", "every machine is in use")


def test_transition_time_changes_only_with_the_status() -> None:
    first = status(a_pool(2), [machine(1)]).conditions
    assert all(item.last_transition_time == NOW for item in first)
    earlier = tuple(item.model_copy(update={"last_transition_time": ago(hours=1)}) for item in first)
    same = status(a_pool(3), [machine(1)], previous=earlier).conditions
    assert [item.last_transition_time for item in same] == [ago(hours=1)] * 2
    changed = status(a_pool(1), [machine(1)], previous=earlier).conditions
    assert [item.last_transition_time for item in changed] == [NOW, ago(hours=1)]


@pytest.mark.parametrize("replicas", [1, 5])
def test_message_of_a_blocked_drain_keeps_the_budget_and_the_remedy_despite_long_names(replicas):
    blocked = machine(1).model_copy(update={"instance_id": "i-bp1s7buoioso2uuyamc9"})
    pods = [pod(f"checkout-656776fd8f-hqfl{number}", node="n") for number in range(replicas)]
    drain = plan_drain(
        pods, [budget("checkout-budget", 0)], DrainPolicy(timeout_seconds=20), ago(minutes=1), NOW
    )
    failed = attempt(
        blocked.instance_id,
        StepKind.SHRINK_POOL,
        Outcome.FAILED,
        5,
        detail=drain.message,
        blocked_by="default/checkout-budget",
    )
    message = status(a_pool(0), [blocked], (failed,)).message
    assert f"{blocked.instance_id} stays: PodDisruptionBudget default/checkout-budget" in message
    assert "left after 20s" in message
    assert "drain.onTimeout" in message


def test_refused_pool_shows_whole_problems_and_counts_those_that_do_not_fit():
    message = status(
        a_pool(1, infra={"zones": ["cn-hangzhou-x", "cn-hangzhou-y", "cn-hangzhou-z"]}), []
    ).message
    assert message == (
        f"spec.infra.zones: the cluster has no vSwitch in cn-hangzhou-x; choose from {', '.join(ZONES)}, "
        "or add the zone to the cluster's configuration | and 2 more"
    )
