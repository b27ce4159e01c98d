"""`nodeSetup` is read unchanged, and neither a payload nor an error has its content."""

import pytest

from starters.view.config import format_config
from tests.world.examples import CONFIG
from wdrip.errors import InvalidInput
from wdrip.models.cluster.requests import CreateRequest
from wdrip.models.config.cluster import ClusterConfig
from wdrip.models.config.node_setup import MAX_BYTES, Setup

FILE = CONFIG.format(name="c1", region="cn-hangzhou")
SECTION = """
  all:
    files:
    - path: /etc/agent.yaml
      permissions: 0640
      content: |
        name: 'swordfish' # ${HOME}
        说明：“监控”，　好
    preKubeadmCommands:
    - true
    - echo "swordfish"
"""


def read(section: str) -> ClusterConfig:
    return ClusterConfig.from_yaml(f"{FILE}nodeSetup: {section}\n")


def test_content_is_read_unchanged_and_is_never_serialized():
    config = read(SECTION)
    setup = Setup.model_validate_json(config.node_setup.all.reveal())
    assert setup.files[0].data.decode() == "name: 'swordfish' # ${HOME}\n说明：“监控”，　好\n"
    assert setup.files[0].permissions == "0640"
    assert [one.get_secret_value() for one in setup.pre_kubeadm_commands] == ["true", 'echo "swordfish"']
    payload = CreateRequest(config=config, provider="p").model_dump_json()
    for text in (payload, repr(config), format_config(config)):
        assert "swordfish" not in text and "agent.yaml" not in text
    with pytest.raises(InvalidInput, match="cannot be sent in a request"):
        CreateRequest.model_validate_json(payload).config.node_setup.require_known(())
    assert "nodeSetup" not in format_config(ClusterConfig.from_yaml(FILE))


@pytest.mark.parametrize(
    ("section", "message"),
    [
        ("{all: {files: [{path: etc/a, content: swordfish}]}}", "files[0].path: is not the absolute"),
        ("{all: {files: [{path: /a, content: swordfish, permissions: 999}]}}", "permissions: is not"),
        ("{all: {files: [{path: /a, content: swordfish, owner: a b}]}}", "owner: is not"),
        ("{all: {files: [{path: /a, content: swordfish, encoding: base64}]}}", "content: is not base64"),
        ("{all: {files: [{path: /a, content: a}, {path: /a, content: b}]}}", "files[1].path: is also"),
        ("{all: {revision: r1, preKubeadmCommands: [swordfish]}}", "revision: cannot be combined"),
        ('{all: {preKubeadmCommands: ["swordfish\\0"]}}', "has a NUL"),
        ("{named: {GPU: {revision: r1}}}", "named: has a name"),
        ("{timeoutSeconds: 1801}", "is too large"),
        (SECTION + "    - echo swordfish: a", "Commands[2]: must be text"),
        (SECTION.replace("        name:", "      name:"), "line"),
        (SECTION + "    - name: swordfish", "Commands[2]: must be text"),
        pytest.param(f"{{all: {{preKubeadmCommands: [{'a' * MAX_BYTES}]}}}}", "at most", id="large"),
    ],
)
def test_bad_input_is_named_without_its_content(section, message):
    with pytest.raises(InvalidInput) as raised:
        read(section)
    assert message in str(raised.value)
    assert "swordfish" not in str(raised.value)


def test_time_limit_may_have_a_unit_like_other_durations():
    assert read("{timeoutSeconds: 10m}").node_setup.timeout_seconds == 600
