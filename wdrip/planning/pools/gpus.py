"""GPUs of new machines: what the autoscaler expects of an instance type until a Node shows them.

A Node has the resource only when a device plugin has registered it, some minutes after the Node became Ready.
The plugin is an add-on of the cluster's owner and may be missing. So a pool gets one machine first, and more
when that one has shown its GPUs; a pool whose machine did not show them gets none for pods that need GPUs.
"""

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime, timedelta

from wdrip.models.observation.workload import Amounts, NodeCapacity, PodState

GPU = "nvidia.com/gpu"

PATIENCE = timedelta(minutes=10)
"""How long after a Node became Ready its GPUs may appear: some plugins build the driver first."""

AWAITING_FIRST_GPU = f"the pool's first machine has not shown {GPU} yet"
"""Why a pool gets no second machine."""

MISSING = (
    f"the pool's machine did not show {GPU}: install NVIDIA's device plugin, then set desiredCapacity to 1 "
    "or change the pool's spec"
)


def measure_allocatable(
    nodes: Sequence[NodeCapacity], gpus: int, before: Mapping[str, int], now: datetime
) -> dict[str, int]:
    """What a machine of one instance type was seen to offer, see Amounts; empty while that is not certain.

    nodes: the pool's Ready Nodes of that type. gpus: of the type. before: the last answer. GPUs that did not
    appear are listed as 0.
    """
    if not nodes:
        return dict(before)
    shown = next((each for each in nodes if each.allocatable.get(GPU)), None)
    if shown is not None or not gpus:
        return dict((shown or nodes[0]).allocatable)
    if any(_may_appear(each, now) for each in nodes):
        return dict(before)
    return {**nodes[0].allocatable, GPU: 0}


def with_expected_gpus(
    nodes: Iterable[NodeCapacity], gpus: Mapping[str, int], now: datetime
) -> list[NodeCapacity]:
    """The Nodes, with the GPUs that are about to appear. gpus: of each Node's instance type, by its name."""
    found = []
    for node in nodes:
        coming = gpus.get(node.name, 0)
        if coming and node.ready and not node.allocatable.get(GPU) and _may_appear(node, now):
            # As if it had only just become Ready: that no pod is there yet says nothing.
            room = {**node.allocatable, GPU: coming}
            node = node.model_copy(update={"allocatable": room, "ready_since": now})  # noqa: PLW2901
        found.append(node)
    return found


def are_missing(pod: PodState, room: Amounts) -> bool:
    """Whether the pod needs GPUs that machines of this type should have, and did not show."""
    return bool(pod.requests.get(GPU)) and room.get(GPU) == 0


def _may_appear(node: NodeCapacity, now: datetime) -> bool:
    since = node.ready_since or node.created
    return since is not None and now < since + PATIENCE
