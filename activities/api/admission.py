"""What a cluster's admission rules refuse, found out by dry runs."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import partial

from activities.support.parallel import run_parallel
from wdrip.clients.errors import extract_refusal
from wdrip.clients.kubernetes.api import NODES, SYSTEM, ClusterApi
from wdrip.clients.kubernetes.transport import Json
from wdrip.errors import PermanentError, TemporaryError, WdripError
from wdrip.models.observation.addon import AddonHealth
from wdrip.planning.recovery.admission import (
    BlockedKind,
    RefusedDryRun,
    Webhook,
    find_worst_blockage,
    list_webhooks,
)

_PROBE = "wdrip-dry-run"
_WEBHOOK_KINDS = ("mutatingwebhookconfiguration", "validatingwebhookconfiguration")
_MAX_SERVICES = 20
"""Webhook Services whose pods are tried, all at once."""


@contextmanager
def fail_on_refusal() -> Iterator[None]:
    """Fail the activity when a webhook cannot be called. Temporal would retry it until the deadline, and
    delay the steps that bring the webhook back."""
    try:
        yield
    except TemporaryError as error:
        if extract_refusal(error):
            raise PermanentError(str(error)) from error
        raise


def find_blocking_rule(api: ClusterApi) -> AddonHealth | None:
    """A rule that refuses every new Node, a webhook's own pods or those of kube-system, if there is one.

    Raises what the client raises when the rules cannot be listed.
    """
    webhooks = [
        hook for kind in _WEBHOOK_KINDS for hook in list_webhooks(kind, api.list_admission_rules(f"{kind}s"))
    ]
    if not webhooks and not api.list_admission_rules("validatingadmissionpolicybindings"):
        return None
    served = {(hook.namespace, hook.service): hook for hook in webhooks if hook.fails_closed and hook.service}
    # With a real Node's labels, and a provider id, which a rule may require.
    real = next(iter(api.list_node_summaries()), {}).get("metadata", {})
    node = {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": _PROBE, "labels": real.get("labels", {})},
        "spec": {"providerID": _PROBE},
    }
    csi_node = {**node, "apiVersion": "storage.k8s.io/v1", "kind": "CSINode", "spec": {"drivers": []}}
    # Until another pod network's pods run, the API server reaches no webhook.
    essential = {SYSTEM} if api.manages_pod_network else {SYSTEM, *_host_network_namespaces(api)}
    probes = [
        partial(_probe, api, BlockedKind.NODE, NODES, node),
        partial(_probe, api, BlockedKind.CSI_NODE, "/apis/storage.k8s.io/v1/csinodes", csi_node),
        *(partial(_probe_pod, api, namespace, {}) for namespace in sorted(essential)[:_MAX_SERVICES]),
        *(partial(_probe_own_pod, api, hook) for hook in list(served.values())[:_MAX_SERVICES]),
    ]
    return find_worst_blockage(webhooks, filter(None, run_parallel(probes, len(probes))), essential)


def would_refuse_pods(api: ClusterApi, daemon_set: str) -> bool:
    """Whether a pod of that DaemonSet of kube-system that is deleted now might not come back."""
    path, pod = _pod(SYSTEM, {})
    try:
        if found := api.system_object("daemonsets", daemon_set):
            # A rule may admit a harmless pod, and refuse a privileged one.
            template = found["spec"]["template"]
            pod |= {"metadata": {**template.get("metadata", {}), "name": _PROBE}, "spec": template["spec"]}
        api.dry_run_create(path, pod)
    except WdripError:
        return True
    return False


def _host_network_namespaces(api: ClusterApi) -> set[str]:
    sets = api.list_daemon_sets()
    return {
        found["metadata"]["namespace"]
        for found in sets
        if found["spec"]["template"]["spec"].get("hostNetwork")
    }


def _probe_own_pod(api: ClusterApi, webhook: Webhook) -> RefusedDryRun | None:
    # A webhook may exempt its pods by their labels.
    service = api.service(webhook.namespace, webhook.service) or {}
    return _probe_pod(api, webhook.namespace, service.get("spec", {}).get("selector") or {})


def _probe_pod(api: ClusterApi, namespace: str, labels: Mapping[str, str]) -> RefusedDryRun | None:
    return _probe(api, BlockedKind.POD, *_pod(namespace, labels), namespace)


def _probe(
    api: ClusterApi, blocked: BlockedKind, path: str, manifest: Json, namespace: str = ""
) -> RefusedDryRun | None:
    try:
        api.dry_run_create(path, manifest)
    except WdripError as error:
        refusal = extract_refusal(error)
        return RefusedDryRun(blocked, refusal, namespace) if refusal else None
    return None


def _pod(namespace: str, labels: Mapping[str, str]) -> tuple[str, Json]:
    """Path and manifest of a pod that Pod Security admits at every level: that comes before the webhooks."""
    restricted = {
        "allowPrivilegeEscalation": False,
        "runAsNonRoot": True,
        "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"},
    }
    return f"/api/v1/namespaces/{namespace}/pods", {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": _PROBE, "labels": dict(labels)},
        "spec": {"containers": [{"name": _PROBE, "image": _PROBE, "securityContext": restricted}]},
    }
