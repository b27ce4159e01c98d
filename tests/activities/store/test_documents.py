"""Documents of the bucket that a worker goes on knowing while the bucket is silent."""

from datetime import timedelta

import pytest

from activities.store.documents import Document, Documents
from activities.store.memory import read_memory
from activities.store.records import read_record
from tests.world.cloud import MemoryBucket, MemoryCloud
from wdrip import names
from wdrip.clients.oss import ObjectContent
from wdrip.errors import PermanentError, RecordGoneError, TemporaryError, WdripError
from wdrip.models.base.stored import NotUnderstoodError
from wdrip.models.cluster.record import ClusterRecord

KEY = "wdrip/memory/c1.json"


class SickBucket(MemoryBucket):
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
def bucket() -> SickBucket:
    return SickBucket()


def content(documents: Documents, bucket: SickBucket) -> bytes | None:
    return documents.read(bucket, KEY).content  # type: ignore[arg-type]


def test_a_document_is_transferred_when_it_changed(bucket: SickBucket) -> None:
    documents = Documents()
    assert content(documents, bucket) is None
    bucket.objects[KEY] = b"one"
    assert [content(documents, bucket) for _ in range(3)] == [b"one"] * 3
    assert bucket.transferred == 1
    bucket.objects[KEY] = b"two"
    assert content(documents, bucket) == b"two"
    del bucket.objects[KEY]
    assert content(documents, bucket) is None


def test_what_this_worker_wrote_is_not_transferred(bucket: SickBucket) -> None:
    documents = Documents()
    documents.write(bucket, KEY, b"one")  # type: ignore[arg-type]
    assert content(documents, bucket) == b"one"
    assert bucket.transferred == 0


@pytest.mark.parametrize("failure", [TemporaryError("silent"), PermanentError("forbidden")])
def test_a_silent_bucket_is_taken_as_it_was_last_known(bucket: SickBucket, failure: WdripError) -> None:
    documents = Documents()
    bucket.objects[KEY] = b"one"
    content(documents, bucket)
    bucket.failure = failure
    assert content(documents, bucket) == b"one"
    with pytest.raises(type(failure)):
        content(Documents(), bucket)


def test_what_could_not_be_written_is_known_and_said_not_to_be_stored(bucket: SickBucket) -> None:
    documents = Documents()
    bucket.objects[KEY] = b"one"
    content(documents, bucket)
    bucket.failure = TemporaryError("silent")
    with pytest.raises(TemporaryError):
        documents.write(bucket, KEY, b"two")  # type: ignore[arg-type]
    assert content(documents, bucket) == b"two"
    assert not documents.is_stored(bucket, KEY)  # type: ignore[arg-type]
    found = documents.read(bucket, KEY)  # type: ignore[arg-type]
    assert (found.content, found.stored, found.fresh) == (b"two", False, False)
    # The next read of a bucket that answers writes it again.
    bucket.failure = None
    found = documents.read(bucket, KEY)  # type: ignore[arg-type]
    assert (found.content, found.stored, found.fresh) == (b"two", True, True)
    assert bucket.objects[KEY] == b"two"


def test_what_must_not_be_taken_for_written_is_not_kept(bucket: SickBucket) -> None:
    documents = Documents()
    bucket.objects[KEY] = b"one"
    content(documents, bucket)
    bucket.failure = TemporaryError("silent")
    with pytest.raises(TemporaryError):
        documents.write(bucket, KEY, b"two", cache_on_failure=False)  # type: ignore[arg-type]
    assert content(documents, bucket) == b"one"


def test_what_another_worker_wrote_since_counts(bucket: SickBucket) -> None:
    documents = Documents()
    bucket.failure = TemporaryError("silent")
    with pytest.raises(TemporaryError):
        documents.write(bucket, KEY, b"mine")  # type: ignore[arg-type]
    bucket.failure = None
    bucket.objects[KEY] = b"another's"
    assert documents.read(bucket, KEY) == Document(bucket.read(KEY).etag, b"another's")  # type: ignore[arg-type]


def test_the_copies_are_bounded(bucket: SickBucket, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("activities.store.documents.MAX_DOCUMENTS", 2)
    documents = Documents()
    for number in range(5):
        documents.write(bucket, f"{number}", b"x")  # type: ignore[arg-type]
    bucket.failure = TemporaryError("silent")
    assert documents.read(bucket, "4").content == b"x"  # type: ignore[arg-type]
    with pytest.raises(TemporaryError):
        documents.read(bucket, "0")  # type: ignore[arg-type]


@pytest.mark.parametrize("damaged", [b"", b'{"cluster_uid": "uid-1", "ver'])
def test_a_damaged_memory_is_none_and_one_of_a_newer_version_is_named(
    cloud: MemoryCloud, record: ClusterRecord, damaged: bytes
) -> None:
    key = names.memory_key(record.name)
    cloud.oss.objects[key] = damaged
    assert read_memory(cloud.clients(), record.key).kept is None
    cloud.oss.objects[key] = b'{"in": "a form of its own"}'
    with pytest.raises(NotUnderstoodError, match=key):
        read_memory(cloud.clients(), record.key)


def test_a_record_that_is_older_than_known_is_written_again_by_who_knows_it(
    cloud: MemoryCloud, record: ClusterRecord
) -> None:
    cloud.oss.objects[names.cluster_key(record.name)] = record.model_dump_json(by_alias=True).encode()
    assert read_record(cloud.clients(), record.key) == record
    newer = record.key.model_copy(update={"as_of": record.updated + timedelta(seconds=1)})
    with pytest.raises(RecordGoneError, match="older"):
        read_record(cloud.clients(), newer)
