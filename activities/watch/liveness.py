"""Detecting control plane failures that the Nodes would show too late, so that a pass starts at once.

This polls instead of watching: a stream may be connected to the very API server that has lost etcd, and the
leader leases change every two seconds.
"""

import asyncio
import itertools
from collections.abc import Callable
from contextlib import suppress
from hashlib import sha256

from wdrip.clients.kubernetes.stream import ClusterStream, StreamError, StreamProblem, reject_malformed
from wdrip.models.observation.cluster import LEADER_LEASES

API_SERVERS = "/api/v1/namespaces/default/endpoints/kubernetes"
"""Kubernetes removes an API server from these Endpoints if it has not written to etcd for 15 s."""
LEADERS = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases"

ROUND_SECONDS = 5.0
"""The interval at which the Endpoints are read if there are several API servers."""
SLOW_ROUNDS = 12
"""Everything else is read once in so many rounds. A pass treats a lease that old as expired."""


class LivenessMonitor:
    """Notices an API server that drops out, and a leader lease that is no longer renewed."""

    def __init__(self, on_change: Callable[[], None]) -> None:
        self._on_change = on_change
        self._servers = frozenset[str]()
        self._lost = frozenset[str]()
        """Addresses of the API servers that dropped out last, until they are back."""
        self._renewed: dict[str, object] = {}
        self._stalled = set[str]()

    @property
    def digest(self) -> str:
        """Changes whenever a pass should run. Empty while all is well, so a new watch starts no pass."""
        result = sorted(self._lost | self._stalled)
        return sha256(repr(result).encode()).hexdigest()[:8] if result else ""

    async def follow(self, stream: ClusterStream) -> None:
        """Poll until cancelled. A failed read changes nothing."""
        self._renewed.clear()
        for number in itertools.count():
            await asyncio.sleep(ROUND_SECONDS)
            before, slow = self.digest, number % SLOW_ROUNDS == 0
            if slow or len(self._servers) > 1:
                await self._read_servers(stream)
            if slow:
                for name in LEADER_LEASES:
                    await self._read_leader(stream, name)
            if self.digest != before:
                self._on_change()

    async def _read_servers(self, stream: ClusterStream) -> None:
        # After a failure the second try has a new connection, which may lead to another master.
        for _ in range(2):
            try:
                result = await stream.get(API_SERVERS)
                with reject_malformed():
                    subsets = result.get("subsets") or ()
                    servers = frozenset(
                        str(address["ip"]) for subset in subsets for address in subset.get("addresses") or ()
                    )
            except StreamError as error:
                if error.problem is StreamProblem.THROTTLED:
                    return
                continue
            self._lost = (self._servers - servers) or (self._lost - servers)
            self._servers = servers
            return

    async def _read_leader(self, stream: ClusterStream, name: str) -> None:
        with suppress(StreamError):
            result = await stream.get(f"{LEADERS}/{name}")
            with reject_malformed():
                renewed = result["spec"].get("renewTime")
            if name in self._renewed and self._renewed[name] == renewed:
                self._stalled.add(name)
            elif name in self._renewed:
                self._stalled.discard(name)
            self._renewed[name] = renewed
