"""`wdrip approve`: approve the recovery that wdrip offers, e.g. after etcd lost its quorum."""

import asyncio
import getpass

import click

from starters.runtime.logging import log
from starters.runtime.run import DONE, make_main
from starters.runtime.terminal import require_terminal
from starters.shared.local_data import local_volumes_option
from starters.shared.options import context_option, name_argument, output_option, wait_option
from starters.view.documents import TABLES
from wdrip.errors import InvalidInput
from wdrip.process_exit import exit_process


@click.command(name="approve")
@name_argument()
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@click.option(
    "--allow-shared-resources",
    "allow_shared",
    is_flag=True,
    help="Continue even if the backup's cluster still runs and has load balancers or cloud volumes.",
)
@local_volumes_option
@wait_option(default=True)
@output_option()
@context_option
def command(
    name: str, yes: bool, allow_shared: bool, delete_local_volumes: bool, wait: bool, output: str
) -> int:
    """Show the recovery that waits for approval, ask for confirmation, and start it."""
    require_terminal(yes)
    return asyncio.run(_approve(name, yes, allow_shared, delete_local_volumes, wait, output))


async def _approve(
    name: str, yes: bool, allow_shared: bool, deletes_volumes: bool, wait: bool, output: str
) -> int:
    from starters.client.cluster import find_cluster, query_offer, request_approve, require_same_cluster
    from starters.client.session import load_config
    from starters.client.settings import warn_of_pause
    from starters.client.temporal import connect_with_worker, translate_rpc_errors
    from starters.view.follow import follow
    from starters.view.offers import ask_approval, print_plan
    from wdrip.models.recovery.plan import ApproveRequest

    config = load_config()
    provider = config.provider()
    client = await connect_with_worker(config)
    record, ref = await find_cluster(client, provider, name)
    with translate_rpc_errors(name):
        response = await query_offer(client, name)
    require_same_cluster(name, ref, response)
    offer = response.offer
    if offer is None or offer.approved_by:
        raise InvalidInput("--name", f"no recovery of {name} waits for approval", f"see `wdrip watch {name}`")
    print_plan(offer.plan, output, deletes_volumes=deletes_volumes)
    warn_of_pause(record)
    if refusal := offer.plan.check_sharing(allowed=allow_shared):
        raise refusal
    if not yes and not ask_approval(offer, ref):
        log("nothing was changed; the recovery still waits for approval")
        return DONE
    approval = ApproveRequest(
        offered=offer.at,
        restores=offer.plan.backup.date,
        allow_shared_resources=allow_shared,
        delete_local_volumes=deletes_volumes,
        approved_by=getpass.getuser(),
        **dict(ref),
    )
    for note in (await request_approve(client, name, approval)).notes:
        log(f"note: {note}")
    log(f"watch the recovery with command:  [ wdrip watch --name {name} ]")
    if not wait:
        return DONE
    return await follow(client, name, ref, provider, on_stderr=output not in TABLES)


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
