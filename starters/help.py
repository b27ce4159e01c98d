"""`wdrip help [COMMAND]`: the same as `wdrip COMMAND -h`."""

import sys

import click

from starters.runtime.commands import COMMANDS
from starters.runtime.run import HELP_OPTIONS, make_main


def _complete_commands(context: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    del context, parameter
    return [name for name in COMMANDS if name.startswith(incomplete)]


@click.command(name="help")
@click.argument("path", metavar="[COMMAND]...", nargs=-1, shell_complete=_complete_commands)
def command(path: tuple[str, ...]) -> None:
    """Show the help of a command, or of wdrip itself."""
    from starters.cli import command as wdrip  # the group itself loads this module

    wdrip.main([*path, "-h"], prog_name="wdrip", standalone_mode=False, help_option_names=HELP_OPTIONS)


main = make_main(command)

if __name__ == "__main__":
    sys.exit(main())
