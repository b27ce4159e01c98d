"""Finds mistakes in a script or a file's content. No message quotes the text."""

import re
from collections.abc import Callable
from contextlib import suppress
from itertools import product

import yaml

from wdrip.models.base.files.characters import OR_TAG, Cause, find_typing_error, hide_secret
from wdrip.models.base.files.shapes import FreeText
from wdrip.models.base.files.tree import Node

_QUOTE = "put the value in quotes, or below `|`"
_JOINED = "has lines that YAML joins into one"
_ANCHOR_AND_TAG = re.compile(r"\A(?:[&!]\S*\s+)+")
_ADJACENT_LINES = re.compile(r"\S[ \t]*+\n[ \t]*+\S")
_SHEBANG_ABOVE = re.compile(r"[:-]\s+#!.*\n\s*\Z")
_CONTINUATION = re.compile(r"(?<=[&|;]) *+\n|\n(?= *+[-&|;<>])")
"""A line break in a script that a space can replace: next to an operator, or before an option."""
_COMMENT = re.compile(r"[ \t]+#(?P<tight>[!-~])?")
_CLOUD_INIT_VARIABLE = re.compile(r"\{\{-? *(?:(?:ds|v1)[.\[]|(?:local_hostname|instance_id)\b)")
_SHELL_LITERAL = re.compile(
    r"""\\.|'[^']*+'|"(?:[^"\\]|\\.)*+"|(?<!\S)#[^\n]*"""
    r"""|(?<!<)<<-? *['"]?(\w+).*?(?:\n\t*\1\n|\Z)""",
    re.DOTALL,
)
"""The parts of a script that may have any character: escapes, quoted text, comments and here-documents."""


def is_written_by_program(source: str) -> bool:
    """True if the file is exactly what a YAML library writes, which wraps long values after 80 columns.

    A library would lay a user's file out differently, and would put its short joined lines into one.
    """
    text = source.replace("\r\n", "\n").strip()
    with suppress(yaml.YAMLError):
        events = list(yaml.parse(text + "\n", yaml.CSafeLoader))
        return any(
            yaml.emit(events, Dumper=dumper, indent=indent, allow_unicode=unicode).strip() == text
            for dumper, indent, unicode in product((yaml.CSafeDumper, yaml.SafeDumper), (2, 4), (True, False))
        )
    return False


def find_free_text_mistake(
    node: Node, source: str, kind: FreeText, is_generated: Callable[[], bool]
) -> Cause | None:
    """Return the most likely mistake in a scalar.

    source: the text of the whole YAML file.
    is_generated: returns `is_written_by_program` of that text, which is slow.
    """
    written, is_script = _ANCHOR_AND_TAG.sub("", source[node.start : node.end]), kind.is_script
    if written.startswith(">") and _is_folded_by_mistake(node, written, is_script=is_script):
        return _JOINED, "write `|` in place of `>`, or `!!str >` if this is intended"
    joined = _find_joined_lines(written, is_script=is_script)
    if joined and not is_generated():
        return joined
    if cause := _find_lost_text(node, source, kind):
        return cause
    if _CLOUD_INIT_VARIABLE.search(node.text):
        problem = "has a cloud-init template variable (`{{ … }}`), which wdrip does not expand"
        return problem, f"let a command look it up, as in `$(hostname)`{OR_TAG}"
    parts = [node.text] if node.plain else []
    if is_script and (node.plain or written.startswith(("|", ">"))):
        # Check each word by itself, so that a Chinese argument does not excuse a full-width `|`.
        parts = re.split("[ \t\n]", _SHELL_LITERAL.sub(" ", node.text))
    return next((hide_secret(typo) for part in parts if (typo := find_typing_error(part))), None)


def _is_folded_by_mistake(node: Node, written: str, *, is_script: bool) -> bool:
    """True if a block below `>` loses line breaks that it needs. `>-` says that joining is intended."""
    header, _, body = written.partition("\n")
    lines = _count_lines(node.text)
    if _count_lines(body) <= lines:
        return False
    if node.text.startswith(("#", "-----BEGIN")):
        return True
    if is_script:
        # A final backslash or a comment needs its line break, except in the last line.
        literals = (found[0] for found in _SHELL_LITERAL.finditer(body, 0, body.rstrip().rfind("\n") + 1))
        if any(literal.startswith(("\\\n", "#")) for literal in literals):
            return True
        body = _CONTINUATION.sub(" ", body)
    return "-" not in header[:3] and _count_lines(body) > lines


def _count_lines(text: str) -> int:
    return sum(bool(line.strip()) for line in text.split("\n"))


def _find_joined_lines(written: str, *, is_script: bool) -> Cause | None:
    """Find line breaks that YAML replaces with spaces, unless the way they are written asks for that."""
    has_escaped_breaks = written.startswith('"') and re.search(r"\\[n\n]", written)
    if written.startswith(("|", ">")) or has_escaped_breaks:
        return None
    if is_script and not re.search(r"\\\n|#", written):
        # After a backslash or a comment, the shell needs the line break even next to an operator.
        written = _CONTINUATION.sub(" ", written)
    if not _ADJACENT_LINES.search(written):
        return None
    return _JOINED, "put them below `|`, or below `>-` if this is intended"


def _find_lost_text(node: Node, source: str, kind: FreeText) -> Cause | None:
    """Find a part of the value that YAML reads as a tag or a comment."""
    if node.tag == "!":
        return "begins with `!`, which YAML removes", _QUOTE
    if not node.plain:
        return None
    if _SHEBANG_ABOVE.search(source, max(node.start - 200, 0), node.start):
        return "loses its `#!` line, which YAML reads as a comment", "put all lines below `|`"
    if comment := _COMMENT.match(source, node.end):
        # An apostrophe inside a word of a file, as in `don't`, opens no quotes.
        quote = "['\"]" if kind.is_script else r"\"|(?<!\w)'"
        is_inside_quotes = re.search(quote, _SHELL_LITERAL.sub("", node.text))
        # Outside quotes, the shell would read it as a comment too.
        if is_inside_quotes or (comment["tight"] and not kind.is_script and not kind.is_one_word):
            remedy = _QUOTE if is_inside_quotes else f"{_QUOTE}; to begin a comment, put a space after `#`"
            return "is cut off at ` #`, where YAML begins a comment", remedy
    return None
