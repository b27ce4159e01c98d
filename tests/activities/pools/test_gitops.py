"""A pool that a GitOps tool applies again and again, or prunes."""

import pytest

from wdrip.models.api.resources import POOL_FINALIZER
from wdrip.models.reconcile.decision import Settled
from wdrip.models.reconcile.step_kind import StepKind

BOUNDS = {"min": 1, "max": 10}
FIVE = ("a", "b", "c", "d", "e")


@pytest.fixture
def busy(loop):
    """The five machines that the autoscaler launched for pods that may not be evicted."""
    loop.apply(1, autoscaling=BOUNDS)
    loop.add_pods(*FIVE)
    loop.run(3)
    assert (loop.number(), len(loop.machines()), loop.pending()) == (5, 5, [])
    return loop.machines()


@pytest.mark.parametrize("number", [1, 0, None])
def test_lowering_or_removing_desired_capacity_deletes_only_unused_machines(loop, busy, number):
    loop.apply(number, autoscaling=BOUNDS)
    assert loop.run(25) == Settled()
    assert loop.machines() == busy

    del loop.cloud.api.pods[2:]
    loop.run(15)
    assert len(loop.machines()) == 2
    assert [pod["metadata"]["name"] for pod in loop.cloud.api.pods] == ["a", "b"]
    assert (loop.number(), loop.joined) == (number, busy)


@pytest.mark.parametrize("number", [1, 5, None])
def test_lower_max_forces_machines_out(loop, busy, number):
    loop.neighbour = lambda: loop.apply(number, autoscaling={"min": 1, "max": 3})
    loop.run(5)
    assert len(loop.machines()) == 3
    assert loop.joined == busy


def test_pool_without_desired_capacity_starts_at_its_min(loop):
    loop.apply(None, autoscaling={"min": 2, "max": 10})
    assert loop.run(3) == Settled()
    assert len(loop.machines()) == 2


@pytest.mark.parametrize("number", [1, None])
def test_pool_grows_without_rewriting_a_desired_capacity_that_is_reset(loop, number):
    loop.neighbour = lambda: loop.apply(number, autoscaling=BOUNDS)
    loop.add_pods(*FIVE)
    assert loop.run(25) == Settled()
    assert (len(loop.machines()), len(loop.joined), loop.pending()) == (5, 5, [])
    assert loop.count(StepKind.SET_DESIRED) == 1
    assert "remove the field" in loop.conditions()["SizeContested"]


def test_desired_capacity_that_is_raised_repeatedly_becomes_the_minimum(loop):
    loop.neighbour = lambda: loop.apply(3, autoscaling=BOUNDS)
    loop.run(15)
    launched = set(loop.joined)
    assert loop.run(45) == Settled()
    assert (len(loop.machines()), loop.joined) == (3, launched)
    assert "below 3" in loop.conditions()["SizeContested"]


def test_raising_desired_capacity_adds_machines_until_they_are_under_used(loop, busy):
    loop.apply(7, autoscaling=BOUNDS)
    loop.run(2)
    assert len(loop.machines()) == 7
    assert "SizeContested" not in loop.conditions()
    loop.run(15)
    assert (loop.machines(), loop.number()) == (busy, 5)


def test_interrupted_scale_down_evicts_no_pod_that_may_not_be_evicted(loop, busy):
    loop.apply(1, autoscaling=BOUNDS)
    node = loop.workers()[0]
    loop.cloud.api.set_unschedulable(node["metadata"]["name"], True)
    loop.run(3)
    assert loop.count(StepKind.SHRINK_POOL) == 1
    assert (loop.machines(), len(loop.cloud.api.pods), node["spec"]["unschedulable"]) == (busy, 5, False)


def test_deleted_protected_pool_is_managed_until_protection_is_removed(loop):
    loop.apply(2, deletionProtection=True)
    loop.run(2)
    machines = loop.machines()
    loop.cloud.api.pools["p"]["metadata"]["finalizers"] = [POOL_FINALIZER]
    loop.cloud.api.delete_node_pool("p")

    assert loop.run(2).reason_code == "DeletionProtected"
    assert loop.machines() == machines
    approval = """kubectl patch nodepool p --type merge -p '{"spec":{"deletionProtection":false}}'"""
    assert approval in loop.status().message
    assert approval in loop.conditions()["DeletionBlocked"]

    del loop.cloud.machines.machines["i-2"]
    del loop.cloud.api.node_items[next(name for name in loop.cloud.api.node_items if name.endswith("i-2"))]
    loop.run(4)
    assert (len(loop.machines()), len(loop.joined)) == (2, 3)

    loop.cloud.api.change_node_pool("p", {"spec": {"deletionProtection": False}})
    loop.run(2)
    assert (loop.machines(), loop.cloud.api.pools) == (set(), {})
