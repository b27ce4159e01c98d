"""Suggestions for a name that does not exist."""

from collections.abc import Iterable
from difflib import get_close_matches

_MAX_LISTED = 8


def suggest_alternatives(wanted: str, existing: Iterable[str]) -> str:
    """List the names most similar to `wanted`, or else the first ones; empty if there are none."""
    known = sorted(existing)
    similar = get_close_matches(wanted, known, n=_MAX_LISTED, cutoff=0.5) or known[:_MAX_LISTED]
    return ", ".join(similar) + (", …" if len(similar) < len(known) else "")
