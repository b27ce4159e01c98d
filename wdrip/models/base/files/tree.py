"""Parses YAML into nodes that keep the text as typed and its position, within the limits.

It uses only the parser's events. PyYAML's own composer recurses without a limit, and its constructor guesses
a type from how a value looks.
"""

import re
from bisect import bisect_right
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any

import yaml

from wdrip.errors import InvalidInput
from wdrip.models.base.files.excerpts import IsPublic, Lines, nothing_is_public
from wdrip.models.base.files.source import SETTINGS, Source, limit_error
from wdrip.models.base.files.syntax_errors import syntax_error

SCALAR, LIST, MAPPING = "scalar", "list", "mapping"
NULLS = frozenset(("", "~", "null", "Null", "NULL"))
TAG_PREFIX = "tag:yaml.org,2002:"

_TABS_BEFORE_NOTHING = re.compile(r"(?m)^[ \t]++(?=#|$)")
_NEXT_DOCUMENT = re.compile(r"\n---(?=\s)")
_SIGNS_OF_EXCESS = (
    re.compile(r"\*(?<=[\s\[{,]\*)[\w-]++(?=[ ]*+[\n,\]}#]|$)"),
    re.compile(r"\[(?:[^\[\]{}]{0,40}+[\[{]){8}"),
    re.compile(r"\{(?:[^\[\]{}]{0,40}+[\[{]){8}"),
    re.compile(r"\n[ ?-]{100}"),
)
"""Patterns for aliases and deep nesting. Each begins with a fixed character, which makes the search fast."""


@dataclass(slots=True)
class Node:
    """A scalar, list or mapping."""

    kind: str
    text: str
    children: Any
    """The items of a list; the keys and values of a mapping, alternating; `()` for a scalar."""
    plain: bool
    """A scalar without quotes or tag; a list or mapping without brackets."""
    tag: str | None
    line: int
    """Counted from 0."""
    start: int
    end: int
    is_alias: bool = False
    """For an alias, the position is the alias's own, and the content is that of its anchor."""

    @property
    def is_null(self) -> bool:
        return self.kind is SCALAR and (
            (self.plain and self.text in NULLS) or self.tag == f"{TAG_PREFIX}null"
        )

    @property
    def is_merge_key(self) -> bool:
        return self.text == "<<" and (self.plain or self.tag == f"{TAG_PREFIX}merge")

    def pairs(self) -> Iterator[tuple["Node", "Node"]]:
        """Yield the keys and values of a mapping as they are written."""
        children = iter(self.children)
        return zip(children, children, strict=True)

    def merged(self) -> list["Node"]:
        """Return the mappings that the value of a `<<` key names, the one with the lowest priority first."""
        mappings = self.children[::-1] if self.kind is LIST else [self]
        if any(mapping.kind is not MAPPING for mapping in mappings):
            raise NodeError(
                self.line, "has a `<<` whose value is not a mapping", "write e.g. `<<: *defaults`"
            )
        return list(mappings)


class NodeError(Exception):
    """A problem in one line of a file that is syntactically valid YAML."""

    def __init__(self, line: int, problem: str, remedy: str) -> None:
        super().__init__(problem)
        self.line, self.problem, self.remedy = line, problem, remedy

    def in_file(self, lines: Lines) -> InvalidInput:
        return InvalidInput(lines.name, self.problem, f"{self.remedy} ({lines.locate(self.line)})")


def parse_documents(source: Source) -> Iterator[Node]:
    """Yield each YAML document, even if empty. Raises MarkedYAMLError, NodeError or InvalidInput (limit)."""
    # Parsing up to the limit takes seconds, so estimate first. A colon counts twice: a key and a value.
    if sum(map(source.text.count, (":", ":", ",", "[", "{", "- "))) > source.limits.values:
        problem = f"appears to have more than the limit of {source.limits.values:,} values"
        raise limit_error(source.name, problem, "split the file")
    if len(source.text) > SETTINGS.size:  # Larger than any settings file, and slow to parse.
        _check_suspects_first(source)
    return _compose(yaml.CSafeLoader(source.text), source)


def _check_suspects_first(source: Source) -> None:
    """Parse the documents that are likely to exceed a limit first, so that a large file fails quickly."""
    text = source.text
    spans = _find_suspect_documents(text)
    # Parsing more than half of the file twice would cost more time than it can save.
    if 2 * sum(end - start for start, end in spans) > len(text):
        return
    # Empty lines replace the other documents, so that an error has the right line.
    pieces, position = [], 0
    for start, end in spans:
        pieces += ["\n" * text.count("\n", position, start), text[start:end]]
        position = end
    # Only an exceeded limit (InvalidInput) matters here. Parsing the whole file reports the other errors.
    with suppress(yaml.YAMLError, NodeError):
        for _ in _compose(yaml.CSafeLoader("".join(pieces)), source):
            pass


def _find_suspect_documents(text: str) -> list[tuple[int, int]]:
    """Return the start and end of each document that seems to have aliases or deep nesting."""
    boundaries = [0, *(match.end() - len("---") for match in _NEXT_DOCUMENT.finditer(text)), len(text)]
    suspects = set[int]()
    for pattern in _SIGNS_OF_EXCESS:
        position = 0
        while match := pattern.search(text, position):
            number = bisect_right(boundaries, match.start())
            suspects.add(number)
            position = boundaries[number]  # Continue with the next document.
    return [(boundaries[number - 1], boundaries[number]) for number in sorted(suspects)]


def parse_document(source: Source, is_public: IsPublic = nothing_is_public) -> Node | None:
    """Return the file's single YAML document, ignoring empty documents; else None. Raises InvalidInput."""
    try:
        documents = [node for node in _parse_leniently(source) if not node.is_null]
    except yaml.MarkedYAMLError as error:
        raise syntax_error(error, Lines.of(source, is_public)) from None
    except NodeError as error:
        raise error.in_file(Lines.of(source, is_public)) from None
    if len(documents) > 1:
        second = NodeError(documents[1].line, "has a second document", "remove it, or the `---` above it")
        raise second.in_file(Lines.of(source, is_public))
    return documents[0] if documents else None


def _parse_leniently(source: Source) -> list[Node]:
    try:
        return list(parse_documents(source))
    except yaml.MarkedYAMLError as error:
        # Accept what libyaml rejects but is unambiguous: a tab in a blank or comment line, and `{zones:[a]}`.
        text = _TABS_BEFORE_NOTHING.sub(lambda match: " " * len(match[0]), source.text)
        if text != source.text:
            return _parse_leniently(replace(source, text=text))
        if error.problem != "found unexpected ':'":
            raise
        try:
            # PyYAML's slower parser in Python accepts the colon.
            return list(_compose(yaml.SafeLoader(text), source))
        except (yaml.YAMLError, ValueError, OverflowError):
            raise error from None


def _compose(parser: Any, source: Source) -> Iterator[Node]:  # noqa: PLR0912 - one loop, for speed
    """Build and yield the tree of each YAML document from the parser's events.

    Raises an error as soon as the number of values, the size of their text or their depth exceeds its limit.
    An alias counts like a copy of its anchor, so that a small file cannot expand into a huge one.
    """
    limits = source.limits
    values = size = 0
    # The deepest level that was reached inside the innermost open list or mapping.
    deepest = 0
    # The open lists and mappings: (node, its anchor, and `values`, `size` and `deepest` when it began).
    stack: list[tuple[Node, str | None, int, int, int]] = []
    # By anchor: (node, and the values, size and levels that each alias of it adds).
    anchors: dict[str, tuple[Node, int, int, int]] = {}
    for event in iter(parser.get_event, None):
        kind, mark = type(event), event.start_mark
        if kind is yaml.ScalarEvent:
            text, tag = event.value, event.tag
            plain = not event.style and tag is None
            node = Node(SCALAR, text, (), plain, tag, mark.line, mark.index, event.end_mark.index)
            values += 1
            size += len(text)
            if event.anchor:
                anchors[event.anchor] = (node, 1, len(text), 0)
        elif kind is yaml.MappingStartEvent or kind is yaml.SequenceStartEvent:
            shape = MAPPING if kind is yaml.MappingStartEvent else LIST
            node = Node(shape, "", [], not event.flow_style, event.tag, mark.line, mark.index, mark.index)
            stack.append((node, event.anchor, values, size, deepest))
            values += 1
            deepest = len(stack)
            if deepest > limits.depth:
                raise _depth_error(source, mark.line)
            continue
        elif kind is yaml.MappingEndEvent or kind is yaml.SequenceEndEvent:
            node, anchor, values_before, size_before, deepest_before = stack.pop()
            node.end = node.children[-1].end if node.plain and node.children else event.end_mark.index
            if anchor:
                anchors[anchor] = (node, values - values_before, size - size_before, deepest - len(stack))
            deepest = max(deepest, deepest_before)
        elif kind is yaml.AliasEvent:
            if event.anchor not in anchors:
                problem = "has an alias (`*`) without a complete anchor (`&`) before it"
                raise NodeError(mark.line, problem, "add the anchor, or put the value in quotes")
            target, more_values, more_size, levels = anchors[event.anchor]
            node = replace(target, line=mark.line, start=mark.index, end=event.end_mark.index, is_alias=True)
            values, size = values + more_values, size + more_size
            deepest = max(deepest, len(stack) + levels)
            if deepest > limits.depth:
                raise _depth_error(source, mark.line)
        else:
            # A document or the stream begins or ends. An anchor is valid only within its document.
            anchors.clear()
            continue
        if values > limits.values or size > limits.size:
            raise _expansion_error(source, mark.line, too_many=values > limits.values)
        # The node is complete. Add it to its parent, or yield it if it is the root of a document.
        if stack:
            stack[-1][0].children.append(node)
        else:
            yield node


def _depth_error(source: Source, line: int) -> InvalidInput:
    problem = f"is nested deeper than the limit of {source.limits.depth} levels in line {line + 1}"
    return limit_error(source.name, problem, "use fewer levels")


def _expansion_error(source: Source, line: int, *, too_many: bool) -> InvalidInput:
    limit = f"{source.limits.values:,} values" if too_many else f"{source.limits.size // 1_000_000} MB"
    problem = f"exceeds the limit of {limit} in line {line + 1}, with its aliases expanded"
    return limit_error(source.name, problem, "use fewer values or aliases")
