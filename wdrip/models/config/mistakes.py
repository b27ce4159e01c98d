"""Finds the mistakes in a configuration that came in a request, and not from a file."""

from collections.abc import Iterator

from wdrip.errors import InvalidInput
from wdrip.models.base.files.characters import OR_TAG, Cause, find_variable
from wdrip.models.base.files.shapes import Shape, Suspicious, shape_of
from wdrip.models.config.cluster import ClusterConfig


def require_no_new_mistakes(config: ClusterConfig, present: ClusterConfig | None = None) -> None:
    """Raise InvalidInput for a value that can never be meant, unless the `present` configuration has it."""
    known = set(_find_in_config(present)) if present else set()
    for found in _find_in_config(config):
        if found not in known:
            field, value, (problem, remedy) = found
            raise InvalidInput(field, f"{value!r} {problem}", remedy)


def _find_in_config(config: ClusterConfig) -> Iterator[tuple[str, str, Cause]]:
    return _find(config.model_dump(mode="json"), shape_of(ClusterConfig), "")


def _find(value: object, shape: Shape, field: str) -> Iterator[tuple[str, str, Cause]]:
    """Yield the field, the value and the cause of each mistake. A field has no indexes, as items can move."""
    if isinstance(value, dict):
        for key, below in value.items():
            yield from _find(below, shape.below(key), f"{field}.{key}".removeprefix("."))
    elif isinstance(value, list):
        for item in value:
            yield from _find(item, shape.item, field)
    elif isinstance(value, str) and (check := shape.marker(Suspicious)):
        cause = check.find(value)
        # A file can say that these are meant, with a tag or with quotes, which its request no longer has.
        if cause and not cause[1].endswith(OR_TAG) and cause != find_variable(value):
            yield field, value, cause
