"""A GPU pool scales up from zero, and stops adding machines if their GPUs do not appear."""

from typing import Any

import pytest

from tests.wdrip.planning.pods_and_nodes import GIB, NOW, ago, node, pod
from wdrip.models.api.node_pool import AutoscalingBounds, AutoscalingMemory, NodePoolSpec
from wdrip.models.observation.pools import ScalingDecision
from wdrip.models.observation.workload import NodeCapacity, PodState
from wdrip.planning.pools.autoscaler.plan import decide_scaling
from wdrip.planning.pools.autoscaler.pool import ScaledPool
from wdrip.planning.pools.autoscaler.template import (
    AWAITING_FIRST_GPU,
    GPU,
    GPUS_MISSING,
    build_template,
    estimate_allocatable,
    measure_allocatable,
    with_expected_gpus,
)

SPEC = NodePoolSpec.read({"infra": {"desiredCapacity": 0}})


def machine(name: str, minutes: float, gpus: int | None = None) -> NodeCapacity:
    """A Node of the pool `gpu`, Ready for so long. gpus: None: it does not show any."""
    made = node(name, "gpu")
    since = ago(minutes=minutes)
    room = made.allocatable if gpus is None else {**made.allocatable, GPU: gpus}
    return made.model_copy(update={"allocatable": room, "created": since, "ready_since": since})


def gpu_pod(name: str, gpus: int = 1, **more: Any) -> PodState:
    requests = {"cpu": 100, "memory": GIB, GPU: gpus}
    return pod(name, uid=name, requests=requests, **{"unschedulable_since": ago(minutes=3), **more})


def decide_for(
    pods: list[PodState], nodes: list[NodeCapacity], before: dict[str, int] | None = None
) -> dict[str, ScalingDecision]:
    """Of the pool `gpu` (one GPU a machine) and of `plain`. before: what a machine of `gpu` once offered."""
    measured = measure_allocatable(nodes, 1, before or {}, NOW)
    rooms = {
        "gpu": measured or estimate_allocatable(SPEC, 4, 15, 40, 110, 1),
        "plain": estimate_allocatable(SPEC, 4, 8, 40, 110),
    }
    count = {"gpu": len(nodes), "plain": 0}
    pools = [
        ScaledPool(
            name=name,
            bounds=AutoscalingBounds(min=0, max=10),
            desired=count[name],
            machines=count[name],
            template=build_template(SPEC, {}, room, []),
            memory=AutoscalingMemory(),
            limited_to_one=AWAITING_FIRST_GPU if name == "gpu" and not measured else "",
        )
        for name, room in rooms.items()
    ]
    return decide_scaling(
        pools, with_expected_gpus(nodes, {node.name: 1 for node in nodes}, NOW), pods, [], NOW
    )


SEEN = {**node("seen").allocatable, GPU: 1}
NOT_SEEN = {**SEEN, GPU: 0}


@pytest.mark.parametrize(
    ("waiting", "nodes", "before", "machines", "why"),
    [
        (1, [], {}, 1, ""),
        (3, [], {}, 1, AWAITING_FIRST_GPU),
        (3, [], SEEN, 3, ""),
        (1, [machine("n1", 3)], {}, 1, ""),
        (3, [machine("n1", 3)], {}, 1, AWAITING_FIRST_GPU),
        (1, [machine("n1", 11)], {}, 1, GPUS_MISSING),
        (1, [machine("n1", 11, gpus=0)], {}, 1, GPUS_MISSING),
        (1, [machine("n1", 11)], SEEN, 1, GPUS_MISSING),
        (1, [], NOT_SEEN, 0, GPUS_MISSING),
        (3, [machine("n1", 3, gpus=1)], {}, 3, ""),
        (3, [machine("n1", 60, gpus=1), machine("n2", 60)], {}, 4, ""),
    ],
    ids=[
        "the first machine",
        "one machine first",
        "as many as needed where GPUs were seen before",
        "GPUs that are about to appear",
        "no second machine meanwhile",
        "GPUs that did not appear",
        "GPUs that are not healthy",
        "GPUs that appeared only on earlier machines",
        "none again after a machine without them",
        "more once they have appeared",
        "one machine of several without them",
    ],
)
def test_machines_for_pods_that_need_gpus(
    waiting: int, nodes: list[NodeCapacity], before: dict[str, int], machines: int, why: str
) -> None:
    found = decide_for([gpu_pod(f"p{number}") for number in range(waiting)], nodes, before)
    assert found["gpu"].desired == machines
    assert found["plain"].desired == 0
    assert {item.message for item in found["gpu"].unplaced} == ({why} if why else set())


def test_other_pods_go_to_machines_without_gpus() -> None:
    found = decide_for([pod("p")], [])
    assert (found["gpu"].desired, found["plain"].desired) == (0, 1)


def test_pod_that_needs_more_gpus_than_a_machine_has_is_named() -> None:
    found = decide_for([gpu_pod("p", gpus=2)], [])
    assert (found["gpu"].desired, found["plain"].desired) == (0, 0)
    assert found["gpu"].unplaced[0].message == f"requests more {GPU} than is available"
