"""Deleting a CRD is not a request to delete the machines of its objects."""

from datetime import timedelta
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.wdrip.planning.pods_and_nodes import NOW
from tests.wdrip.planning.pools.observations import DEFINED, a_pool, machine, seen
from tests.world.planes import plane
from tests.world.planners import plan_pool, plan_pools
from wdrip.models.api.resources import MASTER_SET_CRD, NODE_POOL_CRD
from wdrip.models.api.stored_objects import StoredObject, StoredObjects
from wdrip.models.observation.cluster import ClusterObservation, CrdState, NodePoolState
from wdrip.models.observation.pools import PoolObservation
from wdrip.models.reconcile.decision import Act, Decision, Settled, Wait
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.symptoms import refresh_memory
from wdrip.planning.gates.crds import plan_crds
from wdrip.planning.pools.recheck import confirm_removals

MASTERS_CRD, POOLS_CRD = DEFINED
POOLS_TERMINATING = POOLS_CRD.model_copy(update={"terminating": True})
MASTERS_TERMINATING = MASTERS_CRD.model_copy(update={"terminating": True})
POOLS_GONE = CrdState(name=NODE_POOL_CRD)
MASTERS_GONE = CrdState(name=MASTER_SET_CRD)
STORED = StoredObjects(
    cluster_uid="uid",
    seen=NOW,
    master_set=StoredObject(name="masterset", spec={"replicas": 3}),
    node_pools=(StoredObject(name="a", spec={"infra": {"desiredCapacity": 2}}),),
    definitions={crd.name: crd.uid for crd in DEFINED},
)


def observe(*crds: CrdState, **more: Any) -> ClusterObservation:
    return seen([], [], crds=crds, **more)


def plan(
    observation: ClusterObservation, kept: StoredObjects | None = STORED, before: Memory | None = None
) -> Decision:
    return plan_crds(plane(observation, refresh_memory(before or Memory(), observation)), kept)


def test_nothing_is_done_while_both_crds_are_established() -> None:
    assert plan(observe(*DEFINED)) == Settled()
    assert plan(observe(*DEFINED), kept=None) == Settled()


@pytest.mark.parametrize(
    "crds",
    [
        (MASTERS_CRD, POOLS_TERMINATING),
        (MASTERS_TERMINATING, POOLS_CRD),
        (MASTERS_TERMINATING, POOLS_TERMINATING),
    ],
)
def test_terminating_crd_is_recreated_at_once(
    crds: tuple[CrdState, ...],
) -> None:
    decision = plan(observe(*crds))
    assert isinstance(decision, Act)
    assert decision.step is StepKind.RESTORE_DEFINITIONS
    for crd in crds:
        assert (f"{crd.name} is being deleted" in decision.reason) == crd.terminating


def test_missing_crd_must_be_observed_twice() -> None:
    first = observe(MASTERS_GONE, POOLS_GONE)
    wait = plan(first)
    assert isinstance(wait, Wait)
    assert wait.until == NOW + timedelta(seconds=20)
    memory = refresh_memory(Memory(), first)
    later = observe(MASTERS_GONE, POOLS_GONE, at=NOW + timedelta(seconds=20))
    assert isinstance(plan(later, before=memory), Act)
    assert isinstance(plan(later, before=memory, kept=None), Act)
    # It was there in between: that was discovery, lagging behind.
    memory = refresh_memory(memory, observe(*DEFINED, at=NOW + timedelta(seconds=10)))
    assert isinstance(plan(later, before=memory), Wait)


def test_crd_is_not_recreated_without_a_stored_copy() -> None:
    wait = plan(observe(MASTERS_CRD, POOLS_TERMINATING), kept=None)
    assert isinstance(wait, Wait)
    assert "no copy" in wait.reason


def test_nothing_is_concluded_from_failed_reads() -> None:
    blind = observe(*DEFINED).model_copy(update={"crds": None})
    assert plan(blind) == Settled()
    assert plan(observe(MASTERS_CRD, POOLS_GONE, api=Health.UNKNOWN)) == Settled()


def test_crd_recreated_by_a_user_gets_its_objects_back() -> None:
    other = POOLS_CRD.model_copy(update={"uid": "3"})
    decision = plan(observe(MASTERS_CRD, other))
    assert isinstance(decision, Act)
    assert NODE_POOL_CRD in decision.reason
    # A copy by a wdrip that did not read CRDs contains nothing about them.
    assert plan(observe(MASTERS_CRD, other), kept=STORED.model_copy(update={"definitions": {}})) == Settled()


# --- deletions that are not the user's ---


def pools(observation: ClusterObservation) -> Decision:
    memory = refresh_memory(Memory(), observation)
    return plan_pools(plane(observation, memory), {}, ("cn-hangzhou-k",))


@given(
    deleting=st.booleans(),
    desired=st.integers(0, 3),
    machines=st.integers(0, 3),
    listed=st.booleans(),
    definition=st.sampled_from([POOLS_TERMINATING, POOLS_GONE]),
    minutes=st.floats(0, 60),
)
def test_pools_are_not_scaled_while_their_crd_is_unusable(
    deleting: bool, desired: int, machines: int, listed: bool, definition: CrdState, minutes: float
) -> None:
    there = [machine(number, minutes=minutes) for number in range(machines)]
    pool = a_pool(desired, deleting=deleting)
    observation = seen([pool] if listed else [], there, crds=(MASTERS_CRD, definition))
    assert isinstance(pools(observation), Wait)
    alone = plan_pool(plane(observation), pool, PoolObservation(), ("cn-hangzhou-k",))
    assert isinstance(alone, Wait)
    assert alone.reason_code == "DefinitionDeleted"
    assert confirm_removals(plane(observation), "a", [machine.instance_id for machine in there]) == ()


def test_pool_is_not_deleted_while_the_crd_is_unreadable() -> None:
    observation = seen([a_pool(0, deleting=True)], [machine(1)], crds=None)
    assert isinstance(pools(observation), Wait)
    assert confirm_removals(plane(observation), "a", ["i-1"]) == ()


@pytest.mark.parametrize("masters", [MASTERS_CRD, MASTERS_TERMINATING, MASTERS_GONE])
def test_pool_is_deleted_if_its_crd_is_established(masters: CrdState) -> None:
    observation = seen([a_pool(1, deleting=True)], [machine(1)], crds=(masters, POOLS_CRD))
    decision = pools(observation)
    assert isinstance(decision, Act)
    assert (decision.step, decision.target.instance_ids) == (StepKind.SHRINK_POOL, ("i-1",))
    assert confirm_removals(plane(observation), "a", ["i-1"]) == ("i-1",)


# --- objects deleted with an earlier CRD ---

LATER = POOLS_CRD.model_copy(update={"uid": "3", "created": NOW - timedelta(minutes=5)})
"""Recreated after the earlier CRD was force-deleted, with its objects still terminating."""


def deleted_pool(minutes: float, desired: int = 1) -> NodePoolState:
    """A pool that is deleted since some minutes."""
    return a_pool(desired, deleting=True).model_copy(update={"deleted": NOW - timedelta(minutes=minutes)})


@given(minutes=st.floats(5, 600), desired=st.integers(0, 3), machines=st.integers(0, 3))
def test_deletion_older_than_the_crd_is_not_the_users(minutes: float, desired: int, machines: int) -> None:
    there = [machine(number) for number in range(machines)]
    pool = deleted_pool(minutes, desired)
    observation = seen([pool], there, crds=(MASTERS_CRD, LATER))
    alone = plan_pool(plane(observation), pool, PoolObservation(), ("cn-hangzhou-k",))
    assert isinstance(alone, Wait)
    assert alone.reason_code == "DefinitionDeleted"
    assert isinstance(pools(observation), Wait)
    assert confirm_removals(plane(observation), "a", [machine.instance_id for machine in there]) == ()
    # Also when the copy has this CRD already.
    known = STORED.model_copy(update={"definitions": {crd.name: crd.uid for crd in (MASTERS_CRD, LATER)}})
    for kept in (STORED, known):
        decision = plan(observation, kept=kept)
        assert isinstance(decision, Act)
        assert decision.step is StepKind.RESTORE_DEFINITIONS
        assert "pool a" in decision.reason
    wait = plan(observation, kept=None)
    assert isinstance(wait, Wait)
    assert "no copy" in wait.reason


def test_deletion_under_the_current_crd_is_the_users() -> None:
    observation = seen([deleted_pool(4)], [machine(1)], crds=(MASTERS_CRD, LATER))
    decision = pools(observation)
    assert isinstance(decision, Act)
    assert decision.step is StepKind.SHRINK_POOL
    assert confirm_removals(plane(observation), "a", ["i-1"]) == ("i-1",)
