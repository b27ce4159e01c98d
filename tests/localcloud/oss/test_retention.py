"""A bucket whose objects a retention policy protects, through the OSS SDK."""

from collections.abc import Iterator
from typing import Any

import oss2
import pytest

from tests.localcloud.oss.conftest import REGION
from tests.localcloud.running import RunningCloud


@pytest.fixture
def protected(cloud: RunningCloud, auth: Any) -> Iterator[Any]:
    """Never emptied: nobody can."""
    name = f"protected-{type(auth).__name__.lower()}"
    bucket = oss2.Bucket(auth, cloud.access.oss, name, region=REGION)
    bucket.create_bucket()
    bucket.put_object("k", b"first")
    policy = bucket.init_bucket_worm(1).worm_id
    bucket.delete_object("k")
    bucket.put_object("k", b"first")
    bucket.complete_bucket_worm(policy)
    yield bucket


def refused(call: Any) -> tuple[int, str]:
    with pytest.raises(oss2.exceptions.ServerError) as found:
        call()
    return found.value.status, found.value.code


def test_locked_policy_lets_objects_be_added_and_read_only(protected: Any) -> None:
    policy = protected.get_bucket_worm()
    assert (policy.state, policy.retention_period_days) == ("Locked", 1)
    immutable = (409, "FileImmutable")

    assert refused(lambda: protected.put_object("k", b"second")) == immutable
    assert refused(lambda: protected.delete_object("k")) == immutable

    protected.put_object("new", b"x")
    assert protected.get_object("k").read() == b"first"


def test_without_a_policy_there_is_none_to_read_or_lock(bucket: Any) -> None:
    missing = (404, "NoSuchWORMConfiguration")
    assert refused(bucket.get_bucket_worm) == missing
    assert refused(lambda: bucket.complete_bucket_worm("another")) == missing
