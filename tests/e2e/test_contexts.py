"""Two contexts of one configuration and one Temporal namespace, each with a cluster of the same name."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from tests.e2e.conftest import ExampleConfig
from tests.e2e.leftovers import assert_nothing_left
from tests.e2e.stack import Stack
from wdrip import names
from wdrip.clients.ecs import EcsClient
from wdrip.clients.oss import Bucket
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.provider import Provider, WdripConfig

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(900)]

NAME = "k8s"
STAGING = "alibaba.staging"


@pytest.fixture
def staging(stack: Stack) -> Iterator[Provider]:
    """A context `staging` beside the stack's own, with a bucket of its own."""
    config = stack.home / ".wdrip" / "config"
    before = config.read_text(encoding="utf-8")
    document = yaml.safe_load(before)
    (provider,) = document["providers"]
    value = {**provider["provider"]["value"], "bucketName": "wdrip-staging"}
    document["providers"].append({"name": STAGING, "provider": {**provider["provider"], "value": value}})
    document["contexts"].append({"name": "staging", "context": {"provider-key": STAGING}})
    _replace(config, yaml.safe_dump(document))
    yield WdripConfig.load(stack.environment).provider(STAGING)
    _replace(config, before)


def _replace(config: Path, text: str) -> None:
    """In one go: the worker may read it at any moment."""
    fresh = config.with_name("config.new")
    fresh.write_text(text, encoding="utf-8")
    fresh.chmod(0o600)
    fresh.replace(config)


def machines(stack: Stack) -> list[tuple[str, str]]:
    """Id and status of the machines of prod's cluster."""
    found = EcsClient(stack.provider).instances(tags={names.TAG_CLUSTER: NAME})
    return sorted((item.instance_id, item.status) for item in found)


def test_a_delete_in_staging_does_not_reach_prods_cluster_of_the_same_name(
    stack: Stack,
    example_config: ExampleConfig,
    staging: Provider,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    stack.wdrip("create", "--wait", "--config", str(example_config.write(NAME)))
    prod = ClusterRecord.model_validate_json(Bucket(stack.provider).get(names.cluster_key(NAME)) or b"")
    stack.wdrip("get", "-r", "kubeconfig", "-n", NAME, "-w", str(tmp_path / "kubeconfig"))
    bucket = Bucket(staging)
    bucket.ensure()
    theirs = prod.model_copy(update={"uid": "staging-uid", "provider": STAGING})
    bucket.put(names.cluster_key(NAME), theirs.model_dump_json(by_alias=True).encode())
    before = machines(stack)
    assert [status for _, status in before] == ["Running"]

    with monkeypatch.context() as chosen:
        chosen.setitem(stack.environment, "WDRIP_CONTEXT", "staging")
        for verb in (["delete", "--yes", "--force"], ["recover", "--yes"], ["watch"]):
            assert f"uid {prod.uid}" in stack.wdrip(verb[0], "-n", NAME, *verb[1:], fails=2).err
        bucket.delete(names.cluster_key(NAME))
        assert f"uid {prod.uid}" in stack.wdrip("delete", "-n", NAME, "--yes", "--force", fails=2).err

    assert machines(stack) == before
    nodes = stack.kubectl(tmp_path / "kubeconfig", "get", "no", "--no-headers").split()
    assert nodes[1] == "Ready"

    # As another system reads the uid and sends a request.
    asked = ("--workflow-id", NAME, "--type", "record", "--output", "json")
    record = json.loads(stack.temporal("workflow", "query", *asked).out)["queryResult"][0]
    assert (record["uid"], record["provider"]) == (prod.uid, prod.provider)
    request = {"target": 1, "uid": record["uid"], "provider": record["provider"]}
    asked = ("--workflow-id", NAME, "--name", "scale", "--input", json.dumps(request))
    stack.temporal("workflow", "update", "execute", *asked)

    stack.wdrip("delete", "-n", NAME, "--delete-backups", "--yes", "--wait")
    assert_nothing_left(stack, NAME)
