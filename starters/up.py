"""`wdrip up`: the local stack on this machine."""

import os
from pathlib import Path

import click

from starters.local.stack import DEFAULT_STATE, LocalStack
from starters.runtime.run import make_main
from wdrip.models.base.files.paths import expand_argument
from wdrip.process_exit import exit_process


@click.command(name="up")
@click.option(
    "--state",
    type=click.Path(path_type=Path),
    default=DEFAULT_STATE,
    show_default=True,
    help="Directory that holds the stack's state; each has its own ports and machines.",
)
def command(state: Path) -> None:
    """Start Temporal with its Web UI, the local cloud and a worker, unless they are running.

    A provider and a context for the local cloud are added to the configuration file. That context becomes
    current only if there was no file.
    """
    local_stack(state).up(print)


def local_stack(state: Path) -> LocalStack:
    """Return the stack of a state directory, with the configuration file that the environment names."""
    config = expand_argument("WDRIP_CONFIG", os.environ.get("WDRIP_CONFIG") or "~/.wdrip/config")
    return LocalStack(expand_argument("--state", state).resolve(), config)


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
