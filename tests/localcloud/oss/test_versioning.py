"""A bucket with versioning, in its three states, through the OSS SDK."""

from collections.abc import Iterator
from typing import Any

import oss2
import pytest
from oss2.models import BucketVersioningConfig

from tests.localcloud.oss.conftest import blob_count
from tests.localcloud.running import RunningCloud


@pytest.fixture
def versioned(bucket: Any) -> Iterator[Any]:
    bucket.put_bucket_versioning(BucketVersioningConfig("Enabled"))
    yield bucket
    for version in versions(bucket):
        bucket.delete_object(version.key, params={"versionId": version.versionid})


def versions(bucket: Any, key: str = "") -> list[Any]:
    """Versions and delete markers."""
    found = bucket.list_object_versions(prefix=key)
    return [*found.versions, *found.delete_marker]


def suspend(bucket: Any) -> None:
    bucket.put_bucket_versioning(BucketVersioningConfig("Suspended"))


def write_once(bucket: Any, content: bytes) -> Any:
    return bucket.put_object("k", content, headers={"x-oss-forbid-overwrite": "true"})


def test_bucket_reports_its_versioning_state(bucket: Any) -> None:
    assert bucket.get_bucket_versioning().status is None
    assert bucket.get_bucket_info().versioning_status is None
    for state in ("Enabled", "Suspended"):
        bucket.put_bucket_versioning(BucketVersioningConfig(state))
        assert bucket.get_bucket_versioning().status == state
        assert bucket.get_bucket_info().versioning_status == state


def test_forbidding_to_overwrite_has_no_effect(versioned: Any) -> None:
    first, second = write_once(versioned, b"first"), write_once(versioned, b"second")

    assert versioned.get_object("k").read() == b"second"
    assert versioned.get_object("k", params={"versionId": first.versionid}).read() == b"first"
    assert [version.versionid for version in versions(versioned)] == [second.versionid, first.versionid]
    suspend(versioned)
    write_once(versioned, b"third")
    assert versioned.get_object("k").read() == b"third"


def test_object_from_before_versioning_has_the_null_version(bucket: Any) -> None:
    bucket.put_object("k", b"old")
    bucket.put_bucket_versioning(BucketVersioningConfig("Enabled"))
    new = bucket.put_object("k", b"new")

    assert [version.versionid for version in versions(bucket)] == [new.versionid, "null"]
    assert bucket.get_object("k", params={"versionId": "null"}).read() == b"old"
    for item in versions(bucket):
        bucket.delete_object("k", params={"versionId": item.versionid})


def test_deleted_object_is_hidden_behind_a_marker(versioned: Any) -> None:
    written = versioned.put_object("k", b"x")
    deleted = versioned.delete_object("k")

    assert deleted.delete_marker
    assert not versioned.object_exists("k")
    assert versioned.list_objects_v2().object_list == []
    assert versioned.get_object("k", params={"versionId": written.versionid}).read() == b"x"
    with pytest.raises(oss2.exceptions.ServerError) as refused:
        versioned.get_object("k", params={"versionId": deleted.versionid})
    assert (refused.value.status, refused.value.code) == (405, "MethodNotAllowed")
    with pytest.raises(oss2.exceptions.BucketNotEmpty):
        versioned.delete_bucket()
    versioned.delete_object("k", params={"versionId": deleted.versionid})
    assert versioned.get_object("k").read() == b"x"


def test_deleting_a_version_makes_the_previous_one_current(versioned: Any, cloud: RunningCloud) -> None:
    versioned.put_object("k", b"first")
    files = blob_count(cloud)
    second = versioned.put_object("k", b"second")

    versioned.delete_object("k", params={"versionId": second.versionid})

    assert versioned.get_object("k").read() == b"first"
    assert blob_count(cloud) == files
    with pytest.raises(oss2.exceptions.ServerError) as refused:
        versioned.get_object("k", params={"versionId": second.versionid})
    assert refused.value.code == "NoSuchVersion"


def test_suspended_bucket_keeps_earlier_versions_and_one_more(versioned: Any) -> None:
    kept = versioned.put_object("k", b"kept")
    suspend(versioned)
    versioned.put_object("k", b"lost")
    versioned.put_object("k", b"last")

    assert [version.versionid for version in versions(versioned)] == ["null", kept.versionid]
    assert versioned.get_object("k").read() == b"last"
    versioned.delete_object("k")
    assert {version.versionid for version in versions(versioned)} == {"null", kept.versionid}
    assert not versioned.object_exists("k")


def test_versions_are_listed_in_pages(versioned: Any) -> None:
    for key in ("a", "b", "c"):
        for _ in range(3):
            versioned.put_object(key, b"")
    whole = [(version.key, version.versionid) for version in versions(versioned)]

    pages, found = [versioned.list_object_versions(max_keys=2)], []
    while pages[-1].is_truncated:
        last = pages[-1]
        pages.append(
            versioned.list_object_versions(
                max_keys=2, key_marker=last.next_key_marker, versionid_marker=last.next_versionid_marker
            )
        )
    found = [(version.key, version.versionid) for page in pages for version in page.versions]

    assert found == whole
    assert [key for key, _ in whole] == [*"aaabbbccc"]
