"""`wdrip version`: print the version of wdrip."""

import sys

import click

from starters.runtime.run import make_main
from starters.shared.options import output_option
from starters.view.documents import TABLES, format_document
from wdrip import __version__


@click.command(name="version")
@output_option()
def command(output: str) -> None:
    """Print the version."""
    if output in TABLES:
        print(__version__)
        return
    print(format_document("Version", {"version": __version__}, output))


main = make_main(command)

if __name__ == "__main__":
    sys.exit(main())
