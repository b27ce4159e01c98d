"""The duration of a backup of a large etcd, compared with `etcdctl snapshot save` and curl; its memory."""

import json
from pathlib import Path

import oss2

from benchmarks.clusters import running
from benchmarks.ratio import Ratio, read_megabytes, time_call
from tests.e2e.live_cluster import NAME, LiveCluster
from wdrip.models.config.provider import Provider

_RUNS = 3
_GIGABYTE = 1024
"""Values of 1 MiB: etcd accepts up to 1.5 MiB by default."""
_BATCH = 128
_SETTINGS = "backup:\n  intervalSeconds: 86400\n  encrypt: false\n  continuous: false\n"
"""No other backup or upload must run meanwhile, and `etcdctl snapshot save` encrypts nothing."""

_FILL = (
    "for n in {{{first}..{last}}}; do head -c 1048576 /dev/urandom | etcdctl put /bench/$n >/dev/null; done"
)
_BY_HAND = """
etcdctl snapshot save /var/tmp/by-hand --command-timeout=600s >/dev/null
curl --silent --show-error --fail --upload-file /var/tmp/by-hand '{url}'
rm /var/tmp/by-hand
"""


def measure(folder: Path) -> list[Ratio]:
    """Measure on a separate stack below the folder: the median of three."""
    with running(folder, _SETTINGS) as cluster:
        _fill(cluster)
        worker = Path(f"/proc/{json.loads((cluster.stack.state / 'worker.json').read_bytes())['pid']}")
        seconds, memory = [], []
        for _ in range(_RUNS):
            # Alternating, so that a slow phase of the host affects both.
            by_hand = time_call(cluster.with_etcdctl, _BY_HAND.format(url=_sign_url(cluster.stack.provider)))
            # Resets the peak to the current value (proc(5)).
            (worker / "clear_refs").write_text("5")
            before = read_megabytes((worker / "status").read_text(), "VmRSS")
            seconds.append((time_call(cluster.stack.wdrip, "backup", "-n", NAME), by_hand))
            memory.append((read_megabytes((worker / "status").read_text(), "VmHWM"), before))
    peak, before = max(memory, key=lambda pair: pair[0] / pair[1])
    return [
        Ratio.median("backup of 1 GiB", "etcdctl and curl", seconds, 0.97),
        Ratio("worker's peak memory during the backup", peak, "before it", before, "MB", 1.15),
    ]


def _fill(cluster: LiveCluster) -> None:
    for first in range(0, _GIGABYTE, _BATCH):
        cluster.with_etcdctl(_FILL.format(first=first, last=first + _BATCH - 1))


def _sign_url(provider: Provider) -> str:
    """Return a URL with which a machine can write one object."""
    auth = oss2.AuthV4(provider.access_key_id, provider.access_key_secret.get_secret_value())
    bucket = oss2.Bucket(
        auth, provider.oss_internal_endpoint, provider.bucket, region=provider.region, is_path_style=True
    )
    return str(bucket.sign_url("PUT", "bench/by-hand", 600, slash_safe=True))
