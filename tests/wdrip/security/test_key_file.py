"""Key files as they come back from editors, mail and password managers."""

import pytest

from wdrip.errors import InvalidInput
from wdrip.security.encryption import decrypt_object, encrypt_object
from wdrip.security.key_file import MasterKey, lock_key_file, parse_keys, read_keys, replace_file

FIRST, SECOND = MasterKey(bytes(range(32))), MasterKey(bytes(range(224, 256)))
BOTH = FIRST.with_key(SECOND)
TEXT = BOTH.text()


@pytest.mark.parametrize(
    "content",
    [
        TEXT.encode(),
        TEXT.replace("\n", "\r\n").encode(),
        TEXT.replace("\n", "\r").encode(),
        TEXT.encode("utf-8-sig"),
        TEXT.encode("utf-16"),
        TEXT.encode("utf-16-be"),
        TEXT.strip().encode(),
        TEXT.replace("\n", " ").encode(),
        ("\n \t" + TEXT.replace("\n", "\u00a0 \n\n")).encode(),
        f"{TEXT[:20]}\n{TEXT[20:]}".encode(),
        f'"{TEXT.strip()}"\n'.encode(),
        f"# Schlüssel a=b\n{TEXT}# saved\n".encode("cp1252"),
        (TEXT + TEXT).encode(),
    ],
)
def test_copy_is_read_however_it_was_saved(content):
    assert parse_keys(content, "copy") == BOTH


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le"])
def test_file_that_is_cut_inside_a_key_is_rejected_without_quoting_it(encoding):
    for length in (*range(1, 44), *range(61, 89)):
        with pytest.raises(InvalidInput, match="copy is truncated") as error:
            parse_keys(TEXT[:length].encode(encoding), "copy")
        assert TEXT[:8] not in str(error.value)


@pytest.mark.parametrize(
    ("content", "problem"),
    [
        (b" \r\n", "is empty"),
        (b"# a note\n", "has no key"),
        (TEXT[5:].encode(), "key 1 is not"),
        (bytes(10**5), "too large"),
    ],
    ids=["blank", "comment", "beginning lost", "large"],
)
def test_invalid_key_file_is_rejected(content, problem):
    with pytest.raises(InvalidInput, match=problem):
        parse_keys(content, "copy")


def test_folder_is_rejected(tmp_path):
    with pytest.raises(InvalidInput, match="cannot be read"):
        read_keys(tmp_path)


def test_every_key_of_a_file_decrypts_and_the_selected_one_encrypts():
    assert decrypt_object(encrypt_object(b"x", SECOND, "a"), BOTH, "a") == b"x"
    assert decrypt_object(encrypt_object(b"x", BOTH.select(SECOND.id), "a"), SECOND, "a") == b"x"


def test_rewritten_file_has_its_link_mode_and_comments(tmp_path):
    real, link = tmp_path / "real", tmp_path / "link"
    real.write_text(f"{FIRST.text()}# production\n", encoding="ascii")
    real.chmod(0o640)
    link.symlink_to(real)
    with lock_key_file(link):
        replace_file(link, BOTH)
    assert link.is_symlink()
    assert (real.read_text(encoding="ascii"), real.stat().st_mode & 0o777) == (f"{TEXT}# production\n", 0o640)


@pytest.mark.parametrize("note", ["=", "prod", "bucket=prod"])
def test_note_after_the_key_is_ignored_as_it_was_before(note):
    keys = MasterKey.generate()
    assert parse_keys(f"{keys.text()}{note}\n".encode(), "copy").ids == keys.ids
