"""The autoscaler's cache of a large cluster's pods and Nodes, so that a pass need not read them all.

The cache is in one Temporal worker's memory, and only saves time: in any doubt, the pass lists everything.
Like the API server's own cache it may lag, so a step that removes a machine reads the pods itself.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from contextlib import aclosing
from datetime import datetime, timedelta
from logging import getLogger
from threading import Condition, Lock, Thread
from time import monotonic

from activities.support import clock
from wdrip.clients.kubernetes.api import MAX_SINGLE_NODE_READS, ClusterApi
from wdrip.clients.kubernetes.objects.nodes import capacity_signature, is_summary, node_capacity
from wdrip.clients.kubernetes.objects.pods import pod_state
from wdrip.clients.kubernetes.stream import (
    PODS,
    ClusterStream,
    Connect,
    StreamError,
    StreamProblem,
    WatchedObject,
    reject_malformed,
)
from wdrip.clients.kubernetes.transport import Json
from wdrip.errors import WdripError
from wdrip.models.observation.workload import NodeCapacity, PodState
from wdrip.planning.pools.autoscaler.startup import STARTUP_DEADLINE
from wdrip.planning.pools.autoscaler.template import GPU

MIN_PODS = 500
"""A shorter list is not worth a thread and a connection."""

MAX_PODS = 50_000
"""The limit for all clusters of a Temporal worker together. Further clusters are not cached."""

UNUSED_SECONDS = 3600
"""A cache ends if no pass has used it for this long. With several Temporal workers, each gets few passes."""

CATCH_UP_SECONDS = 1.0
"""How long a pass waits for the watch to deliver a change that the API server already shows."""

REOPEN_SECONDS = 0.2
"""The pause between two watches, in case a server ends each one immediately."""

WATCHES_PER_SESSION = 30
"""That is about an hour. A session's certificate expires after a day."""

MAX_NODE_AGE = timedelta(hours=1)
"""All Nodes are read this often, because their metadata does not show a changed amount of a resource."""

_log = getLogger(__name__)


class PodWatch:
    """The pods of one list, which a watch keeps up to date. Any failure ends it for good."""

    def __init__(self, pods: Iterable[PodState], version: int) -> None:
        self._pods = {pod.full_name: pod for pod in pods}
        self._version = version
        self._used = monotonic()
        self._changed = Condition()
        self._ended = False

    @property
    def size(self) -> int:
        return len(self._pods)

    def read(self, api: ClusterApi) -> tuple[PodState, ...] | None:
        """Return all cached pods; None if the watch has ended, or the cache may not be current.

        The cache is current if it is newer than a fresh list of the unscheduled pods, or agrees with that
        list. A stalled watch can therefore neither cause nor prevent a scale-up.
        """
        self._used = monotonic()
        try:
            with reject_malformed():
                items, version_text = api.list_unscheduled_pods()
                listed_unscheduled = {pod.full_name: pod for pod in map(pod_state, items)}
                listed_version = int(version_text)
        except WdripError:
            return None

        def is_current() -> bool:
            if self._version > listed_version:
                return True
            return listed_unscheduled == {name: pod for name, pod in self._pods.items() if not pod.node}

        with self._changed:
            in_time = self._changed.wait_for(lambda: self._ended or is_current(), CATCH_UP_SECONDS)
            if self._ended or not in_time:
                return None
            # Sort by name like the API server's list, so that a worker without a cache gets the same result.
            return tuple(self._pods[name] for name in sorted(self._pods))

    def end(self) -> None:
        """Discard the pods. The connection is closed at its next event, or when the server ends it."""
        with self._changed:
            self._ended = True
            self._pods.clear()
            self._changed.notify_all()

    async def follow(self, connect: Connect) -> None:
        """Apply changes until the pods are no longer needed. Raises StreamError if the watch fails."""
        while True:
            async with connect() as stream:
                for _ in range(WATCHES_PER_SESSION):
                    if self._ended or monotonic() - self._used > UNUSED_SECONDS:
                        return
                    # A server that has lost etcd still serves watches, which then have no events.
                    await stream.check_health()
                    await self._watch(stream)
                    await asyncio.sleep(REOPEN_SECONDS)

    async def _watch(self, stream: ClusterStream) -> None:
        """Apply one watch request's events. Raises StreamError if listing is cheaper or the cache is full."""
        events_left = self.size + MIN_PODS
        async with aclosing(stream.watch(PODS, str(self._version))) as events:
            async for event in events:
                events_left -= 1
                if events_left < 0:
                    raise StreamError(StreamProblem.FLOODED, "the events cost more than a list")
                with self._changed, reject_malformed():
                    if self._ended:
                        return
                    self._apply(event)
                    self._changed.notify_all()
                if _count_cached_pods() > MAX_PODS:
                    raise StreamError(StreamProblem.FLOODED, f"this worker caches over {MAX_PODS} pods")

    def _apply(self, event: WatchedObject | str) -> None:
        if isinstance(event, str):
            # A bookmark has only a resourceVersion.
            self._version = int(event)
            return
        if event.item is None:
            self._pods.pop(event.name, None)
        else:
            self._pods[event.name] = pod_state(event.item)
        self._version = int(event.version)


class NodeCache:
    """Adds resources and taints to Node summaries. A watch would get the whole Node with every heartbeat."""

    def __init__(self) -> None:
        self._known: dict[str, tuple[object, NodeCapacity]] = {}
        """The `capacity_signature` and the capacity of each steady Node, by name."""
        self._listed: datetime | None = None
        """When all Nodes were last read in full."""

    def read(self, api: ClusterApi, *, full: bool) -> tuple[Sequence[Json], tuple[NodeCapacity, ...]]:
        """Return the Nodes and their capacities, and update the cache.

        Unless `full` is set, a Node that has not changed may be returned as a summary, which has only
        metadata. Its capacity then comes from the cache.
        """
        now, known = clock.now(), self._known
        is_recent = self._listed is not None and self._listed <= now < self._listed + MAX_NODE_AGE
        nodes = _read_changed_nodes(api, known) if is_recent and not full else None
        if nodes is None:
            nodes, self._listed = api.list_nodes(), now
        # Each entry is (signature, capacity). The next read compares the signature to detect a change.
        entries = [
            known[node["metadata"]["name"]]
            if is_summary(node)
            else (capacity_signature(node), node_capacity(node, ""))
            for node in nodes
        ]
        # Cache only the Nodes whose changes can be detected, and that are not about to change.
        self._known = {
            capacity.name: (signature, capacity)
            for signature, capacity in entries
            if signature and _is_steady(capacity, now)
        }
        return nodes, tuple(capacity for _, capacity in entries)


def _read_changed_nodes(api: ClusterApi, known: dict[str, tuple[object, NodeCapacity]]) -> list[Json] | None:
    """Return only the metadata of Nodes whose signature is unchanged in `known`, and the others in full.

    None if too many have changed or one has vanished, so that the caller must list all Nodes.
    """
    nodes = {node["metadata"]["name"]: node for node in api.list_node_summaries()}
    changed = [
        name
        for name, node in nodes.items()
        if is_summary(node) and (name not in known or known[name][0] != capacity_signature(node))
    ]
    if len(changed) > MAX_SINGLE_NODE_READS:
        return None
    for name in changed:
        if (node := api.node_object(name)) is None:
            return None
        nodes[name] = node
    return list(nodes.values())


def _is_steady(node: NodeCapacity, now: datetime) -> bool:
    """True if the Node is in service, and neither its startup taints nor its GPUs are about to change."""
    started = node.ready_since is not None and node.ready_since + STARTUP_DEADLINE < now
    awaits_gpus = node.allocatable.get(GPU) == 0
    return node.ready and started and not node.unschedulable and not awaits_gpus


_caches: dict[str, tuple[PodWatch, NodeCache]] = {}
"""By the cluster's uid."""
_lock = Lock()


class WorkloadCache:
    """One pass's access to the cache of a cluster."""

    def __init__(self, cluster_uid: str, prepare_watch: Callable[[], Connect] | None = None) -> None:
        """prepare_watch: called before a watch starts. Without it, none is started."""
        self._uid, self._prepare_watch = cluster_uid, prepare_watch
        self._watch: PodWatch | None = None
        self.nodes = NodeCache()
        if found := _caches.get(cluster_uid):
            self._watch, self.nodes = found

    def cached_pods(self, api: ClusterApi) -> tuple[PodState, ...] | None:
        """Return the cached pods; None if the cache is missing or stale, so the caller must list them."""
        pods = self._watch.read(api) if self._watch else None
        if pods is None:
            self.discard()
        return pods

    def list_pods(self, api: ClusterApi) -> tuple[PodState, ...]:
        """List all pods, and start a watch that caches them if they are many and the cache has room."""
        items, version = api.list_pods_with_version()
        pods = tuple(map(pod_state, items))
        is_worthwhile = MIN_PODS <= len(pods) <= MAX_PODS - _count_cached_pods()
        if self._prepare_watch and version.isdecimal() and is_worthwhile:
            watch, connect = PodWatch(pods, int(version)), self._prepare_watch()
            with _lock:
                # A concurrent pass may have been faster.
                if self._uid not in _caches:
                    Thread(target=self._run, args=(watch, connect), name="pod-watch", daemon=True).start()
                    _caches[self._uid] = watch, self.nodes
        return pods

    def discard(self) -> None:
        """End the cache that existed when this pass began, if there was one."""
        if self._watch:
            self._remove(self._watch)

    def _run(self, watch: PodWatch, connect: Connect) -> None:
        try:
            asyncio.run(watch.follow(connect))
        except StreamError as error:
            _log.info("the pods of cluster %s will be listed again: %s", self._uid, error)
        finally:
            self._remove(watch)

    def _remove(self, watch: PodWatch) -> None:
        """End the watch and drop the cluster's cache, unless that already belongs to a newer watch."""
        watch.end()
        with _lock:
            if self._uid in _caches and _caches[self._uid][0] is watch:
                del _caches[self._uid]


def _count_cached_pods() -> int:
    with _lock:
        return sum(watch.size for watch, _ in _caches.values())
