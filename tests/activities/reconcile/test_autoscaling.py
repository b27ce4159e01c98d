"""A pass runs the autoscaler: its decision becomes the step, the status and the next pass's memory."""

from datetime import UTC, datetime, timedelta
from functools import partial

import pytest

from activities.reconcile.context import CloudAccess
from activities.reconcile.reconcile import reconcile, watch
from activities.reconcile.tasks import PassTask, StepWatchTask
from tests.activities.observation.idle_cluster import cloud, record, renew  # noqa: F401 - fixtures
from tests.activities.reconcile.watches import WatchEndedError, stop_after
from tests.activities.scripted import node_item, pod_item, pool_item
from tests.activities.step_helpers import tags
from wdrip import names
from wdrip.models.reconcile.decision import Act, Target
from wdrip.models.reconcile.step_kind import StepKind

# ruff: noqa: F811 - the imported fixtures are arguments


@pytest.fixture
def node(cloud, record):
    """The empty Node of an autoscaled pool."""
    cloud.api.pools["p"] = pool_item(desired=1, autoscaling={"min": 0, "max": 5})
    name = names.node_name(cloud.machines.add("i-w", tags(record), names.ROLE_WORKER, "p").private_ip, "i-w")
    cloud.api.node_items[name] = node_item(name)
    cloud.api.node_items[name]["status"]["allocatable"] = {"cpu": "4", "memory": "7Gi", "pods": "110"}
    renew(cloud, name)
    return name


@pytest.fixture
def access(cloud):
    return CloudAccess(cloud.clients())


@pytest.fixture
def run_pass(access, run, record):
    return lambda **fields: run(partial(reconcile, access, PassTask(cluster=record.key, **fields)))


def add_large_pod(cloud, name, node):
    pod = pod_item(name, node)
    pod["spec"]["containers"] = [{"name": "c", "resources": {"requests": {"cpu": "3"}}}]
    pod["spec"]["nodeSelector"] = {names.TAG_NODE_POOL: "p"}
    if not node:
        since = (datetime.now(UTC) - timedelta(minutes=1)).isoformat()
        condition = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}
        pod["status"] = {"phase": "Pending", "conditions": [{**condition, "lastTransitionTime": since}]}
    cloud.api.pods.append(pod)


def under_used_since(access, record):
    return access.memory(record.key).memory.pools["p"].under_used_since


def test_pending_pod_raises_the_size_unless_the_specs_are_a_backups(cloud, node, run_pass):
    add_large_pod(cloud, "running", node)
    add_large_pod(cloud, "pending", "")
    assert run_pass(unwritten="the sizes are not written").decision.reason_code == "SizesNotWritten"
    assert "default/pending" in cloud.api.pools["p"]["status"]["autoscalingReason"]
    step = run_pass().decision
    assert (step.step, step.target.desired) == (StepKind.SET_DESIRED, 2)


def test_under_used_timer_continues_across_passes(access, record, node, run_pass):
    run_pass()
    first = under_used_since(access, record)[node]
    run_pass()
    assert under_used_since(access, record) == {node: first}


@pytest.mark.parametrize("report", [False, True])
def test_under_used_timer_is_updated_during_a_step(cloud, access, run, record, node, run_pass, report):
    step = Act(step=StepKind.JOIN_WORKER, target=Target(instance_id="i-new"), reason="a test")
    task = StepWatchTask(cluster=record.key, step=step, report=report)

    def watch_once():
        with pytest.raises(WatchEndedError):
            run(partial(watch, access, task, stop_after(1)))
        return under_used_since(access, record)

    run_pass()
    first = under_used_since(access, record)[node]
    assert watch_once() == {node: first}
    add_large_pod(cloud, "running", node)
    assert watch_once() == {}
