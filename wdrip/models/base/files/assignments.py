"""Reads `--set KEY=VALUE` by the same rules as that line in a file."""

from typing import Any

from pydantic import BaseModel

from wdrip.errors import InvalidInput
from wdrip.models.base.files.characters import find_lookalike
from wdrip.models.base.files.shapes import Shape, shape_of
from wdrip.models.base.files.source import Source
from wdrip.models.base.files.tree import NULLS, SCALAR, Node, NodeError, parse_document
from wdrip.models.base.files.typed import TypedReader


def apply_assignment(model: type[BaseModel], document: dict[str, Any], assignment: str) -> list[str]:
    """Change `document`, the input of `model`. The value `null` removes the key.

    Returns the warnings about the value. Raises InvalidInput.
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
            problem, remedy = f"{problem}: it {cause[0]}", cause[1]
        raise InvalidInput("--set", problem, remedy)
    if not text:
        # Probably an unset variable of the shell.
        raise InvalidInput(key, "has no value", f"write one, or `--set {key}=null` for the default")
    if text not in NULLS:
        section[last], warnings = _read_value(key, text, shape.below(last))
        return warnings
    if last in section or last in shape.keys:
        section.pop(last, None)
    else:
        # For the model to reject as unknown.
        section[last] = None
    return []


def _read_value(key: str, text: str, shape: Shape) -> tuple[Any, list[str]]:
    source, reader = Source.of_text(text, key), TypedReader()
    try:
        node = parse_document(source)
    except InvalidInput:
        node = None
    # Text that a file would need quotes for, e.g. `*/5 * * * *`.
    node = node or Node(SCALAR, text, (), False, None, 0, 0, len(text))
    try:
        value = reader.read(node, shape)
    except NodeError as error:
        raise InvalidInput(key, error.problem, error.remedy) from None
    # Where no text is allowed, the warning is the reason why the value is not a number or a boolean.
    is_other_type = not shape.allows(str) and not shape.is_mapping
    if problems := [found for found in reader.warnings if found.unusable or is_other_type] + reader.problems:
        raise InvalidInput(key, problems[0].problem, problems[0].remedy)
    return value, [f"{key}: {found.problem}; {found.remedy}" for found in reader.warnings]
