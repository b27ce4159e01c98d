"""Warns of the workloads that a change of the pod network's protections can break."""

from collections.abc import Sequence

from wdrip.models.base.text import abbreviate_list
from wdrip.models.config.cluster import ClusterConfig

MAX_LISTED_POLICIES = 50

LIST_POLICIES = "kubectl get networkpolicies --all-namespaces"


def begins_enforcing(present: ClusterConfig, desired: ClusterConfig) -> bool:
    return bool(desired.addons.network_policy) and not present.addons.network_policy


def warn_of_policies(policies: Sequence[str]) -> list[str]:
    """Name the existing NetworkPolicies of a cluster that begins to enforce them."""
    if not policies:
        return []
    listed = abbreviate_list(policies, MAX_LISTED_POLICIES)
    return [f"these NetworkPolicies begin to block traffic: {listed}; review them with `{LIST_POLICIES}`"]


def warn_of_metadata(present: ClusterConfig, desired: ClusterConfig) -> list[str]:
    """Warn if pods lose the metadata service."""
    if present.network.block_metadata or not desired.network.block_metadata:
        return []
    return [
        "pods lose the metadata service, and with it the machines' RAM roles; give those that need a role "
        "`hostNetwork: true` or their own access key, or set `network.blockMetadata: false`"
    ]
