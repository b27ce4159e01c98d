"""Finds admission and conversion webhooks that would block a change while their pods are rescheduled."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from wdrip.models.change_state.findings import Finding, Status, failed_if
from wdrip.models.observation.workload import Selector
from wdrip.planning.recovery.admission import Webhook
from wdrip.planning.workloads.scheduling import selects

_LEASES = "coordination.k8s.io", "leases", "UPDATE"
_PODS = "", "pods", "CREATE"


@dataclass(frozen=True)
class FailClosedWebhook:
    """An admission webhook that fails closed, and runs in the cluster."""

    webhook: Webhook
    rules: Sequence[Mapping[str, Any]]
    namespaces: Selector
    conditional: bool
    """True if an objectSelector or matchConditions may exempt a request."""

    def intercepts(
        self, group: str, resource: str, operation: str, labels: Mapping[str, str] | None = None
    ) -> bool:
        """True if the webhook gets such a request. labels: the namespace's; None if cluster-scoped."""
        scope = "Cluster" if labels is None else "Namespaced"
        return (labels is None or selects(self.namespaces, labels)) and any(
            {group, "*"} & set(rule.get("apiGroups") or ())
            and {resource, "*", "*/*"} & set(rule.get("resources") or ())
            and {operation, "*"} & set(rule.get("operations") or ())
            and rule.get("scope", "*") in (scope, "*")
            for rule in self.rules
        )

    def list_blocked(self, namespaces: Mapping[str, Mapping[str, str]]) -> list[str]:
        """List the operations that fail while the webhook is down. namespaces: their labels, by name."""
        system_labels = namespaces.get("kube-system", {})
        own_labels = namespaces.get(self.webhook.namespace, {})
        operations = {
            "new Nodes": self.intercepts("", "nodes", "CREATE")
            or self.intercepts("storage.k8s.io", "csinodes", "CREATE")
            or self.intercepts("certificates.k8s.io", "certificatesigningrequests", "CREATE"),
            "changes to Nodes": self.intercepts("", "nodes", "UPDATE"),
            "the heartbeats of Nodes": self.intercepts(*_LEASES, namespaces.get("kube-node-lease", {})),
            "leader elections": self.intercepts(*_LEASES, system_labels),
            "its own pods": self.intercepts(*_PODS, own_labels),
            "the pods of kube-system": self.intercepts(*_PODS, system_labels),
        }
        return [operation for operation, is_blocked in operations.items() if is_blocked]


@dataclass(frozen=True)
class CrdFacts:
    name: str
    versions: Collection[str]
    stored: Collection[str]
    converter: tuple[str, str] | None = None
    """Namespace and name of the Service of its conversion webhook."""


def check_webhook(
    hook: FailClosedWebhook, blocked: Sequence[str], backends: Collection[str], replaced: Collection[str]
) -> Iterator[Finding]:
    """Report a webhook that is down, or that a drain would take down.

    backends: the Nodes that run its ready pods.
    """
    webhook, nodes = hook.webhook, set(backends)
    if not nodes:
        state, remedy = "has no ready pod", "start its pods"
    elif len(nodes) == 1 and nodes <= set(replaced):
        state = f"runs only on Node {min(nodes)}, which is replaced"
        remedy = "run the webhook on two Nodes with a PodDisruptionBudget"
    else:
        return
    yield Finding(
        f'webhook "{webhook.name}" {state}, and blocks {" and ".join(blocked)} while it is down',
        f"{remedy}, or set failurePolicy: Ignore with `kubectl edit {webhook.kind} {webhook.configuration}`, "
        "which admits requests unchecked while the webhook is down",
        failed_if(not hook.conditional),
    )


def check_crd(crd: CrdFacts, can_convert: bool) -> Iterator[Finding]:
    """Report a CRD whose objects a new API server, with its empty cache, could not read or convert."""
    for version in sorted(set(crd.stored) - set(crd.versions)):
        text = f"CRD {crd.name} may have objects stored as {version}, which its spec no longer has"
        yield Finding(
            text, "add the version again, rewrite the objects, and remove it from status.storedVersions"
        )
    if crd.converter and not can_convert:
        yield Finding(
            f"the conversion webhook of CRD {crd.name} has no ready pod, so its objects may be impossible to "
            "list, and garbage collection would stall",
            f"start the pods of Service {'/'.join(crd.converter)}, or delete the CRD if it is a leftover",
            failed_if(len(crd.versions) > 1),  # A single version needs no conversion.
        )


def check_ca_bundles(weak: Iterable[tuple[str, str]]) -> Iterator[Finding]:
    """Warn about weakly signed caBundles. This is no error, because Go ignores a root's own signature."""
    for owner, flaw in weak:
        text = (
            f"the caBundle of {owner} {flaw}, and the API server rejects serving certificates signed that way"
        )
        yield Finding(
            text, "check the serving certificate, or reissue the certificate and the CA", Status.WARNING
        )
