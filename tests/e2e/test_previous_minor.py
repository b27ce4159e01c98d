"""Kubernetes one minor version before the newest, from its own package, on real machines.

One cluster goes through all of it; every test leaves it running.
"""

from collections.abc import Iterator

import pytest

from tests.e2e.live_cluster import JOINED_SECONDS, POOL, LiveCluster
from tests.e2e.serving import lose_and_recover, reach_by_name, serving_cluster
from tests.e2e.stack import Stack
from tests.e2e.writer import Writer
from wdrip import names
from wdrip.package.versions import companions

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(1500)]

NAME = "previous"
VERSION = "1.36.8"

_VERSIONS = "kubelet --version; containerd --version | cut -d' ' -f3; etcd --version 2>/dev/null | head -n 1"
"""A worker node has no etcd."""


@pytest.fixture(scope="module")
def previous(stack: Stack, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    """A cluster of that version."""
    folder = tmp_path_factory.mktemp("previous")
    with serving_cluster(stack, folder, NAME, version=VERSION) as cluster:
        yield cluster


def test_every_machine_has_what_goes_with_this_version(previous: LiveCluster) -> None:
    runs = companions(VERSION)
    expected = [f"Kubernetes v{VERSION}", f"v{runs.containerd}", f"etcd Version: {runs.etcd}"]
    (master,), (worker,) = previous.masters(), previous.machines(names.ROLE_WORKER)
    assert previous.on(master.instance_id, _VERSIONS).output.splitlines() == expected
    assert previous.on(worker.instance_id, _VERSIONS).output.splitlines() == expected[:2]


def test_names_resolve_and_services_answer_on_every_node(previous: LiveCluster) -> None:
    assert len(reach_by_name(previous)) == 2


def test_its_only_master_is_recovered(previous: LiveCluster) -> None:
    lose_and_recover(previous)
    previous.await_pool(POOL, 1, JOINED_SECONDS)
    assert len(reach_by_name(previous)) == 2


def test_three_masters_and_one_again_lose_no_write(previous: LiveCluster) -> None:
    with Writer(previous.kubeconfig) as writer:
        for count, nodes in ((3, 4), (1, 2)):
            previous.scale_masters(count)
            previous.await_masters(count, 2 * JOINED_SECONDS)
            assert len(reach_by_name(previous)) == nodes
    assert writer.acknowledged > 100
    assert writer.lost() == []
