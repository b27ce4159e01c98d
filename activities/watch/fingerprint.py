"""What matters of a cluster's objects: the parts whose change is worth a pass."""

from collections.abc import Collection, Iterable
from datetime import datetime
from hashlib import sha256
from typing import Any

from wdrip.clients.kubernetes.objects import pod_state
from wdrip.clients.kubernetes.stream import (
    MASTER_SETS,
    NODE_POOLS,
    NODES,
    UNASSIGNED_PODS,
    Kind,
    StreamError,
    StreamProblem,
    WatchedObject,
    reject_malformed,
)
from wdrip.planning.pools.autoscale import PATIENCE_WITH_PENDING, waiting_pods

MOST_OBJECTS = 50_000
"""Of one kind: ten times the Nodes that Kubernetes supports."""

LONGEST_NAME = 600
"""With namespace; Kubernetes allows 253 characters for each."""

PODS_SECONDS = 10
"""Granularity of the newest waiting pod's time: pods that arrive one after the other must not make passes
follow each other at once."""


class Fingerprint:
    """Remembers a few characters of each object, whatever its size."""

    def __init__(self) -> None:
        self._known: dict[Kind, dict[str, str]] = {}
        """By kind and name. A kind that was not read yet is absent."""
        self._scaled = set[str]()
        """NodePools that are scaled automatically."""

    @property
    def with_pods(self) -> bool:
        """Whether pods without a Node matter: only where a pool may grow for them."""
        return bool(self._scaled)

    def forget(self) -> None:
        """Nothing is known any more."""
        self._known.clear()

    def replace(self, kind: Kind, found: Iterable[WatchedObject]) -> None:
        """These are all objects of the kind. Raises StreamError when they cannot be understood."""
        self._known[kind] = {}
        if kind is NODE_POOLS:
            self._scaled.clear()
        for each in found:
            self.take(kind, each)

    def take(self, kind: Kind, seen: WatchedObject) -> bool:
        """Note one object; whether something changed that matters.

        Raises StreamError when it cannot be understood.
        """
        known = self._known[kind]
        with reject_malformed():
            now = "" if seen.item is None else _what_matters(kind, seen.item)
            if kind is NODE_POOLS:
                self._scaled.discard(seen.name)
                if seen.item is not None and "autoscaling" in seen.item["spec"]:
                    self._scaled.add(seen.name)
        if now == known.get(seen.name, ""):
            return False
        if not now:
            del known[seen.name]
            return True
        if len(known) >= MOST_OBJECTS or len(seen.name) > LONGEST_NAME:
            raise StreamError(
                StreamProblem.UNREADABLE, "more objects, or longer names, than a cluster can have"
            )
        known[seen.name] = now
        return True

    def digest(self, now: datetime, failing: Collection[Kind | None] = ()) -> str:
        """Equal as long as nothing changes that matters; empty while not everything is known.

        failing: kinds that are not waited for, so that one list that fails hides no change of the others.
        """
        needed = {MASTER_SETS, NODE_POOLS, NODES, *([UNASSIGNED_PODS] if self._scaled else [])}
        needed -= set(failing) - self._known.keys()
        if not needed or not needed <= self._known.keys():
            return ""
        seen = [
            (kind.path, name, what)
            for kind in needed - {UNASSIGNED_PODS}
            for name, what in self._known[kind].items()
        ]
        if newest := max((each for each in self._moments() if each <= now), default=None):
            seen.append(("pods", "", f"{newest.timestamp() // PODS_SECONDS:.0f}"))
        return sha256(repr(sorted(seen)).encode()).hexdigest()

    def next_pod(self, now: datetime) -> datetime | None:
        """When another pod will have waited long enough to matter; None: there is none."""
        return min((each for each in self._moments() if each > now), default=None)

    def _moments(self) -> list[datetime]:
        """From when on each waiting pod matters."""
        pods = self._known.get(UNASSIGNED_PODS, {}) if self._scaled else {}
        return [datetime.fromisoformat(each) for each in pods.values()]


def _what_matters(kind: Kind, item: dict[str, Any]) -> str:
    """Empty when nothing does."""
    if kind is NODES:
        return str(item["status"])
    if kind is UNASSIGNED_PODS:
        pod = pod_state(item)
        if pod.unschedulable_since is None:
            return ""
        since = pod.unschedulable_since + PATIENCE_WITH_PENDING
        return since.isoformat() if waiting_pods([pod], since) else ""
    # A spec's generation; a request to delete the object raises it as well.
    metadata = item["metadata"]
    return f"{metadata.get('generation', 0)}{' deleting' if 'deletionTimestamp' in metadata else ''}"
