"""New Nodes whose startup taint stays: the autoscaler adds no more machines than could help."""

import pytest

UNINITIALIZED = "node.cloudprovider.kubernetes.io/uninitialized"
TAINTED = {"taints": [{"key": UNINITIALIZED, "value": "true", "effect": "NoSchedule"}]}
BOUNDS = {"min": 0, "max": 10}


@pytest.fixture
def stuck(loop):
    """One pod has waited for a quarter of an hour, and its machine is still tainted."""
    loop.apply(0, autoscaling=BOUNDS)
    loop.new_node_spec = TAINTED
    loop.add_pods("web")
    loop.run(15)


@pytest.mark.parametrize(
    ("spec", "key"), [(TAINTED, UNINITIALIZED), ({"unschedulable": True}, "node.kubernetes.io/unschedulable")]
)
def test_only_one_machine_is_added_and_its_taint_is_reported_after_the_deadline(loop, spec, key):
    loop.apply(0, autoscaling=BOUNDS)
    loop.new_node_spec = spec
    loop.add_pods("web")
    loop.run(8)
    assert "PodsUnplaced" not in loop.conditions()
    loop.run(45)
    assert len(loop.joined) == len(loop.machines()) == 1
    assert f"still has the taint {key}" in loop.conditions()["PodsUnplaced"]


@pytest.mark.usefixtures("stuck")
def test_other_pods_get_no_machine_until_the_taint_is_removed(loop):
    loop.cloud.api.pods.clear()
    loop.add_pods("job-1", "job-2")
    loop.run(15)
    assert len(loop.joined) == 1

    loop.new_node_spec = {}
    loop.workers()[0]["spec"].clear()
    loop.run(3)
    assert (len(loop.joined), loop.pending()) == (2, [])


@pytest.mark.usefixtures("stuck")
def test_tainted_machine_is_removed_when_no_pod_waits_for_it(loop):
    loop.cloud.api.pods.clear()
    loop.run(13)
    assert loop.machines() == set()


@pytest.mark.usefixtures("stuck")
def test_changed_spec_gets_another_machine(loop):
    loop.new_node_spec = {}
    loop.apply(1, autoscaling=BOUNDS, labels={"changed": "yes"})
    loop.run(3)
    assert (len(loop.joined), loop.pending()) == (2, [])


@pytest.mark.usefixtures("stuck")
def test_pods_that_tolerate_the_taint_still_get_machines(loop):
    loop.add_pods("agent-1", "agent-2", tolerations=[{"key": UNINITIALIZED, "operator": "Exists"}])
    loop.run(3)
    assert len(loop.joined) == 2


def test_taint_that_a_user_puts_on_a_working_node_does_not_stop_the_pool(loop):
    loop.apply(0, autoscaling=BOUNDS)
    loop.add_pods("db")
    loop.run(12)
    loop.workers()[0]["spec"] |= TAINTED
    loop.add_pods("web")
    loop.run(3)
    assert (len(loop.joined), loop.pending()) == (2, [])
