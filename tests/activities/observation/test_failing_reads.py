"""An API server that reaches etcd is healthy, whichever single read fails."""

import itertools
from types import SimpleNamespace

import pytest

from activities.observation import api_reads
from activities.observation.join_check import find_join_problems
from tests.activities.observation.failing_reads import fail
from tests.activities.observation.idle_cluster import MASTERS, cloud, observe_once, record  # noqa: F401 - fixtures
from tests.activities.scripted import ScriptedApi, node_item, pod_item, pool_item
from wdrip.clients.errors import EtcdCheckError, ForbiddenError, ThrottledError, UnreadableError
from wdrip.clients.kubernetes.api import REACH_SECONDS
from wdrip.clients.kubernetes.transport import REQUEST_SECONDS
from wdrip.errors import TemporaryError
from wdrip.models.observation.cluster import LEADER_LEASES, ApiRead
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.facts.symptoms import refresh_memory

# ruff: noqa: F811 - the imported fixtures are arguments

READS = {
    ApiRead.NODES: "list_nodes",
    ApiRead.LEASES: "list_node_leases",
    ApiRead.EVENTS: "list_kubelet_events",
    ApiRead.PODS: "list_pods",
    ApiRead.VOLUMES: "list_claims",
    ApiRead.BUDGETS: "list_budgets",
    ApiRead.MASTER_SET: "master_set",
    ApiRead.NODE_POOLS: "served_node_pools",
    ApiRead.CRDS: "crd",
    ApiRead.API_SERVERS: "list_api_server_pods",
    ApiRead.ENDPOINTS: "api_server_addresses",
    ApiRead.ADDONS: "list_system_names",
    ApiRead.POLICIES: "list_network_policies",
    ApiRead.LEADERS: "system_lease",
    ApiRead.JOIN: "system_object",
}
FIELDS = {
    ApiRead.NODES: "nodes",
    ApiRead.MASTER_SET: "master_set",
    ApiRead.NODE_POOLS: "node_pools",
    ApiRead.CRDS: "crds",
    ApiRead.ENDPOINTS: "api_servers",
    ApiRead.ADDONS: "addons",
    ApiRead.LEADERS: "leaders",
}
ERRORS = [TemporaryError("500"), ThrottledError("429"), ForbiddenError("403"), UnreadableError("junk")]


@pytest.mark.parametrize(("read", "error"), list(zip(ApiRead, itertools.cycle(ERRORS))))
def test_only_the_read_that_fails_is_unknown(cloud, observe_once, read, error):
    cloud.api.pools["p"] = pool_item(desired=0, autoscaling={"min": 0, "max": 2})
    pod = pod_item("database", MASTERS["i-m1"])
    pod["spec"]["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    cloud.api.pods.append(pod)
    fail(cloud.api, READS[read], error)

    seen = observe_once(Memory())

    assert (seen.api, seen.unreadable, seen.join_problem) == (Health.HEALTHY, {read.value: str(error)}, "")
    assert {name for name, field in FIELDS.items() if getattr(seen, field) is None} == {read} & FIELDS.keys()


def test_read_that_fails_on_one_connection_is_tried_again(cloud, observe_once):
    fail(cloud.api, "list_nodes", TemporaryError("no answer in time"), times=1)

    assert observe_once(Memory()).unreadable == {}


def test_throttled_read_is_not_repeated(cloud, observe_once):
    calls = fail(cloud.api, "list_kubelet_events", ThrottledError("429"))

    observe_once(Memory())

    assert len(calls) == 1


def test_server_that_loses_etcd_during_the_observation_is_unhealthy(cloud, observe_once):
    def lose_etcd():
        cloud.api.down = 99
        raise TemporaryError("etcdserver: request timed out")

    cloud.api.list_node_leases = lose_etcd

    seen = observe_once(Memory())

    assert (seen.api, seen.nodes, seen.unreadable) == (Health.UNHEALTHY, None, {})


@pytest.mark.parametrize(("reads_work", "health"), [(True, Health.HEALTHY), (False, Health.UNHEALTHY)])
def test_etcd_that_is_too_slow_for_the_servers_check_counts_if_it_serves_reads(
    cloud, observe_once, reads_work, health
):
    fail(cloud.api, "check_health", EtcdCheckError("etcd failed: reason withheld"))
    if not reads_work:
        fail(cloud.api, "crd", TemporaryError("no answer in time"))

    assert observe_once(Memory()).api is health


def test_server_that_throttles_everything_is_not_down(cloud, observe_once):
    fail(cloud.api, "check_health", ThrottledError("too many requests"))

    seen = observe_once(Memory())

    assert (seen.api, seen.api_failure) == (Health.UNKNOWN, "too many requests")


def test_reads_that_all_hang_fit_into_a_pass(monkeypatch):
    api, now = ScriptedApi(), [0.0]
    api.request_seconds = REQUEST_SECONDS
    monkeypatch.setattr(api_reads, "time", SimpleNamespace(monotonic=lambda: now[0]))

    def hang():
        now[0] += api.request_seconds
        raise TemporaryError("no answer in time")

    with api_reads.ApiReads(api) as reading:
        reading.get(ApiRead.EVENTS, hang)
        reading.get(ApiRead.PODS, hang)
        assert (now[0], reading.get(ApiRead.NODES, lambda: "nodes")) == (
            REQUEST_SECONDS + 2 * REACH_SECONDS,
            "nodes",
        )
        for read in ApiRead:
            reading.get(read, hang)

    assert now[0] <= api_reads.MAX_SECONDS + REACH_SECONDS
    assert (len(reading.failures), api.request_seconds) == (len(ApiRead), REQUEST_SECONDS)


def test_leader_lease_without_a_holder_counts_as_missing(cloud, observe_once):
    manager, scheduler = LEADER_LEASES
    assert all(observe_once(Memory()).leaders.values())
    cloud.api.system_leases = {manager: None, scheduler: {"spec": {"renewTime": "2026-01-01T00:00:00Z"}}}

    assert observe_once(Memory()).leaders == {manager: None, scheduler: None}


@pytest.mark.parametrize(
    ("data", "problem"),
    [
        (None, "is missing"),
        ({}, "has no key ClusterConfiguration"),
        ({"ClusterConfiguration": "a: [b"}, "has invalid YAML in ClusterConfiguration"),
        ({"ClusterConfiguration": "junk"}, "has no ClusterConfiguration in ClusterConfiguration"),
    ],
)
def test_damaged_config_map_is_named(data, problem):
    api = ScriptedApi()
    api.system["configmaps"]["kubeadm-config"] = None if data is None else {"data": data}

    assert find_join_problems(api) == {"ConfigMap kube-system/kubeadm-config": problem}


def test_kubelet_config_of_an_old_cluster_has_the_version_in_its_name():
    api = ScriptedApi(minor_version=20)
    assert list(find_join_problems(api)) == ["ConfigMap kube-system/kubelet-config-1.20"]
    api.system["configmaps"]["kubelet-config-1.20"] = api.system["configmaps"].pop("kubelet-config")

    assert find_join_problems(api) == {}


def test_missing_permission_is_named_and_a_refused_review_is_not():
    api = ScriptedApi(denied=[{"subresource": "nodeclient"}])
    assert list(find_join_problems(api)) == ["ClusterRoleBinding kubeadm:node-autoapprove-bootstrap"]
    fail(api, "is_allowed", TemporaryError('failed calling webhook "guard": connection refused'))

    assert find_join_problems(api) == {}


@pytest.mark.parametrize("change", ["none", "node deleted", "node not ready", "pool raised"])
def test_joins_are_checked_when_a_machine_may_be_needed_and_not_in_each_idle_pass(
    cloud, observe_once, change
):
    memory = refresh_memory(Memory(), observe_once(Memory()))
    del cloud.api.system["configmaps"]["kubeadm-config"]
    if change == "node deleted":
        del cloud.api.node_items[MASTERS["i-m1"]]
    if change == "node not ready":
        cloud.api.node_items[MASTERS["i-m1"]] = node_item(MASTERS["i-m1"], "False")
    if change == "pool raised":
        cloud.api.pools["p"] = pool_item(desired=1)

    assert ("kubeadm-config is missing" in observe_once(memory).join_problem) is (change != "none")
