"""The value of the --context option."""

import click

CONTEXT = "wdrip.context"
"""Key under which click's own context stores it."""


def chosen_context() -> str | None:
    """Return the value of --context; None if the environment or the file selects the context."""
    context = click.get_current_context(silent=True)
    return None if context is None else context.meta.get(CONTEXT)
