"""The series of this process's latest observation of each cluster.

They are not gauges of Temporal's SDK, which can never remove a series.
"""

import threading
import time
from collections.abc import Callable, Sequence
from typing import NamedTuple

from wdrip.models.cluster.listed import ListedCluster
from wdrip.models.cluster.record import Phase
from wdrip.planning.events.metrics import Sample

MAX_AGE_SECONDS = 600
"""Twice the time between the passes of an idle cluster."""


class _Entry(NamedTuple):
    uid: str
    expires: float
    samples: Sequence[Sample]


class Observations:
    """Passes write it in their threads, and scrapes read it."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self.enabled = False
        """False while nothing serves the series, so that passes need not compute them."""
        self._clock = clock
        self._lock = threading.Lock()
        self._entries: dict[str, _Entry] = {}
        """Oldest first."""

    def put(self, cluster: str, uid: str, samples: Sequence[Sample]) -> None:
        """Replace all series of the cluster, and forget the clusters whose series have expired."""
        with self._lock:
            now = self._clock()
            self._entries.pop(cluster, None)
            self._entries[cluster] = _Entry(uid, now + MAX_AGE_SECONDS, samples)
            while self._entries[oldest := next(iter(self._entries))].expires <= now:
                del self._entries[oldest]

    def get(self, cluster: ListedCluster) -> Sequence[Sample]:
        """Return the cluster's series, unless they have expired, are of an earlier cluster of that name, or
        an operation such as a recovery is making them obsolete."""
        with self._lock:
            entry = self._entries.get(cluster.name)
        if entry is None or entry.expires <= self._clock() or cluster.uid not in ("", entry.uid):
            return ()
        return entry.samples if cluster.managed and cluster.phase == Phase.RUNNING else ()


OBSERVATIONS = Observations()
