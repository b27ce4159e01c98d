"""When a restored workload counts as Ready, and which cause is reported if it does not."""

import pytest

from tests.objects.items import RESOURCES, item, owned_by
from tests.objects.plans import plan
from wdrip.models.objects.steps import Expectation
from wdrip.planning.objects.readiness import describe_unready, find_cause, index_warnings

READY = {"conditions": [{"type": "Ready", "status": "True"}]}


def workload(kind="Deployment", spec=None, **status):
    counts = {"observedGeneration": 1, "replicas": 2, "readyReplicas": 2, "updatedReplicas": 2}
    return item(kind, "web", spec={"replicas": 2, **(spec or {})}, status=counts | status)


@pytest.mark.parametrize(
    ("live", "lack"),
    [
        (workload(), ""),
        (workload(readyReplicas=1), "1 of 2 pods are Ready"),
        (workload(observedGeneration=0), "its controller has not acted on it yet"),
        (workload(replicas=3), "2 of 3 pods are up to date"),
        (workload(spec={"paused": True}, updatedReplicas=0), ""),
        (workload("StatefulSet", updatedReplicas=1), "1 of 2 pods are up to date"),
        (
            workload(
                "StatefulSet", {"updateStrategy": {"rollingUpdate": {"partition": 1}}}, updatedReplicas=1
            ),
            "",
        ),
        (workload("StatefulSet", {"updateStrategy": {"type": "OnDelete"}}, updatedReplicas=0), ""),
        (workload("DaemonSet", desiredNumberScheduled=3, numberReady=1), "1 of 3 pods are Ready"),
        (workload("Job"), "0 of 1 pods are Ready"),
        (workload("Job", conditions=[{"type": "Complete", "status": "True"}]), ""),
        (item("Pod", "web", status=READY), ""),
        (item("Pod", "web"), "it is not Ready"),
        (item("Service", "web"), "it has no load balancer"),
    ],
)
def test_what_a_workload_lacks(live, lack):
    assert describe_unready(RESOURCES[live["kind"]].name, Expectation(), live, []) == lack


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "ReplicaSet"])
@pytest.mark.parametrize(
    ("generation", "spec", "is_ready"),
    [(1, {"replicas": 0}, True), (2, {"replicas": 0}, False), (1, {"replicas": 1}, False), (1, {}, False)],
)
def test_only_a_new_workload_without_replicas_is_ready_before_its_controller_acts(
    kind, generation, spec, is_ready
):
    live = item(kind, "web", metadata={"generation": generation}, spec=spec)
    lack = describe_unready(RESOURCES[kind].name, Expectation(), live, [])
    assert lack == ("" if is_ready else "its controller has not acted on it yet")


def test_a_custom_resource_is_judged_by_its_pods_and_not_by_its_restored_status():
    database = item("Cart", "db", status=READY)
    pods = [item("Pod", name, metadata=owned_by(database), spec={}, status=READY) for name in "ab"]
    step = plan([database, *pods], namespace="shop")["Cart/db"]
    others = [pods[0], item("Pod", "other", status=READY)]
    assert describe_unready(step.resource, step.expected, database, others) == "1 of 2 pods are Ready"
    assert describe_unready(step.resource, step.expected, database, pods) == ""


def test_only_a_service_that_had_a_load_balancer_must_get_one():
    pending = item("Service", "web", spec={"type": "LoadBalancer"})
    served = pending | {"status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}}
    steps = [plan([found], namespace="shop")["Service/web"] for found in (pending, served)]
    assert [step.expected for step in steps] == [None, Expectation()]


@pytest.mark.parametrize(
    ("status", "cause"),
    [
        ({"conditions": [{"type": "PodScheduled", "status": "False", "message": "no room"}]}, "no room"),
        ({"containerStatuses": [{"state": {"waiting": {"reason": "ErrImagePull"}}}]}, "ErrImagePull"),
        ({"containerStatuses": [{"state": {"waiting": {"reason": "ContainerCreating"}}}]}, "FailedMount"),
        (
            {"initContainerStatuses": [{"name": "a", "state": {"terminated": {"exitCode": 3}}}]},
            "container a exited with code 3",
        ),
    ],
)
def test_the_cause_comes_from_the_workloads_own_pod(status, cause):
    labels = {"labels": {"pod-template-hash": "x"}}
    pods = [
        item("Pod", f"{name}-1", metadata=owned_by(item("ReplicaSet", name)) | labels, status=status)
        for name in ("web-admin-x", "web-x")
    ]
    events = [
        {"type": kind, "reason": reason, "lastTimestamp": time, "involvedObject": pods[1]["metadata"]}
        for kind, reason, time in (
            ("Warning", "FailedMount", "2"),
            ("Warning", "Old", "1"),
            ("Normal", "A", "3"),
        )
    ]
    assert find_cause(workload(), pods, index_warnings(events)) == f"pod web-x-1: {cause}"
