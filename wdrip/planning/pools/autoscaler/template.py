"""The Node that a new machine of a pool would become."""

from collections.abc import Iterable, Mapping

from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.observation.workload import NODE_NAME, Amounts, NodeCapacity, NodeTaint, PodState, Selector
from wdrip.planning.pools.autoscaler.gpus import GPU
from wdrip.planning.workloads import scheduling

KERNEL_MEMORY_SHARE = 0.06
"""The share of nominal memory that kernel and firmware use: an 8 GiB machine shows about 7.6 GiB. It is
slightly too high on purpose: a pod that does not fit after all would waste a machine."""

EVICTION_RESERVE = 100 * 2**20
"""Bytes that the kubelet reserves by default (`--eviction-hard`, memory.available<100Mi)."""

USABLE_DISK_SHARE = 0.85
"""The share of the system disk left for `ephemeral-storage` after file system and eviction threshold."""


def estimate_allocatable(
    spec: NodePoolSpec, cpu: int, memory_gib: float, disk_gib: int, max_pods: int, gpu: int = 0
) -> dict[str, int]:
    """Estimate the allocatable resources of an instance type while there is no such Node to measure.

    max_pods: of the cluster's other kubelets; the pool's own `max-pods` overrides it.
    """
    own_max_pods = spec.kubelet_arguments.get("max-pods", "")
    return {
        scheduling.CPU: cpu * 1000,
        scheduling.MEMORY: int(memory_gib * 2**30 * (1 - KERNEL_MEMORY_SHARE)) - EVICTION_RESERVE,
        "ephemeral-storage": int(disk_gib * 2**30 * USABLE_DISK_SHARE),
        scheduling.PODS: int(own_max_pods) if own_max_pods.isdecimal() else max_pods,
        **({GPU: gpu} if gpu else {}),
    }


def build_template(
    spec: NodePoolSpec, labels: Mapping[str, str], allocatable: Amounts, daemons: Iterable[PodState]
) -> NodeCapacity:
    """Return a new Node as it would register. Changes that users made to other Nodes are not copied.

    labels: in addition to the spec's. daemons: the DaemonSet pods of some Node, which would run here too.
    """
    node = NodeCapacity(
        name="a new machine",
        allocatable=dict(allocatable),
        labels={**labels, **spec.labels},
        taints=tuple(
            NodeTaint(key=taint.key, value=taint.value, effect=taint.effect) for taint in spec.taints
        ),
    )
    pods = [pod for pod in map(_unpin, daemons) if not scheduling.why_not_fit(pod, node, node.allocatable)]
    return node.model_copy(update={"allocatable": scheduling.free_resources(node, pods)})


def _unpin(daemon: PodState) -> PodState:
    """Remove the node affinity requirement that pins a DaemonSet's pod to its Node."""
    terms = tuple(
        Selector(requirements=tuple(rule for rule in term.requirements if rule.key != NODE_NAME))
        for term in daemon.node_affinity
    )
    return daemon.model_copy(update={"node_affinity": terms})
