"""The duration of a backup of a large etcd, compared with `etcdctl snapshot save` and curl; its memory."""

import json
import re
import statistics
import time
from pathlib import Path

import oss2

from benchmarks.clusters import Row, running
from tests.e2e.kept import NAME, Kept
from wdrip.models.config.provider import Provider

_RUNS = 3
_GIGABYTE = 1024
"""Values of 1 MiB: etcd accepts up to 1.5 MiB by default."""
_AT_ONCE = 128
_SETTINGS = "backup:\n  intervalSeconds: 86400\n  encrypt: false\n"
"""No other backup must run meanwhile, and `etcdctl snapshot save` encrypts nothing."""

_FILL = (
    "for n in {{{first}..{last}}}; do head -c 1048576 /dev/urandom | etcdctl put /bench/$n >/dev/null; done"
)
_BY_HAND = """
etcdctl snapshot save /var/tmp/by-hand --command-timeout=600s >/dev/null
curl --silent --show-error --fail --upload-file /var/tmp/by-hand '{url}'
rm /var/tmp/by-hand
"""


def measure(folder: Path) -> list[Row]:
    """The figures, on a separate stack below the folder."""
    with running(folder, _SETTINGS) as cluster:
        _fill(cluster)
        ours, plain, grown = [], [], []
        for _ in range(_RUNS):
            # Alternating, so that a slow phase of the host affects both.
            plain.append(_by_hand_seconds(cluster))
            resident = _Resident(cluster)
            began = time.monotonic()
            cluster.stack.wdrip("backup", "-n", NAME)
            ours.append(time.monotonic() - began)
            grown.append(resident.growth())
    ratio = statistics.median(one / other for one, other in zip(ours, plain, strict=True))
    words = f"backup of 1 GiB ({statistics.median(ours):.1f} s) / by hand ({statistics.median(plain):.1f} s)"
    return [
        (words, ratio, 0.97, "ratio"),
        ("worker's peak over its memory before it", max(grown), 32.0, "MB"),
    ]


def _fill(cluster: Kept) -> None:
    for first in range(0, _GIGABYTE, _AT_ONCE):
        cluster.with_etcdctl(_FILL.format(first=first, last=first + _AT_ONCE - 1))


def _by_hand_seconds(cluster: Kept) -> float:
    """Through Cloud Assistant, like wdrip."""
    url = _url(cluster.stack.provider)
    began = time.monotonic()
    cluster.with_etcdctl(_BY_HAND.format(url=url))
    return time.monotonic() - began


def _url(provider: Provider) -> str:
    """A URL with which a machine can write one object."""
    auth = oss2.AuthV4(provider.access_key_id, provider.access_key_secret.get_secret_value())
    bucket = oss2.Bucket(
        auth, provider.oss_internal_endpoint, provider.bucket, region=provider.region, is_path_style=True
    )
    return str(bucket.sign_url("PUT", "bench/by-hand", 600, slash_safe=True))


class _Resident:
    """Resets the peak of the worker's resident memory."""

    def __init__(self, cluster: Kept) -> None:
        record = json.loads((cluster.stack.state / "worker.json").read_text(encoding="utf-8"))
        self._process = Path("/proc") / str(record["pid"])
        # Resets the peak to the current value (proc(5)).
        (self._process / "clear_refs").write_text("5", encoding="utf-8")
        self._before = self._megabytes("VmRSS")

    def growth(self) -> float:
        """Megabytes of the peak above the initial value."""
        return self._megabytes("VmHWM") - self._before

    def _megabytes(self, field: str) -> float:
        status = (self._process / "status").read_text(encoding="utf-8")
        found = re.search(rf"^{field}:\s+(\d+) kB$", status, re.MULTILINE)
        if found is None:
            raise RuntimeError(f"{self._process} has no {field}")
        return int(found[1]) / 1024
