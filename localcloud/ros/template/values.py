"""Two values that no template can contain: unknown yet, and omitted."""

from typing import Any, Final


class _Marker:
    def __init__(self, name: str) -> None:
        self._name = name

    def __repr__(self) -> str:
        return self._name


UNKNOWN: Final = _Marker("UNKNOWN")
"""The value of a reference to a resource that does not exist yet."""

NO_VALUE: Final = _Marker("NO_VALUE")
"""The value of `ALIYUN::NoValue`: the property or list item with it is dropped."""


def contains_unknown(value: Any) -> bool:
    if isinstance(value, dict):
        return any(contains_unknown(item) for item in value.values())
    if isinstance(value, list):
        return any(contains_unknown(item) for item in value)
    return value is UNKNOWN


def without_no_value(value: Any) -> Any:
    """Return the value without entries that are NO_VALUE."""
    if isinstance(value, dict):
        return {key: without_no_value(item) for key, item in value.items() if item is not NO_VALUE}
    if isinstance(value, list):
        return [without_no_value(item) for item in value if item is not NO_VALUE]
    return value
