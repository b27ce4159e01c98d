"""docker-compose.yml: what starts after what, what is pinned, what a stop leaves time for."""

import re
from pathlib import Path
from typing import Any

import pytest
import yaml

import worker
from tests.deploy.image import base_images, worker_environment
from wdrip import __version__, names
from wdrip.models.config.provider import WdripConfig

_ROOT = Path(__file__).parents[2]
_REGISTRY = "${WDRIP_IMAGE_REGISTRY:-docker.io}"


@pytest.fixture
def services() -> dict[str, Any]:
    compose = yaml.safe_load((_ROOT / "docker-compose.yml").read_text(encoding="utf-8"))
    assert "version" not in compose
    return dict(compose["services"])


def test_images_are_pinned(services: dict[str, Any]) -> None:
    tags = dict(service["image"].removeprefix(f"{_REGISTRY}/").split(":", 1) for service in services.values())
    assert tags == {
        "library/nginx": "1.28-alpine",
        "library/postgres": "16",
        "temporalio/admin-tools": "1.32.0",
        "temporalio/server": "1.32.0",
        "temporalio/ui": "2.54.1",
        "wdrip-worker": "${WDRIP_NEXT:-next}",
    }
    assert services["worker"]["image"] == f"wdrip-worker:${{WDRIP_WORKER:-{__version__}}}"


def test_every_pulled_image_has_the_registry_prefix(services: dict[str, Any]) -> None:
    for service in services.values():
        if "build" in service:
            assert service["build"]["args"]["WDRIP_IMAGE_REGISTRY"] == _REGISTRY
        else:
            assert service["image"].startswith(f"{_REGISTRY}/")
    assert {image.split("/")[0] for image in base_images()} == {"docker.io"}
    mirrored = [image.replace("docker.io", "mirror.example") for image in base_images()]
    assert base_images(WDRIP_IMAGE_REGISTRY="mirror.example") == mirrored


def test_new_version_runs_beside_the_old_one_only_on_request(services: dict[str, Any]) -> None:
    """A worker that replaces the other one would leave the clusters of the other version to nobody."""
    old, new = services["worker"], services["worker-next"]
    assert new["profiles"] == ["rollout"]
    changed = {"image", "profiles"}
    assert {**old, **{key: new[key] for key in changed}} == new
    assert old["image"] != new["image"]


def test_services_wait_for_their_dependencies(services: dict[str, Any]) -> None:
    waits = {
        name: {before: need["condition"] for before, need in service.get("depends_on", {}).items()}
        for name, service in services.items()
    }
    assert waits == {
        "postgresql": {},
        "postgresql-password": {"postgresql": "service_healthy"},
        "temporal-schema": {"postgresql-password": "service_completed_successfully"},
        "temporal": {"temporal-schema": "service_completed_successfully"},
        "temporal-namespace": {"temporal": "service_healthy"},
        "temporal-ui-gateway": {"temporal": "service_healthy"},
        "temporal-ui": {"temporal-ui-gateway": "service_started"},
        "worker": {"temporal-namespace": "service_completed_successfully"},
        "worker-next": {"temporal-namespace": "service_completed_successfully"},
    }


def test_dependencies_have_health_checks(services: dict[str, Any]) -> None:
    waited_for = {
        before
        for service in services.values()
        for before, need in service.get("depends_on", {}).items()
        if need["condition"] == "service_healthy"
    }
    assert waited_for
    assert all("healthcheck" in services[name] for name in waited_for)


def test_jobs_run_scripts_that_exist_and_end(services: dict[str, Any]) -> None:
    jobs = {name: service for name, service in services.items() if service.get("restart") == "no"}
    assert set(jobs) == {"postgresql-password", "temporal-schema", "temporal-namespace"}
    for job in jobs.values():
        script = job["entrypoint"][1]
        assert (_ROOT / "deploy" / "temporal" / script.removeprefix("/deploy/")).is_file()


def test_ports_are_on_loopback_only(services: dict[str, Any]) -> None:
    published = [port for service in services.values() for port in service.get("ports", [])]
    assert published
    assert all(port.startswith("127.0.0.1:") for port in published)


def test_containers_with_a_secret_run_as_the_owner_and_follow_a_renewal(services: dict[str, Any]) -> None:
    # PostgreSQL runs as a system user of its own.
    for name in services.keys() - {"postgresql", "temporal-ui"}:
        assert services[name]["user"].startswith("${WDRIP_UID:?"), name
        assert services[name]["labels"]["wdrip.certificates"].startswith("${WDRIP_TLS_ID:?"), name


def test_web_ui_has_no_certificate_and_one_setting_lets_it_write(services: dict[str, Any]) -> None:
    ui, gateway = services["temporal-ui"], services["temporal-ui-gateway"]["environment"]
    assert "volumes" not in ui
    assert ui["environment"]["TEMPORAL_ADDRESS"] == f"temporal-ui-gateway:{gateway['LISTEN']}"
    settings = {ui["environment"]["TEMPORAL_DISABLE_WRITE_ACTIONS"], gateway["READ_ONLY"]}
    assert settings == {"${WDRIP_UI_READ_ONLY:-true}"}


def test_a_container_from_before_tls_can_still_restart() -> None:
    """It reads this file from the checkout, which `git pull` changes under it."""
    plain, tls = (
        yaml.safe_load((_ROOT / f"deploy/temporal/dynamic-config{suffix}.yaml").read_text(encoding="utf-8"))
        for suffix in ("", "-tls")
    )
    assert tls.pop("system.enableRingpopTLS") == [{"value": True}]
    assert tls == plain


def test_worker_reads_configuration_and_cannot_write_it(services: dict[str, Any]) -> None:
    (mount,) = services["worker"]["volumes"]
    assert mount.endswith(":/home/wdrip/.wdrip:ro")
    assert services["worker"]["environment"]["WDRIP_CONFIG"] == "/home/wdrip/.wdrip/config"


def test_search_attributes_are_those_of_the_code(services: dict[str, Any]) -> None:
    registered = services["temporal-namespace"]["environment"]["SEARCH_ATTRIBUTES"].split()
    assert registered == list(names.SEARCH_ATTRIBUTES)


def test_stop_leaves_time_for_the_graceful_shutdown(services: dict[str, Any]) -> None:
    grace = re.fullmatch(r"(\d+)s", services["worker"]["stop_grace_period"])
    assert grace is not None
    assert int(grace[1]) > worker.GRACE.total_seconds()


def test_dockerfile_installs_by_hash_and_runs_unprivileged() -> None:
    text = (_ROOT / "Dockerfile").read_text(encoding="utf-8")
    installs = re.findall(r"pip install[^&]*", text.replace("\\\n", " "))
    assert installs
    assert "apt-get" not in text, "no setting redirects apt to a mirror"
    assert all("--require-hashes" in install or "--no-deps" in install for install in installs)
    assert re.search(r"^USER 10001$", text, re.MULTILINE)
    for name in re.findall(r"^COPY (?!--from)(.+) \S+$", text, re.MULTILINE):
        assert all((_ROOT / item).exists() for item in name.split())


def test_default_key_file_is_in_the_mount_for_any_uid_and_is_never_generated(tmp_path: Path) -> None:
    """Without $HOME, Docker takes the home folder from the image's /etc/passwd, by uid."""
    (tmp_path / ".wdrip").mkdir()
    page = (_ROOT / "docs/get-started/install.md").read_text(encoding="utf-8")
    access = re.findall(r"```yaml\n(.*?)```", page, re.DOTALL)[0].replace("replace-with-", "")
    (tmp_path / ".wdrip" / "config").write_text(access, encoding="utf-8")
    provider = WdripConfig.load(worker_environment(tmp_path)).provider()
    assert provider.encryption_key_file == tmp_path / ".wdrip" / "encryption.key"
    assert not provider.generates_key
    assert "chmod 0755 /home/wdrip" in (_ROOT / "Dockerfile").read_text(encoding="utf-8")
