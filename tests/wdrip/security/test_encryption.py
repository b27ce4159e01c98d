"""Sealed objects open only with their key, for their purpose, unchanged."""

import json
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.world.cloud import MemoryCloud
from wdrip.errors import PermanentError
from wdrip.security.encryption import decrypt_object, encrypt_object, generate_key_file
from wdrip.security.key_file import MasterKey, read_keys
from wdrip.store.keys.master_key import ensure_key

KEY = MasterKey(bytes(range(32)))


@given(content=st.binary(max_size=2000), purpose=st.text(max_size=40))
def test_encrypted_content_is_decrypted(content: bytes, purpose: str) -> None:
    assert decrypt_object(encrypt_object(content, KEY, purpose), KEY, purpose) == content


def test_ciphertext_does_not_contain_the_plaintext() -> None:
    assert b"very secret" not in encrypt_object(b"very secret", KEY, "a")


def test_two_encryptions_of_the_same_content_differ() -> None:
    assert encrypt_object(b"same", KEY, "a") != encrypt_object(b"same", KEY, "a")


def test_error_for_another_key_names_it() -> None:
    other = MasterKey(bytes(32))
    with pytest.raises(PermanentError, match=f"another key \\(id {KEY.id}, the file has {other.id}\\)"):
        decrypt_object(encrypt_object(b"x", KEY, "a"), other, "a")


def test_object_moved_to_another_name_is_rejected() -> None:
    with pytest.raises(PermanentError, match=r"^b .*another location"):
        decrypt_object(encrypt_object(b"x", KEY, "a"), KEY, "b")


@pytest.mark.parametrize("part", ["dataKey", "content"])
def test_flipped_bit_is_rejected(part: str) -> None:
    envelope = json.loads(encrypt_object(b"content", KEY, "a"))
    first = envelope[part][0]
    envelope[part] = ("B" if first == "A" else "A") + envelope[part][1:]
    with pytest.raises(PermanentError, match="a is damaged"):
        decrypt_object(json.dumps(envelope).encode(), KEY, "a")


@pytest.mark.parametrize("damaged", [b"", b"{}", b"[]", b"not json", b'{"version": 1, "keyId": "x"}'])
def test_invalid_envelope_is_rejected(damaged: bytes) -> None:
    with pytest.raises(PermanentError, match=r"^a .*not an encrypted"):
        decrypt_object(damaged, KEY, "a")


@pytest.mark.parametrize("part", ["dataKey", "content"])
def test_part_that_is_shorter_than_its_nonce_is_damaged(part: str) -> None:
    envelope = json.loads(encrypt_object(b"content", KEY, "a")) | {part: "AAAA"}
    with pytest.raises(PermanentError, match="a is damaged"):
        decrypt_object(json.dumps(envelope).encode(), KEY, "a")


def test_newer_format_is_rejected() -> None:
    envelope = {**json.loads(encrypt_object(b"x", KEY, "a")), "version": 2}
    with pytest.raises(PermanentError, match="newer version of wdrip"):
        decrypt_object(json.dumps(envelope).encode(), KEY, "a")


def test_key_file_is_generated_once_and_only_its_owner_can_read_it(tmp_path: Path) -> None:
    path = tmp_path / "folder" / "encryption.key"
    generate_key_file(path)
    first = read_keys(path)
    generate_key_file(path)
    assert read_keys(path) == first
    assert path.stat().st_mode & 0o777 == 0o600
    assert [item.name for item in path.parent.iterdir()] == ["encryption.key"]


def test_missing_key_is_not_generated_on_a_read(tmp_path: Path) -> None:
    path = tmp_path / "encryption.key"
    with pytest.raises(PermanentError, match=r"restore it.*kubeconfig"):
        read_keys(path)
    assert not path.exists()


@pytest.mark.parametrize(
    "sealed", ["wdrip/secrets/c1.sealed", "wdrip/backup/c1/20260101-0000/secrets.sealed"]
)
def test_key_is_generated_only_if_nothing_was_encrypted_before(tmp_path: Path, sealed: str) -> None:
    cloud = MemoryCloud(tmp_path)
    provider, bucket = cloud.provider(""), cloud.bucket("")
    path = provider.encryption_key_file
    path.unlink()
    bucket.put(sealed, b"sealed")
    with pytest.raises(PermanentError, match=f"is missing; .*{sealed}"):
        ensure_key(provider, bucket)
    assert not path.exists()
    bucket.delete(sealed)
    assert ensure_key(provider, bucket) == read_keys(path)


@pytest.mark.parametrize("text", ["", "c2hvcnQ=\n", "no base64 ü"])
def test_key_file_that_holds_no_key_is_rejected(tmp_path: Path, text: str) -> None:
    path = tmp_path / "encryption.key"
    path.write_text(text, encoding="utf-8")
    with pytest.raises(PermanentError, match="encryptionKeyFile"):
        read_keys(path)
