"""The options that `wdrip apply` and `wdrip upgrade` share."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import click

from starters.shared.options import context_option, output_option, wait_option
from wdrip.errors import InvalidInput


@dataclass(frozen=True)
class ChangeOptions:
    """Their values."""

    plan: bool
    yes: bool
    no_rehearsal: bool
    ignored_checks: tuple[str, ...]
    stop: bool
    wait: bool
    output: str

    def require_usable(self) -> None:
        """Raise InvalidInput if they contradict each other."""
        if self.plan and (self.yes or self.stop):
            other = "--yes" if self.yes else "--stop"
            raise InvalidInput("--plan", f"changes nothing, so it does not go with {other}", "leave one out")


def change_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add an option for each field of `ChangeOptions`."""
    decorators = (
        click.option(
            "--plan", is_flag=True, help="Show the plan and its preflight checks, and change nothing."
        ),
        click.option("--yes", is_flag=True, help="Do not ask."),
        click.option(
            "--no-rehearsal", is_flag=True, help="Do not rehearse a new minor version in a sandbox."
        ),
        click.option(
            "--ignore-preflight",
            "ignored_checks",
            metavar="CHECK",
            multiple=True,
            help="Treat the errors of this preflight check as warnings.",
        ),
        click.option("--stop", is_flag=True, help="Stop the running change instead."),
        wait_option(default=True),
        output_option(),
        context_option,
    )
    for decorate in reversed(decorators):
        function = decorate(function)
    return function
