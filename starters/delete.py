"""`wdrip delete`: remove a cluster and everything that belongs to it."""

import asyncio
import getpass
import sys
from typing import TYPE_CHECKING

import click

from starters.runtime.logging import log
from starters.runtime.run import DONE, make_main
from starters.runtime.terminal import require_terminal, wrap_for_terminal
from starters.shared.options import context_option, name_argument, wait_option
from wdrip.errors import InvalidInput
from wdrip.process_exit import exit_process

if TYPE_CHECKING:
    from wdrip.models.cluster.reference import ClusterRef


@click.command(name="delete")
@name_argument()
@click.option("--force", is_flag=True, help="Also delete a cluster that is being created.")
@click.option("--delete-backups/--keep-backups", help="Also delete every backup under the "
              "name, even of earlier clusters; by default they are retained.")  # fmt: skip
@wait_option(default=False)
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@context_option
def command(name: str, force: bool, delete_backups: bool, wait: bool, yes: bool) -> int:
    """Delete a cluster: machines, network, addresses, roles, secrets."""
    require_terminal(yes)
    return asyncio.run(_delete(name, force, delete_backups, wait, yes))


def _confirm(name: str, ref: "ClusterRef", *, delete_backups: bool) -> None:
    question = f"This permanently deletes cluster {name} ({ref.describe()})"
    question += (
        f", and every backup under the name {name}, also of earlier clusters."
        if delete_backups
        else "; its backups are retained."
    )
    question = wrap_for_terminal(f"{question} Type its name to continue", sys.stderr, len(f": {name}"))
    answer = click.prompt(question, err=True)
    if answer != name:
        raise InvalidInput("confirmation", f"`{answer}` is not `{name}`", "nothing was deleted; try again")


async def _delete(name: str, force: bool, delete_backups: bool, wait: bool, yes: bool) -> int:
    from starters.client.cluster import find_cluster, request_delete
    from starters.client.leftovers import describe_leftovers, describe_subscriptions
    from starters.client.session import load_config
    from starters.client.temporal import connect_with_worker
    from starters.view.follow import follow
    from wdrip.models.cluster.requests import DeleteRequest

    config = load_config()
    provider = config.provider()
    client = await connect_with_worker(config)
    record, ref = await find_cluster(client, provider, name)
    leftovers = await asyncio.to_thread(describe_leftovers, provider, record) if record else []
    if record and (subscriptions := await asyncio.to_thread(describe_subscriptions, provider, record)):
        log(f"warning: {subscriptions}")
    if yes:
        log(f"delete cluster [{name}]: {ref.describe()}")
    else:
        _log_leftovers(
            leftovers, "to have them removed, first delete the cluster's Services and volume claims"
        )
        _confirm(name, ref, delete_backups=delete_backups)
    request = DeleteRequest(
        force=force, delete_backups=delete_backups, requested_by=getpass.getuser(), **dict(ref)
    )
    accepted = await request_delete(client, name, request, record)
    for note in accepted.notes:
        log(f"note: {note}")
    log(f"watch cluster delete progress with command:  [ wdrip watch --name {name} ]")
    code = await follow(client, name, ref, provider) if wait else DONE
    _log_leftovers(
        leftovers, "release them in the console; turn off a load balancer's deletion protection first"
    )
    return code


def _log_leftovers(lines: list[str], remedy: str) -> None:
    if lines:
        for line in [*lines, remedy]:
            log(f"note: {line}")


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
