"""Length limits for text that is stored in a workflow's state and history, in the index, or in a status.

A caller may pass a whole log. The models truncate it, because the state of a workflow is one payload, and
Temporal accepts 2 MB.
"""

from collections.abc import Sequence, Sized
from typing import Annotated

from pydantic import AfterValidator, PlainSerializer

from wdrip.models.base.log_reference import QUOTE_BYTES, REFERENCE

MAX_TEXT_LENGTH = 300
"""Characters of a stored text."""

MAX_FAILURE_BYTES = 840
"""Size limit of a text that refers to a log. It equals the size of a truncated text in Chinese."""

_TAIL_LENGTH = 190
"""Characters that remain of the end of a truncated text."""


def truncate(text: str) -> str:
    """Replace the middle of a text that is too long with a note of its original length.

    If the text refers to a stored log, that reference and the script output quoted before it are kept.
    """
    if len(text) <= MAX_TEXT_LENGTH:
        return text
    if reference := REFERENCE.search(text):
        return _truncate_around(text, reference.start(), reference.end())
    mark = f" …({len(text)} characters, cut)… "
    return f"{text[: MAX_TEXT_LENGTH - _TAIL_LENGTH - len(mark)]}{mark}{text[-_TAIL_LENGTH:]}"


def prepend_whole(advice: str, text: str, separator: str = "; ") -> str:
    """Join both, and shorten only `text`, so that `truncate` does not cut a command out of the advice."""
    if not REFERENCE.search(text):
        text = truncate_bytes(text, MAX_TEXT_LENGTH - len(advice) - len(separator))
    return separator.join(filter(None, (advice, text)))


def _truncate_around(text: str, start: int, end: int) -> str:
    """Shorten the text to MAX_FAILURE_BYTES, keeping `text[start:end]` and the QUOTE_BYTES before it."""
    if _size(text) <= MAX_FAILURE_BYTES:
        return text
    quote = _encode(text[:start])[-QUOTE_BYTES:].decode(errors="ignore")
    before, preserved, after = text[: start - len(quote)], quote + text[start:end], text[end:]
    room = MAX_FAILURE_BYTES - _size(preserved)
    # Each side gets half of the room, plus whatever the other side does not need.
    before = truncate_bytes(before, max(room // 2, room - _size(after)))
    return before + preserved + truncate_bytes(after, room - _size(before))


def truncate_bytes(text: str, limit: int) -> str:
    """Remove the middle of a text that takes more than `limit` bytes in UTF-8."""
    encoded, mark = _encode(text), " … "
    if len(encoded) <= limit:
        return text
    half = (limit - _size(mark)) // 2
    if half <= 0:
        return ""
    return encoded[:half].decode(errors="ignore") + mark + encoded[-half:].decode(errors="ignore")


def _encode(text: str) -> bytes:
    return text.encode(errors="replace")


def _size(text: str) -> int:
    return len(_encode(text))


def abbreviate_list(names: Sequence[str], limit: int = 3) -> str:
    """Join the first names and count the rest, e.g. `a, b, c and 5 more`."""
    return ", ".join(names[:limit]) + (f" and {len(names) - limit} more" if len(names) > limit else "")


def singular_or_plural(items: Sized, singular: str, plural: str) -> str:
    """Return the wording that agrees with the number of items, e.g. `is` or `are`."""
    return singular if len(items) == 1 else plural


Text = Annotated[str, AfterValidator(truncate), PlainSerializer(truncate, return_type=str)]
"""A string that is truncated when it is validated, and again when it is serialized, because models are also
copied with changes that are not validated."""
