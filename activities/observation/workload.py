"""Reading Nodes, wdrip's own objects and the workload from a cluster's API server."""

import re
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import partial

from activities.observation.api_reads import ApiReads
from activities.observation.cache import NodeCache, WorkloadCache
from activities.observation.join_check import describe_problems, find_join_problems
from activities.observation.node_loads import read_loads
from activities.observation.own_objects import find_terminating_pools, read_crds, select_objects_to_store
from activities.observation.tainted_nodes import with_tainted_nodes
from wdrip import names
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.kubernetes.objects.custom_resources import master_set_state, node_pool_state
from wdrip.clients.kubernetes.objects.fields import get_map
from wdrip.clients.kubernetes.objects.nodes import (
    KUBELET_STARTED,
    OUT_OF_MEMORY,
    attachable_volumes,
    is_crashing,
    lease_renewal,
    node_state,
    oom_victims_by_node,
    starts_by_node,
)
from wdrip.clients.kubernetes.objects.pods import budget_state, ready_api_server_node
from wdrip.clients.kubernetes.objects.volumes import volume_states, with_volumes
from wdrip.clients.kubernetes.transport import Json
from wdrip.models.api.stored_objects import StoredObject, StoredObjects
from wdrip.models.config.optional_addon import ADDONS, NETWORK_POLICY
from wdrip.models.observation.cluster import (
    LEADER_LEASES,
    ApiRead,
    CrdState,
    MachineState,
    MasterSetState,
    NodePoolState,
    NodeState,
)
from wdrip.models.observation.pools import NodeLoad
from wdrip.models.observation.workload import BudgetState, NodeCapacity, PodState, VolumeState
from wdrip.planning.pools.disk_zones import is_waiting

_POLICY_ADDON = f"{NETWORK_POLICY.kind} {NETWORK_POLICY.name}"

_FAILING = re.compile("BackOff|Err|OOMKilled")
"""Matches the status of a pod that crashes or cannot start, but not of one that is starting or stopping."""


@dataclass(frozen=True)
class ApiView:
    """What was read from the API server. For most fields, see `ClusterObservation` and `Observed`.

    A field whose read is named in `unreadable` is None or empty here, and means unknown.
    """

    nodes: tuple[NodeState, ...] | None
    master_set: MasterSetState | None
    node_pools: tuple[NodePoolState, ...] | None
    crds: tuple[CrdState, ...] | None
    ready_api_servers: frozenset[str]
    """The names of the Nodes whose API server is Ready."""
    addons: tuple[str, ...] | None
    objects: StoredObjects | None = None
    """None while a CRD is missing or terminating: no user asked to delete the objects that go with it."""
    terminating_pools: tuple[StoredObject, ...] = ()
    loads: Mapping[str, NodeLoad] = field(default_factory=dict)
    """Empty if a pool is autoscaled, because `pods` then has all pods."""
    node_capacities: tuple[NodeCapacity, ...] = ()
    pods: tuple[PodState, ...] = ()
    budgets: tuple[BudgetState, ...] = ()
    """Like `node_capacities` and `pods`, empty unless a pool is autoscaled."""
    volumes: tuple[VolumeState, ...] = ()
    """Empty unless one of `pods` has claims."""
    attachable: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    """The volume attach limits by Node name; empty unless a pod has claims."""
    leaders: Mapping[str, datetime | None] | None = None
    api_servers: tuple[str, ...] | None = None
    join_problem: str = ""
    unenforced_policies: tuple[str, ...] = ()
    failing_firewall: str = ""
    unreadable: Mapping[str, str] = field(default_factory=dict)

    def capacities(self, pools: Mapping[str, str]) -> tuple[NodeCapacity, ...]:
        """Return the Nodes as the scheduler sees them. pools: the pool of each Node, by Node name."""
        return tuple(
            node.model_copy(
                update={
                    "pool": pools.get(node.name, ""),
                    "allocatable": {**node.allocatable, **self.attachable.get(node.name, {})},
                }
            )
            for node in self.node_capacities
        )


def read_api(
    api: ClusterApi,
    cluster_uid: str,
    machines: Sequence[MachineState] | None = None,
    failed_removals: Collection[str] = (),
    *,
    check_joins: bool = False,
    cache: WorkloadCache | None = None,
    enforces_policies: bool = False,
) -> ApiView:
    """Read the Nodes, wdrip's own objects and the workload for a reconcile pass.

    A failed read is recorded in the view's `unreadable`. Only a failing API server raises an error.

    machines: None to read only Nodes and wdrip's own objects.
    failed_removals: the instance ids of the machines whose removal has failed.
    check_joins: check the join configuration even if no machine is about to join or to be replaced.
    enforces_policies: `addons.networkPolicy` is on.
    """
    cache = cache or WorkloadCache(cluster_uid)
    with ApiReads(api) as reads:
        masters = reads.get(ApiRead.MASTER_SET, lambda: _read_master_set(api))
        raw_master_set, master_set = masters or (None, None)
        pools = reads.get(ApiRead.NODE_POOLS, lambda: _read_node_pools(api))
        raw_pools, node_pools = pools or (None, None)
        # Read the CRDs after their objects, to recognize objects that were deleted together with their CRD.
        crds = reads.get(ApiRead.CRDS, lambda: read_crds(api))

        autoscaled = machines is not None and any(pool.spec.autoscaling for pool in node_pools or ())
        kubelet_starts, oom_killed = reads.get(ApiRead.EVENTS, lambda: _read_kubelet_events(api)) or ({}, {})
        cached_pods = reads.get(ApiRead.PODS, lambda: cache.cached_pods(api)) if autoscaled else None
        full = _needs_full_nodes(cached_pods, kubelet_starts, autoscaled=autoscaled)
        read_nodes = partial(_read_nodes, api, cache.nodes if autoscaled else None, full=full)
        capacities, nodes = reads.get(ApiRead.NODES, read_nodes) or ((), None)
        view = ApiView(
            nodes=nodes,
            master_set=master_set,
            node_pools=node_pools,
            crds=crds,
            node_capacities=capacities,
            ready_api_servers=reads.get(ApiRead.API_SERVERS, lambda: _read_api_servers(api)) or frozenset(),
            addons=reads.get(ApiRead.ADDONS, lambda: _read_addons(api)),
        )
        if crds is not None and raw_pools is not None:
            stored = select_objects_to_store(cluster_uid, crds, raw_master_set, raw_pools)
            view = replace(view, objects=stored, terminating_pools=find_terminating_pools(crds, raw_pools))

        # The autoscaler needs all pods. Without it, the pod counts of shrinking pools are enough.
        if autoscaled:
            pods = cached_pods or reads.get(ApiRead.PODS, lambda: cache.list_pods(api))
            view = _with_pods(api, reads, view, pods or ())
        elif machines is not None:
            cache.discard()
            read = partial(read_loads, api, node_pools or (), machines, nodes or (), failed_removals)
            view = replace(view, loads=reads.get(ApiRead.PODS, read) or {})
        if machines is not None:
            view = _with_control_plane(api, reads, view, machines, check_joins=check_joins)
            if api.manages_pod_network:
                read_policies = partial(_with_unenforced_policies, api, view, is_on=enforces_policies)
                view = reads.get(ApiRead.POLICIES, read_policies) or view
        # Last, because the age of a lease matters, and any earlier read may hang.
        leases = reads.get(ApiRead.LEASES, lambda: _read_node_leases(api)) or {}
    if nodes is not None:
        nodes = tuple(_with_kubelet_state(node, leases, kubelet_starts, oom_killed) for node in nodes)
    return replace(view, nodes=nodes, unreadable=reads.failures)


def _with_unenforced_policies(api: ClusterApi, view: ApiView, *, is_on: bool) -> ApiView:
    """Add the NetworkPolicies if the firewall is off, was deleted, or fails on a Node."""
    if not is_on or (view.addons is not None and _POLICY_ADDON not in view.addons):
        return replace(view, unenforced_policies=tuple(api.list_network_policies()))
    # The pods are as many as the Nodes, so they are listed only if one of them is not Ready.
    daemon_set = api.system_object("daemonsets", NETWORK_POLICY.name) or {}
    is_incomplete = get_map(daemon_set, "status").get("numberUnavailable")
    if is_incomplete and (policies := api.list_network_policies()):
        for pod, status in sorted(api.list_addon_statuses(NETWORK_POLICY.name).items()):
            if _FAILING.search(status):
                return replace(view, unenforced_policies=tuple(policies), failing_firewall=pod)
    return view


def _needs_full_nodes(
    cached_pods: Sequence[PodState] | None,
    kubelet_starts: Mapping[str, Sequence[datetime]],
    *,
    autoscaled: bool,
) -> bool:
    """True if summaries of the Nodes are not enough: a pool may scale up, or a kubelet may be crashing."""
    # A scale-up for pending pods depends on the Nodes' current resources and taints.
    may_scale_up = autoscaled and (cached_pods is None or any(pod.unschedulable_since for pod in cached_pods))
    # The leases are not read yet, so assume that each kubelet's last start has just happened.
    may_be_crashing = any(is_crashing(times, max(times)) for times in kubelet_starts.values())
    return may_scale_up or may_be_crashing


def _read_master_set(api: ClusterApi) -> tuple[Json, MasterSetState] | None:
    raw = api.master_set()
    return None if raw is None else (raw, master_set_state(raw))


def _read_node_pools(api: ClusterApi) -> tuple[list[Json], tuple[NodePoolState, ...]] | None:
    """Return the NodePools' manifests and states; None if the CRD is not served."""
    raw = api.served_node_pools()
    return None if raw is None else (raw, tuple(map(node_pool_state, raw)))


def _read_kubelet_events(api: ClusterApi) -> tuple[dict[str, list[datetime]], dict[str, tuple[str, ...]]]:
    """Return the kubelets' start times and the OOM-killed processes, both by Node name."""
    starts = starts_by_node(api.list_kubelet_events(KUBELET_STARTED))
    return starts, oom_victims_by_node(api.list_kubelet_events(OUT_OF_MEMORY))


def _read_nodes(
    api: ClusterApi, cache: NodeCache | None, *, full: bool
) -> tuple[tuple[NodeCapacity, ...], tuple[NodeState, ...]]:
    """Return the capacities of the Nodes, which are empty without `cache`, and their states."""
    if cache is not None:
        raw, capacities = cache.read(api, full=full)
    else:
        raw = api.list_nodes() if full else api.list_node_summaries()
        capacities = ()
    raw = with_tainted_nodes(api, raw)
    return capacities, tuple(node_state(node, manages_pod_network=api.manages_pod_network) for node in raw)


def _read_node_leases(api: ClusterApi) -> dict[str, datetime | None]:
    return {lease["metadata"]["name"]: lease_renewal(lease) for lease in api.list_node_leases()}


def _with_kubelet_state(
    node: NodeState,
    leases: Mapping[str, datetime | None],
    starts: Mapping[str, Sequence[datetime]],
    oom_killed: Mapping[str, tuple[str, ...]],
) -> NodeState:
    """Add what the kubelet's lease and Events show."""
    renewed = leases.get(node.name)
    changes: Json = {"lease_renewed": renewed, "oom_killed": oom_killed.get(node.name, ())}
    # A rotation of credentials restarts a kubelet several times within minutes.
    rotated = node.credentials_updated
    if is_crashing([start for start in starts.get(node.name, ()) if not rotated or start > rotated], renewed):
        changes |= {"crashing": True, "not_ready": "its kubelet keeps restarting"}
    return node.model_copy(update=changes)


def _read_api_servers(api: ClusterApi) -> frozenset[str]:
    """Return the names of the Nodes whose kube-apiserver pod is Ready."""
    return frozenset(filter(None, map(ready_api_server_node, api.list_api_server_pods())))


def _with_pods(api: ClusterApi, reads: ApiReads, view: ApiView, pods: tuple[PodState, ...]) -> ApiView:
    """Return the view with the pods, attach limits and PodDisruptionBudgets that the autoscaler needs."""
    volumes = reads.get(ApiRead.VOLUMES, lambda: _read_volumes(api, pods))
    budgets = reads.get(ApiRead.BUDGETS, lambda: tuple(map(budget_state, api.list_budgets())))
    usable, attachable, states = volumes or (tuple(map(_without_volumes, pods)), {}, ())
    return replace(view, pods=usable, attachable=attachable, volumes=states, budgets=budgets or ())


def _without_volumes(pod: PodState) -> PodState:
    """Keep the autoscaler from launching a machine for a pending pod whose volumes may be in any zone."""
    if pod.unplaceable or not is_waiting(pod):
        return pod
    return pod.model_copy(update={"unplaceable": "its volumes cannot be read"})


def _with_control_plane(
    api: ClusterApi, reads: ApiReads, view: ApiView, machines: Sequence[MachineState], *, check_joins: bool
) -> ApiView:
    """Add the leader leases to the view and, where needed, join problems and API server addresses."""
    problems, addresses = None, None
    if check_joins or _may_need_joins(view, machines):
        problems = reads.get(ApiRead.JOIN, lambda: find_join_problems(api))
    if sum(machine.role == names.ROLE_MASTER for machine in machines) > 1:
        addresses = reads.get(ApiRead.ENDPOINTS, lambda: tuple(api.api_server_addresses()))
    leaders = reads.get(ApiRead.LEADERS, lambda: {name: _read_renewal(api, name) for name in LEADER_LEASES})
    return replace(
        view, join_problem=describe_problems(problems or {}), api_servers=addresses, leaders=leaders
    )


def _may_need_joins(view: ApiView, machines: Sequence[MachineState]) -> bool:
    """True if a machine may join soon. Checking the join configuration in every pass costs 3 MB a day."""
    ready = {node.name for node in view.nodes or () if node.is_ready}
    counts = Counter(machine.node_pool for machine in machines)
    desired = {pool.name: pool.desired for pool in view.node_pools or ()}
    # Masters have no pool name.
    desired[""] = view.master_set.replicas if view.master_set else 0
    unready = any(machine.node_name not in ready or machine.status != "Running" for machine in machines)
    return unready or any(counts[group] < size for group, size in desired.items())


def _read_renewal(api: ClusterApi, name: str) -> datetime | None:
    """Return when a Lease in kube-system was last renewed; None if it is missing or has no holder."""
    lease = api.system_lease(name)
    return lease_renewal(lease) if lease and lease["spec"].get("holderIdentity") else None


def _read_addons(api: ClusterApi) -> tuple[str, ...]:
    """Return the known add-ons that exist in kube-system, each as `Kind name`."""
    kinds = {"daemonsets": "DaemonSet", "deployments": "Deployment"}
    titles = {f"{kind} {name}" for plural, kind in kinds.items() for name in api.list_system_names(plural)}
    return tuple(sorted(titles & ADDONS))


def _read_volumes(
    api: ClusterApi, pods: tuple[PodState, ...]
) -> tuple[tuple[PodState, ...], dict[str, dict[str, int]], tuple[VolumeState, ...]]:
    """Return the pods with their volumes, the attach limits of each Node, and the volumes that have data."""
    if not any(pod.claims for pod in pods):
        return pods, {}, ()
    attachable = {node["metadata"]["name"]: attachable_volumes(node) for node in api.list_csi_nodes()}
    claims, volumes, classes = api.list_claims(), api.list_volumes(), api.list_storage_classes()
    return with_volumes(pods, claims, volumes, classes), attachable, volume_states(volumes, claims)
