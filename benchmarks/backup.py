"""The duration of an encrypted backup of a large etcd, compared with two shell scripts; its memory."""

import json
from pathlib import Path

import oss2

from benchmarks.clusters import running
from benchmarks.ratio import RUNS, Ratio, read_megabytes, time_call
from tests.e2e.live_cluster import NAME, LiveCluster
from wdrip.models.config.provider import Provider

_GIGABYTE = 1024
"""Values of 1 MiB: etcd accepts up to 1.5 MiB by default."""
_BATCH = 128
_SCRIPT_SECONDS = 600
_SETTINGS = "backup:\n  intervalSeconds: 86400\n  continuous: false\n"
"""No other backup or upload must run meanwhile."""

_FILL = (
    "for n in {{{first}..{last}}}; do head -c 1048576 /dev/urandom | etcdctl put /bench/$n >/dev/null; done"
)
_PLAIN = """
etcdctl snapshot save /var/tmp/by-hand --command-timeout=600s >/dev/null
curl --silent --show-error --fail --upload-file /var/tmp/by-hand '{url}'
rm /var/tmp/by-hand
"""
_SAME_WORK = """
file=/var/tmp/by-hand
cipher='openssl enc -aes-256-cbc -md sha256 -pass file:/etc/wdrip/backup.key'
etcdctl snapshot save $file --command-timeout=600s >/dev/null
etcdutl snapshot status $file >/dev/null
checksum=$(head -c $(($(stat -c %s $file) - 32)) $file | openssl dgst -sha256 -r | cut -c1-64)
[[ $checksum == $(tail -c 32 $file | od -An -v -tx1 | tr -dc 0-9a-f) ]]
$cipher -e -in $file -out $file.enc
$cipher -d -in $file.enc | cmp - $file
openssl dgst -sha256 $file $file.enc
curl --silent --show-error --fail --dump-header $file.headers --upload-file $file.enc '{url}'
grep -qi "^etag:.*$(openssl dgst -md5 -r $file.enc | cut -c1-32)" $file.headers
rm $file $file.enc $file.headers
"""
"""The checks and hashes of wdrip's backup with the same programs, one after the other."""


def measure(folder: Path) -> list[Ratio]:
    """Measure on a separate stack below the folder."""
    with running(folder, _SETTINGS) as cluster:
        _fill(cluster)
        worker = Path(f"/proc/{json.loads((cluster.stack.state / 'worker.json').read_bytes())['pid']}")
        same, plain, memory = [], [], []
        for _ in range(RUNS.get()):
            # Alternating, so that a slow phase of the host affects both.
            url = _sign_url(cluster.stack.provider)
            plain_seconds = time_call(cluster.with_etcdctl, _PLAIN.format(url=url), _SCRIPT_SECONDS)
            same_seconds = time_call(cluster.with_etcdctl, _SAME_WORK.format(url=url), _SCRIPT_SECONDS)
            # Resets the peak to the current value (proc(5)).
            (worker / "clear_refs").write_text("5")
            before = read_megabytes((worker / "status").read_text(), "VmRSS")
            seconds = time_call(cluster.stack.wdrip, "backup", "-n", NAME)
            same.append((seconds, same_seconds))
            plain.append((seconds, plain_seconds))
            memory.append((read_megabytes((worker / "status").read_text(), "VmHWM"), before))
    peak, before = max(memory, key=lambda pair: pair[0] / pair[1])
    return [
        Ratio.median("encrypted backup of 1 GiB", "a script that does the same work", same, 0.9),
        Ratio.median("encrypted backup of 1 GiB", "etcdctl and curl, unchecked and unencrypted", plain, None),
        Ratio("worker's peak memory during the backup", peak, "before it", before, "MB", 1.15),
    ]


def _fill(cluster: LiveCluster) -> None:
    for first in range(0, _GIGABYTE, _BATCH):
        cluster.with_etcdctl(_FILL.format(first=first, last=first + _BATCH - 1), _SCRIPT_SECONDS)


def _sign_url(provider: Provider) -> str:
    """Return a URL with which a machine can write one object."""
    auth = oss2.AuthV4(provider.access_key_id, provider.access_key_secret.get_secret_value())
    bucket = oss2.Bucket(
        auth, provider.oss_internal_endpoint, provider.bucket, region=provider.region, is_path_style=True
    )
    return str(bucket.sign_url("PUT", "bench/by-hand", 600, slash_safe=True))
