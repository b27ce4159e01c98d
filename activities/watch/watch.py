"""Waiting for a change in the cluster."""

import asyncio
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from functools import partial

from temporalio import activity

from activities.store.records import read_record
from activities.store.secrets import read_session_bundle
from activities.support.clients import Clients
from activities.support.waiting import WaitHeartbeat, deadline
from activities.tasks import WatchResult, WatchTask
from activities.watch.streams import ClusterStreams, StreamCache
from wdrip import names
from wdrip.errors import TemporaryError

SPACING_SECONDS = 0.04
"""The time that a worker and a Temporal server on two cores need per change, from `benchmarks.fleet`."""

MAX_DELAY_SECONDS = 5.0
"""No change waits longer, however many there are."""

DOWN_AFTER_SECONDS = 20.0
"""Without a response for this long the API server counts as down, which triggers a pass. A restart
or a change of the load balancer takes less."""

SETTLE_SECONDS = 0.1
"""Changes that follow each other this quickly count as one."""

MAX_CHANGES = 6
PAUSE_SECONDS = 10.0
"""After MAX_CHANGES changes within a minute, e.g. of a flapping Node, each further one waits this long: every
change costs a pass with calls to the cloud."""

API_DOWN = "away"
"""The digest while the API server is down."""


class RateLimiter:
    """Spaces out the changes that all watches of a Temporal worker report.

    Each change passes through five Temporal queues before its step begins. Changes that are reported together
    wait for each other in every queue. If they are spaced out, most steps begin sooner, and none much later.
    """

    def __init__(self) -> None:
        self._next = float("-inf")

    def reserve(self, now: float) -> float:
        """Return the seconds to wait before reporting a change. now: from a monotonic clock."""
        delay = min(max(0.0, self._next - now), MAX_DELAY_SECONDS)
        self._next = now + delay + SPACING_SECONDS
        return delay


class Watch:
    """Watches the objects that decisions depend on."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients
        self._streams = StreamCache()
        self._pace = RateLimiter()

    @activity.defn
    async def await_change(self, task: WatchTask) -> WatchResult:
        """Return when MasterSet, NodePools or Nodes had a relevant change, when the API server went
        down or came back, when a pod with local data got a Node, or when the time is up.

        Asynchronous, because a Temporal worker runs thousands of these.
        """
        record = await asyncio.to_thread(read_record, self._clients, task.cluster)
        bundle = await asyncio.to_thread(read_session_bundle, self._clients, record)
        server = names.api_server(record.endpoints.address)
        connect = partial(self._clients.stream, server, bundle)
        async with self._streams.follow(server, bundle, connect) as cluster:
            return await wait_for_change(cluster, task, self._pace)


async def wait_for_change(cluster: ClusterStreams, task: WatchTask, pace: RateLimiter) -> WatchResult:
    """Wait for a change or the timeout, and rate-limit the result. See `Watch.await_change`."""
    shutdown = asyncio.create_task(activity.wait_for_worker_shutdown())
    shutdown.add_done_callback(lambda _: cluster.wake())
    try:
        change = await _detect_change(cluster, task)
    finally:
        shutdown.cancel()
    if change.changed:
        await asyncio.sleep(pace.reserve(asyncio.get_running_loop().time()))
    return change.model_copy(update={"mounts": cluster.mounts.pop(datetime.now(UTC))})


async def _detect_change(cluster: ClusterStreams, task: WatchTask) -> WatchResult:
    """Wait until the cluster's digest differs from `task.seen`, or the time is up. Changes are throttled."""
    since, until = datetime.now(UTC), deadline()
    if task.until is not None:
        until = min(until, task.until)
    baseline, last_message = task.seen, ""
    while True:
        if activity.is_worker_shutdown():
            # Otherwise every stop of a worker would take its whole grace period.
            message = "the worker is stopping; another worker continues the watch"
            raise TemporaryError(message, retry_after=0.1)
        now = datetime.now(UTC)
        down_at = cluster.last_response + timedelta(seconds=DOWN_AFTER_SECONDS)
        digest = API_DOWN if now >= down_at else cluster.digest(now)
        # The digest is empty until the first lists are read. Without `task.seen`, they are the baseline.
        baseline = baseline or digest
        allowed_at = _next_report_time(cluster.reported, now)
        mounts_due = cluster.mounts.due(now)
        has_changed = digest != baseline or (mounts_due is not None and now >= mounts_due)
        if digest and has_changed and now >= allowed_at:
            cluster.reported = [*cluster.reported, now][-MAX_CHANGES:]
            return WatchResult(seen=digest, changed=True)
        # Even if the time is up, wait for the first lists or their failure: the caller needs a baseline.
        if now >= until and (digest or cluster.problem):
            return WatchResult(seen=baseline)
        message = cluster.problem or ("no change" if digest else "the first lists are being read")
        if message != last_message:
            last_message = message
            activity.heartbeat(WaitHeartbeat(waiting_for="a change", since=since, until=until, seen=message))
        moments = (until, down_at, allowed_at, mounts_due, cluster.fingerprint.next_pod_due(now))
        seconds_left = [(at - now).total_seconds() for at in moments if at is not None and at > now]
        await cluster.wait(min(seconds_left, default=DOWN_AFTER_SECONDS))
        await asyncio.sleep(SETTLE_SECONDS)


def _next_report_time(reported: Sequence[datetime], now: datetime) -> datetime:
    """Return when another change may be reported. reported: the last MAX_CHANGES times, oldest first."""
    frequent = len(reported) >= MAX_CHANGES and now - reported[0] < timedelta(minutes=1)
    return reported[-1] + timedelta(seconds=PAUSE_SECONDS) if frequent else now
