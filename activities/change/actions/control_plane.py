"""What `kubeadm upgrade apply` does once for a cluster, and `kubeadm join` never does."""

import base64
from time import monotonic

from activities.api.session import cluster_api
from activities.support.clients import Clients
from activities.support.waiting import Pending, wait_for
from wdrip.clients.errors import extract_refusal
from wdrip.clients.kubernetes.api import ClusterApi
from wdrip.clients.kubernetes.own_objects import OwnObjectsApi
from wdrip.errors import PermanentError, WdripError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.planning.change.join_config import list_required_bindings
from wdrip.security import pki

SIGNING_SECONDS = 120
"""Includes the election of a controller manager, after the last old master has left."""

_CHECK = "wdrip-upgrade-check"
_REMEDY = "check the log of kube-controller-manager with `wdrip logs`"


def add_missing_bindings(api: ClusterApi, record: ClusterRecord) -> None:
    """Create the bindings that the record's version needs. Existing ones stay as users have changed them."""
    objects = OwnObjectsApi.sharing(api)
    for binding in list_required_bindings(record.kubernetes_version):
        if objects.find(binding) is None:
            objects.add(binding)


def finish_control_plane(clients: Clients, record: ClusterRecord) -> list[str]:
    """Also checks that the new controller manager issues a kubelet's certificate, as each new Node needs."""
    request = pki.new_signing_request(f"system:node:{_CHECK}", ("system:nodes",))
    manifest = {
        "apiVersion": "certificates.k8s.io/v1",
        "kind": "CertificateSigningRequest",
        "metadata": {"name": _CHECK},
        "spec": {
            "request": base64.b64encode(request.encode()).decode(),
            "signerName": "kubernetes.io/kube-apiserver-client-kubelet",
            "usages": ["digital signature", "client auth"],
        },
    }
    until = monotonic() + SIGNING_SECONDS
    with cluster_api(clients, record) as api:
        add_missing_bindings(api, record)
        objects = OwnObjectsApi.sharing(api)

        def is_signed() -> bool | Pending:
            if (objects.find(manifest) or {}).get("status", {}).get("certificate"):
                return True
            if monotonic() > until:
                raise PermanentError(f"no kubelet certificate was issued in {SIGNING_SECONDS} s; {_REMEDY}")
            return Pending(seen=f"CertificateSigningRequest {_CHECK} has no certificate")

        try:
            objects.delete(manifest)
            objects.add(manifest)
            wait_for("the controller manager to issue a kubelet certificate", is_signed, _REMEDY)
            objects.delete(manifest)
        except WdripError as error:
            # A rule may refuse this request and admit those of real Nodes.
            if extract_refusal(error) is None:
                raise
            return [f"the issuing of kubelet certificates was not checked: {error}"]
    return []
