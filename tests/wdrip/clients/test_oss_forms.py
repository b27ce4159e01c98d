"""A signed form writes under its prefix, and nowhere else."""

from dataclasses import replace

import pytest
import requests

from tests.localcloud.running import running_cloud
from wdrip.clients import oss_forms
from wdrip.clients.oss import Bucket


@pytest.fixture(scope="module")
def bucket(tmp_path_factory, provider_of):
    with running_cloud(tmp_path_factory.mktemp("cloud")) as cloud:
        provider = provider_of(cloud.access, "forms")
        endpoints = provider.endpoints.model_copy(update={"oss_internal": cloud.access.oss})
        bucket = Bucket(replace(provider, endpoints=endpoints))
        bucket.ensure()
        yield bucket


def post(bucket, fields, content=b"content"):
    form = oss_forms.sign_upload_form(bucket.provider, "own/", 10)
    return requests.post(form.url, {**form.fields, **fields}, files={"file": content}, timeout=60)


def test_a_form_writes_under_its_prefix(bucket):
    assert post(bucket, {"key": "own/a/b"}).status_code == 204
    assert bucket.get("own/a/b") == b"content"


@pytest.mark.parametrize(
    "fields, content, code",
    [
        ({"key": "owner/x"}, b"x", "AccessDenied"),
        ({"key": "own/x"}, b"x" * 11, "EntityTooLarge"),
        ({"key": "own/x"}, b"", "EntityTooSmall"),
        ({"key": "own/x", "policy": "e30="}, b"x", "SignatureDoesNotMatch"),
        ({"key": "own/x", "policy": None}, b"x", "AccessDenied"),
        ({"key": "own/x", "x-oss-security-token": "other"}, b"x", "InvalidSecurityToken"),
    ],
)
def test_a_form_writes_nothing_else(bucket, fields, content, code):
    assert f"<Code>{code}</Code>" in post(bucket, fields, content).text
    assert bucket.get(fields["key"]) is None


def test_an_expired_form_is_rejected(bucket, monkeypatch):
    monkeypatch.setattr(oss_forms, "MAX_FORM_SECONDS", -1)
    assert "Policy expired" in post(bucket, {"key": "own/late"}).text
