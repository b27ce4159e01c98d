"""`wdrip protect`: protect a cluster from deletion by mistake."""

import asyncio

import click

from starters.runtime.logging import log
from starters.runtime.run import DONE, make_main
from starters.shared.options import context_option, name_argument
from wdrip.process_exit import exit_process


@click.command(name="protect")
@name_argument()
@click.option("--off", is_flag=True, help="Remove the protection.")
@context_option
def command(name: str, off: bool) -> int:
    """Reject `wdrip delete` and `wdrip recover -f` for this cluster, until `--off`."""
    from starters.client.settings import configure
    from wdrip.models.cluster.settings import Settings

    asyncio.run(configure(name, Settings(deletion_protection=not off)))
    log(f"cluster {name} is {'no longer ' if off else ''}protected from deletion")
    return DONE


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
