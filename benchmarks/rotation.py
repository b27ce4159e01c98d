"""What clients notice of a rotation of the CAs and keys, and how long it takes compared with an upgrade."""

from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path

from benchmarks.ratio import Ratio, print_ratios, repeat, time_call
from benchmarks.upgrade import MAX_SILENCE_SECONDS, count_requests, five_machines, upgrade
from tests.e2e.live_cluster import NAME, LiveCluster
from tests.e2e.rotating import list_containers, write_kubeconfig
from tests.e2e.writer import Writer


@dataclass
class _Disruption:
    """What clients have noticed in all runs so far."""

    acknowledged: int = 0
    lost: int = 0
    silence: float = 0
    requests: Counter[str] = field(default_factory=Counter)
    containers: int = 0
    restarted: int = 0

    def ratios(self) -> list[Ratio]:
        failed, sent = self.requests["failed"], self.requests.total()
        return [
            Ratio("writes lost in a rotation", self.lost, "acknowledged", self.acknowledged, "writes", 0),
            Ratio("longest silence of the API", self.silence, "allowed", MAX_SILENCE_SECONDS, "s", 1),
            Ratio("failed requests to a Service", failed, "sent", sent, "requests", 0),
            Ratio("users' containers restarted", self.restarted, "running", self.containers, "containers", 0),
        ]


def measure(folder: Path) -> list[Ratio]:
    """Rotate and then upgrade three masters and a pool of two, under a writer and a client of a Service."""
    disruption = _Disruption()
    seconds = repeat(lambda run: _time_both(folder / str(run), disruption))
    return [*disruption.ratios(), Ratio.median("a rotation up to its wait", "an upgrade", seconds, 1)]


def _time_both(folder: Path, disruption: _Disruption) -> tuple[float, float]:
    # The rotation comes first, because it is rejected in an upgrade's rollback window.
    with five_machines(folder) as cluster:
        with count_requests(cluster) as requests:
            containers = list_containers(cluster)
            seconds = _time_rotation(cluster, disruption)
            write_kubeconfig(cluster, cluster.kubeconfig)
            _time_rotation(cluster, disruption, "--complete")
            # Requests are counted from this log, so failures would be missed if it were unreadable now.
            cluster.kubectl("logs", "deployment/client", "--tail=1")
        disruption.requests += requests
        disruption.containers += len(containers)
        disruption.restarted += len(containers - list_containers(cluster))
        print_ratios(disruption.ratios())
        with count_requests(cluster), Writer(cluster.kubeconfig):
            return seconds, time_call(upgrade, cluster)


def _time_rotation(cluster: LiveCluster, disruption: _Disruption, *flags: str) -> float:
    command = ("certificates", "rotate", NAME, *flags, "--yes")
    with Writer(cluster.kubeconfig) as writer:
        seconds = time_call(lambda: cluster.stack.wdrip(*command, seconds=1800))
        # A silence counts only once a write has ended it.
        count = writer.acknowledged
        cluster.stack.until(lambda: writer.acknowledged > count, 60, "a write after the rotation")
    silence = writer.longest_silence()
    print(f"wdrip {' '.join(command)}: {seconds:.0f} s, longest silence {silence:.1f} s", flush=True)
    disruption.acknowledged += writer.acknowledged
    disruption.lost += len(writer.lost())
    disruption.silence = max(disruption.silence, silence)
    return seconds
