"""A provider whose services are a running local cloud."""

import socket
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from pydantic import SecretStr

from localcloud.client import Access
from wdrip.clients.throttling import throttling
from wdrip.models.config.config_file import Endpoints
from wdrip.models.config.provider import Provider

MakeProvider = Callable[[Access, str], Provider]


@pytest.fixture(autouse=True)
def _nothing_throttled() -> None:
    """Throttling in one test must not affect the next."""
    throttling.cache_clear()


@pytest.fixture
def closed_address() -> Iterator[str]:
    """`host:port` of a socket that is bound but not listening, so connections to it are refused."""
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{bound.getsockname()[1]}"


@pytest.fixture(scope="session")
def provider_of(tmp_path_factory: pytest.TempPathFactory) -> MakeProvider:
    """The provider for a cloud's access and a bucket's name."""
    key_file: Path = tmp_path_factory.mktemp("keys") / "encryption.key"

    def make(access: Access, bucket: str) -> Provider:
        return Provider(
            key="alibaba.test",
            access_key_id=access.access_key_id,
            access_key_secret=SecretStr(access.access_key_secret),
            bucket=bucket,
            region="cn-hangzhou",
            endpoints=Endpoints(
                ecs=access.endpoints.get("ecs"),
                ros=access.endpoints.get("ros"),
                oss=access.endpoints["oss"],
                oss_internal=access.endpoints["ossInternal"],
            ),
            encryption_key_file=key_file,
            version_policy="nearest",
        )

    return make
