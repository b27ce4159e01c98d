"""Asking for consent to the loss of local data, which `--yes` alone never gives."""

from collections.abc import Sequence

import click

from starters.runtime.terminal import confirm
from starters.view.local_data import describe_loss
from wdrip.errors import InvalidInput

_MAX_IN_ERROR = 5

local_volumes_option = click.option(
    "--delete-local-volumes",
    is_flag=True,
    help="Consent to the loss of the local data that the command names; --yes does not.",
)


def confirm_loss(question: str, losses: Sequence[str]) -> bool:
    """Ask a yes/no question that first names the local data, if any. A yes is consent to its loss."""
    return confirm(f"{describe_loss(losses)}\n{question}" if losses else question)


def require_consent(losses: Sequence[str], *, yes: bool, delete_local_volumes: bool) -> None:
    """Raise InvalidInput if local data would be lost, no question is asked, and the option is missing."""
    if losses and yes and not delete_local_volumes:
        # Imported here, because it loads pydantic, which `wdrip --help` does not need.
        from wdrip.models.base.text import abbreviate_list

        problem = f"does not cover the loss of local data: {abbreviate_list(losses, _MAX_IN_ERROR)}"
        raise InvalidInput("--yes", problem, "copy the data that you need, and add --delete-local-volumes")
