"""A restore never brings back the cluster's former CAs and credentials."""

import pytest

from tests.objects.items import item
from tests.objects.plans import actions, plan
from wdrip.clients.kubernetes.objects.nodes import FIELD_MANAGER
from wdrip.planning.create.optional_addons import render_metrics_server
from wdrip.planning.objects.credentials import holds_credentials


@pytest.mark.parametrize(
    ("namespace", "name"),
    [
        ("shop", "kube-root-ca.crt"),
        ("kube-public", "cluster-info"),
        ("kube-system", "extension-apiserver-authentication"),
    ],
)
def test_a_published_ca_is_not_overwritten_even_if_it_is_named(namespace, name):
    backup, live = (
        [item("Namespace", namespace), item("ConfigMap", name, namespace, data={"ca": ca})]
        for ca in ("old", "new")
    )
    steps = plan(backup, live, namespace=namespace, resources=[f"cm/{name}"], overwrite=True)
    assert actions(steps) == {f"ConfigMap/{name}": "skip"}


@pytest.mark.parametrize("manager", [FIELD_MANAGER, "helm"])
def test_only_the_metrics_server_of_wdrip_holds_the_clusters_credentials(manager):
    resources = {"Secret": "secrets", "APIService": "apiservices.apiregistration.k8s.io"}
    holders = [one for one in render_metrics_server("PEM", "PEM", "PEM") if "UEVN" in str(one)]
    assert len(holders) == len(resources)
    for holder in holders:
        holder["metadata"]["managedFields"] = [{"manager": manager}]
        assert holds_credentials(resources[holder["kind"]], holder) == (manager == FIELD_MANAGER)


def test_only_the_trust_bundle_of_the_api_server_holds_the_clusters_ca():
    resource = "clustertrustbundles.certificates.k8s.io"
    assert holds_credentials(resource, {"spec": {"signerName": "kubernetes.io/kube-apiserver-serving"}})
    assert not holds_credentials(resource, {"spec": {"signerName": "example.com/mesh"}})
