"""An autoscaled pool, and the pods that it may grow for."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from wdrip.models.api.node_pool import AutoscalingBounds, AutoscalingMemory
from wdrip.models.observation.workload import HOSTNAME, ZONE, NodeCapacity, PodState
from wdrip.planning.pools.autoscaler.startup import StuckNode
from wdrip.planning.workloads.layout import SimulatedNode
from wdrip.planning.workloads.scheduling import is_expendable

PENDING_GRACE = timedelta(seconds=10)
"""The scheduler may still place a pod that has been unschedulable for less than this."""

MAX_MACHINES_PER_DECISION = 10
"""How many machines one decision adds, or how many empty ones it removes."""


@dataclass(frozen=True)
class ScaledPool:
    """One pool as the autoscaler sees it."""

    name: str
    bounds: AutoscalingBounds
    desired: int
    machines: int
    """How many machines it has, Ready or not."""
    template: NodeCapacity
    """The Node of a new machine, with only DaemonSet pods on it (see `build_template`)."""
    memory: AutoscalingMemory
    lost: int = 0
    """How many machines are not Ready because their zone is disrupted. They may never come back."""
    upcoming: tuple[str, ...] = ()
    """The zone of each other machine that is not Ready yet."""
    zones: Mapping[str, int] = field(default_factory=lambda: {"": 0})
    """The zones in which it may launch machines, with its number of machines in each."""
    unavailable_zones: Mapping[str, str] = field(default_factory=dict)
    """Why no machine can be launched in a zone at present, by zone."""
    zonal_failure: str = ""
    """Why the last launch that was restricted to one zone failed, if it did."""
    zone_labels: tuple[str, ...] = (ZONE,)
    """The Node labels whose value is the zone."""
    unavailable: str = ""
    """Why it cannot launch any machine at present, e.g. out of stock; empty if it can."""
    limited_to_one: str = ""
    """Why it must not get a second machine yet; empty if it may."""
    unremovable: Mapping[str, str] = field(default_factory=dict)
    """Why a machine cannot be removed at present, by Node name."""
    stuck: StuckNode | None = None
    """A Node whose startup taint was never removed."""
    refused: tuple[str, ...] = ()
    """The Node names of machines whose join is refused, unless their removal has failed recently."""

    def simulate_node(self, zone: str, number: int) -> SimulatedNode:
        """Return an empty new Node in the zone. `number` makes its hostname unique."""
        labels = {**self.template.labels, HOSTNAME: f"new-{self.name}-{number}"}
        labels |= dict.fromkeys(self.zone_labels, zone) if zone else {}
        return SimulatedNode.of(self.template.model_copy(update={"labels": labels}))


def find_pending_pods(pods: Iterable[PodState], now: datetime) -> list[PodState]:
    """Return the pods that have been unschedulable for long enough to trigger a scale-up."""
    return [
        pod
        for pod in pods
        if pod.unschedulable_since is not None
        and pod.unschedulable_since + PENDING_GRACE <= now
        and not pod.deleting
        and pod.owner != "DaemonSet"
        and not is_expendable(pod)
        and not pod.nominated
        and not pod.unplaceable
    ]


def describe_pods(pods: Sequence[PodState]) -> str:
    more = f" and {len(pods) - 1} more" if len(pods) > 1 else ""
    return f"pod {pods[0].full_name}{more}"
