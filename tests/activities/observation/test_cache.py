"""A pass of a large autoscaled cluster reads only what has changed, and observes the same as a full list."""

import asyncio
import threading
from contextlib import nullcontext
from copy import deepcopy
from datetime import timedelta
from functools import partial
from queue import Queue

import pytest

from activities.observation import cache
from activities.observation.cluster import observe
from activities.support import clock
from tests.activities.observation.failing_reads import fail
from tests.activities.observation.idle_cluster import cloud, record
from tests.activities.scripted import node_item, pod_item, pool_item
from wdrip import names
from wdrip.clients.kubernetes.stream import StreamError, StreamProblem, WatchedObject
from wdrip.errors import TemporaryError
from wdrip.models.observation.workload import SCALE_DOWN_DISABLED
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.pools.autoscaler.plan import plan_autoscaling

__all__ = ["cloud", "record"]

LONG_AGO = "2020-01-01T00:00:00Z"
WORKERS = 12
NODES = PODS = WORKERS + 2
NOTHING, EVERYTHING = (0, 0), (NODES, PODS)


class Cluster:
    """A pool of full Nodes. It serves the watch, and counts the whole objects that a pass reads."""

    def __init__(self, cloud, record, run):
        self.api, self._config = cloud.api, record.config
        self.version, self.events, self.watched_from, self.healthy = 1, Queue(), [], True
        tags = {names.TAG_CLUSTER: record.name, names.TAG_CLUSTER_UID: record.uid}
        for number in range(WORKERS):
            machine = cloud.machines.add(f"i-w{number}", tags, names.ROLE_WORKER, "p")
            self.name = names.node_name(machine.private_ip, machine.instance_id)
            self.node = self.api.node_items[self.name] = node_item(self.name)
            self.node["status"]["allocatable"]["pods"] = "110"
            self.api.pods.append(large_pod(f"web-{number}", self.name))
        for node in self.api.node_items.values():
            node["status"]["conditions"][0]["lastTransitionTime"] = LONG_AGO
            node["metadata"]["managedFields"] = [{"manager": "kubelet", "fieldsV1": {"f:status": {}}}]
        self.api.pools["p"] = pool_item(desired=WORKERS, autoscaling={"min": 0, "max": 20})
        self.api.list_nodes = lambda: list(map(self._read_node, self.api.node_items))
        self.api.node_object = self._read_node
        self.api.list_node_summaries = self._list_summaries
        self.api.list_pods_with_version = lambda: self._list_pods(lambda _: True)
        self.api.list_unscheduled_pods = lambda: self._list_pods(lambda pod: not pod["spec"]["nodeName"])
        cloud.stream = lambda *_: nullcontext(self)
        self._observe = partial(run, partial(observe, cloud.clients(), record, Memory()))

    def observe(self):
        """Observe once, and return how many whole Nodes and pods were read."""
        self._nodes_read = self._pods_read = 0
        self.observed = self._observe()
        return self._nodes_read, self._pods_read

    @property
    def decision(self):
        return plan_autoscaling(self.observed, Memory(), self._config).get("p")

    def write(self, name, pod, *, delivered=True):
        """Create, replace or (with None) delete a pod."""
        self.version += 1
        others = [other for other in self.api.pods if other["metadata"]["name"] != name]
        self.api.pods = [*others, pod] if pod else others
        if delivered:
            self.send(WatchedObject(f"default/{name}", str(self.version), pod))

    def send(self, event):
        """Wait until the watch has handled the event. None ends the request, as the server does."""
        handled = threading.Event()
        self.events.put((event, handled))
        assert handled.wait(60)

    async def check_health(self):
        if not self.healthy:
            raise StreamError(StreamProblem.FAILING, "etcd failed")

    async def watch(self, _, version):
        self.watched_from.append(version)
        while True:
            event, handled = await asyncio.to_thread(self.events.get)
            try:
                if event is None:
                    return
                if isinstance(event, StreamError):
                    raise event
                yield event
            finally:
                handled.set()

    def _read_node(self, name):
        self._nodes_read += 1
        return deepcopy(self.api.node_items[name])

    def _list_summaries(self):
        ready = {"conditions": [{"type": "Ready", "status": "True"}]}
        return [
            {"metadata": deepcopy(node["metadata"]), "status": ready} for node in self.api.node_items.values()
        ]

    def _list_pods(self, select):
        pods = list(filter(select, self.api.pods))
        self._pods_read += len(pods)
        pods.sort(key=lambda pod: (pod["metadata"]["namespace"], pod["metadata"]["name"]))
        return pods, str(self.version)


def large_pod(name, node=""):
    """Return a pod that fills a Node. Without a Node, it is unschedulable."""
    pod = pod_item(name, node)
    pod["spec"]["containers"] = [{"resources": {"requests": {"cpu": "3"}}}]
    if not node:
        condition = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}
        pod["status"] = {"phase": "Pending", "conditions": [{**condition, "lastTransitionTime": LONG_AGO}]}
    return pod


def list_watches():
    return [thread for thread in threading.enumerate() if thread.name == "pod-watch"]


def await_end_of_watches():
    for thread in list_watches():
        thread.join(60)
    assert not list_watches()


@pytest.fixture
def uncached(cloud, record, run, monkeypatch):
    for name, value in (("MIN_PODS", 10), ("CATCH_UP_SECONDS", 0), ("REOPEN_SECONDS", 0)):
        monkeypatch.setattr(cache, name, value)
    made = Cluster(cloud, record, run)
    yield made
    made.healthy = False
    for _ in list_watches():
        made.events.put((None, threading.Event()))
    await_end_of_watches()


@pytest.fixture
def cluster(uncached):
    assert uncached.observe() == EVERYTHING
    uncached.send("1")
    return uncached


def test_pass_with_nothing_pending_reads_no_pod_and_no_whole_node(cluster):
    listed = cluster.observed.workload
    for node in cluster.api.node_items.values():
        node["metadata"]["resourceVersion"] = "9"
        node["metadata"]["managedFields"][0]["time"] = "2026-01-01T00:00:00Z"

    assert (cluster.observe(), cluster.observed.workload) == (NOTHING, listed)


def test_launch_reads_only_the_pending_pod_and_the_current_nodes(cluster):
    cluster.write("new", large_pod("new"))
    assert (cluster.observe(), cluster.decision.desired) == ((NODES, 1), WORKERS + 1)

    cluster.node["status"]["allocatable"]["cpu"] = "8"
    assert (cluster.observe(), cluster.decision.desired) == ((NODES, 1), WORKERS)


def test_node_is_under_used_only_while_its_pods_are_gone(cluster):
    cluster.write(f"web-{WORKERS - 1}", None)
    assert (cluster.observe(), list(cluster.decision.under_used_since)) == (NOTHING, [cluster.name])

    cluster.write("new", large_pod("new", cluster.name))
    assert (cluster.observe(), cluster.decision.under_used_since) == (NOTHING, {})


def test_stalled_watch_hides_no_pending_pod(cluster):
    cluster.write("new", large_pod("new"), delivered=False)
    cluster.observe()

    assert cluster.decision.desired == WORKERS + 1


def test_stalled_watch_launches_nothing_for_a_deleted_pod(cluster):
    cluster.write("new", large_pod("new"))
    cluster.write("new", None, delivered=False)

    assert (cluster.observe(), cluster.decision.desired) == (EVERYTHING, WORKERS)


def test_watch_that_is_ahead_of_the_servers_list_is_used(cluster):
    cluster.send(WatchedObject("default/new", "2", large_pod("new")))

    assert (cluster.observe(), cluster.decision.desired) == ((NODES, 0), WORKERS + 1)


def test_cached_pods_are_not_used_while_pods_cannot_be_read(cluster):
    for method in ("list_unscheduled_pods", "list_pods_with_version"):
        fail(cluster.api, method, TemporaryError("500"))
    cluster.observe()

    assert (cluster.decision, list(cluster.observed.observation.unreadable.values())) == (None, ["500"])


def test_watch_resumes_from_its_last_bookmark(cluster):
    for event in ("7", None, "8"):
        cluster.send(event)

    assert (cluster.watched_from, cluster.observe()) == (["1", "7"], NOTHING)


@pytest.mark.parametrize("cause", ["expired", "malformed", "no etcd", "unused", "too many pods", "flood"])
def test_pods_are_listed_again_after_the_watch_has_ended(cluster, monkeypatch, cause):
    cluster.healthy = cause != "no etcd"
    if cause == "unused":
        monkeypatch.setattr(cache, "UNUSED_SECONDS", -1)
    if cause == "too many pods":
        monkeypatch.setattr(cache, "MAX_PODS", PODS)
    events = {
        "expired": [StreamError(StreamProblem.EXPIRED, "410")],
        "malformed": [WatchedObject("default/new", "2", {})],
        "too many pods": [WatchedObject("default/new", "2", large_pod("new"))],
        "flood": ["2"] * (PODS + cache.MIN_PODS),
    }
    for event in events.get(cause, [None]):
        cluster.send(event)
    await_end_of_watches()

    assert cluster.observe() == EVERYTHING


def test_watch_ends_when_no_pool_is_autoscaled(cluster):
    del cluster.api.pools["p"]["spec"]["autoscaling"]
    assert cluster.observe() == NOTHING
    cluster.send("2")

    await_end_of_watches()


@pytest.mark.parametrize(("limit", "value"), [("MIN_PODS", PODS + 1), ("MAX_PODS", PODS - 1)])
def test_too_few_or_too_many_pods_are_not_cached(uncached, monkeypatch, limit, value):
    monkeypatch.setattr(cache, limit, value)

    assert (uncached.observe(), uncached.observe(), list_watches()) == (EVERYTHING, EVERYTHING, [])


@pytest.mark.parametrize(
    "metadata",
    [
        {"uid": "another"},
        {"labels": {"team": "a"}},
        {"annotations": {SCALE_DOWN_DISABLED: "true"}},
        {"managedFields": [{"fieldsV1": {"f:spec": {"f:taints": {}}}}]},
        {"managedFields": [{"fieldsV1": {"f:status": {"f:allocatable": {"f:nvidia.com/gpu": {}}}}}]},
    ],
)
def test_only_a_changed_node_is_read_again(cluster, metadata):
    cluster.node["metadata"] |= metadata
    cluster.node["spec"]["taints"] = [{"key": "team", "effect": "NoSchedule"}]

    assert (cluster.observe(), cluster.observe()) == ((1, 0), NOTHING)
    assert [node.name for node in cluster.observed.workload.nodes if node.taints] == [cluster.name]


@pytest.mark.parametrize("case", ["new", "awaits GPUs", "no managedFields"])
def test_node_that_may_change_unnoticed_is_read_in_every_pass(uncached, case):
    if case == "new":
        uncached.node["status"]["conditions"][0]["lastTransitionTime"] = clock.now().isoformat()
    if case == "awaits GPUs":
        uncached.node["status"]["allocatable"]["nvidia.com/gpu"] = "0"
    if case == "no managedFields":
        del uncached.node["metadata"]["managedFields"]

    assert [uncached.observe() for _ in range(3)] == [EVERYTHING, (1, 0), (1, 0)]


def test_all_nodes_are_read_once_an_hour(cluster, monkeypatch):
    later = clock.now() + timedelta(hours=1)
    monkeypatch.setattr(clock, "now", lambda: later)

    assert (cluster.observe(), cluster.observe()) == ((NODES, 0), NOTHING)
