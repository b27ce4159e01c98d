"""The end of a definition is nobody's wish that its objects, and their machines, should go."""

from datetime import timedelta
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.wdrip.planning.pools.test_scale import DEFINED, a_pool, machine, seen
from tests.wdrip.planning.workloads import NOW
from tests.world.planes import plane
from wdrip.models.api.resources import MASTER_SET_CRD, NODE_POOL_CRD
from wdrip.models.api.stored_objects import StoredObject, StoredObjects
from wdrip.models.observation.cluster import ClusterObservation, CrdState, NodePoolState
from wdrip.models.observation.workload import PoolObservation
from wdrip.models.reconcile.decision import Act, Decision, Settled, Wait
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.crds import plan_crds
from wdrip.planning.healing.symptoms import refresh_memory
from wdrip.planning.pools.scale import confirm_removals, plan_pool, plan_pools

WELL_MASTERS, WELL_POOLS = DEFINED
POOLS_ENDING = WELL_POOLS.model_copy(update={"terminating": True})
MASTERS_ENDING = WELL_MASTERS.model_copy(update={"terminating": True})
POOLS_GONE = CrdState(name=NODE_POOL_CRD)
MASTERS_GONE = CrdState(name=MASTER_SET_CRD)
KEPT = StoredObjects(
    cluster_uid="uid",
    seen=NOW,
    master_set=StoredObject(name="masterset", spec={"replicas": 3}),
    node_pools=(StoredObject(name="a", spec={"infra": {"desiredCapacity": 2}}),),
    definitions={each.name: each.uid for each in DEFINED},
)


def look(*definitions: CrdState, **more: Any) -> ClusterObservation:
    return seen([], [], crds=definitions, **more)


def plan(
    observation: ClusterObservation, kept: StoredObjects | None = KEPT, before: Memory | None = None
) -> Decision:
    return plan_crds(plane(observation, refresh_memory(before or Memory(), observation)), kept)


def test_nothing_is_done_while_both_are_well() -> None:
    assert plan(look(*DEFINED)) == Settled()
    assert plan(look(*DEFINED), kept=None) == Settled()


@pytest.mark.parametrize(
    "definitions",
    [(WELL_MASTERS, POOLS_ENDING), (MASTERS_ENDING, WELL_POOLS), (MASTERS_ENDING, POOLS_ENDING)],
)
def test_a_definition_that_is_being_deleted_is_made_again_at_once(
    definitions: tuple[CrdState, ...],
) -> None:
    decision = plan(look(*definitions))
    assert isinstance(decision, Act)
    assert decision.step is StepKind.RESTORE_DEFINITIONS
    for each in definitions:
        assert (f"{each.name} is being deleted" in decision.reason) == each.terminating


def test_a_definition_that_is_not_there_is_looked_for_twice() -> None:
    first = look(MASTERS_GONE, POOLS_GONE)
    held = plan(first)
    assert isinstance(held, Wait)
    assert held.until == NOW + timedelta(seconds=20)
    memory = refresh_memory(Memory(), first)
    later = look(MASTERS_GONE, POOLS_GONE, at=NOW + timedelta(seconds=20))
    assert isinstance(plan(later, before=memory), Act)
    assert isinstance(plan(later, before=memory, kept=None), Act)
    # It was there in between: that was discovery, lagging behind.
    memory = refresh_memory(memory, look(*DEFINED, at=NOW + timedelta(seconds=10)))
    assert isinstance(plan(later, before=memory), Wait)


def test_what_would_be_lost_with_the_definition_is_kept_first() -> None:
    held = plan(look(WELL_MASTERS, POOLS_ENDING), kept=None)
    assert isinstance(held, Wait)
    assert "no copy" in held.reason


def test_nothing_is_concluded_from_what_was_not_read() -> None:
    blind = look(*DEFINED).model_copy(update={"crds": None})
    assert plan(blind) == Settled()
    assert plan(look(WELL_MASTERS, POOLS_GONE, api=Health.UNKNOWN)) == Settled()


def test_a_definition_made_again_by_somebody_gets_its_objects() -> None:
    other = WELL_POOLS.model_copy(update={"uid": "3"})
    decision = plan(look(WELL_MASTERS, other))
    assert isinstance(decision, Act)
    assert NODE_POOL_CRD in decision.reason
    # A copy by a wdrip that did not read definitions contains nothing about them.
    assert plan(look(WELL_MASTERS, other), kept=KEPT.model_copy(update={"definitions": {}})) == Settled()


# --- no consent -----------------------------------------------------------------------------------


def pools(observation: ClusterObservation) -> Decision:
    memory = refresh_memory(Memory(), observation)
    return plan_pools(plane(observation, memory), {}, ("cn-hangzhou-k",))


@given(
    deleting=st.booleans(),
    desired=st.integers(0, 3),
    machines=st.integers(0, 3),
    listed=st.booleans(),
    definition=st.sampled_from([POOLS_ENDING, POOLS_GONE]),
    minutes=st.floats(0, 60),
)
def test_no_machine_goes_or_comes_while_the_definition_is_not_well(
    deleting: bool, desired: int, machines: int, listed: bool, definition: CrdState, minutes: float
) -> None:
    there = [machine(number, minutes=minutes) for number in range(machines)]
    pool = a_pool(desired, deleting=deleting)
    observation = seen([pool] if listed else [], there, crds=(WELL_MASTERS, definition))
    assert isinstance(pools(observation), Wait)
    alone = plan_pool(plane(observation), pool, PoolObservation(), ("cn-hangzhou-k",))
    assert isinstance(alone, Wait)
    assert "no machine is touched" in alone.reason
    assert confirm_removals(plane(observation), "a", [each.instance_id for each in there]) == ()


def test_a_deletion_of_which_the_cause_is_unknown_is_no_consent() -> None:
    observation = seen([a_pool(0, deleting=True)], [machine(1)], crds=None)
    assert isinstance(pools(observation), Wait)
    assert confirm_removals(plane(observation), "a", ["i-1"]) == ()


@pytest.mark.parametrize("masters", [WELL_MASTERS, MASTERS_ENDING, MASTERS_GONE])
def test_the_deletion_of_an_object_whose_definition_is_well_is_consent(masters: CrdState) -> None:
    observation = seen([a_pool(1, deleting=True)], [machine(1)], crds=(masters, WELL_POOLS))
    decision = pools(observation)
    assert isinstance(decision, Act)
    assert (decision.step, decision.target.instance_ids) == (StepKind.SHRINK_POOL, ("i-1",))
    assert confirm_removals(plane(observation), "a", ["i-1"]) == ("i-1",)


# --- objects that ended with an earlier definition ------------------------------------------------

LATER = WELL_POOLS.model_copy(update={"uid": "3", "created": NOW - timedelta(minutes=5)})
"""Created again after the one before was forced away, with its objects still being deleted."""


def ended(minutes: float, desired: int = 1) -> NodePoolState:
    """A pool that is deleted since some minutes."""
    return a_pool(desired, deleting=True).model_copy(update={"deleted": NOW - timedelta(minutes=minutes)})


@given(minutes=st.floats(5, 600), desired=st.integers(0, 3), machines=st.integers(0, 3))
def test_a_deletion_that_is_older_than_the_definition_is_nobodys(
    minutes: float, desired: int, machines: int
) -> None:
    there = [machine(number) for number in range(machines)]
    pool = ended(minutes, desired)
    observation = seen([pool], there, crds=(WELL_MASTERS, LATER))
    alone = plan_pool(plane(observation), pool, PoolObservation(), ("cn-hangzhou-k",))
    assert isinstance(alone, Wait)
    assert "no machine is touched" in alone.reason
    assert isinstance(pools(observation), Wait)
    assert confirm_removals(plane(observation), "a", [each.instance_id for each in there]) == ()
    # Also when the copy has this definition already.
    known = KEPT.model_copy(update={"definitions": {each.name: each.uid for each in (WELL_MASTERS, LATER)}})
    for kept in (KEPT, known):
        decision = plan(observation, kept=kept)
        assert isinstance(decision, Act)
        assert decision.step is StepKind.RESTORE_DEFINITIONS
        assert "pool a" in decision.reason
    held = plan(observation, kept=None)
    assert isinstance(held, Wait)
    assert "no copy" in held.reason


def test_a_deletion_under_the_definition_that_is_there_is_consent() -> None:
    observation = seen([ended(4)], [machine(1)], crds=(WELL_MASTERS, LATER))
    decision = pools(observation)
    assert isinstance(decision, Act)
    assert decision.step is StepKind.SHRINK_POOL
    assert confirm_removals(plane(observation), "a", ["i-1"]) == ("i-1",)
