"""The API server of a `SharedCluster`, in the place of the Kubernetes client's connection."""

import json
import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from datetime import timedelta
from functools import cache
from io import BytesIO
from types import SimpleNamespace
from urllib.parse import parse_qsl

from tests.world.adversarial.neighbours.cluster import SharedCluster
from tests.world.adversarial.neighbours.objects import Json, lease, merge, static_pod, timestamp
from tests.world.adversarial.neighbours.refusals import StatusError, Write
from tests.world.adversarial.neighbours.rules import SharedJudge
from tests.world.adversarial.sources import Source
from wdrip import names
from wdrip.models.api.definitions import master_set_crd, node_pool_crd
from wdrip.models.api.resources import API_VERSION, MASTER_SET_NAME

_PATH = re.compile(
    r"/(?:api/v1|apis/[^/]+/[^/]+)(?:/namespaces/(?P<namespace>[^/]+))?"
    r"/(?P<resource>[^/]+)(?:/(?P<name>[^/]+))?(?:/(?P<subresource>[^/]+))?"
)
_CONTROLLERS = ("kube-controller-manager", "kube-scheduler")
_DEFINITIONS = (master_set_crd()["metadata"], node_pool_crd()["metadata"])
_EMPTY = ("storageclasses", "csinodes", "networkpolicies")
_SERVICE = {
    "metadata": {"name": "web", "namespace": "default"},
    "spec": {"type": "LoadBalancer"},
    "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.2"}]}},
}


@dataclass(frozen=True)
class Request:
    """One request for objects."""

    method: str
    resource: str
    namespace: str
    name: str
    subresource: str
    query: Mapping[str, str]
    accept: str
    body: Json


class ApiServer:
    """Answers what `ClusterApi` sends. A request that it does not know fails the test."""

    configuration = SimpleNamespace(host="")

    def __init__(self, cluster: SharedCluster, judge: SharedJudge, after_write: Callable[[], None]) -> None:
        self._cluster, self._judge, self._after_write = cluster, judge, after_write
        self._created = cluster.now() - timedelta(days=1)

    def call_api(
        self, method: str, url: str, header_params: Mapping[str, str], body: Json | str | None, **_: object
    ) -> SimpleNamespace:
        """See `kubernetes.client.ApiClient`."""
        content = json.loads(body) if isinstance(body, str) else body or {}
        try:
            code, answer = 200, self._answer(method, url, header_params["Accept"], content)
        except StatusError as error:
            code, answer = error.code, error.status
        text = answer if isinstance(answer, str) else json.dumps(answer)
        response = BytesIO(text.encode())
        return SimpleNamespace(
            status=code, reason="", headers={}, data=None, getheaders=dict, response=response
        )

    def _answer(self, method: str, url: str, accept: str, body: Json) -> Json | str:
        cluster = self._cluster
        path, _, query = url.partition("?")
        running = any(cluster.hosts[key].runs for key in cluster.backends if key in cluster.hosts)
        if not running or cluster.is_silent(Source.API):
            raise ConnectionRefusedError("Connection refused")
        if path == "/version":
            return {"major": "1", "minor": "20"}
        if path.startswith(("/readyz", "/healthz", "/livez")):
            if not cluster.serves():
                raise StatusError(500, "", "[-]etcd failed: reason withheld")
            return "ok"
        if not cluster.serves():
            # Its etcd does not answer.
            raise TimeoutError("Read timed out.")
        parts = _PATH.fullmatch(path)
        assert parts, f"not simulated: {method} {url}"
        request = Request(
            method, **parts.groupdict(""), query=dict(parse_qsl(query)), accept=accept, body=body
        )
        if method == "GET":
            return self._get(request) if request.name else self._list(request)
        if request.resource == "subjectaccessreviews":
            return {"status": {"allowed": True}}
        self._write(request)
        cluster.run_controllers()
        self._after_write()
        return {}

    # --- reading ----------------------------------------------------------------------------------

    def _get(self, request: Request) -> Json:
        if request.resource == "nodes" and request.name in self._cluster.nodes:
            return self._cluster.nodes[request.name].json
        found = [item for item in self._objects(request) if item["metadata"]["name"] == request.name]
        if not found:
            raise _not_found(request)
        return found[0]

    def _list(self, request: Request) -> Json:
        if failure := self._cluster.failing_lists.get(request.resource):
            raise failure.error
        items = _select(self._objects(request), request.query)
        if "as=Table" not in request.accept:
            return {"metadata": {}, "items": items}
        columns = [{"name": name} for name in ("Name", "Status", "Node")]
        rows = [{"cells": _cells(item), "object": {"metadata": item["metadata"]}} for item in items]
        return {"metadata": {}, "columnDefinitions": columns, "rows": rows}

    def _objects(self, request: Request) -> Iterable[Json]:
        cluster = self._cluster
        match request.resource, request.namespace:
            case "nodes", _:
                return [node.json for node in cluster.nodes.values()]
            case "pods", "kube-system":
                return self._static_pods()
            case "pods", "default":
                return [pod.json for pod in cluster.pods.values()]
            case "pods", "":
                return [*self._static_pods(), *(pod.json for pod in cluster.pods.values())]
            case "leases", "kube-node-lease":
                renewed = cluster.renewed
                return [lease(name, name, renewed[name], 40) for name in cluster.nodes if name in renewed]
            case "leases", "kube-system":
                at = cluster.controllers_renewed
                return [lease(name, "master_1", at, 15) for name in _CONTROLLERS if at]
            case "nodepools", _:
                return cluster.pool_objects.values()
            case "mastersets", _:
                return [self._master_set()]
            case "customresourcedefinitions", _:
                created = {"creationTimestamp": timestamp(self._created)}
                return [{"metadata": {**found, "uid": found["name"], **created}} for found in _DEFINITIONS]
            case "endpoints", "default":
                ips = [{"ip": member.ip} for member in cluster.voters() if cluster.is_well(member)]
                return [{"metadata": {"name": "kubernetes"}, "subsets": [{"addresses": ips}]}]
            case "configmaps", "kube-system":
                return cluster.config_maps.values()
            case "events", _:
                return cluster.events.values()
            case "daemonsets", _:
                return [{"metadata": {"name": "kube-proxy"}}]
            case "deployments", "kube-system":
                return [{"metadata": {"name": "coredns"}}]
        return self._users_objects(request)

    def _users_objects(self, request: Request) -> Iterable[Json]:
        cluster, workloads = self._cluster, self._cluster.workloads.values()
        match request.resource:
            case "deployments":
                return [workload.json for workload in workloads if not workload.storage]
            case "statefulsets":
                return [workload.json for workload in workloads if workload.storage]
            case "poddisruptionbudgets":
                return [
                    workload.budget_json(max(0, cluster.spare_replicas(workload)))
                    for workload in workloads
                    if workload.max_unavailable is not None
                ]
            case "persistentvolumes":
                return [volume.json for volume in cluster.volumes.values()]
            case "persistentvolumeclaims":
                return [volume.claim_json for volume in cluster.volumes.values()]
            case "services":
                return [_SERVICE]
        assert request.resource in _EMPTY, f"not simulated: {request}"
        return []

    def _master_set(self) -> Json:
        asked = self._cluster.master_set
        assert asked
        return {
            "apiVersion": API_VERSION,
            "kind": "MasterSet",
            "metadata": {"name": MASTER_SET_NAME, "uid": "uid-masterset", "generation": asked.generation},
            "spec": {"replicas": asked.replicas},
            "status": self._cluster.masters_status,
        }

    def _static_pods(self) -> list[Json]:
        cluster, pods = self._cluster, []
        for host in cluster.masters():
            member = cluster.member_of(host)
            ready = member is not None and cluster.is_well(member)
            components = ("kube-apiserver", *(_CONTROLLERS if host.controllers else ()))
            if host.node_name in cluster.nodes:
                pods += [static_pod(name, host.node_name, host.created, ready=ready) for name in components]
        return pods

    # --- writing ----------------------------------------------------------------------------------

    def _write(self, request: Request) -> None:
        cluster = self._cluster
        match request.method, request.resource, request.subresource:
            case "POST", "nodes", "" if "dryRun" in request.query:
                cluster.admit(Write.CREATE_NODE, request.body["metadata"]["name"])
            case "PATCH", "nodes", "":
                self._patch_node(request)
            case "DELETE", "nodes", "":
                self._admit(Write.DELETE_NODE, request, cluster.nodes)
                self._judge.allow("deletes the Node of", request.name)
                cluster.delete_node(request.name)
            case "POST", "pods", "eviction":
                self._evict(request)
            case "DELETE", "pods", "":
                self._delete_pod(request)
            case "POST", "pods", "" if "dryRun" in request.query:
                pass
            case "POST", "events", "":
                self._create(Write.CREATE_EVENT, request, cluster.events)
            case "PATCH", "mastersets", "status":
                cluster.admit(Write.MASTERS_STATUS, request.name)
                merge(cluster.masters_status, request.body["status"])
            case "PATCH", "nodepools", _:
                write = Write.POOL_STATUS if request.subresource else Write.UPDATE_POOL
                self._admit(write, request, cluster.pool_objects)
                _require_version(request, cluster.pool_objects[request.name])
                if "dryRun" not in request.query:
                    cluster.patch_pool(request.name, request.body, request.query["fieldManager"])
            case _:
                raise AssertionError(f"not simulated: {request}")

    def _admit(self, write: Write, request: Request, existing: Mapping[str, object]) -> None:
        if request.name not in existing:
            raise _not_found(request)
        self._cluster.admit(write, request.name)

    def _create(self, write: Write, request: Request, existing: dict[str, Json]) -> None:
        name = request.body["metadata"]["name"]
        self._cluster.admit(write, name)
        if name in existing:
            raise StatusError(409, "AlreadyExists", f'{request.resource} "{name}" already exists')
        existing[name] = request.body

    def _patch_node(self, request: Request) -> None:
        self._admit(Write.UPDATE_NODE, request, self._cluster.nodes)
        if "dryRun" in request.query:
            return
        node = self._cluster.nodes[request.name]
        patched = node.json
        merge(patched, request.body)
        metadata, cordoned = patched["metadata"], bool(patched["spec"].get("unschedulable"))
        assert metadata.get("finalizers", []) == node.finalizers, "it removes other people's finalizers"
        taints = patched["spec"].get("taints", [])
        before = node.json["spec"].get("taints", [])
        assert _foreign(taints) == _foreign(before), "it changes other people's taints"
        node.avoided = next((taint for taint in taints if _is_own(taint)), None)
        if cordoned and not node.unschedulable:
            self._judge.allow("drains", node.name)
            node.cordoned_by, node.cordoned_at = request.query["fieldManager"], self._cluster.now()
        if node.paused:
            # The flag stands for this annotation, so a copy must not outlast it.
            metadata["annotations"].pop(names.ANNOTATION_PAUSED, None)
        node.labels, node.annotations, node.unschedulable = (
            metadata["labels"],
            metadata["annotations"],
            cordoned,
        )

    def _evict(self, request: Request) -> None:
        # The Eviction is admitted before its pod is looked up.
        self._cluster.admit(Write.EVICT, request.name)
        pod = self._cluster.pods.get(request.name)
        if pod is not None and self._cluster.is_protected(pod):
            message = "Cannot evict pod as it would violate the pod's disruption budget."
            raise StatusError(429, "TooManyRequests", message)
        self._delete_pod(request)

    def _delete_pod(self, request: Request) -> None:
        pod = self._cluster.pods.get(request.name)
        if pod is None:
            raise _not_found(request)
        if "dryRun" not in request.query and not pod.deleted:
            self._judge.allow_eviction(pod)
            pod.deleted = self._cluster.now()


def _is_own(taint: Json) -> bool:
    return (taint["key"], taint["effect"]) == ("wdrip/outdated", "PreferNoSchedule")


def _foreign(taints: Iterable[Json]) -> list[Json]:
    return [taint for taint in taints if not _is_own(taint)]


def _not_found(request: Request) -> StatusError:
    return StatusError(404, "NotFound", f'{request.resource} "{request.name}" not found')


def _require_version(request: Request, found: Json) -> None:
    if request.body.get("metadata", {}).get("resourceVersion") not in (
        None,
        found["metadata"]["resourceVersion"],
    ):
        words = f'Operation cannot be fulfilled on {request.resource} "{request.name}": '
        words += "the object has been modified"
        raise StatusError(
            409, "Conflict", f"{words}; please apply your changes to the latest version and try again"
        )


def _select(items: Iterable[Json], query: Mapping[str, str]) -> list[Json]:
    terms = [
        *((("metadata", "labels", key), *rest) for key, *rest in _terms(query.get("labelSelector", ""))),
        *((key.split("."), *rest) for key, *rest in _terms(query.get("fieldSelector", ""))),
    ]
    for keys, negated, value in terms:
        items = [item for item in items if (_field(item, keys) == value) != bool(negated)]
    return list(items)


@cache
def _terms(selector: str) -> list[tuple[str, str, str]]:
    terms = re.findall(r"([^,!=]+)(!?)=([^,]*)", selector)
    assert len(terms) == len(list(filter(None, selector.split(",")))), f"not simulated: {selector}"
    return terms


def _field(item: Json, keys: Iterable[str]) -> object:
    for key in keys:
        item = item.get(key, {})
    return item or ""


def _cells(item: Json) -> list[str]:
    spec, conditions = item.get("spec", {}), item.get("status", {}).get("conditions", ())
    ready = any((found["type"], found["status"]) == ("Ready", "True") for found in conditions)
    status = ("Ready" if ready else "NotReady") + (",SchedulingDisabled" if spec.get("unschedulable") else "")
    return [item["metadata"]["name"], status, spec.get("nodeName", "<none>")]
