"""The GPUs that the autoscaler expects of a new Node until the Node reports them.

A Node has the resource only after a device plugin has registered it, some minutes after it became Ready. The
user installs that plugin, so it may be missing. A GPU pool therefore gets one machine first, and more only
when that one has reported its GPUs. If it never does, no machine is added for pods that need GPUs.
"""

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime, timedelta

from wdrip.models.observation.workload import Amounts, NodeCapacity, PodState

GPU = "nvidia.com/gpu"

GPU_TIMEOUT = timedelta(minutes=10)
"""How long after a Node became Ready its GPUs may appear: some plugins build the driver first."""

AWAITING_FIRST_GPU = f"the pool's first machine has not reported {GPU} yet"
GPUS_MISSING = (
    f"the pool's machine did not report {GPU}: install NVIDIA's device plugin, then set desiredCapacity to 1 "
    "or change the pool's spec"
)


def measure_allocatable(
    nodes: Sequence[NodeCapacity], gpus: int, previous: Amounts, now: datetime
) -> dict[str, int]:
    """Return the allocatable resources of an instance type, or `previous` while they are uncertain.

    nodes: the pool's Ready Nodes of that type. gpus: how many the type has; listed as 0 if they never appear.
    """
    if not nodes:
        return dict(previous)
    with_gpus = next((node for node in nodes if node.allocatable.get(GPU)), None)
    if with_gpus is not None or not gpus:
        return dict((with_gpus or nodes[0]).allocatable)
    if any(_may_still_report(node, now) for node in nodes):
        return dict(previous)
    return {**nodes[0].allocatable, GPU: 0}


def with_expected_gpus(
    nodes: Iterable[NodeCapacity], gpus: Mapping[str, int], now: datetime
) -> list[NodeCapacity]:
    """Return the Nodes with the GPUs that are about to appear. gpus: the expected number, by Node name."""

    def adjust(node: NodeCapacity) -> NodeCapacity:
        expected = gpus.get(node.name, 0)
        if not expected or not node.ready or node.allocatable.get(GPU) or not _may_still_report(node, now):
            return node
        # Treat it as just Ready, so that being empty does not count against it.
        return node.model_copy(
            update={"allocatable": {**node.allocatable, GPU: expected}, "ready_since": now}
        )

    return [adjust(node) for node in nodes]


def lacks_gpus(pod: PodState, allocatable: Amounts) -> bool:
    """True if the pod needs GPUs that machines of this type should have, but did not report."""
    return bool(pod.requests.get(GPU)) and allocatable.get(GPU) == 0


def _may_still_report(node: NodeCapacity, now: datetime) -> bool:
    since = node.ready_since or node.created
    return since is not None and now < since + GPU_TIMEOUT
