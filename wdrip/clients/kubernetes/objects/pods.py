"""Converts pods, with their volumes and disruption budgets."""

import re
from collections import Counter
from collections.abc import Iterable, Sequence

from wdrip.clients.kubernetes.objects.fields import (
    Json,
    find_condition,
    get_list,
    get_map,
    parse_requirements,
    parse_selector,
    parse_time,
)
from wdrip.clients.kubernetes.quantities import parse_amount
from wdrip.models.observation.workload import (
    ATTACHABLE_VOLUMES_PREFIX,
    NODE_NAME,
    SAFE_LOCAL_VOLUMES,
    SAFE_TO_EVICT,
    ZONE,
    BudgetState,
    PodRule,
    PodState,
    Requirement,
    Selector,
    Toleration,
)

_MIRROR_ANNOTATION = "kubernetes.io/config.mirror"
_REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
_UNPLACEABLE = re.compile(
    r'persistentvolumeclaim "[^"]*" (not found|is being deleted|bound to non-existent persistentvolume)'
    r"|unbound immediate PersistentVolumeClaims"
)
"""The scheduler's messages for a pod whose volumes are missing. Another Node would not help it."""
_ZONE_LABELS = (ZONE, "failure-domain.beta.kubernetes.io/zone")


def ready_api_server_node(pod: Json) -> str:
    """Return the pod's Node if the pod is a ready API server; otherwise empty."""
    metadata, status = pod["metadata"], pod.get("status", {})
    labels, annotations = metadata.get("labels") or {}, metadata.get("annotations") or {}
    is_api_server = (
        metadata["namespace"] == "kube-system"
        and labels.get("component") == "kube-apiserver"
        and _MIRROR_ANNOTATION in annotations
    )
    ready = any(
        (item.get("type"), item.get("status")) == ("Ready", "True") for item in status.get("conditions") or ()
    )
    return str(pod["spec"].get("nodeName") or "") if is_api_server and ready else ""


def pod_state(pod: Json) -> PodState:
    metadata, spec, status = pod["metadata"], pod["spec"], pod.get("status", {})
    annotations = metadata.get("annotations") or {}
    owner: Json = next((ref for ref in metadata.get("ownerReferences") or () if ref.get("controller")), {})
    required = get_map(spec, "affinity", "nodeAffinity", _REQUIRED)
    unscheduled = _unschedulable_condition(pod)
    return PodState(
        namespace=metadata["namespace"],
        name=metadata["name"],
        uid=metadata.get("uid", ""),
        node=spec.get("nodeName") or "",
        phase=status.get("phase") or "Pending",
        created=metadata["creationTimestamp"],
        labels=metadata.get("labels") or {},
        owner=owner.get("kind", ""),
        mirror=_MIRROR_ANNOTATION in annotations,
        deleting="deletionTimestamp" in metadata,
        safe_to_evict={"true": True, "false": False}.get(annotations.get(SAFE_TO_EVICT, "")),
        priority=spec.get("priority") or 0,
        requests=_effective_requests(spec),
        node_selector=spec.get("nodeSelector") or {},
        node_affinity=_node_terms(required),
        tolerations=tuple(
            Toleration(
                key=toleration.get("key", ""),
                operator=toleration.get("operator") or "Equal",
                value=toleration.get("value", ""),
                effect=toleration.get("effect", ""),
            )
            for toleration in spec.get("tolerations") or ()
            # The other operators compare numbers. Ignoring them never adds a Node that the pod cannot use.
            if (toleration.get("operator") or "Equal") in ("Exists", "Equal")
        ),
        rules=(*_affinities(metadata, spec), *_spread_constraints(metadata, spec)),
        host_ports=tuple(
            f"{port['hostPort']}/{port.get('protocol') or 'TCP'}"
            for container in get_list(spec, "containers")
            for port in get_list(container, "ports")
            if port.get("hostPort")
        ),
        claims=_claims(metadata, spec),
        local_data=_find_local_data(annotations, spec),
        nominated=bool(status.get("nominatedNodeName")),
        unschedulable_since=parse_time(unscheduled.get("lastTransitionTime")),
        unschedulable=unscheduled.get("message") or "",
        unplaceable=_first_match(_UNPLACEABLE, unscheduled.get("message") or ""),
    )


def with_volumes(
    pods: Sequence[PodState], claims: Iterable[Json], volumes: Iterable[Json], classes: Iterable[Json]
) -> tuple[PodState, ...]:
    """Add to each pod the node affinity of its PersistentVolumes and the volume attachments that it needs.

    `classes` are the StorageClasses, which name the driver of a volume that does not exist yet.
    """
    existing = {volume["metadata"]["name"]: volume for volume in volumes}
    provisioners = {item["metadata"]["name"]: item.get("provisioner", "") for item in classes}
    terms, drivers = dict[tuple[str, str], tuple[Selector, ...]](), dict[tuple[str, str], str]()
    for claim in claims:
        key, spec = (claim["metadata"]["namespace"], claim["metadata"]["name"]), claim["spec"]
        volume = existing.get(spec.get("volumeName"))
        terms[key] = _volume_terms(volume) if volume else ()
        drivers[key] = (
            get_map(volume, "spec", "csi").get("driver", "")
            if volume
            else provisioners.get(spec.get("storageClassName"), "")
        )

    def add_volumes(pod: PodState) -> PodState:
        own = [(pod.namespace, claim) for claim in pod.claims]
        attached = Counter(f"{ATTACHABLE_VOLUMES_PREFIX}{drivers[key]}" for key in own if drivers.get(key))
        found = {
            "volumes": tuple(filter(None, (terms.get(key) for key in own))),
            "requests": {**pod.requests, **attached},
        }
        return pod.model_copy(update=found) if own else pod

    return tuple(map(add_volumes, pods))


def budget_state(budget: Json) -> BudgetState:
    """Convert a PodDisruptionBudget of policy/v1 or policy/v1beta1."""
    selector = budget["spec"].get("selector")
    # In v1beta1 an empty selector matches nothing, in v1 everything.
    if selector is not None and not selector and str(budget.get("apiVersion", "")).endswith("v1beta1"):
        selector = None
    return BudgetState(
        namespace=budget["metadata"]["namespace"],
        name=budget["metadata"]["name"],
        selector=None if selector is None else parse_selector(selector),
        disruptions_allowed=budget.get("status", {}).get("disruptionsAllowed") or 0,
    )


def _effective_requests(spec: Json) -> dict[str, int]:
    """Compute a pod's requests as the scheduler does.

    That is the sum of containers and sidecars or, if larger, an init container plus the sidecars before it.
    Pod-level requests replace this, and the runtime's overhead is added.
    """
    sidecars: Counter[str] = Counter()
    total: Counter[str] = Counter()
    for container in get_list(spec, "initContainers"):
        with_sidecars = sidecars + _own_requests(container)
        total |= with_sidecars
        if container.get("restartPolicy") == "Always":
            sidecars = with_sidecars
    total |= sum(map(_own_requests, get_list(spec, "containers")), sidecars)
    overhead = Counter({key: parse_amount(key, value) for key, value in get_map(spec, "overhead").items()})
    return dict(Counter({**total, **_own_requests(spec)}) + overhead)


def _own_requests(item: Json) -> Counter[str]:
    """Return the requests of a container, or the pod-level requests of a pod spec."""
    return Counter(
        {key: parse_amount(key, value) for key, value in get_map(item, "resources", "requests").items()}
    )


def _node_terms(required: Json) -> tuple[Selector, ...]:
    """Convert the terms of a node selector, of which one must match. Fields become labels, see NODE_NAME."""
    return tuple(
        Selector(
            requirements=(
                *parse_requirements(term.get("matchExpressions")),
                *(field for field in parse_requirements(term.get("matchFields")) if field.key == NODE_NAME),
            )
        )
        for term in required.get("nodeSelectorTerms") or ()
    )


def _affinities(metadata: Json, spec: Json) -> Iterable[PodRule]:
    for kind, field in (("apart", "podAntiAffinity"), ("together", "podAffinity")):
        for term in get_list(get_map(spec, "affinity", field), _REQUIRED):
            # Namespace labels are not read, so a namespaceSelector counts as all namespaces.
            named = tuple(term.get("namespaces") or ()) or (metadata["namespace"],)
            yield PodRule(
                kind=kind,
                topology=term.get("topologyKey", ""),
                pods=_selector_or_none(term.get("labelSelector")),
                namespaces=() if term.get("namespaceSelector") is not None else named,
            )


def _spread_constraints(metadata: Json, spec: Json) -> Iterable[PodRule]:
    labels = metadata.get("labels") or {}
    for constraint in get_list(spec, "topologySpreadConstraints"):
        if constraint.get("whenUnsatisfiable", "DoNotSchedule") != "DoNotSchedule":
            continue
        same = tuple(
            Requirement(key=key, operator="In", values=(labels[key],))
            for key in constraint.get("matchLabelKeys") or ()
            if key in labels
        )
        selector = _selector_or_none(constraint.get("labelSelector"))
        yield PodRule(
            kind="spread",
            topology=constraint.get("topologyKey", ""),
            pods=selector and Selector(requirements=(*selector.requirements, *same)),
            namespaces=(metadata["namespace"],),
            max_skew=constraint.get("maxSkew") or 1,
            min_domains=constraint.get("minDomains") or 1,
        )


def _selector_or_none(selector: Json | None) -> Selector | None:
    return None if selector is None else parse_selector(selector)


def _claims(metadata: Json, spec: Json) -> tuple[str, ...]:
    """Return the names of the pod's PersistentVolumeClaims, including those of its ephemeral volumes."""
    named = [
        get_map(volume, "persistentVolumeClaim").get("claimName") for volume in get_list(spec, "volumes")
    ]
    ephemeral = [
        f"{metadata['name']}-{volume['name']}"
        for volume in get_list(spec, "volumes")
        if volume.get("ephemeral")
    ]
    return (*filter(None, named), *ephemeral)


def _find_local_data(annotations: Json, spec: Json) -> str:
    """Describe the first volume with data on the Node, ignoring memory volumes, which any restart loses."""
    safe = {name.strip() for name in annotations.get(SAFE_LOCAL_VOLUMES, "").split(",")}
    for volume in get_list(spec, "volumes"):
        in_memory = get_map(volume, "emptyDir").get("medium") == "Memory"
        kind = next((kind for kind in ("emptyDir", "hostPath") if volume.get(kind) is not None), "")
        if kind and not in_memory and volume["name"] not in safe:
            return f"{kind} {volume['name']}"
    return ""


def _volume_terms(volume: Json) -> tuple[Selector, ...]:
    """Return the node selector terms of a PersistentVolume. Older volumes have their zones in a label."""
    terms = _node_terms(get_map(volume, "spec", "nodeAffinity", "required"))
    labels = volume["metadata"].get("labels") or {}
    zones = next((labels[key] for key in _ZONE_LABELS if key in labels), "")
    if terms or not zones:
        return terms
    return (Selector(requirements=(Requirement(key=ZONE, operator="In", values=tuple(zones.split("__"))),)),)


def _first_match(expression: re.Pattern[str], text: str) -> str:
    found = expression.search(text)
    return found.group() if found else ""


def _unschedulable_condition(pod: Json) -> Json:
    """Return the condition by which the scheduler reports that it found no Node; empty if there is none."""
    scheduled = find_condition(pod, "PodScheduled")
    no_node = scheduled.get("status") == "False" and scheduled.get("reason") == "Unschedulable"
    return scheduled if no_node else {}
