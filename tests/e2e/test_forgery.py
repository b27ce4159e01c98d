"""Somebody who can write to the bucket, but has no key, chooses neither the software nor the backup."""

import hashlib
import json
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

import pytest

from tests.e2e.conftest import ExampleConfig
from tests.e2e.leftovers import assert_nothing_left, machines
from tests.e2e.live_cluster import JOINED_SECONDS, LiveCluster
from tests.e2e.serving import back_up
from tests.e2e.stack import Stack
from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.models.backup.index import DATE_FORMAT
from wdrip.package.publish import read_package_index
from wdrip.store.backups import BackupStore

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(1200)]

NAME = "forgery"


@pytest.fixture(scope="module")
def cluster(stack: Stack, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    folder = tmp_path_factory.mktemp(NAME)
    stack.wdrip("create", "--wait", "--config", str(ExampleConfig(stack, folder).write(NAME)))
    stack.wdrip("get", "-r", "kubeconfig", "-n", NAME, "-w", str(folder / "kubeconfig"))
    yield LiveCluster(stack, folder / "kubeconfig", NAME)
    stack.wdrip("delete", "-n", NAME, "--delete-backups", "--delete-local-volumes", "--yes", "--wait")
    assert_nothing_left(stack, NAME)


def test_a_forged_package_under_a_new_name_is_refused(cluster: LiveCluster, example_config: ExampleConfig):
    """The file asks for 1.20.4, so the forged package would be chosen over the real 1.20.2."""
    stack, bucket, archive = cluster.stack, Bucket(cluster.stack.provider), b"forged"
    index = read_package_index(bucket)
    real = next(entry for entry in index.packages if entry.versions.kubernetes == "1.20.2")
    forged = real.model_copy(
        update={
            "name": real.name.replace("1.20.2", "1.20.4"),
            "key": f"{names.PACKAGES_PREFIX}forged.tar.gz",
            "size": len(archive),
            "sha256": hashlib.sha256(archive).hexdigest(),
            "versions": real.versions.model_copy(update={"kubernetes": "1.20.4"}),
        }
    )
    originals = {key: bucket.get(key) for key in (names.PACKAGE_INDEX_KEY, names.PACKAGE_HASHES_KEY)}
    bucket.put(forged.key, archive)
    bucket.put(forged.manifest_key, bucket.get(real.manifest_key))
    bucket.put(names.PACKAGE_INDEX_KEY, index.with_entry(forged).model_dump_json().encode())
    bucket.delete(names.PACKAGE_HASHES_KEY)
    try:
        refusal = stack.wdrip("create", "--wait", "--config", str(example_config.write("victim")), fails=2)
        assert f"{forged.key} is not signed with your encryption key" in refusal.err
        assert machines(stack, "victim") == []
    finally:
        for key, content in originals.items():
            bucket.put(key, content)
        for key in (forged.key, forged.manifest_key):
            bucket.delete(key)


def forge_newest_backup(bucket: Bucket, source: str) -> str:
    """Copy an older backup to a later date than all others, and add it to the index. Return that date."""
    date = (datetime.now(UTC) + timedelta(hours=1)).strftime(DATE_FORMAT)
    for info in list(bucket.list(f"{names.backup_folder(NAME)}{source}/")):
        if (content := bucket.get(info.key)) is None:
            continue
        if info.key == names.backup_entry_key(NAME, source):
            entry = json.loads(content) | {"date": date, "path": names.backup_key(NAME, date)}
            content = json.dumps(entry, indent=2).encode()
        bucket.put(info.key.replace(source, date), content)
    assert BackupStore(bucket, NAME).rewrite_index().entries[0].date == date
    return date


def test_a_forged_backup_is_refused_and_the_real_newest_state_comes_back(cluster: LiveCluster):
    stack, bucket = cluster.stack, Bucket(cluster.stack.provider)
    older = back_up(cluster)
    cluster.kubectl("create", "configmap", "in-the-newest-backup")
    newest = back_up(cluster)
    forged = forge_newest_backup(bucket, older)

    listed = stack.wdrip("get", "-r", "backup", "-n", NAME)
    assert newest in listed.out
    assert all("not-understood" in line for line in listed.out.splitlines() if forged in line)
    assert f"{forged}/backup.json is not signed" in listed.err
    assert forged in stack.wdrip("recover", "-n", NAME, "--yes", "--backup", forged, fails=2).err

    (master,) = cluster.masters()
    cluster.ecs.delete_instance(master.instance_id)
    # The entry could be that of a real backup, so a recovery would ask for an approval while it exists.
    bucket.delete(names.backup_entry_key(NAME, forged))
    stack.wdrip("recover", "-n", NAME, "--yes", seconds=JOINED_SECONDS)
    assert "configmap/in-the-newest-backup" in cluster.kubectl("get", "configmap", "-o", "name").split()
