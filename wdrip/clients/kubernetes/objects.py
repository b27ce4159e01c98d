"""Converters from the API server's JSON to wdrip's models."""

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime, timedelta
from itertools import pairwise
from types import MappingProxyType
from typing import Any

from wdrip import names
from wdrip.clients.kubernetes.quantities import parse_amount
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.observation.addon import Addon, AddonContainer, AddonPod
from wdrip.models.observation.cluster import CrdState, MasterSetState, NodePoolState, NodeState
from wdrip.models.observation.workload import (
    ATTACHABLE_VOLUMES_PREFIX,
    INSTANCE_TYPE,
    NODE_NAME,
    REGION,
    SAFE_LOCAL_VOLUMES,
    SAFE_TO_EVICT,
    SCALE_DOWN_DISABLED,
    ZONE,
    BudgetState,
    NodeCapacity,
    NodeTaint,
    PodRule,
    PodState,
    Requirement,
    Selector,
    Toleration,
)
from wdrip.models.reconcile.members import Health

Json = Mapping[str, Any]

_LACKS_NETWORK = re.compile(r"(container )?runtime network not ready: NetworkReady=false")
"""How the kubelet begins the message of a Ready condition that is False for this reason alone; several are in
brackets."""

_HEALTH = {"True": Health.HEALTHY, "False": Health.UNHEALTHY}
_MIRROR = "kubernetes.io/config.mirror"
_REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
_UNPLACEABLE = re.compile(
    r'persistentvolumeclaim "[^"]*" (not found|is being deleted|bound to non-existent persistentvolume)'
    r"|unbound immediate PersistentVolumeClaims"
)
"""What the scheduler reports of a pod whose volumes are missing: no further Node would help."""
_ZONE_LABELS = (ZONE, "failure-domain.beta.kubernetes.io/zone")

FIELD_MANAGER = "wdrip"
"""The name under which the API server records which fields wdrip set."""


def node_state(
    node: Json, lease_renewed: datetime | None = None, *, manages_pod_network: bool = True
) -> NodeState:
    """A Node. lease_renewed: when its kubelet last renewed the Node's lease; None when nobody asked.

    manages_pod_network: otherwise a Node that lacks nothing but its pod network counts as ready.
    """
    condition = _condition(node, "Ready")
    ready = _HEALTH.get(condition.get("status", ""), Health.UNKNOWN)
    if not manages_pod_network and _LACKS_NETWORK.match(condition.get("message") or ""):
        ready = Health.HEALTHY
    labels, cordon = node["metadata"].get("labels") or {}, _wdrip_cordon(node)
    return NodeState(
        name=node["metadata"]["name"],
        ready=ready,
        not_ready="" if ready is Health.HEALTHY else condition.get("message", ""),
        ready_changed=_time(condition.get("lastTransitionTime")),
        unschedulable=bool(node.get("spec", {}).get("unschedulable")),
        cordoned_by_wdrip=bool(cordon),
        cordoned=_time(cordon.get("time")),
        created=_time(node["metadata"].get("creationTimestamp")),
        lease_renewed=lease_renewed,
        node_pool=labels.get(names.TAG_NODE_POOL, ""),
        topology_labels=tuple(key for key in (REGION, ZONE, INSTANCE_TYPE) if key in labels),
        deleted=deleted_at(node),
        finalizers=tuple(node["metadata"].get("finalizers") or ()),
        volumes_attached=tuple(volume["name"] for volume in _list(_path(node, "status"), "volumesAttached")),
    )


def _wdrip_cordon(node: Json) -> Json:
    """The entry of the managed fields that shows that wdrip cordoned the Node; empty if it did not. wdrip
    does not change an existing cordon, so that stays the user's."""
    entries = _list(node["metadata"], "managedFields") if _path(node, "spec").get("unschedulable") else []
    own = (entry for entry in entries if entry.get("manager") == FIELD_MANAGER)
    return next((entry for entry in own if "f:unschedulable" in _path(entry, "fieldsV1", "f:spec")), {})


def lease_renewal(lease: Json) -> datetime | None:
    """When the holder of a lease last renewed it."""
    return _time(lease.get("spec", {}).get("renewTime"))


CRASHES = 5
"""Starts of a kubelet in a row that no person, reboot or remedy explains."""

LONGEST_RUN = timedelta(seconds=150)
"""How long it may run between two of them: a machine that reboots in a loop needs minutes for each round.
After a reboot of its own, wdrip waits longer than this."""

_RUNS = timedelta(minutes=1)
"""One that has run for longer, and longer than ever between its crashes, works again."""


def is_crashing(starts: Iterable[datetime], lease_renewed: datetime | None) -> bool:
    """Whether a kubelet starts again and again, by itself or with its machine.

    Its lease shows the same machine's clock as its Events.
    """
    last = sorted(starts)[-CRASHES:]
    if lease_renewed is None or len(last) < CRASHES:
        return False
    longest = max(later - earlier for earlier, later in pairwise(last))
    return longest <= LONGEST_RUN and lease_renewed - last[-1] < max(longest, _RUNS)


KUBELET_STARTED, OUT_OF_MEMORY = "Starting", "SystemOOM"
"""Reasons of kubelets' Events."""

_VICTIM = re.compile(r"victim process: ([^,]+)")


def oom_victims_by_node(events: Iterable[Json]) -> dict[str, tuple[str, ...]]:
    """The programs that machines have ended because their memory was full, by the name of the Node."""
    found: dict[str, set[str]] = {}
    for each in events:
        programs = _VICTIM.findall(each.get("message") or "")
        found.setdefault(each["involvedObject"]["name"], set()).update(programs)
    return {name: tuple(sorted(programs)) for name, programs in found.items()}


def starts_by_node(events: Iterable[Json]) -> dict[str, list[datetime]]:
    """When each kubelet has started, by the name of its Node."""
    found: dict[str, list[datetime]] = {}
    for each in events:
        if (at := _time(each.get("lastTimestamp") or each.get("eventTime"))) is not None:
            found.setdefault(each["involvedObject"]["name"], []).append(at)
    return found


def node_room(node: Json, pool: str, attachable: Mapping[str, int] = MappingProxyType({})) -> NodeCapacity:
    """A Node as the scheduler sees it; `pool` names its node pool. attachable: see `attachable_volumes`."""
    spec, status = node.get("spec", {}), node.get("status", {})
    allocatable = {key: parse_amount(key, value) for key, value in status.get("allocatable", {}).items()}
    return NodeCapacity(
        name=node["metadata"]["name"],
        pool=pool,
        ready=_condition(node, "Ready").get("status") == "True",
        unschedulable=bool(spec.get("unschedulable")),
        allocatable={**allocatable, **attachable},
        labels=node["metadata"].get("labels") or {},
        taints=tuple(
            NodeTaint(key=each["key"], value=each.get("value", ""), effect=each["effect"])
            for each in spec.get("taints") or ()
        ),
        created=_time(node["metadata"].get("creationTimestamp")),
        ready_since=_time(_condition(node, "Ready").get("lastTransitionTime")),
        scale_down_disabled=(node["metadata"].get("annotations") or {}).get(SCALE_DOWN_DISABLED) == "true",
    )


def ready_api_server_node(pod: Json) -> str:
    """The Node of this pod, if it is an API server that its kubelet finds ready; otherwise empty."""
    metadata, status = pod["metadata"], pod.get("status", {})
    labels, annotations = metadata.get("labels") or {}, metadata.get("annotations") or {}
    is_one = (
        metadata["namespace"] == "kube-system"
        and labels.get("component") == "kube-apiserver"
        and _MIRROR in annotations
    )
    ready = any(
        (each.get("type"), each.get("status")) == ("Ready", "True") for each in status.get("conditions") or ()
    )
    return str(pod["spec"].get("nodeName") or "") if is_one and ready else ""


def pod_state(pod: Json) -> PodState:
    """A pod."""
    metadata, spec, status = pod["metadata"], pod["spec"], pod.get("status", {})
    annotations = metadata.get("annotations") or {}
    owner: Json = next((each for each in metadata.get("ownerReferences") or () if each.get("controller")), {})
    required = _path(spec, "affinity", "nodeAffinity", _REQUIRED)
    unscheduled = _unscheduled(pod)
    return PodState(
        namespace=metadata["namespace"],
        name=metadata["name"],
        uid=metadata.get("uid", ""),
        node=spec.get("nodeName") or "",
        phase=status.get("phase") or "Pending",
        created=metadata["creationTimestamp"],
        labels=metadata.get("labels") or {},
        owner=owner.get("kind", ""),
        mirror=_MIRROR in annotations,
        deleting="deletionTimestamp" in metadata,
        safe_to_evict={"true": True, "false": False}.get(annotations.get(SAFE_TO_EVICT, "")),
        priority=spec.get("priority") or 0,
        requests=_requests(spec),
        node_selector=spec.get("nodeSelector") or {},
        node_affinity=_node_terms(required),
        tolerations=tuple(
            Toleration(
                key=each.get("key", ""),
                operator=each.get("operator") or "Equal",
                value=each.get("value", ""),
                effect=each.get("effect", ""),
            )
            for each in spec.get("tolerations") or ()
            # Others compare numbers; a pod gets no Node for them that it could not use otherwise.
            if (each.get("operator") or "Equal") in ("Exists", "Equal")
        ),
        rules=(*_affinities(metadata, spec), *_spreads(metadata, spec)),
        host_ports=tuple(
            f"{port['hostPort']}/{port.get('protocol') or 'TCP'}"
            for container in _list(spec, "containers")
            for port in _list(container, "ports")
            if port.get("hostPort")
        ),
        claims=_claims(metadata, spec),
        local_data=_local_data(annotations, spec),
        nominated=bool(status.get("nominatedNodeName")),
        unschedulable_since=_time(unscheduled.get("lastTransitionTime")),
        unschedulable=unscheduled.get("message") or "",
        unplaceable=_first_match(_UNPLACEABLE, unscheduled.get("message") or ""),
    )


def attachable_volumes(csi_node: Json) -> dict[str, int]:
    """How many volumes of each driver a Node takes, see ATTACHED; without the drivers that have no limit."""
    return {
        f"{ATTACHABLE_VOLUMES_PREFIX}{each['name']}": each["allocatable"]["count"]
        for each in _list(_path(csi_node, "spec"), "drivers")
        if _path(each, "allocatable").get("count") is not None
    }


def with_volumes(
    pods: Sequence[PodState], claims: Iterable[Json], volumes: Iterable[Json], classes: Iterable[Json]
) -> tuple[PodState, ...]:
    """The pods, each with the Nodes to which its PersistentVolumes bind it, and with what they use there.

    classes: the StorageClasses, which name the driver of a volume that does not exist yet.
    """
    made = {each["metadata"]["name"]: each for each in volumes}
    provisioners = {each["metadata"]["name"]: each.get("provisioner", "") for each in classes}
    terms, drivers = dict[tuple[str, str], tuple[Selector, ...]](), dict[tuple[str, str], str]()
    for claim in claims:
        key, spec = (claim["metadata"]["namespace"], claim["metadata"]["name"]), claim["spec"]
        volume = made.get(spec.get("volumeName"))
        terms[key] = _volume_terms(volume) if volume else ()
        drivers[key] = (
            _path(volume, "spec", "csi").get("driver", "")
            if volume
            else provisioners.get(spec.get("storageClassName"), "")
        )

    def placed(pod: PodState) -> PodState:
        own = [(pod.namespace, claim) for claim in pod.claims]
        attached = Counter(f"{ATTACHABLE_VOLUMES_PREFIX}{drivers[key]}" for key in own if drivers.get(key))
        found = {
            "volumes": tuple(filter(None, (terms.get(key) for key in own))),
            "requests": {**pod.requests, **attached},
        }
        return pod.model_copy(update=found) if own else pod

    return tuple(map(placed, pods))


def budget_state(budget: Json) -> BudgetState:
    """A PodDisruptionBudget, of policy/v1 or v1beta1."""
    selector = budget["spec"].get("selector")
    # In v1beta1 an empty selector matches nothing, in v1 everything.
    if selector is not None and not selector and str(budget.get("apiVersion", "")).endswith("v1beta1"):
        selector = None
    return BudgetState(
        namespace=budget["metadata"]["namespace"],
        name=budget["metadata"]["name"],
        selector=None if selector is None else _selector(selector),
        disruptions_allowed=budget.get("status", {}).get("disruptionsAllowed") or 0,
    )


def daemon_set_addon(found: Json) -> Addon:
    """A DaemonSet."""
    return Addon(
        kind="DaemonSet",
        name=found["metadata"]["name"],
        selector=_selector(found["spec"]["selector"]),
        wanted=_path(found, "status").get("desiredNumberScheduled") or 0,
        observed=_observed(found),
    )


def deployment_addon(found: Json) -> Addon:
    """A Deployment."""
    replicas = found["spec"].get("replicas")
    return Addon(
        kind="Deployment",
        name=found["metadata"]["name"],
        selector=_selector(found["spec"]["selector"]),
        wanted=1 if replicas is None else replicas,
        observed=_observed(found),
    )


def addon_pod(pod: Json) -> AddonPod:
    """A pod, as far as its add-on's health depends on it."""
    metadata, scheduled = pod["metadata"], _condition(pod, "PodScheduled")
    return AddonPod(
        name=metadata["name"],
        labels=metadata.get("labels") or {},
        node=pod["spec"].get("nodeName") or "",
        deleting="deletionTimestamp" in metadata,
        ready=_condition(pod, "Ready").get("status") == "True",
        unscheduled=(scheduled.get("message") or "") if scheduled.get("status") == "False" else "",
        containers=tuple(
            _addon_container(each)
            for kind in ("initContainerStatuses", "containerStatuses")
            for each in _path(pod, "status").get(kind) or ()
            # A completed init container does not matter any more.
            if not (kind.startswith("init") and each.get("ready"))
        ),
    )


def _addon_container(status: Json) -> AddonContainer:
    state, last = _path(status, "state"), _path(status, "lastState")
    running, waiting = _path(state, "running"), _path(state, "waiting")
    ended = _path(state, "terminated") or _path(last, "terminated")
    return AddonContainer(
        name=status["name"],
        ready=bool(status.get("ready")),
        restarts=status.get("restartCount") or 0,
        run=f"{running['startedAt']}/{status.get('restartCount')}" if running.get("startedAt") else "",
        waiting=": ".join(filter(None, (waiting.get("reason"), waiting.get("message")))),
        ended=_ended(ended),
    )


def _ended(terminated: Json) -> str:
    if not terminated:
        return ""
    words = (terminated.get("reason"), f"exit code {terminated.get('exitCode')}", terminated.get("message"))
    return ", ".join(filter(None, words))


def _observed(found: Json) -> bool:
    seen: int = _path(found, "status").get("observedGeneration") or 0
    wanted: int = found["metadata"].get("generation") or 0
    return seen >= wanted


def master_set_state(found: Json) -> MasterSetState:
    """The MasterSet."""
    return MasterSetState(
        replicas=found["spec"]["replicas"],
        generation=found["metadata"].get("generation", 0),
    )


def node_pool_state(found: Json) -> NodePoolState:
    """A NodePool. Raises InvalidInput when its spec has something that this version does not know."""
    spec = NodePoolSpec.read(found["spec"])
    return NodePoolState(
        name=found["metadata"]["name"],
        generation=found["metadata"].get("generation", 0),
        desired=spec.requested,
        deleting="deletionTimestamp" in found["metadata"] and not spec.deletion_protection,
        deleted=deleted_at(found),
        spec=spec,
    )


def crd_state(name: str, found: Json | None) -> CrdState:
    """A CustomResourceDefinition of that name; None when there is none."""
    metadata = (found or {}).get("metadata", {})
    return CrdState(
        name=name,
        uid=metadata.get("uid", ""),
        terminating="deletionTimestamp" in metadata,
        created=_time(metadata.get("creationTimestamp")),
    )


def deleted_at(found: Json) -> datetime | None:
    """Since when an object is being deleted; None: it is not."""
    return _time(found["metadata"].get("deletionTimestamp"))


def _selector(selector: Json) -> Selector:
    labels = tuple(
        Requirement(key=key, operator="In", values=(value,))
        for key, value in (selector.get("matchLabels") or {}).items()
    )
    return Selector(requirements=(*labels, *_requirements(selector.get("matchExpressions"))))


def _requirements(expressions: Iterable[Json] | None) -> tuple[Requirement, ...]:
    return tuple(
        Requirement(key=each["key"], operator=each["operator"], values=tuple(each.get("values") or ()))
        for each in expressions or ()
    )


def _requests(spec: Json) -> dict[str, int]:
    """As the scheduler counts: all containers and sidecars together, or the largest init container with the
    sidecars before it if that is more; instead, what is requested for the pod as a whole. Plus its runtime's
    overhead."""
    sidecars: Counter[str] = Counter()
    total: Counter[str] = Counter()
    for each in _list(spec, "initContainers"):
        beside = sidecars + _amounts(each)
        total |= beside
        if each.get("restartPolicy") == "Always":
            sidecars = beside
    total |= sum(map(_amounts, _list(spec, "containers")), sidecars)
    overhead = Counter({key: parse_amount(key, value) for key, value in _path(spec, "overhead").items()})
    return dict(Counter({**total, **_amounts(spec)}) + overhead)


def _amounts(item: Json) -> Counter[str]:
    """What a container, or a pod as a whole, requests."""
    return Counter(
        {key: parse_amount(key, value) for key, value in _path(item, "resources", "requests").items()}
    )


def _node_terms(required: Json) -> tuple[Selector, ...]:
    """The terms of a node selector, of which one must hold. Fields become labels, see NODE_NAME."""
    return tuple(
        Selector(
            requirements=(
                *_requirements(term.get("matchExpressions")),
                *(each for each in _requirements(term.get("matchFields")) if each.key == NODE_NAME),
            )
        )
        for term in required.get("nodeSelectorTerms") or ()
    )


def _affinities(metadata: Json, spec: Json) -> Iterable[PodRule]:
    for kind, field in (("apart", "podAntiAffinity"), ("together", "podAffinity")):
        for term in _list(_path(spec, "affinity", field), _REQUIRED):
            # Selected by their labels, which are not read here, namespaces count as all.
            named = tuple(term.get("namespaces") or ()) or (metadata["namespace"],)
            yield PodRule(
                kind=kind,
                topology=term.get("topologyKey", ""),
                pods=_selector_or_none(term.get("labelSelector")),
                namespaces=() if term.get("namespaceSelector") is not None else named,
            )


def _spreads(metadata: Json, spec: Json) -> Iterable[PodRule]:
    labels = metadata.get("labels") or {}
    for each in _list(spec, "topologySpreadConstraints"):
        if each.get("whenUnsatisfiable", "DoNotSchedule") != "DoNotSchedule":
            continue
        same = tuple(
            Requirement(key=key, operator="In", values=(labels[key],))
            for key in each.get("matchLabelKeys") or ()
            if key in labels
        )
        selector = _selector_or_none(each.get("labelSelector"))
        yield PodRule(
            kind="spread",
            topology=each.get("topologyKey", ""),
            pods=selector and Selector(requirements=(*selector.requirements, *same)),
            namespaces=(metadata["namespace"],),
            max_skew=each.get("maxSkew") or 1,
            min_domains=each.get("minDomains") or 1,
        )


def _selector_or_none(selector: Json | None) -> Selector | None:
    return None if selector is None else _selector(selector)


def _claims(metadata: Json, spec: Json) -> tuple[str, ...]:
    """Those named, and those made for the pod's ephemeral volumes."""
    named = [_path(each, "persistentVolumeClaim").get("claimName") for each in _list(spec, "volumes")]
    made = [f"{metadata['name']}-{each['name']}" for each in _list(spec, "volumes") if each.get("ephemeral")]
    return (*filter(None, named), *made)


def _local_data(annotations: Json, spec: Json) -> str:
    """The first volume with data on the machine; one in memory is lost with every restart anyway."""
    safe = {each.strip() for each in annotations.get(SAFE_LOCAL_VOLUMES, "").split(",")}
    for each in _list(spec, "volumes"):
        in_memory = _path(each, "emptyDir").get("medium") == "Memory"
        kind = next((kind for kind in ("emptyDir", "hostPath") if each.get(kind) is not None), "")
        if kind and not in_memory and each["name"] not in safe:
            return f"{kind} {each['name']}"
    return ""


def _volume_terms(volume: Json) -> tuple[Selector, ...]:
    """The terms for Nodes that may use a PersistentVolume; older ones have their zones in a label."""
    terms = _node_terms(_path(volume, "spec", "nodeAffinity", "required"))
    labels = volume["metadata"].get("labels") or {}
    zones = next((labels[key] for key in _ZONE_LABELS if key in labels), "")
    if terms or not zones:
        return terms
    return (Selector(requirements=(Requirement(key=ZONE, operator="In", values=tuple(zones.split("__"))),)),)


def _first_match(expression: re.Pattern[str], text: str) -> str:
    found = expression.search(text)
    return found.group() if found else ""


def _unscheduled(pod: Json) -> Json:
    """The condition by which the scheduler reports that it found no Node; empty when there is none."""
    scheduled = _condition(pod, "PodScheduled")
    no_node = scheduled.get("status") == "False" and scheduled.get("reason") == "Unschedulable"
    return scheduled if no_node else {}


def _condition(item: Json, kind: str) -> Json:
    conditions = item.get("status", {}).get("conditions") or ()
    return next((each for each in conditions if each["type"] == kind), {})


def _list(item: Json, key: str) -> list[Any]:
    return item.get(key) or []


def _path(item: Json, *keys: str) -> Json:
    """The mapping at the end of the keys; empty when one is missing or null on the way."""
    for key in keys:
        item = item.get(key) or {}
    return item


def _time(text: str | None) -> datetime | None:
    return datetime.fromisoformat(text) if text else None
