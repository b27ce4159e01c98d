"""What a cluster's API returns: Nodes, wdrip's own objects, and the workload."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from activities.reconcile.loads import read_loads
from wdrip.clients import cluster_objects as objects
from wdrip.clients.kubernetes import ClusterApi
from wdrip.errors import InvalidInput
from wdrip.models.kept_objects import KeptObject, KeptObjects
from wdrip.models.observation import Definition, MachineState, MasterSetState, NodePoolState, NodeState
from wdrip.models.optional_addon import ADDONS
from wdrip.models.resources import MASTER_SETS_DEFINITION, NODE_POOLS_DEFINITION
from wdrip.models.workload import BudgetState, NodeLoad, NodeRoom, PodState
from wdrip.planning.pools.drain import loads


@dataclass(frozen=True)
class ApiView:
    """One observation of the API. The long lists stay inside the activity."""

    nodes: tuple[NodeState, ...]
    master_set: MasterSetState | None
    node_pools: tuple[NodePoolState, ...] | None
    """Those whose spec this wdrip understands; None when the kind is not served."""
    definitions: tuple[Definition, ...]
    objects: KeptObjects | None
    """MasterSet and NodePools, to be kept; None while one of the definitions is not established, since
    objects deleted with their definition were not deleted by a person."""
    ending: tuple[KeptObject, ...]
    """The NodePools that are being deleted with their definition, or with an earlier one."""
    loads: Mapping[str, NodeLoad]
    """See `PoolOutlook.loads`."""
    raw_nodes: tuple[dict[str, Any], ...]
    pods: tuple[PodState, ...]
    """Empty, as are `raw_nodes` and the budgets, unless a pool is scaled automatically."""
    ready_api_servers: frozenset[str]
    """Names of the Nodes whose API server is Ready."""
    budgets: tuple[BudgetState, ...]
    addons: tuple[str, ...]
    """See `ClusterObservation.addons`."""
    attachable: Mapping[str, Mapping[str, int]]
    """Name of a Node to how many volumes it takes; empty while nothing asks for it."""

    def rooms(self, pools: Mapping[str, str]) -> tuple[NodeRoom, ...]:
        """The Nodes as the scheduler sees them; `pools`: name of a Node to its pool."""
        named = [(each["metadata"]["name"], each) for each in self.raw_nodes]
        return tuple(
            objects.node_room(each, pools.get(name, ""), self.attachable.get(name, {}))
            for name, each in named
        )


def read_api(
    api: ClusterApi,
    cluster_uid: str,
    machines: Sequence[MachineState] | None = None,
    stuck: Collection[str] = (),
) -> ApiView:
    """Read what decisions depend on. Raises what the client raises.

    machines: the cluster's, which show whether its workload matters; None: the caller does not need that.
    stuck: see `read_loads`.
    """
    leases = {each["metadata"]["name"]: objects.lease_renewal(each) for each in api.list_node_leases()}
    starts = objects.starts_by_node(api.list_kubelet_events(objects.KUBELET_STARTED))
    victims = objects.victims_by_node(api.list_kubelet_events(objects.OUT_OF_MEMORY))
    crashing = {name for name, times in starts.items() if objects.is_crashing(times, leases.get(name))}
    master_set, pools = api.master_set(), api.served_node_pools()
    # After the objects: those deleted with their definition were deleted after it was.
    definitions = read_definitions(api)
    understood = None if pools is None else _understood(pools)
    autoscaled = machines is not None and any(each.spec.autoscaling for each in understood or ())
    raw_nodes = tuple(api.list_nodes() if autoscaled or crashing else api.list_nodes_briefly())
    pods, attachable = _pods(api) if autoscaled else ((), {})

    def node_state(found: dict[str, Any]) -> NodeState:
        name = found["metadata"]["name"]
        state = objects.node_state(found, leases.get(name), network_is_ours=api.network_is_ours)
        state = state.model_copy(update={"victims": victims.get(name, ())})
        if name not in crashing:
            return state
        return state.model_copy(update={"crashing": True, "not_ready": "its kubelet keeps restarting"})

    nodes, by_node = tuple(map(node_state, raw_nodes)), loads(pods)
    if machines is not None and not autoscaled:
        by_node = read_loads(api, understood or (), machines, nodes, stuck)
    return ApiView(
        nodes=nodes,
        master_set=objects.master_set_state(master_set) if master_set else None,
        node_pools=understood,
        definitions=definitions,
        objects=_objects(cluster_uid, definitions, master_set, pools),
        ending=_ending(definitions, pools or ()),
        loads=by_node,
        raw_nodes=raw_nodes if autoscaled else (),
        pods=pods,
        ready_api_servers=frozenset(filter(None, map(objects.ready_api_server, api.list_api_server_pods()))),
        budgets=tuple(objects.budget_state(each) for each in api.list_budgets()) if autoscaled else (),
        addons=_addons(api),
        attachable=attachable,
    )


def _addons(api: ClusterApi) -> tuple[str, ...]:
    kinds = {"daemonsets": "DaemonSet", "deployments": "Deployment"}
    found = {f"{kind} {name}" for plural, kind in kinds.items() for name in api.list_system_names(plural)}
    return tuple(sorted(found & ADDONS))


def _pods(api: ClusterApi) -> tuple[tuple[PodState, ...], dict[str, dict[str, int]]]:
    """All pods with their volumes, and how many of these each Node takes."""
    pods = tuple(objects.pod_state(each) for each in api.list_pods())
    if not any(each.claims for each in pods):
        return pods, {}
    attachable = {each["metadata"]["name"]: objects.attachable_volumes(each) for each in api.list_csi_nodes()}
    volumes = api.list_claims(), api.list_volumes(), api.list_storage_classes()
    return objects.with_volumes(pods, *volumes), attachable


def read_definitions(api: ClusterApi) -> tuple[Definition, ...]:
    """The state of the definitions of MasterSet and NodePool."""
    return tuple(_definition(api, name) for name in (MASTER_SETS_DEFINITION, NODE_POOLS_DEFINITION))


def _definition(api: ClusterApi, name: str) -> Definition:
    return objects.definition_state(name, api.definition(name))


def ended_before(definitions: Sequence[Definition], pool: Mapping[str, Any]) -> bool:
    """Whether a NodePool (JSON) is still being deleted because an earlier definition ended."""
    deleted = objects.deleted_at(dict(pool))
    return any(each.name == NODE_POOLS_DEFINITION and each.is_younger_than(deleted) for each in definitions)


def _objects(
    cluster_uid: str,
    definitions: Sequence[Definition],
    master_set: dict[str, Any] | None,
    pools: Sequence[dict[str, Any]] | None,
) -> KeptObjects | None:
    if master_set is None or pools is None or not all(each.is_well for each in definitions):
        return None
    ended = [each["metadata"]["name"] for each in pools if ended_before(definitions, each)]
    unfinished = {NODE_POOLS_DEFINITION} if ended else ()
    uids = {each.name: "" if each.name in unfinished else each.uid for each in definitions}
    return KeptObjects.of(cluster_uid, datetime.now(UTC), master_set, pools, uids, ended)


def _ending(definitions: Sequence[Definition], pools: Sequence[dict[str, Any]]) -> tuple[KeptObject, ...]:
    terminating = any(each.name == NODE_POOLS_DEFINITION and each.terminating for each in definitions)
    return tuple(KeptObject.of(each) for each in pools if terminating or ended_before(definitions, each))


def _understood(found: Sequence[dict[str, Any]]) -> tuple[NodePoolState, ...]:
    pools = []
    for each in found:
        try:
            pools.append(objects.node_pool_state(each))
        except InvalidInput:
            # Written under another version of the definition. Its machines count as having no pool.
            continue
    return tuple(pools)
