"""Suggestions for a mistyped command or resource."""

from collections.abc import Iterable
from difflib import get_close_matches

import click


def find_similar(written: str, known: Iterable[str]) -> str:
    """Return the most similar word; empty when none is similar."""
    return next(iter(get_close_matches(written, list(known), n=1)), "")


def unknown_word_error(what: str, written: str, meant: str, context: click.Context) -> click.UsageError:
    """Return the error for an unknown command or resource. `meant` is the suggestion without `wdrip`, if
    any."""
    hint = f"; did you mean `wdrip {meant}`?" if meant else ""
    return click.UsageError(f"there is no {what} `{written}`{hint}", context)
