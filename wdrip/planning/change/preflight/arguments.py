"""Finds arguments that the new version rejects, and edits of static pods that a new master would lose."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from types import MappingProxyType

from wdrip.models.base.text import abbreviate_list
from wdrip.models.base.version import minor
from wdrip.models.change_state.findings import Finding, Status
from wdrip.models.config.cluster import ClusterConfig
from wdrip.planning.change.preflight.removals import LOCKED_GATES, REMOVED_APIS, REMOVED_GATES
from wdrip.planning.change.preflight.scope import Scope
from wdrip.planning.create.arguments import API_SERVER, CONTROLLER_MANAGER, SCHEDULER

FEATURE_GATES = "feature-gates"

_TRUE = ("1", "t", "true")

_KUBECONFIGS = "authentication-kubeconfig authorization-kubeconfig kubeconfig"
_CONTROLLER = f"{_KUBECONFIGS} bind-address=127.0.0.1 leader-elect=true port=0"
_KUBEADM_ARGUMENTS: Mapping[str, str] = MappingProxyType(
    {
        API_SERVER: """
            advertise-address allow-privileged=true authorization-mode=Node,RBAC client-ca-file
            enable-admission-plugins=NodeRestriction enable-aggregator-routing=true
            enable-bootstrap-token-auth=true etcd-cafile etcd-certfile etcd-keyfile etcd-servers
            insecure-port=0 kubelet-client-certificate kubelet-client-key
            kubelet-preferred-address-types=InternalIP,ExternalIP,Hostname proxy-client-cert-file
            proxy-client-key-file requestheader-allowed-names=front-proxy-client
            requestheader-client-ca-file requestheader-extra-headers-prefix requestheader-group-headers
            requestheader-username-headers secure-port service-account-issuer service-account-key-file
            service-account-signing-key-file service-cluster-ip-range tls-cert-file tls-private-key-file""",
        CONTROLLER_MANAGER: f"""
            {_CONTROLLER} allocate-node-cidrs=true client-ca-file cluster-cidr cluster-name
            cluster-signing-cert-file cluster-signing-key-file controllers=*,bootstrapsigner,tokencleaner
            requestheader-client-ca-file root-ca-file service-account-private-key-file
            service-cluster-ip-range use-service-account-credentials=true""",
        SCHEDULER: _CONTROLLER,
    }
)
"""The flags that kubeadm sets (app/phases/controlplane/manifests.go), with the value if that is fixed.
A recovery adds `enable-aggregator-routing`, which only the first master needs."""


@dataclass(frozen=True)
class Argument:
    """A flag of a component, and where a user can change it."""

    component: str
    name: str
    value: str
    source: str = ""
    """E.g. `kubernetes.apiServer.extraArgs`."""

    @property
    def setting(self) -> tuple[str, str, str]:
        return self.component, self.name, self.value

    def split(self) -> Iterator[tuple[str, str]]:
        """Return the pairs of a value like `A=true,B=false`."""
        for item in self.value.split(","):
            key, _, value = item.partition("=")
            yield key.strip(), value.strip().lower()


@dataclass(frozen=True)
class StaticPod:
    node: str
    name: str
    """Without the Node's name, e.g. `kube-apiserver`."""
    command: Sequence[str] = ()


def check_flags(
    arguments: Iterable[Argument], version: str, known: Mapping[str, Collection[str]]
) -> Iterator[Finding]:
    """Find flags that a component lacks. known: each component's flags in that version."""
    for argument in arguments:
        if argument.name not in known[argument.component]:
            yield Finding(
                f"{argument.component} {version} has removed or deprecated --{argument.name}",
                f"remove it from {argument.source}, or ignore this check and let the rehearsal test the flag",
            )


def check_gates(arguments: Iterable[Argument], version: str) -> Iterator[Finding]:
    """Find feature gates and API versions with which a component of that version would not start."""
    minor_number = minor(version)[1]
    for argument in arguments:
        for key, value in argument.split():
            if reason := _why_rejected(argument.name, key, value, minor_number):
                text = f"{reason}, so {argument.component} would not start"
                yield Finding(text, f"remove it from {argument.source}")


def check_new_kubelet_gates(scope: Scope) -> Iterator[Finding]:
    """Find new feature gates that older kubelets may not know, but would get from the shared ConfigMap."""
    record = scope.record
    old_config, old_package = record.config, record.worker_software or record.software
    if scope.is_rollback and record.way_back:
        old_config, old_package = record.way_back.old.config, record.way_back.old.software
    version = old_package.versions.kubernetes if old_package else record.kubernetes_version.removeprefix("v")
    # Removed gates are not new, and `check_gates` reports them.
    added = sorted(_list_kubelet_gates(scope.target) - _list_kubelet_gates(old_config) - REMOVED_GATES.keys())
    if added and minor(version) < minor(scope.version):
        yield Finding(
            f"new machines with Kubernetes {version} would get the feature gate {abbreviate_list(added)}, "
            "and a kubelet does not start with a gate that it does not know",
            "leave the gate out of kubernetes.kubelet.featureGates while machines run two versions",
        )


def _list_kubelet_gates(config: ClusterConfig) -> set[str]:
    gates = config.kubernetes.kubelet.get("featureGates")
    return set(gates) if isinstance(gates, dict) else set()


def _why_rejected(flag: str, key: str, value: str, target: int) -> str:
    """Return why Kubernetes 1.`target` rejects this feature gate or API version; empty if it is accepted."""
    if flag == "runtime-config":
        api = "/".join(key.split("/")[:2])
        if api in REMOVED_APIS and REMOVED_APIS[api] <= target:
            return f"--runtime-config names {api}, which was removed in Kubernetes 1.{REMOVED_APIS[api]}"
    elif flag == FEATURE_GATES:
        gate = key.removeprefix("kube:")
        if gate in REMOVED_GATES and REMOVED_GATES[gate] <= target:
            return f"the feature gate {gate} was removed in Kubernetes 1.{REMOVED_GATES[gate]}"
        if gate in LOCKED_GATES:
            since, locked = LOCKED_GATES[gate]
            if since <= target and (value in _TRUE) != locked:
                return (
                    f"the feature gate {gate} is locked to {str(locked).lower()} since Kubernetes 1.{since}"
                )
    return ""


def check_files(edits: Iterable[Argument]) -> Iterator[Finding]:
    """Warn about files named by arguments that users added to kubeadm-config. New masters lack them."""
    for argument in edits:
        if argument.value.startswith("/") and not argument.name.endswith("log-path"):
            yield Finding(
                f"--{argument.name} of {argument.component} names a file that new masters do not get",
                f"add the file to their image, or remove the argument from {argument.source}",
                Status.WARNING,
            )


def check_static_pods(
    masters: Collection[str], pods: Iterable[StaticPod], configured: Iterable[Argument]
) -> Iterator[Finding]:
    """Find manual edits in /etc/kubernetes/manifests. Findings omit flag values, which may be secret.

    configured: the arguments in kubeadm-config, and in the configuration before and after the change.
    """
    settings = {argument.setting for argument in configured}
    edited_flags, custom_pods = dict[tuple[str, str], list[str]](), dict[str, list[str]]()
    unseen = {(master, component) for master in masters for component in _KUBEADM_ARGUMENTS}
    for pod in pods:
        unseen.discard((pod.node, pod.name))
        if pod.node not in masters or pod.name not in _KUBEADM_ARGUMENTS:
            custom_pods.setdefault(pod.name, []).append(pod.node)
            continue
        for name in _list_edited_flags(pod, settings):
            edited_flags.setdefault((pod.name, name), []).append(pod.node)
    for (component, name), nodes in sorted(edited_flags.items()):
        yield Finding(
            f"--{name} of {component} was set by hand on {abbreviate_list(nodes, 1)}, and a new master would "
            + ("not decrypt the Secrets" if name == "encryption-provider-config" else "not have it"),
            "add the flag to the cluster's configuration or the ConfigMap kube-system/kubeadm-config",
        )
    for name, nodes in sorted(custom_pods.items()):
        text = f"the static pod {name} on {abbreviate_list(nodes, 1)} is not copied to a new machine"
        yield Finding(text, "run it from a DaemonSet, unless it is part of the OS image", Status.WARNING)
    if unseen:
        missing = sorted(f"{name}-{node}" for node, name in unseen)
        text = f"not checked: the API has no mirror pod {abbreviate_list(missing, 1)}"
        yield Finding(text, "compare /etc/kubernetes/manifests with kubeadm-config yourself", Status.UNKNOWN)


def _list_edited_flags(pod: StaticPod, settings: Collection[tuple[str, str, str]]) -> Iterator[str]:
    """Yield the flags that are neither kubeadm's defaults nor in `settings` (component, name, value)."""
    defaults = _KUBEADM_ARGUMENTS[pod.name].split()
    for word in pod.command:
        name, _, value = word.removeprefix("--").partition("=")
        is_default = name in defaults or f"{name}={value}" in defaults
        if word.startswith("--") and not is_default and (pod.name, name, value) not in settings:
            yield name
