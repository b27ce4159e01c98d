"""Writes YAML and JSON, and edits a user's file while preserving its comments, order, quotes and encoding."""

import json
import os
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from textwrap import indent
from typing import Any

import yaml

from wdrip.errors import InvalidInput
from wdrip.models.base.escaping import escape_controls, escape_json_controls
from wdrip.models.base.files.characters import find_shell_variable, find_variable
from wdrip.models.base.files.source import Source
from wdrip.models.base.files.tree import LIST, MAPPING, SCALAR, Node, NodeError, parse_document

_DASH = re.compile(r"(?m)^ *-(?=\s)")
_COMMENT_LINE = re.compile(r"(?m)^[ \t]*#.*\n")
_COMMA = re.compile(r"(?:\s|#.*)*+,")

_NEEDS_QUOTES = re.compile(r"[yYnN]|[-+.0-9][-+.0-9_eE]*|[-+]?0[xXoObB].*")
"""Strings that other YAML parsers may read as a boolean or a number, although PyYAML does not."""
_ADDRESS_OR_VERSION = re.compile(r"[0-9]+(\.[0-9]+){2,}")
_LINES = re.compile(r"([!-~][ -~]*\n)+")


class _Dumper(yaml.SafeDumper):
    def ignore_aliases(self, data: Any) -> bool:
        """Write a repeated value in full, instead of as an anchor and an alias."""
        del data
        return True


def _represent_text(dumper: yaml.SafeDumper, text: str) -> yaml.ScalarNode:
    """Represent a string in YAML: as a `|` block if it has several lines, in quotes if it is ambiguous."""
    is_ambiguous = _NEEDS_QUOTES.fullmatch(text) and not _ADDRESS_OR_VERSION.fullmatch(text)
    # Without quotes, wdrip would reject the text as a variable that was not expanded.
    has_variable = find_variable(text) or find_shell_variable(text)
    style = None
    if _LINES.fullmatch(text):
        style = "|"
    elif is_ambiguous or has_variable or not text.isascii() or not text.isprintable():
        style = '"'
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, style)


_Dumper.add_representer(str, _represent_text)


def to_yaml(data: Any) -> str:
    """Return a mapping or a list in block style, with a newline at the end."""
    text = yaml.dump(data, Dumper=_Dumper, sort_keys=False, allow_unicode=True, width=2**30)
    # Control characters occur only inside double quotes, where an escape has the same meaning.
    return escape_controls(text)


def to_json(data: Any, indent: int | None = None) -> str:
    return escape_json_controls(json.dumps(data, indent=indent, ensure_ascii=False))


class NotEditableError(InvalidInput):
    """The change would also change other values of the file."""


def rewrite(source: Source, wanted: Mapping[str, Any], read: Callable[[Node], Any]) -> bytes:
    """Edit the file's content so that `read` returns `wanted`. List items are matched by their `name`.

    Raises InvalidInput if the file is not YAML, and NotEditableError if the edit would change other values.
    """
    source = replace(source, text=source.text.removesuffix("\n") + "\n" if source.text else "")
    root = parse_document(source)
    editor = _Editor(source.text)
    try:
        if root is None:
            text = "".join(_COMMENT_LINE.findall(source.text)) + to_yaml(wanted)
        else:
            editor.update(root, read(root), dict(wanted))
            text = editor.result()
        # Read the result back: an edit of an anchored value also changes its aliases.
        result = parse_document(replace(source, text=text))
        if result is not None and read(result) == wanted:
            return source.encode(text)
    except (InvalidInput, NodeError):
        pass
    problem = "cannot be changed without changing its other values"
    raise NotEditableError(source.name, problem, "replace its anchors, aliases and `<<` with their values")


def replace_private_file(path: Path, content: bytes) -> None:
    """Replace a file atomically with mode 0600, following a symbolic link. Raises OSError."""
    path = path.resolve()
    temporary = path.with_name(f".{path.name}.{os.getpid()}")
    try:
        with os.fdopen(os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as stream:
            stream.write(content)
            stream.flush()
            os.fsync(stream.fileno())
        temporary.replace(path)
    finally:
        temporary.unlink(missing_ok=True)


@dataclass
class _Editor:
    """Collects edits, each a start and an end in the original text and a replacement."""

    text: str
    edits: list[tuple[int, int, str]] = field(default_factory=list)

    def result(self) -> str:
        """Return the text with all edits applied. They may overlap."""
        pieces, position = [], 0
        for start, end, new in sorted(self.edits, key=lambda edit: edit[:2]):
            pieces += [self.text[position:start], new]
            position = max(position, end)
        return "".join(pieces) + self.text[position:]

    def update(self, node: Node, current: Any, wanted: Any) -> bool:
        """Change the entries of a list or mapping; False if it must be replaced as a whole."""
        if node.is_alias or not node.children or not wanted:
            return False
        if node.kind is MAPPING and isinstance(wanted, dict):
            self._update_mapping(node, current, wanted)
        elif node.kind is LIST and isinstance(wanted, list):
            self._update_list(node, current, wanted)
        else:
            return False
        return True

    def _update_mapping(self, node: Node, current: dict[str, Any], wanted: dict[str, Any]) -> None:
        """Edit a mapping from `current` to `wanted`. Both include the keys that `<<` merges in."""
        pairs = list(node.pairs())
        written = {key.text for key, _ in pairs}
        # A written key that is not in `current` is `<<`, which must stay.
        kept = [key.text in wanted or key.text not in current for key, _ in pairs]
        for key, value in pairs:
            differs = key.text in wanted and wanted[key.text] != current.get(key.text)
            if differs and not self.update(value, current.get(key.text), wanted[key.text]):
                self._replace_value(node, key, value, wanted[key.text])
        # A merged key is written out only to override its value.
        added = {
            key: value
            for key, value in wanted.items()
            if key not in written and (key not in current or current[key] != value)
        }
        self._change_entries(node, [(key.start, value.end) for key, value in pairs], kept, added)

    def _update_list(self, node: Node, items: list[Any], wanted: list[Any]) -> None:
        """Edit a list from `items` to `wanted`.

        An item stays if it equals the next wanted item, or has its name and can be edited to equal it. All
        other items are removed, and the wanted items that remain are appended.
        """
        unmatched, kept = list(wanted), []
        for item, current in zip(node.children, items, strict=True):
            keep = bool(unmatched) and current == unmatched[0]
            if unmatched and not keep and _same_name(current, unmatched[0]):
                keep = self.update(item, current, unmatched[0])
            kept.append(keep)
            if keep:
                del unmatched[0]
        self._change_entries(node, self._item_spans(node), kept, unmatched)

    def _item_spans(self, node: Node) -> list[tuple[int, int]]:
        """Return the start and end offset of each item of a list, including its dash in block style."""
        spans = []
        previous_end = self._line_start(node.start)
        for item in node.children:
            dash = _DASH.search(self.text, previous_end, item.start + 1) if node.plain else None
            spans.append((dash.end() - 1 if dash else item.start, item.end))
            previous_end = item.end
        return spans

    def _change_entries(self, node: Node, spans: list[tuple[int, int]], kept: list[bool], added: Any) -> None:
        """Remove the entries that `kept` marks false, and append `added`."""
        if not node.plain:  # Flow style: `[…]` or `{…}`.
            self._change_flow_entries(spans, kept, added)
            return
        for span, keep in zip(spans, kept, strict=True):
            if not keep:
                self._remove_lines(*span)
        if added:
            self._insert_lines(node.end, added, self._column(spans[0][0]))

    def _change_flow_entries(self, spans: list[tuple[int, int]], kept: list[bool], added: Any) -> None:
        """In `[…]` or `{…}`, remove the entries that `kept` marks false, and append those of `added`."""
        last_kept = max((index for index, keep in enumerate(kept) if keep), default=-1)
        for index, (start, end) in enumerate(spans):
            if not kept[index]:
                self._replace_span(start, end, "")
            # Remove the comma after a removed entry, and after the last one: JSON allows none there.
            if (not kept[index] or index == last_kept) and (comma := _COMMA.match(self.text, end)):
                self.edits.append((comma.end() - 1, comma.end(), ""))
        if added:
            position = spans[last_kept][1]
            separator = ", " if last_kept >= 0 else ""
            without_brackets = to_json(added)[1:-1]
            self.edits.append((position, position, separator + without_brackets))

    def _replace_value(self, parent: Node, key: Node, value: Node, wanted: Any) -> None:
        """Replace the value of `key` with `wanted`, in the style (block or flow) of its parent mapping."""
        if not _is_block(parent):
            self._replace_with_inline(key, value, to_json(wanted))
        elif wanted and isinstance(wanted, dict | list):
            self._replace_with_block(key, value, wanted)
        else:
            self._replace_with_inline(key, value, _format_inline(wanted))

    def _replace_with_inline(self, key: Node, value: Node, new_text: str) -> None:
        """Replace the value of `key` with a text of one line."""
        after_colon = self.text.find(":", key.end) + 1
        if _is_block(value):
            self._remove_lines(value.start, value.end)
            self.edits.append((after_colon, after_colon, f" {new_text}"))
            return
        space = " " if value.start == after_colon else ""
        # The span of a `|` scalar includes its last line end, which must stay.
        newline = "\n" if self.text.endswith("\n", 0, value.end) else ""
        self._replace_span(value.start, value.end, space + new_text + newline)

    def _replace_with_block(self, key: Node, value: Node, wanted: Any) -> None:
        """Remove the value of `key`, and write the list or mapping `wanted` on the lines below the key."""
        if _is_block(value):
            self._remove_lines(value.start, value.end)
        else:
            before_spaces = len(self.text[: value.start].rstrip(" "))
            self._replace_span(before_spaces, value.end, "")
        nesting = 2 if isinstance(wanted, dict) else 0  # A list's dashes line up with its key.
        self._insert_lines(value.end, wanted, self._column(key.start) + nesting)

    def _replace_span(self, start: int, end: int, new: str) -> None:
        """Replace a part of the text, but keep the comment lines in it."""
        comments = "".join(_COMMENT_LINE.findall(self.text, start, end))
        self.edits.append((start, end, f"{new}\n{comments}" if comments else new))

    def _remove_lines(self, start: int, end: int) -> None:
        """Remove an entry in block style, except for its lines that are only a comment."""
        first, last = self._line_start(start), self._next_line(end)
        comments = "".join(_COMMENT_LINE.findall(self.text, first, last))
        # The first key of a list's item shares its line with the dash.
        prefix = self.text[first:start].rstrip()
        self.edits.append((first, last, f"{prefix}\n{comments}" if prefix else comments))

    def _insert_lines(self, after: int, data: Any, column: int) -> None:
        """Insert `data` as YAML, indented to `column`, below the line in which the offset `after` lies."""
        position = self._next_line(after)
        self.edits.append((position, position, indent(to_yaml(data), " " * column)))

    def _line_start(self, position: int) -> int:
        return self.text.rfind("\n", 0, position) + 1

    def _column(self, position: int) -> int:
        return position - self._line_start(position)

    def _next_line(self, end: int) -> int:
        """Return the offset of the first line that starts at or after the offset `end`."""
        return self.text.index("\n", end - 1) + 1


def _is_block(node: Node) -> bool:
    """True if the node is a list or mapping that is written out in block style, without brackets."""
    return node.kind is not SCALAR and node.plain and not node.is_alias


def _same_name(one: Any, other: Any) -> bool:
    return (
        isinstance(one, dict)
        and isinstance(other, dict)
        and "name" in one
        and one["name"] == other.get("name")
    )


def _format_inline(value: Any) -> str:
    """Format a value on one line: as YAML if that takes one line, and otherwise as JSON."""
    # Dump it as a list item, because PyYAML ends a lone scalar with a line `...`.
    item = to_yaml([value]).removeprefix("- ").removesuffix("\n")
    return to_json(value) if "\n" in item else item
