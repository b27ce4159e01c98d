"""Switching the load balancer, and adapting restored pools to the target."""

import pytest

from activities.recovery.endpoint import RecoveryEndpoint
from activities.support.load_balancer import BACKENDS_PARAMETER
from activities.tasks import RecoverTask
from tests.activities.conftest import Run
from tests.activities.recovery.recoveries import ATTEMPT, Recovery
from tests.activities.scripted import ZONES, node_item, pool_item
from wdrip import names
from wdrip.errors import PermanentError


@pytest.fixture
def endpoint(recovery: Recovery) -> RecoveryEndpoint:
    """One master behind the load balancer."""
    recovery.add("i-m1", names.ROLE_MASTER)
    recovery.cloud.stacks.parameters["stack-1"] = {BACKENDS_PARAMETER: "i-m1"}
    return RecoveryEndpoint(recovery.cloud.clients())


@pytest.fixture
def in_place_task(recovery: Recovery, endpoint: RecoveryEndpoint) -> RecoverTask:
    """A recovery in place that has built its master."""
    new = recovery.add("i-new", names.ROLE_COMING, recovery=ATTEMPT)
    return recovery.task(recovery.back_up(), new)


def behind(recovery: Recovery) -> str:
    return recovery.cloud.stacks.parameters["stack-1"][BACKENDS_PARAMETER]


def becomes_ready(recovery: Recovery, ready: str = "True") -> None:
    found = recovery.cloud.machines.machines["i-new"]
    name = names.node_name(found.private_ip, "i-new")
    recovery.cloud.api.node_items[name] = node_item(name, ready)


def test_switch_makes_the_new_master_the_only_backend(
    recovery: Recovery, endpoint: RecoveryEndpoint, in_place_task: RecoverTask
) -> None:
    becomes_ready(recovery)
    recovery.cloud.api.down = 1
    for _ in range(2):
        recovery.run(endpoint.switch_endpoint, in_place_task)
    assert behind(recovery) == "i-new"
    assert recovery.machine("i-new") == (names.ROLE_MASTER, "Running")
    assert recovery.machine("i-m1") == (names.ROLE_MASTER, "Running")


def test_only_a_switch_that_is_not_rolled_back_counts_as_the_last_recovery(recovery, endpoint, in_place_task):
    def read_restored():
        return recovery.store(recovery.record.name).last_recovery(recovery.record.uid).restored

    becomes_ready(recovery)
    recovery.run(endpoint.switch_endpoint, in_place_task)
    assert read_restored().date == in_place_task.plan.backup.date
    recovery.run(endpoint.switch_back, in_place_task)
    assert read_restored() is None


def test_machine_that_does_not_serve_is_not_tagged_as_a_master(
    recovery: Recovery, run_late: Run, endpoint: RecoveryEndpoint, in_place_task: RecoverTask
) -> None:
    with pytest.raises(PermanentError, match=r"no such Node.*load balancer"):
        run_late(endpoint.switch_endpoint, in_place_task)
    assert recovery.machine("i-new") == (names.ROLE_COMING, "Running")


def test_kubelet_refused_by_admission_does_not_fail_the_switch(recovery, endpoint, in_place_task):
    becomes_ready(recovery, "Unknown")
    recovery.run(endpoint.switch_endpoint, in_place_task)
    assert recovery.machine("i-new") == (names.ROLE_MASTER, "Running")


def test_switch_back_restores_the_previous_masters(
    recovery: Recovery, endpoint: RecoveryEndpoint, in_place_task: RecoverTask
) -> None:
    recovery.add("i-m2", names.ROLE_RETIRED, "Stopped", recovery=ATTEMPT)
    recovery.add("i-other", names.ROLE_RETIRED, "Stopped", recovery="another attempt")
    recovery.add("i-w", names.ROLE_WORKER)
    becomes_ready(recovery)
    recovery.run(endpoint.switch_endpoint, in_place_task)
    for _ in range(2):
        recovery.run(endpoint.switch_back, in_place_task)
    assert behind(recovery) == "i-m1,i-m2"
    assert recovery.machine("i-new") == (names.ROLE_COMING, "Running")


def test_pools_lose_the_sources_zones_and_image(recovery: Recovery, endpoint: RecoveryEndpoint) -> None:
    pools = recovery.cloud.api.pools
    for name, infra in (
        ("elsewhere", {"zones": ["cn-beijing-a"], "imageId": "theirs"}),
        ("both", {"zones": ["cn-beijing-a", ZONES[0]]}),
        ("anywhere", {}),
        ("here", {"zones": [ZONES[1]]}),
    ):
        pools[name] = pool_item(name)
        pools[name]["spec"]["infra"] |= infra
    transfer = recovery.task(recovery.back_up(of=recovery.old.model_copy(update={"region": "cn-beijing"})))
    assert recovery.run(endpoint.bind_pools, transfer) == ("elsewhere", "both")
    assert recovery.cloud.api.changes == [
        ("change", "elsewhere", {"spec": {"infra": {"zones": None, "imageId": None}}}),
        ("change", "both", {"spec": {"infra": {"zones": [ZONES[0]]}}}),
    ]
