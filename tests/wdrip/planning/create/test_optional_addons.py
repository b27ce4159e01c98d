"""Optional add-ons: refused before a machine is bought, and complete when they are installed."""

import base64
import re
from typing import Any

import pytest
from kubernetes.client import models

from tests.world.examples import example_config
from wdrip.errors import InvalidInput
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.manifests import Addons
from wdrip.models.config.optional_addon import METRICS_SERVER, NETWORK_POLICY
from wdrip.models.package import POLICY_IMAGE
from wdrip.planning.create.optional_addons import render_metrics_server, render_network_policy, require_addons


def asking(**addons: bool) -> ClusterConfig:
    return example_config("c1").model_copy(update={"addons": Addons.model_validate(addons)})


def test_a_missing_package_is_refused_with_the_command_that_makes_it() -> None:
    require_addons(example_config("c1"), "1.20.2", [])
    require_addons(asking(metricsServer=True), "1.37.3", [METRICS_SERVER.package])
    with pytest.raises(InvalidInput) as refused:
        require_addons(asking(metricsServer=True), "1.37.3", ["metrics-server-v0.1.0-linux-amd64"])
    assert refused.value.field == "addons.metricsServer"
    assert METRICS_SERVER.package in refused.value.problem
    assert "`wdrip build --addon metrics-server --upload`" in refused.value.remedy


def test_a_kubernetes_that_is_too_old_is_refused() -> None:
    with pytest.raises(InvalidInput, match=r"^addons\.metricsServer: .*1\.34 .* 1\.20\.2"):
        require_addons(asking(metricsServer=True), "1.20.2", [METRICS_SERVER.package])


def test_metrics_server_uses_the_clusters_ca_and_the_packages_image() -> None:
    objects = {item["kind"]: item for item in render_metrics_server("authority", "certificate", "key")}
    assert base64.b64decode(objects["APIService"]["spec"]["caBundle"]) == b"authority"
    data = objects["Secret"]["data"]
    assert {name: base64.b64decode(each) for name, each in data.items()} == {
        "tls.crt": b"certificate",
        "tls.key": b"key",
    }
    deployment = objects["Deployment"]
    assert deployment["metadata"]["name"] == METRICS_SERVER.name
    (container,) = deployment["spec"]["template"]["spec"]["containers"]
    assert container["image"] == METRICS_SERVER.image
    assert "--kubelet-insecure-tls" not in container["args"]


def test_network_policies_are_enforced_on_every_node_and_nothing_else_is_taken_over() -> None:
    daemon_set = render_network_policy("172.19.0.0/20")[-1]
    assert (daemon_set["kind"], daemon_set["metadata"]["name"]) == ("DaemonSet", NETWORK_POLICY.name)
    pod = daemon_set["spec"]["template"]["spec"]
    assert pod["tolerations"] == [{"operator": "Exists"}]
    (container,) = pod["containers"]
    assert container["image"] == POLICY_IMAGE
    assert NETWORK_POLICY.image in str(render_network_policy("172.19.0.0/20", [NETWORK_POLICY.package]))
    assert set(container["args"]) >= {
        "--run-router=false",
        "--run-service-proxy=false",
        "--service-cluster-ip-range=172.19.0.0/20",
    }


def unknown_fields(found: Any, kind: str) -> list[str]:
    """The fields of an object that Kubernetes' model of that name lacks: an API server would reject them."""
    inner = re.fullmatch(r"(?:list\[|dict\(str, |dict\[str, )(.+)[\])]", kind)
    if inner is not None:
        parts = found.values() if isinstance(found, dict) else found
        return [name for part in parts for name in unknown_fields(part, inner[1])]
    model = getattr(models, kind, None)
    if model is None:
        return []
    kinds = {model.attribute_map[name]: each for name, each in model.openapi_types.items()}
    unknown = [f"{kind}.{name}" for name in found if name not in kinds]
    known = ((name, part) for name, part in found.items() if name in kinds)
    return unknown + [field for name, part in known for field in unknown_fields(part, kinds[name])]


def test_every_field_exists_in_the_kubernetes_api() -> None:
    assert unknown_fields({"spec": {"replica": 1}}, "V1Deployment") == ["V1DeploymentSpec.replica"]
    for item in (*render_metrics_server("a", "c", "k"), *render_network_policy("172.19.0.0/20")):
        assert unknown_fields(item, f"V1{item['kind']}") == []
