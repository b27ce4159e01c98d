"""Continuous backup on real machines. One cluster has one master at first, and three in the last test."""

import json
import time
from itertools import pairwise

import pytest

from tests.e2e.conftest import ExampleConfig
from tests.e2e.leftovers import assert_nothing_left
from tests.e2e.live_cluster import LiveCluster
from tests.e2e.recording import await_recorded, measure_loss, start_recording
from tests.e2e.serving import back_up
from tests.e2e.writer import Writer
from tests.world.examples import with_version
from wdrip.clients.oss import Bucket
from wdrip.package import NEWEST_VERSION
from wdrip.store.backups import BackupStore

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(1500)]

NAME = "continuous"
JSON = ("-o", "json")
SHOP = ("--namespace", "shop")
OUTAGE_SECONDS = 120


@pytest.fixture(scope="module")
def cluster(stack, tmp_path_factory):
    """One master, which records because that is the default. No scheduled backup interferes."""
    folder = tmp_path_factory.mktemp(NAME)
    kubectl, kubeconfig = folder / "kubectl", folder / "config.txt"
    build = ("build", "--kubernetes", NEWEST_VERSION, "--upload", "--extract", "kubectl", str(kubectl))
    stack.wdrip(*build, seconds=1800)
    config = ExampleConfig(stack, folder).write(NAME)
    text = with_version(config.read_text(), NEWEST_VERSION)
    config.write_text(f"{text}backup: {{intervalSeconds: 86400}}\n")
    stack.wdrip("create", "--wait", "--config", str(config))
    stack.wdrip("get", "-r", "kubeconfig", "-n", NAME, "-w", str(kubeconfig))
    yield LiveCluster(stack, kubeconfig, NAME, kubectl)
    stack.wdrip("delete", "-n", NAME, "--delete-backups", "--yes", "--wait")
    assert_nothing_left(stack, NAME)


def assert_drill_finds_no_gap(cluster, base, date):
    proof = json.loads(cluster.stack.wdrip("backup", "verify", NAME, "--backup", date, *JSON).out)[
        "deltaProof"
    ]
    assert (proof["base"], proof["outcome"]) == (base, "match"), proof


def test_a_namespace_that_was_created_and_deleted_between_two_snapshots_comes_back(cluster):
    base = start_recording(cluster)
    with Writer(cluster.kubeconfig) as writer:
        cluster.kubectl("create", "namespace", "shop")
        cluster.kubectl(*SHOP, "create", "secret", "generic", "db", "--from-literal=password=only-in-deltas")
        data = cluster.get(*SHOP, "secret/db")["data"]
        cluster.kubectl("delete", "namespace", "shop")
        date = back_up(cluster)

        cluster.stack.wdrip("restore", NAME, *SHOP, "--yes")

    assert cluster.get(*SHOP, "secret/db")["data"] == data
    assert writer.lost() == []
    await_recorded(cluster)
    listed = json.loads(cluster.stack.wdrip("backup", "log", NAME, "ns/shop", *JSON).out)["items"]
    changes = [found["change"] for found in listed if found["change"] != "changed"]
    assert changes == ["created", "terminating", "deleted", "created"]
    assert_drill_finds_no_gap(cluster, base, date)


def test_the_loss_of_the_only_master_costs_only_the_last_seconds(cluster):
    assert measure_loss(cluster) <= 10


def test_a_recovery_to_a_time_between_two_edits_has_only_the_first(cluster):
    cluster.await_healthy(1)
    cluster.kubectl("create", "configmap", "edited")
    start_recording(cluster)
    with Writer(cluster.kubeconfig):
        cluster.kubectl("label", "configmap/edited", "first=yes")
        between = await_recorded(cluster)
        cluster.kubectl("label", "configmap/edited", "second=yes")
        await_recorded(cluster)

    cluster.stack.wdrip("recover", NAME, "--at", between, "--yes", seconds=900)

    assert cluster.get("configmap/edited")["metadata"]["labels"] == {"first": "yes"}


def test_a_killed_recorder_a_new_leader_and_an_outage_of_the_bucket_leave_no_gap(cluster):
    cluster.await_healthy(1)
    cluster.scale_masters(3)
    cluster.await_healthy(3)
    base, admin = start_recording(cluster), cluster.stack.admin
    with Writer(cluster.kubeconfig):
        for master in cluster.masters():
            cluster.succeed(master.instance_id, "#!/bin/bash\nsystemctl kill --signal=KILL wdrip-recorder")
        await_recorded(cluster)
        follower = next(member for member in cluster.members() if not member.leader)
        cluster.with_etcdctl(f"etcdctl move-leader {follower.id}")
        admin.add_fault("oss", "*", "error", count=None, code="ServiceUnavailable", status=503)
        try:
            time.sleep(OUTAGE_SECONDS)
            assert any(call["status"] == 503 for call in admin.calls("oss", "PostObject"))
        finally:
            admin.clear_faults()
        await_recorded(cluster)
        back_up(cluster)
    await_recorded(cluster)

    # Deltas that are behind can cause a snapshot, so there may be more than one interval to prove.
    entries = BackupStore(Bucket(cluster.stack.provider), NAME).index().entries
    dates = [base, *sorted(entry.date for entry in entries if entry.date > base)]
    assert len(dates) > 1
    for earlier, later in pairwise(dates):
        assert_drill_finds_no_gap(cluster, earlier, later)
