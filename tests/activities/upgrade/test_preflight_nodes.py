"""The preflight names what depends on a Node that the change replaces."""

import pytest

from tests.activities.upgrade.preflight_cluster import PreflightCluster, assert_finds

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
    cluster.add_local_volume("local-1", name)
    taints = ("dedicated", "node.kubernetes.io/unschedulable")
    cluster.nodes[name]["spec"]["taints"] = [{"key": key, "effect": "NoSchedule"} for key in taints]
    assert_finds(
        cluster.upgrade(),
        ("nodes", "Error", "default/pinned selects the name of its Node"),
        ("nodes", "Error", "PersistentVolume local-1"),
        ("nodes", "Warning", "default/bare has no controller"),
        ("nodes", "Warning", "taint dedicated"),
    )


def test_labels_and_taints_of_a_master_move_to_its_replacement(cluster):
    for name in cluster.masters:
        # As a recovery does.
        set_by_hand(cluster.nodes[name], "node-role.kubernetes.io/control-plane", "kubectl-patch")
        cluster.nodes[name]["spec"]["taints"] = [{"key": "dedicated", "effect": "NoSchedule"}]
    cluster.add_pod(
        "cloud", cluster.masters[0], nodeSelector={"node-role.kubernetes.io/control-plane": "yes"}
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
