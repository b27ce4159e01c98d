import struct
import subprocess
from pathlib import Path

import pytest

from wdrip.errors import PermanentError
from wdrip.package.elf import is_static, minimum_glibc, require_static


def test_newest_symbol_version_decides(tmp_path: Path) -> None:
    old, new, static = tmp_path / "old", tmp_path / "new", tmp_path / "static"
    old.write_bytes(b"\x7fELF\0GLIBC_2.9\0GLIBC_2.2.5\0")
    new.write_bytes(b"\x7fELF\0GLIBC_2.34\0GLIBC_2.4\0")
    static.write_bytes(b"\x7fELF\0GLIBC_TUNABLES\0")
    assert minimum_glibc([old, new, static]) == "2.34"
    assert minimum_glibc([old]) == "2.9"
    assert minimum_glibc([static]) is None


def elf(*kinds: int) -> bytes:
    """A 64-bit ELF file with program headers of these kinds (3: the dynamic loader's name)."""
    header = (
        b"\x7fELF\x02\x01"
        + bytes(26)
        + struct.pack("<Q", 64)
        + bytes(14)
        + struct.pack("<HH", 56, len(kinds))
    )
    return header.ljust(64, b"\0") + b"".join(struct.pack("<I", kind).ljust(56, b"\0") for kind in kinds)


def test_binary_is_static_when_it_names_no_dynamic_loader(tmp_path: Path) -> None:
    static, dynamic, script = tmp_path / "static", tmp_path / "dynamic", tmp_path / "script"
    static.write_bytes(elf(1, 2) + b"GLIBC_2.36\0")
    dynamic.write_bytes(elf(1, 3) + b"GLIBC_2.31\0")
    script.write_bytes(b"#!/bin/sh\n")
    assert [is_static(path) for path in (static, dynamic, script)] == [True, False, False]
    require_static(static)
    with pytest.raises(PermanentError, match="dynamic is dynamically linked"):
        require_static(dynamic)


def test_static_binary_needs_no_glibc(tmp_path: Path) -> None:
    static = tmp_path / "runc"
    static.write_bytes(elf(1) + b"GLIBC_2.36\0")
    assert minimum_glibc([static]) is None


def test_real_host_binaries_are_classified(tmp_path: Path) -> None:
    source = tmp_path / "main.c"
    source.write_text("int main(void) { return 0; }\n")
    for name, flag in (("static", "-static"), ("dynamic", "-no-pie")):
        subprocess.run(["gcc", flag, "-o", tmp_path / name, source], check=True)
    assert is_static(tmp_path / "static")
    assert not is_static(tmp_path / "dynamic")
