"""The CRDs of MasterSet and NodePool follow the API server's rules and accept the example manifests."""

from typing import Any

import pytest
import yaml

from tests.wdrip.models.schemas import accepts, schema_of, version_of
from tests.world.examples import NODE_POOL
from wdrip.models.api.definitions import adapt_to_server, master_set_crd, node_pool_crd
from wdrip.models.api.resources import default_node_pool, master_set

CRDS = [master_set_crd(), node_pool_crd()]

EXAMPLE_MASTER_SET = """
apiVersion: alibabacloud.com/v1
kind: MasterSet
metadata:
  name: masterset
  namespace: kube-system
spec:
  replicas: 3
"""


@pytest.mark.parametrize("crd", CRDS, ids=lambda item: str(item["metadata"]["name"]))
def test_crd_has_valid_names_and_scope(crd: dict[str, Any]) -> None:
    spec = crd["spec"]
    assert crd["apiVersion"] == "apiextensions.k8s.io/v1"
    assert crd["kind"] == "CustomResourceDefinition"
    assert crd["metadata"]["name"] == f"{spec['names']['plural']}.{spec['group']}"
    assert spec["scope"] == "Cluster"
    assert spec["names"]["singular"] == spec["names"]["kind"].lower()


@pytest.mark.parametrize("crd", CRDS, ids=lambda item: str(item["metadata"]["name"]))
def test_schema_is_structural(crd: dict[str, Any]) -> None:
    """Every level has a type, and no field outside the schema is preserved."""

    def walk(schema: dict[str, Any], path: str) -> None:
        assert ("type" in schema) != schema.get("x-kubernetes-int-or-string", False), path
        assert "x-kubernetes-preserve-unknown-fields" not in schema, path
        assert "$ref" not in schema, path
        for key, item in schema.get("properties", {}).items():
            walk(item, f"{path}.{key}")
        if "additionalProperties" in schema:
            assert "properties" not in schema, path
            walk(schema["additionalProperties"], f"{path}.*")
        if schema.get("type") == "array":
            walk(schema["items"], f"{path}[]")

    walk(schema_of(crd), "")


@pytest.mark.parametrize("crd", CRDS, ids=lambda item: str(item["metadata"]["name"]))
def test_scale_and_columns_point_at_fields_of_the_schema(crd: dict[str, Any]) -> None:
    version, schema = version_of(crd), schema_of(crd)
    scale = version["subresources"]["scale"]
    assert version["subresources"]["status"] == {}
    paths = [scale["specReplicasPath"], scale["statusReplicasPath"]]
    paths += [column["jsonPath"] for column in version["additionalPrinterColumns"]]
    for path in paths:
        if path.startswith(".metadata."):
            continue
        place = schema
        for part in path.strip(".").split("."):
            place = place["properties"][part]


def test_short_names_are_ms_and_np() -> None:
    assert [crd["spec"]["names"]["shortNames"] for crd in CRDS] == [["ms"], ["np"]]


@pytest.mark.parametrize(
    ("manifest", "crd"),
    [
        (yaml.safe_load(NODE_POOL), node_pool_crd()),
        (yaml.safe_load(EXAMPLE_MASTER_SET), master_set_crd()),
        (default_node_pool(), node_pool_crd()),
        (master_set(), master_set_crd()),
    ],
)
def test_example_and_default_objects_fit_the_schema(manifest: dict[str, Any], crd: dict[str, Any]) -> None:
    assert manifest["kind"] == crd["spec"]["names"]["kind"]
    group, _, version = manifest["apiVersion"].partition("/")
    assert (group, version) == (crd["spec"]["group"], version_of(crd)["name"])
    assert accepts(schema_of(crd), manifest)


@pytest.mark.parametrize("replicas", [0, -1, "3"])
def test_zero_replicas_are_rejected(replicas: object) -> None:
    manifest = {**master_set(), "spec": {"replicas": replicas}}
    assert not accepts(schema_of(master_set_crd()), manifest)


@pytest.mark.parametrize("crd", CRDS, ids=lambda item: str(item["metadata"]["name"]))
def test_every_string_that_may_be_empty_is_nullable(crd: dict[str, Any]) -> None:
    """An API server built with a newer Go takes the one for the other and would refuse both."""

    def walk(schema: dict[str, Any]) -> None:
        if schema.get("type", "string") == "string" and "format" not in schema and accepts(schema, ""):
            # The names of a condition and of an object are never empty.
            assert accepts(schema, None) or schema == {"type": "string"}
        for item in (
            *schema.get("properties", {}).values(),
            schema.get("items"),
            schema.get("additionalProperties"),
        ):
            if item:
                walk(item)

    properties = schema_of(crd)["properties"]
    walk(properties["spec"])
    walk(properties["status"])


@pytest.mark.parametrize("name", ["masters", "masterset-2", "my-masterset"])
def test_second_master_set_is_refused(name: str) -> None:
    manifest = {**master_set(), "metadata": {"name": name}}
    assert not accepts(schema_of(master_set_crd()), manifest)


@pytest.mark.parametrize("machines", [-1, 1001, "1", 1.5])
def test_invalid_pool_size_is_rejected(machines: object) -> None:
    manifest = {**default_node_pool(), "spec": {"infra": {"desiredCapacity": machines}}}
    assert not accepts(schema_of(node_pool_crd()), manifest)


def test_pool_columns_start_with_desired_current_and_ready() -> None:
    columns = version_of(node_pool_crd())["additionalPrinterColumns"]
    shown = [column["name"] for column in columns if not column.get("priority")]
    assert shown == ["Desired", "Current", "Ready", "Phase", "Type", "Up-To-Date", "Message", "Age"]


def test_new_cluster_has_one_master_and_an_empty_pool() -> None:
    assert master_set()["metadata"]["name"] == "masterset"
    assert master_set()["spec"] == {"replicas": 1}
    assert default_node_pool()["metadata"]["name"] == "default-nodepool"
    assert default_node_pool()["spec"]["infra"]["desiredCapacity"] == 0


def test_missing_size_is_rejected_by_a_cel_rule_if_the_server_supports_it():
    crd = node_pool_crd()
    old, new = (
        schema_of(adapt_to_server(crd, minor))["properties"]["spec"] for minor in (lambda: 20, lambda: 37)
    )
    assert ("anyOf" in old, "x-kubernetes-validations" in old) == (True, False)
    assert ("anyOf" in new, "x-kubernetes-validations" in new) == (False, True)
    assert crd == node_pool_crd()
