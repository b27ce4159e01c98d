"""Wraps and escapes text for a terminal, and checks that there is one to ask on."""

import re
import sys
from shutil import get_terminal_size
from textwrap import wrap
from typing import TextIO

from wdrip.errors import InvalidInput

_MIN_WIDTH = 20
"""Narrowest width to wrap to, even if a long answer needs the space."""

_CONTROL = re.compile("[\x00-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]")


def require_terminal(yes: bool) -> None:
    """Raise InvalidInput if a confirmation is needed and standard input is not a terminal."""
    if not yes and not sys.stdin.isatty():
        raise InvalidInput("--yes", "there is no terminal to ask for a confirmation", "add --yes")


def escape_controls(text: str) -> str:
    """Return the text with control characters other than tab and newline written as escapes, such as `\x1b`.

    Messages quote machines and webhooks, which must not move the cursor or reorder what a terminal shows.
    """
    return _CONTROL.sub(lambda found: found[0].encode("unicode_escape").decode(), text)


def wrap_for_terminal(text: str, terminal: TextIO, answer: int = 0) -> str:
    """Wrap the text between words if `terminal` is a TTY, leaving `answer` columns for the user's input."""
    text = escape_controls(text)
    if not terminal.isatty():
        return text
    width = max(get_terminal_size().columns - answer, _MIN_WIDTH)
    lines = (
        wrap(line, width, subsequent_indent="  ", break_on_hyphens=False, break_long_words=False)
        for line in text.splitlines()
    )
    return "\n".join(part for parts in lines for part in parts)
