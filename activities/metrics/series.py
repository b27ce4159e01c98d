"""Stores the series of each cluster's latest observation, and renders them in Prometheus's text format.

They are not gauges of Temporal's SDK, which can never remove a series.
"""

import re
import threading
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from prometheus_client import Metric, generate_latest

from wdrip import names
from wdrip.models.cluster.record import Phase
from wdrip.models.cluster.reference import ListedCluster
from wdrip.planning.events.metrics import DESCRIPTIONS, Sample, measure_workflow

MAX_AGE_SECONDS = 600
"""Twice the time between the passes of an idle cluster."""

_OF_A_CLUSTER = re.compile(r'wdrip_(?P<etcd>etcd_)?\w+\{(?:.*,)?cluster="(?P<cluster>[^"]*)"')


class _Entry(NamedTuple):
    uid: str
    expires: float
    samples: Sequence[Sample]


class Observations:
    """The latest samples of each cluster. It is thread-safe: passes write it, and scrapes read it."""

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
            # Reinsert the entry to keep the oldest first. The loop stops at this new entry at the latest.
            self._entries.pop(cluster, None)
            self._entries[cluster] = _Entry(uid, now + MAX_AGE_SECONDS, samples)
            while self._entries[oldest := next(iter(self._entries))].expires <= now:
                del self._entries[oldest]

    def get(self, cluster: ListedCluster) -> Sequence[Sample]:
        """Return the cluster's latest samples.

        The result is empty if they have expired, if they belong to an earlier cluster with the same name,
        or if the cluster is unmanaged or not Running.
        """
        with self._lock:
            entry = self._entries.get(cluster.name)
        if entry is None or entry.expires <= self._clock() or cluster.uid not in ("", entry.uid):
            return ()
        return entry.samples if cluster.managed and cluster.phase == Phase.RUNNING else ()


OBSERVATIONS = Observations()


def render_page(
    from_sdk: str, clusters: Sequence[ListedCluster], listed_at: float, observations: Observations
) -> str:
    """Return the metrics page: the Temporal SDK's series that still apply, then those of these clusters."""
    samples = [Sample(names.METRIC_LISTED, listed_at, {})]
    observed = set[str]()
    for cluster in clusters:
        samples += measure_workflow(cluster)
        if latest := observations.get(cluster):
            samples += latest
            observed.add(cluster.name)
    # The SDK's lines are passed on as text: prometheus_client's parser would add `_total` to its counters.
    managed = {cluster.name for cluster in clusters if cluster.managed}
    return "\n".join(
        [*_drop_obsolete(from_sdk, managed, observed), generate_latest(_Gauges(samples)).decode()]
    )


def _drop_obsolete(page: str, managed: Collection[str], observed: Collection[str]) -> Iterator[str]:
    """Yield the page's lines, except the series of unmanaged clusters, which the Temporal SDK never removes.

    A cluster's etcd series stay only while it is in `observed`.
    """
    for line in page.splitlines():
        match = _OF_A_CLUSTER.match(line)
        current_clusters = observed if match and match["etcd"] else managed
        if not match or match["cluster"] in current_clusters:
            yield line


@dataclass
class _Gauges:
    """Presents samples to prometheus_client as a collector."""

    samples: Iterable[Sample]

    def collect(self) -> Iterable[Metric]:
        gauges = {name: Metric(name, description, "gauge") for name, description in DESCRIPTIONS.items()}
        for name, value, labels in self.samples:
            gauges[name].add_sample(name, dict(labels), value)
        return [gauge for gauge in gauges.values() if gauge.samples]
