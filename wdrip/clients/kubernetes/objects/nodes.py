"""Converts Nodes, with their leases, Events and CSINodes."""

import re
from collections.abc import Iterable, Mapping
from datetime import datetime, timedelta
from itertools import pairwise
from types import MappingProxyType

from wdrip import names
from wdrip.clients.kubernetes.objects.fields import (
    Json,
    deleted_at,
    find_condition,
    get_list,
    get_map,
    parse_amount,
    parse_time,
)
from wdrip.models.observation.cluster import NodeState
from wdrip.models.observation.workload import (
    ATTACHABLE_VOLUMES_PREFIX,
    EXCLUDE_FROM_LOAD_BALANCERS,
    INSTANCE_TYPE,
    REGION,
    SCALE_DOWN_DISABLED,
    SPOT_STRATEGY,
    ZONE,
    NodeCapacity,
    NodeTaint,
)
from wdrip.models.reconcile.members import Health

FIELD_MANAGER = "wdrip"
"""The name under which the API server records which fields wdrip set."""

_NETWORK_NOT_READY = re.compile(r"(container )?runtime network not ready: NetworkReady=false")
"""Start of the Ready message if the pod network is the only reason. Several reasons come in brackets."""

_HEALTH = {"True": Health.HEALTHY, "False": Health.UNHEALTHY}
CRASH_LOOP_STARTS = 5
"""This many kubelet starts in a row are a crash loop. Users, reboots and remediations cause fewer."""

MAX_CRASH_INTERVAL = timedelta(seconds=150)
"""Longest time between two such starts: a machine in a reboot loop takes minutes for each round. After
rebooting a machine itself, wdrip waits longer than this."""

_MIN_STABLE_RUN = timedelta(minutes=1)
"""A kubelet has recovered if it has run longer than this, and longer than between any of its crashes."""

KUBELET_STARTED, OUT_OF_MEMORY = "Starting", "SystemOOM"
"""Reasons of kubelets' Events."""

_VICTIM = re.compile(r"victim process: ([^,]+)")

_IMPAIRING_CONDITIONS = ("DiskPressure", "MemoryPressure", "PIDPressure", "NetworkUnavailable")
_STARTUP_TAINTS = ("node.cloudprovider.kubernetes.io/uninitialized", "/agent-not-ready")
"""The endings of the taints that a controller removes from a new Node. Any other taint may be deliberate."""


def node_state(
    node: Json, lease_renewed: datetime | None = None, *, manages_pod_network: bool = True
) -> NodeState:
    """Convert a Node. `lease_renewed` is when its lease was last renewed, or None if that was not read.

    Without `manages_pod_network`, see `NodeState.lacks_network`.
    """
    condition = find_condition(node, "Ready")
    ready = _HEALTH.get(condition.get("status", ""), Health.UNKNOWN)
    lacks_network = not manages_pod_network and bool(_NETWORK_NOT_READY.match(condition.get("message") or ""))
    if lacks_network:
        ready = Health.HEALTHY
    labels = node["metadata"].get("labels") or {}
    cordon = _find_wdrip_cordon(node)
    annotations = get_map(node, "metadata", "annotations")
    impairment, impaired_since = next(iter(find_impairments(node)), ("", None))
    return NodeState(
        name=node["metadata"]["name"],
        ready=ready,
        not_ready="" if ready is Health.HEALTHY else condition.get("message", ""),
        lacks_network=lacks_network,
        ready_changed=parse_time(condition.get("lastTransitionTime")),
        unschedulable=bool(node.get("spec", {}).get("unschedulable")),
        cordoned_by_wdrip=bool(cordon),
        cordoned=parse_time(cordon.get("time")),
        created=parse_time(node["metadata"].get("creationTimestamp")),
        lease_renewed=lease_renewed,
        impairment=impairment,
        impaired_since=impaired_since,
        node_pool=labels.get(names.TAG_NODE_POOL, ""),
        topology_labels=tuple(key for key in (REGION, ZONE, INSTANCE_TYPE, SPOT_STRATEGY) if key in labels),
        deleted=deleted_at(node),
        finalizers=tuple(node["metadata"].get("finalizers") or ()),
        volumes_attached=tuple(
            volume["name"] for volume in get_list(get_map(node, "status"), "volumesAttached")
        ),
        paused=_is_paused(node),
        delete_local_volumes=annotations.get(names.ANNOTATION_DELETE_LOCAL_VOLUMES, "").lower() == "true",
        marked_outdated=names.TAINT_OUTDATED in annotations,
        excluded_by_wdrip=labels.get(EXCLUDE_FROM_LOAD_BALANCERS) == FIELD_MANAGER,
        last_applied=annotations.get(names.ANNOTATION_LAST_APPLIED, ""),
        proxy_turn=annotations.get(names.ANNOTATION_PROXY_TURN, ""),
        credentials=annotations.get(names.ANNOTATION_CREDENTIALS, ""),
        credentials_updated=_parse_annotated_time(annotations.get(names.ANNOTATION_CREDENTIALS_UPDATED)),
    )


def is_summary(node: Json) -> bool:
    """True if the Node has only its metadata and Ready condition, see `ClusterApi.list_node_summaries`."""
    return "spec" not in node


def find_impairments(node: Json) -> list[tuple[str, datetime | None]]:
    """Return the conditions and taints for which a Ready Node rejects pods, and since when; oldest first."""
    found = [
        (condition["type"], parse_time(condition.get("lastTransitionTime")))
        for condition in get_list(get_map(node, "status"), "conditions")
        if condition["type"] in _IMPAIRING_CONDITIONS and condition.get("status") == "True"
    ]
    found += [
        (taint["key"], parse_time(node["metadata"].get("creationTimestamp")))
        for taint in get_list(get_map(node, "spec"), "taints")
        if taint["key"].endswith(_STARTUP_TAINTS) and taint["effect"] != "PreferNoSchedule"
    ]
    return sorted(found, key=lambda item: item[1].timestamp() if item[1] else 0)


def _parse_annotated_time(text: str | None) -> datetime | None:
    """Return None for anything but a time with a zone, because users can edit annotations."""
    try:
        return datetime.strptime(text, "%Y-%m-%dT%H:%M:%S%z") if text else None
    except ValueError:
        return None


def _is_paused(node: Json) -> bool:
    """True if the pause annotation is set and not `false`, so that a misspelled `true` also counts."""
    value = get_map(node, "metadata", "annotations").get(names.ANNOTATION_PAUSED, "false")
    return str(value).lower() != "false"


def _find_wdrip_cordon(node: Json) -> Json:
    """Return the managedFields entry of wdrip's cordon; empty if wdrip did not cordon the Node.

    wdrip never modifies an existing cordon, so it does not become the manager of a user's cordon.
    """
    if not get_map(node, "spec").get("unschedulable"):
        return {}
    entries = get_list(node["metadata"], "managedFields")
    own = (entry for entry in entries if entry.get("manager") == FIELD_MANAGER)
    return next((entry for entry in own if "f:unschedulable" in get_map(entry, "fieldsV1", "f:spec")), {})


def lease_renewal(lease: Json) -> datetime | None:
    return parse_time(lease.get("spec", {}).get("renewTime"))


def is_crashing(starts: Iterable[datetime], lease_renewed: datetime | None) -> bool:
    """True if a kubelet restarted often in a row, and has not yet run for longer than between those restarts.

    `lease_renewed` stands for the current time, because it comes from the same clock as `starts`.
    """
    last_starts = sorted(starts)[-CRASH_LOOP_STARTS:]
    if lease_renewed is None or len(last_starts) < CRASH_LOOP_STARTS:
        return False
    longest_run = max(later - earlier for earlier, later in pairwise(last_starts))
    current_run = lease_renewed - last_starts[-1]
    return longest_run <= MAX_CRASH_INTERVAL and current_run < max(longest_run, _MIN_STABLE_RUN)


def oom_victims_by_node(events: Iterable[Json]) -> dict[str, tuple[str, ...]]:
    """Return the processes that the OOM killer has killed, by Node name."""
    victims: dict[str, set[str]] = {}
    for event in events:
        processes = _VICTIM.findall(event.get("message") or "")
        victims.setdefault(event["involvedObject"]["name"], set()).update(processes)
    return {name: tuple(sorted(processes)) for name, processes in victims.items()}


def starts_by_node(events: Iterable[Json]) -> dict[str, list[datetime]]:
    """Return the start times of each kubelet, by Node name."""
    starts: dict[str, list[datetime]] = {}
    for event in events:
        if (at := parse_time(event.get("lastTimestamp") or event.get("eventTime"))) is not None:
            starts.setdefault(event["involvedObject"]["name"], []).append(at)
    return starts


def node_capacity(
    node: Json, pool: str, attachable: Mapping[str, int] = MappingProxyType({})
) -> NodeCapacity:
    """Convert a Node to what the scheduler needs to know. `attachable` comes from `attachable_volumes`."""
    spec, status = node.get("spec", {}), node.get("status", {})
    allocatable = {key: parse_amount(key, value) for key, value in status.get("allocatable", {}).items()}
    return NodeCapacity(
        name=node["metadata"]["name"],
        pool=pool,
        ready=find_condition(node, "Ready").get("status") == "True",
        unschedulable=bool(spec.get("unschedulable")),
        allocatable={**allocatable, **attachable},
        labels=node["metadata"].get("labels") or {},
        taints=tuple(
            NodeTaint(key=taint["key"], value=taint.get("value", ""), effect=taint["effect"])
            for taint in spec.get("taints") or ()
        ),
        created=parse_time(node["metadata"].get("creationTimestamp")),
        ready_since=parse_time(find_condition(node, "Ready").get("lastTransitionTime")),
        scale_down_disabled=_is_paused(node)
        or get_map(node, "metadata", "annotations").get(SCALE_DOWN_DISABLED) == "true",
    )


def capacity_signature(node: Json) -> object:
    """Return a value that changes with a Node's labels, annotations, taints and kinds of resources.

    It needs only the metadata, and heartbeats do not change it. None if the Node has no managedFields.
    """
    metadata, taints, resources = node["metadata"], taint_signature(node), set[str]()
    if not metadata.get("managedFields"):
        return None
    for entry in metadata["managedFields"]:
        resources.update(get_map(entry, "fieldsV1", "f:status", "f:allocatable"))
    return metadata.get("uid"), metadata.get("labels"), metadata.get("annotations"), taints, resources


def taint_signature(node: Json) -> tuple[object, ...]:
    """Return a value that changes with a Node's taints; empty if it has none. It needs only the metadata."""
    # The taints are one field, which belongs to whoever has changed it last.
    return tuple(
        (entry.get("manager"), entry.get("time"))
        for entry in get_list(node["metadata"], "managedFields")
        if "f:taints" in get_map(entry, "fieldsV1", "f:spec")
    )


def attachable_volumes(csi_node: Json) -> dict[str, int]:
    """Return a Node's volume limit for each CSI driver that has one, see ATTACHABLE_VOLUMES_PREFIX."""
    return {
        f"{ATTACHABLE_VOLUMES_PREFIX}{driver['name']}": driver["allocatable"]["count"]
        for driver in get_list(get_map(csi_node, "spec"), "drivers")
        if get_map(driver, "allocatable").get("count") is not None
    }
