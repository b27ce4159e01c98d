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
    live: dict = field(default_factory=dict)
    """The objects that an earlier release applied, by name."""
    minor_version: int = 37

    def system_object(self, plural, name):
        if self.is_down:
            raise TemporaryError("no answer")
        return self.inventory

    def apply(self, manifest, manager="wdrip"):
        if manager == "wdrip":
            self.inventory = manifest
        else:
            super().apply(manifest, manager)
            name = manifest["metadata"]["name"]
            self.live[name] = self.live.get(name, {}) | manifest

    def find_applied(self, manifest):
        return self.live.get(manifest["metadata"]["name"])

    def apply_without_force(self, manifest, manager, dry_run=False):
        if not dry_run:
            self.apply(manifest, manager)
        return manifest


def pod(name, spec):
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


class Cluster:
    """Files are given as their objects' names and specs."""

    def __init__(self, cloud, record):
        self.cloud, self.record, self.key = cloud, record, load_key(cloud.provider(record.provider))
        cloud.api = Api()
        self._put(names.secrets_key(record.name), SecretsBundle.new("").to_bytes())

    def plan(self, files, reference=REFERENCE) -> ChangePlan:
        manifests = (
            Manifest(file=file, content=pod(name, spec))
            for file, objects in files.items()
            for name, spec in objects.items()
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

    def inherit(self, name, spec, edited=()):
        """Let an earlier release have applied the object from old.yaml. `edited` are kubectl's fields."""
        self.record = with_value(self.record, "config.addons.manifests", ["folder/old.yaml"])
        live = self.cloud.api.live[name] = pod(name, spec)
        live["metadata"]["managedFields"] = [
            {"manager": manager, "fieldsV1": {"f:spec": {f"f:{key}": {} for key in keys}}}
            for manager, keys in (("wdrip-manifests", spec.keys() - edited), ("kubectl", edited))
            if keys
        ]

    def spec(self, name):
        return self.cloud.api.live[name]["spec"]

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


@pytest.mark.parametrize("file", ["old.yaml", "renamed.yaml"])
def test_an_edit_of_a_file_of_an_earlier_release_arrives_and_keeps_the_edits_of_kubectl(cluster, file):
    cluster.inherit("web", {"image": 1, "replicas": 9}, edited=["replicas"])
    files = {file: {"web": {"image": 2, "replicas": 1}}}
    plan = cluster.plan(files)
    assert rows(plan) == {"[Pod web]": "as in its file: spec.image"}
    assert "Pod web (spec.replicas)" in plan.warnings[0]
    cluster.apply(files)
    assert cluster.spec("web") == {"image": 2, "replicas": 9}

    plan = cluster.plan(files)
    assert plan.is_empty and not plan.warnings
    cluster.apply({file: {"web": {"image": 2, "replicas": 3}}})
    assert cluster.spec("web") == {"image": 2, "replicas": 3}


def test_an_unchanged_file_of_an_earlier_release_changes_nothing(cluster):
    cluster.inherit("web", {"image": 1, "replicas": 9}, edited=["replicas"])
    files = {"old.yaml": {"web": {"image": 1, "replicas": 1}}}
    assert cluster.plan(files).is_empty
    assert "new" in cluster.apply(files | {"new.yaml": {"new": 1}})
    assert cluster.spec("web") == {"image": 1, "replicas": 9}


def test_an_unchanged_file_changes_no_size_after_a_recovery_from_an_earlier_release(cluster):
    cluster.inherit("web", {"image": 1, "replicas": 9}, edited=["replicas"])
    cluster.record = cluster.record.model_copy(update={"manifests": ManifestsState()})
    files = {"old.yaml": {"web": {"image": 1, "replicas": 1}}}
    assert cluster.plan(files).is_empty
    cluster.apply(files | {"new.yaml": {"new": 1}})
    assert cluster.spec("web") == {"image": 1, "replicas": 9}


@pytest.mark.parametrize(("minor_version", "replicas"), [(21, 9), (22, 1)])
def test_a_size_is_kept_if_the_api_server_does_not_record_who_scaled(cluster, minor_version, replicas):
    cluster.cloud.api.minor_version = minor_version
    cluster.inherit("web", {"image": 1, "replicas": 9})
    cluster.apply({"old.yaml": {"web": {"image": 2, "replicas": 1}}})
    assert cluster.spec("web") == {"image": 2, "replicas": replicas}


def test_the_plan_warns_that_a_missing_object_of_an_earlier_release_is_created(cluster):
    cluster.inherit("web", {"image": 1})
    files = {"old.yaml": {"web": {"image": 1}, "missing": 1}}
    plan = cluster.plan(files)
    assert rows(plan) == {"[Pod missing]": "created"}
    assert "creates Pod missing" in plan.warnings[0]
    assert "missing" in cluster.apply(files)
    del cluster.cloud.api.live["missing"]
    assert cluster.plan(files).is_empty


def test_a_rejected_object_of_an_earlier_release_still_keeps_the_edits_of_kubectl(cluster):
    cluster.inherit("bad", {"image": 1, "replicas": 9}, edited=["replicas"])
    files = {"old.yaml": {"bad": {"image": 2, "replicas": 1}}}
    assert cluster.apply(files) == []
    assert "Pod bad (spec.replicas)" in cluster.plan(files).warnings[0]


def test_the_files_of_an_earlier_release_are_not_applied_without_a_comparison(cluster):
    cluster.inherit("web", {"image": 1})
    cluster.cloud.api.is_down = True
    plan = cluster.plan({"old.yaml": {"web": {"image": 2}}})
    assert plan.is_empty
    assert "repeat the command" in plan.warnings[0]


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
