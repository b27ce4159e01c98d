"""What openssl encrypted on a master opens here."""

import subprocess
from contextlib import suppress
from pathlib import Path

import pytest

from wdrip.errors import PermanentError
from wdrip.security.snapshot_cipher import decrypt


@pytest.mark.parametrize("size", [1, 16, (1 << 20) + 5])
def test_openssl_ciphertext_is_decrypted_only_with_its_password(tmp_path: Path, size: int) -> None:
    plain, encrypted, opened = (tmp_path / name for name in ("plain", "encrypted", "opened"))
    plain.write_bytes(b"x" * size)
    (tmp_path / "key").write_text("secret\n")
    options = ["-e", "-aes-256-cbc", "-md", "sha256", "-pass", f"file:{tmp_path / 'key'}"]
    subprocess.run(["openssl", "enc", *options, "-in", plain, "-out", encrypted], check=True)
    decrypt(encrypted, opened, "secret")
    assert opened.read_bytes() == plain.read_bytes()
    with suppress(PermanentError):
        decrypt(encrypted, opened, "another password")
    assert opened.read_bytes() != plain.read_bytes()
    with pytest.raises(PermanentError, match="not an encrypted"):
        decrypt(plain, opened, "secret")
