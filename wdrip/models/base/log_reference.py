"""Formats the `wdrip logs` command with which a failure's message refers to its stored log."""

import re

from wdrip import names

NOT_STORED = "not stored"

REFERENCE = re.compile(rf"; log: (?:`wdrip logs \S{{1,80}} \S{{1,80}}`|{NOT_STORED})")
"""Matches what `append_log_reference` appends."""

QUOTE_BYTES = 440
"""How much of a failed script's output a message quotes before the reference."""


def log_id(key: str) -> str:
    """Return the ID of the log at this bucket key, e.g. `20260102-101500-join-cluster-ab12`."""
    return key.rpartition("/")[2].removesuffix(".log")


def log_script(key: str) -> str:
    """Return the script that wrote the log, e.g. `join-cluster`."""
    return "-".join(log_id(key).split("-")[2:-1])


def log_command(key: str) -> str:
    """Return the command that prints the log, in backticks."""
    cluster = key.removeprefix(names.LOGS_PREFIX).partition("/")[0]
    return f"`wdrip logs {cluster} {log_id(key)}`"


def append_log_reference(message: str, key: str) -> str:
    """Append the command that prints the log. `key` is empty if the log could not be stored."""
    return f"{message}; log: {log_command(key) if key else NOT_STORED}"
