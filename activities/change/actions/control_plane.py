"""The stages before and after the masters are replaced. They do what `kubeadm upgrade apply` would."""

import base64
from collections.abc import Callable
from functools import partial
from time import monotonic

import yaml

from activities.api.session import cluster_api
from activities.change.actions.secrets import complete_bundle
from activities.create.first_master import kubeadm_input
from activities.support.clients import Clients
from activities.support.waiting import Pending, wait_for
from wdrip import names
from wdrip.clients.kubernetes.api import SYSTEM, ClusterApi
from wdrip.clients.kubernetes.own_objects import OwnObjectsApi
from wdrip.errors import PermanentError, WdripError
from wdrip.models.base.refusal import extract_refusal
from wdrip.models.change.transitions import list_former_records
from wdrip.models.cluster.record import ClusterRecord, MachineRecord
from wdrip.nodes.eviction import complete_kubelet_fields
from wdrip.nodes.kubeadm import dump_yaml, shared_configurations
from wdrip.nodes.repair_operations import KUBEADM_CONFIG, kubelet_config_map_name
from wdrip.planning.change.addons import addon_tags, list_known_packages
from wdrip.planning.change.join_config import (
    Document,
    list_required_bindings,
    merge_cluster_configuration,
    merge_fields,
    with_dns_tag,
)
from wdrip.planning.create.addons import DNS
from wdrip.security import pki

SIGNING_SECONDS = 120
"""The timeout for a test certificate. It allows for a leader election after the last old master has left."""

_CHECK = "wdrip-upgrade-check"
_REMEDY = "check the log of kube-controller-manager with `wdrip logs`"

_NO_MACHINE = MachineRecord(instance_id="", private_ip="", zone_id="", role=names.ROLE_MASTER)
"""A placeholder for rendering the configurations that all machines share."""


def write_config(clients: Clients, record: ClusterRecord) -> list[str]:
    """Write the secrets, role bindings and ConfigMaps that new machines need. Return notes for the user."""
    complete_bundle(clients, record)
    kubelet_config = kubelet_config_map_name(record.kubernetes_version)
    with cluster_api(clients, record) as api:
        _add_missing_bindings(api, record)
        # kubeadm-config comes last: until it changes, machines can join as before.
        return [
            *_edit_config(api, kubelet_config, "kubelet", partial(desired_kubelet_configuration, record)),
            *_edit_config(
                api, KUBEADM_CONFIG, "ClusterConfiguration", partial(desired_cluster_configuration, record)
            ),
        ]


def finish_control_plane(clients: Clients, record: ClusterRecord) -> list[str]:
    """Create missing role bindings, and check that the new controller manager signs kubelet certificates."""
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
        _add_missing_bindings(api, record)
        objects = OwnObjectsApi.sharing(api)

        def is_signed() -> bool | Pending:
            if (objects.find(manifest) or {}).get("status", {}).get("certificate"):
                return True
            if monotonic() > until:
                raise PermanentError(f"no kubelet certificate was issued in {SIGNING_SECONDS} s; {_REMEDY}")
            return Pending(seen=f"CertificateSigningRequest {_CHECK} has no certificate")

        try:
            # An earlier attempt may have left its request behind.
            objects.delete(manifest)
            objects.add(manifest)
            wait_for("the controller manager to issue a kubelet certificate", is_signed, _REMEDY)
            objects.delete(manifest)
        except WdripError as error:
            # An admission policy may reject this test request and still admit those of real Nodes.
            if extract_refusal(error) is None:
                raise
            return [f"the issuing of kubelet certificates was not checked: {error}"]
    return []


def _add_missing_bindings(api: ClusterApi, record: ClusterRecord) -> None:
    """Create the ClusterRoleBindings that the record's version needs. Existing ones are not changed."""
    objects = OwnObjectsApi.sharing(api)
    for binding in list_required_bindings(record.kubernetes_version):
        if objects.find(binding) is None:
            objects.add(binding)


def desired_cluster_configuration(record: ClusterRecord, live: Document) -> Document:
    """Return the live ClusterConfiguration, updated for the record's masters."""
    # The merge needs what wdrip wrote earlier, to distinguish those values from users' edits.
    former = [configuration for configuration, _kubelet in map(render_shared, list_former_records(record))]
    dns_tag = addon_tags(record.software).get(DNS) if record.software else None
    packaged_tags = [addon_tags(package).get(DNS, "") for package in list_known_packages(record)]
    desired, _kubelet = render_shared(record)
    try:
        merged = merge_cluster_configuration(live, desired, former)
        return with_dns_tag(merged, dns_tag, packaged_tags) if dns_tag else merged
    except (KeyError, TypeError, AttributeError) as error:
        problem = f"ConfigMap {SYSTEM}/{KUBEADM_CONFIG} has a field of the wrong shape ({error!r})"
        remedy = f"correct it with `kubectl edit configmap {KUBEADM_CONFIG} --namespace {SYSTEM}`"
        raise PermanentError(f"{problem}; {remedy}") from error


def desired_kubelet_configuration(record: ClusterRecord, live: Document) -> Document:
    """Return the live KubeletConfiguration, updated for the record's machines."""
    _, desired = render_shared(record)
    former = [render_shared(state)[1] for state in list_former_records(record)]
    merged = merge_fields(live, desired, former)
    if record.config.kubernetes.kubelet.get("evictionHard"):
        # wdrip 0.6.0 wrote only the user's thresholds, and the merge adds nothing that a change leaves alone.
        return complete_kubelet_fields(merged, record.kubernetes_version)
    return merged


def render_shared(record: ClusterRecord) -> tuple[Document, Document]:
    """Return wdrip's own ClusterConfiguration and KubeletConfiguration for the record."""
    endpoints = (record.endpoints.private, record.endpoints.public)
    return shared_configurations(
        kubeadm_input(record.config, record.kubernetes_version, _NO_MACHINE, endpoints, record.transition)
    )


def _edit_config(api: ClusterApi, name: str, key: str, change: Callable[[Document], Document]) -> list[str]:
    """Apply `change` to the YAML under a ConfigMap's `key`, and return notes for the user. A second round
    reads it back, in case a mutating webhook reverted the edit."""
    for is_read_back in (False, True):
        config_map = api.system_object("configmaps", name) or {}
        live = parse_document((config_map.get("data") or {}).get(key, ""))
        if live is None:
            # Before every join, wdrip restores this ConfigMap from the record.
            return [f"ConfigMap {SYSTEM}/{name} is missing or damaged; it is repaired before a machine joins"]
        desired = change(live)
        if desired == live:
            return []
        if not is_read_back:
            api.change_system_object("configmaps", config_map, {"data": {key: dump_yaml(desired)}})
    raise PermanentError(
        f"a webhook or another tool reverted the update of ConfigMap {SYSTEM}/{name}; exempt that ConfigMap"
    )


def parse_document(text: str) -> Document | None:
    """Return the object in a ConfigMap's YAML; None if there is none."""
    try:
        documents = list(yaml.safe_load_all(text))
    except (yaml.YAMLError, ValueError, RecursionError):
        return None
    return next((item for item in documents if isinstance(item, dict) and "kind" in item), None)
