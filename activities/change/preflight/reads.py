"""Reads the data for the preflight checks. A failed read affects only the checks that need it."""

from collections.abc import Callable
from concurrent.futures import Future
from contextlib import ExitStack, suppress
from functools import partial, wraps
from threading import Lock
from typing import Any, TypeVar, cast

from activities.api.session import cluster_api
from activities.change.preflight import objects
from activities.machine.lookup import machines_in_service
from activities.machine.run_command import query_machine
from activities.observation.join_check import KUBEADM_CONFIG
from activities.observation.pools import list_suitable_types
from activities.store.memory import read_held_machines, read_memory
from activities.support.clients import Clients
from activities.support.parallel import run_parallel
from wdrip import names
from wdrip.clients.ecs import EcsClient
from wdrip.clients.ecs_catalogue import InstanceType
from wdrip.clients.kubernetes.any_objects import ObjectsApi
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.kubernetes.objects.custom_resources import node_pool_state
from wdrip.clients.kubernetes.objects.fields import Json, get_list, get_map
from wdrip.clients.kubernetes.objects.nodes import node_capacity, node_state
from wdrip.clients.kubernetes.objects.pods import pod_state
from wdrip.clients.kubernetes.objects.volumes import volume_states, with_volumes
from wdrip.errors import InvalidInput, WdripError
from wdrip.models.cluster.digests import reserves_resources
from wdrip.models.observation.cluster import MachineState, NodePoolState
from wdrip.models.observation.workload import Amounts, PodState, VolumeState
from wdrip.models.reconcile.memory import Memory
from wdrip.models.sandbox.dump import ApiResource
from wdrip.nodes.launcher import render
from wdrip.planning.change.preflight.apis import ServerMetrics
from wdrip.planning.change.preflight.arguments import Argument
from wdrip.planning.change.preflight.nodes import NodeFacts, assess_change
from wdrip.planning.change.preflight.scope import Scope
from wdrip.planning.facts.topology import instance_of
from wdrip.planning.pools.autoscaler.template import GPU
from wdrip.planning.pools.node_labels import find_user_labels
from wdrip.planning.workloads.removal import RemovalCost
from wdrip.planning.workloads.reservation import Reservation
from wdrip.planning.workloads.scheduling import CPU, MEMORY

NAMESPACES = ApiResource(version="v1", kind="Namespace", plural="namespaces", namespaced=False)
API_SERVICES = ApiResource(
    group="apiregistration.k8s.io", version="v1", kind="APIService", plural="apiservices", namespaced=False
)
_CRDS = ApiResource(
    group="apiextensions.k8s.io",
    version="v1",
    kind="CustomResourceDefinition",
    plural="customresourcedefinitions",
    namespaced=False,
)

_METRICS_SECONDS = 25

_Read = TypeVar("_Read", bound=Callable[..., Any])


def _once(read: _Read) -> _Read:
    """Decorate a read so that it runs once, and the parallel checks share its result or error."""

    @wraps(read)
    def shared(self: "Reads", *arguments: str) -> Any:
        new_future = Future[Any]()
        with self.lock:
            future = self.results.setdefault((read.__name__, *arguments), new_future)
        # Only the first caller reads. The others wait for its result.
        if future is new_future:
            try:
                new_future.set_result(read(self, *arguments))
            except BaseException as error:  # noqa: BLE001 - `result` raises it in every thread that waits
                new_future.set_exception(error)
        return future.result()

    return cast("_Read", shared)


class Reads(ExitStack):
    """Reads the cloud and the cluster, and caches results and errors. On exit, it closes the API session."""

    def __init__(self, clients: Clients, scope: Scope) -> None:
        super().__init__()
        self.clients, self.scope, self.record = clients, scope, scope.record
        self.lock = Lock()
        self.results: dict[tuple[str, ...], Future[Any]] = {}

    @property
    def ecs(self) -> EcsClient:
        return self.clients.ecs(self.record.provider)

    @_once
    def api(self) -> ClusterApi:
        api = self.enter_context(cluster_api(self.clients, self.record))
        api.check_health()
        return api

    def objects_api(self) -> ObjectsApi:
        return ObjectsApi.sharing(self.api())

    def list_all(self, resource: ApiResource) -> list[Json]:
        path = f"/{'apis' if resource.group else 'api'}/{resource.api_version}/{resource.plural}"
        return list(self.objects_api().iterate(path, resource))

    @_once
    def machines(self) -> tuple[MachineState, ...]:
        return machines_in_service(self.ecs, self.record)

    def masters(self) -> list[MachineState]:
        return [machine for machine in self.machines() if machine.role == names.ROLE_MASTER]

    @_once
    def _memory(self) -> Memory:
        return read_memory(self.clients, self.record.key).memory

    @_once
    def replaced_pools(self) -> list[NodePoolState]:
        """Return the pools whose machines are replaced. In an upgrade, even an empty pool must suit it."""
        manifests = self.api().node_pools() if self.scope.replaces_workers else []
        pools = [pool for pool in map(node_pool_state, manifests) if not pool.deleting]
        if pools and not self.scope.all_pools:
            rollouts, specs = self.scope.rollouts, {pool.name: pool.spec for pool in pools}
            replaced = {
                machine.node_pool
                for machine in self.machines()
                if rollouts.replaces(machine, specs.get(machine.node_pool), self._memory())
            }
            pools = [pool for pool in pools if pool.name in replaced]
        for pool in pools:
            if pool.problems:
                problem = pool.problems[0].in_pool(pool.name)
                raise InvalidInput(problem.field, problem.message, problem.remedy)
        return pools

    @_once
    def nodes(self) -> list[NodeFacts]:
        """Return the facts about each Node, including whether the change replaces it."""
        machines = {machine.node_name: machine for machine in self.machines()}
        rollouts = self.scope.rollouts
        specs = {pool.name: pool.spec for pool in self.replaced_pools()}
        held = read_held_machines(self.clients, self.record)
        memory = self._memory()

        def convert(node: Json) -> NodeFacts:
            machine = machines.get(node["metadata"]["name"])
            role, pool = (machine.role, machine.node_pool) if machine else ("", "")
            state = node_state(node)
            is_held = instance_of(state.name) in held
            spec = specs.get(pool)
            is_replaced = machine is not None and not is_held and rollouts.replaces(machine, spec, memory)
            return NodeFacts(
                node_capacity(node, pool),
                get_map(node, "status", "nodeInfo").get("kubeletVersion", ""),
                role,
                is_replaced,
                spec,
                frozenset(find_user_labels(node)),
                state.paused,
                held=is_held,
                mounted_claims=memory.local_data.get(state.name, ()),
            )

        return [convert(node) for node in self.api().list_nodes()]

    def replaced_nodes(self) -> set[str]:
        return {node.name for node in self.nodes() if node.replaced}

    @_once
    def _all_pods(self) -> list[tuple[PodState, Json]]:
        return [(pod_state(pod), pod) for pod in self.api().list_pods()]

    def pods(self) -> list[tuple[PodState, Json]]:
        """Return the pods on the Nodes that are replaced."""
        all_pods, replaced_nodes = self._all_pods(), self.replaced_nodes()
        return [(state, pod) for state, pod in all_pods if state.node in replaced_nodes]

    @_once
    def volumes_and_pods(self) -> tuple[tuple[VolumeState, ...], tuple[PodState, ...]]:
        """Return the volumes that have data, and all pods with the constraints of their volumes."""
        volumes = self.api().list_volumes()
        claims = self.api().list_claims() if volumes else []
        pods = with_volumes([state for state, _ in self._all_pods()], claims, volumes, ())
        return volume_states(volumes, claims), pods

    @_once
    def removal_cost(self) -> RemovalCost:
        """Return the data and pods that are affected when the Nodes are replaced."""
        volumes, pods = self.volumes_and_pods()
        return assess_change(self.nodes(), pods, volumes, self._estimate_growth())

    @_once
    def new_instance_type(self, name: str) -> str:
        """Return the instance type of a pool's new machines. Raises InvalidInput if no type is suitable."""
        pool = next(pool for pool in self.replaced_pools() if pool.name == name)
        return list_suitable_types(self.ecs, self.scope.target, pool)[0].type_id

    @_once
    def instance_types(self) -> dict[str, InstanceType]:
        return {offer.type_id: offer for offer in self.ecs.instance_types()}

    def _estimate_growth(self) -> dict[str, Amounts]:
        """Return the CPU, memory and GPUs that each Node's replacement gains by its type and reservation."""
        growth: dict[str, Amounts] = {}
        replaced_nodes = self.replaced_nodes()
        for machine in self.machines():
            if machine.node_name not in replaced_nodes:
                continue
            # The `capacity` check reports unknown types. Raising here would hide findings on local volumes.
            with suppress(WdripError, KeyError):
                types, pool = self.instance_types(), machine.node_pool
                old = types[machine.instance_type]
                new = types[self.new_instance_type(pool) if pool else self.scope.target.iaas.instance]
                growth[machine.node_name] = {
                    CPU: (new.cpu - old.cpu) * 1000,
                    MEMORY: int((new.memory - old.memory) * 2**30),
                    GPU: new.gpus - old.gpus,
                }
        tags = {machine.node_name: machine.spec for machine in self.machines()}
        for node in self.nodes():
            if node.replaced:
                is_reserved = reserves_resources(self.record, tags[node.name])
                reservation = Reservation.of(self.scope.target.kubernetes, node.spec)
                gained = growth.get(node.name, {})
                growth[node.name] = reservation.adjust_growth(
                    node.node.allocatable, gained, is_reserved=is_reserved
                )
        return growth

    @_once
    def document(self, config_map: str, key: str) -> Json:
        return objects.read_document(self.api().system_object("configmaps", config_map), key)

    def cluster_configuration(self) -> Json:
        return self.document(KUBEADM_CONFIG, "ClusterConfiguration")

    def kubeadm_edits(self) -> list[Argument]:
        """Return the arguments that users have added to kubeadm-config. A change leaves them there."""
        configured = objects.configured_arguments(self.record.config, self.record.transition)
        old = {item.setting for item in configured}
        new = {item.setting for item in objects.configured_arguments(self.scope.target)}
        # The change overwrites every argument that it adds, removes or sets to another value.
        rewritten = {(component, name) for component, name, _ in old ^ new}
        live = objects.kubeadm_arguments(self.cluster_configuration())
        return [
            item for item in live if item.setting not in old and (item.component, item.name) not in rewritten
        ]

    @_once
    def webhook_configurations(self) -> list[tuple[str, Json]]:
        """Return each webhook configuration with its resource name for kubectl."""
        kinds = "mutatingwebhookconfiguration", "validatingwebhookconfiguration"
        return [
            (kind, manifest) for kind in kinds for manifest in self.api().list_admission_rules(f"{kind}s")
        ]

    @_once
    def crds(self) -> list[Json]:
        return self.list_all(_CRDS)

    @_once
    def backends(self, namespace: str, service: str) -> list[str] | None:
        """Return the Node (or else the address) of each ready endpoint; None for an ExternalName."""
        endpoints = self.objects_api().read(f"/api/v1/namespaces/{namespace}/endpoints/{service}")
        if endpoints is None:
            service_type = get_map(self.api().service(namespace, service) or {}, "spec").get("type")
            return None if service_type == "ExternalName" else []
        subsets = get_list(endpoints, "subsets")
        return [
            item.get("nodeName") or item["ip"] for subset in subsets for item in get_list(subset, "addresses")
        ]

    @_once
    def metrics(self) -> dict[str, ServerMetrics | None]:
        """Read each API server's metrics on its own master; None for a master that does not respond."""

        def read(master: MachineState) -> ServerMetrics | None:
            operation = render("read-api-metrics", {"IP": master.private_ip}, caches_success=False)
            output = query_machine(self.ecs, master.instance_id, operation, _METRICS_SECONDS).output
            return ServerMetrics.parse(output) if output else None

        masters = self.masters()
        results = run_parallel([partial(read, master) for master in masters], len(masters))
        return dict(zip((master.instance_id for master in masters), results, strict=True))
