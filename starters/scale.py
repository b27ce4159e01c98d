"""`wdrip scale`: set how many masters a cluster has."""

import asyncio
import getpass
from collections.abc import Sequence

import click

from starters.options import cluster_name, in_context, waits
from starters.run import DONE, run
from wdrip.errors import InvalidInput
from wdrip.process_exit import exit_process


@click.command(name="scale")
@cluster_name()
@click.option(
    "--target-count",
    "--replicas",
    "target",
    type=int,
    required=True,
    metavar="N",
    help="How many masters, 1 or more; an odd number such as 1, 3 or 5 is better than an even one.",
)
@waits(default=False)
@in_context
def command(name: str, target: int, wait: bool) -> int:
    """Set how many masters a cluster has, like `kubectl scale masterset masterset --replicas N`.

    Returns when the request is accepted. Masters are added and removed one at a time.
    """
    from wdrip.models.reconcile.master_replicas import check_replicas

    verdict = check_replicas(target)
    if not verdict.accepted:
        problem, _, remedy = verdict.message.partition("; ")
        raise InvalidInput("--target-count", problem, remedy)
    return asyncio.run(_scale(name, target, wait))


async def _scale(name: str, target: int, wait: bool) -> int:
    from starters.client.cluster import request_scale
    from starters.client.session import load_config, open_bucket, ref_of, require_running
    from starters.client.temporal import require_worker
    from starters.log import log
    from starters.view.follow import follow
    from starters.view.stack_resources import StackResources
    from wdrip.clients.temporal.connection import connect
    from wdrip.models.cluster.requests import ScaleRequest

    config = load_config()
    provider = config.provider()
    client = await connect(config)
    await require_worker(client)
    record = await asyncio.to_thread(lambda: require_running(open_bucket(provider), name))
    ref = ref_of(provider, record)
    request = ScaleRequest(target=target, requested_by=getpass.getuser(), **dict(ref))
    accepted = await request_scale(client, request, record)
    for note in accepted.notes:
        log(f"note: {note}")
    log(f"watch it with command:  [ wdrip watch --name {name} ]")
    return await follow(client, name, ref, StackResources(provider)) if wait else DONE


def main(argv: Sequence[str] | None = None) -> int:
    """Run the verb with `argv` and give its exit code."""
    return run(command, argv, name="wdrip scale")


if __name__ == "__main__":
    exit_process(main())
