"""What a cluster's API returns: Nodes, wdrip's own objects, and the workload."""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import Any

from activities.observation.join_check import describe_problems, find_join_problems
from activities.observation.loads import read_loads
from activities.observation.reads import ApiReads
from wdrip import names
from wdrip.clients.kubernetes import objects
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.kubernetes.transport import Json
from wdrip.errors import InvalidInput
from wdrip.models.api.resources import MASTER_SET_CRD, NODE_POOL_CRD
from wdrip.models.api.stored_objects import StoredObject, StoredObjects
from wdrip.models.config.optional_addon import ADDONS
from wdrip.models.observation.cluster import (
    LEADER_LEASES,
    ApiRead,
    CrdState,
    MachineState,
    MasterSetState,
    NodePoolState,
    NodeState,
)
from wdrip.models.observation.workload import BudgetState, NodeCapacity, NodeLoad, PodState
from wdrip.planning.pools.drain import loads


@dataclass(frozen=True)
class ApiView:
    """One observation of the API. The long lists stay inside the activity.

    What `unreadable` names is None or empty here, and unknown.
    """

    nodes: tuple[NodeState, ...] | None
    master_set: MasterSetState | None
    node_pools: tuple[NodePoolState, ...] | None
    """Those whose spec this wdrip understands; None when the kind is not served."""
    crds: tuple[CrdState, ...] | None
    objects: StoredObjects | None
    """MasterSet and NodePools, to be kept; None while one of the definitions is not established, since
    objects deleted with their definition were not deleted by a person."""
    terminating_pools: tuple[StoredObject, ...]
    """The NodePools that are being deleted with their definition, or with an earlier one."""
    loads: Mapping[str, NodeLoad]
    """See `PoolObservation.loads`."""
    raw_nodes: tuple[dict[str, Any], ...]
    pods: tuple[PodState, ...]
    """Empty, as are `raw_nodes` and the budgets, unless a pool is scaled automatically."""
    ready_api_servers: frozenset[str]
    """Names of the Nodes whose API server is Ready."""
    budgets: tuple[BudgetState, ...]
    addons: tuple[str, ...] | None
    """See `ClusterObservation.addons`."""
    attachable: Mapping[str, Mapping[str, int]]
    """Name of a Node to how many volumes it takes; empty while nothing asks for it."""
    leaders: Mapping[str, datetime | None] | None = None
    api_servers: tuple[str, ...] | None = None
    join_problem: str = ""
    unreadable: Mapping[str, str] = field(default_factory=dict)
    """For these four, see `ClusterObservation`."""

    def rooms(self, pools: Mapping[str, str]) -> tuple[NodeCapacity, ...]:
        """The Nodes as the scheduler sees them; `pools`: name of a Node to its pool."""
        named = [(each["metadata"]["name"], each) for each in self.raw_nodes]
        return tuple(
            objects.node_capacity(each, pools.get(name, ""), self.attachable.get(name, {}))
            for name, each in named
        )


def read_api(
    api: ClusterApi,
    cluster_uid: str,
    machines: Sequence[MachineState] | None = None,
    stuck: Collection[str] = (),
    *,
    check_joins: bool = False,
) -> ApiView:
    """Read what decisions depend on. A read that fails is recorded in the result; only when the API server
    itself fails is its error raised.

    machines: the cluster's, which show what else matters; None: the caller needs only Nodes and wdrip's own
    objects. stuck: see `read_loads`. check_joins: also if no machine is about to join or to be replaced.
    """
    with ApiReads(api) as reads:
        masters = reads.get(ApiRead.MASTER_SET, lambda: _master_set(api))
        pools = reads.get(ApiRead.NODE_POOLS, lambda: _node_pools(api))
        # After the objects: those deleted with their definition were deleted after it was.
        crds = reads.get(ApiRead.CRDS, lambda: read_crds(api))
        master_set, understood = masters[1] if masters else None, pools[1] if pools else None
        autoscaled = machines is not None and any(pool.spec.autoscaling for pool in understood or ())
        starts, victims = reads.get(ApiRead.EVENTS, lambda: _kubelet_reports(api)) or ({}, {})
        whole = autoscaled or any(objects.is_crashing(times, max(times)) for times in starts.values())
        raw_nodes, nodes = reads.get(ApiRead.NODES, lambda: _nodes(api, whole=whole)) or ((), None)
        view = ApiView(
            nodes=nodes,
            master_set=master_set,
            node_pools=understood,
            crds=crds,
            objects=None,
            terminating_pools=(),
            loads={},
            raw_nodes=raw_nodes if autoscaled else (),
            pods=(),
            ready_api_servers=reads.get(ApiRead.API_SERVERS, lambda: _ready_api_servers(api)) or frozenset(),
            budgets=(),
            addons=reads.get(ApiRead.ADDONS, lambda: _addons(api)),
            attachable={},
        )
        if crds is not None and pools is not None:
            stored = _objects(cluster_uid, crds, masters[0] if masters else None, pools[0])
            view = replace(view, objects=stored, terminating_pools=_ending(crds, pools[0]))
        if machines is not None:
            view = (
                _with_pods(api, reads, view) if autoscaled else _with_loads(api, reads, view, machines, stuck)
            )
            view = _with_control_plane(api, reads, view, machines, check_joins=check_joins)
        # Last, since leases are judged by their age, and any earlier read may hang.
        leases = reads.get(ApiRead.LEASES, lambda: _node_leases(api)) or {}
    if nodes is not None:
        nodes = tuple(_completed(node, leases, starts, victims) for node in nodes)
    return replace(view, nodes=nodes, unreadable=reads.failures)


def _master_set(api: ClusterApi) -> tuple[Json, MasterSetState] | None:
    found = api.master_set()
    return None if found is None else (found, objects.master_set_state(found))


def _node_pools(api: ClusterApi) -> tuple[list[Json], tuple[NodePoolState, ...]] | None:
    found = api.served_node_pools()
    return None if found is None else (found, _understood(found))


def _kubelet_reports(api: ClusterApi) -> tuple[dict[str, list[datetime]], dict[str, tuple[str, ...]]]:
    starts = objects.starts_by_node(api.list_kubelet_events(objects.KUBELET_STARTED))
    return starts, objects.oom_victims_by_node(api.list_kubelet_events(objects.OUT_OF_MEMORY))


def _nodes(api: ClusterApi, *, whole: bool) -> tuple[tuple[Json, ...], tuple[NodeState, ...]]:
    found = tuple(api.list_nodes() if whole else api.list_node_summaries())
    return found, tuple(
        objects.node_state(node, manages_pod_network=api.manages_pod_network) for node in found
    )


def _node_leases(api: ClusterApi) -> dict[str, datetime | None]:
    return {lease["metadata"]["name"]: objects.lease_renewal(lease) for lease in api.list_node_leases()}


def _completed(
    node: NodeState,
    leases: Mapping[str, datetime | None],
    starts: Mapping[str, Sequence[datetime]],
    victims: Mapping[str, tuple[str, ...]],
) -> NodeState:
    """The Node with what its kubelet's lease and Events show."""
    renewed = leases.get(node.name)
    changes: Json = {"lease_renewed": renewed, "oom_killed": victims.get(node.name, ())}
    if objects.is_crashing(starts.get(node.name, ()), renewed):
        changes |= {"crashing": True, "not_ready": "its kubelet keeps restarting"}
    return node.model_copy(update=changes)


def _ready_api_servers(api: ClusterApi) -> frozenset[str]:
    return frozenset(filter(None, map(objects.ready_api_server_node, api.list_api_server_pods())))


def _with_loads(
    api: ClusterApi, reads: ApiReads, view: ApiView, machines: Sequence[MachineState], stuck: Collection[str]
) -> ApiView:
    pools, nodes = view.node_pools or (), view.nodes or ()
    found = reads.get(ApiRead.PODS, lambda: read_loads(api, pools, machines, nodes, stuck))
    return replace(view, loads=found or {})


def _with_pods(api: ClusterApi, reads: ApiReads, view: ApiView) -> ApiView:
    """With all that the autoscaler needs."""
    pods = reads.get(ApiRead.PODS, lambda: tuple(map(objects.pod_state, api.list_pods()))) or ()
    placed = reads.get(ApiRead.VOLUMES, lambda: _with_volumes(api, pods))
    budgets = reads.get(ApiRead.BUDGETS, lambda: tuple(map(objects.budget_state, api.list_budgets())))
    # Without its volumes nobody knows in which zone a pending pod can run.
    known, attachable = placed or (tuple(pod for pod in pods if pod.node or not pod.claims), {})
    return replace(view, pods=known, attachable=attachable, loads=loads(pods), budgets=budgets or ())


def _with_control_plane(
    api: ClusterApi, reads: ApiReads, view: ApiView, machines: Sequence[MachineState], *, check_joins: bool
) -> ApiView:
    problems, addresses = None, None
    if check_joins or _may_need_joins(view, machines):
        problems = reads.get(ApiRead.JOIN, lambda: find_join_problems(api))
    if sum(machine.role == names.ROLE_MASTER for machine in machines) > 1:
        addresses = reads.get(ApiRead.ENDPOINTS, lambda: tuple(api.api_server_addresses()))
    leaders = reads.get(ApiRead.LEADERS, lambda: {name: _leader(api, name) for name in LEADER_LEASES})
    return replace(
        view, join_problem=describe_problems(problems or {}), api_servers=addresses, leaders=leaders
    )


def _may_need_joins(view: ApiView, machines: Sequence[MachineState]) -> bool:
    """Whether a machine may be added or replaced soon. Checking always would cost an idle cluster 3 MB a
    day."""
    ready = {node.name for node in view.nodes or () if node.is_ready}
    counts = Counter(machine.node_pool for machine in machines)
    wanted = {pool.name: pool.desired for pool in view.node_pools or ()}
    wanted[""] = view.master_set.replicas if view.master_set else 0
    unready = any(machine.node_name not in ready or machine.status != "Running" for machine in machines)
    return unready or any(counts[group] < size for group, size in wanted.items())


def _leader(api: ClusterApi, name: str) -> datetime | None:
    lease = api.system_lease(name)
    return objects.lease_renewal(lease) if lease and lease["spec"].get("holderIdentity") else None


def _addons(api: ClusterApi) -> tuple[str, ...]:
    kinds = {"daemonsets": "DaemonSet", "deployments": "Deployment"}
    found = {f"{kind} {name}" for plural, kind in kinds.items() for name in api.list_system_names(plural)}
    return tuple(sorted(found & ADDONS))


def _with_volumes(
    api: ClusterApi, pods: tuple[PodState, ...]
) -> tuple[tuple[PodState, ...], dict[str, dict[str, int]]]:
    """The pods with their volumes, and how many of these each Node takes."""
    if not any(each.claims for each in pods):
        return pods, {}
    attachable = {each["metadata"]["name"]: objects.attachable_volumes(each) for each in api.list_csi_nodes()}
    volumes = api.list_claims(), api.list_volumes(), api.list_storage_classes()
    return objects.with_volumes(pods, *volumes), attachable


def read_crds(api: ClusterApi) -> tuple[CrdState, ...]:
    """The state of the definitions of MasterSet and NodePool."""
    return tuple(_definition(api, name) for name in (MASTER_SET_CRD, NODE_POOL_CRD))


def _definition(api: ClusterApi, name: str) -> CrdState:
    return objects.crd_state(name, api.crd(name))


def was_deleted_with_earlier_crd(crds: Sequence[CrdState], pool: Mapping[str, Any]) -> bool:
    """Whether a NodePool (JSON) is still being deleted because an earlier definition ended."""
    deleted = objects.deleted_at(dict(pool))
    return any(each.name == NODE_POOL_CRD and each.was_created_after(deleted) for each in crds)


def _objects(
    cluster_uid: str,
    crds: Sequence[CrdState],
    master_set: dict[str, Any] | None,
    pools: Sequence[dict[str, Any]] | None,
) -> StoredObjects | None:
    if master_set is None or pools is None or not all(each.is_usable for each in crds):
        return None
    ended = [each["metadata"]["name"] for each in pools if was_deleted_with_earlier_crd(crds, each)]
    unfinished = {NODE_POOL_CRD} if ended else ()
    uids = {each.name: "" if each.name in unfinished else each.uid for each in crds}
    return StoredObjects.of(cluster_uid, datetime.now(UTC), master_set, pools, uids, ended)


def _ending(crds: Sequence[CrdState], pools: Sequence[dict[str, Any]]) -> tuple[StoredObject, ...]:
    terminating = any(each.name == NODE_POOL_CRD and each.terminating for each in crds)
    return tuple(
        StoredObject.of(each) for each in pools if terminating or was_deleted_with_earlier_crd(crds, each)
    )


def _understood(found: Sequence[dict[str, Any]]) -> tuple[NodePoolState, ...]:
    pools = []
    for each in found:
        try:
            pools.append(objects.node_pool_state(each))
        except InvalidInput:
            # Written under another version of the definition. Its machines count as having no pool.
            continue
    return tuple(pools)
