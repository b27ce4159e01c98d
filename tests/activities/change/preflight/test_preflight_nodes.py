"""The preflight names what depends on a Node that the change replaces."""

from dataclasses import replace

import pytest

from activities.store.memory import write_memory
from tests.activities.change.actions.changes import NOW, hold
from tests.activities.change.preflight.preflight_cluster import PreflightCluster, assert_finds
from wdrip import names
from wdrip.clients.ecs_catalogue import InstanceType
from wdrip.models.reconcile.local_data import LocalVolume
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.stored_memory import StoredMemory

NO_SURGE = {"maxSurge": 0, "maxUnavailable": 1}


@pytest.fixture
def cluster(recovery):
    return PreflightCluster(recovery)


def set_by_hand(node, key, manager="kubectl-label"):
    node["metadata"]["labels"][key] = "yes"
    node["metadata"]["managedFields"] = [
        {"manager": manager, "fieldsV1": {"f:metadata": {"f:labels": {f"f:{key}": {}}}}}
    ]


def test_selected_label_that_was_set_by_hand_must_move_into_the_spec(cluster):
    node = cluster.nodes[cluster.workers[0]]
    set_by_hand(node, "reflector")
    selector = {"nodeSelector": {"reflector": "yes"}}
    cluster.add_pod("db", cluster.workers[0], **selector)
    metadata = {"namespace": "net", "name": "routes", "creationTimestamp": "2026-01-01T00:00:00Z"}
    cluster.server.add(
        "/apis/apps/v1/daemonsets", {"metadata": metadata, "spec": {"template": {"spec": selector}}}
    )
    # The label is copied to a surge machine.
    assert cluster.upgrade() == []
    cluster.pool["spec"]["strategy"] = NO_SURGE
    assert_finds(
        cluster.upgrade(),
        ("nodes", "Error", "pod default/db selects the label reflector"),
        ("nodes", "Error", "DaemonSet net/routes"),
    )
    cluster.pool["spec"]["labels"] = {"reflector": "yes"}
    assert cluster.upgrade() == []
    cluster.pool["spec"]["labels"] = {}
    set_by_hand(node, "reflector", manager="nfd-master")
    assert cluster.upgrade() == []


def test_what_is_tied_to_a_node_name_is_named(cluster):
    name, cluster.pool["spec"]["strategy"] = cluster.workers[0], NO_SURGE
    cluster.add_pod("pinned", name, nodeSelector={"kubernetes.io/hostname": name})
    cluster.add_pod("bare", name)["metadata"]["ownerReferences"] = []
    taints = ("dedicated", "node.kubernetes.io/unschedulable")
    cluster.nodes[name]["spec"]["taints"] = [{"key": key, "effect": "NoSchedule"} for key in taints]
    assert_finds(
        cluster.upgrade(),
        ("nodes", "Error", "default/pinned selects the name of its Node"),
        ("nodes", "Warning", "default/bare has no controller"),
        ("nodes", "Warning", "taint dedicated"),
    )


def test_labels_and_taints_of_a_master_move_to_its_replacement(cluster):
    for name in cluster.masters:
        # As a recovery does.
        set_by_hand(cluster.nodes[name], "node-role.kubernetes.io/control-plane", "kubectl-patch")
        cluster.nodes[name]["spec"]["taints"] = [{"key": "dedicated", "effect": "NoSchedule"}]
    cluster.add_pod(
        "cloud",
        cluster.masters[0],
        nodeSelector={"node-role.kubernetes.io/control-plane": "yes"},
        tolerations=[{"operator": "Exists"}],
    )
    assert cluster.upgrade() == []


@pytest.mark.parametrize(("surge", "severities"), [(1, ["Error"]), (2, [])])
def test_copied_label_is_lost_if_a_node_is_drained_before_its_replacement_exists(cluster, surge, severities):
    node = cluster.nodes[cluster.workers[0]]
    set_by_hand(node, "reflector", manager="wdrip")
    node["metadata"]["annotations"] = {"wdrip/carried-labels": "reflector"}
    cluster.add_pod("db", cluster.workers[0], nodeSelector={"reflector": "yes"})
    cluster.pool["spec"]["strategy"] = {"maxSurge": surge, "maxUnavailable": 1}
    assert [found.severity for found in cluster.upgrade()] == severities


def test_host_path_volume_that_cannot_be_located_is_a_warning(cluster):
    cluster.add_volume("pv", {"hostPath": {"path": "/data"}})
    assert_finds(cluster.upgrade(), ("nodes", "Warning", "default/data-pv", "no pod mounts"))


def test_host_path_volume_is_located_by_a_mount_that_was_seen_earlier(cluster):
    cluster.add_volume("pv", {"hostPath": {"path": "/data"}})
    memory = Memory(
        local_data={cluster.workers[0]: (LocalVolume(name="pv", claim="default/data-pv", by_mount=True),)}
    )
    stored = StoredMemory(cluster_uid=cluster.record.uid, version=1, at=NOW, memory=memory)
    write_memory(cluster.cloud, cluster.record.key, stored)
    assert cluster.upgrade() == []


def test_replacements_count_as_room_and_smaller_ones_cause_only_a_warning(cluster, monkeypatch):
    cluster.pool["spec"]["strategy"] = NO_SURGE
    for name in cluster.masters:
        cluster.nodes[name]["spec"]["taints"] = [{"key": "master", "effect": "NoSchedule"}]
    apart = {"labelSelector": {"matchLabels": {"app": "web"}}, "topologyKey": "kubernetes.io/hostname"}
    affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [apart]}}
    for number, name in enumerate(cluster.workers):
        cluster.nodes[name]["spec"]["unschedulable"] = True
        cluster.nodes[name]["status"]["allocatable"]["cpu"] = "8"
        containers = [{"resources": {"requests": {"cpu": "6"}}}]
        cluster.add_pod(f"web-{number}", name, {"app": "web"}, containers=containers, affinity=affinity)
    assert cluster.upgrade() == []

    ecs = cluster.cloud.machines
    types = [*ecs.instance_types(), InstanceType("ecs.c6.2xlarge", 8, 8.0, "X86")]
    monkeypatch.setattr(ecs, "instance_types", lambda: types)
    ecs.machines["i-w1"] = replace(ecs.machines["i-w1"], type_id="ecs.c6.2xlarge")
    assert_finds(
        cluster.upgrade(), ("nodes", "Warning", "pod default/web-1 may not fit on any Node", "more cpu")
    )


def test_a_pod_that_would_not_fit_beside_a_new_reservation_causes_a_warning(cluster):
    cluster.pool["spec"]["strategy"] = NO_SURGE
    cluster.add_pod("web", cluster.workers[0], containers=[{"resources": {"requests": {"memory": "6Gi"}}}])
    assert cluster.apply(kubernetes={"kubelet": {"maxPods": 50}}) == []
    assert_finds(
        cluster.apply(kubernetes={"reserveResources": True}),
        ("nodes", "Warning", "pod default/web may not fit on any Node", "more memory"),
    )


def test_selector_that_matches_no_node_even_today_does_not_refuse_the_change(cluster):
    cluster.add_pod("web", cluster.workers[0], nodeSelector={"removed": "yes"})
    assert_finds(cluster.upgrade(), ("nodes", "Warning", "default/web", "removed=yes"))


def test_pod_that_is_not_safe_to_evict_is_a_warning(cluster):
    node = cluster.workers[0]
    annotations = {"cluster-autoscaler.kubernetes.io/safe-to-evict": "false"}
    cluster.add_pod("batch", node)["metadata"]["annotations"] = annotations
    assert_finds(cluster.upgrade(), ("nodes", "Warning", "pod default/batch is evicted", "safe-to-evict"))


@pytest.mark.parametrize("retired", [False, True])
def test_held_machine_refuses_no_upgrade(cluster, retired):
    name = cluster.workers[0]
    cluster.add_local_volume("kept", name)
    cluster.nodes[name]["status"] |= {"conditions": [], "nodeInfo": {"kubeletVersion": "v1.33.0"}}
    assert {found.check for found in cluster.upgrade()} == {"skew", "health"}
    if retired:
        cluster.cloud.machines.tag_instances(["i-w0"], {names.TAG_ROLE: names.ROLE_RETIRED})
    else:
        hold(cluster.cloud, cluster.record, "i-w0")
    assert_finds(cluster.upgrade(), ("skew", "Warning", f"{name} is held"))
