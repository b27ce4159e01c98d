"""`wdrip adopt`: resume managing unmanaged clusters, e.g. after Temporal's database was lost."""

import asyncio
import getpass
from typing import TYPE_CHECKING

import click

from starters.runtime.logging import log
from starters.runtime.run import DONE, FAILED, make_main
from starters.shared.options import context_option, name_argument
from wdrip.errors import PermanentError, WdripError
from wdrip.process_exit import exit_process

if TYPE_CHECKING:
    from temporalio.client import Client

    from starters.client.management import ManagementState
    from wdrip.models.cluster.record import ClusterRecord
    from wdrip.models.config.provider import Provider

_MAX_PARALLEL = 20
"""Clusters adopted at the same time: their first reconcile passes put load on the worker."""


@click.command(name="adopt")
@name_argument(required=False)
@click.option("--all", "adopt_all", is_flag=True, help="Adopt every unmanaged cluster of the context.")
@click.option(
    "--take-over",
    is_flag=True,
    help="Also adopt clusters that another wdrip installation manages, which then stops managing them.",
)
@context_option
def command(name: str | None, adopt_all: bool, take_over: bool) -> int:
    """Resume managing unmanaged clusters, e.g. after Temporal's database was lost.

    The bucket has everything that wdrip needs for this. No machine and nothing in a cluster is changed.
    """
    if (adopt_all and name) or not (adopt_all or name):
        raise click.UsageError("name one cluster, or write --all")
    return asyncio.run(_adopt(name, take_over))


async def _adopt(name: str | None, take_over: bool) -> int:
    """Adopt the named cluster, or else every cluster in the bucket that has no workflow."""
    from starters.client.management import observe_management, suggest_command
    from starters.client.session import NO_CLUSTERS, list_records, load_config, open_bucket, require_record
    from starters.client.temporal import connect_with_worker
    from wdrip.clients.temporal.workflow_service import Service
    from wdrip.models.cluster.record import Phase

    config = load_config()
    provider = config.provider()
    client = await connect_with_worker(config)
    bucket = open_bucket(provider)
    if name is not None:
        record = await asyncio.to_thread(lambda: require_record(bucket, name))
        log(await _adopt_one(client, provider, record, take_over))
        return DONE
    records, not_understood = await asyncio.to_thread(lambda: list_records(bucket))
    for cluster, why in not_understood.items():
        log(f"{cluster}: not adopted: {why}")
    states = await observe_management(Service(client.namespace, client.workflow_service), records)
    if not records and not not_understood:
        log(NO_CLUSTERS)
    slots = asyncio.Semaphore(_MAX_PARALLEL)

    async def try_adopt(record: "ClusterRecord", management: "ManagementState") -> bool:
        """Adopt the cluster and log the result. Return True if it is now managed and Running."""
        async with slots:
            try:
                running = record.phase is Phase.RUNNING
                # A cluster that is not Running needs a takeover before it can be recovered or deleted.
                can_adopt = management.orphaned and (running or take_over)
                if not can_adopt:
                    raise PermanentError(management.detail)
                result = await _adopt_one(client, provider, record, take_over)
            except WdripError as error:
                log(f"{record.name}: not adopted: {error}")
                return False
        log(result if running else f"{result}: {suggest_command(record.name, record.phase)}")
        return running

    unmanaged = [record for record in records if record.name in states and not states[record.name].managed]
    adopted = await asyncio.gather(*(try_adopt(record, states[record.name]) for record in unmanaged))
    return DONE if all(adopted) and not not_understood else FAILED


async def _adopt_one(client: "Client", provider: "Provider", record: "ClusterRecord", take_over: bool) -> str:
    """Adopt one cluster and return the message to log. Raises WdripError if it is not adopted."""
    from starters.client.cluster import request_adopt
    from starters.client.session import cluster_ref
    from wdrip.models.cluster.record import Phase
    from wdrip.models.cluster.requests import AdoptRequest

    ref = cluster_ref(provider, record)
    request = AdoptRequest(take_over=take_over, requested_by=getpass.getuser(), **dict(ref))
    accepted = await request_adopt(client, request, record)
    outcome = (
        "is managed" if record.phase is Phase.RUNNING else f"({record.phase}) belongs to this installation"
    )
    return "; ".join([f"{record.name} {outcome}", *accepted.notes])


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
