"""Where second copies of backups are, and who is asked for them."""

from dataclasses import replace
from pathlib import Path

import pytest
from pydantic import SecretStr

from wdrip.errors import InvalidInput
from wdrip.models.config.config_file import Endpoints
from wdrip.models.config.provider import Provider
from wdrip.store.second_copies import second_bucket

PROVIDER = Provider(
    key="alibaba.test",
    access_key_id="LTAI-test",
    access_key_secret=SecretStr("secret"),
    bucket="first",
    region="cn-hangzhou",
    endpoints=Endpoints(),
    encryption_key_file=Path("/nowhere"),
    version_policy="nearest",
)


def endpoints(provider: Provider) -> tuple[str, str]:
    return provider.oss_endpoint, provider.oss_internal_endpoint


def test_primary_bucket_cannot_hold_second_copies() -> None:
    with pytest.raises(InvalidInput, match="primary bucket"):
        second_bucket(PROVIDER, "first", "cn-beijing")


def test_another_region_is_reached_over_the_public_network() -> None:
    assert endpoints(PROVIDER.with_bucket("second", "")) == endpoints(PROVIDER)
    public = "https://oss-cn-beijing.aliyuncs.com"
    assert endpoints(PROVIDER.with_bucket("second", "cn-beijing")) == (public, public)
    within = replace(PROVIDER, endpoints=Endpoints(oss="https://oss-cn-hangzhou-internal.aliyuncs.com"))
    assert endpoints(within.with_bucket("second", "cn-beijing")) == (public, public)


def test_endpoint_without_a_region_serves_all() -> None:
    own = Endpoints(oss="http://127.0.0.1:8080")
    there = replace(PROVIDER, endpoints=own).with_bucket("second", "cn-beijing")
    assert (there.oss_endpoint, there.region, there.bucket) == (own.oss, "cn-beijing", "second")
