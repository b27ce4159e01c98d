"""Which objects are not restored, and why."""

from wdrip.models.api.resources import GROUP
from wdrip.planning.objects import kinds
from wdrip.planning.objects.kinds import Json, key_of, owners_of
from wdrip.planning.objects.rules.table import rule_for

NODES = "nodes"

NEVER = frozenset(
    {
        NODES,
        *kinds.NOISE,
        kinds.OLD_INGRESSES,
        "leasecandidates.coordination.k8s.io",
        "certificatesigningrequests.certificates.k8s.io",
        "podcertificaterequests.certificates.k8s.io",
        "csinodes.storage.k8s.io",
        "csistoragecapacities.storage.k8s.io",
        "volumeattachments.storage.k8s.io",
        "resourceslices.resource.k8s.io",
        "ipaddresses.networking.k8s.io",
        "storageversions.internal.apiserver.k8s.io",
    }
)
"""Resources that describe the present state of machines and processes."""

SYSTEM_NAMESPACES = frozenset({"kube-system", "kube-public", "kube-node-lease"})

_ONLY_WHEN_NAMED = frozenset(
    {
        f"mastersets.{GROUP}",
        f"nodepools.{GROUP}",
        "apiservices.apiregistration.k8s.io",
        "servicecidrs.networking.k8s.io",
    }
)
_ADMISSION = ".admissionregistration.k8s.io"

_REPLICATED = frozenset(
    {
        kinds.PODS,
        kinds.REPLICA_SETS,
        kinds.REVISIONS,
        "endpointslices.discovery.k8s.io",
        "resourceclaims.resource.k8s.io",
    }
)
"""Resources that any controller makes again from its own spec. Whatever else an operator owns may hold data,
such as a generated password, and is restored."""

_PUBLISHED = frozenset(
    {
        (kinds.CONFIG_MAPS, ("kube-public", "cluster-info")),
        (kinds.CONFIG_MAPS, ("kube-system", "extension-apiserver-authentication")),
        (kinds.CONFIG_MAPS, ("kube-system", "kube-apiserver-legacy-service-account-token-tracking")),
        (kinds.SERVICES, ("default", "kubernetes")),
        ("endpoints", ("default", "kubernetes")),
        ("endpointslices.discovery.k8s.io", ("default", "kubernetes")),
    }
)
"""Objects in which the control plane describes itself."""

_IDENTITY = frozenset({("kube-system", "kubeadm-config"), ("kube-system", "kube-proxy")})
"""ConfigMaps with the address of the cluster's API server."""


def needs_naming(resource: str, name: str) -> bool:
    """True if the object can buy or delete machines, or break every request, so that it is restored only if
    the user names it or its kind."""
    own_crd = resource == kinds.CRDS and name in _ONLY_WHEN_NAMED
    is_listed = resource in _ONLY_WHEN_NAMED or resource.endswith(_ADMISSION)
    return own_crd or is_listed or rule_for(resource).only_when_named


def describe_maker(resource: str, item: Json) -> str:
    """Return which controller makes this object again by itself; empty if none does."""
    for owner in owners_of(item):
        # An ACME challenge owns the Service and the Ingress that answer it.
        is_transient = owner["kind"] in ("Pod", "Node") or owner["apiVersion"].startswith(
            "acme.cert-manager.io/"
        )
        if is_transient or (resource in _REPLICATED and owner.get("controller")):
            return f"left to {owner['kind']} {owner['name']}"
    maker = (
        "Kubernetes" if (resource, key_of(item)) in _PUBLISHED else rule_for(resource).describe_maker(item)
    )
    return maker and f"left to {maker}"


def describe_exclusion(resource: str, item: Json, *, is_named: bool, other_cluster: bool = False) -> str:
    """Return why an object that no controller makes is not restored either; empty if it is."""
    if kinds.is_terminating(item):
        return "it was being deleted at the backup"
    if other_cluster and resource == kinds.CONFIG_MAPS and key_of(item) in _IDENTITY:
        return "it has the address of the other cluster"
    return rule_for(resource).describe_exclusion(item, is_named=is_named)
