"""The steps that grow, shrink and release a pool."""

import pytest
from alibabacloud_tea_openapi.exceptions import ClientException

from activities.masters.steps import MasterSteps
from activities.pools.steps import PoolSteps
from activities.tasks import StepTask
from tests.activities.conftest import Run
from tests.activities.scripted import ScriptedCloud, budget_item, node_item, pod_item, pool_item
from tests.activities.step_helpers import (
    cloud,
    indexed,
    outcomes,
    pools,
    record,
    task,
    worker,
)
from wdrip import names
from wdrip.clients.errors import QuotaExceededError, classify
from wdrip.models.api.resources import POOL_FINALIZER
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.decision import Launch
from wdrip.models.reconcile.step_kind import StepKind

__all__ = ["cloud", "pools", "record"]


def growth(record: ClusterRecord, number: int = 1, pool: str = "p") -> StepTask:
    launches = tuple(Launch(node_pool=pool, zone_id="cn-hangzhou-k") for _ in range(number))
    return task(record, StepKind.GROW_POOLS, launches=launches)


def becomes_ready(cloud: ScriptedCloud, instance_id: str) -> None:
    name = names.node_name("192.168.0.77", instance_id)
    cloud.api.node_items[name] = node_item(name)


def test_growing_a_pool_is_idempotent(
    cloud: ScriptedCloud, run: Run, pools: PoolSteps, record: ClusterRecord
) -> None:
    for number in ("i-1", "i-2"):
        becomes_ready(cloud, number)
    first, again = run(pools.grow_pools, growth(record, 2)), run(pools.grow_pools, growth(record, 2))
    assert sorted(outcomes(first)) == [("i-1", Outcome.DONE), ("i-2", Outcome.DONE)]
    assert sorted(outcomes(again)) == sorted(outcomes(first))
    assert {attempt.group for attempt in first.attempts} == {"pool/p"}
    assert all(machine.tags[names.TAG_NODE_POOL] == "p" for machine in cloud.machines.machines.values())
    joins = [content for _, name, content in cloud.machines.commands if name == "join-worker"]
    assert "tier=web,wdrip/nodepool=p" in joins[0]


def test_exceeded_quota_is_recorded_in_the_attempt(
    cloud: ScriptedCloud, run: Run, pools: PoolSteps, record: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(**wanted: object) -> str:
        raise QuotaExceededError("QuotaExceed.AfterpayInstance")

    monkeypatch.setattr(cloud.machines, "run_instance", refuse)
    launch = task(record, StepKind.LAUNCH_MASTER, launches=(Launch(zone_id="cn-hangzhou-k"),))
    for result in run(pools.grow_pools, growth(record)), run(MasterSteps(cloud).launch_master, launch):
        (attempt,) = result.attempts
        assert (attempt.outcome, attempt.over_quota) == (Outcome.FAILED, True)


def test_another_instance_type_is_used_if_the_first_is_sold_out(
    cloud: ScriptedCloud, run: Run, pools: PoolSteps, record: ClusterRecord
) -> None:
    cloud.api.pools["p"]["spec"]["infra"] |= {"cpu": 4, "memory": 8}
    cloud.machines.sold_out = {("ecs.c6.xlarge", "cn-hangzhou-k")}
    becomes_ready(cloud, "i-1")
    result = run(pools.grow_pools, growth(record))
    assert outcomes(result) == [("i-1", Outcome.DONE)]
    assert cloud.machines.machines["i-1"].type_id == "ecs.c7.xlarge"


def test_unsupported_data_disk_leads_to_the_next_offer_and_the_spot_fallback(
    cloud: ScriptedCloud, run: Run, pools: PoolSteps, record: ClusterRecord, monkeypatch
) -> None:
    cloud.api.pools["p"]["spec"]["infra"] |= {"cpu": 4, "memory": 8, "spot": {"fallback": True}}
    launch, tried = cloud.machines.run_instance, []

    def run_instance(**wanted):
        tried.append((wanted["type_id"], wanted["spot"] is not None))
        if wanted["type_id"] == "ecs.c6.xlarge":
            code = "InvalidDataDiskCategory.ValueNotSupported"
        elif wanted["spot"] is not None:
            code = "OperationDenied.NoStock"
        else:
            return launch(**wanted)
        raise classify(ClientException(status_code=400, code=code, message="No."), "start a machine")

    monkeypatch.setattr(cloud.machines, "run_instance", run_instance)
    becomes_ready(cloud, "i-1")
    assert outcomes(run(pools.grow_pools, growth(record))) == [("i-1", Outcome.DONE)]
    assert tried == [(f"ecs.{family}.xlarge", spot) for spot in (True, False) for family in ("c6", "c7")]


def test_no_other_zone_is_used_for_pods_bound_to_a_zone(
    cloud: ScriptedCloud, run: Run, pools: PoolSteps, record: ClusterRecord
) -> None:
    iaas = record.config.iaas.model_copy(update={"zones": ["cn-hangzhou-k", "cn-hangzhou-h"]})
    config = record.config.model_copy(update={"iaas": iaas})
    record = indexed(cloud, record.model_copy(update={"config": config}))
    cloud.machines.sold_out = {("ecs.c6.xlarge", "cn-hangzhou-k")}
    bound = Launch(node_pool="p", zone_id="cn-hangzhou-k", only_here=True)
    (attempt,) = run(pools.grow_pools, task(record, StepKind.GROW_POOLS, launches=(bound,))).attempts
    assert (attempt.outcome, attempt.only_in) == (Outcome.FAILED, "cn-hangzhou-k")
    assert cloud.machines.machines == {}


def test_failed_join_does_not_block_other_machines(
    cloud: ScriptedCloud, run: Run, pools: PoolSteps, record: ClusterRecord
) -> None:
    becomes_ready(cloud, "i-1")
    becomes_ready(cloud, "i-2")
    run(pools.grow_pools, growth(record, 2))
    broken = cloud.machines.machines["i-2"]
    cloud.machines.broken = {broken.name}
    assert sorted(outcomes(run(pools.grow_pools, growth(record, 2)))) == [
        ("i-1", Outcome.DONE),
        ("i-2", Outcome.FAILED),
    ]


def test_interrupted_launch_is_resumed_beside_a_new_one(
    cloud: ScriptedCloud, run: Run, pools: PoolSteps, record: ClusterRecord
) -> None:
    worker(cloud, record, "i-w")
    becomes_ready(cloud, "i-1")
    launches = (
        Launch(node_pool="p", zone_id="cn-hangzhou-k", instance_id="i-w"),
        Launch(node_pool="p", zone_id="cn-hangzhou-k"),
    )
    result = run(pools.grow_pools, task(record, StepKind.GROW_POOLS, launches=launches))
    assert sorted(outcomes(result)) == [("i-1", Outcome.DONE), ("i-w", Outcome.DONE)]
    assert set(cloud.machines.machines) == {"i-1", "i-w"}
    assert {machine for machine, name, _ in cloud.machines.commands if name == "join-worker"} == {
        "i-1",
        "i-w",
    }


def test_terminating_pool_does_not_grow(
    cloud: ScriptedCloud, run: Run, pools: PoolSteps, record: ClusterRecord
) -> None:
    cloud.api.pools["p"]["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    assert run(pools.grow_pools, growth(record)).attempts == ()
    assert cloud.machines.machines == {}


def test_surplus_machine_is_drained_and_deleted_with_its_node(
    cloud: ScriptedCloud, run: Run, pools: PoolSteps, record: ClusterRecord
) -> None:
    node = worker(cloud, record)
    shrink = task(record, StepKind.SHRINK_POOL, node_pool="p", instance_ids=("i-w",), desired=0)
    assert outcomes(run(pools.shrink_pool, shrink)) == [("i-w", Outcome.DONE)]
    assert cloud.api.changes == [
        ("desired", "p", 0),
        # Before its pods are checked, and by the drain.
        *[("unschedulable", node, True)] * 2,
        ("delete node", node),
    ]
    assert cloud.machines.machines == {}
    assert outcomes(run(pools.shrink_pool, shrink)) == [("i-w", Outcome.DONE)]


def test_machine_that_is_needed_again_is_uncordoned(
    cloud: ScriptedCloud, run: Run, pools: PoolSteps, record: ClusterRecord
) -> None:
    node = worker(cloud, record)
    shrink = task(record, StepKind.SHRINK_POOL, node_pool="p", instance_ids=("i-w",))
    (attempt,) = run(pools.shrink_pool, shrink).attempts
    assert attempt.outcome is Outcome.DONE
    assert cloud.api.changes == [("unschedulable", node, True), ("unschedulable", node, False)]
    assert "i-w" in cloud.machines.machines


def test_machine_is_uncordoned_if_a_budget_blocks_its_drain(
    cloud: ScriptedCloud, run: Run, pools: PoolSteps, record: ClusterRecord
) -> None:
    node = worker(cloud, record)
    cloud.api.pools["p"] = pool_item(desired=0, drain={"timeoutSeconds": 1})
    cloud.api.pods = [pod_item("web", node, app="web")]
    cloud.api.budgets = [budget_item("keep", 0, app="web")]
    shrink = task(record, StepKind.SHRINK_POOL, node_pool="p", instance_ids=("i-w",))
    (attempt,) = run(pools.shrink_pool, shrink).attempts
    assert (attempt.outcome, attempt.blocked_by) == (Outcome.FAILED, "default/keep")
    assert cloud.api.changes == [("unschedulable", node, True), ("unschedulable", node, False)]
    assert "i-w" in cloud.machines.machines


def test_pool_finalizer_is_removed_only_without_machines(
    cloud: ScriptedCloud, run: Run, pools: PoolSteps, record: ClusterRecord
) -> None:
    cloud.api.pools["p"]["metadata"]["finalizers"] = ["theirs", POOL_FINALIZER]
    worker(cloud, record)
    release = task(record, StepKind.RELEASE_POOL, node_pool="p")
    assert run(pools.release_pool, release).attempts[0].outcome is Outcome.FAILED
    cloud.machines.machines.clear()
    for _ in range(2):
        assert run(pools.release_pool, release).attempts[0].outcome is Outcome.DONE
    assert cloud.api.changes == [("finalizers", "p", ["theirs"])]
