"""The cache of the bucket's documents."""

import json
from datetime import timedelta

import pytest

from activities.reconcile.context import CloudAccess
from activities.store.memory import read_memory, write_memory
from activities.store.records import Document, Documents, read_record
from tests.world.cloud import MemoryBucket, MemoryCloud
from wdrip import names
from wdrip.clients.oss import ObjectContent
from wdrip.errors import PermanentError, RecordGoneError, TemporaryError, WdripError
from wdrip.models.base.stored import NotUnderstoodError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.reconcile.local_data import LocalVolume
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.stored_memory import StoredMemory

KEY = "wdrip/memory/c1.json"


class FlakyBucket(MemoryBucket):
    """A bucket that counts what it transfers, and that can fail."""

    def __init__(self) -> None:
        super().__init__()
        self.failure: WdripError | None = None
        self.transferred = 0

    def read(self, key: str, known: str = "") -> ObjectContent:
        if self.failure:
            raise self.failure
        found = super().read(key, known)
        self.transferred += found.content is not None
        return found

    def put(self, key: str, content: bytes) -> str:
        if self.failure:
            raise self.failure
        return super().put(key, content)


@pytest.fixture
def bucket() -> FlakyBucket:
    return FlakyBucket()


def content(documents: Documents, bucket: FlakyBucket) -> bytes | None:
    return documents.read(bucket, KEY).content


def test_document_is_downloaded_only_when_it_has_changed(bucket: FlakyBucket) -> None:
    documents = Documents()
    assert content(documents, bucket) is None
    bucket.objects[KEY] = b"one"
    assert [content(documents, bucket) for _ in range(3)] == [b"one"] * 3
    assert bucket.transferred == 1
    bucket.objects[KEY] = b"two"
    assert content(documents, bucket) == b"two"
    del bucket.objects[KEY]
    assert content(documents, bucket) is None


def test_own_write_is_not_downloaded(bucket: FlakyBucket) -> None:
    documents = Documents()
    documents.write(bucket, KEY, b"one")
    assert content(documents, bucket) == b"one"
    assert bucket.transferred == 0


@pytest.mark.parametrize("failure", [TemporaryError("unreachable"), PermanentError("forbidden")])
def test_cached_copy_is_used_while_the_bucket_fails(bucket: FlakyBucket, failure: WdripError) -> None:
    documents = Documents()
    bucket.objects[KEY] = b"one"
    content(documents, bucket)
    bucket.failure = failure
    assert content(documents, bucket) == b"one"
    with pytest.raises(type(failure)):
        content(Documents(), bucket)


def test_failed_write_is_cached_and_retried_on_the_next_read(bucket: FlakyBucket) -> None:
    documents = Documents()
    bucket.objects[KEY] = b"one"
    content(documents, bucket)
    bucket.failure = TemporaryError("unreachable")
    with pytest.raises(TemporaryError):
        documents.write(bucket, KEY, b"two")
    assert content(documents, bucket) == b"two"
    assert not documents.is_stored(bucket, KEY)
    found = documents.read(bucket, KEY)
    assert (found.content, found.stored, found.fresh) == (b"two", False, False)
    # The next read of a bucket that answers writes it again.
    bucket.failure = None
    found = documents.read(bucket, KEY)
    assert (found.content, found.stored, found.fresh) == (b"two", True, True)
    assert bucket.objects[KEY] == b"two"


def test_failed_write_is_not_cached_on_request(bucket: FlakyBucket) -> None:
    documents = Documents()
    bucket.objects[KEY] = b"one"
    content(documents, bucket)
    bucket.failure = TemporaryError("unreachable")
    with pytest.raises(TemporaryError):
        documents.write(bucket, KEY, b"two", cache_on_failure=False)
    assert content(documents, bucket) == b"one"


def test_another_workers_write_replaces_a_failed_write(bucket: FlakyBucket) -> None:
    documents = Documents()
    bucket.failure = TemporaryError("unreachable")
    with pytest.raises(TemporaryError):
        documents.write(bucket, KEY, b"mine")
    bucket.failure = None
    bucket.objects[KEY] = b"another's"
    assert documents.read(bucket, KEY) == Document(bucket.read(KEY).etag, b"another's")


def test_cache_evicts_the_oldest_document(bucket: FlakyBucket, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("activities.store.records.MAX_DOCUMENTS", 2)
    documents = Documents()
    for number in range(5):
        documents.write(bucket, f"{number}", b"x")
    bucket.failure = TemporaryError("unreachable")
    assert documents.read(bucket, "4").content == b"x"
    with pytest.raises(TemporaryError):
        documents.read(bucket, "0")


@pytest.mark.parametrize("damaged", [b"", b'{"cluster_uid": "uid-1", "ver'])
def test_truncated_memory_is_discarded_and_other_unreadable_memory_only_by_a_pass(
    cloud: MemoryCloud, record: ClusterRecord, damaged: bytes
) -> None:
    key = names.memory_key(record.name)
    cloud.oss.objects[key] = damaged
    assert read_memory(cloud.clients(), record.key).document is None
    cloud.oss.objects[key] = b'{"in": "a form of its own"}'
    with pytest.raises(NotUnderstoodError, match=key):
        read_memory(cloud.clients(), record.key)
    assert CloudAccess(cloud.clients()).memory(record.key).document is None


def test_a_pass_keeps_the_local_data_of_an_unreadable_memory(cloud, record):
    memory = {"joined": 1, "local_data": {"node": [{"name": "/srv/db"}]}}
    stored = {"cluster_uid": record.uid, "version": 3, "at": "2026-12-01T00:00:00Z", "memory": memory}
    cloud.oss.objects[names.memory_key(record.name)] = json.dumps(stored).encode()
    loaded = CloudAccess(cloud.clients()).memory(record.key)
    assert (loaded.memory.local_data["node"][0].name, loaded.stored) == ("/srv/db", False)


def test_a_worker_keeps_its_copy_of_a_memory_that_is_gone(cloud, record):
    memory = Memory(local_data={"node": (LocalVolume(name="/srv/db"),)})
    stored = StoredMemory(cluster_uid=record.uid, version=3, at=record.updated, memory=memory)
    write_memory(cloud.clients(), record.key, stored)
    del cloud.oss.objects[names.memory_key(record.name)]
    for _ in range(2):
        loaded = read_memory(cloud.clients(), record.key)
        assert (loaded.document, loaded.stored) == (stored, False)
    assert names.memory_key(record.name) not in cloud.oss.objects


def test_record_older_than_the_key_counts_as_gone(cloud: MemoryCloud, record: ClusterRecord) -> None:
    cloud.oss.objects[names.cluster_key(record.name)] = record.model_dump_json(by_alias=True).encode()
    assert read_record(cloud.clients(), record.key) == record
    newer = record.key.model_copy(update={"as_of": record.updated + timedelta(seconds=1)})
    with pytest.raises(RecordGoneError, match="older"):
        read_record(cloud.clients(), newer)
