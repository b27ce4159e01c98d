"""A create encrypts a cluster's secrets only with a key that has a second copy."""

from dataclasses import replace

import pytest
from pydantic import SecretStr

from activities.create.secrets import Secrets
from activities.create.validation import Validation
from activities.tasks import SecretsTask
from tests.world.examples import example_config
from wdrip import names
from wdrip.errors import InvalidInput
from wdrip.models.cluster.requests import CreateRequest
from wdrip.security.encryption import load_key
from wdrip.security.key_file import MasterKey
from wdrip.security.key_wrapping import WrappingKey
from wdrip.store.keys.wrapped import read_wrapped


def test_the_key_is_wrapped_before_the_secrets_are_stored(cloud, record, run):
    provider = cloud.provider(record.provider)
    provider.encryption_key_file.unlink()
    run(Secrets(cloud.clients()).issue_secrets, SecretsTask(record=record, token_reference=None))
    assert read_wrapped(provider, cloud.oss) == [load_key(provider)]
    *_, wrapped, secrets = (key for key in cloud.oss.objects if "/locks/" not in key)
    assert wrapped.startswith(names.WRAPPED_KEYS_PREFIX)
    assert secrets == names.secrets_key(record.name)


def test_a_worker_with_temporary_credentials_rejects_a_create_before_it_builds_anything(cloud, run):
    request = CreateRequest(config=example_config("c1"), provider="alibaba.test")
    temporary = replace(cloud.provider(request.provider), security_token=SecretStr("token"))
    cloud.provider = lambda _: temporary
    with pytest.raises(InvalidInput, match=r"only temporary credentials.*`wdrip key export FILE`"):
        run(Validation(cloud.clients()).validate_cluster, request)


def test_a_stored_copy_opens_only_with_its_secret_and_at_its_place():
    """The bytes are fixed: a change of the derivation would make every stored copy useless."""
    stored = (
        b'{"version": 1, "keyId": "5bdc27b599363529", "dataKey": "dIv395aOvo4SzAKpB9G/ND/bjDmaVeebGB'
        b'CvUqAhku9d4fa3DpAOwUEX2symMOOZiuaFWdgRIKXsINtJ", "content": "KTl5iW3UjMEd+tG8D8UHoj5mPzcWd'
        b'JGfeLkoA4KsJC0DShBxHdS5Qj3WhrXKpS43co3PSOO0N6uxM+rA"}'
    )
    wrapping = WrappingKey.derive("LTAIexample", "very-secret")
    assert wrapping.holder == "mple-1aad0d2303e4fc14"
    assert wrapping.unwrap(stored, "place") == MasterKey(bytes(range(32)))
    assert wrapping.unwrap(stored, "another place") is None
    assert WrappingKey.derive("LTAIexample", "another").unwrap(stored, "place") is None
