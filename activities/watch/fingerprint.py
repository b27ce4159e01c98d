"""A fingerprint of the parts of a cluster's objects whose change must trigger a pass."""

from collections.abc import Collection, Iterable
from datetime import datetime
from hashlib import sha256
from typing import Any

from wdrip.clients.kubernetes.objects.pods import pod_state
from wdrip.clients.kubernetes.stream import (
    MASTER_SETS,
    NODE_POOLS,
    NODES,
    PENDING_PODS,
    Kind,
    StreamError,
    StreamProblem,
    WatchedObject,
    reject_malformed,
)
from wdrip.planning.pools.autoscaler.pool import PENDING_GRACE, find_pending_pods

MAX_OBJECTS = 50_000
"""Per kind: ten times the Nodes that Kubernetes supports."""

MAX_NAME_LENGTH = 600
"""Including the namespace; Kubernetes allows 253 characters for each."""

PODS_SECONDS = 10
"""Pods that become pending within the same interval of this length trigger only one pass."""


class Fingerprint:
    """Tracks the watched objects with a few characters for each, whatever its size."""

    def __init__(self) -> None:
        self._known: dict[Kind, dict[str, str]] = {}
        """By kind and name. A kind that was not read yet is absent."""
        self._autoscaled_pools = set[str]()

    def clear(self) -> None:
        self._known.clear()

    def replace(self, kind: Kind, items: Iterable[WatchedObject]) -> None:
        """Replace all objects of the kind. Raises StreamError if they are malformed."""
        self._known[kind] = {}
        if kind is NODE_POOLS:
            self._autoscaled_pools.clear()
        for item in items:
            self.update(kind, item)

    def update(self, kind: Kind, watched: WatchedObject) -> bool:
        """Record one object, and return True if it changed. Raises StreamError if it is malformed."""
        known = self._known[kind]
        with reject_malformed():
            value = "" if watched.item is None else _relevant_part(kind, watched.item)
            if kind is NODE_POOLS:
                self._autoscaled_pools.discard(watched.name)
                if watched.item is not None and "autoscaling" in watched.item["spec"]:
                    self._autoscaled_pools.add(watched.name)
        if value == known.get(watched.name, ""):
            return False
        if not value:  # The object was deleted, or has become irrelevant.
            del known[watched.name]
            return True
        if len(known) >= MAX_OBJECTS or len(watched.name) > MAX_NAME_LENGTH:
            raise StreamError(
                StreamProblem.UNREADABLE, "more objects, or longer names, than a cluster can have"
            )
        known[watched.name] = value
        return True

    def digest(self, now: datetime, failing: Collection[Kind | None] = ()) -> str:
        """Return a value that changes with every relevant change; empty until all kinds have been read.

        failing: the kinds that cannot be listed now. Those that were never read are left out of the digest,
            so that changes of the other kinds are still noticed.
        """
        required = {MASTER_SETS, NODE_POOLS, NODES}
        if self._autoscaled_pools:
            required.add(PENDING_PODS)
        required -= {kind for kind in failing if kind not in self._known}
        if not required or not required.issubset(self._known):
            return ""
        parts = [
            (kind.path, *item) for kind in required - {PENDING_PODS} for item in self._known[kind].items()
        ]
        # A pending pod changes the digest when its grace period ends. Only the latest such time is included,
        # rounded to PODS_SECONDS, so that many pods at once trigger only one reconcile pass.
        if newest := max((at for at in self._pod_due_times() if at <= now), default=None):
            parts.append(("pods", "", f"{newest.timestamp() // PODS_SECONDS:.0f}"))
        return sha256(repr(sorted(parts)).encode()).hexdigest()

    def next_pod_due(self, now: datetime) -> datetime | None:
        """Return when the next pod will have been pending long enough to matter, if there is one."""
        return min((at for at in self._pod_due_times() if at > now), default=None)

    def _pod_due_times(self) -> list[datetime]:
        """Return when the grace period of each pending pod ends; empty unless a pool is autoscaled."""
        pods = self._known.get(PENDING_PODS, {}) if self._autoscaled_pools else {}
        return [datetime.fromisoformat(at) for at in pods.values()]


def _relevant_part(kind: Kind, item: dict[str, Any]) -> str:
    """Return the part of the object whose change must trigger a pass; empty if the object is irrelevant."""
    if kind is NODES:
        return str(item["status"])
    if kind is PENDING_PODS:
        pod = pod_state(item)
        if pod.unschedulable_since is None:
            return ""
        # A pod matters only if it will trigger a scale-up at the end of its grace period. Return that time.
        grace_end = pod.unschedulable_since + PENDING_GRACE
        return grace_end.isoformat() if find_pending_pods([pod], grace_end) else ""
    # The generation rises with each change of the spec, and when the object is deleted.
    metadata = item["metadata"]
    return f"{metadata.get('generation', 0)}{' deleting' if 'deletionTimestamp' in metadata else ''}"
