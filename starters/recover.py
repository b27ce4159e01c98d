"""`wdrip recover`: recover a cluster from a backup."""

import asyncio
import getpass
from datetime import datetime
from typing import TYPE_CHECKING

import click

from starters.runtime.run import make_main
from starters.runtime.terminal import require_terminal
from starters.shared.local_data import local_volumes_option
from starters.shared.options import (
    at_option,
    complete_dates,
    complete_names,
    context_option,
    name_argument,
    output_option,
    wait_option,
)
from wdrip.errors import InvalidInput
from wdrip.process_exit import exit_process

if TYPE_CHECKING:
    from wdrip.models.recovery.plan import RecoverRequest


@click.command(name="recover")
@name_argument(help="The cluster to recover; its network and load balancer are used.")
@click.option(
    "-f",
    "--from",
    "source",
    metavar="NAME",
    help="Recover from this other cluster, which may be deleted; NAME itself means an earlier one.",
    shell_complete=complete_names,
)
@click.option(
    "--backup",
    "date",
    metavar="DATE",
    help="Date of a snapshot; by default etcd's remaining data, or else the newest backup with its deltas.",
    shell_complete=complete_dates,
)
@at_option
@click.option(
    "--sizes",
    type=click.Choice(["now", "backup"]),
    default="now",
    show_default=True,
    help="Numbers of masters and workers: as last requested, or the backup's; surplus machines are removed.",
)
@click.option(
    "--yes", is_flag=True, help="Do not ask. An older or doubted state still waits for `wdrip approve`."
)
@click.option(
    "--allow-shared-resources",
    "allow_shared",
    is_flag=True,
    help="With -f: continue even if that cluster still runs and has load balancers or cloud volumes.",
)
@local_volumes_option
@wait_option(default=True)
@output_option()
@context_option
def command(
    *,
    name: str,
    source: str | None,
    date: str | None,
    at: datetime | None,
    sizes: str,
    yes: bool,
    allow_shared: bool,
    delete_local_volumes: bool,
    wait: bool,
    output: str,
) -> int:
    """Recover a cluster from its own backup, or with -f from another cluster's.

    Shows what would be lost, and asks first. Nothing old is destroyed before the new master is verified.
    An old machine with local data is held, stopped, until you release it.
    """
    if allow_shared and not source:
        raise InvalidInput("--allow-shared-resources", "applies only with --from", "leave it out")
    request = _build_request(source or "", date, sizes, yes, allow_shared)
    request = request.model_copy(update={"at": at, "delete_local_volumes": delete_local_volumes})
    require_terminal(yes)
    from starters.shared.recovery import run_recovery

    return asyncio.run(run_recovery(name, request, wait, output))


def _build_request(
    source: str, date: str | None, sizes: str, yes: bool, allow_shared: bool
) -> "RecoverRequest":
    from pydantic import ValidationError

    from wdrip.models.recovery.plan import RecoverRequest, SizesChoice

    try:
        return RecoverRequest(
            source=source,
            date=date,
            sizes=SizesChoice(sizes),
            consented=yes,
            allow_shared_resources=allow_shared,
            requested_by=getpass.getuser(),
        )
    except ValidationError:
        raise InvalidInput(
            "--backup", f"`{date}` is not a date", "write it as `wdrip get -r backup` does: 20211002-1024"
        ) from None


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
