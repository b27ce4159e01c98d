"""A running cluster gets the CRDs of this version, and never older ones."""

import hashlib
import json

import pytest

from activities.reconcile.status import upgrade_crds
from tests.activities.scripted import ScriptedApi
from wdrip.models.api import definitions, resources


@pytest.mark.parametrize(
    ("metadata", "applied"),
    [
        ({"annotations": {}}, True),
        ({"annotations": {definitions.REVISION_ANNOTATION: "junk"}}, True),
        ({"annotations": {definitions.REVISION_ANNOTATION: str(definitions.REVISION)}}, False),
        ({"annotations": {definitions.REVISION_ANNOTATION: str(definitions.REVISION + 1)}}, False),
        ({"annotations": {}, "deletionTimestamp": "2026-01-01T00:00:00Z"}, False),
    ],
)
def test_only_an_older_crd_is_upgraded(metadata, applied):
    api = ScriptedApi()
    api.crds[resources.NODE_POOL_CRD]["metadata"] |= metadata
    upgrade_crds(api)
    assert (("define", resources.NODE_POOL_CRD) in api.changes) == applied


def without_descriptions(schema):
    if isinstance(schema, dict):
        return {key: without_descriptions(value) for key, value in schema.items() if key != "description"}
    return list(map(without_descriptions, schema)) if isinstance(schema, list) else schema


def test_changed_crd_has_a_higher_revision():
    """Reworded descriptions alone need no upgrade of running clusters."""
    specs = [definitions.master_set_crd()["spec"], definitions.node_pool_crd()["spec"]]
    digest = hashlib.sha256(json.dumps(without_descriptions(specs), sort_keys=True).encode()).hexdigest()[:12]
    assert (definitions.REVISION, digest) == (6, "d8a69e824421"), "raise REVISION, then update both values"
