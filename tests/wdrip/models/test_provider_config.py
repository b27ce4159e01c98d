"""`~/.wdrip/config`: the sample file, optional keys, environment overrides and error messages."""

from pathlib import Path

import pytest

from tests.world.examples import ACCESS as GUIDE
from wdrip.clients.temporal.connection import connect_settings
from wdrip.errors import InvalidInput
from wdrip.models.config.config_file import ConfigFile
from wdrip.models.config.provider import WdripConfig

LOCAL = (
    GUIDE
    + """\
      endpoints:
        ecs: http://127.0.0.1:18001
        ros: http://127.0.0.1:18002
        oss: http://127.0.0.1:18003
        ossInternal: http://100.118.0.1:18003
      encryptionKeyFile: ~/keys/wdrip.key
      versionPolicy: exact
temporal:
  address: temporal:7233
  namespace: wdrip
"""
)


def load(home: Path, text: str | None = GUIDE, **environment: str) -> WdripConfig:
    """The configuration of a user whose home directory is `home`."""
    if text is not None:
        path = home / ".wdrip" / "config"
        path.parent.mkdir(exist_ok=True)
        path.write_text(text, encoding="utf-8")
        path.chmod(0o600)
    return WdripConfig.load({"HOME": str(home), **environment})


def refusal(home: Path, text: str | None, **environment: str) -> str:
    with pytest.raises(InvalidInput) as refused:
        load(home, text, **environment).provider()
    return str(refused.value)


def test_sample_file_uses_alibaba_clouds_endpoints(tmp_path: Path) -> None:
    provider = load(tmp_path).provider()
    assert (provider.key, provider.bucket, provider.region) == ("alibaba.dev", "wdrip-index", "cn-hangzhou")
    assert provider.access_key_id == "LTAIexample"
    assert provider.access_key_secret.get_secret_value() == "very-secret"
    assert provider.endpoints.ecs is None
    assert provider.oss_endpoint == "https://oss-cn-hangzhou.aliyuncs.com"
    assert provider.oss_internal_endpoint == "https://oss-cn-hangzhou-internal.aliyuncs.com"
    assert provider.encryption_key_file == tmp_path / ".wdrip" / "encryption.key"


def test_changed_file_takes_effect_immediately(tmp_path: Path) -> None:
    load(tmp_path)
    assert load(tmp_path, GUIDE.replace("wdrip-index", "another-one")).provider().bucket == "another-one"


def test_version_policy_defaults_to_nearest(tmp_path: Path) -> None:
    assert load(tmp_path).provider().version_policy == "nearest"
    assert load(tmp_path, LOCAL).provider().version_policy == "exact"


def test_optional_keys_set_endpoints_and_paths(tmp_path: Path) -> None:
    config = load(tmp_path, LOCAL)
    provider = config.provider("alibaba.dev")
    assert provider.endpoints.ros == "http://127.0.0.1:18002"
    assert provider.oss_internal_endpoint == "http://100.118.0.1:18003"
    assert provider.encryption_key_file == tmp_path / "keys" / "wdrip.key"
    assert provider.version_policy == "exact"
    found = connect_settings(config)
    assert (found["target_host"], found["namespace"]) == ("temporal:7233", "wdrip")


def test_temporal_address_defaults_to_localhost(tmp_path: Path) -> None:
    assert connect_settings(load(tmp_path))["target_host"] == "localhost:7233"
    environment = {"TEMPORAL_ADDRESS": "elsewhere:7233", "TEMPORAL_NAMESPACE": "other"}
    found = connect_settings(load(tmp_path, LOCAL, **environment))
    assert (found["target_host"], found["namespace"]) == ("elsewhere:7233", "other")


def test_environment_names_the_file_the_context_and_the_key(tmp_path: Path) -> None:
    other = tmp_path / "other"
    other.write_text(GUIDE.replace("devEnv", "test"), encoding="utf-8")
    config = load(tmp_path, None, WDRIP_CONFIG=str(other), WDRIP_CONTEXT="test")
    assert config.current_provider_key == "alibaba.dev"
    keys = {"ALIBABA_CLOUD_ACCESS_KEY_ID": "LTAIother", "ALIBABA_CLOUD_ACCESS_KEY_SECRET": "other-secret"}
    provider = load(tmp_path, GUIDE, **keys).provider()
    assert provider.access_key_id == "LTAIother"
    assert provider.access_key_secret.get_secret_value() == "other-secret"


def test_unset_variable_does_not_override_the_file(tmp_path: Path) -> None:
    provider = load(tmp_path, GUIDE, ALIBABA_CLOUD_ACCESS_KEY_ID="").provider()
    assert provider.access_key_id == "LTAIexample"


def test_no_secret_shows_in_text(tmp_path: Path) -> None:
    config = load(tmp_path, GUIDE, ALIBABA_CLOUD_ACCESS_KEY_SECRET="other-secret")
    texts = (repr(config), str(config.file), repr(config.provider()), config.file.model_dump_json())
    assert not any("very-secret" in text or "other-secret" in text for text in texts)


def test_placeholders_are_rejected(tmp_path: Path) -> None:
    field = "providers[0].provider.value.accessKeyId: is still a placeholder; replace it"
    for text in ("{replace-with-your-own-accessKeyId}", '"{replace-with-your-own-accessKeyId}"', '""'):
        assert refusal(tmp_path, GUIDE.replace("LTAIexample", text)).startswith(field)


@pytest.mark.parametrize(
    ("old", "new", "line"),
    [
        (
            "      accessKeyId: LTAIexample\n",
            "",
            "providers[0].provider.value.accessKeyId: is missing; add it to",
        ),
        (
            "bucketName: wdrip-index",
            "bucketName: No_Bucket",
            "providers[0].provider.value.bucketName: is not a",
        ),
        (
            "bucketName",
            "bucket",
            "providers[0].provider.value.bucket: is unknown; did you mean `bucketName`?",
        ),
        ("name: alibaba\n", "name: aws\n", "providers[0].provider.name: has a value that is not supported"),
        ("current-context: devEnv\n", "", "current-context: is not set; name one of the contexts: devEnv"),
        (
            "current-context: devEnv",
            "current-context: x",
            "current-context: there is no context x; name one of",
        ),
        ("provider-key: alibaba.dev", "provider-key: a", "providers: there is no provider a in "),
        ("contexts:", "contxts:", "contxts: is unknown; did you mean `contexts`?"),
        (
            "region: cn-hangzhou",
            "region: 华东1（杭州）",
            "providers[0].provider.value.region: is not a region id; write one such",
        ),
    ],
)
def test_errors_name_the_field_and_the_remedy(tmp_path: Path, old: str, new: str, line: str) -> None:
    message = refusal(tmp_path, GUIDE.replace(old, new))
    assert message.startswith(line)
    assert "very-secret" not in message


def test_endpoint_without_scheme_is_refused(tmp_path: Path) -> None:
    text = LOCAL.replace("http://127.0.0.1:18001", "127.0.0.1:18001")
    message = refusal(tmp_path, text)
    assert message.startswith("providers[0].provider.value.endpoints.ecs: ")
    assert "scheme" in message


def test_unknown_context_in_the_environment_names_the_variable(tmp_path: Path) -> None:
    message = refusal(tmp_path, GUIDE, WDRIP_CONTEXT="gone")
    assert message.startswith("WDRIP_CONTEXT: ")
    assert "gone" in message


def test_missing_file_error_has_a_remedy(tmp_path: Path) -> None:
    message = refusal(tmp_path, None)
    assert message.startswith(f"{tmp_path}/.wdrip/config: ")
    assert "docs/get-started/install.md" in message
    assert "`wdrip up`" in message


def test_directory_instead_of_the_file_is_rejected(tmp_path: Path) -> None:
    assert "cannot be read" in refusal(tmp_path, None, WDRIP_CONFIG=str(tmp_path))


def test_schema_uses_the_files_own_keys() -> None:
    definitions = ConfigFile.model_json_schema()["$defs"]
    assert {"accessKeyId", "accessKeySecret", "bucketName", "region"} <= set(
        definitions["ProviderValue"]["properties"]
    )
    assert "provider-key" in definitions["ContextBody"]["properties"]
