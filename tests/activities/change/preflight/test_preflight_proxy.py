"""The preflight checks of kube-proxy's mode."""

import pytest

from tests.activities.change.preflight.preflight_cluster import (
    CONFIG_MAPS,
    PreflightCluster,
    assert_finds,
    changed,
)
from tests.world.addons import proxy_config_map, proxy_daemon_set
from tests.world.examples import NEW_IMAGE
from wdrip.models.change_state.proxy_switch import ProxySwitch
from wdrip.models.change_state.template import Template

DAEMON_SET = "/apis/apps/v1/namespaces/kube-system/daemonsets/kube-proxy"
NEW_KERNEL, OLD_KERNEL = (
    "debian_12_9_x64_20G_alibase_20250314.vhd",
    "debian_11_9_x64_20G_alibase_20240528.vhd",
)


@pytest.fixture
def cluster(recovery):
    cluster = PreflightCluster(recovery)
    configure(cluster, network={"mode": "ipvs"})
    cluster.server.objects[DAEMON_SET] = proxy_daemon_set()
    cluster.server.objects[f"{CONFIG_MAPS}/kube-proxy"] = proxy_config_map("ipvs")
    cluster.cloud.machines.outputs["probe-proxy-mode"] = "wdrip-proxy-mode ok"
    return cluster


def configure(cluster, **sections):
    cluster.record = cluster.record.model_copy(update={"config": changed(cluster.record.config, **sections)})


def switch(cluster, mode="nftables"):
    return cluster.check(Template(config=changed(cluster.record.config, network={"mode": mode})))


def test_every_machine_is_probed(cluster):
    assert_finds(switch(cluster))
    assert (
        len({where for where, name, _ in cluster.cloud.machines.commands if name == "probe-proxy-mode"}) == 5
    )


def test_kernel_that_lacks_the_mode_is_an_error(cluster):
    cluster.cloud.machines.outputs["probe-proxy-mode"] = (
        "wdrip-proxy-mode nftables lacks what kube-proxy needs"
    )
    assert_finds(switch(cluster), ("proxy", "Error", "cannot run the mode nftables: nftables lacks"))


def test_old_kernel_of_a_foreign_node_is_an_error_and_a_failed_probe_is_unknown(cluster):
    cluster.add_node("edge")["status"]["nodeInfo"]["kernelVersion"] = "5.10.134-19.al8.x86_64"
    cluster.cloud.machines.broken.add("i-w1")
    assert_finds(
        switch(cluster), ("proxy", "Error", "Node edge", "this is 5.10"), ("proxy", "Unknown", "i-w1")
    )


def test_image_of_later_machines_must_run_the_mode(cluster):
    cluster.pool["spec"]["infra"]["imageId"] = OLD_KERNEL
    assert_finds(switch(cluster), ("proxy", "Error", "NodePool p", "needs kernel 5.13"))
    assert_finds(switch(cluster, "iptables"))


def test_switched_cluster_cannot_get_an_image_that_lacks_its_mode(cluster):
    configure(cluster, iaas={"image": NEW_KERNEL}, network={"mode": "nftables"})
    cluster.record = cluster.record.model_copy(
        update={"proxy_switch": ProxySwitch(change="a", mode="nftables")}
    )
    assert_finds(cluster.apply(iaas={"image": NEW_IMAGE}), ("proxy", "Error", "iaas.image"))


def test_kube_proxy_must_have_a_config_map_that_can_change(cluster):
    cluster.server.objects[f"{CONFIG_MAPS}/kube-proxy"]["immutable"] = True
    assert_finds(switch(cluster), ("proxy", "Error", "immutable"))
    del cluster.server.objects[DAEMON_SET]
    assert_finds(switch(cluster), ("proxy", "Error", "does not exist"))


@pytest.mark.parametrize(
    ("configured", "running", "remedy"),
    [
        ("ipvs", "ipvs", "set network.mode to nftables"),
        ("iptables", "ipvs", "set network.mode to nftables"),
        ("ipvs", "nftables", "already runs nftables"),
        ("iptables", "iptables", ""),
    ],
)
def test_upgrade_warns_of_ipvs(cluster, configured, running, remedy):
    configure(cluster, network={"mode": configured})
    cluster.server.objects[f"{CONFIG_MAPS}/kube-proxy"] = proxy_config_map(running)
    assert_finds(cluster.upgrade(), *[("proxy", "Warning", "deprecated", remedy)] * bool(remedy))


@pytest.mark.parametrize("running", ["ipvs", "iptables"])
def test_leaving_ipvs_warns_of_the_virtual_servers_of_other_software(cluster, running):
    config_map = cluster.server.objects[f"{CONFIG_MAPS}/kube-proxy"] = proxy_config_map(running)
    config_map["data"]["config.conf"] += "ipvs: {excludeCIDRs: [192.0.2.0/24]}\n"
    assert_finds(
        switch(cluster), *[("proxy", "Warning", "are deleted", "192.0.2.0/24")] * (running == "ipvs")
    )
