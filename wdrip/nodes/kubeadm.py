"""Renders kubeadm's configuration file, in the API version that the Kubernetes version reads.

The machine adds the bootstrap token from its secrets, and passes machine-specific settings such as the cgroup
driver to its kubelet itself.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import Any

import yaml

from wdrip import names
from wdrip.errors import InvalidInput
from wdrip.models.api.node_pool import Taint
from wdrip.models.base.cidrs import pod_addresses
from wdrip.models.base.version import minor
from wdrip.models.change_state.template import Transition
from wdrip.models.config.kubelet_arguments import find_disallowed_flags
from wdrip.models.config.software import Kubernetes
from wdrip.nodes.api_server import ISSUER, api_server_arguments, api_server_volumes, default_issuer
from wdrip.nodes.eviction import complete_kubelet_fields
from wdrip.nodes.secret_files import (
    DISCOVERY_FILE,
    ETCD_CA_FILE,
    ETCD_CLIENT_CERTIFICATE_FILE,
    ETCD_CLIENT_KEY_FILE,
)

LOCAL_ETCD = names.etcd_client_url("127.0.0.1")
"""Every API server uses the etcd member on its own machine, so membership changes do not affect it."""

MAX_PODS = 110
"""The kubelet's own default of pods per node; a node with a smaller pod range gets fewer."""

_V1BETA2, _V1BETA3, _V1BETA4 = (f"kubeadm.k8s.io/v1beta{n}" for n in (2, 3, 4))
_OLDEST_MINOR = 15
_FIRST_MINOR_OF_V1BETA3 = 22
_FIRST_MINOR_OF_V1BETA4 = 31
_CONTAINERD_SOCKET = "/run/containerd/containerd.sock"
# kube-proxy's own defaults; the machine writes 0 ("leave the kernel's") where it may not set them.
_CONNTRACK = {"maxPerCore": 32768, "min": 131072}

_KUBELET_LABEL_DOMAINS = ("kubelet.kubernetes.io", "node.kubernetes.io")
_KUBELET_LABELS = frozenset(
    {
        "kubernetes.io/arch",
        "kubernetes.io/hostname",
        "kubernetes.io/os",
        "beta.kubernetes.io/arch",
        "beta.kubernetes.io/instance-type",
        "beta.kubernetes.io/os",
        "failure-domain.beta.kubernetes.io/region",
        "failure-domain.beta.kubernetes.io/zone",
        "topology.kubernetes.io/region",
        "topology.kubernetes.io/zone",
    }
)

_PLAIN_STRING = re.compile(r"[A-Za-z/][A-Za-z0-9./:_-]+")

_Document = dict[str, Any]


@dataclass(frozen=True)
class NodeIdentity:
    """How one machine registers as a Node."""

    name: str
    """Node name, e.g. `192.168.0.77.i-bp12a2wcmbrd4383cai3`."""
    ip: str
    """Its private IPv4 address."""
    provider_id: str
    """E.g. `cn-hangzhou.i-bp12a2wcmbrd4383cai3`."""
    kubelet_arguments: Mapping[str, str] = field(default_factory=lambda: MappingProxyType({}))
    """Extra kubelet flags, without the leading hyphens. Only those that a pool may set."""
    labels: Mapping[str, str] = field(default_factory=lambda: MappingProxyType({}))
    """The Node's initial labels; each must pass `kubelet_may_set`."""
    taints: tuple[Taint, ...] | None = None
    """The Node's initial taints; None for kubeadm's default."""


@dataclass(frozen=True)
class KubeadmInput:
    """The inputs of the first master's configuration."""

    cluster_name: str
    kubernetes_version: str
    """Version of the package, e.g. `v1.20.2`."""
    endpoint_name: str
    """Host name of the API server inside the cluster."""
    sans: tuple[str, ...]
    """Extra names and addresses for the API server's certificate: the user's, and both endpoints."""
    pod_cidr: str
    service_cidr: str
    """Both without host bits, e.g. `172.16.0.0/16`."""
    dns_domain: str
    node_mask: int
    """Prefix length of the pod range of one node (`network.netMask`), e.g. 25."""
    proxy_mode: str
    """`ipvs`, `iptables` or `nftables`. The machine falls back to another if this one cannot work."""
    image_repository: str
    node: NodeIdentity
    kubernetes: Kubernetes
    """Includes the user's extra arguments for the components."""
    transition: Transition | None = None


@dataclass(frozen=True)
class JoinInput:
    """The inputs of a joining node's configuration."""

    kubernetes_version: str
    node: NodeIdentity
    control_plane: bool


def api_version(kubernetes_version: str) -> str:
    """Return `kubeadm.k8s.io/v1beta2` (1.15–1.21), `v1beta3` (1.22–1.30) or `v1beta4` (from 1.31).

    Source: the kubeadm configuration reference. Raises InvalidInput for an older or malformed version.
    """
    number = _require_minor(kubernetes_version)
    if number >= _FIRST_MINOR_OF_V1BETA4:
        return _V1BETA4
    return _V1BETA3 if number >= _FIRST_MINOR_OF_V1BETA3 else _V1BETA2


def init_config(settings: KubeadmInput) -> str:
    """Render the YAML documents for `kubeadm init`. Raises InvalidInput if the version is unknown."""
    version = api_version(settings.kubernetes_version)
    return dump_yaml(
        _init_configuration(settings, version),
        _cluster_configuration(settings, version),
        _kubelet_configuration(settings),
        _proxy_configuration(settings),
    )


def shared_configurations(settings: KubeadmInput) -> tuple[_Document, _Document]:
    """Return the ClusterConfiguration and the KubeletConfiguration, which joining machines download."""
    version = api_version(settings.kubernetes_version)
    return _cluster_configuration(settings, version), _kubelet_configuration(settings)


def join_config(settings: JoinInput) -> str:
    """Render the JoinConfiguration. Raises InvalidInput for an unknown version or a forbidden label.

    The machine writes DISCOVERY_FILE from its secrets; it has the API server's address and CA.
    """
    version = api_version(settings.kubernetes_version)
    document: _Document = {
        "apiVersion": version,
        "kind": "JoinConfiguration",
        "discovery": {"file": {"kubeConfigPath": DISCOVERY_FILE}},
        "nodeRegistration": _node_registration(settings.node, version),
    }
    if settings.control_plane:
        document["controlPlane"] = {
            "localAPIEndpoint": {"advertiseAddress": settings.node.ip, "bindPort": names.API_PORT}
        }
    return dump_yaml(document)


def _require_minor(kubernetes_version: str) -> int:
    """Return the minor version, e.g. 20 for `v1.20.2`. Raises InvalidInput if it is not supported."""
    try:
        version = minor(kubernetes_version)
    except ValueError:
        version = (0, 0)  # Rejected below, like a version that is too old.
    if not (1, _OLDEST_MINOR) <= version < (2, 0):
        raise InvalidInput(
            "kubernetes.version",
            f"no kubeadm configuration is known for {kubernetes_version!r}",
            f"request 1.{_OLDEST_MINOR} or newer",
        )
    return version[1]


def _init_configuration(settings: KubeadmInput, version: str) -> _Document:
    return {
        "apiVersion": version,
        "kind": "InitConfiguration",
        "localAPIEndpoint": {"advertiseAddress": settings.node.ip, "bindPort": names.API_PORT},
        "nodeRegistration": _node_registration(settings.node, version),
    }


def _cluster_configuration(settings: KubeadmInput, version: str) -> _Document:
    volumes = api_server_volumes(settings.kubernetes)
    return {
        "apiVersion": version,
        "kind": "ClusterConfiguration",
        "clusterName": settings.cluster_name,
        "kubernetesVersion": settings.kubernetes_version,
        "controlPlaneEndpoint": f"{settings.endpoint_name}:{names.API_PORT}",
        "imageRepository": settings.image_repository,
        "networking": {
            "podSubnet": settings.pod_cidr,
            "serviceSubnet": settings.service_cidr,
            "dnsDomain": settings.dns_domain,
        },
        "etcd": {
            "external": {
                "endpoints": [LOCAL_ETCD],
                "caFile": ETCD_CA_FILE,
                "certFile": ETCD_CLIENT_CERTIFICATE_FILE,
                "keyFile": ETCD_CLIENT_KEY_FILE,
            }
        },
        "apiServer": {
            "certSANs": _unique((*settings.sans, settings.endpoint_name, settings.node.ip)),
            **_api_server_component(settings, version),
            **({"extraVolumes": volumes} if volumes else {}),
        },
        "controllerManager": _component(
            {
                "node-cidr-mask-size": str(settings.node_mask),
                # At startup, the controller manager requests an account and a token per controller. The
                # default burst of 30 delays all pods by five seconds. The steady rate is unchanged.
                "kube-api-burst": "200",
                **settings.kubernetes.controller_manager.extra_args,
            },
            version,
        ),
        "scheduler": _component(settings.kubernetes.scheduler.extra_args, version),
    }


def _api_server_component(settings: KubeadmInput, version: str) -> _Document:
    """Return the API server's `extraArgs`, including all token issuers that a transition still accepts."""
    arguments = api_server_arguments(settings.kubernetes, settings.transition)
    accepted = settings.transition.accepted_issuers if settings.transition else []
    # Each issuer repeats the argument, which only v1beta4 allows. The first issuer signs new tokens.
    if not accepted or version != _V1BETA4:
        return _component(arguments, version)
    issuers = _unique((arguments.pop(ISSUER, default_issuer(settings.dns_domain)), *accepted))
    repeated = [{"name": ISSUER, "value": issuer} for issuer in issuers]
    return {"extraArgs": [*_arguments(arguments, version), *repeated]}


def _component(arguments: Mapping[str, str], version: str) -> _Document:
    return {"extraArgs": _arguments(arguments, version)} if arguments else {}


def _kubelet_configuration(settings: KubeadmInput) -> _Document:
    return {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "maxPods": min(MAX_PODS, pod_addresses(settings.node_mask)),
        # Check the status often (default: 10 s), so that a new Node is Ready sooner. An unchanged status is
        # sent at the report frequency, which would default to these 3 s too if it were not set.
        "nodeStatusUpdateFrequency": "3s",
        "nodeStatusReportFrequency": "5m",
        **complete_kubelet_fields(settings.kubernetes.kubelet, settings.kubernetes_version),
    }


def _proxy_configuration(settings: KubeadmInput) -> _Document:
    return {
        "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
        "kind": "KubeProxyConfiguration",
        "mode": settings.proxy_mode,
        "clusterCIDR": settings.pod_cidr,
        "conntrack": dict(_CONNTRACK),
    }


def kubelet_may_set(label: str) -> bool:
    """True if a kubelet may set this label on its own Node. A forbidden label stops it from starting.

    Only some labels under kubernetes.io and k8s.io are allowed; see the reference of `--node-labels`.
    """
    prefix, _, _ = label.rpartition("/")
    reserved = any(
        prefix == domain or prefix.endswith(f".{domain}") for domain in ("kubernetes.io", "k8s.io")
    )
    is_kubelet_domain = any(
        prefix == domain or prefix.endswith(f".{domain}") for domain in _KUBELET_LABEL_DOMAINS
    )
    return not reserved or is_kubelet_domain or label in _KUBELET_LABELS


def _node_registration(node: NodeIdentity, version: str) -> _Document:
    if disallowed := find_disallowed_flags(node.kubelet_arguments):
        raise InvalidInput("kubeletArguments", f"{disallowed[0]!r} may not be set", "remove it")
    arguments = {"node-ip": node.ip, "provider-id": node.provider_id, **node.kubelet_arguments}
    if node.labels:
        for label in node.labels:
            if not kubelet_may_set(label):
                raise InvalidInput(
                    f"labels[{label}]", "a kubelet may not set this label itself", "use a prefix of your own"
                )
        arguments["node-labels"] = ",".join(f"{key}={value}" for key, value in node.labels.items())
    # Before 1.22 kubeadm looks for a path; later versions ask for a URL.
    scheme = "" if version == _V1BETA2 else "unix://"
    registration: _Document = {
        "name": node.name,
        "criSocket": f"{scheme}{_CONTAINERD_SOCKET}",
        "kubeletExtraArgs": _arguments(arguments, version),
    }
    if node.taints is not None:
        registration["taints"] = [taint.model_dump() for taint in node.taints]
    return registration


def _arguments(arguments: Mapping[str, str], version: str) -> dict[str, str] | list[dict[str, str]]:
    """Format extra arguments for this kubeadm API version: a list in v1beta4, and a map before."""
    if version == _V1BETA4:
        return [{"name": name, "value": value} for name, value in arguments.items()]
    return dict(arguments)


def _unique(names: tuple[str, ...]) -> list[str]:
    return list(dict.fromkeys(name for name in names if name))


class _Dumper(yaml.SafeDumper):
    """Quotes what kubeadm's YAML reader could read as something other than text, such as `y` or `1e3`."""


def _represent_string(dumper: yaml.SafeDumper, text: str) -> yaml.ScalarNode:
    style = None if _PLAIN_STRING.fullmatch(text) else '"'
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, style)


_Dumper.add_representer(str, _represent_string)


def dump_yaml(*documents: _Document) -> str:
    """Render documents so that kubeadm reads every string as a string."""
    return yaml.dump_all(documents, Dumper=_Dumper, sort_keys=False, explicit_start=True)
