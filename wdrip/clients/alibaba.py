"""SDK settings and request handling that the clients of Alibaba's RPC APIs share."""

from collections.abc import Callable
from datetime import UTC, datetime
from functools import cached_property
from importlib import import_module
from types import SimpleNamespace
from typing import Any
from urllib.parse import urlsplit

from wdrip import names
from wdrip.clients.credentials.session import session
from wdrip.clients.errors import ThrottledError
from wdrip.clients.throttling import throttling
from wdrip.models.config.provider import Provider

CONNECT_MILLISECONDS = 5_000
READ_MILLISECONDS = 30_000
"""Longer than the SDK's 10 s: a RunInstances or CreateStack under load is slow, and giving up early leaves
its outcome unknown."""


def sdk_config(provider: Provider, endpoint: str | None) -> Any:
    """Return the SDK's `Config` for a provider; without `endpoint` the SDK derives the region's own address.

    The SDK's retries stay off (its back-off would block, and its conditions miss most failures): Temporal
    retries. HTTP_PROXY and HTTPS_PROXY are honoured; the SDK ignores NO_PROXY.
    """
    from alibabacloud_credentials.client import Client
    from alibabacloud_tea_openapi.utils_models import Config

    address: dict[str, str] = {"protocol": "HTTPS"}
    if endpoint is not None:
        parts = urlsplit(endpoint)
        address = {"endpoint": parts.netloc, "protocol": parts.scheme.upper()}
    return Config(
        credential=Client(provider=session(provider)),
        region_id=provider.region,
        connect_timeout=CONNECT_MILLISECONDS,
        read_timeout=READ_MILLISECONDS,
        **address,
    )


def import_sdks() -> None:
    """Import the SDKs of ECS and ROS now, so that a deadline for their calls does not include the import."""
    for package in ("alibabacloud_ecs20140526", "alibabacloud_ros20190910"):
        import_module(f"{package}.client")


def parse_time(text: str | None) -> datetime | None:
    """Parse a time of ECS (`2021-10-02T15:31Z`) or ROS (`2021-10-02T15:31:42`, UTC without a suffix)."""
    return datetime.fromisoformat(text.rstrip("Z")).replace(tzinfo=UTC) if text else None


class CloudCalls:
    """Calls one provider's APIs, subject to `wdrip.clients.throttling`."""

    def __init__(self, provider: Provider) -> None:
        self._account = (provider.account, provider.region)
        self._session = session(provider)
        self._labels = {"provider": provider.key, "region": provider.region}

    def __call__(self, operation: Callable[[Any], Any], request: Any, action: str) -> Any:
        """Send a request and return the response body. Errors are wdrip's, and say "cannot `action`"."""
        from temporalio import activity

        api = type(request).__name__.removesuffix("Request")
        workflow_id = (activity.in_activity() and activity.info().workflow_id) or ""
        try:
            # The workflow ID of a backup or a recovery starts with the cluster's name and a slash.
            throttling(*self._account).admit(api, cluster=workflow_id.partition("/")[0])
        except ThrottledError:
            self._count_throttled("postponed")
            raise
        try:
            with self._session.translate_errors(action):
                return operation(request).body
        except ThrottledError as error:
            self._count_throttled("refused")
            error.retry_after = throttling(*self._account).record_throttled(api, error.requested_delay)
            raise

    def _count_throttled(self, outcome: str) -> None:
        """Count a call that the cloud throttled or wdrip postponed. Only a worker has metrics."""
        from temporalio import activity

        if activity.in_activity():
            activity.metric_meter().create_counter(
                names.METRIC_THROTTLED_CALLS, "Calls that the cloud refused, or that wdrip postponed"
            ).add(1, {**self._labels, "outcome": outcome})


class EcsSdk:
    """Base class of the clients that use the ECS SDK. It imports the SDK at the first call, which is slow."""

    def __init__(self, provider: Provider) -> None:
        self._provider = provider
        self._region = provider.region
        self._call = CloudCalls(provider)

    @cached_property
    def _ecs(self) -> Any:
        from alibabacloud_ecs20140526.client import Client

        return Client(sdk_config(self._provider, self._provider.endpoints.ecs))

    @cached_property
    def _models(self) -> Any:
        from alibabacloud_ecs20140526 import models

        return models


def sdk_list(wrapper: Any, name: str) -> list[Any]:
    """Return the list inside an SDK object such as `{"Zone": [...]}`. ECS may omit the object or the list."""
    return list(getattr(wrapper, name, None) or [])


class Parameters(dict[str, str]):
    """The parameters of a call. As in the SDKs, a subclass is named after its API, followed by `Request`."""


class RpcSender:
    """Sends calls to one service in the provider's region. It raises the SDK's errors."""

    def __init__(self, provider: Provider, endpoint: str, version: str, *, regional: bool = True) -> None:
        self._provider = provider
        self._endpoint = endpoint
        self._version = version
        self._region = {"RegionId": provider.region} if regional else {}

    def __call__(self, request: Parameters) -> SimpleNamespace:
        """Return the response, whose `body` is plain JSON."""
        from alibabacloud_tea_openapi.utils_models import OpenApiRequest, Params
        from darabonba.runtime import RuntimeOptions

        api = Params(
            action=type(request).__name__.removesuffix("Request"),
            version=self._version,
            protocol="HTTPS",
            pathname="/",
            method="POST",
            auth_type="AK",
            style="RPC",
            req_body_type="formData",
            body_type="json",
        )
        query = OpenApiRequest(query={**self._region, **request})
        return SimpleNamespace(body=self._client.call_api(api, query, RuntimeOptions())["body"])

    @cached_property
    def _client(self) -> Any:
        from alibabacloud_tea_openapi.client import Client

        return Client(sdk_config(self._provider, self._endpoint))


def unwrap(parent: dict[str, Any], outer: str, inner: str) -> list[Any]:
    """Return the list at `parent[outer][inner]`. The APIs may omit either key if the list is empty."""
    return list((parent.get(outer) or {}).get(inner) or [])


def parse_tags(entry: dict[str, Any]) -> dict[str, str]:
    return {tag["TagKey"]: tag.get("TagValue", "") for tag in unwrap(entry, "Tags", "Tag")}
