"""The licences of a package's contents: their SPDX names and their texts."""

import hashlib
import json
import re
import shutil
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

from wdrip.models.package import PackagedLicence

LICENCES = "licences.json"
"""File in a directory of built binaries that lists their components and the paths of their licence texts."""

TEXTS = "licences"
"""Directory of the texts, in a package and beside `LICENCES`."""

_FILE = re.compile(r"(LICEN[CS]E|COPYING|COPYRIGHT|NOTICE|PATENTS)([-._].*)?(?<!\.go)", re.IGNORECASE)

# Searched in this order, ignoring differences in whitespace.
_KNOWN = (
    ("Apache-2.0", "Apache License Version 2.0"),
    ("Apache-2.0", "Licensed under the Apache License, Version 2.0"),
    ("MPL-2.0", "Mozilla Public License Version 2.0"),
    ("MPL-2.0", "Mozilla Public License, version 2.0"),
    ("LGPL-2.1", "GNU Lesser General Public License"),
    ("GPL-2.0", "GNU General Public License"),
    ("MIT", "Permission is hereby granted, free of charge, to any person"),
    ("ISC", "Permission to use, copy, modify, and/or distribute this software for any purpose"),
    ("ISC", "Permission to use, copy, modify, and distribute this software for any purpose"),
    ("BSD-3-Clause", "may be used to endorse or promote products derived from this software"),
    ("BSD-2-Clause", "Redistribution and use in source and binary forms"),
    ("CC0-1.0", "CC0 1.0 Universal"),
    ("Unlicense", "This is free and unencumbered software released into the public domain"),
)

UNNAMED = "see its text"

_DECLARED = re.compile(r"^License: *(\S+)", re.MULTILINE)
"""In the machine-readable copyright files of Debian, which start with `Format:`."""


@dataclass(frozen=True)
class Found:
    """A packaged component: its name, its version and its licence files."""

    what: str
    version: str
    files: tuple[Path, ...] = ()
    declared: str = ""
    """SPDX identifier, for a component without a licence file."""


def licence_name(text: str) -> str:
    """Return the SPDX identifiers of a licence text, or `UNNAMED` if it is not a common licence.

    Debian's copyright files declare their licences, with Debian's own short names.
    """
    if text.startswith("Format:") and (declared := _DECLARED.findall(text)):
        return " AND ".join(dict.fromkeys(declared))
    normalized = " ".join(text.split()).lower()
    return next((name for name, phrase in _KNOWN if phrase.lower() in normalized), UNNAMED)


def module_licences(modules: Iterable[Sequence[str]]) -> list[Found]:
    """Find the licences of Go modules, each given as (path, version, directory)."""
    return [Found(path, version, _licence_files(Path(directory))) for path, version, directory in modules]


def debian_licences(root: Path, versions: Iterable[tuple[str, str]]) -> list[Found]:
    """Find the licences of Debian packages unpacked below `root`, each given as (name, version)."""
    return [
        Found(f"debian:{name}", version, tuple(root.glob(f"usr/share/doc/{name}/copyright")))
        for name, version in versions
    ]


def describe(found: Sequence[Found]) -> tuple[list[PackagedLicence], dict[str, Path]]:
    """Return the manifest entries, and the licence files by path in the package, without duplicates."""
    entries = []
    texts: dict[str, Path] = {}
    for component in found:
        paths, names = [], [component.declared]
        for file in component.files:
            content = file.read_bytes()
            path = f"{TEXTS}/{hashlib.sha256(content).hexdigest()[:16]}.txt"
            paths.append(path)
            texts.setdefault(path, file)
            names.append(licence_name(content.decode(errors="replace")))
        known = dict.fromkeys(name for name in names if name not in {"", UNNAMED})
        licence = " AND ".join(known) or UNNAMED
        entries.append(
            PackagedLicence(what=component.what, version=component.version, licence=licence, texts=paths)
        )
    return entries, texts


def write_licences(target: Path, found: Sequence[Found]) -> None:
    """Write `LICENCES` and the texts into `target`."""
    entries, texts = describe(found)
    (target / TEXTS).mkdir(exist_ok=True)
    for path, source in texts.items():
        shutil.copyfile(source, target / path)
    (target / LICENCES).write_text(json.dumps([entry.model_dump() for entry in entries], indent=1))


def read_licences(directory: Path) -> tuple[list[PackagedLicence], dict[str, Path]]:
    """Read what `write_licences` wrote: the entries, and the licence files by path in the package."""
    entries = [
        PackagedLicence.model_validate(entry) for entry in json.loads((directory / LICENCES).read_text())
    ]
    return entries, {path: directory / path for entry in entries for path in entry.texts}


def _licence_files(directory: Path) -> tuple[Path, ...]:
    return tuple(
        sorted(path for path in directory.iterdir() if path.is_file() and _FILE.fullmatch(path.name))
    )
