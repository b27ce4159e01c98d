"""A broken machine that a rollout cannot remove counts towards `maxUnavailable`."""

from datetime import timedelta

import pytest

from tests.wdrip.planning.pods_and_nodes import NOW
from tests.wdrip.planning.pools.observations import ZONES, a_pool, machine, ready, seen
from tests.world.planes import config, marked, record
from tests.world.planners import plan_pool
from wdrip.models.api.conditions import Reason
from wdrip.models.observation.pools import PoolObservation
from wdrip.models.reconcile.attempt import Attempt, Outcome, pool_group
from wdrip.models.reconcile.decision import Act
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.pool_memory import PoolMemory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.control_plane import ControlPlane

FIRST, SECOND = (machine(number).model_copy(update={"spec": "old.old"}) for number in (1, 2))


def plan(
    obstacle, health, unavailable=1, *, second_is_paused_and_broken=False, first=FIRST, is_draining=False
):
    """Plan the rollout of two outdated machines, the first of which has that obstacle and health."""
    at = NOW - timedelta(seconds=1)
    failure = Attempt(
        step=StepKind.SHRINK_POOL,
        subject="i-1",
        group=pool_group("a"),
        started=at,
        finished=at,
        outcome=Outcome.FAILED,
    )
    is_paused = obstacle == "paused"
    memory = Memory(
        attempts=(failure,) * {"paused": 0, "in backoff": 1, "out of retries": 3}[obstacle],
        pools={"a": PoolMemory()},
    )
    paused = ("i-1",) * is_paused + ("i-2",) * second_is_paused_and_broken
    memory = marked(memory, joined=("i-1", "i-2"), paused=paused)
    pool = a_pool(2, strategy={"maxSurge": 0, "maxUnavailable": unavailable})
    second = ready(SECOND, unschedulable=is_draining, cordoned_by_wdrip=is_draining)
    if second_is_paused_and_broken:
        second = ready(SECOND, Health.UNHEALTHY, paused=True)
    observation = seen([pool], [first, SECOND], [ready(first, health, paused=is_paused), second])
    return plan_pool(ControlPlane(observation, memory, config(), record(NOW)), pool, PoolObservation(), ZONES)


@pytest.mark.parametrize(
    ("obstacle", "reason"),
    [
        ("paused", Reason.NODE_PAUSED),
        ("in backoff", Reason.DRAIN_BLOCKED),
        ("out of retries", Reason.NOT_READY),
    ],
)
def test_no_working_machine_is_drained_while_a_broken_one_uses_up_the_limit(obstacle, reason):
    wait = plan(obstacle, Health.UNHEALTHY)
    assert not isinstance(wait, Act), wait
    assert (wait.reason_code, "i-1" in wait.message) == (reason, True)


@pytest.mark.parametrize("obstacle", ["paused", "in backoff", "out of retries"])
@pytest.mark.parametrize(("health", "unavailable"), [(Health.HEALTHY, 1), (Health.UNHEALTHY, 2)])
def test_the_next_machine_is_drained_within_the_limit(obstacle, health, unavailable):
    assert plan(obstacle, health, unavailable).target.instance_ids == ("i-2",)


def test_a_paused_broken_machine_does_not_hide_the_failed_removal_of_another():
    wait = plan("in backoff", Health.UNHEALTHY, second_is_paused_and_broken=True)
    assert wait.reason_code == Reason.DRAIN_BLOCKED


@pytest.mark.parametrize(
    ("obstacle", "first"),
    [("paused", FIRST), ("in backoff", FIRST), ("out of retries", FIRST), ("paused", machine(1))],
    ids=["paused", "in backoff", "out of retries", "paused and up to date"],
)
def test_a_drained_node_is_uncordoned_while_a_broken_machine_holds_the_rollout(obstacle, first):
    act = plan(obstacle, Health.UNHEALTHY, first=first, is_draining=True)
    assert isinstance(act, Act), act
    assert (act.step, act.target.instance_id) == (StepKind.UNCORDON, "i-2")


def test_an_interrupted_drain_is_resumed_within_the_limit():
    act = plan("paused", Health.UNHEALTHY, 2, is_draining=True)
    assert (act.step, act.target.instance_ids) == (StepKind.SHRINK_POOL, ("i-2",))
