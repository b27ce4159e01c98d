"""Worker, Temporal and cloud are killed at random moments of each operation: that only delays it.

One cluster goes through all of it. A test that fails shows when it killed what.
"""

import logging
import random
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime

import pytest

from tests.e2e.leftovers import machines
from tests.e2e.live_cluster import JOINED_SECONDS, POOL, LiveCluster
from tests.e2e.serving import back_up, reach_by_name, serving_cluster
from tests.e2e.stack import Stack
from tests.e2e.writer import Writer
from wdrip.clients.oss import Bucket
from wdrip.store.backups import BackupStore

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(1500)]

_log = logging.getLogger("crashes")

NAME = "crashes"


@pytest.fixture(scope="module")
def cluster(stack: Stack, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    """One master and one worker."""
    with serving_cluster(stack, tmp_path_factory.mktemp("crashes"), NAME) as found:
        yield found


def test_crashes_only_delay_scaling_up(cluster: LiveCluster) -> None:
    with _ending_with(cluster, masters=3):
        cluster.scale_masters(3)
        _crash_each(cluster.stack, within=60)


def test_crashes_only_delay_a_certificate_renewal(cluster: LiveCluster) -> None:
    since = datetime.now(UTC)
    before = {master.instance_id: cluster.served_until(master.instance_id) for master in cluster.masters()}
    with _ending_with(cluster, masters=3):
        cluster.stack.wdrip("certificates", "renew", NAME)
        _crash_each(cluster.stack, within=40)
        for master in before:
            cluster.await_step(master, "RenewCertificates", since)
    assert all(cluster.served_until(master) > ends for master, ends in before.items())


def test_crashes_only_delay_replacing_a_released_master(cluster: LiveCluster) -> None:
    since = datetime.now(UTC)
    released, *others = (master.instance_id for master in cluster.masters())
    with _ending_with(cluster, masters=3):
        cluster.ecs.delete_instance(released)
        cluster.stack.until(lambda: bool(cluster.steps(since)), JOINED_SECONDS, "the first step")
        _crash_each(cluster.stack, within=50)
    assert set(others) < {master.instance_id for master in cluster.masters()}


def test_crashes_only_delay_scaling_down(cluster: LiveCluster) -> None:
    with _ending_with(cluster, masters=1):
        cluster.scale_masters(1)
        _crash_each(cluster.stack, within=30)


def test_crashes_only_delay_a_backup(cluster: LiveCluster) -> None:
    store = BackupStore(Bucket(cluster.stack.provider), NAME)
    before = back_up(cluster)
    with _ending_with(cluster, masters=1):
        cluster.stack.wdrip("backup", NAME, "--no-wait")
        _crash_each(cluster.stack, within=2)
        cluster.stack.until(lambda: store.index().entries[0].date != before, 240, "the backup")
    cluster.stack.wdrip("backup", "verify", NAME)


def test_crashes_only_delay_a_recovery(cluster: LiveCluster) -> None:
    cluster.kubectl("create", "configmap", "at-the-backup")
    date = back_up(cluster)
    (master,) = cluster.masters()
    cluster.ecs.delete_instance(master.instance_id)
    cluster.stack.wdrip("recover", NAME, "--yes", "--backup", date, "--no-wait")
    _crash_each(cluster.stack, within=50)
    cluster.stack.wdrip("watch", NAME, seconds=JOINED_SECONDS)
    cluster.await_healthy(1)
    cluster.await_pool(POOL, 1, JOINED_SECONDS)
    cluster.get("configmap", "at-the-backup")
    assert len(reach_by_name(cluster)) == len(machines(cluster.stack, NAME)) == 2


@contextmanager
def _ending_with(cluster: LiveCluster, *, masters: int) -> Iterator[None]:
    """The block begins an operation. It loses no write, and leaves so many masters and the worker."""
    with Writer(cluster.kubeconfig) as writer:
        yield
        cluster.await_healthy(masters)
    assert writer.acknowledged > 10
    assert writer.lost() == []
    assert len(machines(cluster.stack, NAME)) == masters + 1


def _crash_each(stack: Stack, *, within: float) -> None:
    """Kill each process once, and start it again. within: seconds that the operation usually takes."""
    programs = ("worker", "localcloud", "temporal")
    for program in random.sample(programs, len(programs)):
        time.sleep(random.uniform(0, within / len(programs)))
        _log.warning("%s: kill -9 of %s", datetime.now(UTC), program)
        stack.kill(program)
        stack.wdrip("up")
