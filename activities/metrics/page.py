"""The page that Prometheus scrapes, in its text format."""

import re
from collections.abc import Collection, Iterable, Iterator, Sequence

from activities.metrics.observations import Observations
from wdrip import names
from wdrip.models.cluster.listed import ListedCluster
from wdrip.planning.events.metrics import DESCRIPTIONS, Sample, measure_workflow

_OF_A_CLUSTER = re.compile(r'wdrip_(?P<etcd>etcd_)?\w+\{(?:.*,)?cluster="(?P<cluster>[^"]*)"')
_ESCAPES = str.maketrans({"\\": r"\\", '"': r"\"", "\n": r"\n"})


def render_page(
    from_sdk: str, clusters: Sequence[ListedCluster], listed_at: float, observations: Observations
) -> str:
    """Return the SDK's page without its obsolete series, followed by the series of these clusters."""
    samples = [Sample(names.METRIC_LISTED, listed_at, {})]
    observed = set[str]()
    for cluster in clusters:
        samples += measure_workflow(cluster)
        if latest := observations.get(cluster):
            samples += latest
            observed.add(cluster.name)
    managed = {cluster.name for cluster in clusters if cluster.managed}
    return "\n".join([*_drop_obsolete(from_sdk, managed, observed), *_format(samples), ""])


def _drop_obsolete(page: str, managed: Collection[str], observed: Collection[str]) -> Iterator[str]:
    """The SDK serves every series that it ever had, also those of deleted clusters."""
    for line in page.splitlines():
        found = _OF_A_CLUSTER.match(line)
        if not found or found["cluster"] in (observed if found["etcd"] else managed):
            yield line


def _format(samples: Iterable[Sample]) -> Iterator[str]:
    by_metric: dict[str, list[str]] = {}
    for metric, value, labels in samples:
        pairs = ",".join([f'{key}="{text.translate(_ESCAPES)}"' for key, text in labels.items()])
        series = f"{metric}{{{pairs}}}" if pairs else metric
        by_metric.setdefault(metric, []).append(f"{series} {value:.15g}")
    for metric, lines in by_metric.items():
        yield f"# HELP {metric} {DESCRIPTIONS[metric]}"
        yield f"# TYPE {metric} gauge"
        yield from lines
