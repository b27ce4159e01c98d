"""The autoscaler's decisions from real observations, and how unplaceable pods are reported."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any

import pytest

from activities.observation.cluster import observe
from activities.reconcile.status import StatusTask, write_status
from tests.activities.conftest import Run
from tests.activities.pools.conftest import AddWorker
from tests.activities.scripted import ScriptedCloud, pod_item, pool_item
from tests.activities.step_helpers import REPORT, tags
from tests.world.planners import settled_plan
from wdrip import names
from wdrip.clients.ecs_catalogue import InstanceType
from wdrip.models.api.resources import POOL_FINALIZER
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import Observed
from wdrip.models.observation.pools import ScalingDecision
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.facts.symptoms import refresh_memory
from wdrip.planning.pools.autoscaler.plan import plan_autoscaling
from wdrip.planning.reconcile.decide import decide


@pytest.fixture(autouse=True)
def autoscaled(cloud: ScriptedCloud, record: ClusterRecord, add_worker: AddWorker) -> str:
    """A pool of one machine that may grow, beside a master; returns the worker's Node."""
    cloud.machines.report = REPORT
    cloud.machines.add("i-m1", tags(record), names.ROLE_MASTER)
    cloud.api.pools["p"] = pool_item(desired=1, autoscaling={"min": 0, "max": 5})
    node = add_worker("i-w")
    cloud.api.node_items[node]["status"]["allocatable"] = {"cpu": "4", "memory": "7Gi", "pods": "110"}
    return node


def add_pending_pod(cloud: ScriptedCloud, name: str, message: str = "", **spec: Any) -> None:
    since = (datetime.now(UTC) - timedelta(minutes=1)).isoformat()
    condition = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": message}
    item = pod_item(name, "")
    item["spec"] |= spec
    item["status"] = {"phase": "Pending", "conditions": [{**condition, "lastTransitionTime": since}]}
    cloud.api.pods.append(item)


def observe_once(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, memory: Memory | None = None
) -> Observed:
    found = run(partial(observe, cloud.clients(), record, memory or Memory()))
    assert isinstance(found, Observed)
    return found


def decide_for_pool(cloud: ScriptedCloud, run: Run, record: ClusterRecord) -> ScalingDecision:
    return plan_autoscaling(observe_once(cloud, run, record), Memory(), record.config)["p"]


def test_label_that_a_user_put_on_one_node_triggers_no_scale_up(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, autoscaled: str
) -> None:
    cloud.api.node_items[autoscaled]["metadata"]["labels"] = {"dedicated": "db"}
    cloud.api.node_items[autoscaled]["spec"]["unschedulable"] = True
    add_pending_pod(cloud, "db", nodeSelector={"dedicated": "db"})
    found = decide_for_pool(cloud, run, record)
    assert (found.desired, found.unplaced[0].message) == (1, "requires the label dedicated=db")


def test_cluster_of_which_every_node_was_deleted_can_still_be_observed(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    """`kubectl delete nodes --all`: its kubelets register again only when wdrip restarts them."""
    first = observe_once(cloud, run, record)
    memory = refresh_memory(Memory(), first.observation, first.pools)
    cloud.api.node_items.clear()
    again = observe_once(cloud, run, record, memory)
    assert again.observation.nodes == ()
    assert plan_autoscaling(again, memory, record.config) == {}


def test_only_labels_ending_in_zone_are_expected_on_new_nodes(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, autoscaled: str
) -> None:
    cloud.api.node_items[autoscaled]["spec"]["unschedulable"] = True
    for key, desired in (("site", 1), ("topology.disk.example.com/zone", 2)):
        cloud.api.node_items[autoscaled]["metadata"]["labels"] = {key: "cn-hangzhou-k"}
        cloud.api.pods.clear()
        add_pending_pod(cloud, "db", nodeSelector={key: "cn-hangzhou-k"})
        assert decide_for_pool(cloud, run, record).desired == desired


def test_pod_that_selects_a_zone_gets_a_machine_in_that_zone(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, autoscaled: str
) -> None:
    add_pending_pod(cloud, "db", nodeSelector={"topology.kubernetes.io/zone": "cn-hangzhou-h"})
    pool = pool_item(desired=1, autoscaling={"min": 0, "max": 5})
    pool["spec"]["infra"]["zones"] = ["cn-hangzhou-k", "cn-hangzhou-h"]
    cloud.api.pools["p"] = pool
    # The pool is refused until the cluster has that zone, and leaves the pod to other pools.
    assert decide_for_pool(cloud, run, record).desired == 1
    iaas = record.config.iaas.model_copy(update={"zones": ["cn-hangzhou-h"]})
    record = record.model_copy(update={"config": record.config.model_copy(update={"iaas": iaas})})
    assert decide_for_pool(cloud, run, record).desired == 2
    pool["spec"]["infra"]["desiredCapacity"] = 2
    found = decide_for_pool(cloud, run, record)
    assert (found.desired, found.required_zones) == (2, ("cn-hangzhou-h",))


def test_pool_grows_in_place_of_the_machines_of_a_disrupted_zone(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, autoscaled: str, add_worker: AddWorker
) -> None:
    """Healing does not replace them, however long the disruption lasts: no pod must wait for them."""
    for item in ("i-x", "i-y"):
        lost = cloud.api.node_items[add_worker(item)]
        lost["status"] = {"conditions": [{"type": "Ready", "status": "Unknown"}]}
        cloud.machines.machines[item] = replace(cloud.machines.machines[item], zone_id="cn-hangzhou-h")
    cloud.api.pools["p"] = pool_item(desired=3, autoscaling={"min": 0, "max": 5})
    add_pending_pod(cloud, "p1", containers=[{"name": "c", "resources": {"requests": {"cpu": "3"}}}])
    there = pod_item("p0", autoscaled)
    there["spec"]["containers"] = [{"name": "c", "resources": {"requests": {"cpu": "3"}}}]
    cloud.api.pods.append(there)
    first = observe_once(cloud, run, record)
    memory = refresh_memory(Memory(), first.observation, first.pools)
    assert plan_autoscaling(observe_once(cloud, run, record, memory), memory, record.config)["p"].desired == 4


def test_deleting_a_pool_counts_as_a_spec_change(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, autoscaled: str
) -> None:
    first = observe_once(cloud, run, record)
    memory = refresh_memory(Memory(), first.observation, first.pools)
    assert observe_once(cloud, run, record, memory).pools["p"].spec_changed is None
    cloud.api.pools["p"]["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    cloud.api.pools["p"]["metadata"]["finalizers"] = [POOL_FINALIZER]
    # By the worker's clock, as the times of the attempts are.
    again = observe_once(cloud, run, record, memory)
    assert again.pools["p"].spec_changed == again.observation.at


@pytest.mark.parametrize(
    "label",
    [
        {"beta.kubernetes.io/os": "linux"},
        {"kubernetes.io/arch": "amd64"},
        {"wdrip/nodepool": "p"},
        {"node.kubernetes.io/instance-type": "ecs.c6.xlarge"},
        {"topology.kubernetes.io/region": "cn-hangzhou"},
        {"topology.kubernetes.io/zone": "cn-hangzhou-k"},
    ],
)
def test_pool_without_machines_grows_for_labels_that_its_nodes_will_have(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, autoscaled: str, label: dict[str, str]
) -> None:
    cloud.api.pools["p"] = pool_item(desired=0, autoscaling={"min": 0, "max": 5})
    del cloud.machines.machines["i-w"]
    add_pending_pod(cloud, "p1", nodeSelector=label)
    assert decide_for_pool(cloud, run, record).desired == 1


def test_gpu_pool_scales_up_from_zero(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    kind = InstanceType("ecs.c6.xlarge", 4, 8.0, "X86", gpus=1)
    monkeypatch.setattr(cloud.machines, "instance_types", lambda: [kind])
    monkeypatch.setattr(cloud.machines, "instance_type", lambda _: kind)
    cloud.api.pools["p"] = pool_item(desired=0, autoscaling={"min": 0, "max": 5})
    del cloud.machines.machines["i-w"]
    container = {"name": "c", "resources": {"requests": {"nvidia.com/gpu": "1"}}}
    for name in ("p1", "p2"):
        add_pending_pod(cloud, name, containers=[container])
    assert (
        observe_once(cloud, run, record).pools["p"].gpus,
        decide_for_pool(cloud, run, record).desired,
    ) == (1, 1)


def test_pod_gets_a_machine_when_the_attach_limit_is_reached(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, autoscaled: str
) -> None:
    data = [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]
    claim = {"metadata": {"namespace": "default", "name": "data"}, "spec": {"storageClassName": "disk"}}
    cloud.api.claims = [claim]
    cloud.api.storage_classes = [{"metadata": {"name": "disk"}, "provisioner": "disk.example.com"}]
    there = pod_item("db-0", autoscaled)
    there["spec"]["volumes"] = data
    cloud.api.pods.append(there)
    add_pending_pod(cloud, "db-1", volumes=data)
    assert decide_for_pool(cloud, run, record).desired == 1
    drivers = [{"name": "disk.example.com", "allocatable": {"count": 1}}]
    cloud.api.csi_nodes = [{"metadata": {"name": autoscaled}, "spec": {"drivers": drivers}}]
    assert decide_for_pool(cloud, run, record).desired == 2


def test_unplaceable_pod_is_reported_on_the_pool_and_on_the_pod(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    add_pending_pod(cloud, "db", 'persistentvolumeclaim "dta" not found')
    observed = observe_once(cloud, run, record)
    scaling = plan_autoscaling(observed, Memory(), record.config)
    task = StatusTask(record=record, observed=observed, memory=Memory(), plan=settled_plan(scaling=scaling))
    run(partial(write_status, cloud.clients(), task))
    (condition,) = [
        condition
        for condition in cloud.api.pools["p"]["status"]["conditions"]
        if condition["type"] == "PodsUnplaced"
    ]
    assert condition["status"] == "True"
    assert 'default/db: persistentvolumeclaim "dta" not found' in condition["message"]
    (event,) = [change for change in cloud.api.changes if change[0] == "event"]
    assert 'persistentvolumeclaim "dta" not found' in event[3]
    assert cloud.api.involved[-1]["kind"] == "Pod"


def test_nodes_get_missing_topology_labels(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, autoscaled: str
) -> None:
    labels = cloud.api.node_items[autoscaled]["metadata"].setdefault("labels", {})
    labels["topology.kubernetes.io/region"] = "as it is"
    task = StatusTask(
        record=record, observed=observe_once(cloud, run, record), memory=Memory(), plan=settled_plan()
    )
    run(partial(write_status, cloud.clients(), task))
    assert labels == {
        "topology.kubernetes.io/region": "as it is",
        "topology.kubernetes.io/zone": "cn-hangzhou-k",
        "node.kubernetes.io/instance-type": "ecs.c6.xlarge",
    }


def test_pool_status_reports_an_unreachable_bucket(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    cloud.api.pools["p"] = pool_item(desired=2)
    observed = observe_once(cloud, run, record)
    unreachable = observed.observation.model_copy(update={"bucket_reachable": False})
    observed = observed.model_copy(update={"observation": unreachable})
    plan = decide(observed, Memory(), record.config, record=record)
    task = StatusTask(record=record, observed=observed, memory=Memory(), plan=plan)
    run(partial(write_status, cloud.clients(), task))
    status = cloud.api.pools["p"]["status"]
    assert (status["phase"], status["conditions"][0]["reason"]) == ("Waiting", "BucketSilent")
