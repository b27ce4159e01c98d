"""Converts Kubernetes objects into the inputs of the preflight rules."""

import base64
from collections.abc import Iterator, Mapping
from typing import Any

import yaml
from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes

from wdrip.clients.kubernetes.objects.fields import Json, get_list, get_map, parse_selector
from wdrip.clients.kubernetes.objects.pods import pod_state
from wdrip.models.change_state.template import Transition
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.observation.workload import PodState
from wdrip.nodes.api_server import api_server_arguments
from wdrip.planning.change.preflight.arguments import FEATURE_GATES, Argument, StaticPod
from wdrip.planning.change.preflight.webhooks import CrdFacts, FailClosedWebhook
from wdrip.planning.create.arguments import API_SERVER, CONTROLLER_MANAGER, SCHEDULER
from wdrip.planning.recovery.admission import list_webhooks

_SECTIONS = {API_SERVER: "apiServer", CONTROLLER_MANAGER: "controllerManager", SCHEDULER: "scheduler"}


def configured_arguments(config: ClusterConfig, transition: Transition | None = None) -> list[Argument]:
    """Return the control plane's arguments that follow from a cluster's configuration."""
    kubernetes = config.kubernetes
    by_component = {
        API_SERVER: api_server_arguments(kubernetes, transition),
        CONTROLLER_MANAGER: kubernetes.controller_manager.extra_args,
        SCHEDULER: kubernetes.scheduler.extra_args,
    }
    return [
        Argument(component, name, value, f"kubernetes.{_SECTIONS[component]}.extraArgs")
        for component, arguments in by_component.items()
        for name, value in arguments.items()
    ]


def kubeadm_arguments(cluster_configuration: Json) -> Iterator[Argument]:
    """Yield the `extraArgs` of each control plane component in kubeadm's ClusterConfiguration."""
    for component, section in _SECTIONS.items():
        extra_args: Any = get_map(cluster_configuration, section, "extraArgs")
        # extraArgs is a list since kubeadm's v1beta4, and was a mapping before.
        if isinstance(extra_args, list):
            pairs = [(item["name"], item.get("value", "")) for item in extra_args]
        else:
            pairs = extra_args.items()
        source = f"{section}.extraArgs in the ConfigMap kube-system/kubeadm-config"
        yield from (Argument(component, name, str(value), source) for name, value in pairs)


def gates_argument(component: str, gates: Mapping[str, object], source: str) -> Argument:
    """Convert a `featureGates` mapping to the equivalent --feature-gates argument."""
    return Argument(
        component, FEATURE_GATES, ",".join(f"{gate}={value}" for gate, value in gates.items()), source
    )


def read_document(config_map: Json | None, key: str) -> Json:
    """Parse the YAML under a ConfigMap's key; empty if it is missing. Raises ValueError if it is invalid."""
    text = get_map(config_map or {}, "data").get(key, "")
    try:
        return next(filter(None, yaml.safe_load_all(text)), {})
    except yaml.YAMLError:
        raise ValueError(f"invalid YAML in {key}") from None


def static_pod(pod: Json) -> StaticPod:
    node, container = pod["spec"]["nodeName"], pod["spec"]["containers"][0]
    name = pod["metadata"]["name"].removesuffix(f"-{node}")
    return StaticPod(node, name, (*get_list(container, "command"), *get_list(container, "args")))


def template_pod(daemon_set: Json) -> PodState:
    """Return the DaemonSet's pod template as a pod with the DaemonSet's name."""
    return pod_state({"metadata": daemon_set["metadata"], "spec": daemon_set["spec"]["template"]["spec"]})


def fail_closed_webhooks(kind: str, configuration: Json) -> Iterator[FailClosedWebhook]:
    webhooks = list_webhooks(kind, [configuration])
    for webhook, manifest in zip(webhooks, get_list(configuration, "webhooks"), strict=True):
        if webhook.fails_closed and webhook.service:
            conditional = bool(manifest.get("objectSelector") or manifest.get("matchConditions"))
            namespaces = parse_selector(get_map(manifest, "namespaceSelector"))
            yield FailClosedWebhook(webhook, get_list(manifest, "rules"), namespaces, conditional)


def conversion_client(crd: Json) -> Json:
    return get_map(crd, "spec", "conversion", "webhook", "clientConfig")


def crd_facts(crd: Json) -> CrdFacts:
    service = conversion_client(crd).get("service")
    return CrdFacts(
        crd["metadata"]["name"],
        [version["name"] for version in crd["spec"]["versions"]],
        get_list(get_map(crd, "status"), "storedVersions"),
        (service["namespace"], service["name"]) if service else None,
    )


def find_weak_signature(client: Json) -> str:
    """Describe a `caBundle` signature that Go rejects; empty if there is none or the bundle is invalid."""
    try:
        certificates = x509.load_pem_x509_certificates(base64.b64decode(client.get("caBundle") or ""))
        digests = [certificate.signature_hash_algorithm for certificate in certificates]
    except (ValueError, UnsupportedAlgorithm, x509.InvalidVersion):
        return ""
    # Report it only if all are weak: a bundle of many CAs may contain an old one that is not in use.
    weak = all(isinstance(digest, hashes.SHA1 | hashes.MD5) for digest in digests)
    return "has a signature with SHA-1 or MD5" if weak else ""
