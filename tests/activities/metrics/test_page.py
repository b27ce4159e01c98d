"""Which series a worker serves, and when they end."""

import asyncio
import socket
from dataclasses import replace

import pytest
from temporalio.service import RPCError, RPCStatusCode

from activities.metrics import server as clusters
from activities.metrics.series import MAX_AGE_SECONDS, Observations, render_page
from activities.metrics.server import ClusterCache, MetricsServer
from wdrip import names
from wdrip.errors import InvalidInput
from wdrip.models.cluster.reference import ListedCluster
from wdrip.planning.events.metrics import Sample

K8S = ListedCluster("k8s", uid="uid-1", region="cn-hangzhou", phase="Running")
HEALTHY = 'wdrip_cluster_healthy{cluster="k8s"} 1.0'
ETCD = 'wdrip_etcd_full{activity_type="reconcile_pass",cluster="k8s",namespace="default"} 1'
BACKUP = 'wdrip_last_good_backup_timestamp_seconds{cluster="k8s"} 7'
OTHERS = ["# TYPE wdrip_etcd_full gauge", 'wdrip_throttled_calls{region="r"} 3', "temporal_request 5"]


class Clock:
    now = 1_800_000_000.0

    def __call__(self):
        return self.now


@pytest.fixture
def clock():
    return Clock()


@pytest.fixture
def observations(clock):
    observations = Observations(clock)
    observations.put("k8s", "uid-1", [Sample(names.METRIC_HEALTHY, True, {"cluster": "k8s"})])
    return observations


def render(observations, *listed):
    return render_page("\n".join([*OTHERS, ETCD, BACKUP]), listed, 1800000000.5, observations).splitlines()


def test_an_observed_cluster_has_all_its_series(observations):
    listed = "wdrip_clusters_listed_timestamp_seconds 1.8000000005e+09"
    assert {HEALTHY, ETCD, BACKUP, listed, *OTHERS} <= set(render(observations, K8S))


def test_a_deleted_cluster_has_no_series(observations):
    page = render(observations)
    assert [line for line in page if "k8s" in line] == []
    assert page[: len(OTHERS)] == OTHERS


def test_an_unmanaged_cluster_has_only_the_series_that_says_so(observations):
    page = render(observations, replace(K8S, managed=False, operation="ApprovalNeeded"))
    assert [line for line in page if "k8s" in line] == ['wdrip_cluster_managed{cluster="k8s"} 0.0']


@pytest.mark.parametrize("change", [{"uid": "created-again"}, {"phase": "Recovering"}])
def test_an_obsolete_observation_is_not_served(observations, change):
    assert {HEALTHY, ETCD}.isdisjoint(render(observations, replace(K8S, **change)))


def test_the_series_expire_when_other_workers_run_the_passes(observations, clock):
    clock.now += MAX_AGE_SECONDS
    page = render(observations, K8S)
    assert {HEALTHY, ETCD}.isdisjoint(page)
    assert 'wdrip_cluster_managed{cluster="k8s"} 1.0' in page

    observations.put("other", "uid-2", [])
    assert list(observations._entries) == ["other"]


def test_a_label_cannot_break_the_page(observations):
    page = render(observations, ListedCluster('a"} 1\nb\\'))
    assert r'wdrip_cluster_managed{cluster="a\"} 1\nb\\"} 1.0' in page


class Temporal:
    """Gives the next answer to each request; the answer None never comes."""

    def __init__(self, clock, *answers):
        self.clock, self.answers = clock, list(answers)
        self.cache = ClusterCache(self.list_clusters, clock)

    async def list_clusters(self):
        if (answer := self.answers.pop(0)) is None:
            await asyncio.Event().wait()
        if isinstance(answer, Exception):
            raise answer
        return answer

    async def read_after(self, seconds=clusters.REFRESH_SECONDS):
        self.clock.now += seconds
        return await self.cache.read()


async def test_a_cluster_may_be_missing_from_one_list_but_ends_with_its_workflow(clock):
    temporal = Temporal(clock, {"k8s": K8S}, {}, {}, {"k8s": K8S}, {"k8s": None})
    assert [await temporal.read_after() for _ in range(5)] == [[K8S], [K8S], [], [K8S], []]


async def test_frequent_scrapes_share_one_list(clock):
    temporal = Temporal(clock, {"k8s": K8S}, {"k8s": None})
    assert [await temporal.read_after(1) for _ in range(3)] == [[K8S]] * 3


async def test_the_last_list_is_served_for_a_while_when_temporal_fails_or_hangs(clock, monkeypatch):
    monkeypatch.setattr(clusters, "WAIT_SECONDS", 0.01)
    temporal = Temporal(clock, {"k8s": K8S}, RPCError("down", RPCStatusCode.UNAVAILABLE, b""), None)
    assert [await temporal.read_after() for _ in range(4)] == [[K8S]] * 4
    assert await temporal.read_after(clusters.MAX_AGE_SECONDS) == []
    temporal.cache._refresh.cancel()


@pytest.mark.parametrize("address", ["9090", ":9090", "localhost:http", "127.0.0.1:70000"])
def test_a_bad_address_names_the_setting(address):
    with pytest.raises(InvalidInput, match=f"SETTING: `{address}` is not an address"):
        MetricsServer(address, "SETTING")


async def test_a_port_that_is_in_use_names_the_setting():
    with socket.create_server(("127.0.0.1", 0)) as used:
        server = MetricsServer(f"127.0.0.1:{used.getsockname()[1]}", "SETTING")
        with pytest.raises(InvalidInput, match=r"SETTING: cannot listen on port .* in use"):
            await server.start(None)
