from pathlib import Path

import pytest

from wdrip.package.licences import (
    UNNAMED,
    Found,
    debian_licences,
    describe,
    licence_name,
    module_licences,
    read_licences,
    write_licences,
)

MIT = "MIT License\n\nPermission is hereby granted, free of charge, to any\nperson obtaining a copy"
APACHE = "\n          Apache License\n          Version 2.0, January 2004\n"


@pytest.mark.parametrize(
    ("text", "name"),
    [
        (APACHE, "Apache-2.0"),
        (MIT, "MIT"),
        ("Mozilla Public License Version 2.0", "MPL-2.0"),
        ("Redistribution and use in source and binary forms, with or without", "BSD-2-Clause"),
        (
            "Redistribution and use in source and binary forms … may be used to endorse or promote products\n"
            "derived from this software",
            "BSD-3-Clause",
        ),
        (
            "Format: https://x.test\nLicense: GPL-2+\n\nFiles: y\nLicense: MIT\nLicense: GPL-2+",
            "GPL-2+ AND MIT",
        ),
        ("All rights reserved", UNNAMED),
    ],
)
def test_licence_is_known_by_its_text(text: str, name: str) -> None:
    assert licence_name(text) == name


def test_modules_licence_files_are_found_and_nothing_else(tmp_path: Path) -> None:
    for name, text in {"LICENSE": MIT, "NOTICE.md": "by us", "license_test.go": "x", "main.go": "x"}.items():
        (tmp_path / name).write_text(text)
    (found,) = module_licences([("example.test/m", "v1.2.3", str(tmp_path))])
    assert [path.name for path in found.files] == ["LICENSE", "NOTICE.md"]
    (entry,), texts = describe([found])
    assert (entry.what, entry.version, entry.licence) == ("example.test/m", "v1.2.3", "MIT")
    assert sorted(entry.texts) == sorted(texts)


def test_equal_texts_are_packed_once_and_come_back_as_written(tmp_path: Path) -> None:
    first, second = tmp_path / "1", tmp_path / "2"
    for path in (first, second):
        path.write_text(APACHE)
    target = tmp_path / "target"
    target.mkdir()
    found = [Found("a", "1", (first,)), Found("b", "2", (second,)), Found("c", "3", declared="BSD-3-Clause")]
    write_licences(target, found)
    entries, texts = read_licences(target)
    assert [(entry.what, entry.version, entry.licence) for entry in entries] == [
        ("a", "1", "Apache-2.0"),
        ("b", "2", "Apache-2.0"),
        ("c", "3", "BSD-3-Clause"),
    ]
    assert [path.read_text() for path in texts.values()] == [APACHE]


def test_debian_package_is_described_by_its_copyright_file(tmp_path: Path) -> None:
    copyright_file = tmp_path / "usr/share/doc/ipset/copyright"
    copyright_file.parent.mkdir(parents=True)
    copyright_file.write_text("Format: x\nLicense: GPL-2\n")
    entries, texts = describe(debian_licences(tmp_path, [("ipset", "7.17")]))
    assert [(entry.what, entry.licence) for entry in entries] == [("debian:ipset", "GPL-2")]
    assert list(texts.values()) == [copyright_file]
