"""The manifests and commands of the page on GitOps work as it says."""

import json
import re
from pathlib import Path

import yaml

from tests.activities.scripted import merge
from tests.wdrip.models.schemas import accepts, schema_of
from wdrip.clients.kubernetes.objects.custom_resources import master_set_state, node_pool_state
from wdrip.models.api.definitions import master_set_crd, node_pool_crd
from wdrip.models.api.resources import API_VERSION
from wdrip.package import NEWEST_VERSION
from wdrip.planning.pools.scale import wait_if_protected
from wdrip.planning.pools.spec import find_spec_problems

PAGE = (Path(__file__).parents[2] / "docs/tasks/gitops.md").read_text(encoding="utf-8")


def manifests():
    blocks = re.findall(r"```yaml\n(.*?)```", PAGE, re.DOTALL)
    return {found["metadata"]["name"]: found for block in blocks for found in yaml.safe_load_all(block)}


def test_the_manifests_fit_the_crds_and_the_models():
    found = manifests()
    assert {manifest["apiVersion"] for manifest in found.values()} == {API_VERSION}
    masters = found.pop("masterset")
    assert accepts(schema_of(master_set_crd()), masters)
    assert master_set_state(masters).replicas == 3
    assert list(found) == ["web", "database"]
    for manifest in found.values():
        assert accepts(schema_of(node_pool_crd()), manifest)
        spec = node_pool_state(manifest).spec
        assert find_spec_problems(spec, ("cn-hangzhou-k",), NEWEST_VERSION) == ()
        assert (spec.infra.desired_capacity is None) == (spec.autoscaling is not None)


def test_the_page_shows_the_command_that_the_status_names_to_approve_a_deletion():
    pruned = manifests()["web"]
    pruned["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    waiting = node_pool_state(pruned)
    assert not waiting.deleting
    command, patch = re.search(r"`(kubectl .* -p '(.*)')`", wait_if_protected(waiting).reason).groups()
    assert f"\n{command}\n" in PAGE
    merge(pruned, json.loads(patch))
    assert node_pool_state(pruned).deleting
