"""Reads the values of wdrip's own files and of `--set`. The field's type decides how a value is parsed."""

import math
import re
from collections.abc import Collection
from dataclasses import dataclass, field, replace
from datetime import date, datetime
from functools import cached_property
from pathlib import PurePath
from types import NoneType
from typing import Any

from pydantic import AwareDatetime, BaseModel, SecretStr
from pydantic_core import PydanticCustomError

from wdrip.errors import InvalidInput
from wdrip.models.base.files import characters
from wdrip.models.base.files.characters import OR_QUOTE, OR_TAG, find_lookalike
from wdrip.models.base.files.free_text import find_free_text_mistake, is_written_by_program
from wdrip.models.base.files.kubectl import decode_binary
from wdrip.models.base.files.shapes import (
    Ascii,
    FreeText,
    OverriddenBy,
    Shape,
    Spelling,
    Suspicious,
    UniqueBy,
    Verbatim,
    shape_of,
)
from wdrip.models.base.files.source import Source
from wdrip.models.base.files.tree import (
    LIST,
    MAPPING,
    NULLS,
    SCALAR,
    TAG_PREFIX,
    Node,
    NodeError,
    parse_document,
)
from wdrip.models.base.times import RANGE_PROBLEM, is_likely_range, lacks_zone, parse_time

Location = tuple[int | str, ...]

DUPLICATE = "is the same in two different entries"

BOOLEANS = {
    spell(word): value
    for value, words in ((True, ("true", "yes", "on")), (False, ("false", "no", "off")))
    for word in words
    for spell in (str.lower, str.title, str.upper)
}
_DECIMAL = re.compile(r"[-+]?[0-9][0-9_]{0,30}")
_WITH_BASE = re.compile(r"[-+]?0(?:x[0-9a-fA-F]{1,30}|b[01]{1,64})")
_FLOAT = re.compile(r"[-+]?(?:[0-9]+\.[0-9]*|\.[0-9]+|[0-9]+(?=[eE]))(?:[eE][-+][0-9]+)?")
"""Does not match `1e9`, which Kubernetes treats as a quantity string."""

_VALUE_TAGS = frozenset(f"{TAG_PREFIX}{name}" for name in ("int", "float", "bool"))
_TAGS = _VALUE_TAGS | {
    None,
    "!",
    *(f"{TAG_PREFIX}{name}" for name in ("str", "null", "timestamp", "map", "seq")),
}
_ANY = Shape(())
_ANCHOR = re.compile(r"&([\w-]+)")
_TIGHT_COMMENT = re.compile(r"[ \t]+#[!-~]")
_HASH_AND_TEXT = re.compile(r"[ \t]+#\S")
_READ_AS_COMMENT = (
    "begins with `#`, so YAML reads it as a comment",
    "put the value in quotes; to begin a comment, put a space after `#`",
)


@dataclass(frozen=True)
class FieldProblem:
    """What is wrong with one value."""

    location: Location
    problem: str
    remedy: str
    line: int | None = None


@dataclass
class TypedReader:
    """Converts nodes into the input of a model, and collects the problems that the model cannot see."""

    variables: Collection[str] = ()
    """The environment variables that are set."""
    text: str = field(default="", repr=False)
    """The file's text, to find the anchors and comments that nodes do not keep."""
    problems: list[FieldProblem] = field(default_factory=list)
    mistakes: list[FieldProblem] = field(default_factory=list)
    """Values that a model may accept, but that cannot do what was meant. They never quote a secret."""

    def read(self, node: Node, shape: Shape = _ANY, at: Location = (), *, verbatim: bool = False) -> Any:
        """Return the node as the input of a model. Raises NodeError."""
        node = _resolve_tag(node)
        verbatim = verbatim or shape.marker(Verbatim) is not None
        if _is_placeholder(node, shape):
            # YAML reads an unquoted `{replace-with-…}` as a mapping. Turn it back into text.
            node = replace(node, kind=SCALAR, text=f"{{{node.children[0].text}}}", children=())
        if node.kind is MAPPING:
            return self._read_mapping(node, shape, at, verbatim)
        if node.kind is LIST:
            items = [
                self.read(child, shape.item, (*at, index), verbatim=verbatim)
                for index, child in enumerate(node.children)
            ]
            if not verbatim and not node.plain:
                self._check_separators(node, at)
            if unique := shape.marker(UniqueBy):
                self._check_unique(node, items, unique.key, at)
            return items
        return self._read_value(node, shape, at, verbatim)

    def _read_value(self, node: Node, shape: Shape, at: Location, verbatim: bool) -> Any:
        """Convert a scalar to the field's type, and record its problems and mistakes."""
        # No access key or token begins with `&` or `#`, but a password can.
        is_password = shape.allows(SecretStr) and shape.marker(Ascii) is None
        if is_password and (cause := self._find_unquoted_secret(node)):
            self.mistakes.append(FieldProblem(at, *cause, node.line))
        if node.is_null:
            needs_text = shape.allows(str) and not shape.allows(NoneType)
            if needs_text and not node.text and _HASH_AND_TEXT.match(self.text, node.end):
                self.mistakes.append(FieldProblem(at, *_READ_AS_COMMENT, node.line))
            return _empty_value(shape)
        overridden = shape.marker(OverriddenBy)
        if overridden is not None and any(name in self.variables for name in overridden.variables):
            # An environment variable replaces this value, so it may be a placeholder and is not checked.
            return node.text
        if not verbatim and (found := re.search("[\0\ud800-\udfff]", node.text)):
            self.problems.append(FieldProblem(at, *characters.describe_character(found[0])))
            return node.text
        if cause := self._find_mistake(node, shape, verbatim):
            cause = characters.hide_secret(cause) if shape.allows(SecretStr) else cause
            self.mistakes.append(FieldProblem(at, *cause, node.line))
        try:
            return _read_time(node.text) if shape.allows(date, AwareDatetime) else _read_scalar(node, shape)
        except PydanticCustomError as error:
            context = error.context or {}
            self.problems.append(FieldProblem(at, context["problem"], context["remedy"]))
            return node.text

    def _find_mistake(self, node: Node, shape: Shape, verbatim: bool) -> characters.Cause | None:
        """Return the most likely mistake in a scalar. The tag `!!str` says that it is meant as written."""
        if node.tag == f"{TAG_PREFIX}str":
            return characters.find_non_ascii(node.text) if shape.marker(Ascii) else None
        cause, free_text = _check_text(node, shape, verbatim), shape.marker(FreeText)
        if cause or free_text is None:
            return cause
        return find_free_text_mistake(node, self.text, free_text, lambda: self._is_generated)

    @cached_property
    def _is_generated(self) -> bool:
        return is_written_by_program(self.text)

    def _find_unquoted_secret(self, node: Node) -> characters.Cause | None:
        """Detect an unquoted password that begins with `&` or `#`, which YAML does not read as a value."""
        anchor = _ANCHOR.match(self.text, node.start, node.end)
        if anchor and node.plain and f"*{anchor[1]}" not in self.text:
            return "begins with `&`, so YAML reads it as an anchor", "quote it, or remove the unused anchor"
        if node.start == node.end and _TIGHT_COMMENT.match(self.text, node.end):
            return _READ_AS_COMMENT
        return None

    def _read_mapping(self, node: Node, shape: Shape, at: Location, verbatim: bool) -> dict[str, Any]:
        result = {}
        entries = self._find_entries(node, at)
        for name, (key, value) in entries.items():
            # Look for typos only where users choose the keys, i.e. where the model defines none.
            check_typos = not verbatim and not shape.keys
            if check_typos and key.plain and (cause := characters.find_typing_error(name)):
                self.mistakes.append(FieldProblem((*at, name), *cause, key.line))
            below = shape.below(name)
            if (free_text := below.marker(FreeText)) and free_text.unless_key in entries:
                below = replace(below, markers=())
            result[name] = self.read(value, below, (*at, name), verbatim=verbatim)
        return result

    def _find_entries(self, node: Node, at: Location) -> dict[str, tuple[Node, Node]]:
        """Return a mapping's key and value nodes by name, with `<<` merged. Record duplicate keys."""
        merged: dict[str, tuple[Node, Node]] = {}
        explicit: dict[str, tuple[Node, Node]] = {}
        for key, value in node.pairs():
            if key.kind is not SCALAR:
                problem = "has a key that is not text, as in an unrendered template's `{{ … }}`"
                raise NodeError(key.line, problem, "write the value, or put the text in quotes")
            if key.text in explicit:
                problem = f"is a duplicate key, first in line {explicit[key.text][0].line + 1}"
                self.problems.append(
                    FieldProblem((*at, key.text), problem, "remove one of the two", key.line)
                )
            explicit[key.text] = key, value
        if "<<" in explicit and explicit["<<"][0].is_merge_key:
            for mapping in explicit.pop("<<")[1].merged():
                merged |= self._find_entries(mapping, at)
        return merged | explicit

    def _check_separators(self, node: Node, at: Location) -> None:
        """Record Chinese commas in the unquoted items of a `[…]` list."""
        for index, child in enumerate(node.children):
            if child.plain and (cause := characters.find_separator(child.text)):
                self.mistakes.append(FieldProblem((*at, index), *cause, child.line))

    def _check_unique(self, node: Node, items: list[Any], key: str, at: Location) -> None:
        """Record a mistake if two different items of a list have the same value for `key`."""
        first_index_by_name: dict[str, int] = {}
        for index, item in enumerate(items):
            name = item.get(key) if isinstance(item, dict) else None
            if not isinstance(name, str):
                continue
            first_index = first_index_by_name.setdefault(name, index)
            if items[first_index] != item:
                _, first_line = find_node(node, (first_index, key))
                _, this_line = find_node(node, (index, key))
                lines = f"{first_line + 1} and {this_line + 1}"
                problem = f"{DUPLICATE}, in lines {lines}"
                self.mistakes.append(
                    FieldProblem((*at, index, key), problem, "rename or remove one of the two")
                )


def _empty_value(shape: Shape) -> Any:
    """Return what null means for a field. A section whose lines are all commented out is empty."""
    if shape.allows(NoneType) or not (shape.is_list or shape.is_mapping):
        return None
    return [] if shape.is_list else {}


def _resolve_tag(node: Node) -> Node:
    """Convert the `!!binary` and `!!set` nodes that PyYAML writes. Raises NodeError for unknown tags."""
    if node.tag in _TAGS:
        return node
    if node.tag == f"{TAG_PREFIX}binary" and node.kind is SCALAR:
        return replace(node, text=decode_binary(node))
    if node.tag == f"{TAG_PREFIX}set" and node.kind is MAPPING:
        return replace(node, kind=LIST, children=node.children[::2])
    raise NodeError(node.line, "has a value that begins with `!`", "put the value in quotes")


def _is_placeholder(node: Node, shape: Shape) -> bool:
    """True for a sample's `{replace-with-…}` without quotes, which YAML reads as a mapping."""
    check = shape.marker(Suspicious)
    if node.kind is not MAPPING or len(node.children) != 2 or check is None or not check.finds_placeholder:
        return False
    return check.find(f"{{{node.children[0].text}}}") is not None


def _check_text(node: Node, shape: Shape, verbatim: bool) -> characters.Cause | None:
    """Return the most likely mistake in a value.

    Unexpanded variables and wrong characters take priority over the field's own check. With `verbatim`, only
    the field's own check applies.
    """
    text, field_check = node.text, shape.marker(Suspicious)
    field_mistake = field_check.find(text) if field_check else None
    if verbatim:
        return field_mistake
    variable = characters.find_variable(text) or characters.find_shell_variable(text)
    if shape.marker(Ascii):
        # For a word in Chinese, `is not a region id` helps more than the code of its first character.
        word = field_mistake if characters.is_other_script(text) else None
        # A quoted `${VAR}` is literal, unless it is the whole value, as in an unrendered template.
        is_literal = not node.plain and characters.find_variable(text) and not characters.is_variable(text)
        return (None if is_literal else variable) or word or characters.find_non_ascii(text) or field_mistake
    if variable and characters.is_variable(text):
        return variable[0], variable[1] + OR_TAG
    if variable and node.plain:
        return variable[0], variable[1] + OR_QUOTE
    return (characters.find_typing_error(text) if node.plain else None) or field_mistake


def find_node(root: Node, location: Location) -> tuple[Node | None, int]:
    """Return the node at a location (None if missing), and the line of the deepest key or item found."""
    node, line = root, root.line
    for part in location:
        if node.kind is LIST and isinstance(part, int) and part < len(node.children):
            node = node.children[part]
            line = node.line
        elif node.kind is MAPPING and (pairs := [pair for pair in node.pairs() if pair[0].text == part]):
            key, node = pairs[-1]
            line = key.line
        else:
            return None, line
    return node, line


def _read_scalar(node: Node, shape: Shape) -> Any:
    """Convert a scalar to the field's type. Quoted text is not read as a number or a boolean."""
    text = node.text
    if spelling := shape.marker(Spelling):
        return spelling.normalize(text)
    if not node.plain and node.tag not in _VALUE_TAGS:
        return text
    return _read_unquoted(text, shape)


def _read_unquoted(text: str, shape: Shape) -> str | bool | int | float:
    """Parse an unquoted value. A string field gets a bool or number only if it also accepts that type."""
    is_text = shape.allows(str, SecretStr, PurePath)
    if text in BOOLEANS and (not is_text or shape.allows(bool)):
        return BOOLEANS[text]
    # Not `shape.allows(int)`, which is also true for bool.
    if not is_text or any(candidate in (int, float) for candidate, _ in shape.types):
        if _DECIMAL.fullmatch(text):
            return int(text.replace("_", ""))
        if _WITH_BASE.fullmatch(text):
            return int(text, 0)
    is_float = (not is_text or shape.allows(float)) and _FLOAT.fullmatch(text)
    return float(text) if is_float and math.isfinite(float(text)) else text


def _read_time(text: str) -> datetime:
    """Parse a time that has a time zone. Raises PydanticCustomError."""
    remedy = "write one such as 2026-12-21T08:00:00Z"
    try:
        if lacks_zone(text, time := parse_time(text)):
            problem = "lacks the time zone"
        elif is_likely_range(text, time):
            problem, remedy = RANGE_PROBLEM, f"{remedy}, or {time.isoformat()} if it ends in its time zone"
        else:
            return time
    except ValueError as error:
        problem = str(error)
    context = {"problem": problem, "remedy": remedy}
    raise PydanticCustomError("time", "{problem}; {remedy}", context)


def apply_assignment(model: type[BaseModel], document: dict[str, Any], assignment: str) -> None:
    """Apply one `--set KEY=VALUE` to `document`, the input of `model`. The value `null` removes the key.

    Raises InvalidInput.
    """
    key, equals, text = (part.strip(" \t\r\n") for part in assignment.partition("="))
    *parents, last = key.split(".")
    section: Any = document
    shape = shape_of(model)
    for parent in parents:
        section = section.setdefault(parent, {}) if isinstance(section, dict) else None
        shape = shape.below(parent)
    if not equals or not isinstance(section, dict):
        problem, remedy = f"`{assignment}` is not KEY=VALUE", "write e.g. `--set keep=8`"
        if cause := find_lookalike(assignment):
            mistake, remedy = cause
            problem = f"{problem}: it {mistake}"
        raise InvalidInput("--set", problem, remedy)
    if not text:
        # Probably an unset variable of the shell.
        raise InvalidInput(key, "has no value", f"write one, or `--set {key}=null` for the default")
    if text not in NULLS:
        section[last] = _read_assigned_value(key, text, shape.below(last))
    elif last in section or last in shape.keys:
        section.pop(last, None)
    else:
        # Keep the unknown key, so that the model rejects it.
        section[last] = None


def _read_assigned_value(key: str, text: str, shape: Shape) -> Any:
    """Return the value of `--set KEY=TEXT`. Raises InvalidInput."""
    source, reader = Source.of_text(text, key), TypedReader()
    try:
        node = parse_document(source)
    except InvalidInput:
        node = None
    # If the value is not valid YAML, such as `*/5 * * * *`, read it as a string.
    node = node or Node(SCALAR, text, children=(), plain=False, tag=None, line=0, start=0, end=len(text))
    try:
        value = reader.read(node, shape)
    except NodeError as error:
        raise InvalidInput(key, error.problem, error.remedy) from None
    if problems := reader.mistakes + reader.problems:
        raise InvalidInput(key, problems[0].problem, problems[0].remedy)
    return value
