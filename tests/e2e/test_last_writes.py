"""`wdrip recover --yes` on a cluster that still accepts writes, with one master and then with three."""

import logging
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.e2e.conftest import ExampleConfig
from tests.e2e.leftovers import assert_nothing_left
from tests.e2e.live_cluster import POOL, LiveCluster
from tests.e2e.writer import Writer
from tests.world.examples import with_version
from wdrip import names
from wdrip.package import NEWEST_VERSION

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(1500)]

NAME = "last-writes"
MAX_OUTAGE_SECONDS = 90
BROKEN = "/usr/local/sbin/tr"


@pytest.fixture(scope="module")
def cluster(stack, tmp_path_factory):
    folder = tmp_path_factory.mktemp(NAME)
    kubectl, kubeconfig = folder / "kubectl", folder / "config.txt"
    build = ("build", "--kubernetes", NEWEST_VERSION, "--upload", "--extract", "kubectl", str(kubectl))
    stack.wdrip(*build, seconds=1800)
    config = folder / "cluster.yaml"
    config.write_text(with_version(ExampleConfig(stack, folder).write(NAME).read_text(), NEWEST_VERSION))
    stack.wdrip("create", "--wait", "--config", str(config))
    stack.wdrip("get", "-r", "kubeconfig", "-n", NAME, "-w", str(kubeconfig))
    yield LiveCluster(stack, kubeconfig, NAME, kubectl)
    stack.wdrip("delete", "-n", NAME, "--delete-backups", "--yes", "--wait")
    assert_nothing_left(stack, NAME)


def recover_under_a_writer(cluster):
    """Return the writer, once it has also written to the recovered cluster, and the command's messages."""
    with Writer(cluster.kubeconfig) as writer:
        cluster.stack.until(lambda: writer.acknowledged > 20, 60, "writes to the old masters")
        printed = cluster.stack.wdrip("recover", NAME, "--yes", seconds=900).err
        before = writer.acknowledged
        cluster.stack.until(lambda: writer.acknowledged > before, 60, "a write to the new master")
    logging.getLogger(__name__).warning(
        "%d writes; the API was down for %.1f s", writer.acknowledged, writer.longest_silence()
    )
    return writer, printed


def test_one_master_loses_no_acknowledged_write(cluster):
    writer, printed = recover_under_a_writer(cluster)
    assert writer.lost() == []
    assert writer.longest_silence() < MAX_OUTAGE_SECONDS
    assert "restored all changes of the old masters, up to revision" in printed


def test_a_secret_and_a_pool_size_from_after_the_offer_and_a_compaction_come_back(cluster):
    cluster.await_healthy(1)
    with ThreadPoolExecutor() as pool:
        recovery = pool.submit(recover_under_a_writer, cluster)
        cluster.stack.until(lambda: cluster.machines(names.ROLE_COMING), 120, "the recovery's machine")
        cluster.kubectl("create", "secret", "generic", "late", "--from-literal=word=late")
        cluster.scale_pool(1)
        seen = int(cluster.get("nodepool", POOL)["metadata"]["resourceVersion"])
        cluster.with_etcdctl(f"etcdctl compact {seen}")
        writer, _ = recovery.result()

    assert writer.lost() == []
    assert cluster.get("secret/late")["data"] == {"word": "bGF0ZQ=="}
    assert cluster.get("nodepool", POOL)["spec"]["infra"]["desiredCapacity"] == 1
    assert int(cluster.get("secret/late")["metadata"]["resourceVersion"]) > seen
    cluster.scale_pool(0)


def test_the_old_master_serves_again_if_its_last_changes_cannot_be_taken(cluster):
    cluster.await_healthy(1)
    (old,) = cluster.masters()
    # The export fails once the API server is fenced.
    script = '#!/bin/bash\\nsystemctl is-active --quiet kubelet && exec /usr/bin/tr "$@"\\n'
    cluster.succeed(old.instance_id, f"#!/bin/bash\nprintf '{script}' >{BROKEN}; chmod +x {BROKEN}")
    with Writer(cluster.kubeconfig) as writer:
        printed = cluster.stack.wdrip("recover", NAME, "--yes", fails=1, seconds=900).err
        before = writer.acknowledged
        cluster.stack.until(lambda: writer.acknowledged > before, 120, "a write to the old master")
    cluster.succeed(old.instance_id, f"#!/bin/bash\nrm {BROKEN}")

    assert "last changes cannot be taken" in printed
    assert [master.instance_id for master in cluster.masters()] == [old.instance_id]
    assert writer.longest_silence() > 1, "the API server was never fenced"
    assert writer.lost() == []


def test_a_master_that_is_switched_off_is_started_for_its_last_writes(cluster):
    cluster.await_healthy(1)
    (old,) = cluster.masters()
    cluster.stack.wdrip("backup", NAME)
    # Healing would start the machine, and the recorder would upload the write.
    cluster.stack.wdrip("pause", NAME)
    cluster.succeed(old.instance_id, "#!/bin/bash\nsystemctl disable --now wdrip-recorder")
    cluster.kubectl("create", "configmap", "only-on-disk")
    cluster.ecs.stop_instance(old.instance_id)
    cluster.stack.until(lambda: cluster.ecs.instance(old.instance_id).status == "Stopped", 120, "the stop")

    cluster.stack.wdrip("recover", NAME, "--yes", seconds=900)

    cluster.stack.wdrip("resume", NAME)
    assert cluster.get("configmap/only-on-disk")


def test_a_delete_by_mistake_is_undone_with_the_last_write(cluster):
    stack = cluster.stack
    cluster.await_healthy(1)
    cluster.kubectl("create", "configmap", "last-word")
    stack.wdrip("delete", NAME, "--yes", "--wait")
    stack.wdrip("create", "--wait", "--config", str(cluster.kubeconfig.with_name("cluster.yaml")))

    stack.wdrip("recover", NAME, "-f", NAME, "--yes", seconds=900)

    stack.wdrip("get", "-r", "kubeconfig", "-n", NAME, "-w", str(cluster.kubeconfig))
    cluster.await_healthy(1)
    assert cluster.get("configmap/last-word")


def test_three_masters_lose_no_acknowledged_write(cluster):
    cluster.await_healthy(1)
    cluster.scale_masters(3)
    cluster.await_healthy(3)
    writer, printed = recover_under_a_writer(cluster)
    assert writer.lost() == []
    assert writer.longest_silence() < MAX_OUTAGE_SECONDS
    assert "restored all changes of the old masters, up to revision" in printed


def test_the_last_of_three_masters_is_read_after_it_has_restarted_without_a_quorum(cluster):
    cluster.scale_masters(3)
    cluster.await_healthy(3)
    last, *released = cluster.masters()
    cluster.stack.wdrip("backup", NAME)
    cluster.stack.wdrip("pause", NAME)
    # The recorder of a stopped service would pass its lock to the next master. A frozen one keeps it.
    freeze = "#!/bin/bash\nsystemctl disable wdrip-recorder; systemctl kill --signal=STOP wdrip-recorder"
    for master in (last, *released):
        cluster.succeed(master.instance_id, freeze)
    cluster.kubectl("create", "configmap", "on-one-disk")
    # With the next write, every member stores that this one is committed.
    cluster.kubectl("create", "configmap", "next")
    for master in released:
        cluster.ecs.delete_instance(master.instance_id)
    cluster.ecs.stop_instance(last.instance_id, force=True)
    cluster.stack.until(lambda: cluster.ecs.instance(last.instance_id).status == "Stopped", 120, "the stop")

    cluster.stack.wdrip("recover", NAME, "--yes", seconds=900)

    assert cluster.get("configmap/on-one-disk")
