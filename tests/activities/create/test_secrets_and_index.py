"""The cluster's encrypted secrets and index entry in the bucket."""

import json

import pytest

from activities.create.secrets import Secrets
from activities.delete.teardown import BucketObjects
from activities.reconcile.context import CloudAccess
from activities.store.index import Index, read_stored_objects
from activities.store.secrets import read_bundle
from activities.tasks import SecretsTask
from tests.activities.conftest import Run
from tests.world.cloud import MemoryCloud
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.cluster.record import ClusterRecord
from wdrip.security.encryption import encrypt_object, load_key

REFERENCE = "wdrip/transit/t.sealed"
TOKEN = "abcdef.0123456789abcdef"


@pytest.fixture
def task(cloud: MemoryCloud, record: ClusterRecord) -> SecretsTask:
    """A token waits in transit."""
    key = load_key(cloud.provider("alibaba.test"))
    cloud.oss.objects[REFERENCE] = encrypt_object(TOKEN.encode(), key, REFERENCE)
    return SecretsTask(record=record, token_reference=REFERENCE)


def test_secrets_are_encrypted_and_the_uploaded_token_is_deleted_unused(
    cloud: MemoryCloud, run: Run, task: SecretsTask
) -> None:
    assert run(Secrets(cloud.clients()).issue_secrets, task) is None

    assert REFERENCE not in cloud.oss.objects
    sealed = cloud.oss.objects["wdrip/secrets/c1.sealed"]
    assert TOKEN.encode() not in sealed
    assert b"PRIVATE KEY" not in sealed
    assert read_bundle(cloud.clients(), task.record).kubeadm_token != TOKEN


def test_a_name_is_claimed_once_and_again_by_the_same_cluster(
    cloud: MemoryCloud, run: Run, record: ClusterRecord
) -> None:
    index = Index(cloud.clients())
    run(index.claim_name, record)
    run(index.claim_name, record)

    with pytest.raises(InvalidInput, match="c1 already exists"):
        run(index.claim_name, record.model_copy(update={"uid": "another"}))
    entry = json.loads(cloud.oss.objects["wdrip/clusters/c1.json"])
    assert entry["uid"] == "uid-1"
    assert "kubeadmToken" not in json.dumps(entry)


def test_only_the_cluster_s_own_entry_is_removed(cloud: MemoryCloud, run: Run, record: ClusterRecord) -> None:
    index = Index(cloud.clients())
    run(index.claim_name, record)
    run(BucketObjects(cloud.clients()).remove_record, record.model_copy(update={"uid": "another"}))
    assert "wdrip/clusters/c1.json" in cloud.oss.objects

    run(BucketObjects(cloud.clients()).remove_record, record)
    run(BucketObjects(cloud.clients()).remove_record, record)
    assert "wdrip/clusters/c1.json" not in cloud.oss.objects


def test_the_entry_of_another_cluster_of_the_name_is_never_overwritten(
    cloud: MemoryCloud, run: Run, record: ClusterRecord
) -> None:
    """As when the worker's provider of that key has a different bucket than the requester's."""
    index = Index(cloud.clients())
    run(index.claim_name, record)
    before = cloud.oss.objects["wdrip/clusters/c1.json"]
    with pytest.raises(PermanentError, match="uid-1, not another"):
        run(index.save_record, record.model_copy(update={"uid": "another"}))
    assert cloud.oss.objects["wdrip/clusters/c1.json"] == before


@pytest.mark.parametrize("entry", [None, b"", b"{", b"[]", b"{}"])
def test_an_entry_that_is_gone_or_damaged_is_written_again(
    entry: bytes | None, cloud: MemoryCloud, run: Run, record: ClusterRecord
) -> None:
    if entry is not None:
        cloud.oss.objects["wdrip/clusters/c1.json"] = entry
    run(Index(cloud.clients()).save_record, record)
    assert json.loads(cloud.oss.objects["wdrip/clusters/c1.json"])["uid"] == "uid-1"


def test_an_entry_of_a_newer_version_is_not_overwritten(
    cloud: MemoryCloud, run: Run, record: ClusterRecord
) -> None:
    key = "wdrip/clusters/c1.json"
    cloud.oss.objects[key] = newer = b'{"uid": "uid-1", "shape": "of a newer version"}'
    with pytest.raises(PermanentError, match=f"{key} is not understood"):
        run(Index(cloud.clients()).save_record, record)
    assert cloud.oss.objects[key] == newer


def test_stored_objects_belong_to_one_cluster_and_are_deleted_with_it(
    cloud: MemoryCloud, run: Run, record: ClusterRecord
) -> None:
    index, clients = Index(cloud.clients()), cloud.clients()
    run(index.claim_name, record)
    assert read_stored_objects(clients, record) is None
    master_set = {"metadata": {"name": "masterset"}, "spec": {"replicas": 3}}
    kept = StoredObjects.of(record.uid, record.updated, master_set, [])
    CloudAccess(clients).save_objects(record, kept)
    assert read_stored_objects(clients, record) == kept
    assert read_stored_objects(clients, record.model_copy(update={"uid": "another"})) is None

    run(BucketObjects(cloud.clients()).remove_record, record)
    assert not [key for key in cloud.oss.objects if "c1" in key and "transit" not in key]


def test_unreadable_entry_still_reserves_its_name(
    cloud: MemoryCloud, run: Run, record: ClusterRecord
) -> None:
    index, key = Index(cloud.clients()), "wdrip/clusters/c1.json"
    cloud.oss.objects[key] = newer = b'{"uid": "uid-1", "shape": "of a newer version"}'
    run(index.claim_name, record)
    with pytest.raises(InvalidInput, match="c1 already exists"):
        run(index.claim_name, record.model_copy(update={"uid": "another"}))
    assert cloud.oss.objects[key] == newer
    run(BucketObjects(cloud.clients()).remove_record, record)
    assert key not in cloud.oss.objects


@pytest.mark.parametrize("content", [b"{", b"[]", b'{"uid": 5}'])
def test_entry_without_a_valid_uid_is_never_removed(
    cloud: MemoryCloud, run: Run, record: ClusterRecord, content: bytes
) -> None:
    cloud.oss.objects["wdrip/clusters/c1.json"] = content
    run(BucketObjects(cloud.clients()).remove_record, record)
    with pytest.raises(InvalidInput, match="c1 already exists"):
        run(Index(cloud.clients()).claim_name, record)
    assert cloud.oss.objects["wdrip/clusters/c1.json"] == content
