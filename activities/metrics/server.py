"""The HTTP server of a worker's metrics.

Temporal's SDK serves its own metrics on a loopback port. This server adds the clusters' metrics to those.
"""

import asyncio
import socket
import time
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from logging import getLogger

from aiohttp import ClientError, ClientTimeout, request, web
from prometheus_client import CONTENT_TYPE_PLAIN_0_0_4
from temporalio.runtime import PrometheusConfig, Runtime, TelemetryConfig
from temporalio.service import RPCError

from activities.metrics.series import OBSERVATIONS, render_page
from wdrip import names
from wdrip.clients.temporal.workflow_service import HasService, list_clusters
from wdrip.errors import InvalidInput
from wdrip.models.cluster.reference import ListedCluster

REFRESH_SECONDS = 10.0
"""Scrapes within this time share one list."""
WAIT_SECONDS = 3.0
"""After this time a scrape uses the previous list. Prometheus waits for 10 s by default."""
MAX_AGE_SECONDS = 300.0
"""A worker that cannot list the clusters for this long serves no series of them."""

_log = getLogger(__name__)

_PASS_DELAY_BUCKETS = (1.0, 5.0, 10.0, 30.0, 60.0, 120.0, 300.0)
"""Buckets of the histogram of pass delays, in seconds."""
_TIMEOUT = ClientTimeout(total=WAIT_SECONDS)
_LOOPBACK = "127.0.0.1"


class ClusterCache:
    """The latest list of clusters. Use it on one event loop."""

    def __init__(
        self,
        list_clusters: Callable[[], Awaitable[Mapping[str, ListedCluster | None]]],
        clock: Callable[[], float] = time.time,
    ) -> None:
        self.listed_at = 0.0
        """When the list was last read, in seconds since 1970."""
        self._list_clusters = list_clusters
        self._clock = clock
        self._latest: Mapping[str, ListedCluster | None] = {}
        self._clusters: list[ListedCluster] = []
        self._refresh: asyncio.Task[None] | None = None
        self._refresh_at = 0.0

    async def read(self) -> list[ListedCluster]:
        """Return the clusters. Never waits long, and never fails because of Temporal."""
        if self._refresh is None or (self._refresh.done() and self._clock() >= self._refresh_at):
            self._refresh_at = self._clock() + REFRESH_SECONDS
            self._refresh = asyncio.create_task(self._update())
        await asyncio.wait([self._refresh], timeout=WAIT_SECONDS)
        return self._clusters if self._clock() < self.listed_at + MAX_AGE_SECONDS else []

    async def _update(self) -> None:
        try:
            listed = await self._list_clusters()
        except RPCError as error:
            _log.warning("the clusters cannot be listed for the metrics: %s", error.message)
            return
        # Include the clusters of the previous list, because a list can miss a workflow that is continuing as
        # new. A gap in the cluster's metrics would reset its alerts.
        self._clusters = [cluster for cluster in {**self._latest, **listed}.values() if cluster is not None]
        self._latest, self.listed_at = listed, self._clock()


class MetricsServer:
    """Serves the metrics until the process exits. Connect to Temporal with `runtime`, then call `start`."""

    def __init__(self, address: str, setting: str) -> None:
        """Prepare to serve at `host:port`. Raises InvalidInput for `setting` if the address is invalid."""
        host, _, port = address.rpartition(":")
        if not host or not port.isdecimal() or int(port) > 65535:
            raise InvalidInput(setting, f"`{address}` is not an address", "write one such as 0.0.0.0:9090")
        self._address = (host.strip("[]"), int(port))
        self._setting = setting
        # Find a free port for the SDK's own server.
        with socket.create_server((_LOOPBACK, 0)) as free:
            self._sdk_port: int = free.getsockname()[1]
        metrics = PrometheusConfig(
            bind_address=f"{_LOOPBACK}:{self._sdk_port}",
            durations_as_seconds=True,
            histogram_bucket_overrides={names.METRIC_PASSES_DELAY: _PASS_DELAY_BUCKETS},
        )
        self.runtime = Runtime(telemetry=TelemetryConfig(metrics=metrics))

    async def start(self, service: HasService) -> None:
        """Serve on the client's event loop. Raises InvalidInput if it cannot listen."""
        self._clusters = ClusterCache(partial(list_clusters, service))
        application = web.Application()
        application.router.add_get("/metrics", self._serve_page)
        # A line for each scrape would flood the worker's log.
        runner = web.AppRunner(application, access_log=None)
        await runner.setup()
        try:
            await web.TCPSite(runner, *self._address).start()
        except OSError as error:
            problem = f"cannot listen on port {self._address[1]} of {self._address[0]}: {error.strerror}"
            raise InvalidInput(self._setting, problem, "choose a free port of this machine") from error
        OBSERVATIONS.enabled = True

    async def _serve_page(self, _: web.Request) -> web.Response:
        try:
            async with request(
                "GET", f"http://{_LOOPBACK}:{self._sdk_port}/metrics", timeout=_TIMEOUT
            ) as sdk:
                from_sdk = await sdk.text()
        except (ClientError, TimeoutError) as error:
            raise web.HTTPServiceUnavailable(text=repr(error)) from error
        clusters = await self._clusters.read()
        page = await asyncio.to_thread(
            render_page, from_sdk, clusters, self._clusters.listed_at, OBSERVATIONS
        )
        return web.Response(body=page.encode(), headers={"Content-Type": CONTENT_TYPE_PLAIN_0_0_4})
