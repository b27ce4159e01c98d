"""`wdrip watch`: follow the operations on a cluster."""

import asyncio
from typing import TYPE_CHECKING

import click

from starters.runtime.run import make_main
from starters.shared.options import context_option, name_argument, output_option
from wdrip.errors import PermanentError
from wdrip.process_exit import exit_process

if TYPE_CHECKING:
    from wdrip.models.config.provider import WdripConfig


@click.command(name="watch")
@name_argument()
@click.option("-f", "--follow", "forever", is_flag=True, help="Continue watching when nothing is left to do.")
@output_option("table", "json")
@context_option
def command(name: str, forever: bool, output: str) -> int:
    """Follow the operations on a cluster until nothing is left to do: create, scaling, healing, delete, …

    The exit code is 0 when they succeed, 1 with the reason when one fails or waits for the user. On a
    terminal it shows a live table. Elsewhere it prints a line when a step ends or becomes slow. With
    `-o json`, each line is a document with the whole state. Ctrl-C stops watching, not the operation.
    """
    from starters.client.session import load_config

    return asyncio.run(watch_cluster(load_config(), name, forever, documents=output == "json"))


async def watch_cluster(config: "WdripConfig", name: str, forever: bool, *, documents: bool) -> int:
    from starters.client.cluster import find_expected_ref
    from starters.client.management import describe_unmanaged, needs_workflow, workflow_status
    from starters.client.session import find_record, open_bucket
    from starters.client.temporal import connect_with_worker, translate_rpc_errors
    from starters.view.follow import follow

    provider = config.provider()
    client = await connect_with_worker(config)
    with translate_rpc_errors(name):
        status = await workflow_status(client, name)
    if status is None:
        record = await asyncio.to_thread(lambda: find_record(open_bucket(provider), name))
        if record is not None and needs_workflow(record.phase):
            raise PermanentError(describe_unmanaged(name, record.phase, status))
    expected = await find_expected_ref(provider, name)
    return await follow(client, name, expected, provider, forever=forever, documents=documents)


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
