"""The `wdrip` command. A subcommand's module is imported only when it is used, so that help is fast."""

import gc
import importlib
from collections.abc import Sequence
from typing import NoReturn

import click
from click.shell_completion import CompletionItem

from starters.runtime.commands import COMMANDS, SUGGESTED_COMMANDS, find_similar, unknown_word_error
from starters.runtime.run import run
from starters.shared.options import context_option
from wdrip import __version__
from wdrip.process_exit import exit_process

BANNER = r"""
            _         _
           | |       (_)
 _ _ _   __| |  ____  _  ____
| | | | / _  | / ___)| ||  _ \
| | | |( (_| || |    | || |_| |
 \___/  \____||_|    |_||  __/
                        |_|
"""


class LazyCommands(click.Group):
    """A group whose commands are modules of this package, imported on first use."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        del ctx
        return sorted(COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Import and return the command; None if there is no such command."""
        del ctx
        if cmd_name not in COMMANDS:
            return None
        command = importlib.import_module(f"starters.{cmd_name}").command
        if not isinstance(command, click.Command):
            raise TypeError(f"starters.{cmd_name}.command is not a click command")
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Resolve the command, and suggest a similar one if it is unknown."""
        written = args[0]
        if written not in COMMANDS and not written.startswith("-"):
            raise unknown_word_error(
                "command", written, SUGGESTED_COMMANDS.get(written) or find_similar(written, COMMANDS), ctx
            )
        return super().resolve_command(ctx, args)

    def format_usage(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        formatter.write("wdrip creates and manages infrastructure agnostic Kubernetes clusters")
        formatter.write(BANNER + "\n")
        super().format_usage(ctx, formatter)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands without importing them."""
        del ctx
        with formatter.section("Available Commands"):
            formatter.write_dl([(name, COMMANDS[name]) for name in sorted(COMMANDS)])

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Complete a command's name without importing any command."""
        # Skip `Group.shell_complete`, which loads the commands. Its base class completes the options.
        options = super(click.Group, self).shell_complete(ctx, incomplete)
        commands = [
            CompletionItem(name, help=COMMANDS[name])
            for name in sorted(COMMANDS)
            if name.startswith(incomplete)
        ]
        return commands + options


@click.group(
    cls=LazyCommands,
    context_settings={"max_content_width": 110},
    epilog='Use "wdrip [command] --help" for more information about a command.',
)
@click.version_option(__version__, message="%(version)s", help="Print the version.")
@context_option
def command() -> None:
    """Creates, maintains, heals and recovers clusters."""


def main(argv: Sequence[str] | None = None) -> int:
    return run(command, argv, name="wdrip")


def program() -> NoReturn:
    """Entry point of the `wdrip` script: run `main` and exit the process."""
    # Imports allocate many objects and almost no garbage. `wdrip status` allocates over 100,000, and one
    # garbage collection of them costs a twentieth of its import time.
    gc.set_threshold(400_000)
    exit_process(main())


if __name__ == "__main__":
    program()
