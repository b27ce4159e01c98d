"""Typed calls to the API server of one cluster."""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from typing import Any
from urllib.parse import quote

from wdrip.clients.errors import (
    AlreadyExistsError,
    EtcdCheckError,
    NotFoundError,
    UnreadableError,
    translate_errors,
)
from wdrip.clients.kubernetes.apply import ApplyApi
from wdrip.clients.kubernetes.objects.nodes import FIELD_MANAGER, node_state
from wdrip.clients.kubernetes.transport import METADATA, REQUEST_SECONDS, Json
from wdrip.errors import UnreachableError, WdripError
from wdrip.models.api.definitions import adapt_to_server
from wdrip.models.api.resources import API_VERSION, MASTER_SET_NAME
from wdrip.models.observation.cluster import NodeState

REACH_SECONDS = 5
"""Time limit of a request that the server can serve from memory."""

WEBHOOK_SECONDS = 35
"""Timeout of a request whose denial must be reported: an admission webhook may take 30 s to time out."""

ETCD_CHECK = "/readyz/etcd"
"""The API server's etcd health check. It does a quorum read and responds with `ok`."""

MASTER_SETS = f"/apis/{API_VERSION}/mastersets"
NODE_POOLS = f"/apis/{API_VERSION}/nodepools"
NODES = "/api/v1/nodes"
PODS = "/api/v1/pods"
_CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
_STORAGE = "/apis/storage.k8s.io/v1"
_LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"

SYSTEM = "kube-system"
"""The namespace of the cluster's own add-ons."""

_SYSTEM_OBJECTS = {
    "configmaps": f"/api/v1/namespaces/{SYSTEM}/configmaps",
    "daemonsets": f"/apis/apps/v1/namespaces/{SYSTEM}/daemonsets",
    "deployments": f"/apis/apps/v1/namespaces/{SYSTEM}/deployments",
    "secrets": f"/api/v1/namespaces/{SYSTEM}/secrets",
}
_SYSTEM_LEASES = f"/apis/coordination.k8s.io/v1/namespaces/{SYSTEM}/leases"
_SYSTEM_PODS = f"/api/v1/namespaces/{SYSTEM}/pods"

LOG_LINES = 500
"""Lines to read from the end of a container's log. A Go process that crashes prints every goroutine's stack
after the cause."""
_LOG_SECONDS = 3
"""Time limit of reading a log from a kubelet, which may be unreachable."""

MAX_SINGLE_NODE_READS = 10
"""To read more Nodes than this, one list request replaces the single reads."""

_CRON_JOB_V1_SINCE = 21

_POLICY_V1_SINCE = 22
"""The first minor version that serves policy/v1 evictions. Older versions use v1beta1."""


class ClusterApi(ApplyApi):
    """Typed calls to one cluster's API. Raises PermanentError and TemporaryError only."""

    manages_pod_network = True
    """True if wdrip provides the pod network. Otherwise a Node counts as ready without it."""

    on_pods: Callable[[Sequence[Json]], None] | None = None
    """Is called with the items of every list of pods."""

    def _list_with_version(self, path: str, action: str, selector: str) -> tuple[list[Json], str]:
        items, version = super()._list_with_version(path, action, selector)
        if self.on_pods is not None and path.endswith("/pods"):
            self.on_pods(items)
        return items, version

    def check_health(self) -> None:
        """Raise TemporaryError quickly unless the API server can read from etcd.

        Without etcd it still serves its cache. A machine that hangs still accepts connections, and every
        other request would wait for its timeout.
        """
        action = "reach the API server"
        if self._send("GET", ETCD_CHECK, action, seconds=REACH_SECONDS, server_error=EtcdCheckError) != "ok":
            raise UnreadableError(f"cannot {action}: not a valid API server response")

    def nodes(self) -> list[NodeState]:
        """Return all Nodes, without their leases."""
        return [node_state(node, manages_pod_network=self.manages_pod_network) for node in self.list_nodes()]

    def node(self, name: str) -> NodeState | None:
        """Return the Node of that name, without its lease, or None."""
        node = self.node_object(name)
        return None if node is None else node_state(node, manages_pod_network=self.manages_pod_network)

    def node_object(self, name: str) -> Json | None:
        return self._read(f"{NODES}/{name}", f"read node {name}")

    def apply_crd(self, crd: dict[str, Any]) -> None:
        """Create a CustomResourceDefinition, or update the existing one to this state."""
        from kubernetes.client import ApiextensionsV1Api

        # The client's methods also accept a plain mapping; their annotations have only their own classes.
        api: Any = ApiextensionsV1Api(self._api)
        crd = adapt_to_server(crd, lambda: self.minor_version)
        name = crd["metadata"]["name"]
        try:
            with translate_errors(f"create CRD {name}"):
                api.create_custom_resource_definition(
                    crd, field_manager=FIELD_MANAGER, _request_timeout=REQUEST_SECONDS
                )
        except AlreadyExistsError:
            with translate_errors(f"update CRD {name}"):
                api.patch_custom_resource_definition(
                    name, crd, field_manager=FIELD_MANAGER, _request_timeout=REQUEST_SECONDS
                )

    def is_established(self, name: str) -> bool:
        """True if the API server serves the kind of this CustomResourceDefinition yet."""
        from kubernetes.client import ApiextensionsV1Api

        with translate_errors(f"read CRD {name}"):
            crd = ApiextensionsV1Api(self._api).read_custom_resource_definition(
                name, _request_timeout=REQUEST_SECONDS
            )
        conditions = (crd.status.conditions if crd.status else None) or []
        return any(condition.type == "Established" and condition.status == "True" for condition in conditions)

    def crd(self, name: str) -> Json | None:
        """Return only the metadata of this CustomResourceDefinition, or None if it does not exist."""
        return self._read(f"{_CRDS}/{name}", f"read CRD {name}", METADATA)

    def create_if_missing(self, plural: str, manifest: dict[str, Any]) -> None:
        """Create a cluster-scoped object. An existing one belongs to the user and is left unchanged."""
        from kubernetes.client import CustomObjectsApi

        group, _, version = manifest["apiVersion"].partition("/")
        with (
            suppress(AlreadyExistsError),
            translate_errors(f"create {manifest['kind']} {manifest['metadata']['name']}"),
        ):
            CustomObjectsApi(self._api).create_cluster_custom_object(
                group,
                version,
                plural,
                manifest,
                field_manager=FIELD_MANAGER,
                _request_timeout=REQUEST_SECONDS,
            )

    def list_nodes(self) -> list[Json]:
        return self._list(NODES, "list the cluster's nodes")

    def list_node_summaries(self) -> list[Json]:
        """Like `list_nodes`, but a Ready, uncordoned Node may have only metadata and the Ready condition.

        The response is much smaller, since most of a Node is its list of images.
        """
        rows = self._rows(NODES, "list the cluster's nodes", "includeObject=Metadata")
        not_ready = [row["Name"] for row in rows if row["Status"] != "Ready"]
        if len(not_ready) > MAX_SINGLE_NODE_READS:
            return self.list_nodes()
        try:
            full = {name: self._call("GET", f"{NODES}/{name}", f"read node {name}") for name in not_ready}
        except NotFoundError:
            # A Node was deleted after the table was read.
            return self.list_nodes()
        ready = {"conditions": [{"type": "Ready", "status": "True"}]}
        return [full.get(row["Name"], {"metadata": row["metadata"], "status": ready}) for row in rows]

    def node_images(self, name: str) -> frozenset[str]:
        """Return the full names of the images that a Node reports; empty if the Node does not exist."""
        node = self._read(f"{NODES}/{name}", f"read the images of node {name}") or {}
        images = node.get("status", {}).get("images") or ()
        return frozenset(name for image in images for name in image.get("names") or ())

    def list_node_leases(self) -> list[Json]:
        """List the kubelets' leases, which are named after their Nodes."""
        return self._list(_LEASES, "list the nodes' leases")

    def system_lease(self, name: str) -> Json | None:
        return self._read(f"{_SYSTEM_LEASES}/{name}", f"read the lease {name}")

    def api_server_addresses(self) -> list[str]:
        """Return the addresses in Endpoints `default/kubernetes`: the API servers that can write to etcd."""
        path = "/api/v1/namespaces/default/endpoints/kubernetes"
        subsets = self._call("GET", path, "read the API servers' Endpoints").get("subsets") or ()
        return sorted(address["ip"] for subset in subsets for address in subset.get("addresses") or ())

    def is_allowed(self, groups: Sequence[str], attributes: Mapping[str, str]) -> bool:
        """True if a member of these groups may make a request with these `resourceAttributes`."""
        version, action = "authorization.k8s.io/v1", "review a permission"
        spec = {"groups": list(groups), "resourceAttributes": dict(attributes)}
        body = {"apiVersion": version, "kind": "SubjectAccessReview", "spec": spec}
        return bool(
            self._call("POST", f"/apis/{version}/subjectaccessreviews", action, body)["status"]["allowed"]
        )

    def list_pods(self, node: str = "", *, cached: bool = False) -> list[Json]:
        """List all pods from the server's cache, or the pods of one Node from etcd.

        All pods take megabytes, and the cache spares etcd that load. It may be stale, so no irreversible
        decision may depend on it alone. With `cached`, a Node's pods also come from the cache; otherwise
        Kubernetes 1.20 reads all pods from etcd to find them.
        """
        version = "&resourceVersion=0" if cached else ""
        selector = f"fieldSelector=spec.nodeName%3D{node}{version}" if node else "resourceVersion=0"
        return self._list(PODS, "list the pods", selector)

    def list_pods_with_version(self) -> tuple[list[Json], str]:
        """List all pods from the server's cache, with the resourceVersion from which to watch them."""
        return self._list_with_version(PODS, "list the pods", "resourceVersion=0")

    def list_unscheduled_pods(self) -> tuple[list[Json], str]:
        """List the pods without a Node from the server's cache, with the cache's resourceVersion."""
        selector = "fieldSelector=spec.nodeName%3D&resourceVersion=0"
        return self._list_with_version(PODS, "list the unscheduled pods", selector)

    def pod_pages(self) -> Iterator[Json]:
        """List the pods that have not ended. Each page is requested only when it is needed."""
        selector = "fieldSelector=status.phase!%3DSucceeded,status.phase!%3DFailed"
        return self._pages(PODS, "list the pods", selector)

    def token_secret_pages(self) -> Iterator[Json]:
        """List the Secrets of service accounts page by page, with their tokens."""
        selector = "fieldSelector=type%3Dkubernetes.io/service-account-token"
        return self._pages("/api/v1/secrets", "list the token Secrets", selector)

    def list_namespace_pods(self, namespace: str) -> list[Json]:
        return self._list(f"/api/v1/namespaces/{quote(namespace)}/pods", f"list the pods of {namespace}")

    def desired_replicas(self, namespace: str, kind: str, name: str) -> int | None:
        """Return a workload's `spec.replicas`: 0 if it is gone, and None for a kind outside apps/v1."""
        if kind not in ("Deployment", "ReplicaSet", "StatefulSet"):
            return None
        path = f"/apis/apps/v1/namespaces/{quote(namespace)}/{kind.lower()}s/{quote(name)}"
        workload = self._read(path, f"read {kind} {namespace}/{name}")
        return int(workload["spec"].get("replicas", 1)) if workload else 0

    def count_pods(self) -> Mapping[str, int]:
        """Count the pods that have not terminated, by Node name, from the server's cache."""
        return {node: len(pods) for node, pods in self.list_pod_names().items()}

    def list_pod_names(self) -> Mapping[str, Sequence[str]]:
        """List the pods that have not terminated, by Node name, from the server's cache.

        Each is given as `NAME IP`, to tell it from an earlier pod of that name. The response is a small
        fraction of a list of the pods themselves.
        """
        selector = quote("spec.nodeName!=,status.phase!=Succeeded,status.phase!=Failed")
        query = f"includeObject=None&resourceVersion=0&fieldSelector={selector}"
        pods: dict[str, list[str]] = {}
        for row in self._rows(PODS, "list the names of the pods", query):
            pods.setdefault(row["Node"], []).append(f"{row['Name']} {row.get('IP', '')}")
        return pods

    def list_api_server_pods(self) -> list[Json]:
        """List the API servers' pods from the server's cache."""
        selector = "labelSelector=component%3Dkube-apiserver&resourceVersion=0"
        return self._list(_SYSTEM_PODS, "list the pods of the API servers", selector)

    def list_services(self) -> list[Json]:
        return self._list("/api/v1/services", "list the services")

    def list_cron_jobs(self) -> list[Json]:
        version = "v1" if self.minor_version >= _CRON_JOB_V1_SINCE else "v1beta1"
        return self._list(f"/apis/batch/{version}/cronjobs", "list the cron jobs")

    def list_claims(self) -> list[Json]:
        return self._list("/api/v1/persistentvolumeclaims", "list the volume claims")

    def list_volumes(self) -> list[Json]:
        return self._list("/api/v1/persistentvolumes", "list the volumes")

    def list_storage_classes(self) -> list[Json]:
        return self._list(f"{_STORAGE}/storageclasses", "list the storage classes")

    def list_csi_nodes(self) -> list[Json]:
        """List the CSINodes, which have the volume drivers of the Node of the same name."""
        return self._list(f"{_STORAGE}/csinodes", "list the volume drivers of the nodes")

    def list_system_pods(self) -> list[Json]:
        return self._list(_SYSTEM_PODS, f"list the pods of {SYSTEM}")

    def list_addon_statuses(self, name: str) -> dict[str, str]:
        """Return the status that kubectl shows for each pod of an add-on, by the pod's name."""
        query = f"labelSelector=k8s-app%3D{name}&includeObject=None"
        rows = self._rows(_SYSTEM_PODS, f"list the pods of {name}", query)
        return {row["Name"]: row["Status"] for row in rows}

    def list_system_objects(self, plural: str) -> list[Json]:
        """List the `daemonsets`, `deployments` or `configmaps` of kube-system."""
        return self._list(_SYSTEM_OBJECTS[plural], f"list the {plural} of {SYSTEM}")

    def list_system_names(self, plural: str) -> list[str]:
        """Like `list_system_objects`, but return only the names."""
        rows = self._rows(_SYSTEM_OBJECTS[plural], f"list the {plural} of {SYSTEM}", "includeObject=None")
        return [row["Name"] for row in rows]

    def system_object(self, plural: str, name: str) -> Json | None:
        """Read a DaemonSet, Deployment, ConfigMap or Secret of kube-system; None if it does not exist."""
        return self._read(f"{_SYSTEM_OBJECTS[plural]}/{name}", f"read {plural} {name}")

    def change_system_object(self, plural: str, found: Json, changes: Json) -> None:
        """Patch an object of kube-system. Raises TemporaryError if it has changed since `found` was read."""
        metadata = found["metadata"]
        body = {**changes, "metadata": {"resourceVersion": metadata["resourceVersion"]}}
        self._patch(
            f"{_SYSTEM_OBJECTS[plural]}/{metadata['name']}", body, f"change {plural} {metadata['name']}"
        )

    def system_log(self, pod: str, container: str, *, previous: bool) -> str:
        """Read the last LOG_LINES of a container's log in kube-system, with `previous` from its previous run.

        Raises PermanentError or TemporaryError when its kubelet does not return it.
        """
        query = f"container={container}&tailLines={LOG_LINES}&previous={str(previous).lower()}"
        path = f"{_SYSTEM_PODS}/{pod}/log?{query}"
        return self._send("GET", path, f"read the log of {pod}", accept="*/*", seconds=_LOG_SECONDS)

    def list_kubelet_events(self, reason: str) -> list[Json]:
        """List the Events with this reason that kubelets reported about their Nodes in the last hour."""
        selector = f"involvedObject.kind=Node,reason={reason},source=kubelet"
        path = "/api/v1/namespaces/default/events"
        return self._list(path, f"list the Events {reason} of kubelets", f"fieldSelector={quote(selector)}")

    def list_budgets(self) -> list[Json]:
        """List all PodDisruptionBudgets, each with its `apiVersion`."""
        version = self._policy_version
        budgets = self._list(f"/apis/policy/{version}/poddisruptionbudgets", "list the disruption budgets")
        return [{**budget, "apiVersion": f"policy/{version}"} for budget in budgets]

    def list_network_policies(self) -> list[str]:
        """List all NetworkPolicies, each as `NAMESPACE/NAME`."""
        path = "/apis/networking.k8s.io/v1/networkpolicies"
        rows = self._rows(path, "list the NetworkPolicies", "includeObject=Metadata")
        return [f"{row['metadata']['namespace']}/{row['metadata']['name']}" for row in rows]

    def master_set(self) -> Json | None:
        return self._read(f"{MASTER_SETS}/{MASTER_SET_NAME}", "read the MasterSet")

    def node_pools(self) -> list[Json]:
        """List all NodePools; empty if their CRD does not exist."""
        return self.served_node_pools() or []

    def served_node_pools(self) -> list[Json] | None:
        """List all NodePools; None if their CRD does not exist."""
        try:
            return self._list(NODE_POOLS, "list the node pools")
        except NotFoundError:
            return None

    def node_pool(self, name: str) -> Json | None:
        return self._read(f"{NODE_POOLS}/{name}", f"read node pool {name}")

    def set_status(self, path: str, name: str, status: Mapping[str, Any]) -> None:
        """Write the status of an object below `path` (MASTER_SETS or NODE_POOLS), unless it is gone."""
        with suppress(NotFoundError):
            self._patch(f"{path}/{name}/status", {"status": dict(status)}, f"write the status of {name}")

    def set_replicas(self, replicas: int) -> None:
        """Write the MasterSet's `spec.replicas`. Raises NotFoundError when there is none."""
        self._patch(f"{MASTER_SETS}/{MASTER_SET_NAME}", {"spec": {"replicas": replicas}}, "scale the masters")

    def set_desired_capacity(self, pool: str, desired: int) -> None:
        """Write a pool's `spec.infra.desiredCapacity`. Raises NotFoundError when there is no such pool."""
        body = {"spec": {"infra": {"desiredCapacity": desired}}}
        self._patch(f"{NODE_POOLS}/{pool}", body, f"scale node pool {pool}", WEBHOOK_SECONDS)

    def set_finalizers(self, pool: Json, finalizers: list[str]) -> None:
        """Write a NodePool's finalizers, unless it is gone. Raises TemporaryError if `pool` is stale."""
        metadata = pool["metadata"]
        body = {
            "metadata": {"finalizers": finalizers, "resourceVersion": metadata["resourceVersion"]},
        }
        with suppress(NotFoundError):
            self._patch(f"{NODE_POOLS}/{metadata['name']}", body, f"mark node pool {metadata['name']}")

    def delete_node_pool(self, name: str) -> None:
        with suppress(NotFoundError):
            self._call("DELETE", f"{NODE_POOLS}/{name}", f"delete node pool {name}")

    def label_node(self, node: str, labels: Mapping[str, str]) -> None:
        """Add labels to a Node if it exists."""
        self.change_node(node, {"metadata": {"labels": dict(labels)}})

    def change_node(self, node: str, changes: Json) -> None:
        """Merge labels, annotations or taints into a Node if it exists."""
        with suppress(NotFoundError):
            self._patch(f"{NODES}/{node}", changes, f"label {node}")

    def set_unschedulable(self, node: str, unschedulable: bool) -> bool:
        """Cordon or uncordon a Node; False when there is none."""
        try:
            body = {"spec": {"unschedulable": unschedulable}}
            self._patch(f"{NODES}/{node}", body, f"cordon {node}", WEBHOOK_SECONDS)
        except NotFoundError:
            return False
        return True

    def evict(self, namespace: str, pod: str) -> WdripError | None:
        """Evict a pod. Return why the eviction was rejected; None if it succeeded or the pod is gone.

        A later attempt may still succeed: a disruption budget may allow it then (429, or 500 under two
        budgets), and so may an admission webhook (any status, or a timeout). Raises UnreachableError if there
        is no API server.
        """
        body = {
            "apiVersion": f"policy/{self._policy_version}",
            "kind": "Eviction",
            "metadata": {"name": pod, "namespace": namespace},
        }
        path = f"/api/v1/namespaces/{namespace}/pods/{pod}/eviction"
        try:
            self._call("POST", path, f"evict {namespace}/{pod}", body, seconds=WEBHOOK_SECONDS)
        except NotFoundError:
            return None
        except UnreachableError:
            raise
        except WdripError as error:
            return error
        return None

    def change_node_pool(self, name: str, changes: Json) -> None:
        """Merge `changes` into a NodePool; null removes a field. Raises NotFoundError when there is none."""
        self._patch(f"{NODE_POOLS}/{name}", changes, f"change node pool {name}")

    def delete_pods(self, namespace: str, labels: str, except_on: str = "") -> None:
        """Delete the pods that match `labels` (`key=value`), except those on the Node `except_on`.

        They get two seconds to end: a container that is just starting ignores SIGTERM, and its DaemonSet
        would wait for the whole grace period.
        """
        path = f"/api/v1/namespaces/{namespace}/pods?labelSelector={quote(labels)}&gracePeriodSeconds=2"
        if except_on:
            # Pods that are not scheduled yet have not run, so they need no restart.
            path += f"&fieldSelector={quote(f'spec.nodeName!=,spec.nodeName!={except_on}')}"
        self._call("DELETE", path, f"delete the pods {labels}")

    def delete_pod(self, namespace: str, name: str) -> None:
        """Delete a pod gracefully, ignoring its PodDisruptionBudget. A missing pod is ignored."""
        with suppress(NotFoundError):
            self._call(
                "DELETE", f"/api/v1/namespaces/{namespace}/pods/{name}", f"delete pod {namespace}/{name}"
            )

    def force_delete_pod(self, namespace: str, name: str) -> None:
        """Delete a pod, if it exists, without waiting for its kubelet."""
        path = f"/api/v1/namespaces/{namespace}/pods/{name}?gracePeriodSeconds=0"
        with suppress(NotFoundError):
            self._call("DELETE", path, f"delete pod {namespace}/{name}")

    def delete_node(self, name: str) -> None:
        with suppress(NotFoundError):
            self._send("DELETE", f"{NODES}/{name}", f"delete node {name}", seconds=WEBHOOK_SECONDS)

    def list_admission_rules(self, plural: str) -> list[Json]:
        """List the objects of this kind of admissionregistration.k8s.io; empty if the kind is not served."""
        try:
            return self._list(f"/apis/admissionregistration.k8s.io/v1/{plural}", f"list the {plural}")
        except NotFoundError:
            return []

    def list_daemon_sets(self) -> list[Json]:
        return self._list("/apis/apps/v1/daemonsets", "list the DaemonSets")

    def service(self, namespace: str, name: str) -> Json | None:
        return self._read(f"/api/v1/namespaces/{namespace}/services/{name}", f"read Service {name}")

    def dry_run_create(self, path: str, manifest: Json) -> None:
        """Create the object as a dry run: admission checks it, and nothing is stored."""
        self._call("POST", f"{path}?dryRun=All", f"create a {manifest['kind']}", manifest)

    def add_event(self, event: Mapping[str, Any]) -> None:
        """Create an Event. If one with this name exists, this call is a retry and has no effect."""
        with suppress(AlreadyExistsError):
            namespace = event["metadata"]["namespace"]
            self._call("POST", f"/api/v1/namespaces/{namespace}/events", "write an event", dict(event))

    @cached_property
    def minor_version(self) -> int:
        """The API server's minor version: 37 for 1.37."""
        version = self._call("GET", "/version", "read the API server's version")
        # Some distributions write `20+`.
        return int(re.sub(r"\D", "", version["minor"]))

    @property
    def _policy_version(self) -> str:
        return "v1" if self.minor_version >= _POLICY_V1_SINCE else "v1beta1"
