"""A dump is read whole, or not at all."""

import json

import pytest

from tests.dumps import dump_lines, encrypt_dump
from wdrip.errors import PermanentError
from wdrip.models.sandbox.dump import ApiResource
from wdrip.planning.sandbox.backups import describe_unreadable
from wdrip.store.dumps import DumpReader, describe_answer

SECRETS = ApiResource(version="v1", kind="Secret", plural="secrets", singular="secret", namespaced=True)
WIDGETS = ApiResource(
    group="example.com", version="v2", kind="Widget", plural="widgets", singular="widget", namespaced=False
)
OBJECTS = [
    *({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": f"s{number}"}} for number in range(1100)),
    {"apiVersion": "example.com/v2", "kind": "Widget", "metadata": {"name": "w"}, "spec": "第一\n行"},
]
LINES = dump_lines([SECRETS, WIDGETS], OBJECTS, {"gadgets.example.com": "conversion webhook failed"})


@pytest.fixture
def read(tmp_path):
    def reader(lines, password="key"):
        (tmp_path / "dump").write_bytes(encrypt_dump(lines, "key"))
        return DumpReader(tmp_path / "dump", password, "the dump")

    return reader


def test_objects_of_all_pages_are_read_and_can_be_read_again(read):
    reader = read(LINES)
    assert reader.resources == (SECRETS, WIDGETS)
    assert reader.unreadable == {"gadgets.example.com": "conversion webhook failed"}
    assert [item for _, item in reader.objects()] == OBJECTS
    assert list(reader.objects({"widgets.example.com"})) == [(WIDGETS, OBJECTS[-1])]


def test_a_dump_without_its_end_is_damaged(read):
    with pytest.raises(PermanentError, match="its end is missing"):
        list(read(LINES[:-1]).objects())


def test_a_list_without_its_last_page_is_damaged(read):
    lines = [line for line in LINES if '"s1099"' not in line]
    with pytest.raises(PermanentError, match="the list of secrets is incomplete"):
        list(read(lines).objects())


def test_another_key_gives_a_clear_error(read):
    with pytest.raises(PermanentError, match="cannot be decrypted"):
        read(LINES, "other")


@pytest.mark.parametrize("objects", [1, 100])
def test_objects_that_need_their_conversion_webhook_do_not_count_as_damaged(objects):
    """The answer of Kubernetes 1.37, of which the machine passes on 2,000 bytes."""
    cause = (
        "StorageError: corrupt object, Code: 7, Key: /registry/cert-manager.io/certificates/shop/web, "
        "ResourceVersion: 0, AdditionalErrorMsg: object not decodable revision=79: conversion webhook for "
        'cert-manager.io/v1alpha2, Kind=Certificate failed: Post "https://cert-manager-webhook.cert-manager'
        '.svc:443/convert?timeout=30s": dial tcp 172.19.10.21:443: connect: network is unreachable'
    )
    status = {
        "kind": "Status",
        "message": f"failed to read one or more certificates.cert-manager.io from the storage: {cause}",
        "details": {"causes": [{"message": cause}] * objects},
    }
    error = describe_answer(f"500 {json.dumps(status)[:2000]}")
    assert error.startswith("conversion webhook for")
    assert describe_unreadable({"certificates.cert-manager.io": error}) == ""
