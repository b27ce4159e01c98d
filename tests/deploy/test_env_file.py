"""deploy/compose-env.sh, and what compose makes of its .env. No test needs a Docker engine."""

import json
import os
import re
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.deploy.busybox import link_busybox
from tests.deploy.certificates import generate_certificates
from tests.deploy.fakes import FakeProgram, run

_ROOT = Path(__file__).parents[2]


@pytest.fixture(
    scope="module",
    params=["host", *(pytest.param(awk, marks=pytest.mark.long) for awk in ("busybox", "original-awk"))],
)
def tools(request, tmp_path_factory):
    if request.param == "host":
        return os.environ["PATH"]
    return link_busybox(tmp_path_factory.mktemp("tools"), awk=request.param)


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    """Generated once, because RSA keys take seconds."""
    return generate_certificates(tmp_path_factory.mktemp("home"))


@pytest.fixture
def checkout(tmp_path, tools, certificates):
    (tmp_path / "PATH").write_text(tools)
    shutil.copytree(certificates, tmp_path / ".wdrip/temporal")
    shutil.copytree(_ROOT / "deploy", tmp_path / "deploy")
    shutil.copy(_ROOT / "docker-compose.yml", tmp_path)
    return tmp_path


def write_env(checkout, docker="", **variables):
    FakeProgram(checkout, "docker", docker)
    environment = {
        "PATH": f"{checkout}:{(checkout / 'PATH').read_text()}",
        "HOME": str(checkout),
        **variables,
    }
    script = checkout / "deploy" / "compose-env.sh"
    return subprocess.run([script], env=environment, capture_output=True, text=True, check=False)


def read_env(checkout):
    return dict(word.split("=", 1) for word in shlex.split((checkout / ".env").read_text()))


def test_a_new_installation_gets_a_password_that_a_second_run_keeps(checkout):
    assert write_env(checkout).returncode == 0
    first = read_env(checkout)
    assert re.fullmatch("[0-9a-f]{48}", first["POSTGRES_PASSWORD"])
    assert (first["TEMPORAL_SHARDS"], first["WDRIP_UID"]) == ("512", str(os.getuid()))
    assert (checkout / ".env").stat().st_mode & 0o777 == 0o600
    assert write_env(checkout, "echo wdrip_postgresql").returncode == 0
    assert read_env(checkout) == first


@pytest.mark.parametrize("password", ["", "POSTGRES_PASSWORD='temporal'\n", "POSTGRES_PASSWORD =\n"])
def test_an_existing_database_keeps_its_shards_and_loses_the_default_password(checkout, password):
    (checkout / ".env").write_text(f"{password}WDRIP_WORKER=0.3.0")
    assert write_env(checkout, "echo wdrip_postgresql").returncode == 0
    text = (checkout / ".env").read_text()
    assert re.fullmatch("'[0-9a-f]{48}'", re.findall("POSTGRES_PASSWORD ?=(.*)", text)[-1])
    assert "'temporal'" not in text
    assert {"WDRIP_WORKER=0.3.0", "TEMPORAL_SHARDS='4'"} <= set(text.splitlines())


@pytest.mark.parametrize(
    ("docker", "variables", "field"),
    [
        ("exit 1", {}, "docker"),
        ("", {"POSTGRES_PASSWORD": "temporal"}, "POSTGRES_PASSWORD"),
        ("", {"POSTGRES_PASSWORD": 'a"b'}, "POSTGRES_PASSWORD"),
        ("", {"WDRIP_HOME": "~/missing"}, "WDRIP_HOME"),
    ],
)
def test_nothing_is_written_after_a_bad_setting(checkout, docker, variables, field):
    done = write_env(checkout, docker, **variables)
    assert (done.returncode, (checkout / ".env").exists()) == (2, False)
    assert done.stderr.startswith(f"wdrip: {field}: ")


def test_the_database_never_gets_the_default_password(tmp_path):
    psql = FakeProgram(tmp_path, "psql", "")
    done = run("set-password.sh", tmp_path, {"POSTGRES_USER": "temporal", "POSTGRES_PWD": "temporal"})
    assert (done.returncode, psql.calls) == (1, [])


def test_certificates_are_private_and_are_renewed_only_in_their_last_year(checkout):
    folder = checkout / ".wdrip/temporal"
    shutil.rmtree(folder)
    generate_certificates(folder.parent, days=300)
    expiring = (folder / "client.toml").read_text()
    (checkout / ".env").write_text("WDRIP_TLS_ID='OLD'\n")

    assert "docker compose up" in write_env(checkout).stderr
    renewed, settings = (folder / "client.toml").read_text(), (checkout / ".env").read_text()
    assert renewed != expiring
    assert "OLD" not in settings
    assert re.fullmatch("[0-9A-F]{20,}", read_env(checkout)["WDRIP_TLS_ID"])
    assert [path.name for path in folder.parent.iterdir()] == ["temporal"]
    assert not (folder / "ca.key").exists()
    assert not any(path.stat().st_mode & 0o077 for path in (folder, *folder.iterdir()))

    assert write_env(checkout).returncode == 0
    assert ((folder / "client.toml").read_text(), (checkout / ".env").read_text()) == (renewed, settings)


SPELLINGS = [
    "\ufeffPOSTGRES_PASSWORD=mine\nTEMPORAL_SHARDS=64\n",
    "POSTGRES_PASSWORD=mine\r\nTEMPORAL_SHARDS=64\r\n",
    "POSTGRES_PASSWORD = mine # old\nTEMPORAL_SHARDS = 64",
    "  POSTGRES_PASSWORD: 'mine' # it's old\nexport\tTEMPORAL_SHARDS=\"64\"\n",
    "POSTGRES_PASSWORD=mine\nTEMPORAL_SHARDS\u00a0=64\n",
    'POSTGRES_PASSWORD=mine\nNOTE="a \\"\nWDRIP_UID=7\n"\n# WDRIP_UID=8\nTEMPORAL_SHARDS=64\n',
]
"""Each sets a password and 64 shards, and no uid."""


@pytest.mark.parametrize("text", SPELLINGS)
@pytest.mark.parametrize("docker", ["", "echo wdrip_postgresql"])
def test_a_key_in_any_spelling_is_not_added_again(checkout, text, docker):
    (checkout / ".env").write_bytes(text.encode())
    assert write_env(checkout, docker).returncode == 0
    added = (checkout / ".env").read_bytes().decode().removeprefix(text)
    assert re.findall(r"(\w+)=", added) == ["WDRIP_UID", "WDRIP_HOME", "WDRIP_TLS_ID"]


@pytest.mark.parametrize(
    ("volume", "variables", "shards"),
    [("team", {}, "4"), ("own", {"COMPOSE_PROJECT_NAME": "own"}, "4"), ("wdrip", {}, "512")],
)
def test_the_database_is_looked_for_in_the_project_that_compose_uses(checkout, volume, variables, shards):
    (checkout / ".env").write_bytes(b"COMPOSE_PROJECT_NAME=team\r\n")
    assert write_env(checkout, f"echo {volume}_postgresql", **variables).returncode == 0
    assert read_env(checkout)["TEMPORAL_SHARDS"] == shards


def test_shards_in_the_environment_are_saved(checkout):
    write_env(checkout, "echo wdrip_postgresql", POSTGRES_PASSWORD="mine", TEMPORAL_SHARDS="512")
    assert read_env(checkout)["TEMPORAL_SHARDS"] == "512"


def test_a_registry_is_saved_only_if_one_is_given(checkout):
    write_env(checkout)
    assert "WDRIP_IMAGE_REGISTRY" not in read_env(checkout)
    write_env(checkout, WDRIP_IMAGE_REGISTRY="mirror.example:5000/hub")
    assert read_env(checkout)["WDRIP_IMAGE_REGISTRY"] == "mirror.example:5000/hub"


@pytest.mark.parametrize(
    "registry", ["https://hub.example", "hub.example/", "me:secret@hub.example", "a b", "a'b"]
)
def test_a_registry_that_cannot_begin_an_image_name_is_rejected(checkout, registry):
    from_environment = write_env(checkout, WDRIP_IMAGE_REGISTRY=registry)
    assert not (checkout / ".env").exists()
    (checkout / ".env").write_text(f"WDRIP_IMAGE_REGISTRY={registry}\n")
    for done in (from_environment, write_env(checkout)):
        assert done.returncode == 2
        assert done.stderr.startswith("wdrip: WDRIP_IMAGE_REGISTRY: ")
        assert "secret" not in done.stderr


def test_conflicting_passwords_are_reported_but_not_shown(checkout):
    (checkout / ".env").write_text("POSTGRES_PASSWORD = secret1\nPOSTGRES_PASSWORD='secret2'\n")
    done = write_env(checkout, POSTGRES_PASSWORD="secret3")
    assert done.returncode == 0
    assert "POSTGRES_PASSWORD differs in lines 1 and 2" in done.stderr
    assert "differs from the one in the environment" in done.stderr
    assert "secret" not in done.stderr + done.stdout


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        ("POSTGRES_PASSWORD=mine\n".encode("utf-16"), "UTF-16"),
        ("\nPOSTGRES_PASSWORD\uff1dmine\n".encode(), "line 2: is not KEY=value"),
        (b"NOTE='open\nPOSTGRES_PASSWORD=mine\n", "line 1: has a quote"),
        (b"NOTE=a\rPOSTGRES_PASSWORD=mine\r", "CR alone"),
        (b"COMPOSE_PROJECT_NAME=${USER}\n", "has a variable"),
    ],
)
def test_a_file_whose_settings_are_unknown_stays_unchanged(checkout, content, cause):
    (checkout / ".env").write_bytes(content)
    done = write_env(checkout)
    assert (done.returncode, (checkout / ".env").read_bytes()) == (2, content)
    assert cause in done.stderr


@pytest.fixture
def compose(checkout):
    """Runs `config`, which only reads files."""
    program = subprocess.check_output([_ROOT / "hack/install-compose.sh"], text=True).strip()

    def config(*arguments, **variables):
        command = [program, *arguments, "config", "--format", "json"]
        environment = {"HOME": str(checkout), **variables}
        done = subprocess.run(
            command, cwd=checkout, env=environment, capture_output=True, text=True, check=True
        )
        return json.loads(done.stdout)["services"], done.stderr

    return config


@pytest.mark.long
def test_the_commands_of_an_upgrade_keep_password_and_uid(checkout, compose):
    variables = {"POSTGRES_PASSWORD": "p$x #y", "WDRIP_UID": "1234", "WDRIP_HOME": str(checkout / ".wdrip")}
    assert write_env(checkout, "echo wdrip_postgresql", **variables).returncode == 0
    before, _ = compose(**variables)
    after, warnings = compose("--profile", "rollout")
    assert after.pop("worker-next")["user"] == "1234"
    assert (after, warnings) == (before, "")


@pytest.mark.long
def test_compose_stops_an_installation_from_before_tls_and_names_the_step(checkout, compose):
    (checkout / ".env").write_text("POSTGRES_PASSWORD='mine'\nTEMPORAL_SHARDS='512'\nWDRIP_UID='1234'\n")
    with pytest.raises(subprocess.CalledProcessError) as stopped:
        compose()
    assert "run deploy/compose-env.sh" in stopped.value.stderr
    assert write_env(checkout, "echo wdrip_postgresql").returncode == 0
    temporal = compose()[0]["temporal"]
    assert (temporal["user"], temporal["environment"]["POSTGRES_PWD"]) == ("1234", "mine")
    assert temporal["volumes"][1]["source"] == str(checkout / ".wdrip/temporal")


@pytest.mark.long
@pytest.mark.parametrize("text", SPELLINGS)
def test_compose_reads_each_spelling_as_the_script_does(checkout, compose, text):
    (checkout / ".env").write_bytes(text.encode())
    assert write_env(checkout, WDRIP_UID="1234").returncode == 0
    services, _ = compose()
    assert services["postgresql"]["environment"]["POSTGRES_PASSWORD"] == "mine"
    assert services["temporal"]["environment"]["NUM_HISTORY_SHARDS"] == "64"
    assert services["worker"]["user"] == "1234"


@pytest.mark.long
def test_compose_pulls_and_builds_through_the_mirrors(checkout, compose):
    registry, index = {"WDRIP_IMAGE_REGISTRY": "hub.example/a"}, {"PIP_INDEX_URL": "https://pip.example"}
    assert write_env(checkout, **registry).returncode == 0
    services, _ = compose(**index)
    assert services.pop("worker")["build"]["args"] == registry | index
    assert services["postgresql"]["image"] == "hub.example/a/library/postgres:16"
    assert all(service["image"].startswith("hub.example/a/") for service in services.values())
