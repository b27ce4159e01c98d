"""Resource names as kubectl writes them, accessors for objects, and the order in which they are restored."""

from collections.abc import Collection, Iterable, Mapping
from functools import partial
from itertools import groupby
from typing import Any, NamedTuple
from urllib.parse import quote

from wdrip.models.sandbox.dump import ApiResource

Json = dict[str, Any]
Key = tuple[str, str]
"""An object's namespace, which may be empty, and its name."""


class Ref(NamedTuple):
    """Identifies an object in the backup."""

    resource: str
    namespace: str
    name: str

    def __str__(self) -> str:
        return f"{self.resource.partition('.')[0]}/{self.name}"


NAMESPACES = "namespaces"
CRDS = "customresourcedefinitions.apiextensions.k8s.io"
VOLUMES = "persistentvolumes"
CLAIMS = "persistentvolumeclaims"
SERVICES = "services"
SECRETS = "secrets"
CONFIG_MAPS = "configmaps"
ACCOUNTS = "serviceaccounts"
PODS = "pods"
JOBS = "jobs.batch"
CRON_JOBS = "cronjobs.batch"
ROLE_BINDINGS = "rolebindings.rbac.authorization.k8s.io"
CLUSTER_ROLES = "clusterroles.rbac.authorization.k8s.io"
CLUSTER_ROLE_BINDINGS = "clusterrolebindings.rbac.authorization.k8s.io"
ENDPOINTS = "endpoints"
DEPLOYMENTS = "deployments.apps"
REPLICA_SETS = "replicasets.apps"
STATEFUL_SETS = "statefulsets.apps"
DAEMON_SETS = "daemonsets.apps"
REVISIONS = "controllerrevisions.apps"
STORAGE_CLASSES = "storageclasses.storage.k8s.io"
PRIORITY_CLASSES = "priorityclasses.scheduling.k8s.io"
RUNTIME_CLASSES = "runtimeclasses.node.k8s.io"
INGRESS_CLASSES = "ingressclasses.networking.k8s.io"

CLASSES = (STORAGE_CLASSES, PRIORITY_CLASSES, RUNTIME_CLASSES, INGRESS_CLASSES)

DEPENDENCIES = (NAMESPACES, VOLUMES, CRDS, *CLASSES, CLUSTER_ROLE_BINDINGS)
"""The cluster-scoped resources that the objects of a namespace may need."""

NOISE = ("events", "events.events.k8s.io", "leases.coordination.k8s.io", "componentstatuses")
"""Resources that are not even read from a backup."""

OLD_INGRESSES = "ingresses.extensions"
"""Before Kubernetes 1.22, the same objects as `ingresses.networking.k8s.io`."""


def core_resource(plural: str, kind: str, *, namespaced: bool = True) -> ApiResource:
    return ApiResource(version="v1", plural=plural, kind=kind, namespaced=namespaced)


def is_custom(resource: str) -> bool:
    """True if the resource's group does not belong to Kubernetes."""
    group = resource.partition(".")[2]
    return "." in group and not group.endswith(".k8s.io")


def nested(item: object, *path: str) -> Json:
    """Return the map at this path, or an empty one. A custom resource can have any type in any field."""
    for field in path:
        item = item.get(field) if isinstance(item, dict) else None
    return item if isinstance(item, dict) else {}


def pick(source: Mapping[str, Any], *fields: str) -> Json:
    return {field: source[field] for field in fields if field in source}


def without(source: Mapping[str, Any] | None, fields: Collection[str]) -> Json:
    return {field: value for field, value in (source or {}).items() if field not in fields}


def drop_metadata(content: Json, field: str, keys: Collection[str]) -> None:
    """Remove these keys from a cleaned object. field: `labels` or `annotations`."""
    if remaining := without(content["metadata"].pop(field, None), keys):
        content["metadata"][field] = remaining


def key_of(item: Json) -> Key:
    return item["metadata"].get("namespace") or "", item["metadata"]["name"]


def labels_of(item: Json) -> Mapping[str, str]:
    return item["metadata"].get("labels") or {}


def annotations_of(item: Json) -> Mapping[str, str]:
    return item["metadata"].get("annotations") or {}


def owners_of(item: Json) -> list[Json]:
    return item["metadata"].get("ownerReferences") or []


def controller_of(item: Json) -> Json:
    """Return the reference to the owner that controls the object; empty if there is none."""
    return next((owner for owner in owners_of(item) if owner.get("controller")), {})


def conditions_of(item: Json) -> list[Json]:
    """Return `status.conditions`, with an empty map in place of any entry that is not a map."""
    conditions = nested(item, "status").get("conditions")
    return list(map(nested, conditions)) if isinstance(conditions, list) else []


def true_conditions(item: Json) -> set[str]:
    return {str(entry.get("type")) for entry in conditions_of(item) if str(entry.get("status")) == "True"}


def is_observed(workload: Json) -> bool:
    """True if the workload's controller has observed its current generation."""
    observed: int = nested(workload, "status").get("observedGeneration", 0)
    return observed >= int(workload["metadata"].get("generation", 1))


def partition_of(workload: Json) -> int:
    return int(nested(workload, "spec", "updateStrategy", "rollingUpdate").get("partition", 0))


def with_replicas(workload: Json, replicas: int) -> Json:
    return workload | {"spec": nested(workload, "spec") | {"replicas": replicas}}


def managers_of(item: Json) -> set[str]:
    """Return the field managers: the programs that have written the object."""
    return {entry.get("manager", "") for entry in item["metadata"].get("managedFields") or ()}


def is_terminating(item: Json) -> bool:
    return bool(item["metadata"].get("deletionTimestamp"))


def collection_path(resource: ApiResource, namespace: str = "") -> str:
    """Return the API path of a resource's objects; of all namespaces if none is given."""
    prefix = f"/{'apis' if resource.group else 'api'}/{resource.api_version}"
    scope = f"/namespaces/{namespace}" if namespace and resource.namespaced else ""
    return f"{prefix}{scope}/{resource.plural}"


def object_path(resource: ApiResource, key: Key) -> str:
    return f"{collection_path(resource, key[0])}/{quote(key[1], safe=':')}"


_BEFORE = (
    (CRDS,),
    (NAMESPACES,),
    # Kubernetes deletes a token Secret whose ServiceAccount does not exist.
    (VOLUMES, *CLASSES, "limitranges", ACCOUNTS),
    # These two groups come before the workloads, whose controllers would create empty claims and new
    # passwords. Claims come first, because other rules depend on whether they get their data back.
    (CLAIMS,),
    (
        SECRETS,
        CONFIG_MAPS,
        SERVICES,
        ENDPOINTS,
        ROLE_BINDINGS,
        CLUSTER_ROLES,
        CLUSTER_ROLE_BINDINGS,
        "roles.rbac.authorization.k8s.io",
        "networkpolicies.networking.k8s.io",
    ),
)
_CUSTOM, _ADOPTED, _OTHERS, _LAST = range(len(_BEFORE), len(_BEFORE) + 4)


def rank(resource: str, *, with_status: bool = True) -> int:
    """Return the resource's position in the restore order. Objects of one rank are created in parallel.

    with_status: custom resources get their status back, which must happen before their operator starts.
    """
    for place, resources in enumerate(_BEFORE):
        if resource in resources:
            return place
    if with_status and is_custom(resource):
        return _CUSTOM
    if resource == REPLICA_SETS:
        # A ReplicaSet must exist before the Deployment that adopts it.
        return _ADOPTED
    # These go last: a new quota rejects objects until its usage is counted, a webhook until its pods run.
    is_last = resource in ("resourcequotas", "apiservices.apiregistration.k8s.io")
    return _LAST if is_last or resource.endswith(".admissionregistration.k8s.io") else _OTHERS


def group_by_rank(resources: Iterable[str], *, with_status: bool = True) -> list[list[str]]:
    key = partial(rank, with_status=with_status)
    return [list(group) for _, group in groupby(sorted(resources, key=key), key=key)]
