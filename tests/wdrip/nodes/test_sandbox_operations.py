"""What a sandbox's API server is started with, and which services a full drill isolates."""

import subprocess
from importlib import resources

import pytest

from tests.world.examples import CONFIG, with_version
from wdrip.models.config.cluster import ClusterConfig
from wdrip.nodes.launcher import render_standalone
from wdrip.nodes.sandbox_operations import SERVICES, isolate_services, sandbox_arguments

_KUBERNETES = """\
  encryptSecrets: true
  oidc: {issuerUrl: "https://login.example", clientId: wdrip}
  apiServer:
    extraArgs:
      runtime-config: api/all=true
      enable-admission-plugins: AlwaysPullImages
      authorization-mode: Webhook
      bind-address: 0.0.0.0
"""


def test_the_api_server_gets_the_arguments_that_reading_needs_and_none_about_clients():
    text = with_version(CONFIG.format(name="c1", region="cn-hangzhou"), "1.37.3", _KUBERNETES)
    arguments = dict(
        one[2:].split("=", 1) for one in sandbox_arguments(ClusterConfig.from_yaml(text), "10.0.0.1")
    )

    assert arguments["runtime-config"] == "api/all=true"
    assert arguments["encryption-provider-config"] == "/etc/kubernetes/pki/encryption-config.yaml"
    assert arguments["service-cluster-ip-range"] == "172.19.0.0/20"
    assert (arguments["bind-address"], arguments["authorization-mode"]) == ("127.0.0.1", "AlwaysAllow")
    assert not {"oidc-issuer-url", "enable-admission-plugins"} & set(arguments)


def test_a_full_drill_isolates_every_service_that_a_master_has():
    units = resources.files("wdrip.nodes").joinpath("units").iterdir()
    # Only a backup or a master's join installs the recorder, and mounting disks uses no network.
    exempt = {"recorder.service", "mount-disks.service"}
    assert {unit.name for unit in units if unit.name.endswith(".service")} == {*SERVICES.values(), *exempt}
    script = isolate_services("10.0.0.1").script
    assert all(f"{unit} /usr/local/" in script for unit in SERVICES)


_DECOY = '{"kind":"Thing","metadata":{"continue":"decoy"}}'


@pytest.mark.parametrize(
    ("page", "token"),
    [
        (
            '{"kind":"PodList","apiVersion":"v1","metadata":{"resourceVersion":"7","continue":"T"},"items":[%]}',
            "T",
        ),
        ('{"kind":"PodList","apiVersion":"v1","metadata":{"resourceVersion":"7"},"items":[%]}', ""),
        ('{"apiVersion":"a/v1","items":[%],"kind":"ThingList","metadata":{"continue":"T","x":1}}', "T"),
        ('{"apiVersion":"a/v1","items":[%],"kind":"ThingList","metadata":{"continue":"","x":1}}', ""),
    ],
)
def test_the_next_pages_token_is_the_lists_own_and_never_an_objects(tmp_path, page, token):
    (tmp_path / "page").write_text(page.replace("%", ",".join([_DECOY] * 1000)) + "\n")
    script = render_standalone("listing") + f"next_token {tmp_path}/page"
    assert (
        subprocess.run(["bash", "-c", script], capture_output=True, text=True, check=True).stdout.strip()
        == token
    )
