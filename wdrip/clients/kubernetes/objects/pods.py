"""Converts pods and their disruption budgets."""

import posixpath
import re
from collections import Counter
from collections.abc import Iterable

from wdrip.clients.kubernetes.objects.fields import (
    Json,
    find_condition,
    get_list,
    get_map,
    parse_amount,
    parse_requirements,
    parse_selector,
    parse_time,
)
from wdrip.models.observation.workload import (
    NODE_NAME,
    SAFE_LOCAL_VOLUMES,
    SAFE_TO_EVICT,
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
    host_paths, disposable_paths = find_host_paths(pod)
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
        node_affinity=node_terms(required),
        tolerations=tuple(_tolerations(spec)),
        rules=(*_affinities(metadata, spec), *_spread_constraints(metadata, spec)),
        host_ports=_host_ports(spec),
        claims=_claims(metadata, spec),
        local_data=_find_local_data(annotations, spec),
        nominated=bool(status.get("nominatedNodeName")),
        unschedulable_since=parse_time(unscheduled.get("lastTransitionTime")),
        unschedulable=unscheduled.get("message") or "",
        unplaceable=_first_match(_UNPLACEABLE, unscheduled.get("message") or ""),
        workload=_find_workload(pod, owner),
        not_ready=_why_not_ready(pod),
        pinned=_is_pinned(metadata),
        host_paths=host_paths,
        disposable_paths=disposable_paths,
        grace_seconds=spec.get("terminationGracePeriodSeconds", 30),
    )


def budget_state(budget: Json) -> BudgetState:
    """Convert a PodDisruptionBudget of policy/v1 or policy/v1beta1."""
    selector = budget["spec"].get("selector")
    # In v1beta1 an empty selector matches nothing, in v1 everything.
    if selector == {} and str(budget.get("apiVersion", "")).endswith("v1beta1"):
        selector = None
    return BudgetState(
        namespace=budget["metadata"]["namespace"],
        name=budget["metadata"]["name"],
        selector=None if selector is None else parse_selector(selector),
        disruptions_allowed=budget.get("status", {}).get("disruptionsAllowed") or 0,
    )


def _tolerations(spec: Json) -> Iterable[Toleration]:
    for toleration in get_list(spec, "tolerations"):
        operator = toleration.get("operator") or "Equal"
        # Skip `Lt` and `Gt`. With fewer tolerations, the autoscaler never adds a Node the pod cannot use.
        if operator in ("Exists", "Equal"):
            yield Toleration(
                key=toleration.get("key", ""),
                operator=operator,
                value=toleration.get("value", ""),
                effect=toleration.get("effect", ""),
            )


def _host_ports(spec: Json) -> tuple[str, ...]:
    return tuple(
        f"{port['hostPort']}/{port.get('protocol') or 'TCP'}"
        for container in get_list(spec, "containers")
        for port in get_list(container, "ports")
        if port.get("hostPort")
    )


def _is_pinned(metadata: Json) -> bool:
    """True if the pod's creator set `spec.nodeName`. The scheduler's binding is not in managedFields."""
    entries = get_list(metadata, "managedFields")
    return any("f:nodeName" in get_map(entry, "fieldsV1", "f:spec") for entry in entries)


def _find_workload(pod: Json, owner: Json) -> str:
    """Return `namespace/Kind/name` of the pod's controller, or of the Deployment behind a ReplicaSet.

    Empty for a pod that has no controller, is a static pod, or runs to completion.
    """
    kind, name = owner.get("kind"), owner.get("name")
    if not name or kind in ("Job", "Node") or pod["spec"].get("restartPolicy", "Always") != "Always":
        return ""
    suffix = f"-{get_map(pod, 'metadata', 'labels').get('pod-template-hash')}"
    if kind == "ReplicaSet" and name.endswith(suffix):
        kind, name = "Deployment", name.removesuffix(suffix)
    elif (group := owner.get("apiVersion", "").rpartition("/")[0]) not in ("", "apps"):
        # The group tells a custom resource from a built-in kind of the same name.
        kind = f"{kind}.{group}"
    return f"{pod['metadata']['namespace']}/{kind}/{name}"


def _why_not_ready(pod: Json) -> str:
    """Return the most specific reason that the pod's status has; empty if the pod is Ready."""
    status, ready = get_map(pod, "status"), find_condition(pod, "Ready")
    if status.get("phase") == "Running" and ready.get("status", "True") == "True":
        return ""
    containers = (*get_list(status, "initContainerStatuses"), *get_list(status, "containerStatuses"))
    waiting_states = [get_map(container, "state", "waiting") for container in containers]
    for state in (_unschedulable_condition(pod), *waiting_states, ready):
        if state.get("reason"):
            return ": ".join(filter(None, (state["reason"], state.get("message"))))
    return f"its phase is {status.get('phase') or 'Pending'}"


def find_host_paths(pod: Json) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return `PodState.host_paths` and `disposable_paths`.

    Left out are sockets, character devices, what only an init container mounts, and the control plane's
    static pods, whose data is in the backups.
    """
    metadata, spec = pod["metadata"], get_map(pod, "spec")
    sources = {one["name"]: one["hostPath"] for one in get_list(spec, "volumes") if one.get("hostPath")}
    annotations = get_map(metadata, "annotations")
    is_control_plane = get_map(metadata, "labels").get("tier") == "control-plane"
    if not sources or (is_control_plane and _MIRROR_ANNOTATION in annotations):
        return (), ()
    sidecars = [one for one in get_list(spec, "initContainers") if one.get("restartPolicy") == "Always"]
    safe, kept, disposable = _list_safe_volumes(annotations), set[str](), set[str]()
    for container in (*get_list(spec, "containers"), *sidecars):
        for mount in get_list(container, "volumeMounts"):
            source = sources.get(mount["name"])
            if source and not mount.get("readOnly") and source.get("type") not in ("Socket", "CharDevice"):
                below = mount.get("subPath") or mount.get("subPathExpr") or ""
                path = posixpath.normpath("/" + f"{source['path']}/{below}".lstrip("/"))
                (disposable if mount["name"] in safe else kept).add(path)
    return tuple(sorted(kept)), tuple(sorted(disposable))


def _effective_requests(spec: Json) -> dict[str, int]:
    """Compute a pod's requests as the scheduler does.

    That is the sum of containers and sidecars or, if larger, an init container plus the sidecars before it.
    Pod-level requests replace this, and the runtime's overhead is added.
    """
    sidecars: Counter[str] = Counter()
    peak: Counter[str] = Counter()
    for container in get_list(spec, "initContainers"):
        with_sidecars = sidecars + _own_requests(container)
        # The union of Counters keeps the larger amount of each resource.
        peak |= with_sidecars
        if container.get("restartPolicy") == "Always":
            sidecars = with_sidecars
    peak |= sum(map(_own_requests, get_list(spec, "containers")), sidecars)
    overhead = Counter({key: parse_amount(key, value) for key, value in get_map(spec, "overhead").items()})
    return dict(Counter({**peak, **_own_requests(spec)}) + overhead)


def _own_requests(item: Json) -> Counter[str]:
    """Return the requests of a container, or the pod-level requests of a pod spec."""
    return Counter(
        {key: parse_amount(key, value) for key, value in get_map(item, "resources", "requests").items()}
    )


def node_terms(required: Json) -> tuple[Selector, ...]:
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
    """Yield the pod's required anti-affinity (`apart`) and affinity (`together`) rules."""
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
    """Yield the pod's topology spread constraints that can prevent scheduling (`DoNotSchedule`)."""
    labels = metadata.get("labels") or {}
    for constraint in get_list(spec, "topologySpreadConstraints"):
        if constraint.get("whenUnsatisfiable", "DoNotSchedule") != "DoNotSchedule":
            continue
        same_labels = tuple(
            Requirement(key=key, operator="In", values=(labels[key],))
            for key in constraint.get("matchLabelKeys") or ()
            if key in labels
        )
        selector = _selector_or_none(constraint.get("labelSelector"))
        yield PodRule(
            kind="spread",
            topology=constraint.get("topologyKey", ""),
            pods=Selector(requirements=(*selector.requirements, *same_labels)) if selector else None,
            namespaces=(metadata["namespace"],),
            max_skew=constraint.get("maxSkew") or 1,
            min_domains=constraint.get("minDomains") or 1,
            honors_taints=constraint.get("nodeTaintsPolicy") == "Honor",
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
    safe = _list_safe_volumes(annotations)
    for volume in get_list(spec, "volumes"):
        in_memory = get_map(volume, "emptyDir").get("medium") == "Memory"
        kind = next((kind for kind in ("emptyDir", "hostPath") if volume.get(kind) is not None), "")
        if kind and not in_memory and volume["name"] not in safe:
            return f"{kind} {volume['name']}"
    return ""


def _list_safe_volumes(annotations: Json) -> set[str]:
    return {name.strip() for name in annotations.get(SAFE_LOCAL_VOLUMES, "").split(",")}


def _first_match(expression: re.Pattern[str], text: str) -> str:
    match = expression.search(text)
    return match.group() if match else ""


def _unschedulable_condition(pod: Json) -> Json:
    """Return the condition by which the scheduler reports that it found no Node; empty if there is none."""
    scheduled = find_condition(pod, "PodScheduled")
    no_node = scheduled.get("status") == "False" and scheduled.get("reason") == "Unschedulable"
    return scheduled if no_node else {}
