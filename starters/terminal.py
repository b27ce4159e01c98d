"""Sentences on a terminal."""

import re
from shutil import get_terminal_size
from textwrap import wrap
from typing import TextIO

_LEAST = 20
"""Columns of text beside a long answer."""

_CONTROL = re.compile("[\x00-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]")


def printable(text: str) -> str:
    """The text with control characters other than tab and newline written as escapes, such as `\\x1b`.

    Messages quote machines and webhooks, which must not move the cursor or reorder what a terminal shows.
    """
    return _CONTROL.sub(lambda found: found[0].encode("unicode_escape").decode(), text)


def folded(text: str, terminal: TextIO, answer: int = 0) -> str:
    """Lines broken between words where `terminal` is one. answer: columns left for what is typed."""
    text = printable(text)
    if not terminal.isatty():
        return text
    width = max(get_terminal_size().columns - answer, _LEAST)
    lines = (
        wrap(each, width, subsequent_indent="  ", break_on_hyphens=False, break_long_words=False)
        for each in text.splitlines()
    )
    return "\n".join(part for line in lines for part in line)
