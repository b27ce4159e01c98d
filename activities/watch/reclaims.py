"""Waiting for ECS to announce that it reclaims a spot instance. All clusters of a region share one poll."""

import asyncio
from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import lru_cache
from logging import getLogger
from time import monotonic

from temporalio import activity

from activities.support.clients import Clients
from activities.support.waiting import deadline
from activities.tasks import ReclaimTask
from wdrip import names
from wdrip.errors import TemporaryError, WdripError
from wdrip.models.cluster.record import ClusterKey

POLL_SECONDS = 5.0

_log = getLogger(__name__)


@dataclass
class _Poll:
    """The latest poll of an account in a region."""

    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    next_at: float = float("-inf")
    notices: dict[str, dict[str, str]] = field(default_factory=dict)
    """Each machine's pool, by the cluster's uid and the instance id."""


class ReclaimWatch:
    """Polls ECS for as long as any cluster waits for a notice."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients
        self._polls = defaultdict[str, _Poll](_Poll)
        """Each provider's copy of its shared poll, so that not every cluster reads the configuration."""
        self._shared_poll = lru_cache(256)(lambda _account: _Poll())
        """Returns the same poll for the same region, endpoint and credentials."""

    @activity.defn
    async def await_reclaims(self, task: ReclaimTask) -> dict[str, str]:
        """Wait for a reclaim notice that the task does not list yet, or for the activity's deadline.

        Returns the pool of every machine that has a notice, by instance id.
        """
        while not activity.is_worker_shutdown():
            notices = await self._read(task.cluster)
            has_new_notice = bool(notices.keys() - task.machines.keys())
            if has_new_notice or datetime.now(UTC) >= deadline():
                return notices
            with suppress(TimeoutError):
                seconds = self._polls[task.cluster.provider].next_at - monotonic()
                await asyncio.wait_for(activity.wait_for_worker_shutdown(), seconds)
        raise TemporaryError("the worker is stopping; another worker continues the watch", retry_after=0.1)

    async def _read(self, cluster: ClusterKey) -> dict[str, str]:
        """Return the pool of each machine with a reclaim notice, by instance id. Polls ECS when due."""
        # Each provider caches the poll that it shares with other providers, because finding that shared poll
        # needs a read of the configuration.
        poll = self._polls[cluster.provider]
        async with poll.lock:
            if monotonic() >= poll.next_at:
                try:
                    shared = await self._read_shared(cluster.provider)
                    poll.notices, poll.next_at = shared.notices, shared.next_at
                except WdripError as error:
                    _log.warning("the notices for spot instances could not be read: %s", error)
                    poll.next_at = monotonic() + POLL_SECONDS
        return poll.notices.get(cluster.uid, {})

    async def _read_shared(self, key: str) -> _Poll:
        """Return the current poll of all providers that have this one's region and credentials."""
        provider = await asyncio.to_thread(self._clients.provider, key)
        # Other credentials of the same account may see other instances, e.g. those of one resource group.
        credentials = provider.access_key_id, provider.access_key_secret, provider.credentials
        poll = self._shared_poll((provider.region, provider.endpoints.ecs, credentials))
        async with poll.lock:
            if monotonic() >= poll.next_at:
                try:
                    poll.notices = await asyncio.to_thread(self._list_notices, key)
                finally:
                    poll.next_at = monotonic() + POLL_SECONDS
        return poll

    def _list_notices(self, provider: str) -> dict[str, dict[str, str]]:
        """Return the pool of each spot instance that ECS is reclaiming, by cluster uid and instance id."""
        notices: dict[str, dict[str, str]] = {}
        for instance in self._clients.ecs(provider).reclaimed_instances():
            uid, pool = instance.tags.get(names.TAG_CLUSTER_UID), instance.tags.get(names.TAG_NODE_POOL)
            if uid and pool:
                notices.setdefault(uid, {})[instance.instance_id] = pool
        return notices
