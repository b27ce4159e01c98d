"""`wdrip resume`: end a cluster's pause."""

import asyncio

import click

from starters.runtime.logging import log
from starters.runtime.run import DONE, make_main
from starters.shared.options import context_option, name_argument
from wdrip.process_exit import exit_process


@click.command(name="resume")
@name_argument()
@context_option
def command(name: str) -> int:
    """End a cluster's pause now. Healing and scaling continue; unhealthy machines get new grace periods."""
    from starters.client.settings import resume

    asyncio.run(resume(name))
    log(f"watch it with command:  [ wdrip watch --name {name} ]")
    return DONE


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
