"""`wdrip scale`: set how many masters a cluster has."""

import asyncio
import getpass
from typing import TYPE_CHECKING

import click

from starters.runtime.logging import log
from starters.runtime.run import DONE, FAILED, make_main, print_error
from starters.shared.options import context_option, name_argument, wait_option
from wdrip import names
from wdrip.errors import InvalidInput, WdripError
from wdrip.process_exit import exit_process

if TYPE_CHECKING:
    from temporalio.client import Client

    from wdrip.models.cluster.record import ClusterRecord
    from wdrip.models.cluster.reference import ClusterRef
    from wdrip.models.config.provider import Provider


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
    A master with local data is not removed until you release it.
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
    is_scale_down = target < len(_list_masters(record))
    if is_scale_down:
        await _log_local_data(client, ref, record)
    log(f"watch it with command:  [ wdrip watch --name {name} ]")
    if not wait:
        return DONE
    code = await follow(client, name, ref, provider, scale=True)
    if code != DONE or not is_scale_down:
        return code
    holds = await asyncio.to_thread(_list_holds, provider, name, target)
    for hold in holds:
        print_error(f"the scale-down of {name} is not complete: {hold}")
    return FAILED if holds else DONE


async def _log_local_data(client: "Client", ref: "ClusterRef", record: "ClusterRecord") -> None:
    """Name the masters that a scale-down keeps for their local data."""
    from starters.client.cluster import request_local_data

    try:
        data = await request_local_data(client, ref, record, _list_masters(record))
    except WdripError as error:
        # The request is accepted, and the worker checks each master itself.
        log(f"warning: the masters' local data cannot be shown: {error}")
        return
    if data.needs_consent:
        for loss in data.losses:
            log(f"note: local data on {loss}")
        log("note: masters without local data are removed first, and the others are held until you consent")


def _list_holds(provider: "Provider", name: str, target: int) -> list[str]:
    """Return why each held master stays; empty if the cluster has no more masters than `target`."""
    from starters.client.last_seen import read_memory
    from starters.client.session import open_bucket, require_running
    from wdrip.models.api.conditions import Reason

    bucket = open_bucket(provider)
    record = require_running(bucket, name)
    masters = _list_masters(record)
    stored = read_memory(bucket, record) if len(masters) > target else None
    actions = stored.memory.actions_needed if stored else ()
    return [one.message for one in actions if one.reason == Reason.MACHINE_HELD and one.subject in masters]


def _list_masters(record: "ClusterRecord") -> list[str]:
    return [machine.instance_id for machine in record.machines if machine.role == names.ROLE_MASTER]


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
