"""A value that no request can carry stops only those who need it."""

import asyncio

import pytest

from activities.support.clients import ConfiguredClients
from tests.wdrip.models.files.samples import edited, load_access, refusal
from tests.world.examples import ACCESS
from wdrip.clients.temporal.connection import connect_settings
from wdrip.errors import InvalidInput
from wdrip.store.keys.worker_check import KeyWatch

OTHER = ACCESS.partition("providers:\n")[2].replace("alibaba.dev", "other")


@pytest.mark.parametrize(
    ("old", "new", "cause"),
    [
        ("LTAIexample", "LTAIexample\u3000", "accessKeyId: has a full-width space (U+3000)"),
        ("LTAIexample", "“LTAIexample”", "accessKeyId: has a curly quote"),
        ("LTAIexample", "${KEY_ID}", "accessKeyId: has the unexpanded variable ${KEY_ID}"),
        ("LTAIexample", '"${KEY_ID}"', "accessKeyId: has the unexpanded variable"),
        ("LTAIexample", "<your key>", "accessKeyId: has a space"),
        ("LTAIexample", "{replace-with-your-own-id}", "accessKeyId: is still a placeholder"),
        ("very-secret", "very-secret\u200b", "accessKeySecret: has an invisible character (U+200B)"),
        ("very-secret", "待填写", "accessKeySecret: has a character that is not ASCII;"),
        ("wdrip-index", "replace-with-your-own-bucket-name", "bucketName: is still a placeholder"),
        ("cn-hangzhou", "华东1", "region: is not a region id"),
        (
            "accessKeyId: LTAIexample",
            'credentials: {uri: "http://a。b"}',
            "credentials.uri: has an ideographic",
        ),
    ],
)
def test_only_the_provider_with_the_value_is_stopped(tmp_path, old, new, cause):
    config = load_access(tmp_path, ACCESS + edited(OTHER, old, new))
    assert config.provider().access_key_id == "LTAIexample"
    message = refusal(config.provider, "other")
    assert message.startswith(f"providers[1].provider.value.{cause}")
    assert config.warnings() == [f"provider other is not used: {message}"]


def test_placeholder_for_temporal_stops_only_the_connection(tmp_path):
    config = load_access(tmp_path, ACCESS + "temporal:\n  address: ${HOST}:7233\n")
    assert config.provider().key == "alibaba.dev"
    assert refusal(connect_settings, config).startswith("temporal.address: has the unexpanded variable")


def test_worker_does_not_start_with_nothing_but_placeholders(tmp_path):
    config = load_access(tmp_path, edited(ACCESS, "LTAIexample", "${KEY_ID}"))
    with pytest.raises(InvalidInput, match="accessKeyId: has the unexpanded variable"):
        asyncio.run(KeyWatch(config.environment, "worker").require())


def test_worker_keeps_its_configuration_only_if_an_edit_breaks_what_worked(tmp_path):
    clients = ConfiguredClients(load_access(tmp_path, ACCESS).environment)
    before = clients.provider("alibaba.dev")
    load_access(tmp_path, edited(ACCESS, "LTAIexample", "${KEY_ID}"))
    assert clients.provider("alibaba.dev") == before

    for key in ("LTAIsecond", "LTAIthird"):
        load_access(tmp_path, edited(ACCESS, "LTAIexample", key) + edited(OTHER, "LTAIexample", "${KEY_ID}"))
        assert clients.provider("alibaba.dev").access_key_id == key
