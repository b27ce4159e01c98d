"""Validates the configured component arguments and kubelet fields against a Kubernetes version.

Source: pkg/apis/audit/validation and pkg/apis/apiserver/validation of the module k8s.io/apiserver, 0.37.3.
"""

import re
from collections.abc import Collection, Mapping
from difflib import get_close_matches
from types import MappingProxyType

from wdrip.errors import InvalidInput
from wdrip.models.base.cidrs import pod_addresses
from wdrip.models.base.patterns import DNS_LABEL
from wdrip.models.base.version import minor
from wdrip.models.config.audit_policy import AuditRule
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.component_arguments import ADMISSION_PLUGINS, Component
from wdrip.models.config.software import Kubernetes
from wdrip.planning.create import kubelet_fields as kinds

API_SERVER, CONTROLLER_MANAGER, SCHEDULER = "kube-apiserver", "kube-controller-manager", "kube-scheduler"

_RESERVED = "cannot be set here"
_LEAVE_OUT = "leave it out"
_HAS_CERTIFICATE = "leave it out: each kubelet has a certificate from the cluster's CA"

_SET_BY_WDRIP: Mapping[str, str] = MappingProxyType(
    {
        "audit-policy-file": "use kubernetes.auditPolicy",
        "encryption-provider-config": "use kubernetes.encryptSecrets",
        "oidc-ca-file": "use kubernetes.oidc.ca",
        "service-cluster-ip-range": "use network.svccidr",
        "cluster-cidr": "use network.podcidr",
        "node-cidr-mask-size": "use network.netMask",
        "cluster-name": "use clusterid",
        "anonymous-auth": "leave it out: the kubelet checks the API server's health without logging in",
        "advertise-address": _LEAVE_OUT,
        "allocate-node-cidrs": _LEAVE_OUT,
        "etcd-prefix": _LEAVE_OUT,
        "etcd-servers": _LEAVE_OUT,
        "leader-elect": _LEAVE_OUT,
        "secure-port": _LEAVE_OUT,
    }
)
"""Arguments that wdrip relies on, each with what the user should do instead."""

_TAKES_A_FILE = re.compile(r".*(file|kubeconfig|certificate|-authority|-key|-dir|(?<!runtime)-config)|config")
"""Recognizes arguments that name a file or directory on the machine, by their suffix."""

_DURATION = re.compile(r"[-+]?(0|((\d+(\.\d*)?|\.\d+)(ns|[uµμ]s|ms|s|m|h))+)")
"""Go's duration syntax, which has no days."""

_RESERVED_KUBELET_FIELDS: Mapping[str, str] = MappingProxyType(
    {
        "clusterDomain": "use network.domain",
        "clusterDNS": _LEAVE_OUT,
        "containerRuntimeEndpoint": _LEAVE_OUT,
        "cgroupDriver": _LEAVE_OUT,
        "cgroupRoot": _LEAVE_OUT,
        "cgroupsPerQOS": _LEAVE_OUT,
        "failCgroupV1": _LEAVE_OUT,
        "podCIDR": _LEAVE_OUT,
        "providerID": _LEAVE_OUT,
        "registerNode": _LEAVE_OUT,
        **dict.fromkeys(("serverTLSBootstrap", "tlsCertFile", "tlsPrivateKeyFile"), _HAS_CERTIFICATE),
        "staticPodPath": _LEAVE_OUT,
    }
)
"""Kubelet fields that depend on the machine or that wdrip relies on, each with what to do instead."""

_TYPES: Mapping[str, type | tuple[type, ...]] = MappingProxyType(
    {
        kinds.BOOLEAN: bool,
        kinds.INTEGER: int,
        kinds.NUMBER: (int, float),
        kinds.STRING: str,
        kinds.LIST: (list, tuple),
        kinds.MAPPING: dict,
        kinds.STRING_MAP: dict,
        kinds.BOOLEAN_MAP: dict,
    }
)

_VALUES: Mapping[str, tuple[type, str, str]] = MappingProxyType(
    {
        kinds.STRING_MAP: (str, "text", "write it in quotes"),
        kinds.BOOLEAN_MAP: (bool, "true or false", "write it without quotes"),
    }
)
"""The type of a mapping's values, its description, and how to fix a wrong value."""

_GROUP = re.compile(rf"\*?|{DNS_LABEL}(\.{DNS_LABEL})*")
_PATH = re.compile(r"\*|/[^*]*\*?")
_ISSUER = re.compile(r"https://[^/@?#]+(/[^?#]*)?")


def require_arguments(config: ClusterConfig, version: str, known: Mapping[str, Collection[str]]) -> None:
    """Raise InvalidInput for the first argument that its component lacks or that wdrip sets itself.

    version: the package's, e.g. `v1.37.3`.
    known: the argument names of each binary in that package.
    """
    kubernetes = config.kubernetes
    if kubernetes.audit_policy_file is not None:
        raise InvalidInput(
            "kubernetes.auditPolicyFile",
            "names a file that only `wdrip create` can read",
            "write the policy itself as kubernetes.auditPolicy",
        )
    for field, binary, component in (
        ("apiServer", API_SERVER, kubernetes.api_server),
        ("controllerManager", CONTROLLER_MANAGER, kubernetes.controller_manager),
        ("scheduler", SCHEDULER, kubernetes.scheduler),
    ):
        _require_known(f"kubernetes.{field}.extraArgs", binary, version, component, known.get(binary))
    if "AlwaysPullImages" in kubernetes.api_server.extra_args.get(ADMISSION_PLUGINS, "").split(","):
        raise InvalidInput(
            f"kubernetes.apiServer.extraArgs.{ADMISSION_PLUGINS}",
            "AlwaysPullImages prevents kube-proxy from starting: no registry has its image",
            "leave it out of the list",
        )
    _require_audit_policy(kubernetes)
    _require_oidc(kubernetes)


def _require_known(
    prefix: str, binary: str, version: str, component: Component, known: Collection[str] | None
) -> None:
    """Raise InvalidInput for an extra argument that is reserved, names a file, or is not in `known`."""
    for name in component.extra_args:
        field = f"{prefix}.{name}"
        if name in _SET_BY_WDRIP:
            raise InvalidInput(field, _RESERVED, _SET_BY_WDRIP[name])
        if _TAKES_A_FILE.fullmatch(name):
            raise InvalidInput(field, "names a file, and your files are not on the masters", _LEAVE_OUT)
        if name.endswith(("-port", "-port-range")):
            _require_ports(field, component.extra_args[name])
        if known is None:
            raise InvalidInput(
                field,
                f"the package does not say which arguments {binary} {version} takes",
                f"upload the package again: wdrip build --upload --kubernetes {version}",
            )
        if name not in known:
            raise InvalidInput(
                field,
                f"{binary} {version} has no such argument, or has deprecated it",
                _suggest(name, known),
            )


def require_kubelet_fields(config: ClusterConfig, version: str) -> None:
    """Raise InvalidInput for the first invalid field of `kubernetes.kubelet`. version: e.g. `v1.37.3`."""
    known = kinds.kubelet_fields(minor(version)[1])
    for name, value in config.kubernetes.kubelet.items():
        field = f"kubernetes.kubelet.{name}"
        if name in _RESERVED_KUBELET_FIELDS:
            raise InvalidInput(field, _RESERVED, _RESERVED_KUBELET_FIELDS[name])
        if name not in known:
            problem = f"the KubeletConfiguration of {version} has no such field"
            raise InvalidInput(field, problem, _suggest(name, known))
        _require_duration(name, value)
        kind = known[name]
        # In Python, a bool is also an int.
        if not isinstance(value, _TYPES[kind]) or (isinstance(value, bool) and kind != kinds.BOOLEAN):
            raise InvalidInput(field, f"must be {kind}", "see the reference of KubeletConfiguration")
        if name.endswith(("port", "Port")):
            _require_ports(field, value)
        if isinstance(value, dict):
            _require_values(field, kind, value)
            if kind == kinds.MAPPING:
                _require_nested_fields(name, value)
    max_pods = pod_addresses(config.network.net_mask)
    pods = config.kubernetes.kubelet.get("maxPods", max_pods)
    # A custom pod network may assign addresses from other ranges.
    if config.network.is_ours and isinstance(pods, int) and not 1 <= pods <= max_pods:
        remedy = f"choose 1 to {max_pods}, or a larger range per node with network.netMask"
        raise InvalidInput("kubernetes.kubelet.maxPods", f"a node has addresses for {max_pods} pods", remedy)


def _require_values(field: str, kind: str, value: Mapping[str, object]) -> None:
    """Raise InvalidInput for a value of the wrong type, such as `cpu: 1`, which kubeadm would reject."""
    value_type, expected, remedy = _VALUES.get(kind, (object, "", ""))
    for name, item in value.items():
        if not isinstance(item, value_type):
            raise InvalidInput(f"{field}.{name}", f"must be {expected}", remedy)


def _require_nested_fields(path: str, value: object) -> None:
    """Raise InvalidInput for an unknown field at any depth, which kubeadm would reject."""
    # NESTED_FIELDS has the full paths of the known fields. Any other path must be a mapping above them.
    if path in kinds.NESTED_FIELDS:
        _require_duration(path, value)
        return
    if not isinstance(value, dict):
        problem = "there is no such part of KubeletConfiguration"
        raise InvalidInput(f"kubernetes.kubelet.{path}", problem, _suggest(path, kinds.NESTED_FIELDS))
    for name, item in value.items():
        _require_nested_fields(f"{path}.{name}", item)


def _require_ports(field: str, value: object) -> None:
    if any(len(port) > 5 or int(port) > 65535 for port in re.findall("[1-9][0-9]*", str(value))):
        raise InvalidInput(field, "has a port above 65535", "correct the port")


def _require_duration(path: str, value: object) -> None:
    if path in kinds.DURATIONS and not (isinstance(value, str) and _DURATION.fullmatch(value)):
        remedy = "write it with the units s, m or h, such as 30s or 168h"
        raise InvalidInput(f"kubernetes.kubelet.{path}", "is not a duration", remedy)


def _suggest(name: str, known: Collection[str]) -> str:
    matches = get_close_matches(name, known, n=1)
    return f"did you mean `{matches[0]}`?" if matches else "see the reference of that version"


def _require_audit_policy(kubernetes: Kubernetes) -> None:
    """Raise InvalidInput for the first rule that the API server would reject."""
    for number, rule in enumerate(kubernetes.audit_policy.rules if kubernetes.audit_policy else ()):
        _require_rule(f"kubernetes.auditPolicy.rules[{number}]", rule)


def _require_oidc(kubernetes: Kubernetes) -> None:
    """Raise InvalidInput for an issuer that the API server would reject, or OIDC arguments without one."""
    if kubernetes.oidc is None:
        given = [name for name in kubernetes.api_server.extra_args if name.startswith("oidc-")]
        if given and not {"oidc-issuer-url", "oidc-client-id"} <= set(given):
            field = f"kubernetes.apiServer.extraArgs.{given[0]}"
            raise InvalidInput(field, "needs both an issuer and a client", "name them in kubernetes.oidc")
    elif not _ISSUER.fullmatch(kubernetes.oidc.issuer_url):
        remedy = "use the value of the `iss` claim in the provider's tokens"
        raise InvalidInput("kubernetes.oidc.issuerUrl", "must not have a user, a query or a fragment", remedy)


def _require_rule(field: str, rule: AuditRule) -> None:
    if rule.non_resource_urls and (rule.resources or rule.namespaces):
        raise InvalidInput(
            field, "has nonResourceURLs together with resources or namespaces", "write two rules"
        )
    for path in rule.non_resource_urls:
        if not _PATH.fullmatch(path):
            remedy = "begin it with `/`, and use `*` only at its end"
            raise InvalidInput(f"{field}.nonResourceURLs", f"{path!r} is not a path", remedy)
    for number, resource in enumerate(rule.resources):
        prefix = f"{field}.resources[{number}]"
        if not _GROUP.fullmatch(resource.group):
            remedy = "write a group such as `apps`, without a version"
            raise InvalidInput(f"{prefix}.group", f"{resource.group!r} is not an API group", remedy)
        if resource.resource_names and not resource.resources:
            raise InvalidInput(
                prefix, "has resourceNames without resources", "add e.g. `resources: [secrets]`"
            )


def require_valid_offline(config: ClusterConfig) -> None:
    """Raise InvalidInput for what every package of the requested minor version would reject."""
    kubernetes = config.kubernetes
    version = f"v{kubernetes.version.removeprefix('v')}"
    # Only the package knows which arguments a component has, so treat all configured ones as known.
    known = {
        API_SERVER: kubernetes.api_server.extra_args,
        CONTROLLER_MANAGER: kubernetes.controller_manager.extra_args,
        SCHEDULER: kubernetes.scheduler.extra_args,
    }
    require_arguments(config, version, known)
    require_kubelet_fields(config, version)
