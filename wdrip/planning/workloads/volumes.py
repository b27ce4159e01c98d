"""Which volumes exist only on one Node."""

from collections.abc import Iterable, Sequence

from wdrip.models.observation.workload import (
    NODE_NAME,
    ZONE,
    NodeCapacity,
    PodState,
    Requirement,
    Selector,
    VolumeState,
)
from wdrip.models.reconcile.local_data import LocalVolume, NodeData
from wdrip.planning.workloads.host_paths import find_directories
from wdrip.planning.workloads.scheduling import needs_eviction, selects

_SHARED_LABELS = ("/zone", "/region", "kubernetes.io/os", "kubernetes.io/arch", "/instance-type")
"""The suffixes of the Node labels that a replacement has too, which therefore tie no volume to one Node."""


def unreadable_data(error: object, remembered: Iterable[LocalVolume]) -> NodeData:
    """Return the data of a Node whose volumes could not be read: the error, and what no read could refute."""
    return NodeData(volumes=tuple(one for one in remembered if one.is_lasting), unknown=str(error))


class VolumeLocations:
    """The Nodes on which the cluster's volumes have their data."""

    def __init__(self, nodes: Sequence[NodeCapacity], volumes: Iterable[VolumeState]) -> None:
        self._nodes = {node.name: node for node in nodes}
        self._labels = {node.name: {**node.labels, NODE_NAME: node.name} for node in nodes}
        self._by_label: dict[tuple[str, str], list[str]] = {}
        for name, labels in self._labels.items():
            for label in labels.items():
                self._by_label.setdefault(label, []).append(name)
        self._zones = {node.labels.get(ZONE) for node in nodes}
        self._matches: dict[Selector, list[str]] = {}
        self._on_node: dict[str, list[VolumeState]] = {}
        self._local_by_claim: dict[str, VolumeState] = {}
        """The `local` and `hostPath` volumes by claim. They have data wherever a pod mounts them."""
        self._claims: dict[str, str] = {}
        """The claim of each volume that may have its data on a Node, by the volume's name."""
        self._zonal: set[str] = set()
        for volume in volumes:
            self._add(volume)

    @property
    def has_local_volumes(self) -> bool:
        """True if any volume has its data on a Node."""
        return bool(self._local_by_claim or self._on_node)

    def find_data(
        self, node: str, pods: Sequence[PodState] = (), remembered: Sequence[LocalVolume] = ()
    ) -> NodeData:
        """Return the Node's local volumes and other ties to its workloads. The Node need not exist.

        pods: those on the Node.
        remembered: the Node's entry in `Memory.local_data`.
        """
        users: dict[str, list[str]] = {one.claim: [] for one in remembered if one.by_mount}
        for pod in pods:
            for claim in pod.claims:
                users.setdefault(f"{pod.namespace}/{claim}", []).append(pod.full_name)
        # A local volume is on this Node if a pod has mounted it here, or if its node affinity says so.
        mounted = (self._local_by_claim[claim] for claim in users if claim in self._local_by_claim)
        located = {volume.name: volume.claim for volume in self._on_node.get(node, ())}
        if node not in self._nodes:
            # The node affinity may select a label of the deleted Node.
            names = (one.name for one in remembered if one.name in self._claims and not one.by_mount)
            located |= {name: self._claims[name] for name in names}
        claims = located | {volume.name: volume.claim for volume in mounted}
        volumes = [
            LocalVolume(
                name=name, claim=claim, pods=tuple(sorted(users.get(claim, ()))), by_mount=name not in located
            )
            for name, claim in sorted(claims.items())
        ]
        volumes += (volume for volume in remembered if volume.lost and volume.name not in claims)
        return NodeData(
            volumes=(*volumes, *find_directories(pods, remembered)),
            zonal=node in self._zonal,
            unsafe_to_evict=any(pod.safe_to_evict is False and needs_eviction(pod) for pod in pods),
        )

    def _add(self, volume: VolumeState) -> None:
        """Record which Nodes hold the volume's data, or are tied to a zone by it."""
        rules = [rule for term in volume.terms for rule in term.requirements]
        matching = {name for term in volume.terms for name in self._select(term)}
        if volume.storage == "node":
            self._local_by_claim[volume.claim] = volume
        elif volume.storage == "network" or all(map(self._is_shared, rules)):
            # The data outlives the Node, but a replacement may have to be in the same zone.
            if any(self._is_zone(rule) and len(rule.values) == 1 for rule in rules):
                self._zonal |= matching
            return
        self._claims[volume.name] = volume.claim
        for name in self._find_nodes_with_data(volume, rules, matching):
            self._on_node.setdefault(name, []).append(volume)

    def _find_nodes_with_data(
        self, volume: VolumeState, rules: Sequence[Requirement], matching: set[str]
    ) -> set[str]:
        """Return the names of the Nodes that may have the volume's data on their own disks.

        rules, matching: the requirements of the volume's node affinity, and the Nodes that it selects.
        """
        if not matching:
            # The Node may have been deleted. Most drivers put its name into the node affinity.
            selector_values = {value for rule in rules if rule.operator == "In" for value in rule.values}
            return {volume.selected_node, *selector_values}
        # Prefer the Nodes that are older than the volume: a replacement has the same labels, but no data.
        candidates = {name for name in matching if not self._is_newer(name, volume)} or matching
        if volume.storage != "node" and len(candidates) > 1:
            # Storage of an unknown type that several Nodes can use is taken to be shared.
            return set()
        return {volume.selected_node} if volume.selected_node in matching else candidates

    def _select(self, term: Selector) -> list[str]:
        """Return the Nodes that match the term. For speed, test only those of its narrowest `In` rule."""
        if term not in self._matches:
            candidates = [
                [name for value in rule.values for name in self._by_label.get((rule.key, value), ())]
                for rule in term.requirements
                if rule.operator == "In"
            ]
            fewest = min(candidates or [list(self._nodes)], key=len)
            self._matches[term] = [name for name in fewest if selects(term, self._labels[name])]
        return self._matches[term]

    def _is_newer(self, node: str, volume: VolumeState) -> bool:
        node_created = self._nodes[node].created
        return bool(node_created and volume.created and node_created > volume.created)

    def _is_zone(self, rule: Requirement) -> bool:
        return rule.key.endswith("/zone") or not self._zones.isdisjoint(rule.values)

    def _is_shared(self, rule: Requirement) -> bool:
        """True if the rule selects a label that a replacement Node would have too, such as the zone."""
        return rule.key.endswith(_SHARED_LABELS) or self._is_zone(rule)
