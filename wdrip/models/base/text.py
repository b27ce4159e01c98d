"""Texts that are kept: in a workflow's state and history, in the index, in a status.

A writer may pass a whole log. The models cut it, so that nothing kept grows with it: the state of a workflow
is one payload, and Temporal accepts 2 MB.
"""

from collections.abc import Sequence
from typing import Annotated

from pydantic import AfterValidator, PlainSerializer

from wdrip.models.base.log_reference import QUOTE_BYTES, REFERENCE

MAX_TEXT_LENGTH = 300
"""Characters of a text that is kept."""

MAX_FAILURE_BYTES = 840
"""Limit of a text that refers to a log. A cut text in Chinese takes as much, so no payload grows."""

_END = 190
"""Characters kept of the end of a longer one."""


def truncate(text: str) -> str:
    """The text, or the beginning and the end of one that is too long, with the length of the original.

    The first reference to a log and the script's reason before it are never cut, whatever surrounds them.
    """
    if len(text) <= MAX_TEXT_LENGTH:
        return text
    if found := REFERENCE.search(text):
        return _shortened_around(text, found.start(), found.end())
    mark = f" …({len(text)} characters, cut)… "
    return f"{text[: MAX_TEXT_LENGTH - _END - len(mark)]}{mark}{text[-_END:]}"


def _shortened_around(text: str, start: int, end: int) -> str:
    if _size(text) <= MAX_FAILURE_BYTES:
        return text
    quote = _encoded(text[:start])[-QUOTE_BYTES:].decode(errors="ignore")
    before, whole, after = text[: start - len(quote)], quote + text[start:end], text[end:]
    room = MAX_FAILURE_BYTES - _size(whole)
    before = truncate_bytes(before, max(room // 2, room - _size(after)))
    return before + whole + truncate_bytes(after, room - _size(before))


def truncate_bytes(text: str, limit: int) -> str:
    """The text, without its middle if it takes more than `limit` bytes in UTF-8."""
    encoded, mark = _encoded(text), " … "
    if len(encoded) <= limit:
        return text
    half = (limit - _size(mark)) // 2
    if half <= 0:
        return ""
    return encoded[:half].decode(errors="ignore") + mark + encoded[-half:].decode(errors="ignore")


def _encoded(text: str) -> bytes:
    return text.encode(errors="replace")


def _size(text: str) -> int:
    return len(_encoded(text))


def abbreviate_list(names: Sequence[str], most: int = 3) -> str:
    """`a, b, c and 5 more`."""
    return ", ".join(names[:most]) + (f" and {len(names) - most} more" if len(names) > most else "")


def _cut(text: str) -> str:
    return truncate(text)


Text = Annotated[str, AfterValidator(_cut), PlainSerializer(_cut, return_type=str)]
"""A text cut by `truncate`: when it is validated, and again when it is serialized, because
models are also copied with changes that are not validated."""
