"""What Kubernetes does with pods: the workloads' controllers, the scheduler and the kubelets."""

from collections import Counter
from collections.abc import Collection
from dataclasses import dataclass, field
from datetime import timedelta
from itertools import count

from tests.world.adversarial.neighbours.objects import ApiNode
from tests.world.adversarial.neighbours.pods import Need, Pod, Storage, Volume, Workload
from tests.world.adversarial.sources import HostileCluster
from wdrip.models.observation.workload import ZONE

TOLERATION = timedelta(seconds=300)
"""How long a pod stays on a Node that is not Ready, by default."""


@dataclass
class PodControllers(HostileCluster):
    """The part of a `SharedCluster` that runs workloads."""

    nodes: dict[str, ApiNode] = field(default_factory=dict)  # type: ignore[assignment]
    workloads: dict[str, Workload] = field(default_factory=dict)
    pods: dict[str, Pod] = field(default_factory=dict)
    volumes: dict[str, Volume] = field(default_factory=dict)
    """By the name of their pod."""
    left_behind: set[str] = field(default_factory=set)
    """The Nodes with the directory of a `hostPath` volume whose pod has moved on."""
    released: set[str] = field(default_factory=set)
    """The machines with the tag that consents to the loss of their local data."""
    has_operator: bool = True

    def __post_init__(self) -> None:
        super().__post_init__()
        self._pod_numbers = count(1)

    def pending_pods(self) -> list[Pod]:
        """Those without a Node."""
        return [pod for pod in self.pods.values() if not pod.node and not pod.deleted]

    def pods_on(self, node_name: str) -> list[Pod]:
        """Those that run there."""
        return [pod for pod in self.pods.values() if pod.node == node_name and not pod.deleted]

    def serving(self, workload: str) -> list[Pod]:
        """Return the Ready pods of the workload."""
        return [pod for pod in self.pods.values() if pod.owner.name == workload and pod.serves]

    def data_on(self, node_name: str) -> list[Volume]:
        """Return the volumes whose data is on the system disk of that Node's machine."""
        return [
            volume
            for volume in self.volumes.values()
            if volume.node == node_name and volume.storage is not Storage.ZONAL
        ]

    def spare_replicas(self, workload: Workload) -> int:
        """Return how many more pods are Ready than the workload's budget requires. It can be negative."""
        assert workload.max_unavailable is not None
        return len(self.serving(workload.name)) - (workload.replicas - workload.max_unavailable)

    def is_protected(self, pod: Pod) -> bool:
        """Whether a budget forbids the pod's eviction now. Budgets ignore Pending and terminating pods."""
        if pod.owner.max_unavailable is None or pod.deleted or pod.lacks_image or not pod.node:
            return False
        return self.spare_replicas(pod.owner) < (1 if pod.ready else 0)

    def _control_pods(self, *, can_taint: bool) -> None:
        now = self.now()
        for pod in list(self.pods.values()):
            node = self.nodes.get(pod.node)
            if node is None and (pod.node or pod.deleted):
                del self.pods[pod.name]
            elif node and not node.ready:
                pod.ready, pod.started = False, None
                if can_taint and now - (node.changed or now) >= TOLERATION:
                    pod.deleted = pod.deleted or now
        for workload in self.workloads.values():
            self._scale_workload(workload)
        # An operator gives a replica a new volume once the machine of its old one is gone.
        existing = self.nodes.keys() | {host.node_name for host in self.hosts.values()}
        for name, volume in list(self.volumes.items()):
            if self.has_operator and volume.storage is not Storage.ZONAL and volume.node not in existing:
                del self.volumes[name]

    def _scale_workload(self, workload: Workload) -> None:
        own = [pod for pod in self.pods.values() if pod.owner.name == workload.name and not pod.deleted]
        if workload.storage:
            # As with `podManagementPolicy: Parallel`. A terminating pod still occupies its name.
            wanted = [f"{workload.name}-{number}" for number in range(workload.replicas)]
        else:
            own.sort(key=lambda pod: (not pod.node, not pod.ready))
            wanted = [pod.name for pod in own[: workload.replicas]]
            wanted += [
                f"{workload.name}-{next(self._pod_numbers)}" for _ in range(workload.replicas - len(own))
            ]
        for pod in own:
            pod.owner, pod.deleted = workload, None if pod.name in wanted else self.now()
        for name in wanted:
            if name not in self.pods:
                self.pods[name] = Pod(name, workload, self.now())

    def _schedule(self) -> None:
        used = Counter[str]()
        for pod in self.pods.values():
            used[pod.node] += pod.owner.millicores
        for pod in self.pending_pods():
            fitting = [name for name, node in self.nodes.items() if self._fits(pod, node, used[name])]
            pod.node = min(fitting, key=lambda name: (bool(self.nodes[name].avoided), used[name]), default="")
            pod.unschedulable_since = None if pod.node else pod.unschedulable_since or self.now()
            used[pod.node] += pod.owner.millicores

    def _fits(self, pod: Pod, node: ApiNode, used: int) -> bool:
        volume = self.volumes.get(pod.name)
        selector = pod.owner.selector | (volume.selector if volume else {})
        return (
            node.is_open
            and selector.items() <= node.labels.items()
            and used + pod.owner.millicores <= node.cpu * 1000
            and (pod.owner.needs is not Need.DEVICE or node.original)
        )

    def _run_pods(self, kubelets: Collection[str]) -> None:
        now = self.now()
        for pod in self.pods.values():
            if pod.node not in kubelets or pod.deleted or (node := self.nodes.get(pod.node)) is None:
                continue
            if pod.owner.storage:
                self._mount(pod.name, pod.owner.storage, node)
            pod.lacks_image = pod.owner.needs is Need.CACHED_IMAGE and not node.original
            pod.started = None if pod.lacks_image or pod.fails_probe else pod.started or now
            pod.ready = bool(pod.started and (now - pod.started).total_seconds() >= pod.owner.startup_seconds)

    def _mount(self, pod: str, storage: Storage, node: ApiNode) -> None:
        if pod not in self.volumes:
            volume = self.volumes[pod] = Volume(pod, storage, self.now(), node.labels[ZONE], node.name)
            if storage is Storage.LABELLED:
                node.labels |= volume.selector
                node.user_labels |= volume.selector.keys()
        elif storage is Storage.HOST_PATH and self.volumes[pod].node != node.name:
            # On another Node, the pod starts again with an empty directory.
            self.left_behind.add(self.volumes[pod].node)
            self.volumes[pod].node = node.name
