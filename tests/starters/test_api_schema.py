"""`wdrip schema api` describes every message, and real payloads match it."""

import pytest
from jsonschema import Draft202012Validator, ValidationError
from temporalio import workflow

from starters.client.api_schema import build_api_schema
from tests.examples.programs import read_config
from tests.starters.api_schema import assert_matches, read_schema
from wdrip.models.cluster.requests import ScaleRequest
from worker import WORKFLOWS

REF = {"uid": "a-uid", "provider": "alibaba.dev"}


def test_every_registered_workflow_and_handler_is_described():
    document = read_schema()
    Draft202012Validator.check_schema(document)
    definitions = [workflow._Definition.must_from_class(registered) for registered in WORKFLOWS]
    assert set(document["workflows"]) == {definition.name for definition in definitions}
    for definition in definitions:
        described = document["workflows"][definition.name]
        assert described["input"]
        for kind in ("updates", "queries", "signals"):
            assert set(described[kind]) == set(getattr(definition, kind))
        assert all(update["input"] and update["result"] for update in described["updates"].values())


def test_fields_have_their_documentation():
    fields = read_schema()["$defs"]["ScaleRequest"]["properties"]
    assert fields["target"]["description"] == "The desired number of masters."
    assert fields["uid"]["description"].startswith("Identifies the cluster")


def test_documentation_is_found_where_python_evaluates_annotations_lazily(monkeypatch):
    """From Python 3.14 on, a class has no `__annotations__` in its `__dict__`."""
    if "__annotations__" in vars(ScaleRequest):
        monkeypatch.delattr(ScaleRequest, "__annotations__")
    fields = build_api_schema()["$defs"]["ScaleRequest"]["properties"]
    assert fields["target"]["description"] == "The desired number of masters."


@pytest.mark.parametrize(
    ("update", "payload", "error"),
    [
        ("scale", {"target": 3, "provider": "alibaba.dev"}, "'uid' is a required property"),
        ("scale", {**REF, "target": "three"}, "is not of type 'integer'"),
        ("delete", {**REF, "forse": True}, "'forse' was unexpected"),
        ("create", {"provider": "p", "config": read_config("k8s") | {"sams": []}}, "'sams' was unexpected"),
    ],
)
def test_a_request_that_the_worker_rejects_does_not_match(update, payload, error):
    with pytest.raises(ValidationError, match=error):
        assert_matches(f"Cluster/updates/{update}/input", payload)


def test_a_result_may_have_the_fields_of_a_later_version():
    assert_matches("Cluster/updates/create/result", {"cluster": "k8s", "operation": "create", "new": 1})
