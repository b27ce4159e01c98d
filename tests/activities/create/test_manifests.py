"""The user's manifests are applied in an order that works, and rejected objects are named."""

from typing import Any

import pytest

from activities.create.objects import Manifests
from activities.tasks import ManifestsTask
from tests.activities.conftest import Run
from tests.world.cloud import MemoryCloud
from wdrip import names
from wdrip.errors import PermanentError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.config.manifests import Manifest, pack_manifests
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import encrypt_object, load_key

REFERENCE = "wdrip/transit/m.sealed"
INVENTORY = ("Secret", "wdrip-manifests")


def manifest(kind: str, name: str) -> Manifest:
    content: dict[str, Any] = {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}}
    return Manifest(file="addon.yaml", content=content)


@pytest.fixture
def task(cloud: MemoryCloud, record: ClusterRecord) -> ManifestsTask:
    """Manifests wait in transit; the cluster has its secrets."""
    key, secrets = load_key(cloud.provider("alibaba.test")), names.secrets_key(record.name)
    cloud.oss.objects[secrets] = encrypt_object(
        SecretsBundle.new("abcdef.0123456789abcdef").to_bytes(), key, secrets
    )
    found = [
        manifest("Custom", "one"),
        manifest("CustomResourceDefinition", "customs"),
        manifest("Pod", "bad"),
    ]
    cloud.oss.objects[REFERENCE] = encrypt_object(pack_manifests(found), key, REFERENCE)
    return ManifestsTask(record=record, reference=REFERENCE)


def test_all_that_is_accepted_is_applied_and_the_rest_named(
    cloud: MemoryCloud, run: Run, task: ManifestsTask
) -> None:
    notes = run(Manifests(cloud.clients()).apply_manifests, task)
    assert cloud.api.objects == [("CustomResourceDefinition", "customs"), ("Custom", "one"), INVENTORY]
    assert notes == ["addon.yaml: Pod bad: it is invalid"]


def test_objects_of_the_request_need_no_upload(cloud: MemoryCloud, run: Run, task: ManifestsTask) -> None:
    del cloud.oss.objects[REFERENCE]
    objects = [manifest("ConfigMap", "one").content, manifest("Pod", "bad").content]
    inline = ManifestsTask(record=task.record, reference="", objects=objects)
    notes = run(Manifests(cloud.clients()).apply_manifests, inline)
    assert cloud.api.objects == [("ConfigMap", "one"), INVENTORY]
    assert notes == ["the request: Pod bad: it is invalid"]


def test_manifests_use_their_own_field_manager(cloud: MemoryCloud, run: Run, task: ManifestsTask) -> None:
    run(Manifests(cloud.clients()).apply_manifests, task)
    assert cloud.api.managers == {"wdrip-manifests", "wdrip"}


def test_object_with_an_unknown_kind_is_reported_after_the_timeout(
    cloud: MemoryCloud, run: Run, task: ManifestsTask, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("activities.create.manifests.MAX_STALL_SECONDS", 0.0)
    key = load_key(cloud.provider("alibaba.test"))
    cloud.oss.objects[REFERENCE] = encrypt_object(pack_manifests([manifest("Custom", "one")]), key, REFERENCE)
    notes = run(Manifests(cloud.clients()).apply_manifests, task)
    assert notes == ["addon.yaml: Custom one: no kind Custom"]


def test_manifests_that_are_gone_end_the_create(cloud: MemoryCloud, run: Run, task: ManifestsTask) -> None:
    del cloud.oss.objects[REFERENCE]
    with pytest.raises(PermanentError, match="gone from the bucket"):
        run(Manifests(cloud.clients()).apply_manifests, task)
