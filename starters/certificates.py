"""`wdrip certificates renew`: new certificates for a cluster's masters, before the old ones expire."""

import asyncio
from datetime import UTC, datetime

import click

from starters.runtime.logging import log
from starters.runtime.run import DONE, make_main
from starters.shared.options import context_option, name_argument
from wdrip.process_exit import exit_process


@click.group(name="certificates")
def command() -> None:
    """Renew the certificates of a cluster's masters.

    wdrip renews them automatically a month before they expire; `wdrip get -r certificates NAME` lists them.
    """


@command.command(name="renew", short_help="renew them now, one master at a time")
@name_argument()
@context_option
def renew(name: str) -> int:
    """Renew the certificates now, one master at a time: its API server restarts while the others serve."""
    from starters.client.settings import configure
    from wdrip.models.cluster.settings import Settings

    asyncio.run(configure(name, Settings(certificates_after=datetime.now(UTC))))
    log(f"watch it with command:  [ wdrip watch --name {name} ]")
    return DONE


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
