"""An upgrade changes the images of kube-proxy and CoreDNS, and nothing else."""

from contextlib import nullcontext
from copy import deepcopy
from itertools import count

import pytest

from activities.change.actions import addons as module
from activities.change.actions.addons import update_addons
from activities.support import waiting
from tests.activities.change.actions.changes import (
    AFTER_STOP,
    NOW,
    OLD,
    REPOSITORY,
    UPGRADE,
    during,
    hold,
    package,
)
from tests.world.addons import addon_item, addon_pod_item, crashing
from wdrip.errors import PermanentError
from wdrip.models.base.refusal import Refusal, RefuserKind, extract_refusal, with_refusal
from wdrip.models.change.transitions import stop_change
from wdrip.models.change_state.change import StageKind
from wdrip.models.change_state.template import Template


def workload(kind, name, tag):
    item = addon_item(name, image=f"{REPOSITORY}/{name}:{tag}") | {"kind": kind}
    item["status"] |= {"updatedNumberScheduled": 1, "updatedReplicas": 1}
    return item


def containers(item):
    return item["spec"]["template"]["spec"]["containers"]


@pytest.fixture
def api(cluster, monkeypatch):
    """Healthy add-ons of the old version, whose pods are replaced at once. Waits take no time."""
    monkeypatch.setattr(waiting, "pause", lambda _: None)
    monkeypatch.setattr(module, "monotonic", count(step=10).__next__)
    monkeypatch.setattr("wdrip.planning.create.addons.STEADY_SECONDS", 0)
    cluster.cloud.machines.outputs["try-services"] = "wdrip-services ok"
    api = cluster.cloud.api
    api.system["daemonsets"] = {"kube-proxy": workload("DaemonSet", "kube-proxy", "v1.36.8")}
    api.system["deployments"] = {"coredns": workload("Deployment", "coredns", "v1.14.2")}
    node = next(iter(api.node_items))
    api.system_pods = [addon_pod_item(f"{name}-1", name, node) for name in ("kube-proxy", "coredns")]
    return api


def update(cluster, template=UPGRADE):
    record = during(cluster.record, (StageKind.WRITE_CONFIG, template), (StageKind.UPDATE_ADDONS, None))
    return cluster.run(update_addons, cluster.cloud, record)


def test_only_the_images_change_after_every_machine_has_them(cluster, api):
    dns = api.system["deployments"]["coredns"]
    containers(dns)[0]["resources"] = {"limits": {"memory": "512Mi"}}
    containers(dns).insert(0, {"name": "sidecar", "image": "mine.test/sidecar:1"})
    expected = deepcopy(api.system)
    containers(expected["deployments"]["coredns"])[1]["image"] = f"{REPOSITORY}/coredns:v1.14.6"
    containers(expected["daemonsets"]["kube-proxy"])[0]["image"] = f"{REPOSITORY}/kube-proxy:v1.37.3"

    assert update(cluster) == update(cluster) == []
    assert (api.system, len(api.changes)) == (expected, 2)
    assert [name for _, name in cluster.operations()[:4]] == [*["load-images"] * 3, "try-services"]


def test_kube_proxy_of_a_deleted_node_does_not_hold_up_the_rollout(cluster, api):
    for name, addon, node in (("left", "kube-proxy", "deleted"), ("theirs", "other", "deleted")):
        api.system_pods.append(addon_pod_item(name, addon, node))
    api.system_pods[-2]["metadata"]["deletionTimestamp"] = NOW.isoformat()
    update(cluster)
    assert [change[2] for change in api.changes if change[0] == "force delete"] == ["left"]


def stall_with_held_node(cluster, api):
    """Return the healthy Nodes, and kube-proxy's outdated pods by Node."""
    hold(cluster.cloud, cluster.record, "i-3")
    proxy, (*healthy, held) = api.system["daemonsets"]["kube-proxy"], api.node_items
    proxy["metadata"]["annotations"] = {"deprecated.daemonset.template.generation": "2"}
    proxy["status"] |= {"desiredNumberScheduled": 3, "updatedNumberScheduled": 0}
    pods = {node: addon_pod_item(node, "kube-proxy", node, ready=node != held) for node in api.node_items}
    api.system_pods[:1] = pods.values()
    return healthy, pods


def test_a_refused_eviction_fails_the_update_with_that_refusal_and_no_rollback(cluster, api, monkeypatch):
    stall_with_held_node(cluster, api)
    refusal = Refusal(RefuserKind.VALIDATING_POLICY, "guard", "no")
    monkeypatch.setattr(api, "evict", lambda *_: with_refusal(PermanentError("it stays"), refusal))
    with pytest.raises(PermanentError, match=r"^it stays$") as raised:
        update(cluster)
    assert extract_refusal(raised.value) == refusal


@pytest.mark.parametrize("starts", [True, False])
def test_kube_proxy_is_replaced_pod_by_pod_while_a_held_node_stalls_its_controller(
    cluster, api, monkeypatch, starts
):
    healthy, pods = stall_with_held_node(cluster, api)
    evicted = []

    def replace(_namespace, name):
        evicted.append(name)
        pods[name] |= addon_pod_item(name, "kube-proxy", name, ready=starts)
        pods[name]["metadata"]["labels"]["pod-template-generation"] = "2"

    monkeypatch.setattr(api, "evict", replace)
    with nullcontext() if starts else pytest.raises(PermanentError, match="rolled back"):
        update(cluster)
    assert evicted == (healthy if starts else healthy[:1])


def test_nothing_changes_if_a_machine_cannot_get_the_images(cluster, api):
    cluster.cloud.machines.broken.add("i-3")
    with pytest.raises(PermanentError, match="i-3"):
        update(cluster)
    assert api.changes == []


def test_deleted_kube_proxy_stays_deleted_and_a_custom_coredns_stays(cluster, api):
    api.system["daemonsets"] = {}
    containers(api.system["deployments"]["coredns"])[0]["image"] = f"{REPOSITORY}/coredns:v1.12.0"
    assert update(cluster) == [
        "DaemonSet kube-proxy does not exist, and was not created",
        "Deployment coredns has a custom image, which you have to update yourself",
    ]
    assert api.changes == []


def test_coredns_that_crashes_gets_its_previous_image_and_its_log_is_quoted(cluster, api, monkeypatch):
    dns, healthy = api.system["deployments"]["coredns"], api.system_pods
    crashed = [healthy[0], addon_pod_item("coredns-2", "coredns", next(iter(api.node_items)), **crashing())]
    monkeypatch.setattr(api, "list_system_pods", lambda: crashed if "v1.14.6" in str(dns) else healthy)
    api.logs["coredns-2", "coredns", True] = "Unknown directive 'mine'"
    with pytest.raises(
        PermanentError, match=r"^coredns was rolled back to its previous image: .*Unknown directive"
    ):
        update(cluster)
    assert containers(dns)[0]["image"] == f"{REPOSITORY}/coredns:v1.14.2"


def test_kube_proxy_gets_its_previous_image_if_services_stop_working(cluster, api):
    cluster.cloud.machines.outputs["try-services"] = "wdrip-services the Service does not answer"
    with pytest.raises(
        PermanentError, match=r"^kube-proxy was rolled back to its previous image: .*does not answer"
    ):
        update(cluster)
    assert "v1.37.3" not in str(api.system)


@pytest.mark.parametrize(
    ("broken", "tag", "said"),
    [((), "v1.36.8", "rolled back"), (("i-3",), "v1.37.3", "new image.*i-3")],
)
def test_image_is_rolled_back_only_once_every_machine_has_it(cluster, api, monkeypatch, broken, tag, said):
    def check_services(*_):
        cluster.cloud.machines.broken.update(broken)
        return "the Service does not answer"

    monkeypatch.setattr(module, "check_services", check_services)
    with pytest.raises(PermanentError, match=said):
        update(cluster)
    loaded = {where for where, _, script in cluster.cloud.machines.commands if OLD.sha256 in script}
    assert loaded == {"i-1", "i-2", "i-3"}
    assert containers(api.system["daemonsets"]["kube-proxy"])[0]["image"].endswith(tag)


def test_image_of_the_masters_previous_version_is_not_taken_for_a_users(cluster, api):
    stopped = during(cluster.record, (StageKind.WRITE_CONFIG, AFTER_STOP), (StageKind.UPDATE_ADDONS, None))
    resumed = during(stop_change(stopped, "a stop", NOW), (StageKind.UPDATE_ADDONS, None))
    assert cluster.run(update_addons, cluster.cloud, resumed) == []
    assert "v1.36.8" not in str(api.system)


def test_old_pods_are_awaited_unless_a_user_replaces_them(cluster, api):
    proxy = api.system["daemonsets"]["kube-proxy"]
    proxy["status"]["updatedNumberScheduled"] = 0
    with pytest.raises(PermanentError, match="0 of 1 pods are updated"):
        update(cluster)
    proxy["spec"]["updateStrategy"] = {"type": "OnDelete"}
    assert update(cluster) == []
    assert "v1.37.3" in str(proxy)


def test_image_that_is_reverted_fails(cluster, api, monkeypatch):
    monkeypatch.setattr(api, "change_system_object", lambda *_: None)
    with pytest.raises(PermanentError, match="reverted the update of DaemonSet kube-proxy"):
        update(cluster)


def test_package_with_the_same_images_touches_nothing(cluster, api):
    assert update(cluster, Template(software=package("1.36.8", "1.14.2", "e"), worker_software=OLD)) == []
    assert api.changes == cluster.operations() == []
