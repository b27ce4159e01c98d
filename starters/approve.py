"""`wdrip approve`: consent to the recovery that wdrip offers, e.g. after a lost quorum."""

import asyncio
import getpass
from collections.abc import Sequence

import click

from starters.options import cluster_name, in_context, output, waits
from starters.run import DONE, run
from starters.view.documents import TABLES
from wdrip.errors import InvalidInput
from wdrip.process_exit import exit_process


@click.command(name="approve")
@cluster_name()
@click.option("--yes", is_flag=True, help="Do not ask.")
@click.option(
    "--allow-shared-resources",
    "allow_shared",
    is_flag=True,
    help="Go ahead although the backup's cluster still runs and has load balancers or cloud volumes.",
)
@waits(default=True)
@output()
@in_context
def command(name: str, yes: bool, allow_shared: bool, wait: bool, output: str) -> int:
    """Show the recovery that waits for consent, ask for consent, and start it."""
    from starters.view.offers import require_terminal

    require_terminal(yes)
    return asyncio.run(_approve(name, yes, allow_shared, wait, output))


async def _approve(name: str, yes: bool, allow_shared: bool, wait: bool, output: str) -> int:
    from starters.client.cluster import find_cluster, query_offer, request_approve, require_same
    from starters.client.session import load_config
    from starters.client.temporal import require_worker, rpc_errors_in_words
    from starters.log import log
    from starters.view.follow import follow
    from starters.view.offers import consents, show
    from starters.view.stack_resources import StackResources
    from wdrip.clients.temporal.connection import connect
    from wdrip.models.recovery.plan import ApproveRequest

    config = load_config()
    provider = config.provider()
    client = await connect(config)
    await require_worker(client)
    _, ref = await find_cluster(client, provider, name)
    with rpc_errors_in_words(name):
        offered = await query_offer(client, name)
    require_same(name, ref, offered)
    offer = offered.offer
    if offer is None or offer.approved_by:
        raise InvalidInput("--name", f"no recovery of {name} waits for approval", f"see `wdrip watch {name}`")
    show(offer.plan, output)
    if refusal := offer.plan.sharing_refusal(allowed=allow_shared):
        raise refusal
    if not yes and not consents(offer, ref):
        log("nothing was changed; the offer stays")
        return DONE
    approval = ApproveRequest(
        offered=offer.at,
        restores=offer.plan.backup.date,
        allow_shared_resources=allow_shared,
        approved_by=getpass.getuser(),
        **dict(ref),
    )
    for note in (await request_approve(client, name, approval)).notes:
        log(f"note: {note}")
    log(f"watch the recovery with command:  [ wdrip watch --name {name} ]")
    if not wait:
        return DONE
    return await follow(client, name, ref, StackResources(provider), aside=output not in TABLES)


def main(argv: Sequence[str] | None = None) -> int:
    """Run the verb with `argv` and give its exit code."""
    return run(command, argv, name="wdrip approve")


if __name__ == "__main__":
    exit_process(main())
