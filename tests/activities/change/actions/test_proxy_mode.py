"""The turns of a change of kube-proxy's mode, on an API server with a DaemonSet controller."""

from copy import deepcopy
from itertools import count
from types import SimpleNamespace

import pytest

from activities.change.actions import proxy_mode
from activities.change.actions.proxy_mode import remove_proxy_copy, take_proxy_turn
from activities.change.preflight.objects import template_pod
from tests.activities.change.actions.changes import NOW
from tests.activities.scripted import ScriptedApi, node_item
from tests.world.addons import addon_pod_item, crashing, proxy_config_map, proxy_daemon_set
from wdrip.clients.kubernetes.objects.nodes import node_capacity
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.change.transitions import begin_change, finish_stage, record_for_action, stop_change
from wdrip.models.change_state.change import Change
from wdrip.planning.change.differences import with_value
from wdrip.planning.change.proxy_mode import list_proxy_stages
from wdrip.planning.change.proxy_objects import mode_of, parse_config
from wdrip.planning.workloads.scheduling import matches_node

WRITES = ("apply", "change_system_object", "change_node", "delete_pod", "delete")


class ProxyApi(ScriptedApi):
    """Each list of pods first runs the controller. A pod keeps the mode that it has read at its start."""

    def start(self, nodes):
        self.node_items, self.numbers, self.broken_mode = nodes, count(), ""
        self.system = {
            "daemonsets": {"kube-proxy": proxy_daemon_set()},
            "configmaps": {"kube-proxy": proxy_config_map("ipvs")},
        }
        self.list_pods()

    def apply(self, manifest):
        stored = deepcopy(manifest)
        stored["metadata"]["creationTimestamp"] = NOW.isoformat()
        self.system[f"{manifest['kind'].lower()}s"][manifest["metadata"]["name"]] = stored

    def delete(self, manifest):
        self.system[f"{manifest['kind'].lower()}s"].pop(manifest["metadata"]["name"], None)

    def list_pods(self, node="", *, cached=False):
        existing = {(pod["owner"], pod["spec"]["nodeName"]): pod for pod in self.pods}
        self.pods = [
            existing.get((owner, name)) or self._create_pod(owner, name)
            for owner, daemon_set in self.system["daemonsets"].items()
            for name, item in self.node_items.items()
            if matches_node(template_pod(daemon_set), node_capacity(item, ""))
        ]
        return super().list_pods(node, cached=cached)

    def _create_pod(self, owner, node):
        template = self.system["daemonsets"][owner]["spec"]["template"]
        config_map = self.system["configmaps"][template["spec"]["volumes"][0]["configMap"]["name"]]
        mode = mode_of(parse_config(config_map))
        status = crashing() if mode == self.broken_mode else {}
        pod = addon_pod_item(f"{owner}-{next(self.numbers)}", "kube-proxy", node, **status)
        pod["metadata"] |= {"namespace": "kube-system", "labels": template["metadata"]["labels"]}
        return pod | {"owner": owner, "mode": mode}

    def modes(self):
        return [" ".join(pod["mode"] for pod in self.list_pods(name)) for name in self.node_items]


@pytest.fixture
def api(cluster, monkeypatch):
    api = ProxyApi()
    api.start(cluster.cloud.api.node_items)
    cluster.cloud.api = api
    cluster.cloud.machines.outputs["probe-proxy-mode"] = "wdrip-proxy-mode ok"
    monkeypatch.setattr(proxy_mode, "OwnObjectsApi", SimpleNamespace(sharing=lambda shared: shared))
    monkeypatch.setattr(proxy_mode, "await_rollout", lambda *_: "")
    config = with_value(cluster.record.config, "network.mode", "nftables")
    stages = list_proxy_stages(cluster.record, config, upgrades=False)
    cluster.record = begin_change(cluster.record, Change(id="a", summary="", started=NOW, stages=stages))
    return api


def turn(cluster, *nodes):
    for node in nodes:
        cluster.run(take_proxy_turn, cluster.cloud, record_for_action(cluster.record), node)


def settle(cluster, *nodes):
    turn(cluster, *nodes)
    return cluster.run(remove_proxy_copy, cluster.cloud, cluster.record)


def cleaned(cluster):
    """Return the machines whose rules were removed, each with the mode that was kept."""
    return [
        (where, script.split("WDRIP_MODE=")[1].split()[0])
        for where, name, script in cluster.cloud.machines.commands
        if name == "remove-other-proxy-modes"
    ]


def assert_only_own_objects(api, mode):
    assert api.system == {
        "daemonsets": {"kube-proxy": proxy_daemon_set()},
        "configmaps": {"kube-proxy": proxy_config_map(mode)},
    }
    assert "wdrip/kube-proxy" not in str(api.node_items)
    assert set(api.modes()) == {mode}


def test_node_keeps_its_mode_across_restarts_before_and_after_its_turn(cluster, api):
    _, first, _ = api.node_items
    turn(cluster, first)
    api.pods.clear()
    assert api.modes() == ["ipvs", "nftables", "ipvs"]
    assert cleaned(cluster) == [("i-2", "nftables")]


def test_node_that_joins_with_the_old_mode_after_the_first_stage_is_switched_in_the_second(cluster, api):
    turn(cluster, *api.node_items)
    api.node_items["late"] = node_item("late")
    assert api.modes()[-1] == "ipvs"
    cluster.record = finish_stage(cluster.record, NOW)
    notes = settle(cluster, *api.node_items)
    assert_only_own_objects(api, "nftables")
    assert notes == [
        "kube-proxy runs in the mode nftables",
        "another mode's rules may be left on late until a reboot",
    ]


def test_node_that_had_no_turn_gets_a_new_pod_and_is_named(cluster, api):
    *reachable, held = api.node_items
    turn(cluster, *reachable)
    cluster.record = finish_stage(cluster.record, NOW)
    assert held in settle(cluster, *reachable)[1]
    assert_only_own_objects(api, "nftables")


def test_rollback_returns_to_the_mode_in_the_config_map_and_not_to_that_in_the_file(cluster, api):
    api.system["configmaps"]["kube-proxy"] = proxy_config_map("iptables")
    api.pods.clear()
    first, *_ = api.node_items
    turn(cluster, first)
    cluster.record = stop_change(cluster.record, "asked", NOW)
    assert settle(cluster, first) == ["kube-proxy runs in the mode iptables"]
    assert_only_own_objects(api, "iptables")
    assert cleaned(cluster) == [("i-1", "nftables"), ("i-1", "iptables")]


def test_node_whose_new_kube_proxy_crashes_is_rolled_back_at_once(cluster, api):
    api.broken_mode = "nftables"
    with pytest.raises(PermanentError, match=r"was rolled back to ipvs: DaemonSet kube-proxy-next: pod "):
        turn(cluster, *api.node_items)
    assert api.modes() == ["ipvs"] * 3 and cleaned(cluster) == [("i-1", "ipvs")]


@pytest.mark.parametrize("obstacle", ["kernel", "admission"])
def test_node_keeps_its_pod_if_the_new_one_could_not_run(cluster, api, obstacle):
    def refuse(_path, _manifest):
        raise PermanentError("denied")

    if obstacle == "kernel":
        cluster.cloud.machines.outputs["probe-proxy-mode"] = "wdrip-proxy-mode it is too old"
    else:
        api.admit = refuse
    before = list(api.pods)
    with pytest.raises(PermanentError, match=r"it is too old|admission webhooks"):
        turn(cluster, *api.node_items)
    assert api.list_pods() == before


def test_node_without_kube_proxy_does_not_hold_up_the_change(cluster, api):
    api.system["daemonsets"]["kube-proxy"]["spec"]["template"]["spec"]["nodeSelector"] = {"real": "yes"}
    turn(cluster, *api.node_items)
    assert api.modes() == [""] * 3 and cluster.operations() == []
    assert str(api.node_items).count(cluster.record.change.position) == 3


def test_users_edit_during_the_change_reaches_both_config_maps(cluster, api):
    first, second, _ = api.node_items
    turn(cluster, first)
    api.system["configmaps"]["kube-proxy"]["data"]["config.conf"] += "oomScoreAdj: -1\n"
    turn(cluster, second)
    cluster.record = finish_stage(cluster.record, NOW)
    turn(cluster, first)
    expected = proxy_config_map("nftables")["data"]["config.conf"] + "oomScoreAdj: -1\n"
    assert [item["data"]["config.conf"] for item in api.system["configmaps"].values()] == [expected] * 2


def test_every_node_has_one_kube_proxy_and_the_change_completes_if_each_write_loses_its_reply(
    cluster, api, monkeypatch
):
    interrupted = set()

    def lose_first_reply(write):
        def call(*arguments):
            key = cluster.record.change.position, write.__name__, str(arguments)
            write(*arguments)
            assert all(mode in ("ipvs", "nftables") for mode in api.modes())
            # A repeated turn deletes another pod each time.
            key = key[:2] if write.__name__ == "delete_pod" else key
            if key not in interrupted:
                interrupted.add(key)
                raise TemporaryError("the reply is lost")

        return call

    def repeat(work, *arguments):
        for _ in range(20):
            try:
                return work(cluster, *arguments)
            except TemporaryError:
                continue
        pytest.fail("no progress")

    for name in WRITES:
        monkeypatch.setattr(api, name, lose_first_reply(getattr(api, name)))
    repeat(turn, *api.node_items)
    cluster.record = finish_stage(cluster.record, NOW)
    repeat(turn, *api.node_items)
    repeat(settle)
    assert len(interrupted) > 20
    assert_only_own_objects(api, "nftables")
