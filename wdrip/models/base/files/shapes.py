"""Describes what a model expects at each place in a file: the allowed types, and markers with more rules.

Markers apply only to a user's file, so a stored document is never rejected because of one.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from enum import Enum
from functools import cache, cached_property
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, TypeVar, Union, get_args, get_origin

from pydantic import BaseModel, SecretStr
from pydantic.fields import FieldInfo

from wdrip.models.base.files.characters import Cause
from wdrip.models.base.files.excerpts import ITEM, IsPublic

_Marker = TypeVar("_Marker")


@dataclass(frozen=True)
class Ascii:
    """Marks a value for a host name or an HTTP header, which allows only visible ASCII characters."""


@dataclass(frozen=True)
class Verbatim:
    """Turns off the checks for `${VAR}` and unusual characters, for a field and everything below it."""


@dataclass(frozen=True)
class FreeText:
    """Marks text that is rejected if YAML joins its lines or drops a part of it."""

    is_script: bool = False
    is_one_word: bool = False
    """True if a `#` after a space always begins a comment, as after a path."""
    unless_key: str | None = None
    """A key of the same mapping that turns the value's checks off."""


@dataclass(frozen=True)
class OverriddenBy:
    """Marks a value that is ignored, and may be a placeholder, if one of these variables is set."""

    variables: tuple[str, ...]


@dataclass(frozen=True)
class UniqueBy:
    """Marks a list whose items must differ in `key`, unless they are identical."""

    key: str


@dataclass(frozen=True)
class Spelling:
    """Marks a value with several spellings. `normalize` returns the usual one, or raises a `field_error`."""

    normalize: Callable[[str], str]


@dataclass(frozen=True)
class Suspicious:
    """Marks a value that is rejected if `find` returns a mistake."""

    find: Callable[[str], Cause | None]
    finds_placeholder: bool = False
    """True if `find` recognizes a sample's `{replace-with-…}`, which YAML reads as a mapping."""


@dataclass(frozen=True)
class Shape:
    """The types that a value may have, without unions and `Annotated`."""

    types: tuple[tuple[type, tuple[Any, ...]], ...]
    """Each class with its arguments. Empty if any value is allowed, or the place is unknown."""
    markers: tuple[object, ...] = ()

    @classmethod
    def of(cls, *annotations: Any, markers: Iterable[object] = ()) -> "Shape":
        """Return the shape of a value that may have any of these annotations."""
        all_markers = list(markers)
        types = tuple(member for annotation in annotations for member in _flatten(annotation, all_markers))
        return cls(types, tuple(all_markers))

    def allows(self, *classes: type) -> bool:
        """True if one of the value's possible types is one of these classes, or a subclass."""
        return any(issubclass(candidate, classes) for candidate, _ in self.types)

    def marker(self, kind: type[_Marker]) -> _Marker | None:
        return next((marker for marker in self.markers if isinstance(marker, kind)), None)

    @property
    def is_list(self) -> bool:
        return self.allows(list, tuple, set, frozenset)

    @property
    def is_mapping(self) -> bool:
        return self.allows(BaseModel, Mapping)

    @property
    def keys(self) -> list[str]:
        """The keys of a model, as users write them."""
        return [field.alias or name for name, field in self._fields()]

    @property
    def required_keys(self) -> list[str]:
        return [field.alias or name for name, field in self._fields() if field.is_required()]

    @cached_property
    def item(self) -> "Shape":
        """The shape of a list's items, or of the values of a mapping with free keys."""
        # Take V from Mapping[K, V], and T from list[T] or tuple[T, ...].
        item_types = [
            arguments[-1] if issubclass(container, Mapping) else arguments[0]
            for container, arguments in self.types
            if arguments
        ]
        return Shape.of(*item_types)

    def below(self, key: str | int) -> "Shape":
        """Return the shape of the value at a key or a list index."""
        return self._children.get(key, self.item) if isinstance(key, str) else self.item

    @cached_property
    def _children(self) -> dict[str, "Shape"]:
        """The shape of each field, by name and by alias. The models of a union may share a key."""
        fields: dict[str, list[FieldInfo]] = {}
        for name, field in self._fields():
            for key in {name, field.alias or name}:
                fields.setdefault(key, []).append(field)
        return {
            key: Shape.of(*(item.annotation for item in candidates), markers=candidates[0].metadata)
            for key, candidates in fields.items()
        }

    def _fields(self) -> Iterator[tuple[str, FieldInfo]]:
        for candidate, _ in self.types:
            if issubclass(candidate, BaseModel):
                yield from candidate.model_fields.items()


def _flatten(annotation: Any, markers: list[object]) -> Iterator[tuple[type, tuple[Any, ...]]]:
    """Yield each type that the annotation allows, with its arguments. Collect metadata in `markers`."""
    origin, arguments = get_origin(annotation), get_args(annotation)
    if origin is Annotated:
        markers += arguments[1:]
        yield from _flatten(arguments[0], markers)
    elif origin in (Union, UnionType):
        for argument in arguments:
            yield from _flatten(argument, markers)
    elif origin is Literal:
        yield from ((type(value.value if isinstance(value, Enum) else value), ()) for value in arguments)
    elif annotation is None:
        yield NoneType, ()
    elif isinstance(origin or annotation, type) and annotation not in (object, Any):
        yield origin or annotation, arguments


@cache
def shape_of(model: type[BaseModel]) -> Shape:
    return Shape.of(model)


@cache
def find_public_keys(model: type[BaseModel]) -> IsPublic:
    """Return a function that tells if a key's value may be shown: the key is known, and names no secret."""
    fields, secrets, mappings, lists = set[str](), set[str](), set[str](), set[str]()
    seen = set[type]()

    def visit(shape: Shape) -> None:
        """Sort the keys of this shape and of all nested shapes into `secrets` and ordinary `fields`.

        Also collect the keys that hold a mapping without secrets (`mappings`) or a list of plain values
        (`lists`). Each model is visited once.
        """
        models = {candidate for candidate, _ in shape.types if issubclass(candidate, BaseModel)}
        if models and models <= seen:
            return
        seen.update(models)
        for key in shape.keys:
            child = shape.below(key)
            is_secret = child.allows(SecretStr) or child.item.allows(SecretStr)
            (secrets if is_secret else fields).add(key.lower())
            if child.allows(Mapping) and not is_secret:
                mappings.add(key.lower())
            if child.is_list and not child.item.is_mapping:
                lists.add(key.lower())
            visit(child)
            visit(child.item)

    visit(shape_of(model))

    def is_public(key: str, parent: str) -> bool:
        """True if the value of `key` under `parent` may be shown. The key ITEM stands for a list item."""
        key, parent = key.lower(), parent.lower()
        if key == ITEM:
            return parent in lists and parent not in secrets
        return key not in secrets and (key in fields or parent in mappings)

    return is_public
