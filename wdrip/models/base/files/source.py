"""The text of a user's file, in whichever encoding an editor saved it."""

import re
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, Self

from charset_normalizer import CharsetMatch, from_bytes

from wdrip.errors import InvalidInput

_ENCODINGS = ["utf_8", "utf_16", "utf_32", "gb18030"]
"""GB18030 includes GBK, which Chinese Windows calls ANSI."""

_NOT_PRINTABLE = re.compile("[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x84\x86-\x9f\ud800-\udfff\ufffe\uffff]")
"""The characters that YAML allows only as escapes."""

_JSON_TOKEN = re.compile(r'"(?:[^"\\]++|\\.)*+"?|[{}]')
_JSON_ESCAPE = re.compile(r"\\u(d[89ab]\w\w)\\u(d[c-f]\w\w)|\\.", re.IGNORECASE | re.ASCII)
_NEXT_OBJECT = re.compile(r"\s*(?=\{)")


@dataclass(frozen=True)
class Limits:
    """The limits of a file. `size` and `values` also apply after its aliases are expanded."""

    size: int
    """In bytes."""
    depth: int
    """Levels of mappings and lists."""
    values: int
    """Keys, scalars, mappings and lists."""


SETTINGS = Limits(size=1_000_000, depth=50, values=100_000)
"""For wdrip's own files and audit policies."""

MANIFESTS = Limits(size=50_000_000, depth=200, values=2_000_000)
"""For manifests and kubeconfigs. The schema of a CRD takes two levels for each level of its fields."""


def limit_error(name: str, problem: str, remedy: str) -> InvalidInput:
    return InvalidInput(name, problem, f"{remedy}, see the limits in docs/reference/files.md")


def size_error(name: str, limits: Limits) -> InvalidInput:
    problem = f"is larger than the limit of {limits.size // 1_000_000} MB"
    return limit_error(name, problem, "check that it is the right file")


@dataclass(frozen=True)
class Source:
    """A file's text, and how to write it back in the same form."""

    name: str
    """Names the file in messages."""
    text: str
    """With `\\n` for every line end, and without byte order marks."""
    limits: Limits = SETTINGS
    encoding: str = "utf_8"
    newline: str = "\n"

    @classmethod
    def read(cls, path: Path, limits: Limits = SETTINGS) -> Self:
        """Read and decode a file. Raises OSError, or InvalidInput if it is too large or is not text."""
        with path.open("rb") as stream:
            return cls.read_stream(stream, str(path), limits)

    @classmethod
    def read_stream(cls, stream: BinaryIO, name: str, limits: Limits = SETTINGS) -> Self:
        found = detect_text(_read_within_limit(stream, name, limits), _ENCODINGS)
        if found is None:
            raise InvalidInput(name, "is not text in UTF-8, UTF-16 or GBK", "save the whole file as UTF-8")
        text = str(found)
        encoding = "utf_8_sig" if found.bom and found.encoding == "utf_8" else found.encoding
        # With mixed line ends, the majority decides.
        newline = "\r\n" if 2 * text.count("\r\n") > text.count("\n") else "\n"
        return cls(name, _normalize(text, name), limits, encoding, newline)

    @classmethod
    def of_text(cls, text: str, name: str, limits: Limits = SETTINGS) -> Self:
        if len(text) > limits.size:
            raise size_error(name, limits)
        return cls(name, _normalize(text, name), limits)

    def encode(self, text: str) -> bytes:
        return text.replace("\n", self.newline).encode(self.encoding)


def detect_text(content: bytes, encodings: list[str]) -> CharsetMatch | None:
    """Decode the content with one of these encodings; None if none fits."""
    # These options turn the statistics off, which take some valid UTF-8 files for GB18030.
    return from_bytes(
        content, cp_isolation=encodings, steps=1, chunk_size=1, threshold=100, preemptive_behaviour=False
    ).best()


def _read_within_limit(stream: BinaryIO, name: str, limits: Limits) -> bytes:
    pieces, size = [], 0
    # Read in chunks, because `read(n)` allocates n bytes even for a small file.
    while size <= limits.size and (piece := stream.read(2**16)):
        pieces.append(piece)
        size += len(piece)
    if size > limits.size:
        raise size_error(name, limits)
    return b"".join(pieces)


def _normalize(text: str, name: str) -> str:
    """Prepare text for the YAML parser: unify line ends, and reject control characters."""
    # Concatenated files have a byte order mark at the start of each. DOS tools end a file with Ctrl-Z.
    text = text.replace("\r\n", "\n").replace("\r", "\n").lstrip("\ufeff").replace("\n\ufeff", "\n")
    text = text.removesuffix("\x1a")
    if match := _NOT_PRINTABLE.search(text):
        line = text.count("\n", 0, match.start()) + 1
        problem = f"line {line} has the control character U+{ord(match[0]):04X}"
        raise InvalidInput(name, problem, "remove it, or save the file as UTF-8")
    return _json_as_yaml(text) if _NEXT_OBJECT.match(text) else text


def _json_as_yaml(text: str) -> str:
    """Rewrite the two JSON features that YAML lacks: surrogate pairs, and concatenated objects."""
    if not re.search(r"\\u[dD][89abAB]|\}\s*\{", text):
        return text
    depth = 0

    def rewrite(token: re.Match[str]) -> str:
        """Rewrite a JSON string or a brace. `depth` counts the open braces."""
        nonlocal depth
        if token[0] not in "{}":
            return _JSON_ESCAPE.sub(_join_surrogates, token[0])
        depth += 1 if token[0] == "{" else -1
        # Mark the boundary between two objects with a NUL, which cannot occur in the text.
        return "}\0" if depth == 0 and _NEXT_OBJECT.match(text, token.end()) else token[0]

    marked = _JSON_TOKEN.sub(rewrite, text)
    # Begin a YAML document at each boundary. Keep its line ends, so that errors have the right line.
    return re.sub(r"\x00\s*", lambda gap: "\n" * max(gap[0].count("\n"), 1) + "--- ", marked)


def _join_surrogates(escape: re.Match[str]) -> str:
    """Return the character of an escaped surrogate pair, and any other JSON escape unchanged."""
    try:
        return bytes.fromhex(escape[1] + escape[2]).decode("utf-16-be") if escape[1] else escape[0]
    except ValueError:
        return escape[0]
