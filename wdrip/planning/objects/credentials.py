"""Keeps a restore from bringing back a CA or a certificate that a rotation has replaced.

The other objects with the cluster's credentials are never restored, or get new ones from Kubernetes.
"""

from datetime import datetime

from wdrip.models.change_state.rotation import Rotation
from wdrip.planning.objects import kinds
from wdrip.planning.objects.kinds import Json, Ref

OUTDATED_CREDENTIALS = "it has credentials that were rotated since; use a backup from after the rotation"

_ADDON_MANAGER = "wdrip"
_METRICS_SERVER = (
    Ref(kinds.SECRETS, "kube-system", "metrics-server"),
    Ref("apiservices.apiregistration.k8s.io", "", "v1beta1.metrics.k8s.io"),
)


def predates_credentials(rotation: Rotation | None, taken_at: datetime, *, other_cluster: bool) -> bool:
    """True if the cluster was rotated, and a backup's objects may have other CAs than it trusts now."""
    if rotation is None:
        return False
    return other_cluster or rotation.unfinished is not None or taken_at < rotation.since


def holds_credentials(resource: str, item: Json) -> bool:
    """True if wdrip or Kubernetes has written the cluster's CA, or a certificate from it, into the object."""
    if resource == "clustertrustbundles.certificates.k8s.io":
        return kinds.nested(item, "spec").get("signerName") == "kubernetes.io/kube-apiserver-serving"
    return Ref(resource, *kinds.key_of(item)) in _METRICS_SERVER and _ADDON_MANAGER in kinds.managers_of(item)
