"""containerd's files for mirrors and CAs, as the script writes them."""

import tomllib

import pytest

from activities.create.checklist import require_registries
from tests.wdrip.nodes.sandbox import Sandbox
from tests.world.networks import config_with
from wdrip.errors import InvalidInput
from wdrip.models.config.registries import Registry
from wdrip.nodes.registries import configure_registries, ignores_registries
from wdrip.security import pki

FOLDER = "/etc/containerd/certs.d"


@pytest.fixture(scope="module")
def ca() -> str:
    return pki.new_ca("company").certificate


def test_each_registry_gets_its_mirrors_in_order_and_its_ca(sandbox: Sandbox, ca: str) -> None:
    mirrors = ["https://b.test/v2/proxy", "http://a.test:5000/"]
    registries = [Registry(host="hub.test", mirrors=mirrors, ca=ca), Registry(host="own.test:8443", ca=ca)]
    assert sandbox.launch(configure_registries(registries)).code == 0

    hosts = tomllib.loads(sandbox.path(f"{FOLDER}/hub.test/hosts.toml").read_text())
    common = {"capabilities": ["pull", "resolve"], "ca": f"{FOLDER}/hub.test/ca.crt"}
    assert list(hosts["host"].items()) == [
        ("https://b.test/v2/proxy", {**common, "override_path": True}),
        ("http://a.test:5000", common),
    ]
    assert sandbox.path(hosts["ca"]).read_text() == ca
    own = sandbox.path(f"{FOLDER}/own.test:8443")
    assert {file.name: file.read_text() for file in own.iterdir()} == {"ca.crt": ca}


def test_files_of_former_registries_are_removed_and_a_users_stay(sandbox: Sandbox, ca: str) -> None:
    former = [
        Registry(host=host, mirrors=["https://m.test"], ca=ca) for host in ("a.test", "b.test", "c.test")
    ]
    assert sandbox.launch(configure_registries(former)).code == 0
    sandbox.path(f"{FOLDER}/c.test/client.cert").write_text("a user's")

    assert sandbox.launch(configure_registries([Registry(host="a.test", ca=ca)], former)).code == 0
    folder = sandbox.path(FOLDER)
    left = {str(path.relative_to(folder)) for path in folder.glob("*.test/**/*")}
    assert left == {"a.test/ca.crt", "c.test/client.cert"}
    assert not (folder / "b.test").exists()
    assert sandbox.launch(configure_registries([], former)).code == 0
    assert not (folder / "a.test").exists()


@pytest.mark.parametrize(("config", "ignores"), [("version = 2", True), ("registry.config_path = 1", False)])
def test_containerd_that_does_not_read_the_files_is_reported(
    sandbox: Sandbox, config: str, ignores: bool
) -> None:
    assert sandbox.run(f"install -D /dev/stdin /etc/containerd/config.toml <<<'{config}'").code == 0
    assert ignores_registries(sandbox.launch(configure_registries([])).output) == ignores


def test_a_damaged_ca_is_refused_before_a_create(ca: str) -> None:
    lines = ca.splitlines(keepends=True)
    registries = [{"host": "a.test", "ca": ca}, {"host": "b.test", "ca": "".join(lines[:3] + lines[4:])}]
    with pytest.raises(InvalidInput, match=r"^runtime\.registries\[1\]\.ca: has a damaged certificate"):
        require_registries(config_with(runtime={"registries": registries}))
