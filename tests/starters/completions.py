"""Asks the command for shell completions."""

from click.testing import CliRunner

from starters import cli
from starters.runtime.run import HELP_OPTIONS


def completed(*arguments: str) -> list[str]:
    """What bash offers for the last of these words."""
    environment = {
        "_WDRIP_COMPLETE": "bash_complete",
        "COMP_WORDS": " ".join(["wdrip", *arguments]),
        "COMP_CWORD": str(len(arguments)),
    }
    done = CliRunner().invoke(cli.command, prog_name="wdrip", env=environment, help_option_names=HELP_OPTIONS)
    assert done.exit_code == 0, done.exception
    return [item.removeprefix("plain,") for item in done.stdout.split()]
