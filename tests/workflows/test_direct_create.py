"""A create from a caller that has only Temporal: plain JSON, and nothing uploaded to the bucket."""

import json

import pytest
import yaml
from temporalio.client import WorkflowUpdateFailedError

from tests.starters.api_schema import assert_matches
from tests.world.examples import example_yaml
from tests.world.stage import Stage
from wdrip.models.cluster.record import Phase
from wdrip.models.cluster.requests import (
    MAX_MANIFESTS_BYTES,
    CreateRequest,
    describe_ignored,
    find_bad_manifest,
)

CONFIG_MAP = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}}
SECRET = {**CONFIG_MAP, "kind": "Secret", "stringData": {"password": "hunter2"}}


def request(name="k8s", **fields):
    config = yaml.safe_load(example_yaml(name, "null"))
    return {"provider": "alibaba.test", "config": config, **fields}


async def test_a_secret_leaves_no_trace_and_other_manifests_are_applied(stage: Stage):
    with pytest.raises(WorkflowUpdateFailedError) as rejected:
        await stage.create(request(stage.name, manifests=[CONFIG_MAP, SECRET]))
    assert (rejected.value.cause.type, rejected.value.cause.details[0]) == ("InvalidInput", "manifests[1]")

    accepted = request(stage.name, manifests=[CONFIG_MAP])
    accepted["config"]["addons"] = {"manifests": ["ccm.yaml"]}
    assert_matches("Cluster/updates/create/input", accepted)
    assert "files of addons.manifests are not applied" in (await stage.create(accepted)).notes[-1]
    progress = await stage.until(Phase.RUNNING)

    assert "manifests" in [step.name for step in progress.steps]
    assert "apply_manifests" in stage.world.calls
    history = b"".join(event.SerializeToString() for event in (await stage.handle.fetch_history()).events)
    assert b'"objects":[' + json.dumps(CONFIG_MAP, separators=(",", ":")).encode() in history
    assert b"hunter2" not in history
    for query in ("progress", "record", "operations", "offer"):
        assert_matches(f"Cluster/queries/{query}/result", await stage.handle.query(query, result_type=dict))


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"manifests": [{"apiVersion": "v1", "kind": "List", "items": [SECRET]}]}, "has no metadata.name"),
        ({"manifests": [{**CONFIG_MAP, "kind": "SecretList", "items": [SECRET]}]}, "is a list"),
        ({"manifests": [CONFIG_MAP, {**CONFIG_MAP, "kind": 7}]}, "manifests[1]: has no kind"),
        ({"manifests": [{**CONFIG_MAP, "data": {"a": "x" * MAX_MANIFESTS_BYTES}}]}, "at most 400000"),
        ({"manifests": [CONFIG_MAP], "manifests_reference": "a-key"}, "cannot be combined"),
    ],
)
def test_bad_manifests_are_rejected(fields, error):
    assert error in str(find_bad_manifest(CreateRequest.model_validate(request(**fields))))


def test_keys_that_only_the_command_can_act_on_are_noted():
    sent = request()
    assert list(describe_ignored(CreateRequest.model_validate(sent))) == []

    sent["config"]["kubernetes"]["kubeadmToken"] = "abcdef.0123456789abcdef"
    sent["config"]["addons"] = {"manifests": ["ccm.yaml"]}
    (note,) = describe_ignored(CreateRequest.model_validate(sent | {"manifests_reference": "a-key"}))
    assert note.startswith("kubernetes.kubeadmToken is not used")
    assert "abcdef" not in note
