"""`wdrip pause`: make wdrip leave a cluster alone for a while."""

import asyncio
from datetime import timedelta

import click

from starters.runtime.logging import log
from starters.runtime.run import DONE, make_main
from starters.shared.options import Duration, context_option, name_argument
from wdrip.process_exit import exit_process


@click.command(name="pause")
@name_argument()
@click.option(
    "--for",
    "duration",
    type=Duration(),
    metavar="TIME",
    default="2h",
    show_default=True,
    help="How long the pause lasts from now, e.g. 30m; at most 7d.",
)
@click.option("--reason", metavar="TEXT", default="", help="The reason, which is shown with the pause.")
@click.option("--wait", is_flag=True, help="Wait until a step that is still running has ended.")
@context_option
def command(name: str, duration: timedelta, reason: str, wait: bool) -> int:
    """Pause a cluster's healing, scaling and automatic recovery for a limited time.

    Observation, backups and notifications go on, and `recover`, `approve` and `delete` still run. The pause
    ends by itself, or with `wdrip resume`. Pausing a paused cluster sets a new end.
    """
    from starters.client.settings import pause
    from wdrip.models.cluster.pause import check_pause

    seconds = int(duration.total_seconds())
    # An argument that is not UTF-8 has characters that JSON cannot hold.
    reason = reason.encode(errors="replace").decode()
    if problem := check_pause(seconds, reason, ("--for", "--reason")):
        raise problem
    asyncio.run(pause(name, seconds, reason, wait=wait))
    log(f"end the pause with command:  [ wdrip resume {name} ]")
    return DONE


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
