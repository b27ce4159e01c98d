"""`wdrip adopt`: keep clusters that nobody keeps, e.g. after Temporal's database was lost."""

import asyncio
import getpass
from collections.abc import Sequence
from typing import TYPE_CHECKING

import click

from starters.options import cluster_name, in_context
from starters.run import DONE, FAILED, run
from wdrip.errors import PermanentError, WdripError
from wdrip.process_exit import exit_process

if TYPE_CHECKING:
    from temporalio.client import Client

    from starters.client.management import Keeping
    from wdrip.models.cluster.record import ClusterRecord
    from wdrip.models.config.provider import Provider

_AT_ONCE = 20
"""Clusters that are adopted at the same time: their first passes load the worker."""


@click.command(name="adopt")
@cluster_name(required=False)
@click.option("--all", "every", is_flag=True, help="Adopt each cluster of the context that nobody keeps.")
@click.option(
    "--take-over",
    is_flag=True,
    help="Also adopt clusters that another installation of wdrip keeps: it stops changing them.",
)
@in_context
def command(name: str | None, every: bool, take_over: bool) -> int:
    """Keep clusters that nobody keeps, e.g. after Temporal's database was lost.

    The bucket has what wdrip must know of a cluster. No machine and nothing in a cluster is changed.
    """
    if every == bool(name):
        raise click.UsageError("name one cluster, or write --all")
    return asyncio.run(_adopt(name, take_over))


async def _adopt(name: str | None, take_over: bool) -> int:
    from starters.client.management import look, remedy_for
    from starters.client.session import NO_CLUSTERS, list_records, load_config, open_bucket, require_record
    from starters.client.temporal import require_worker
    from starters.log import log
    from wdrip.clients.temporal.connection import connect
    from wdrip.clients.temporal.workflow_service import Service
    from wdrip.models.cluster.record import Phase

    config = load_config()
    provider = config.provider()
    client = await connect(config)
    await require_worker(client)
    bucket = open_bucket(provider)
    if name is not None:
        record = await asyncio.to_thread(lambda: require_record(bucket, name))
        log(await _keep(client, provider, record, take_over))
        return DONE
    records, not_understood = await asyncio.to_thread(lambda: list_records(bucket))
    for each, why in not_understood.items():
        log(f"{each}: not adopted: {why}")
    found = await look(Service(client.namespace, client.workflow_service), records)
    if not records and not not_understood:
        log(NO_CLUSTERS)
    gate = asyncio.Semaphore(_AT_ONCE)

    async def adopted(record: "ClusterRecord", keeping: "Keeping") -> bool:
        async with gate:
            try:
                running = record.phase is Phase.RUNNING
                # The command that continues a cluster is rejected while another installation owns it.
                if not keeping.orphaned or not (running or take_over):
                    raise PermanentError(keeping.detail)
                result = await _keep(client, provider, record, take_over)
            except WdripError as error:
                log(f"{record.name}: not adopted: {error}")
                return False
        log(result if running else f"{result}: {remedy_for(record.name, record.phase)}")
        return running

    asked = [(each, found[each.name]) for each in records if each.name in found]
    done = await asyncio.gather(*(adopted(*each) for each in asked if not each[1].kept))
    return DONE if all(done) and not not_understood else FAILED


async def _keep(client: "Client", provider: "Provider", record: "ClusterRecord", take_over: bool) -> str:
    """The result, in words. Raises WdripError when the cluster is not kept now."""
    from starters.client.cluster import request_adopt
    from starters.client.session import ref_of
    from wdrip.models.cluster.record import Phase
    from wdrip.models.cluster.requests import AdoptRequest

    ref = ref_of(provider, record)
    request = AdoptRequest(take_over=take_over, requested_by=getpass.getuser(), **dict(ref))
    accepted = await request_adopt(client, request, record)
    done = "is kept" if record.phase is Phase.RUNNING else f"({record.phase}) belongs to this installation"
    return "; ".join([f"{record.name} {done}", *accepted.notes])


def main(argv: Sequence[str] | None = None) -> int:
    """Run the verb with `argv` and give its exit code."""
    return run(command, argv, name="wdrip adopt")


if __name__ == "__main__":
    exit_process(main())
