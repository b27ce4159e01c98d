"""Reading the volumes that matter when a pool loses a machine: cloud disks and local volumes."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import cached_property

from activities.api.session import cluster_api
from activities.machine.local_data import read_workload
from activities.observation.node_data import MAX_POD_LISTS
from activities.observation.pools import node_labels
from activities.support.clients import Clients
from wdrip.clients.kubernetes.api import REACH_SECONDS, ClusterApi
from wdrip.clients.kubernetes.objects.fields import Json
from wdrip.clients.kubernetes.objects.nodes import node_capacity
from wdrip.clients.kubernetes.objects.pods import budget_state, pod_state
from wdrip.clients.kubernetes.objects.volumes import volume_states
from wdrip.errors import WdripError
from wdrip.models.base.text import truncate
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import NodePoolState, Observed
from wdrip.models.observation.pools import PoolObservation
from wdrip.models.observation.workload import BudgetState, VolumeState, Workload
from wdrip.models.reconcile.local_data import NodeData
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.pool_facts import SpotVolumes
from wdrip.models.reconcile.pool_memory import PoolMemory
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.pools import disk_zones
from wdrip.planning.pools.accepted import for_new_machines
from wdrip.planning.pools.machines import classify_machines
from wdrip.planning.pools.spare_nodes import find_spare_nodes, find_surplus_nodes
from wdrip.planning.pools.spot_volumes import list_nodes_to_read, update_spot_volumes
from wdrip.planning.workloads.scheduling import group_by_node
from wdrip.planning.workloads.volumes import VolumeLocations


def with_pool_volumes(
    clients: Clients, record: ClusterRecord, memory: Memory, observed: Observed
) -> Observed:
    """Return the observation with each pool's disk zones and spot volumes. A failed read changes neither."""
    plane = ControlPlane(observed.observation, memory, record.config, record)
    if not observed.pools:
        return observed
    pools = {}
    with ExitStack() as stack:
        reader = _Reader(
            lambda: stack.enter_context(cluster_api(clients, record)), plane, node_labels(record)
        )
        for pool in plane.observation.node_pools or ():
            before = memory.pool(pool.name)
            spot_volumes = reader.read_spot_volumes(pool.name, before.spot_volumes)
            facts = observed.pools[pool.name].model_copy(update={"spot_volumes": spot_volumes})
            pools[pool.name] = reader.with_disk_zones(pool, before, facts)
    return observed.model_copy(update={"pools": pools})


class _Reader:
    """Makes each list at most once for all pools, and only if a pool needs it."""

    def __init__(
        self, connect: Callable[[], ClusterApi], plane: ControlPlane, labels: dict[str, str]
    ) -> None:
        self._connect, self._plane, self._labels = connect, plane, labels
        self._failure = ""

    def with_disk_zones(
        self, pool: NodePoolState, before: PoolMemory, facts: PoolObservation
    ) -> PoolObservation:
        """Add the pods that wait for a machine in their volume's zone, and the Nodes that can make room."""
        plane = self._plane
        usable = for_new_machines(pool, before, plane.config)
        if usable is None or not disk_zones.list_left_zones(plane, usable):
            return facts
        machines = classify_machines(plane, pool.name)
        # The zones are remembered until the machine that was launched for them has replaced another.
        is_moving = len(machines.active) != usable.desired or len(machines.ready) < usable.desired
        zones = set(before.disk_zones if is_moving else ())
        if not zones and not self._may_have_waiting_pods:
            return facts
        if not self._failure:
            try:
                return self._read_disk_zones(usable, zones, facts, autoscaled=bool(pool.spec.autoscaling))
            except WdripError as error:
                self._failure = str(error)
        update = {"disk_zones": before.disk_zones, "spare_nodes_unknown": truncate(self._failure)}
        return facts.model_copy(update=update)

    def _read_disk_zones(
        self, pool: NodePoolState, zones: set[str], facts: PoolObservation, *, autoscaled: bool
    ) -> PoolObservation:
        plane = self._plane
        move = disk_zones.simulate_move(plane, pool, self._workload)
        waits = move.waits
        needed = zones.union(wait.zone for wait in waits)
        if not needed:
            return facts
        if autoscaled:
            move = replace(move, workload=move.workload.model_copy(update={"budgets": self._budgets}))
        spare, why_none = find_spare_nodes(plane, pool, move, needed, autoscaled=autoscaled)
        if not spare and len(classify_machines(plane, pool.name).active) >= pool.desired:
            # A user who has scaled the pool below what its volumes need has chosen that.
            lost = disk_zones.list_left_zones(plane, pool, lost_only=True)
            waits = tuple(wait for wait in waits if wait.zone in lost)
        needed_zones = tuple(sorted(zones.union(wait.zone for wait in waits)))
        update = {"disk_waits": waits, "disk_zones": needed_zones, "spare_nodes": spare}
        update["surplus_nodes"] = find_surplus_nodes(plane, pool, move, spare)
        return facts.model_copy(update=update | {"why_none_is_spare": truncate(why_none)})

    def read_spot_volumes(self, pool: str, before: SpotVolumes | None) -> SpotVolumes | None:
        """Return the local volumes that are on the pool's spot instances, or were lost with them."""
        nodes = list_nodes_to_read(self._plane, pool, before)
        has_losses = before is not None and any(volume.lost for volume in before.volumes)
        if before is None and not nodes:
            return None
        if (nodes or has_losses) and not self._failure:
            try:
                data = self._read_node_data(nodes)
                return update_spot_volumes(self._plane, before, data, self._bound_volumes)
            except WdripError as error:
                self._failure = str(error)
        return update_spot_volumes(self._plane, before, {}, None)

    def _read_node_data(self, nodes: Mapping[str, str]) -> dict[str, NodeData]:
        """Return the local volumes by instance id. nodes: the Node names by instance id."""
        if not nodes or not self._may_have_local_volumes:
            nothing, remembered = VolumeLocations((), ()), self._plane.memory.local_data
            return {id_: nothing.find_data(name, (), remembered.get(name, ())) for id_, name in nodes.items()}
        volumes = volume_states(self._volumes, self._claims)
        capacities = [node_capacity(node, "") for node in self._api.list_node_summaries()]
        locations = VolumeLocations(capacities, volumes)
        # Only a pod shows where a volume without node affinity is.
        needs_pods = any(volume.storage == "node" and not volume.terms for volume in volumes)
        selected = [""] if len(nodes) > MAX_POD_LISTS else nodes.values()
        lists = (self._api.list_pods(name, cached=True) for name in selected if needs_pods)
        pods = group_by_node([pod_state(pod) for listed in lists for pod in listed])
        data = {}
        for instance_id, name in nodes.items():
            mounted = self._plane.memory.local_data.get(name, ())
            data[instance_id] = locations.find_data(name, pods.get(name, ()), mounted)
        return data

    @cached_property
    def _api(self) -> ClusterApi:
        api = self._connect()
        # A list that hangs must not use up the time of the pass.
        api.request_seconds = 2 * REACH_SECONDS
        return api

    @cached_property
    def _may_have_waiting_pods(self) -> bool:
        """True if a pod with a claim waits for a Node, or if the pods cannot be listed."""
        try:
            pods, _ = self._api.list_unscheduled_pods()
        except WdripError as error:
            self._failure = self._failure or str(error)
            return True
        return any(map(disk_zones.is_waiting, map(pod_state, pods)))

    @cached_property
    def _workload(self) -> Workload:
        return read_workload(self._api).model_copy(update={"node_labels": self._labels})

    @cached_property
    def _budgets(self) -> tuple[BudgetState, ...]:
        return tuple(map(budget_state, self._api.list_budgets()))

    @cached_property
    def _volumes(self) -> Sequence[Json]:
        return self._api.list_volumes()

    @cached_property
    def _may_have_local_volumes(self) -> bool:
        return any(volume.storage != "network" for volume in volume_states(self._volumes, ()))

    @cached_property
    def _claims(self) -> Sequence[Json]:
        return self._api.list_claims() if self._may_have_local_volumes else []

    @cached_property
    def _bound_volumes(self) -> dict[str, VolumeState]:
        """The volumes whose claims exist, by name."""
        claimed = {claim["spec"].get("volumeName") for claim in self._claims}
        volumes = volume_states(self._volumes, self._claims)
        return {volume.name: volume for volume in volumes if volume.name in claimed}
