"""The restored add-ons stay as the backup has them, except what depends on the target."""

import copy

import pytest

from activities.recovery.objects import RecoveryAddons
from activities.tasks import RecoverTask
from tests.activities.recovery.recoveries import Recovery
from tests.activities.scripted import ScriptedApi, node_item
from tests.world.addons import KUBECONFIG, addon_item
from tests.world.stocked import PACKAGE
from wdrip import names
from wdrip.models.cluster.record import ClusterRecord, Versions
from wdrip.models.package import PackageIndex

SOURCE, TARGET = "registry-vpc.cn-beijing.aliyuncs.com", "registry-vpc.cn-hangzhou.aliyuncs.com"


def elsewhere(recovery: Recovery) -> ClusterRecord:
    """The other cluster, of another region."""
    old = recovery.old
    return old.model_copy(update={"config": old.config.model_copy(update={"registry": SOURCE})})


def task(recovery: Recovery, of: ClusterRecord) -> RecoverTask:
    machine = recovery.add("i-new", names.ROLE_COMING)
    return recovery.task(recovery.back_up(of=of), machine)


@pytest.fixture
def api(recovery: Recovery) -> ScriptedApi:
    """Add-ons as users changed them. The new master has a kube-proxy image and no CoreDNS image."""
    api = recovery.cloud.api
    data = {"kubeconfig.conf": KUBECONFIG, "config.conf": "mode: iptables  # changed by hand\n"}
    api.system = {
        "configmaps": {
            "kube-proxy": {"metadata": {"name": "kube-proxy", "resourceVersion": "1"}, "data": data}
        },
        "daemonsets": {"kube-proxy": addon_item("kube-proxy", image=f"{SOURCE}/acs/kube-proxy:v1.20.2")},
        "deployments": {"coredns": addon_item("coredns", wanted=5, image="registry.example.com/coredns:own")},
    }
    name = names.node_name("192.168.0.1", "i-new")
    api.node_items[name] = node_item(name)
    api.node_items[name]["status"]["images"] = [
        {"names": [f"{TARGET}/acs/kube-proxy:v1.20.2", "wdrip.local/kube-proxy:v1.20.2"]}
    ]
    return api


def bind(recovery: Recovery, given: RecoverTask) -> tuple[str, ...]:
    reported: tuple[str, ...] = recovery.run(RecoveryAddons(recovery.cloud.clients()).bind_addons, given)
    return reported


def test_onto_another_cluster_only_the_image_is_replaced(recovery: Recovery, api: ScriptedApi) -> None:
    wanted = copy.deepcopy(api.system)
    template = wanted["daemonsets"]["kube-proxy"]["spec"]["template"]["spec"]
    template["containers"][0]["image"] = f"{TARGET}/acs/kube-proxy:v1.20.2"
    given = task(recovery, elsewhere(recovery))
    reported = bind(recovery, given)

    assert api.system == wanted
    assert reported == (f"kube-proxy: {TARGET}/acs/kube-proxy:v1.20.2",)
    assert bind(recovery, given) == ()


def test_in_place_nothing_of_the_add_ons_is_touched(recovery: Recovery, api: ScriptedApi) -> None:
    api.system["daemonsets"]["kube-proxy"] = addon_item(
        "kube-proxy", image=f"{TARGET}/acs/kube-proxy:v1.20.2"
    )
    before = copy.deepcopy(api.system)
    assert bind(recovery, task(recovery, recovery.record)) == ()
    assert (api.system, api.changes) == (before, [])


def test_in_place_an_image_from_another_package_is_replaced(recovery: Recovery, api: ScriptedApi) -> None:
    api.system["daemonsets"]["kube-proxy"] = addon_item(
        "kube-proxy", image=f"{TARGET}/acs/kube-proxy:v1.20.4"
    )
    before = copy.deepcopy(api.system["configmaps"])
    # The package of then has left the bucket.
    then = Versions(kubernetes="1.20.4", etcd="3.4.13", runtime="1.4.3")
    of = recovery.record.model_copy(update={"package": "kubernetes-v1.20.4-linux-amd64", "actual": then})
    assert bind(recovery, task(recovery, of)) == (f"kube-proxy: {TARGET}/acs/kube-proxy:v1.20.2",)
    assert api.system["configmaps"] == before


@pytest.mark.parametrize("in_place", [True, False])
def test_image_that_a_user_chose_from_the_public_repository_stays(
    recovery: Recovery, api: ScriptedApi, in_place: bool
) -> None:
    versions = PACKAGE.versions.model_copy(update={"coredns": "1.7.0"})
    index = PackageIndex(packages=[PACKAGE.model_copy(update={"versions": versions})])
    recovery.objects[names.PACKAGE_INDEX_KEY] = index.model_dump_json().encode()
    of, registry = (recovery.record, TARGET) if in_place else (elsewhere(recovery), SOURCE)
    (item,) = api.node_items.values()
    item["status"]["images"].append({"names": [f"{TARGET}/acs/coredns:1.7.0"]})
    chosen = addon_item("coredns", image=f"{registry}/acs/coredns:1.8.4")
    api.system["deployments"]["coredns"] = copy.deepcopy(chosen)
    bind(recovery, task(recovery, of))
    assert api.system["deployments"]["coredns"] == chosen


def test_source_image_is_replaced_even_after_a_newer_package_upload(
    recovery: Recovery, api: ScriptedApi
) -> None:
    """The bucket's present package of that name has no CoreDNS."""
    versions = PACKAGE.versions.model_copy(update={"coredns": "1.7.0"})
    of = recovery.record.model_copy(update={"software": PACKAGE.model_copy(update={"versions": versions})})
    (item,) = api.node_items.values()
    item["status"]["images"].append({"names": [f"{TARGET}/acs/coredns:1.8.4"]})
    api.system["deployments"]["coredns"] = addon_item("coredns", image=f"{TARGET}/acs/coredns:1.7.0")
    assert f"coredns: {TARGET}/acs/coredns:1.8.4" in bind(recovery, task(recovery, of))


def test_deleted_add_ons_are_not_recreated(recovery: Recovery, api: ScriptedApi) -> None:
    api.system = {}
    assert bind(recovery, task(recovery, elsewhere(recovery))) == ()
    assert [change for change in api.changes if change[0] == "change"] == []
