"""`wdrip delete`: remove a cluster and everything that belongs to it."""

import asyncio
import getpass
import sys
from typing import TYPE_CHECKING

import click

from starters.runtime.logging import log
from starters.runtime.run import DONE, make_main
from starters.runtime.terminal import require_terminal, wrap_for_terminal
from starters.shared.local_data import local_volumes_option, require_consent
from starters.shared.options import context_option, name_argument, wait_option
from starters.view.local_data import describe_loss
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
@local_volumes_option
@context_option
def command(name: str, *, yes: bool, **options: bool) -> int:
    """Delete a cluster: machines, network, addresses, roles, secrets.

    Names the local data that is lost, and asks. Unless the backups are deleted too, a last one is taken.
    """
    require_terminal(yes)
    return asyncio.run(_delete(name, yes=yes, **options))


def _confirm(name: str, ref: "ClusterRef", losses: list[str], *, delete_backups: bool) -> None:
    question = f"This permanently deletes cluster {name} ({ref.describe()})"
    question += (
        f", and every backup under the name {name}, also of earlier clusters."
        if delete_backups
        else "; its backups are retained."
    )
    if losses:
        question = f"{describe_loss(losses)}\n{question}"
    question = wrap_for_terminal(f"{question} Type its name to continue", sys.stderr, len(f": {name}"))
    answer = click.prompt(question, err=True)
    if answer != name:
        raise InvalidInput("confirmation", f"`{answer}` is not `{name}`", "nothing was deleted; try again")


async def _delete(
    name: str, *, force: bool, delete_backups: bool, delete_local_volumes: bool, wait: bool, yes: bool
) -> int:
    from starters.client.cluster import find_cluster, request_delete, request_local_data
    from starters.client.leftovers import describe_leftovers, describe_subscriptions
    from starters.client.session import load_config
    from starters.client.temporal import connect_with_worker
    from starters.view.follow import follow
    from wdrip.models.cluster.local_data import LocalData
    from wdrip.models.cluster.requests import DeleteRequest

    config = load_config()
    provider = config.provider()
    client = await connect_with_worker(config)
    record, ref = await find_cluster(client, provider, name)
    leftovers = await asyncio.to_thread(describe_leftovers, provider, record) if record else []
    if record and (subscriptions := await asyncio.to_thread(describe_subscriptions, provider, record)):
        log(f"warning: {subscriptions}")
    data = await request_local_data(client, ref, record) if record else LocalData()
    if data.needs_consent:
        require_consent(data.losses, yes=yes, delete_local_volumes=delete_local_volumes)
    if yes:
        log(f"delete cluster [{name}]: {ref.describe()}")
        for loss in data.losses:
            log(f"warning: lost with {loss}")
    else:
        _log_leftovers(
            leftovers, "to have them removed, first delete the cluster's Services and volume claims"
        )
        _confirm(name, ref, data.losses, delete_backups=delete_backups)
    request = DeleteRequest(
        force=force,
        delete_backups=delete_backups,
        # An answer covers the data that its question named, and nothing that has appeared since.
        delete_local_volumes=delete_local_volumes if yes else bool(data.needs_consent),
        premises="" if yes else data.premises,
        requested_by=getpass.getuser(),
        **dict(ref),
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
