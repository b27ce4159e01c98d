"""The validation of a create against the cloud, and how long it is retried."""

import dataclasses
import secrets
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from temporalio.testing import ActivityEnvironment

from activities.create.validation import UNREACHABLE_TIMEOUT, Validation
from tests.activities.conftest import Run
from tests.wdrip.planning.change.clusters import edit
from tests.world.cloud import MemoryCloud
from tests.world.examples import ACCESS, NEW_IMAGE, example_config
from tests.world.stocked import PACKAGE, sign
from wdrip import names
from wdrip.clients.errors import NotFoundError
from wdrip.errors import InvalidInput, PermanentError, TemporaryError, UnreachableError
from wdrip.models.cluster.requests import CreateRequest
from wdrip.models.config.component_arguments import Component
from wdrip.models.config.manifests import Addons
from wdrip.models.config.provider import WdripConfig
from wdrip.models.package import PackageIndex, PackageManifest
from wdrip.planning.change.differences import with_value
from wdrip.security.encryption import generate_key_file

REQUEST = CreateRequest(config=example_config("c1"), provider="alibaba.test")


def raising(error: Exception) -> Callable[..., Any]:
    """A method of a client that fails."""

    def method(*_: Any) -> Any:
        raise error

    return method


def waited(duration: timedelta) -> Run:
    """Runs an activity that was asked for that long ago."""
    environment = ActivityEnvironment()
    scheduled = datetime.now(UTC) - duration
    environment.info = dataclasses.replace(environment.info, scheduled_time=scheduled)
    return environment.run


def test_example_configuration_is_accepted_with_the_actual_versions(cloud: MemoryCloud, run: Run) -> None:
    found = run(Validation(cloud.clients()).validate_cluster, REQUEST)
    assert (found.package, found.software) == ("kubernetes-v1.20.2-linux-amd64", PACKAGE)
    assert found.asked.kubernetes == "1.20.4-aliyun.1"
    assert found.actual.kubernetes == "v1.20.2"
    assert any("docker 19.03.5 was requested" in note for note in found.notes)


def test_a_new_cluster_with_the_guides_version_gets_the_safe_defaults(cloud: MemoryCloud, run: Run) -> None:
    config = run(Validation(cloud.clients()).validate_cluster, REQUEST).config
    kubernetes = config.kubernetes
    assert kubernetes.encrypt_secrets and kubernetes.audit_log and kubernetes.reserve_resources
    assert config.iaas.encrypt_disks


@pytest.mark.parametrize("written, stored", [(None, True), (True, True), (False, None)])
def test_a_new_cluster_has_continuous_backup_unless_it_is_turned_off(cloud, run, written, stored):
    request = with_value(REQUEST, "config.backup.continuous", written)
    assert run(Validation(cloud.clients()).validate_cluster, request).continuous_backup is stored


def test_a_configuration_that_would_not_fit_into_the_workflows_state_is_refused(
    cloud: MemoryCloud, run: Run
) -> None:
    arguments = Component.model_validate({"extraArgs": {"profiling": "x" * 50_000}})
    kubernetes = REQUEST.config.kubernetes.model_copy(update={"api_server": arguments})
    config = REQUEST.config.model_copy(update={"kubernetes": kubernetes})
    with pytest.raises(InvalidInput, match=r"config: has 5\d{4} characters") as refused:
        run(Validation(cloud.clients()).validate_cluster, REQUEST.model_copy(update={"config": config}))
    assert "kubernetes.oidc.ca" in refused.value.remedy


def test_configuration_longer_than_a_command_is_accepted(cloud: MemoryCloud, run: Run) -> None:
    sans = [f"{secrets.token_hex(30)}.example" for _ in range(300)]
    config = REQUEST.config.model_copy(update={"sans": sans})
    assert run(Validation(cloud.clients()).validate_cluster, REQUEST.model_copy(update={"config": config}))


@pytest.mark.parametrize(("field", "named"), [("region", "region"), ("bucket", "bucketName")])
def test_provider_with_the_same_key_but_other_settings_is_rejected(
    field: str, named: str, cloud: MemoryCloud, run: Run
) -> None:
    ours = cloud.provider("alibaba.test")
    same = REQUEST.model_copy(update={"region": ours.region, "bucket": ours.bucket})
    assert run(Validation(cloud.clients()).validate_cluster, same)
    with pytest.raises(InvalidInput) as refused:
        run(Validation(cloud.clients()).validate_cluster, same.model_copy(update={field: "another"}))
    assert refused.value.field == named
    assert "alibaba.test is another" in refused.value.problem


def test_example_files_are_accepted_and_version_differences_are_noted(
    cloud: MemoryCloud, run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "config"
    file.write_text(ACCESS)
    file.chmod(0o600)
    provider = WdripConfig.load({"HOME": str(tmp_path), "WDRIP_CONFIG": str(file)}).provider()
    monkeypatch.setattr(cloud, "provider", lambda key: provider)
    generate_key_file(provider.encryption_key_file)
    sign(provider, cloud.oss, PACKAGE)
    found = run(Validation(cloud.clients()).validate_cluster, REQUEST)
    versions = [
        ("1.20.4-aliyun.1", "v1.20.2"),
        ("v3.4.3", "v3.4.23"),
        ("docker 19.03.5", "containerd 1.6.20"),
    ]
    *differences, dns, policies = found.notes
    for note, (requested, actual) in zip(differences, versions, strict=True):
        assert f"{requested} was requested" in note
        assert f"{actual} runs" in note
    assert "no CoreDNS" in dns
    assert all("kubernetes-v1.20.2-linux-amd64" in note for note in (*differences, dns))
    assert "NetworkPolicies: that needs Kubernetes 1.34" in policies


def test_an_unknown_region_of_the_provider_names_the_field(cloud: MemoryCloud, run: Run) -> None:
    cloud.machines.zones = raising(NotFoundError("InvalidRegionId.NotFound"))  # type: ignore[method-assign]
    with pytest.raises(InvalidInput) as refused:
        run(Validation(cloud.clients()).validate_cluster, REQUEST)
    assert refused.value.field == "iaas.region"


def test_a_refused_request_leaves_no_object(cloud: MemoryCloud, run: Run) -> None:
    cloud.machines.images.clear()
    before = dict(cloud.oss.objects)
    with pytest.raises(InvalidInput):
        run(Validation(cloud.clients()).validate_cluster, REQUEST)
    assert cloud.oss.objects == before


def test_argument_that_the_packages_binary_lacks_is_rejected(cloud: MemoryCloud, run: Run) -> None:
    manifest = PackageManifest(
        **{name: getattr(PACKAGE, name) for name in ("name", "architecture", "origin", "versions")},
        arguments={"kube-scheduler": ["v"]},
    )
    cloud.oss.objects[PACKAGE.manifest_key] = manifest.model_dump_json().encode()

    def asked(name: str) -> CreateRequest:
        kubernetes = REQUEST.config.kubernetes.model_copy(
            update={"scheduler": Component(extra_args={name: "4"})}
        )
        return REQUEST.model_copy(
            update={"config": REQUEST.config.model_copy(update={"kubernetes": kubernetes})}
        )

    assert run(Validation(cloud.clients()).validate_cluster, asked("v"))
    with pytest.raises(InvalidInput, match=r"kube-scheduler v1\.20\.2") as refused:
        run(Validation(cloud.clients()).validate_cluster, asked("verbosity"))
    assert refused.value.field == "kubernetes.scheduler.extraArgs.verbosity"


def test_a_missing_package_of_an_add_on_is_refused(cloud: MemoryCloud, run: Run) -> None:
    entry = PACKAGE.model_copy(
        update={"versions": PACKAGE.versions.model_copy(update={"kubernetes": "1.37.3"})}
    )
    cloud.oss.objects[names.PACKAGE_INDEX_KEY] = PackageIndex(packages=[entry]).model_dump_json().encode()
    kubernetes = REQUEST.config.kubernetes.model_copy(update={"version": "1.37.3"})
    changes = {"kubernetes": kubernetes, "addons": Addons(metrics_server=True)}
    changes["iaas"] = REQUEST.config.iaas.model_copy(update={"image": NEW_IMAGE})
    config = REQUEST.config.model_copy(update=changes)
    with pytest.raises(InvalidInput, match="wdrip build --addon metrics-server --upload"):
        run(Validation(cloud.clients()).validate_cluster, REQUEST.model_copy(update={"config": config}))


def test_a_cloud_that_cannot_be_reached_is_tried_again_at_first(cloud: MemoryCloud) -> None:
    cloud.machines.zones = raising(UnreachableError("nobody there"))  # type: ignore[method-assign]
    with pytest.raises(UnreachableError):
        waited(UNREACHABLE_TIMEOUT / 2)(Validation(cloud.clients()).validate_cluster, REQUEST)


def test_a_cloud_that_cannot_be_reached_is_bad_input_after_some_seconds(cloud: MemoryCloud) -> None:
    cloud.machines.zones = raising(UnreachableError("nobody there"))  # type: ignore[method-assign]
    with pytest.raises(InvalidInput, match="nobody there") as refused:
        waited(UNREACHABLE_TIMEOUT)(Validation(cloud.clients()).validate_cluster, REQUEST)
    assert refused.value.field == "endpoints"


def test_a_busy_cloud_is_never_bad_input(cloud: MemoryCloud) -> None:
    cloud.machines.zones = raising(TemporaryError("Throttling"))  # type: ignore[method-assign]
    with pytest.raises(TemporaryError):
        waited(UNREACHABLE_TIMEOUT * 10)(Validation(cloud.clients()).validate_cluster, REQUEST)


def test_a_damaged_package_index_is_reported_with_the_remedy(cloud: MemoryCloud, run: Run) -> None:
    cloud.oss.objects[names.PACKAGE_INDEX_KEY] = b"{"
    with pytest.raises(PermanentError, match=r"index.json is damaged.*delete .* --upload"):
        run(Validation(cloud.clients()).validate_cluster, REQUEST)


@pytest.mark.parametrize(
    ("field", "edits"),
    [
        ("sans", {"sans": ["10.0.0.256"]}),
        ("iaas.workerCount", {"iaas.workerCount": 5}),
        (
            "runtime.registries.mirrors",
            {"runtime.registries": [{"host": "a.b", "mirrors": ["https://m:99999"]}]},
        ),
        (
            "maintenanceWindows.timeZone",
            {"maintenanceWindows": [{"schedule": "0 2 * * 6", "timeZone": "Etc/GMT+8"}]},
        ),
    ],
)
def test_mistake_in_a_request_is_rejected(
    field: str, edits: dict[str, Any], cloud: MemoryCloud, run: Run
) -> None:
    with pytest.raises(InvalidInput, match=f"^{field}: "):
        run(Validation(cloud.clients()).validate_cluster, edited_request(edits))


def test_value_that_a_file_can_mark_as_meant_is_accepted(cloud: MemoryCloud, run: Run) -> None:
    registries = [{"host": "registry-1.docker.io", "mirrors": ["https://m.example"]}]
    assert run(
        Validation(cloud.clients()).validate_cluster, edited_request({"runtime.registries": registries})
    )


def edited_request(edits: dict[str, Any]) -> CreateRequest:
    document = REQUEST.model_dump(mode="json")
    edit(document["config"], edits)
    return CreateRequest.model_validate(document)
