"""`wdrip protect`: protect a cluster from deletion by mistake."""

import asyncio
from collections.abc import Sequence

import click

from starters.options import cluster_name, in_context
from starters.run import DONE, run
from wdrip.process_exit import exit_process


@click.command(name="protect")
@cluster_name()
@click.option("--off", is_flag=True, help="End the protection.")
@in_context
def command(name: str, off: bool) -> int:
    """Reject `wdrip delete` and `wdrip recover -f` for this cluster, until `--off`."""
    from starters.client.settings import configure
    from starters.log import log
    from wdrip.models.cluster.settings import Settings

    asyncio.run(configure(name, Settings(deletion_protection=not off)))
    log(f"cluster {name} is {'no longer ' if off else ''}protected from deletion")
    return DONE


def main(argv: Sequence[str] | None = None) -> int:
    """Run the verb with `argv` and give its exit code."""
    return run(command, argv, name="wdrip protect")


if __name__ == "__main__":
    exit_process(main())
