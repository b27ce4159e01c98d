"""Reports NetworkPolicies that the API server has accepted, and that wdrip's pod network does not enforce."""

from collections.abc import Iterator

from wdrip.models.api.conditions import Reason
from wdrip.models.base.event_kind import EventKind
from wdrip.models.base.text import abbreviate_list, singular_or_plural
from wdrip.models.base.version import minor
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.optional_addon import OLDEST_KUBERNETES
from wdrip.models.observation.cluster import ClusterObservation
from wdrip.models.reconcile.problem import Problem


def policy_blockers(observation: ClusterObservation, record: ClusterRecord) -> Iterator[Problem]:
    """Yield a problem if a NetworkPolicy has no effect, because its author relies on it."""
    policies = observation.unenforced_policies
    if not policies:
        return
    if pod := observation.failing_firewall:
        remedy = f"the firewall of a Node fails, so run `kubectl describe pod -n kube-system {pod}`"
    elif minor(record.kubernetes_version) < OLDEST_KUBERNETES:
        remedy = "wdrip enforces none on this Kubernetes version, so delete them, or move to a newer cluster"
    elif not record.config.addons.network_policy:
        remedy = "set `addons.networkPolicy: true` and run `wdrip apply`, or delete them"
    elif record.change and record.change.is_active:
        remedy = "wait for the running change"
    else:
        remedy = (
            "the DaemonSet network-policy is missing, so run `wdrip apply` with `addons.networkPolicy` set "
            "to false, and again with true"
        )
    subject = singular_or_plural(policies, "NetworkPolicy {} is", "NetworkPolicies {} are")
    message = f"{subject.format(abbreviate_list(policies, 1))} not enforced; {remedy}"
    yield Problem(reason=Reason.POLICIES_NOT_ENFORCED, message=message, kind=EventKind.UNHEALTHY)
