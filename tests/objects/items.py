"""Resources and objects as an API server lists them."""

from uuid import uuid4

from wdrip.models.sandbox.dump import ApiResource


def _resource(kind, plural, group="", short="", namespaced=True):
    names = (short,) if short else ()
    return ApiResource(
        group=group, version="v1", kind=kind, plural=plural, short_names=names, namespaced=namespaced
    )


RESOURCES = {
    resource.kind: resource
    for resource in (
        _resource("Deployment", "deployments", "apps", "deploy"),
        _resource("StatefulSet", "statefulsets", "apps"),
        _resource("CronJob", "cronjobs", "batch"),
        _resource("Ingress", "ingresses", "networking.k8s.io"),
        _resource("VolumeSnapshot", "volumesnapshots", "snapshot.storage.k8s.io"),
        _resource("Cart", "carts", "example.com"),
        _resource("ReplicaSet", "replicasets", "apps"),
        _resource("DaemonSet", "daemonsets", "apps"),
        _resource("ControllerRevision", "controllerrevisions", "apps"),
        _resource("HorizontalPodAutoscaler", "horizontalpodautoscalers", "autoscaling"),
        _resource("EndpointSlice", "endpointslices", "discovery.k8s.io"),
        _resource("CartRestore", "cartrestores", "example.com"),
        _resource("IngressRoute", "ingressroutes", "traefik.io"),
        _resource("Certificate", "certificates", "cert-manager.io"),
        _resource("CertificateRequest", "certificaterequests", "cert-manager.io"),
        _resource("Challenge", "challenges", "acme.cert-manager.io"),
        _resource("IPAMBlock", "ipamblocks", "crd.projectcalico.org", namespaced=False),
        _resource("CiliumNode", "ciliumnodes", "cilium.io", namespaced=False),
        _resource("PriorityClass", "priorityclasses", "scheduling.k8s.io", namespaced=False),
        _resource("RuntimeClass", "runtimeclasses", "node.k8s.io", namespaced=False),
        _resource("StorageClass", "storageclasses", "storage.k8s.io", namespaced=False),
        _resource("IngressClass", "ingressclasses", "networking.k8s.io", namespaced=False),
        _resource("ClusterRoleBinding", "clusterrolebindings", "rbac.authorization.k8s.io", namespaced=False),
        _resource("ConfigMap", "configmaps", short="cm"),
        _resource("Secret", "secrets"),
        _resource("Pod", "pods"),
        _resource("Endpoints", "endpoints"),
        _resource("Event", "events"),
        _resource("Service", "services", short="svc"),
        _resource("ServiceAccount", "serviceaccounts"),
        _resource("PersistentVolumeClaim", "persistentvolumeclaims", short="pvc"),
        _resource("Job", "jobs", "batch"),
        _resource("RoleBinding", "rolebindings", "rbac.authorization.k8s.io"),
        _resource("Lease", "leases", "coordination.k8s.io"),
        _resource("Namespace", "namespaces", short="ns", namespaced=False),
        _resource("Node", "nodes", namespaced=False),
        _resource("PersistentVolume", "persistentvolumes", short="pv", namespaced=False),
        _resource("ClusterRole", "clusterroles", "rbac.authorization.k8s.io", namespaced=False),
        _resource("NodePool", "nodepools", "alibabacloud.com", namespaced=False),
        _resource(
            "CustomResourceDefinition", "customresourcedefinitions", "apiextensions.k8s.io", "crd", False
        ),
        _resource(
            "ValidatingWebhookConfiguration",
            "validatingwebhookconfigurations",
            "admissionregistration.k8s.io",
            "",
            False,
        ),
    )
}

TERMINATING = {"deletionTimestamp": "2026-01-01T00:00:00Z"}


def item(kind, name, namespace="shop", metadata=None, **fields):
    resource = RESOURCES[kind]
    place = {"namespace": namespace} if resource.namespaced else {}
    identity = {"name": name, **place, "uid": uuid4().hex, "resourceVersion": "1", **(metadata or {})}
    return {"apiVersion": resource.api_version, "kind": kind, "metadata": identity, **fields}


def owned_by(owner, controller=True):
    """The metadata of a dependent."""
    reference = {key: owner[key] for key in ("apiVersion", "kind")} | {"controller": controller}
    return {"ownerReferences": [reference | {key: owner["metadata"][key] for key in ("name", "uid")}]}


def annotated(annotations):
    return {"annotations": annotations}


def template(image, **spec):
    return {"spec": {"containers": [{"name": "main", "image": image}], **spec}}


def token(name="robot-token", account="robot"):
    keys = {"kubernetes.io/service-account.name": account, "kubernetes.io/service-account.uid": "old"}
    data = {"token": "b2xk", "ca.crt": "Y2E=", "namespace": "c2hvcA=="}
    return item(
        "Secret", name, metadata=annotated(keys), type="kubernetes.io/service-account-token", data=data
    )


CARTS = item(
    "CustomResourceDefinition", "carts.example.com", spec={"versions": [{"subresources": {"status": {}}}]}
)
PARTITIONED = item(
    "StatefulSet",
    "db",
    spec={"replicas": 3, "template": template("new"), "updateStrategy": {"rollingUpdate": {"partition": 2}}},
    status={"currentRevision": "db-old", "updateRevision": "db-new", "updatedReplicas": 1},
)
HELD_REVISION = item(
    "ControllerRevision",
    "db-old",
    metadata=owned_by(PARTITIONED),
    data={"spec": {"template": template("old") | {"$patch": "replace"}}},
)
