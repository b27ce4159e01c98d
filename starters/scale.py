"""`wdrip scale`: set how many masters a cluster has."""

import asyncio
import getpass

import click

from starters.runtime.logging import log
from starters.runtime.run import DONE, make_main
from starters.shared.options import context_option, name_argument, wait_option
from wdrip.errors import InvalidInput
from wdrip.process_exit import exit_process


@click.command(name="scale")
@name_argument()
@click.option(
    "--target-count",
    "--replicas",
    "target",
    type=int,
    required=True,
    metavar="N",
    help="How many masters, 1 or more; an odd number such as 1, 3 or 5 is better than an even one.",
)
@wait_option(default=False)
@context_option
def command(name: str, target: int, wait: bool) -> int:
    """Set how many masters a cluster has, like `kubectl scale masterset masterset --replicas N`.

    Returns when the request is accepted. Up to two masters join at a time, and they leave one at a time.
    """
    from wdrip.models.reconcile.master_replicas import check_replicas

    result = check_replicas(target)
    if not result.accepted:
        raise InvalidInput("--target-count", result.problem, result.remedy)
    return asyncio.run(_scale(name, target, wait))


async def _scale(name: str, target: int, wait: bool) -> int:
    from starters.client.cluster import request_scale
    from starters.client.session import cluster_ref, load_config, open_bucket, require_running
    from starters.client.temporal import connect_with_worker
    from starters.view.follow import follow
    from wdrip.models.cluster.requests import ScaleRequest

    config = load_config()
    provider = config.provider()
    client = await connect_with_worker(config)
    record = await asyncio.to_thread(lambda: require_running(open_bucket(provider), name))
    ref = cluster_ref(provider, record)
    request = ScaleRequest(target=target, requested_by=getpass.getuser(), **dict(ref))
    accepted = await request_scale(client, request, record)
    for note in accepted.notes:
        log(f"note: {note}")
    log(f"watch it with command:  [ wdrip watch --name {name} ]")
    return await follow(client, name, ref, provider, scale=True) if wait else DONE


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
