"""Documents in the bucket, which may be read by another version than the one that wrote them.

What a newer version added is preserved and written back: fields by `Stored`, enum values by `StoredEnum`. A
document that cannot be parsed never counts as missing: `read_stored` raises an error.
"""

import json
from enum import StrEnum
from typing import Self, TypeVar

from pydantic import BaseModel, ConfigDict, ValidationError

from wdrip.errors import PermanentError

STORAGE_FORMAT = 7
"""Raise it once between two releases if the last release would mishandle what this code stores. Clusters
move to a version of the same or a higher format, and never to a lower one."""


class Stored(BaseModel):
    """A document in the bucket, or part of one. Unknown fields are preserved and written back."""

    model_config = ConfigDict(extra="allow", hide_input_in_errors=True)


class StoredEnum(StrEnum):
    """An enum in a stored document. An unknown value is preserved as a member that equals its text."""

    @classmethod
    def _missing_(cls, value: object) -> Self | None:
        """Create a member for an unknown string, so that the value is preserved instead of rejected."""
        if not isinstance(value, str):
            return None
        unknown = str.__new__(cls, value)
        unknown._name_ = unknown._value_ = value
        return unknown


Document = TypeVar("Document", bound=Stored)


class NotUnderstoodError(PermanentError):
    """A document that exists, but that this version cannot read."""


def read_stored(model: type[Document], content: bytes, key: str) -> Document:
    """Parse the document stored under `key`.

    Raises NotUnderstoodError, which names the key and the first problem, but none of the content.
    """
    try:
        return model.model_validate_json(content)
    except ValidationError as error:
        first = error.errors(include_url=False, include_input=False, include_context=False)[0]
    if first["type"] == "json_invalid":
        raise NotUnderstoodError(f"{key} is damaged: it is not JSON")
    field = ".".join(str(part) for part in first["loc"])
    problem = f"{field}: {first['msg']}" if field else first["msg"]
    raise NotUnderstoodError(
        f"{key} is not understood ({problem}): a newer version of wdrip wrote it, or it is damaged"
    )


def is_json(content: bytes) -> bool:
    """True if the content is valid JSON, which another version may be able to read."""
    try:
        json.loads(content)
    except ValueError:
        return False
    return True
