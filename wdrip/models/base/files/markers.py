"""Annotations that tell the reader more about a field than its type does.

They apply only to a user's file, so a stored document is never rejected because of one.
"""

from collections.abc import Callable
from dataclasses import dataclass

from wdrip.models.base.files.characters import Cause


@dataclass(frozen=True)
class Ascii:
    """The text goes into a host name or an HTTP header, so it has only visible ASCII characters."""


@dataclass(frozen=True)
class Verbatim:
    """`${VAR}` and any character can be meant here and in everything below."""


@dataclass(frozen=True)
class OverriddenBy:
    """If one of these environment variables is set, the text is not used, and may be a placeholder."""

    variables: tuple[str, ...]


@dataclass(frozen=True)
class UniqueBy:
    """Of the items of this list that have the same value for `key`, only the first is used."""

    key: str


@dataclass(frozen=True)
class Spelling:
    """`normalize` turns the text into its usual spelling, or raises the result of `field_error`."""

    normalize: Callable[[str], str]


@dataclass(frozen=True)
class Suspicious:
    """`find` says why the text probably does not do what the user meant. The file is read with a warning."""

    find: Callable[[str], Cause | None]
    unusable: bool = False
    """True if nothing that needs the value can work."""
