"""Leaves defaults out of a model's dump. Stored documents name them all, so that a default can change."""

from collections.abc import Collection
from typing import Any

from pydantic import BaseModel


def dump_named(model: BaseModel) -> dict[str, Any]:
    """Return as JSON the keys that the user has named, even as null. A key that is left out is not reset."""
    return model.model_dump(mode="json", exclude_unset=True)


def find_defaults(value: object, names: Collection[str]) -> dict[Any, Any]:
    """Return `exclude` for `model_dump`: the fields of these names, at any depth, that have their default."""
    if isinstance(value, BaseModel):
        return {
            name: (name in names and getattr(value, name) == field.get_default(call_default_factory=True))
            or find_defaults(getattr(value, name), names)
            for name, field in type(value).model_fields.items()
        }
    items = enumerate(value) if isinstance(value, list) else value.items() if isinstance(value, dict) else ()
    return {key: found for key, item in items if (found := find_defaults(item, names))}
