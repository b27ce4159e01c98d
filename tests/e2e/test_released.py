"""A cluster of an earlier release is rolled out to this code, which manages and recovers it."""

# ruff: noqa: F811 - the arguments are imported fixtures

import json
from contextlib import ExitStack
from typing import NamedTuple

import pytest

from tests.advice.follow import find_arguments
from tests.contract.releases import REPOSITORY, unpack
from tests.e2e.conftest import ExampleConfig
from tests.e2e.leftovers import assert_nothing_left, machines
from tests.e2e.live_cluster import JOINED_SECONDS, POOL, LiveCluster
from tests.e2e.recording import await_recorded
from tests.e2e.serving import WEB, reach_by_name
from tests.e2e.two_versions import CLUSTER, Version, own_stack  # noqa: F401 - a fixture
from tests.world.examples import with_version
from wdrip import __version__, names
from wdrip.clients.oss import Bucket
from wdrip.package import NEWEST_VERSION
from wdrip.security.encryption import load_key
from wdrip.store.backup_secrets import BackupSecrets
from wdrip.store.backups import BackupStore
from wdrip.store.deltas import decode_lineage, list_deltas
from wdrip.store.keys.signed_bucket import SignedBucket
from wdrip.store.keys.signing_mark import find_mark

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(2400)]

SHOP = ("--namespace", "shop")


def assert_no_rollback(stack):
    assert "does not know storage format" in stack.wdrip("rollout", "undo", fails=2).err


@pytest.mark.parametrize(("release", "version"), [("92e35f4", "0.3.0"), ("72638737", "0.4.0")])
def test_a_cluster_of_the_release_is_rolled_out_to_this_code(own_stack, tmp_path_factory, release, version):
    stack, kubeconfig = own_stack, own_stack.home / "kubeconfig"
    stack.build()
    old = Version(stack, unpack(release, tmp_path_factory.mktemp("released")))
    new = Version(stack, REPOSITORY)

    with old.worker() as old_build:
        assert old_build.startswith(f"{version}-")
        old.wdrip("rollout", "promote", "--build-id", old_build)
        old.wdrip("create", "--wait", "--config", str(ExampleConfig(stack, stack.home).write(CLUSTER)))
        old.wdrip("get", "-r", "kubeconfig", "-n", CLUSTER, "-w", str(kubeconfig))
        stack.kubectl(kubeconfig, "create", "configmap", "before", "--from-literal=written=by the release")
        old_backup = old.json("backup", CLUSTER)["date"]
        created = old.json("get", CLUSTER)
        assert old.versions()[old_build]["clusters"] == [CLUSTER]

        with new.worker() as new_build:
            assert new_build.startswith(f"{__version__}-")
            new.wdrip("rollout", "ramp", "10")
            new.move_cluster(new_build, "promote")
            new.scale_pool(kubeconfig, 1)
            assert len(machines(stack, CLUSTER)) == 2
            new.wdrip("backup", "verify", CLUSTER, "--backup", old_backup)
            new.wdrip("backup", "verify", CLUSTER, "--backup", new.json("backup", CLUSTER)["date"])
            assert_no_rollback(stack)
            new.scale_pool(kubeconfig, 0)
            after = new.json("get", CLUSTER)
            assert after["uid"] == created["uid"]
            assert after["machines"][0].items() >= created["machines"][0].items()
            assert "by the release" in stack.kubectl(kubeconfig, "get", "configmap", "before", "-o", "yaml")
            new.wdrip("delete", "-n", CLUSTER, "--delete-backups", "--yes", "--wait")
    assert_nothing_left(stack, CLUSTER)


def test_a_cluster_of_0_6_0_whose_worker_is_gone_is_terminated_and_adopted(own_stack, tmp_path_factory):
    stack = own_stack
    stack.build()
    old = Version(stack, unpack("e93c2dc7", tmp_path_factory.mktemp("released")))
    new = Version(stack, REPOSITORY)

    with old.worker() as old_build:
        old.wdrip("rollout", "promote", "--build-id", old_build)
        old.wdrip("create", "--wait", "--config", str(ExampleConfig(stack, stack.home).write(CLUSTER)))
        old_backup = old.json("backup", CLUSTER)["date"]
        stack.until(lambda: not old.versions()[old_build]["others"], 300, "the old workflows to end")
        (master,) = old.json("get", CLUSTER)["machines"]

    with new.worker() as new_build:
        new.wdrip("rollout", "promote", "--build-id", new_build)
        stack.until(lambda: new.versions()[old_build]["stranded"], 180, "Temporal to miss the old worker")
        refusal = stack.wdrip("rollout", "rescue", fails=1).err
        stack.temporal(
            *find_arguments(refusal, f"temporal workflow terminate --workflow-id {CLUSTER} --address")
        )
        new.wdrip(*find_arguments(refusal, "wdrip adopt"))

        new.wdrip("status", CLUSTER, "--wait", "--timeout", "600")
        backup = new.json("backup", CLUSTER)["date"]
        assert backup != old_backup
        new.wdrip("backup", "verify", CLUSTER, "--backup", backup)
        assert new.versions()[new_build]["clusters"] == [CLUSTER]
        assert [machine["instanceId"] for machine in new.json("get", CLUSTER)["machines"]] == [
            master["instanceId"]
        ]
        assert len(machines(stack, CLUSTER)) == 1
        new.wdrip("delete", "-n", CLUSTER, "--delete-backups", "--yes", "--wait")
    assert_nothing_left(stack, CLUSTER)


class Point(NamedTuple):
    """A time whose data is in no snapshot, so that a recovery must replay deltas."""

    at: str
    secrets: dict
    has_lineage: bool
    """Whether its deltas have a lineage, which the recorder of 0.5.0 does not write."""


def create_serving_cluster(stack, version):
    """Create a master and a worker node, each with a pod. No scheduled backup interferes."""
    config, kubeconfig = ExampleConfig(stack, stack.home).write(CLUSTER), stack.home / "kubeconfig"
    text = with_version(config.read_text(), NEWEST_VERSION, "  encryptSecrets: true\n")
    config.write_text(f"{text}backup: {{intervalSeconds: 86400}}\naddons: {{manifests: [web.yaml]}}\n")
    (stack.home / "web.yaml").write_text(WEB.replace("{version}", NEWEST_VERSION))
    version.wdrip("create", "--wait", "--config", str(config))
    version.wdrip("get", "-r", "kubeconfig", "-n", CLUSTER, "-w", str(kubeconfig))
    version.scale_pool(kubeconfig, 1)
    cluster = LiveCluster(stack, kubeconfig, CLUSTER)
    cluster.kubectl("create", "namespace", "shop")
    assert len(reach_by_name(cluster)) == 2
    return cluster


def read_secrets(cluster):
    items = cluster.get(*SHOP, "secrets")["items"]
    return {item["metadata"]["name"]: (item["metadata"]["uid"], item["data"]) for item in items}


def record_point(cluster, version, prefix):
    """Create Secrets after a snapshot, and return that point. Then edit, delete and add one."""
    create = (*SHOP, "create", "secret", "generic", "--from-literal=state=first")
    version.wdrip("backup", CLUSTER)
    await_recorded(cluster)
    cluster.kubectl(*create, f"{prefix}-edited")
    revision = int(cluster.kubectl(*create, f"{prefix}-deleted", "-o=jsonpath={.metadata.resourceVersion}"))
    secrets, at = read_secrets(cluster), await_recorded(cluster)

    bucket = Bucket(cluster.stack.provider)
    base = BackupStore(bucket, CLUSTER).index().entries[0]
    assert base.revision < revision
    deltas = list_deltas(bucket, CLUSTER, base.cluster_uid, base.history)
    delta = next(one for one in deltas if one.first_revision <= revision <= one.last_revision)
    password = BackupSecrets(cluster.stack.provider, bucket, CLUSTER).of_backup(base.date).backup_key

    cluster.kubectl(*SHOP, "patch", "secret", f"{prefix}-edited", '--patch={"stringData":{"state":"later"}}')
    cluster.kubectl(*SHOP, "delete", "secret", f"{prefix}-deleted")
    cluster.kubectl(*create, f"{prefix}-added")
    await_recorded(cluster)
    return Point(at, secrets, bool(decode_lineage(bucket.get(delta.key), password)))


def assert_takes_over(cluster, version):
    """The version's recorder continues the other's deltas without a gap, and no machine is outdated."""
    # The first backup replaces the recorder, so the deltas before the second are the new recorder's.
    for _ in range(2):
        date = version.json("backup", CLUSTER)["date"]
        await_recorded(cluster)
        proof = version.json("backup", "verify", CLUSTER, "--backup", date)["deltaProof"]
        assert proof["outcome"] == "match", proof
    version.wdrip("status", CLUSTER, "--wait", "--timeout", "600")
    for group in (("masterset", "masterset"), ("nodepool", POOL)):
        assert cluster.get(*group)["status"]["upToDateReplicas"] == 1


def assert_recovers(cluster, version, point):
    """The data of the point comes back, later changes are gone, and both old and new pods serve."""
    assert read_secrets(cluster) != point.secrets

    version.wdrip("recover", CLUSTER, "--at", point.at, "--yes")

    cluster.await_healthy(1)
    assert read_secrets(cluster) == point.secrets
    cluster.await_pool(POOL, 1, JOINED_SECONDS)
    assert len(reach_by_name(cluster)) == 2


def test_this_code_recovers_the_deltas_of_0_5_0_to_a_point_in_time(own_stack, tmp_path_factory):
    stack = own_stack
    stack.build(NEWEST_VERSION)
    old = Version(stack, unpack("90b5f5c8", tmp_path_factory.mktemp("released")))
    new = Version(stack, REPOSITORY)

    with old.worker() as old_build:
        assert old_build.startswith("0.5.0-")
        old.wdrip("rollout", "promote", "--build-id", old_build)
        cluster = create_serving_cluster(stack, old)
        old_point = record_point(cluster, old, "old")
        assert not old_point.has_lineage

        with new.worker() as new_build:
            new.move_cluster(new_build, "promote", "--build-id", new_build)
            assert_takes_over(cluster, new)
            assert_recovers(cluster, new, old_point)
            assert record_point(cluster, new, "new").has_lineage
            new.wdrip("delete", "-n", CLUSTER, "--delete-backups", "--yes", "--wait")
    assert_nothing_left(stack, CLUSTER)


def list_signed_lists(stack):
    return [info.key for info in Bucket(stack.provider).list(names.signed_lists_prefix(CLUSTER))]


def assert_signatures_are_enforced(stack, old_backup):
    """The worker signs a list with 0.6.0's backup, and an unsigned entry that is added later is ignored."""
    plain, keys = Bucket(stack.provider), load_key(stack.provider)
    # The worker checks once a minute, and marks the cluster's secrets last.
    stack.until(lambda: find_mark(plain, CLUSTER, keys), 300, "the cluster to require signatures")
    (list_key,) = list_signed_lists(stack)
    old_record = names.backup_config_key(CLUSTER, old_backup.date)
    assert old_record in json.loads(plain.get(list_key))["documents"]
    assert "signature" not in json.loads(plain.get(old_record))
    assert SignedBucket(stack.provider).get(old_record) == plain.get(old_record)

    # An early date keeps the entry from affecting the dates of the backups that the worker takes meanwhile.
    date = "20200101-0000"
    forged = old_backup.model_copy(update={"date": date, "path": names.backup_key(CLUSTER, date)})
    plain.put(names.backup_entry_key(CLUSTER, date), forged.model_dump_json(indent=2).encode())
    try:
        assert BackupStore(plain, CLUSTER).entry(date) is not None
        accepted = BackupStore(SignedBucket(stack.provider), CLUSTER).scan_entries()
        assert accepted.find_entry(old_backup.date) is not None
        assert accepted.find_entry(date) is None
    finally:
        plain.delete(names.backup_entry_key(CLUSTER, date))


def test_a_cluster_of_0_6_0_is_taken_over_during_a_step_and_recovered_from_its_deltas(
    own_stack, tmp_path_factory
):
    stack = own_stack
    stack.build(NEWEST_VERSION)
    old = Version(stack, unpack("e93c2dc7", tmp_path_factory.mktemp("released")))
    new = Version(stack, REPOSITORY)

    def list_ids():
        return {machine["instanceId"] for machine in new.json("get", CLUSTER)["machines"]}

    with ExitStack() as old_worker:
        old_build = old_worker.enter_context(old.worker())
        old.wdrip("rollout", "promote", "--build-id", old_build)
        cluster = create_serving_cluster(stack, old)
        cluster.kubectl("scale", "masterset", "masterset", "--replicas=3")
        cluster.await_healthy(3)
        point, before = record_point(cluster, old, "old"), list_ids()
        old_backup = BackupStore(Bucket(stack.provider), CLUSTER).index().entries[0]

        with new.worker() as new_build:
            cluster.kubectl("scale", "nodepool", POOL, "--replicas=2")
            stack.until(lambda: len(machines(stack, CLUSTER)) == 5, 120, "0.6.0 to launch a worker node")
            assert list_signed_lists(stack) == []
            new.move_cluster(new_build, "promote")
            new.wdrip("rollout", "status", "-w", "--timeout", "600")
            assert_no_rollback(stack)
            stack.until(lambda: not new.versions()[old_build]["others"], 600, "the old workflows to end")
            old_worker.close()

            cluster.await_pool(POOL, 2, JOINED_SECONDS)
            new.wdrip("status", CLUSTER, "--wait", "--timeout", "600")
            assert before < list_ids() and len(machines(stack, CLUSTER)) == 5
            assert cluster.get("masterset", "masterset")["status"]["upToDateReplicas"] == 3
            assert cluster.get("nodepool", POOL)["status"]["upToDateReplicas"] == 2
            assert_signatures_are_enforced(stack, old_backup)

            # The snapshot and the record that this restores are those of 0.6.0, which only the list signs.
            new.wdrip("recover", CLUSTER, "--at", point.at, "--yes")
            cluster.await_healthy(3)
            assert read_secrets(cluster) == point.secrets
            new.wdrip("delete", "-n", CLUSTER, "--delete-backups", "--yes", "--wait")
    assert_nothing_left(stack, CLUSTER)
