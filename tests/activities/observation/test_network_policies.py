"""A NetworkPolicy that wdrip's pod network does not enforce makes the cluster unhealthy."""

from functools import partial

import pytest

from activities.observation.cluster import observe
from tests.activities.observation.idle_cluster import cloud, record  # noqa: F401 - fixtures
from tests.activities.scripted import addon_item
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.change.differences import with_value
from wdrip.planning.facts.network_policies import policy_blockers

# ruff: noqa: F811 - the imported fixtures are arguments


@pytest.mark.parametrize(
    ("version", "edits", "has_daemon_set", "remedy"),
    [
        ("1.37.3", {"addons.networkPolicy": True}, True, ""),
        ("1.37.3", {"network.plugin": "none"}, False, ""),
        ("1.37.3", {}, False, "set `addons.networkPolicy: true`"),
        ("1.37.3", {"addons.networkPolicy": False}, True, "set `addons.networkPolicy: true`"),
        ("1.37.3", {"addons.networkPolicy": True}, False, "DaemonSet network-policy is missing"),
        ("1.20.2", {}, False, "none on this Kubernetes version"),
    ],
)
def test_a_policy_without_effect_is_a_serious_blocker(
    cloud, run, record, version, edits, has_daemon_set, remedy
):
    for path, value in edits.items():
        record = with_value(record, f"config.{path}", value)
    record = record.model_copy(update={"actual": record.asked.model_copy(update={"kubernetes": version})})
    if has_daemon_set:
        cloud.api.system["daemonsets"]["network-policy"] = addon_item("network-policy")

    def find_blockers():
        observation = run(partial(observe, cloud.clients(), record, Memory())).observation
        return list(policy_blockers(observation, record))

    assert find_blockers() == []
    cloud.api.network_policies = ["shop/deny", "shop/web"]
    blockers = find_blockers()
    assert [blocker.is_unhealthy for blocker in blockers] == ([True] if remedy else [])
    assert all("shop/deny and 1 more" in one.message and remedy in one.message for one in blockers)


@pytest.mark.parametrize(
    ("status", "fails"),
    [
        *((status, True) for status in ("CrashLoopBackOff", "Error", "OOMKilled", "ImagePullBackOff")),
        *((status, False) for status in ("Pending", "ContainerCreating", "Running", "Terminating")),
    ],
)
def test_a_firewall_that_fails_on_one_node_is_a_serious_blocker(cloud, run, record, status, fails):
    record = with_value(record, "config.addons.networkPolicy", value=True)
    daemon_set = addon_item("network-policy") | {"status": {"numberUnavailable": 1}}
    cloud.api.system["daemonsets"]["network-policy"] = daemon_set
    cloud.api.addon_statuses["network-policy"] = {"network-policy-a": "Running", "network-policy-b": status}

    def find_blockers():
        observation = run(partial(observe, cloud.clients(), record, Memory())).observation
        return list(policy_blockers(observation, record))

    assert find_blockers() == []
    cloud.api.network_policies = ["shop/deny"]
    named = [one.is_unhealthy and "kube-system network-policy-b" in one.message for one in find_blockers()]
    assert named == ([True] if fails else [])
