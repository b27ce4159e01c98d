"""What `wdrip apply` plans and does with manifests. A test in tests/e2e has a real API server."""

from dataclasses import dataclass, field

import pytest

from activities.change.actions.manifests import plan_manifests, update_manifests
from tests.world.cloud import MemoryApi
from wdrip import names
from wdrip.errors import InvalidInput, TemporaryError
from wdrip.models.change.plan import ChangePlan, ChangeRequest
from wdrip.models.change_state.change import Change
from wdrip.models.change_state.manifests import ManifestsState
from wdrip.models.config.manifests import Manifest, pack_manifests
from wdrip.planning.change.differences import with_value
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import encrypt_object, load_key

REFERENCE = "wdrip/transit/m.sealed"


@dataclass
class Api(MemoryApi):
    inventory: dict = field(default_factory=dict)
    is_down: bool = False

    def system_object(self, plural, name):
        if self.is_down:
            raise TemporaryError("no answer")
        return self.inventory

    def apply(self, manifest, manager="wdrip"):
        if manager == "wdrip":
            self.inventory = manifest
        else:
            super().apply(manifest, manager)


class Cluster:
    """Files are given as their objects' names and values."""

    def __init__(self, cloud, record):
        self.cloud, self.record, self.key = cloud, record, load_key(cloud.provider(record.provider))
        cloud.api = Api()
        self._put(names.secrets_key(record.name), SecretsBundle.new("").to_bytes())

    def plan(self, files, reference=REFERENCE) -> ChangePlan:
        manifests = (
            Manifest(
                file=file, content={"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "a": a}
            )
            for file, objects in files.items()
            for name, a in objects.items()
        )
        self._put(REFERENCE, pack_manifests(manifests))
        config = with_value(self.record.config, "addons.manifests", list(files))
        request = ChangeRequest(manifests_reference=reference).model_copy(update={"config": config})
        empty = ChangePlan(cluster=self.record.name, summary="")
        return plan_manifests(self.cloud.clients(), self.record, request, empty)

    def apply(self, files) -> list[str]:
        """Return the names of the applied objects."""
        plan, self.cloud.api.objects = self.plan(files), []
        change = Change(id="1", summary="", started=self.record.created, stages=plan.stages)
        record = self.record.model_copy(update={"change": change, "manifests": plan.manifests})
        self.failures = update_manifests(self.cloud.clients(), record)
        self.record = with_value(record, "config.addons.manifests", list(files))
        return [name for _, name in self.cloud.api.objects]

    def _put(self, key, content):
        self.cloud.oss.objects[key] = encrypt_object(content, self.key, key)


@pytest.fixture
def cluster(cloud, record):
    return Cluster(cloud, record)


def rows(plan):
    return {row.field.removeprefix("addons.manifests"): row.desired for row in plan.differences}


def test_only_changed_objects_are_applied_and_unlisted_ones_are_named_once(cluster):
    before, after = {"a.yaml": {"same": 1, "edited": 1, "gone": 1}}, {"b.yaml": {"same": 1, "edited": 2}}
    assert cluster.apply(before) == ["same", "edited", "gone"]
    assert cluster.plan(before).is_empty
    expected = {"[Pod edited]": "as in its file", "[Pod gone]": "no longer listed; not deleted"}
    assert rows(cluster.plan(after)) == expected
    assert cluster.apply(after) == ["edited"]
    assert cluster.plan(after).is_empty
    assert set(rows(cluster.plan({}, reference=None))) == {"[Pod same]", "[Pod edited]"}


def test_a_rejected_object_stays_due_and_a_repeated_stage_reports_it_again(cluster):
    files = {"a.yaml": {"bad": 1, "good": 1}}
    assert cluster.apply(files) == ["good"]
    assert cluster.failures == ["a.yaml: Pod bad: it is invalid"]
    assert REFERENCE not in cluster.cloud.oss.objects
    assert update_manifests(cluster.cloud.clients(), cluster.record) == cluster.failures
    assert list(rows(cluster.plan(files))) == ["[Pod bad]"]


def test_the_files_of_an_earlier_release_are_left_alone_until_they_are_renamed(cluster):
    cluster.record = with_value(cluster.record, "config.addons.manifests", ["folder/old.yaml"])
    old, new = {"old.yaml": {"old": 1}}, {"new.yaml": {"new": 1}}
    plan = cluster.plan(old)
    assert plan.is_empty
    assert "old.yaml" in plan.warnings[0]
    assert cluster.apply(old | new) == ["new"]
    assert cluster.plan(old | new).is_empty
    assert cluster.apply({"renamed.yaml": {"old": 1}} | new) == ["old"]
    assert cluster.record.manifests == ManifestsState()


def test_a_request_without_the_files_may_only_keep_their_list(cluster):
    cluster.apply({"a.yaml": {"one": 1}})
    assert cluster.plan({"a.yaml": {}}, reference=None).is_empty
    with pytest.raises(InvalidInput, match=r"^addons\.manifests: has changed, but b\.yaml cannot be found"):
        cluster.plan({"b.yaml": {}}, reference=None)
    assert cluster.apply({"b.yaml": {"two": 1}}) == ["two"]


def test_an_api_server_that_is_down_blocks_no_plan(cluster):
    cluster.cloud.api.is_down = True
    plan = cluster.plan({"a.yaml": {"one": 1}})
    assert [stage.kind for stage in plan.stages] == ["ApplyManifests"]
    assert "does not answer" in plan.warnings[0]
