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
from activities.tasks import Change, WatchTask
from activities.watch.rate_limit import RateLimiter
from activities.watch.stream_cache import StreamCache
from activities.watch.streams import ClusterStreams
from wdrip import names
from wdrip.errors import TemporaryError

DOWN_AFTER_SECONDS = 20.0
"""Without an answer for this long, the API server counts as down, which is a change worth a pass. A restart
or a change of the load balancer takes less."""

SETTLE_SECONDS = 0.1
"""Changes that follow each other this quickly are one."""

MAX_CHANGES = 6
"""Reported in a minute without a pause. Each costs a pass with calls to the cloud, so after more of them, as
of a Node that is Ready every other second, the next one waits."""

PAUSE_SECONDS = 10.0
"""How long."""

API_DOWN = "away"
"""The digest while it is down."""


class Watch:
    """Watches the objects that decisions depend on."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients
        self._streams = StreamCache()
        self._pace = RateLimiter()

    @activity.defn
    async def await_change(self, task: WatchTask) -> Change:
        """Return when MasterSet, NodePools or Nodes changed in a way that matters, when the API server went
        down or came back, or when the time is up.

        Asynchronous: a worker has thousands of these, and a thread for none.
        """
        record = await asyncio.to_thread(read_record, self._clients, task.cluster)
        bundle = await asyncio.to_thread(read_session_bundle, self._clients, record)
        server = names.api_server(record.endpoints.public)
        connect = partial(self._clients.stream, server, bundle)
        async with self._streams.follow(server, bundle, connect) as cluster:
            return await wait_for_change(cluster, task, self._pace)


async def wait_for_change(cluster: ClusterStreams, task: WatchTask, pace: RateLimiter) -> Change:
    """See `Watch.await_change`."""
    stops = asyncio.create_task(activity.wait_for_worker_shutdown())
    stops.add_done_callback(lambda _: cluster.wake())
    try:
        change = await _change(cluster, task)
    finally:
        stops.cancel()
    if change.changed:
        await asyncio.sleep(pace.reserve(asyncio.get_running_loop().time()))
    return change


async def _change(cluster: ClusterStreams, task: WatchTask) -> Change:
    since, until = datetime.now(UTC), deadline()
    if task.until is not None:
        until = min(until, task.until)
    seen, said = task.seen, ""
    while True:
        if activity.is_worker_shutdown():
            # Otherwise every stop of a worker would take its whole grace period.
            words = "the worker is stopping; another worker continues the watch"
            raise TemporaryError(words, retry_after=0.1)
        now = datetime.now(UTC)
        away = cluster.answered + timedelta(seconds=DOWN_AFTER_SECONDS)
        found = API_DOWN if now >= away else cluster.digest(now)
        seen = seen or found
        rested = _rested(cluster.reported, now)
        if found not in ("", seen) and now >= rested:
            cluster.reported = [*cluster.reported[1 - MAX_CHANGES :], now]
            return Change(seen=found, changed=True)
        if now >= until and (found or cluster.trouble):
            return Change(seen=seen)
        words = cluster.trouble or ("no change" if found else "the first lists are being read")
        if words != said:
            said = words
            activity.heartbeat(WaitHeartbeat(waiting_for="a change", since=since, until=until, seen=words))
        moments = (until, away, rested, cluster.fingerprint.next_pod(now))
        left = [(each - now).total_seconds() for each in moments if each is not None and each > now]
        await cluster.wait(min(left, default=DOWN_AFTER_SECONDS))
        await asyncio.sleep(SETTLE_SECONDS)


def _rested(reported: Sequence[datetime], now: datetime) -> datetime:
    """From when on another change may be reported."""
    often = len(reported) >= MAX_CHANGES and now - reported[0] < timedelta(minutes=1)
    return reported[-1] + timedelta(seconds=PAUSE_SECONDS) if often else now
