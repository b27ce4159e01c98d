"""Uses dry runs to find out what a cluster's admission rules refuse."""

from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial

from activities.support.parallel import run_parallel
from wdrip.clients.kubernetes.api import NODES, SYSTEM, ClusterApi
from wdrip.clients.kubernetes.transport import Json
from wdrip.errors import PermanentError, TemporaryError, WdripError
from wdrip.models.base.refusal import extract_refusal, with_refusal
from wdrip.models.observation.addon import AddonHealth
from wdrip.models.observation.workload import PodState
from wdrip.planning.recovery.admission import (
    BlockedKind,
    Deadlock,
    RefusedDryRun,
    Webhook,
    find_worst_deadlock,
    list_webhooks,
)

_PROBE = "wdrip-dry-run"
_WEBHOOK_KINDS = ("mutatingwebhookconfiguration", "validatingwebhookconfiguration")
_MAX_SERVICES = 20
"""How many webhook Services and namespaces are probed. All probes run in parallel."""


@contextmanager
def fail_on_refusal() -> Iterator[None]:
    """Turn the error of an unreachable admission webhook into a PermanentError.

    Otherwise Temporal would retry until the deadline, and delay the steps that bring the webhook back.
    """
    try:
        yield
    except TemporaryError as error:
        if extract_refusal(error):
            raise PermanentError(str(error)) from error
        raise


def find_blocking_rule(api: ClusterApi) -> AddonHealth | None:
    """Return an add-on health report if an admission rule deadlocks the cluster; otherwise None."""
    deadlock = find_deadlock(api)
    return deadlock.health if deadlock else None


def find_deadlock(api: ClusterApi) -> Deadlock | None:
    """Find a rule that refuses every new Node, a webhook's own pods or the pods of kube-system.

    Raises the client's error if the rules cannot be listed.
    """
    webhooks = [
        hook for kind in _WEBHOOK_KINDS for hook in list_webhooks(kind, api.list_admission_rules(f"{kind}s"))
    ]
    if not webhooks and not api.list_admission_rules("validatingadmissionpolicybindings"):
        return None
    by_service = {
        (hook.namespace, hook.service): hook for hook in webhooks if hook.fails_closed and hook.service
    }
    node, csi_node = _make_node(api)
    # The API server reaches no webhook until the pods of the user's own pod network are running.
    essential_namespaces = (
        {SYSTEM} if api.manages_pod_network else {SYSTEM, *_list_host_network_namespaces(api)}
    )
    probes = [
        partial(_probe, api, BlockedKind.NODE, NODES, node),
        partial(_probe, api, BlockedKind.CSI_NODE, "/apis/storage.k8s.io/v1/csinodes", csi_node),
        *(
            partial(_probe_pod, api, namespace, {})
            for namespace in sorted(essential_namespaces)[:_MAX_SERVICES]
        ),
        *(partial(_probe_webhook_pod, api, hook) for hook in list(by_service.values())[:_MAX_SERVICES]),
    ]
    return find_worst_deadlock(
        webhooks, filter(None, run_parallel(probes, len(probes))), essential_namespaces
    )


def would_refuse_pods(api: ClusterApi, daemon_set: str) -> bool:
    """True if a dry run fails to create a pod of that DaemonSet in kube-system."""
    path, pod = _make_pod(SYSTEM, {})
    try:
        if manifest := api.system_object("daemonsets", daemon_set):
            # A rule may admit a harmless pod, and refuse a privileged one.
            template = manifest["spec"]["template"]
            pod |= {"metadata": {**template.get("metadata", {}), "name": _PROBE}, "spec": template["spec"]}
        api.dry_run_create(path, pod)
    except WdripError:
        return True
    return False


def require_recreatable(api: ClusterApi, pods: Iterable[PodState]) -> None:
    """Raise PermanentError if a webhook is down, and would block the replacements of these pods.

    A denial does not count: a rule may refuse the dry run's pod, and admit the real ones.
    """
    labels_by_namespace = {pod.namespace: pod.labels for pod in pods}
    probes = [partial(_probe_pod, api, *entry) for entry in list(labels_by_namespace.items())[:_MAX_SERVICES]]
    for refused in run_parallel(probes, _MAX_SERVICES):
        if refused and refused.refusal.unreachable:
            message = refused.refusal.describe(f"its pods in {refused.namespace} could not be recreated: ")
            raise with_refusal(PermanentError(message), refused.refusal)


def _list_host_network_namespaces(api: ClusterApi) -> set[str]:
    return {
        daemon_set["metadata"]["namespace"]
        for daemon_set in api.list_daemon_sets()
        if daemon_set["spec"]["template"]["spec"].get("hostNetwork")
    }


def _probe_webhook_pod(api: ClusterApi, webhook: Webhook) -> RefusedDryRun | None:
    """Test whether a pod that serves the webhook could be created."""
    # A webhook may exempt its pods by their labels.
    service = api.service(webhook.namespace, webhook.service) or {}
    return _probe_pod(api, webhook.namespace, service.get("spec", {}).get("selector") or {})


def _probe_pod(api: ClusterApi, namespace: str, labels: Mapping[str, str]) -> RefusedDryRun | None:
    return _probe(api, BlockedKind.POD, *_make_pod(namespace, labels), namespace)


def _probe(
    api: ClusterApi, blocked: BlockedKind, path: str, manifest: Json, namespace: str = ""
) -> RefusedDryRun | None:
    """Create the object in a dry run. Return the admission refusal, or None for any other outcome."""
    try:
        api.dry_run_create(path, manifest)
    except WdripError as error:
        refusal = extract_refusal(error)
        return RefusedDryRun(blocked, refusal, namespace) if refusal else None
    return None


def _make_node(api: ClusterApi) -> tuple[Json, Json]:
    """Return the Node and the CSINode that a joining machine would create."""
    # Use a real Node's labels, and a provider id, which a rule may require.
    real_metadata = next(iter(api.list_node_summaries()), {}).get("metadata", {})
    node = {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": _PROBE, "labels": real_metadata.get("labels", {})},
        "spec": {"providerID": _PROBE},
    }
    csi_node = {**node, "apiVersion": "storage.k8s.io/v1", "kind": "CSINode", "spec": {"drivers": []}}
    return node, csi_node


def _make_pod(namespace: str, labels: Mapping[str, str]) -> tuple[str, Json]:
    """Return path and manifest of a pod that passes Pod Security, which is checked before the webhooks."""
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
