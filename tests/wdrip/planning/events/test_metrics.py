"""The values of a cluster's metrics. What is unknown has no sample."""

from datetime import timedelta

import pytest

from tests.world.examples import example_config
from tests.world.existing import add_running_cluster
from tests.world.planes import plane
from tests.world.planners import with_verdict
from tests.world.world import World
from wdrip.models.cluster.reference import ListedCluster
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import CertificateEnd, Memory
from wdrip.models.reconcile.pause import Pause
from wdrip.planning.events.metrics import measure_observation, measure_workflow


@pytest.fixture
def world():
    world = World()
    add_running_cluster(world, example_config("k8s"), masters=3, workers=2)
    return world


def measure(world, memory=None, **changes):
    observation = world.cluster.observed(world.index["k8s"], Memory()).observation
    samples = measure_observation(
        "k8s", with_verdict(plane(observation.model_copy(update=changes), memory)), 5
    )
    found = {sample.metric.removeprefix("wdrip_"): sample.value for sample in samples}
    assert found.pop("cluster_observed_timestamp_seconds") == observation.at.timestamp()
    return found


def test_masters_and_pools_are_counted(world):
    world.cluster.apply_pool("blue", 4)
    world.cluster.break_machine(world.cluster.masters()[-1].id)
    world.cluster.break_machine(next(host.id for host in world.cluster.hosts.values() if host.node_pool))
    assert measure(world) == {
        "cluster_healthy": 0,
        "cluster_action_needed": 0,
        "cluster_paused": 0,
        "api_server_up": 1,
        "masters_desired": 3,
        "masters_ready": 2,
        "node_pool_desired": 4,
        "node_pool_machines": 2,
        "node_pool_ready": 1,
    }


def test_a_pool_that_is_being_deleted_lacks_no_nodes(world):
    world.cluster.apply_pool("blue", 2, deleting=True)
    found = measure(world)
    assert (found["node_pool_desired"], found["cluster_healthy"]) == (0, 1)


def test_without_an_api_server_the_pools_are_unknown(world):
    unread = {"nodes": None, "master_set": None, "node_pools": None}
    known = {"cluster_healthy": 0, "cluster_action_needed": 0, "cluster_paused": 0, "masters_desired": 5}
    assert measure(world, api=Health.UNHEALTHY, **unread) == {**known, "api_server_up": 0, "masters_ready": 0}
    assert measure(world, api=Health.UNKNOWN, **unread) == known


@pytest.mark.parametrize("unread", ["nodes", "backends", "members"])
def test_a_failed_read_does_not_count_as_no_ready_master(world, unread):
    assert "masters_ready" not in measure(world, **{unread: None})


def test_the_pause_and_the_first_certificates_to_expire_are_reported(world):
    now = world.cluster.now()
    days = [now + timedelta(days=number) for number in range(4)]
    every = {"/etc/kubernetes/pki/apiserver.crt": days[1], "/etc/kubernetes/pki/ca.crt": days[3]}
    certificates = {
        "i-1": CertificateEnd(file="a", ends=days[2], read=now),
        "i-2": CertificateEnd(file="a", ends=days[1], read=now, every=every),
    }
    found = measure(world, Memory(certificates=certificates, pause=Pause(since=now, until=days[1])))
    assert found["certificate_expiry_timestamp_seconds"] == days[1].timestamp()
    assert found["ca_expiry_timestamp_seconds"] == days[3].timestamp()
    assert found["cluster_paused"] == 1


@pytest.mark.parametrize(
    ("reason", "expected"), [("", []), ("BackupRecent", [1]), ("BackupExpected", [1]), ("BackupBad", [0])]
)
def test_backups_are_reported_once_they_were_checked(reason, expected):
    samples = measure_workflow(ListedCluster("k8s", backups=reason))
    assert [sample.value for sample in samples if "backups" in sample.metric] == expected
