"""The API server of one cluster, reached over TLS with a client certificate of its own authority."""

import json
import os
import re
import tempfile
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from wdrip.clients.errors import (
    AlreadyExistsError,
    EtcdCheckError,
    NotFoundError,
    UnreadableError,
    translate_errors,
)
from wdrip.clients.kubernetes.objects import FIELD_MANAGER, node_state
from wdrip.errors import UnreachableError, WdripError
from wdrip.models.api.resources import API_VERSION, MASTER_SET_NAME, adapt_to_server
from wdrip.models.observation.cluster import NodeState
from wdrip.security import pki
from wdrip.security.bundle import SecretsBundle

if TYPE_CHECKING:
    from kubernetes.client import ApiClient
    from urllib3 import HTTPResponse

REQUEST_SECONDS = 15
"""Time limit of one request: far above what a healthy API server needs, far below any step's deadline."""

REACH_SECONDS = 5
"""Time limit of a request that the server answers from memory."""

WEBHOOK_SECONDS = 35
"""Time limit of a request whose refusal must be named: a webhook that does not answer takes up to 30 s."""

ETCD_CHECK = "/readyz/etcd"
"""The API server's own check: it reads a key through etcd's quorum, and answers with one word."""

ANSWER_SECONDS = 30
"""Time limit of a whole answer: a server that always sends a little more must not keep a thread for ever."""

MOST_BYTES = 256 * 2**20
"""Of one answer: all pods of 1,000 Nodes are 100 MB."""

SESSION = "wdrip"
ADMINISTRATORS = ("system:masters",)
"""User and groups of wdrip's sessions."""


Json = dict[str, Any]

MASTER_SETS = f"/apis/{API_VERSION}/mastersets"
NODE_POOLS = f"/apis/{API_VERSION}/nodepools"
NODES = "/api/v1/nodes"
PODS = "/api/v1/pods"
_DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
_STORAGE = "/apis/storage.k8s.io/v1"
_LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"

SYSTEM = "kube-system"
"""The namespace of the cluster's own add-ons."""

_SYSTEM_OBJECTS = {
    "configmaps": f"/api/v1/namespaces/{SYSTEM}/configmaps",
    "daemonsets": f"/apis/apps/v1/namespaces/{SYSTEM}/daemonsets",
    "deployments": f"/apis/apps/v1/namespaces/{SYSTEM}/deployments",
}
_SYSTEM_LEASES = f"/apis/coordination.k8s.io/v1/namespaces/{SYSTEM}/leases"
_SYSTEM_PODS = f"/api/v1/namespaces/{SYSTEM}/pods"

LOG_LINES = 500
"""Of a container's log, from its end: a Go program that crashes writes every goroutine's stack after the line
that says why."""
_LOG_SECONDS = 3
"""Time limit of reading a log from the kubelet, which may be away."""

_APPLY = "application/apply-patch+yaml"
"""Media type of a server-side apply; JSON is YAML, too."""

_JSON = "application/json"
_METADATA = f"{_JSON};as=PartialObjectMetadata;v=v1;g=meta.k8s.io"
TABLE = f"{_JSON};as=Table;v=v1;g=meta.k8s.io"
"""Media types of objects: whole, without spec and status, and as the rows that `kubectl get` shows."""

_PAGE = 500
"""Objects per page, as in kubectl."""

_MOST_SINGLE_NODES = 10
"""More Nodes than this are read in one list."""

_CRON_JOB_V1_SINCE = 21

_POLICY_V1_SINCE = 22
"""Minor version from which the eviction of policy/v1 is served; before, v1beta1's."""


class ClusterApi:
    """Typed calls to one cluster's API. Raises PermanentError and TemporaryError only."""

    manages_pod_network = True
    """Whether wdrip provides the pod network; otherwise a Node counts as ready without it."""

    def __init__(self, api: "ApiClient") -> None:
        self._api = api
        self.request_seconds: float = REQUEST_SECONDS
        """Time limit of a request that has none of its own."""

    @classmethod
    @contextmanager
    def open(cls, server: str, bundle: SecretsBundle) -> Iterator["ClusterApi"]:
        """A session with the API server at the URL `server`, as a cluster administrator.

        The Kubernetes client reads certificates from files only: they are in a directory of mode 0700 that is
        removed when the session ends.
        """
        from kubernetes.client import ApiClient, Configuration

        pair = pki.issue_session(bundle.cluster_ca, SESSION, ADMINISTRATORS)
        with tempfile.TemporaryDirectory(prefix="wdrip-") as folder:
            configuration = Configuration(host=server)
            configuration.ssl_ca_cert = write_secret(folder, "ca.crt", bundle.cluster_ca.certificate)
            configuration.cert_file = write_secret(folder, "client.crt", pair.certificate)
            configuration.key_file = write_secret(folder, "client.key", pair.key)
            # Temporal retries; the client's own retries would hide failures.
            configuration.retries = False
            with ApiClient(configuration) as api:
                yield cls(api)

    def check_health(self) -> None:
        """Return if the API server reads from etcd; without etcd it still answers from its cache.

        Raises TemporaryError quickly if it does not. The kernel of a machine that hangs still accepts
        connections, and each request would time out.
        """
        doing = "reach the API server"
        if self._send("GET", ETCD_CHECK, doing, seconds=REACH_SECONDS, server_error=EtcdCheckError) != "ok":
            raise UnreadableError(f"cannot {doing}: this is not what an API server sends")

    def nodes(self) -> list[NodeState]:
        """All Nodes, without their leases."""
        return [node_state(each, manages_pod_network=self.manages_pod_network) for each in self.list_nodes()]

    def node(self, name: str) -> NodeState | None:
        """The Node of that name, without its lease; None when there is none."""
        found = self._read(f"{NODES}/{name}", f"read node {name}")
        return None if found is None else node_state(found, manages_pod_network=self.manages_pod_network)

    def apply_crd(self, definition: dict[str, Any]) -> None:
        """Create a CustomResourceDefinition, or update the existing one to this state."""
        from kubernetes.client import ApiextensionsV1Api

        # The client's methods also accept a plain mapping; their annotations have only their own classes.
        api: Any = ApiextensionsV1Api(self._api)
        definition = adapt_to_server(definition, lambda: self.minor_version)
        name = definition["metadata"]["name"]
        try:
            with translate_errors(f"create definition {name}"):
                api.create_custom_resource_definition(
                    definition, field_manager=FIELD_MANAGER, _request_timeout=REQUEST_SECONDS
                )
        except AlreadyExistsError:
            with translate_errors(f"update definition {name}"):
                api.patch_custom_resource_definition(
                    name, definition, field_manager=FIELD_MANAGER, _request_timeout=REQUEST_SECONDS
                )

    def is_established(self, definition: str) -> bool:
        """Whether the API server serves the kind of this CustomResourceDefinition yet."""
        from kubernetes.client import ApiextensionsV1Api

        with translate_errors(f"read definition {definition}"):
            found = ApiextensionsV1Api(self._api).read_custom_resource_definition(
                definition, _request_timeout=REQUEST_SECONDS
            )
        conditions = (found.status.conditions if found.status else None) or []
        return any(each.type == "Established" and each.status == "True" for each in conditions)

    def crd(self, name: str) -> Json | None:
        """The CustomResourceDefinition of that name with only its metadata; None when there is none."""
        return self._read(f"{_DEFINITIONS}/{name}", f"read definition {name}", _METADATA)

    def create_if_missing(self, plural: str, manifest: dict[str, Any]) -> None:
        """Create a cluster-scoped object; an existing one belongs to the person and is left unchanged."""
        from kubernetes.client import CustomObjectsApi

        group, _, version = manifest["apiVersion"].partition("/")
        try:
            with translate_errors(f"create {manifest['kind']} {manifest['metadata']['name']}"):
                CustomObjectsApi(self._api).create_cluster_custom_object(
                    group,
                    version,
                    plural,
                    manifest,
                    field_manager=FIELD_MANAGER,
                    _request_timeout=REQUEST_SECONDS,
                )
        except AlreadyExistsError:
            return

    def apply(self, manifest: Json, manager: str = FIELD_MANAGER) -> None:
        """Create the object, or give an existing one the manifest's fields (server-side apply).

        Fields that the same manager applied before and that the manifest lacks are removed.
        Raises NotFoundError when the API server does not serve its kind, or its namespace does not exist.
        """
        version, kind, metadata = manifest["apiVersion"], manifest["kind"], manifest["metadata"]
        doing = f"apply {kind} {metadata['name']}"
        served = f"/apis/{version}" if "/" in version else f"/api/{version}"
        # A group without a version is served, too, and has no resources.
        resources = self._call("GET", served, doing).get("resources", ())
        # Names with a slash are parts of an object, such as its status.
        found = next((each for each in resources if each["kind"] == kind and "/" not in each["name"]), None)
        if found is None:
            raise NotFoundError(f"cannot {doing}: {version} has no kind {kind}")
        place = f"namespaces/{metadata.get('namespace') or 'default'}/" if found["namespaced"] else ""
        path = f"{served}/{place}{found['name']}/{quote(metadata['name'])}"
        query = f"fieldManager={manager}&force=true"
        self._send("PATCH", f"{path}?{query}", doing, json.dumps(_with_protocols(manifest)), kind=_APPLY)

    def list_nodes(self) -> list[Json]:
        """All Nodes, as JSON."""
        return self._list(NODES, "list the cluster's nodes")

    def list_node_summaries(self) -> list[Json]:
        """As `list_nodes`, but a Node that is Ready and not cordoned may have no more than its metadata and
        the status of that condition. Most of a Node is the list of its images."""
        rows = self._rows(NODES, "list the cluster's nodes", "includeObject=Metadata")
        others = [each["Name"] for each in rows if each["Status"] != "Ready"]
        if len(others) > _MOST_SINGLE_NODES:
            return self.list_nodes()
        try:
            whole = {name: self._call("GET", f"{NODES}/{name}", f"read node {name}") for name in others}
        except NotFoundError:
            return self.list_nodes()
        ready = {"conditions": [{"type": "Ready", "status": "True"}]}
        return [whole.get(each["Name"], {"metadata": each["metadata"], "status": ready}) for each in rows]

    def node_images(self, name: str) -> frozenset[str]:
        """The complete names of the images on that Node's machine, as its kubelet reports them; none when
        there is no such Node."""
        found = self._read(f"{NODES}/{name}", f"read the images of node {name}") or {}
        images = found.get("status", {}).get("images") or ()
        return frozenset(name for each in images for name in each.get("names") or ())

    def list_node_leases(self) -> list[Json]:
        """The leases that kubelets renew, as JSON, named like their Nodes."""
        return self._list(_LEASES, "list the nodes' leases")

    def system_lease(self, name: str) -> Json | None:
        """A lease of kube-system, as JSON; None when there is none."""
        return self._read(f"{_SYSTEM_LEASES}/{name}", f"read the lease {name}")

    def api_server_addresses(self) -> list[str]:
        """The addresses in the Endpoints `default/kubernetes`: the API servers that can write to etcd."""
        path = "/api/v1/namespaces/default/endpoints/kubernetes"
        subsets = self._call("GET", path, "read the API servers' Endpoints").get("subsets") or ()
        return sorted(address["ip"] for subset in subsets for address in subset.get("addresses") or ())

    def is_allowed(self, groups: Sequence[str], attributes: Mapping[str, str]) -> bool:
        """Whether a member of these groups may make a request with these `resourceAttributes`."""
        version, doing = "authorization.k8s.io/v1", "review a permission"
        spec = {"groups": list(groups), "resourceAttributes": dict(attributes)}
        body = {"apiVersion": version, "kind": "SubjectAccessReview", "spec": spec}
        return bool(
            self._call("POST", f"/apis/{version}/subjectaccessreviews", doing, body)["status"]["allowed"]
        )

    def list_pods(self, node: str = "", *, cached: bool = False) -> list[Json]:
        """All pods as the server's cache has them, or those on a Node as they are, as JSON.

        All of them are megabytes, which cost etcd nothing this way. The cache may be old: no decision that
        cannot be taken back may depend on it alone.

        cached: a Node's come from the cache, too. Otherwise 1.20 reads all pods from etcd to find them.
        """
        version = "&resourceVersion=0" if cached else ""
        selector = f"fieldSelector=spec.nodeName%3D{node}{version}" if node else "resourceVersion=0"
        return self._list(PODS, "list the pods", selector)

    def count_pods(self) -> Mapping[str, int]:
        """How many pods that have not ended are on each Node, by its name, as the server's cache has them."""
        selector = quote("spec.nodeName!=,status.phase!=Succeeded,status.phase!=Failed")
        query = f"includeObject=None&resourceVersion=0&fieldSelector={selector}"
        return Counter(each["Node"] for each in self._rows(PODS, "count the pods", query))

    def list_api_server_pods(self) -> list[Json]:
        """The pods of the API servers as the server's cache has them, as JSON."""
        selector = "labelSelector=component%3Dkube-apiserver&resourceVersion=0"
        return self._list(_SYSTEM_PODS, "list the pods of the API servers", selector)

    def list_services(self) -> list[Json]:
        """All Services, as JSON."""
        return self._list("/api/v1/services", "list the services")

    def list_cron_jobs(self) -> list[Json]:
        """All CronJobs, as JSON."""
        version = "v1" if self.minor_version >= _CRON_JOB_V1_SINCE else "v1beta1"
        return self._list(f"/apis/batch/{version}/cronjobs", "list the cron jobs")

    def list_claims(self) -> list[Json]:
        """All PersistentVolumeClaims, as JSON."""
        return self._list("/api/v1/persistentvolumeclaims", "list the volume claims")

    def list_volumes(self) -> list[Json]:
        """All PersistentVolumes, as JSON."""
        return self._list("/api/v1/persistentvolumes", "list the volumes")

    def list_storage_classes(self) -> list[Json]:
        """All StorageClasses, as JSON."""
        return self._list(f"{_STORAGE}/storageclasses", "list the storage classes")

    def list_csi_nodes(self) -> list[Json]:
        """All CSINodes, as JSON: the volume drivers of each Node, named like it."""
        return self._list(f"{_STORAGE}/csinodes", "list the volume drivers of the nodes")

    def list_system_pods(self) -> list[Json]:
        """The pods of kube-system, as JSON."""
        return self._list(_SYSTEM_PODS, f"list the pods of {SYSTEM}")

    def list_system_objects(self, plural: str) -> list[Json]:
        """The `daemonsets`, `deployments` or `configmaps` of kube-system, as JSON."""
        return self._list(_SYSTEM_OBJECTS[plural], f"list the {plural} of {SYSTEM}")

    def list_system_names(self, plural: str) -> list[str]:
        """Only the names of `list_system_objects`."""
        rows = self._rows(_SYSTEM_OBJECTS[plural], f"list the {plural} of {SYSTEM}", "includeObject=None")
        return [each["Name"] for each in rows]

    def system_object(self, plural: str, name: str) -> Json | None:
        """One of `list_system_objects`; None when there is none."""
        return self._read(f"{_SYSTEM_OBJECTS[plural]}/{name}", f"read {plural} {name}")

    def change_system_object(self, plural: str, found: Json, changes: Json) -> None:
        """Merge `changes` into one of `list_system_objects`, unless it changed since it was read.

        Raises TemporaryError when it did.
        """
        metadata = found["metadata"]
        body = {**changes, "metadata": {"resourceVersion": metadata["resourceVersion"]}}
        self._patch(
            f"{_SYSTEM_OBJECTS[plural]}/{metadata['name']}", body, f"change {plural} {metadata['name']}"
        )

    def system_log(self, pod: str, container: str, *, previous: bool) -> str:
        """The last LOG_LINES of a container's log in kube-system; previous: of its previous run.

        Raises PermanentError or TemporaryError when its kubelet does not return it.
        """
        query = f"container={container}&tailLines={LOG_LINES}&previous={str(previous).lower()}"
        path = f"{_SYSTEM_PODS}/{pod}/log?{query}"
        return self._send("GET", path, f"read the log of {pod}", accept="*/*", seconds=_LOG_SECONDS)

    def list_kubelet_events(self, reason: str) -> list[Json]:
        """What kubelets reported about their Nodes in the last hour, as JSON. reason: of the Events."""
        selector = f"involvedObject.kind=Node,reason={reason},source=kubelet"
        path = "/api/v1/namespaces/default/events"
        return self._list(path, f"list the Events {reason} of kubelets", f"fieldSelector={quote(selector)}")

    def list_budgets(self) -> list[Json]:
        """All PodDisruptionBudgets, as JSON with their `apiVersion`."""
        version = self._policy
        found = self._list(f"/apis/policy/{version}/poddisruptionbudgets", "list the disruption budgets")
        return [{**each, "apiVersion": f"policy/{version}"} for each in found]

    def master_set(self) -> Json | None:
        """The MasterSet, as JSON; None when there is none."""
        return self._read(f"{MASTER_SETS}/{MASTER_SET_NAME}", "read the MasterSet")

    def node_pools(self) -> list[Json]:
        """All NodePools, as JSON; none when the kind is not served."""
        return self.served_node_pools() or []

    def served_node_pools(self) -> list[Json] | None:
        """All NodePools, as JSON; None when the kind is not served (any more)."""
        try:
            return self._list(NODE_POOLS, "list the node pools")
        except NotFoundError:
            return None

    def node_pool(self, name: str) -> Json | None:
        """The NodePool of that name, as JSON; None when there is none."""
        return self._read(f"{NODE_POOLS}/{name}", f"read node pool {name}")

    def set_status(self, path: str, name: str, status: Mapping[str, Any]) -> None:
        """Write the status of a MasterSet (path MASTER_SETS) or NodePool (NODE_POOLS); one that is gone is
        ignored."""
        try:
            self._patch(f"{path}/{name}/status", {"status": dict(status)}, f"write the status of {name}")
        except NotFoundError:
            return

    def set_replicas(self, replicas: int) -> None:
        """Write the MasterSet's `spec.replicas`. Raises NotFoundError when there is none."""
        self._patch(f"{MASTER_SETS}/{MASTER_SET_NAME}", {"spec": {"replicas": replicas}}, "scale the masters")

    def set_desired_capacity(self, pool: str, desired: int) -> None:
        """Write a pool's `spec.infra.desiredCapacity`. Raises NotFoundError when there is no such pool."""
        body = {"spec": {"infra": {"desiredCapacity": desired}}}
        self._patch(f"{NODE_POOLS}/{pool}", body, f"scale node pool {pool}", WEBHOOK_SECONDS)

    def set_finalizers(self, pool: Json, finalizers: list[str]) -> None:
        """Write a NodePool's finalizers, unless it was changed since it was read; one that is gone is
        ignored.

        Raises TemporaryError when it did.
        """
        metadata = pool["metadata"]
        body = {
            "metadata": {"finalizers": finalizers, "resourceVersion": metadata["resourceVersion"]},
        }
        try:
            self._patch(f"{NODE_POOLS}/{metadata['name']}", body, f"mark node pool {metadata['name']}")
        except NotFoundError:
            return

    def delete_node_pool(self, name: str) -> None:
        """Delete a NodePool; one that is gone counts as deleted."""
        try:
            self._call("DELETE", f"{NODE_POOLS}/{name}", f"delete node pool {name}")
        except NotFoundError:
            return

    def label_node(self, node: str, labels: Mapping[str, str]) -> None:
        """Add labels to a Node; one that is gone is ignored."""
        try:
            self._patch(f"{NODES}/{node}", {"metadata": {"labels": dict(labels)}}, f"label {node}")
        except NotFoundError:
            return

    def set_unschedulable(self, node: str, unschedulable: bool) -> bool:
        """Cordon or uncordon a Node; False when there is none."""
        try:
            body = {"spec": {"unschedulable": unschedulable}}
            self._patch(f"{NODES}/{node}", body, f"cordon {node}", WEBHOOK_SECONDS)
        except NotFoundError:
            return False
        return True

    def evict(self, namespace: str, pod: str) -> str:
        """Evict a pod; returns why that was rejected, empty when it was not. A pod that is gone counts as
        evicted.

        A rejection says nothing of the next attempt: a disruption budget may allow it then (429, or 500 under
        two budgets), and so may an admission webhook (any status, or no answer in time). Raises
        UnreachableError when there is no API server.
        """
        body = {
            "apiVersion": f"policy/{self._policy}",
            "kind": "Eviction",
            "metadata": {"name": pod, "namespace": namespace},
        }
        path = f"/api/v1/namespaces/{namespace}/pods/{pod}/eviction"
        try:
            self._call("POST", path, f"evict {namespace}/{pod}", body, seconds=WEBHOOK_SECONDS)
        except NotFoundError:
            return ""
        except UnreachableError:
            raise
        except WdripError as error:
            return str(error)
        return ""

    def change_node_pool(self, name: str, changes: Json) -> None:
        """Merge `changes` into a NodePool; null removes a field. Raises NotFoundError when there is none."""
        self._patch(f"{NODE_POOLS}/{name}", changes, f"change node pool {name}")

    def delete_pods(self, namespace: str, labels: str, except_on: str = "") -> None:
        """Delete the pods with these labels (`key=value`), except on that Node; controllers recreate them."""
        path = f"/api/v1/namespaces/{namespace}/pods?labelSelector={quote(labels)}"
        if except_on:
            # Those that wait for a Node have seen nothing yet.
            path += f"&fieldSelector={quote(f'spec.nodeName!=,spec.nodeName!={except_on}')}"
        self._call("DELETE", path, f"delete the pods {labels}")

    def delete_node(self, name: str) -> None:
        """Delete a Node; one that is gone counts as deleted."""
        try:
            self._send("DELETE", f"{NODES}/{name}", f"delete node {name}", seconds=WEBHOOK_SECONDS)
        except NotFoundError:
            return

    def list_admission_rules(self, plural: str) -> list[Json]:
        """The objects of that kind of admissionregistration.k8s.io, as JSON; none when it is not served."""
        try:
            return self._list(f"/apis/admissionregistration.k8s.io/v1/{plural}", f"list the {plural}")
        except NotFoundError:
            return []

    def list_daemon_sets(self) -> list[Json]:
        """The DaemonSets of all namespaces, as JSON."""
        return self._list("/apis/apps/v1/daemonsets", "list the DaemonSets")

    def service(self, namespace: str, name: str) -> Json | None:
        """That Service, as JSON; None when there is none."""
        return self._read(f"/api/v1/namespaces/{namespace}/services/{name}", f"read Service {name}")

    def dry_run_create(self, path: str, manifest: Json) -> None:
        """A dry run: admission judges the object, and nothing is stored."""
        self._call("POST", f"{path}?dryRun=All", f"create a {manifest['kind']}", manifest)

    def add_event(self, event: Mapping[str, Any]) -> None:
        """Create an Event; an existing one of that name means that this is a repetition."""
        try:
            namespace = event["metadata"]["namespace"]
            self._call("POST", f"/api/v1/namespaces/{namespace}/events", "write an event", dict(event))
        except AlreadyExistsError:
            return

    @cached_property
    def minor_version(self) -> int:
        """Of the API server: 37 for 1.37."""
        version = self._call("GET", "/version", "read the API server's version")
        # Some distributions write `20+`.
        return int(re.sub(r"\D", "", version["minor"]))

    @property
    def _policy(self) -> str:
        return "v1" if self.minor_version >= _POLICY_V1_SINCE else "v1beta1"

    def _read(self, path: str, doing: str, accept: str = _JSON) -> Json | None:
        try:
            return self._call("GET", path, doing, accept=accept)
        except NotFoundError:
            return None

    def _list(self, path: str, doing: str, selector: str = "") -> list[Json]:
        items: list[Json] = []
        for page in self._pages(path, doing, selector):
            if "items" not in page:
                raise UnreadableError(f"cannot {doing}: the answer is not a list")
            items += page["items"] or ()
        return items

    def _rows(self, path: str, doing: str, selector: str) -> list[Json]:
        """The cells of each row by the names of their columns, with what the row includes of its object."""
        rows = []
        for page in self._pages(path, doing, selector, TABLE):
            if "rows" not in page:
                raise UnreadableError(f"cannot {doing}: the answer is not a table")
            columns = [each["name"] for each in page.get("columnDefinitions") or ()]
            rows += [
                dict(zip(columns, each["cells"], strict=True)) | (each.get("object") or {})
                for each in page["rows"] or ()
            ]
        return rows

    def _pages(self, path: str, doing: str, selector: str, accept: str = _JSON) -> Iterator[Json]:
        token = ""
        while True:
            query = "&".join(filter(None, (f"limit={_PAGE}", selector, token and f"continue={token}")))
            page = self._call("GET", f"{path}?{query}", doing, accept=accept)
            yield page
            token = page.get("metadata", {}).get("continue") or ""
            if not token:
                return

    def _patch(self, path: str, body: Json, doing: str, seconds: float | None = None) -> None:
        self._call("PATCH", f"{path}?fieldManager={FIELD_MANAGER}", doing, body, seconds=seconds)

    def _call(
        self,
        method: str,
        path: str,
        doing: str,
        body: Json | None = None,
        accept: str = _JSON,
        seconds: float | None = None,
    ) -> Json:
        """Plain JSON: the client's classes have only the API versions of its own time, and reject nulls that
        older servers send."""
        text = self._send(method, path, doing, body, accept, seconds)
        try:
            answer = json.loads(text)
        except (ValueError, RecursionError):
            answer = None
        if not isinstance(answer, dict):
            raise UnreadableError(f"cannot {doing}: this is not what an API server sends")
        return answer

    def _send(
        self,
        method: str,
        path: str,
        doing: str,
        body: Json | str | None = None,
        accept: str = _JSON,
        seconds: float | None = None,
        kind: str = "",
        server_error: type[WdripError] | None = None,
    ) -> str:
        """The text of the answer.

        kind: the body's media type, if it is not the method's usual one. server_error: raised for status 500.
        """
        from kubernetes.client.exceptions import ApiException

        kind = kind or ("application/merge-patch+json" if method == "PATCH" else _JSON)
        # Servers compress what is larger than 128 kB, to a tenth.
        headers = {"Accept": accept, "Accept-Encoding": "gzip", "Content-Type": kind}
        with translate_errors(doing):
            response = self._api.call_api(
                method,
                self._api.configuration.host + path,
                header_params=headers,
                body=body,
                _request_timeout=seconds or self.request_seconds,
            )
            text = _read(response.response, doing).decode(errors="replace")
            if server_error and response.status == 500:
                raise server_error(f"cannot {doing}: {text.strip()}")
            if not 200 <= response.status < 300:
                raise ApiException.from_response(http_resp=response, body=text, data=None)
        return text


def _read(response: "HTTPResponse", doing: str) -> bytes:
    """The body. The client's own time limit is for each piece of it, and it would read without an end."""
    parts, size, until = list[bytes](), 0, time.monotonic() + ANSWER_SECONDS
    while part := response.read1(2**16):
        parts.append(part)
        size += len(part)
        if size > MOST_BYTES or time.monotonic() > until:
            response.close()
            raise UnreadableError(f"cannot {doing}: the answer has no end, after {size} bytes")
    return b"".join(parts)


def _with_protocols(manifest: Json) -> Json:
    """A Service with the default protocol written out: an API server of 1.20 applies none without it."""
    spec = manifest.get("spec")
    if (manifest["apiVersion"], manifest["kind"]) != ("v1", "Service") or not isinstance(spec, dict):
        return manifest
    ports = spec.get("ports")
    # What is no list of ports is the API server's to reject.
    if not isinstance(ports, list) or not all(isinstance(each, dict) for each in ports):
        return manifest
    return {**manifest, "spec": {**spec, "ports": [{"protocol": "TCP", **each} for each in ports]}}


def write_secret(folder: str, name: str, text: str) -> str:
    """Write a new file that only this user may read; its path."""
    path = Path(folder) / name
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    with os.fdopen(descriptor, "w", encoding="ascii") as stream:
        stream.write(text)
    return str(path)
