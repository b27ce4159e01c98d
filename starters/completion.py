"""`wdrip completion SHELL`: print the shell completion script."""

import sys

import click
from click.shell_completion import get_completion_class

from starters.runtime.run import make_main


@click.command(name="completion")
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
def command(shell: str) -> None:
    """Print the completion script of SHELL, e.g. `source <(wdrip completion bash)`."""
    from starters.cli import command as wdrip  # the group itself loads this module

    completion = get_completion_class(shell)
    if completion is None:
        raise click.UsageError(f"click cannot complete {shell}")
    print(completion(wdrip, {}, "wdrip", "_WDRIP_COMPLETE").source())


main = make_main(command)

if __name__ == "__main__":
    sys.exit(main())
