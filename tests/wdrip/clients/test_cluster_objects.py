"""The API server's JSON, read into models."""

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from wdrip.clients.kubernetes.objects.custom_resources import master_set_state, node_pool_state
from wdrip.clients.kubernetes.objects.nodes import (
    attachable_volumes,
    is_crashing,
    lease_renewal,
    node_capacity,
    node_state,
    starts_by_node,
)
from wdrip.clients.kubernetes.objects.pods import budget_state, pod_state
from wdrip.clients.kubernetes.objects.volumes import with_volumes
from wdrip.models.observation.workload import (
    ATTACHABLE_VOLUMES_PREFIX,
    SAFE_LOCAL_VOLUMES,
    PodRule,
    Requirement,
    Selector,
    Toleration,
)
from wdrip.models.reconcile.members import Health

AT = "2026-01-01T00:00:00Z"


def pod(**spec: Any) -> dict[str, Any]:
    return {
        "metadata": {"namespace": "default", "name": "p", "creationTimestamp": AT},
        "spec": spec,
        "status": {"phase": "Running"},
    }


@pytest.mark.parametrize(
    ("status", "health"),
    [("True", Health.HEALTHY), ("False", Health.UNHEALTHY), ("Unknown", Health.UNKNOWN)],
)
def test_a_node(status: str, health: Health) -> None:
    node = {
        "metadata": {"name": "n", "creationTimestamp": AT},
        "spec": {"unschedulable": True},
        "status": {
            "conditions": [{"type": "Ready", "status": status, "lastTransitionTime": AT}],
            "nodeInfo": {"kubeletVersion": "v1.20.2"},
        },
    }
    renewed = lease_renewal({"spec": {"renewTime": "2026-01-01T00:00:09.123456Z"}})
    found = node_state(node, renewed)
    assert (found.name, found.ready, found.unschedulable) == ("n", health, True)
    assert found.ready_changed == datetime(2026, 1, 1, tzinfo=UTC)
    assert found.lease_renewed == datetime(2026, 1, 1, 0, 0, 9, 123456, tzinfo=UTC)


def test_node_without_conditions_is_unknown() -> None:
    found = node_state({"metadata": {"name": "n"}}, None)
    assert (found.ready, found.ready_changed, found.lease_renewed) == (Health.UNKNOWN, None, None)


@pytest.mark.parametrize(
    ("message", "ready"),
    [
        ("container runtime network not ready: NetworkReady=false reason:NetworkPluginNotReady", True),
        ("runtime network not ready: NetworkReady=false reason:NetworkPluginNotReady message:docker", True),
        ("[container runtime network not ready: NetworkReady=false, PLEG is not healthy]", False),
        ("PLEG is not healthy", False),
    ],
)
def test_node_that_waits_for_the_users_pod_network_is_healthy(message: str, ready: bool) -> None:
    condition = {"type": "Ready", "status": "False", "message": message}
    node = {"metadata": {"name": "n"}, "status": {"conditions": [condition]}}
    assert not node_state(node).is_ready
    found = node_state(node, manages_pod_network=False)
    assert found.is_ready is found.lacks_network is ready


def test_node_as_the_scheduler_sees_it() -> None:
    node = {
        "metadata": {"name": "n", "labels": {"a": "b"}},
        "spec": {"taints": [{"key": "k", "effect": "NoSchedule"}]},
        "status": {"allocatable": {"cpu": "4", "memory": "1Gi", "pods": "110"}},
    }
    room = node_capacity(node, "pool")
    assert room.allocatable == {"cpu": 4000, "memory": 2**30, "pods": 110}
    assert (room.pool, room.ready, room.labels, room.taints[0].value) == ("pool", False, {"a": "b"}, "")


def test_pod_requests_the_sum_of_its_containers_or_its_largest_init_container() -> None:
    def asks(cpu: str) -> dict[str, Any]:
        return {"resources": {"requests": {"cpu": cpu}}}

    found = pod_state(pod(containers=[asks("100m"), asks("200m")], initContainers=[asks("1")]))
    assert found.requests == {"cpu": 1000}
    found = pod_state(pod(containers=[asks("1"), asks("200m")], initContainers=[asks("1")]))
    assert found.requests == {"cpu": 1200}


def test_sidecars_overhead_and_requests_of_a_whole_pod_count() -> None:
    """Otherwise a machine comes that is too small for the pod."""

    def asks(cpu: str, **more: Any) -> dict[str, Any]:
        return {"resources": {"requests": {"cpu": cpu}}, **more}

    sidecar = asks("2", restartPolicy="Always")
    found = pod_state(pod(containers=[asks("3")], initContainers=[sidecar, asks("1")]))
    assert found.requests == {"cpu": 5000}
    found = pod_state(pod(containers=[asks("1")], initContainers=[asks("3"), sidecar, asks("4")]))
    assert found.requests == {"cpu": 6000}
    found = pod_state(pod(containers=[asks("1")], overhead={"cpu": "250m", "memory": "1Gi"}))
    assert found.requests == {"cpu": 1250, "memory": 2**30}
    found = pod_state(pod(containers=[asks("1")], **asks("4")))
    assert found.requests == {"cpu": 4000}


def test_pod_is_converted_with_all_scheduling_fields() -> None:
    item = pod(
        nodeName="n",
        priority=5,
        nodeSelector={"a": "b"},
        tolerations=[{"operator": "Exists"}],
        affinity={
            "nodeAffinity": {
                "requiredDuringSchedulingIgnoredDuringExecution": {
                    "nodeSelectorTerms": [
                        {"matchExpressions": [{"key": "k", "operator": "In", "values": ["v"]}]}
                    ]
                }
            }
        },
    )
    item["metadata"] |= {
        "ownerReferences": [{"kind": "Other"}, {"kind": "DaemonSet", "controller": True}],
        "annotations": {
            "kubernetes.io/config.mirror": "x",
            "cluster-autoscaler.kubernetes.io/safe-to-evict": "false",
        },
        "deletionTimestamp": AT,
    }
    found = pod_state(item)
    assert (found.node, found.owner, found.mirror, found.deleting) == ("n", "DaemonSet", True, True)
    assert (found.safe_to_evict, found.priority, found.node_selector) == (False, 5, {"a": "b"})
    assert found.tolerations == (Toleration(operator="Exists"),)
    assert found.node_affinity[0].requirements == (Requirement(key="k", operator="In", values=("v",)),)


def test_unschedulable_pod_has_the_time_of_its_condition() -> None:
    item = pod()
    item["status"] = {
        "phase": "Pending",
        "conditions": [
            {
                "type": "PodScheduled",
                "status": "False",
                "reason": "Unschedulable",
                "lastTransitionTime": AT,
            }
        ],
    }
    assert pod_state(item).unschedulable_since == datetime(2026, 1, 1, tzinfo=UTC)
    item["status"]["conditions"][0]["reason"] = "SchedulingGated"
    assert pod_state(item).unschedulable_since is None


WEB = {"matchLabels": {"app": "web"}}
CHOSEN = Selector(requirements=(Requirement(key="app", operator="In", values=("web",)),))
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"


@pytest.mark.parametrize(
    ("spec", "rules"),
    [
        ({}, ()),
        (
            {"topologySpreadConstraints": [{"topologyKey": "z", "maxSkew": 2, "labelSelector": WEB}]},
            (PodRule(kind="spread", topology="z", pods=CHOSEN, namespaces=("default",), max_skew=2),),
        ),
        ({"topologySpreadConstraints": [{"topologyKey": "z", "whenUnsatisfiable": "ScheduleAnyway"}]}, ()),
        (
            {"affinity": {"podAntiAffinity": {REQUIRED: [{"topologyKey": "h", "labelSelector": WEB}]}}},
            (PodRule(kind="apart", topology="h", pods=CHOSEN, namespaces=("default",)),),
        ),
        (
            {"affinity": {"podAffinity": {REQUIRED: [{"topologyKey": "h", "namespaces": ["a", "b"]}]}}},
            (PodRule(kind="together", topology="h", namespaces=("a", "b")),),
        ),
    ],
)
def test_rules_between_pods_are_read(spec: dict[str, Any], rules: tuple[PodRule, ...]) -> None:
    assert pod_state(pod(**spec)).rules == rules


@pytest.mark.parametrize(
    ("volume", "data"),
    [
        ({"emptyDir": {}}, "emptyDir v"),
        ({"hostPath": {"path": "/x"}}, "hostPath v"),
        ({"emptyDir": {"medium": "Memory"}}, ""),
        ({"configMap": {}}, ""),
    ],
)
def test_local_data_is_detected_unless_declared_safe(volume: dict[str, Any], data: str) -> None:
    item = pod(volumes=[{"name": "v", **volume}])
    assert pod_state(item).local_data == data
    item["metadata"]["annotations"] = {SAFE_LOCAL_VOLUMES: "other, v"}
    assert pod_state(item).local_data == ""


@pytest.mark.parametrize(
    ("message", "why"),
    [
        ('persistentvolumeclaim "dta" not found', 'persistentvolumeclaim "dta" not found'),
        (
            '0/3 nodes are available: 3 persistentvolumeclaim "d" is being deleted.',
            'persistentvolumeclaim "d" is being deleted',
        ),
        ("pod has unbound immediate PersistentVolumeClaims", "unbound immediate PersistentVolumeClaims"),
        ("0/3 nodes are available: 3 Insufficient cpu.", ""),
    ],
)
def test_pod_with_missing_volumes_is_unplaceable(message: str, why: str) -> None:
    item = pod()
    scheduled = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": message}
    item["status"] = {"phase": "Pending", "conditions": [{**scheduled, "lastTransitionTime": AT}]}
    assert pod_state(item).unplaceable == why


def test_pod_gets_the_node_affinity_of_its_volumes() -> None:
    found = pod_state(pod(volumes=[{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]))
    claim = {"metadata": {"namespace": "default", "name": "c"}, "spec": {"volumeName": "pv"}}
    in_k = {"matchExpressions": [{"key": "disk/zone", "operator": "In", "values": ["k"]}]}
    volume = {
        "metadata": {"name": "pv"},
        "spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": [in_k]}}},
    }
    old = {"metadata": {"name": "pv", "labels": {"failure-domain.beta.kubernetes.io/zone": "k"}}, "spec": {}}
    for made, key in ((volume, "disk/zone"), (old, "topology.kubernetes.io/zone")):
        (placed,) = with_volumes([found], [claim], [made], [])
        assert placed.volumes == (
            (Selector(requirements=(Requirement(key=key, operator="In", values=("k",)),)),),
        )
    assert with_volumes([found], [], [], []) == (found,)


def test_volumes_count_against_the_attach_limit_of_their_driver() -> None:
    volumes = [
        {"name": name, "persistentVolumeClaim": {"claimName": name}} for name in ("old", "new", "gone")
    ]
    found = pod_state(pod(volumes=volumes))
    claims = [
        {"metadata": {"namespace": "default", "name": "old"}, "spec": {"volumeName": "pv"}},
        {"metadata": {"namespace": "default", "name": "new"}, "spec": {"storageClassName": "fast"}},
    ]
    volume = {"metadata": {"name": "pv"}, "spec": {"csi": {"driver": "disk.example.com"}}}
    fast = {"metadata": {"name": "fast"}, "provisioner": "disk.example.com"}
    (placed,) = with_volumes([found], claims, [volume], [fast])
    assert placed.requests == {**found.requests, f"{ATTACHABLE_VOLUMES_PREFIX}disk.example.com": 2}
    drivers = [{"name": "disk.example.com", "allocatable": {"count": 15}}, {"name": "nas.example.com"}]
    csi_node = {"metadata": {"name": "n1"}, "spec": {"drivers": drivers}}
    assert attachable_volumes(csi_node) == {f"{ATTACHABLE_VOLUMES_PREFIX}disk.example.com": 15}


@pytest.mark.parametrize(
    ("version", "selector", "matches_all"),
    [("policy/v1", {}, True), ("policy/v1beta1", {}, False), ("policy/v1", None, False)],
)
def test_meaning_of_an_empty_selector_depends_on_the_api_version(
    version: str, selector: dict[str, Any] | None, matches_all: bool
) -> None:
    budget = {
        "apiVersion": version,
        "metadata": {"namespace": "default", "name": "b"},
        "spec": {"selector": selector} if selector is not None else {},
        "status": {"disruptionsAllowed": 1},
    }
    found = budget_state(budget)
    assert (found.selector is not None) == matches_all
    assert found.disruptions_allowed == 1


def test_budget_selects_by_labels_and_expressions() -> None:
    selector = {"matchLabels": {"a": "b"}, "matchExpressions": [{"key": "c", "operator": "Exists"}]}
    budget = {"metadata": {"namespace": "default", "name": "b"}, "spec": {"selector": selector}}
    found = budget_state(budget)
    assert found.selector is not None
    assert found.selector.requirements == (
        Requirement(key="a", operator="In", values=("b",)),
        Requirement(key="c", operator="Exists"),
    )


def test_the_master_set() -> None:
    found = master_set_state({"metadata": {"generation": 3}, "spec": {"replicas": 5}})
    assert (found.replicas, found.generation) == (5, 3)


def test_a_node_pool() -> None:
    item = {
        "metadata": {"name": "p", "generation": 2, "deletionTimestamp": AT},
        "spec": {"infra": {"desiredCapacity": 3}, "autoscaling": {"min": 1, "max": 5}},
    }
    found = node_pool_state(item)
    assert (found.name, found.desired) == ("p", 3)
    assert found.deleting


def test_invalid_fields_of_a_node_pool_are_named_and_left_out() -> None:
    spec = {"infra": {"desiredCapacity": "3", "cpu": 4}, "deletionProtection": "yes"}
    found = node_pool_state({"metadata": {"name": "p", "deletionTimestamp": AT}, "spec": spec})
    fields = [problem.field for problem in found.problems]
    assert fields == ["spec.infra.desiredCapacity", "spec.deletionProtection"]
    assert (found.spec.infra.cpu, found.deleting) == (4, False)


@pytest.mark.parametrize(
    ("seconds_ago", "crashing"),
    [
        ([], False),
        ([3], False),
        ([3, 8, 13, 18, 23], True),
        ([30, 90, 150, 210, 270], True),
        # A remedy has helped: the last start was a minute ago.
        ([70, 75, 80, 85, 90], False),
        ([3, 400, 500, 600, 700], False),
        # The whole machine reboots every two minutes.
        ([20, 140, 260, 380, 500], True),
        ([110, 230, 350, 470, 590], True),
        ([130, 250, 370, 490, 610], False),
    ],
)
def test_kubelet_that_restarts_repeatedly_is_crashing(seconds_ago: list[int], *, crashing: bool) -> None:
    now = datetime(2026, 3, 1, 12, 0, tzinfo=UTC)
    events = [
        {
            "involvedObject": {"kind": "Node", "name": "n"},
            "lastTimestamp": (now - timedelta(seconds=second)).isoformat(),
        }
        for second in seconds_ago
    ]
    assert is_crashing(starts_by_node(events).get("n", ()), now) is crashing
