"""Writes the trusted CAs to the objects that hold them, and restarts the add-ons that have read them."""

import base64
import re

from activities.api.session import cluster_api
from activities.change.actions.addons import await_rollout
from activities.create.addons import render_addon
from activities.rotation.steps import read_current_bundle
from activities.support.clients import Clients
from activities.support.waiting import Pending, wait_for
from wdrip import names
from wdrip.clients.kubernetes.api import SYSTEM, ClusterApi
from wdrip.clients.kubernetes.objects.fields import get_map
from wdrip.clients.kubernetes.own_objects import OwnObjectsApi, is_ours
from wdrip.errors import PermanentError
from wdrip.models.change_state.rotation import RotationPhase
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.optional_addon import METRICS_SERVER, addons_of_packages
from wdrip.planning.create.addons import DNS
from wdrip.security.bundle import SecretsBundle

_CLUSTER_INFO = "/api/v1/namespaces/kube-public/configmaps/cluster-info"
_AUTHENTICATION = f"/api/v1/namespaces/{SYSTEM}/configmaps/extension-apiserver-authentication"


def publish_credentials(clients: Clients, record: ClusterRecord) -> list[str]:
    """Run the stage PublishCredentials. Raises PermanentError if an add-on does not become healthy."""
    bundle = read_current_bundle(clients, record)
    with cluster_api(clients, record) as api:
        _write_objects(OwnObjectsApi.sharing(api), bundle)
        if record.rotation and record.rotation.phase is RotationPhase.COMPLETING:
            # With any of them, the new CA would sign a kubelet's certificate. wdrip's machines need none.
            OwnObjectsApi.sharing(api).delete_bootstrap_tokens()
        _await_root_ca(api, bundle)
        deployments = [DNS, *_renew_metrics_server(clients, record, api)]
        restart = {"metadata": {"annotations": {names.ANNOTATION_CREDENTIALS: str(bundle.serial)}}}
        for name in deployments:
            if deployment := api.system_object("deployments", name):
                api.change_system_object("deployments", deployment, {"spec": {"template": restart}})
        for name in deployments:
            if problem := await_rollout(clients, record, api, "Deployment", name):
                raise PermanentError(problem)
    return []


def _write_objects(objects: OwnObjectsApi, bundle: SecretsBundle) -> None:
    # API servers only add CAs here, so aggregated API servers would accept a retired one until it expires.
    if objects.read(_AUTHENTICATION):
        front_proxy = "".join(keys.front_proxy_ca.certificate for keys in bundle.trusted)
        data = {"client-ca-file": bundle.ca_bundle, "requestheader-client-ca-file": front_proxy}
        objects.merge(_AUTHENTICATION, {"data": data})
    if kubeconfig := get_map(objects.read(_CLUSTER_INFO) or {}, "data").get("kubeconfig"):
        encoded = base64.b64encode(bundle.ca_bundle.encode()).decode()
        kubeconfig = re.sub(r"(?<=certificate-authority-data: ).*", encoded, kubeconfig)
        objects.merge(_CLUSTER_INFO, {"data": {"kubeconfig": kubeconfig}})


def _await_root_ca(api: ClusterApi, bundle: SecretsBundle) -> None:
    """Wait until the controller manager has published the CAs, so that new pods read them."""

    def is_published() -> bool | Pending:
        published = get_map(api.system_object("configmaps", "kube-root-ca.crt") or {}, "data").get("ca.crt")
        return published == bundle.ca_bundle or Pending(seen="it has other CAs")

    wait_for("ConfigMap kube-root-ca.crt to be updated", is_published, "check kube-controller-manager's log")


def _renew_metrics_server(clients: Clients, record: ClusterRecord, api: ClusterApi) -> list[str]:
    """Issue metrics-server's certificate again. Return its Deployment's name if wdrip owns that."""
    if METRICS_SERVER not in addons_of_packages(record.addon_packages):
        return []
    objects = OwnObjectsApi.sharing(api)
    manifests = {manifest["kind"]: manifest for manifest in render_addon(clients, record, METRICS_SERVER)}

    def owns(kind: str) -> bool:
        existing = objects.find(manifests[kind])
        return bool(existing and is_ours(existing))

    for kind in filter(owns, ("APIService", "Secret")):
        api.apply(manifests[kind])
    return [METRICS_SERVER.name] if owns("Deployment") else []
