"""Quotes a line of a user's file in an error, without the secrets in it.

A broken file has no structure to rely on, and a secret's key may be misspelled. So a value is shown only if
its key is known to have no secret.
"""

import re
from collections.abc import Callable
from dataclasses import dataclass

from wdrip.models.base.files.source import Source

ITEM = "-"
"""Stands for the key of a list's item."""

_HIDDEN = "***"
_MAX_LENGTH = 120
_SECRET_SECTION = re.compile(r"node_?setup", re.I)
"""Its files and commands are free text, so any of its lines may look like a public key with its value."""
_SECRET_WORD = re.compile(r"secret|token|passw|credential|authorization|api-?key|private|key-?data", re.I)
_KEY = re.compile(r"""(?:^|(?<=[\s{\[,，]))["'“]?([\w.-]{1,64})["'”]?\s?([:：=])(?!//)""")
_ITEM = re.compile(r"\s*(?:[-－–]\s*)*")
_COMMENT = re.compile(r"(?:^|\s)[#＃].*")
_URL_SECRET = re.compile(r"(?<=://)\S*(?=@)|(?<=\w:)[^/\s]\S*(?=@)|(?<=\w[?？])\S+")
_URL_PATH = re.compile(r"([:：]//[^/\s]*/)\S+")
"""A webhook's path is its secret, under whichever key it was written."""
_LIST_OR_KEYLESS = re.compile(
    r"""\[[^\[\]{}]*\]|(?P<comma>[,，] *+)(?![{}\]]|$|["']?[\w.-]+["']? ?[:：](?!//))"""
)
_LINE_END = re.compile("[\n\x85\u2028\u2029]")
"""The characters that the YAML parser counts as line ends."""

IsPublic = Callable[[str, str], bool]
"""Takes a key and its parent's key, and returns True if the value is certainly not a secret."""


def nothing_is_public(key: str, parent: str) -> bool:
    """Treat every value as a possible secret. This is an `IsPublic` callback."""
    del key, parent
    return False


@dataclass(frozen=True)
class Lines:
    """The lines of a file, counted from 0."""

    name: str
    lines: list[str]
    is_public: IsPublic

    @classmethod
    def of(cls, source: Source, is_public: IsPublic) -> "Lines":
        return cls(source.name, _LINE_END.split(source.text), is_public)

    def content(self, number: int) -> str:
        """Return the start of a line, without its comment."""
        line = self.lines[number] if 0 <= number < len(self.lines) else ""
        return _COMMENT.sub("", line[: 4 * _MAX_LENGTH]).rstrip(" \t")

    def locate(self, number: int) -> str:
        """Return the file name, the line number and the line itself, with secrets hidden."""
        text = "" if self._is_in_secret_section(number) else self._mask(number).strip(" ")
        text = text if len(text) <= _MAX_LENGTH else f"{text[:_MAX_LENGTH]}…"
        shown = "".join(char if char.isprintable() else ascii(char)[1:-1] for char in text)
        return f"{self.name}, line {number + 1}" + (f": `{shown}`" if shown else "")

    def _is_in_secret_section(self, number: int) -> bool:
        """True if the line may belong to `nodeSetup`: it is below that key, with no top-level key between."""
        for line in reversed(self.lines[: number + 1]):
            if _SECRET_SECTION.search(line) and not line.lstrip().startswith("#"):
                return True
            if (key := _KEY.match(line)) and key[2] == ":" and self.is_public(key[1], ""):
                return False
        return False

    def _mask(self, number: int) -> str:
        """Return the line with this number, and hide whatever in it may be a secret."""
        line = self.content(number)
        parent, grandparent = self._find_parents(number)
        start = _match_end(_ITEM, line)  # After the indentation and any dashes of a list item.
        all_hidden = line[:start] + _HIDDEN
        if _SECRET_WORD.search(parent) and not self.is_public(parent, grandparent):
            return all_hidden if line else ""
        leading_key = _match_leading_key(line, start)
        if leading_key:
            name, separator = leading_key.groups()
            # Text before `=` may be a base64 secret instead of a key.
            if separator == "=" and not self.is_public(name, parent):
                return all_hidden
        else:
            # A value without a key is shown only as an item (`- value`) of a list that has no secrets.
            has_value = bool(line[start:].strip("{}[], "))
            is_list_item = bool(line[:start].strip())
            if has_value and not (is_list_item and self.is_public(ITEM, parent)):
                return all_hidden
        line = self._hide_from_first_secret(line, parent, begins_with_key=leading_key is not None)
        line = _URL_SECRET.sub(_HIDDEN, _hide_keyless_entry(line))
        return _URL_PATH.sub(rf"\1{_HIDDEN}", line)

    def _hide_from_first_secret(self, line: str, parent: str, *, begins_with_key: bool) -> str:
        """Hide everything after the line's first key whose value may be a secret."""
        for index, key in enumerate(_KEY.finditer(line)):
            # In `a=b`, `08:00` and `system:masters`, what looks like a key is part of a value.
            begins_line = index == 0 and begins_with_key
            is_in_braces = "{" in line[: key.start()]
            has_yaml_colon = line[key.end() - 1 :].startswith((": ", "："))
            is_key = begins_line or is_in_braces or has_yaml_colon
            if _SECRET_WORD.search(key[1]) or (is_key and not self.is_public(key[1], parent)):
                rest = line[key.end() :]
                space = " " if rest.startswith(" ") else ""
                return line[: key.end()] + (space + _HIDDEN if rest else "")
        return line

    def _find_parents(self, number: int) -> tuple[str, str]:
        """Return the keys of a line's parent and grandparent, judging by indentation."""
        parents: list[str] = []
        indent = _match_end(_ITEM, self.content(number))
        for above in range(number - 1, max(number - 1000, -1), -1):
            line = self.content(above)
            if line.strip() and (line_indent := _match_end(_ITEM, line)) < indent:
                key = _KEY.search(line)
                parents.append(key[1] if key else "")
                indent = line_indent
        parents += ["", ""]
        return parents[0], parents[1]


def _match_leading_key(line: str, start: int) -> re.Match[str] | None:
    """Match the line's first key, if only spaces and opening brackets lie between `start` and that key."""
    key = _KEY.search(line)
    return key if key and not line[start : key.start()].strip("{[ ") else None


def _hide_keyless_entry(line: str) -> str:
    """Hide the rest of a `{…}` line from the first entry without a key, which may be part of a secret."""
    # A match is the comma before a keyless entry, or a whole `[…]` list, whose commas are thus skipped.
    entries = _LIST_OR_KEYLESS.finditer(line, line.index("{")) if "{" in line else ()
    return next((line[: match.end()] + _HIDDEN for match in entries if match["comma"]), line)


def format_key(written: str) -> str:
    """Format a key for a message. Hide what follows a separator: YAML reads `token:abc` as one key."""
    key = re.sub(r"(?s)(?<=[:：= ]).+", _HIDDEN, written.lstrip(" "), count=1)[:_MAX_LENGTH]
    return key if key.isprintable() else repr(key)


def _match_end(pattern: re.Pattern[str], line: str) -> int:
    match = pattern.match(line)
    return match.end() if match else 0
