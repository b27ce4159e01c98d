"""`wdrip watch`: follow the operations on a cluster."""

import asyncio
from collections.abc import Sequence

import click

from starters.options import cluster_name, in_context, output
from starters.run import run
from wdrip.errors import PermanentError
from wdrip.process_exit import exit_process


@click.command(name="watch")
@cluster_name()
@click.option("-f", "--follow", "forever", is_flag=True, help="Keep watching when nothing is left to do.")
@output("table", "json")
@in_context
def command(name: str, forever: bool, output: str) -> int:
    """Follow the operations on a cluster until nothing is left to do: create, scaling, healing, delete, …

    The exit code is 0 when they succeed, 1 with the reason when one fails or waits for a person. On a
    terminal a live table is shown, elsewhere one line for each change; with `-o json` each line is a document
    with the whole state. Ctrl-C stops watching, not the operation.
    """
    return asyncio.run(_watch(name, forever, documents=output == "json"))


async def _watch(name: str, forever: bool, *, documents: bool) -> int:
    from starters.client.cluster import expected
    from starters.client.management import needs_workflow, unkept, workflow_status
    from starters.client.session import find_record, load_config, open_bucket
    from starters.client.temporal import require_worker, rpc_errors_in_words
    from starters.view.follow import follow
    from starters.view.stack_resources import StackResources
    from wdrip.clients.temporal.connection import connect

    config = load_config()
    provider = config.provider()
    client = await connect(config)
    await require_worker(client)
    with rpc_errors_in_words(name):
        status = await workflow_status(client, name)
    if status is None:
        record = await asyncio.to_thread(lambda: find_record(open_bucket(provider), name))
        if record is not None and needs_workflow(record.phase):
            raise PermanentError(unkept(name, record.phase, status))
    meant = await expected(provider, name)
    resources = StackResources(provider)
    return await follow(client, name, meant, resources, forever=forever, documents=documents)


def main(argv: Sequence[str] | None = None) -> int:
    """Run the verb with `argv` and give its exit code."""
    return run(command, argv, name="wdrip watch")


if __name__ == "__main__":
    exit_process(main())
