"""Keeps the commands that messages advise in the context that the user chose with --context."""

import re
import shlex
from contextvars import ContextVar

from starters.runtime.commands import COMMANDS

advised_context = ContextVar("wdrip.advised_context", default="")
"""The value of --context. Unlike click's context, it reaches other threads and the printing of errors."""

_WITHOUT_CONTEXT = {
    "completion",
    "config",
    "deploy",
    "down",
    "help",
    "notify",
    "schema",
    "token",
    "up",
    "version",
}
_ADVISED = re.compile(
    rf"(?:`|\[ |: )wdrip(?= (?:{'|'.join(sorted(set(COMMANDS) - _WITHOUT_CONTEXT))})(?![\w-]))"
    r"(?![^`\]\n]* --context\b)"
)


def add_context(message: str, name: str = "") -> str:
    """Add the context `name`, or else the user's --context, to each `wdrip` command in the message.

    Without it, a copied command would act on the current context's bucket, or its cluster of the same name.
    """
    name = name or advised_context.get()
    return (
        _ADVISED.sub(lambda match: f"{match[0]} --context {shlex.quote(name)}", message) if name else message
    )
