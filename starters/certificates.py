"""`wdrip certificates renew`: new certificates for a cluster's masters, before the old ones expire."""

import asyncio
from collections.abc import Sequence
from datetime import UTC, datetime

import click

from starters.options import cluster_name, in_context
from starters.run import DONE, run
from wdrip.process_exit import exit_process


@click.group(name="certificates")
def command() -> None:
    """Renew the certificates of a cluster's masters.

    wdrip renews them by itself a month before they expire; `wdrip get -r certificates NAME` lists them.
    """


@command.command(name="renew", short_help="renew them now, one master at a time")
@cluster_name()
@in_context
def renew(name: str) -> int:
    """Renew them now, one master at a time: its API server restarts while another one serves."""
    from starters.client.settings import configure
    from starters.log import log
    from wdrip.models.cluster.settings import Settings

    asyncio.run(configure(name, Settings(certificates_after=datetime.now(UTC))))
    log(f"watch it with command:  [ wdrip watch --name {name} ]")
    return DONE


def main(argv: Sequence[str] | None = None) -> int:
    """Run the verb with `argv` and give its exit code."""
    return run(command, argv, name="wdrip certificates")


if __name__ == "__main__":
    exit_process(main())
