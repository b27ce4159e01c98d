"""`wdrip status`: the health of clusters, and what they wait for."""

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING

import click

from starters.runtime.logging import log
from starters.runtime.run import DONE, FAILED, NOT_YET, make_main, print_error
from starters.shared.options import Seconds, context_option, name_argument, output_option
from starters.view.documents import TABLES, format_document, format_list
from wdrip.errors import InvalidInput, PermanentError, TemporaryError
from wdrip.process_exit import exit_process

if TYPE_CHECKING:
    from starters.client.status_models import ClusterStatus
    from wdrip.models.config.provider import WdripConfig

_PAUSE_SECONDS = 2.0


@click.command(name="status")
@name_argument(
    required=False,
    help="The cluster's name; without it, one line for each cluster of all contexts, or of --context.",
)
@output_option()
@click.option("--wait", is_flag=True, help="Wait until the cluster is healthy.")
@click.option(
    "--timeout",
    "seconds",
    metavar="TIME",
    type=Seconds(),
    default=1800,
    show_default=True,
    help="How long --wait waits at most: seconds, or e.g. 10m.",
)
@context_option
def command(name: str | None, output: str, wait: bool, seconds: float) -> int:
    """Show a cluster's health and the reasons, what it waits for, masters, pools, backups and versions.

    Needs neither the cluster's API server nor Temporal. The exit code is 0 when everything is healthy, 3
    while an operation is running and nothing is wrong, 1 when something is wrong.
    """
    from starters.client.session import load_config

    if wait and not name:
        raise InvalidInput("--wait", "applies to one cluster", "add the cluster's name")
    if name is None:
        return asyncio.run(_show_all(load_config(), output))
    return asyncio.run(_show_one(load_config(), name, output, seconds if wait else 0))


async def _show_one(config: "WdripConfig", name: str, output: str, seconds: float) -> int:
    """Wait up to `seconds` for the cluster to be healthy, print its status, and return the exit code."""
    from starters.client.status_models import ClusterHealth

    status = await _poll_status(config, name, seconds)
    if output in TABLES:
        from starters.view.status import print_tree

        print_tree(status, output)
    else:
        print(format_document("ClusterStatus", status.model_dump(mode="json"), output))
    if seconds and status.health is not ClusterHealth.HEALTHY and status.phase != "Failed":
        print_error(_describe_timeout(status, seconds))
    return _exit_code([status])


async def _show_all(config: "WdripConfig", output: str) -> int:
    from starters.client.cluster_status import read_all_statuses
    from starters.client.session import NO_CLUSTERS

    overview = await read_all_statuses(config)
    if output in TABLES:
        from starters.view.status_table import add_own_context, status_table

        current = ""
        with suppress(InvalidInput):
            current = config.current_context
        print(status_table(overview, output, current))
        for reminder in dict.fromkeys(
            add_own_context(line, status, current)
            for status in overview.statuses
            for line in status.reminders
        ):
            log(f"reminder: {reminder}")
    else:
        items = [status.model_dump(mode="json") for status in overview.statuses]
        items += [
            {"name": name, "context": context, "notUnderstood": why}
            for (name, context), why in overview.not_understood.items()
        ]
        print(format_list("ClusterStatus", items, output))
    for context, why in overview.unread.items():
        log(f"warning: context {context} cannot be read: {why}")
    if overview.unread or overview.not_understood:
        return FAILED
    if not overview.statuses:
        log(NO_CLUSTERS)
    return _exit_code(overview.statuses)


def _exit_code(statuses: "list[ClusterStatus]") -> int:
    """Return the exit code for the worst health."""
    from starters.client.status_models import ClusterHealth

    health = {status.health for status in statuses}
    if ClusterHealth.UNHEALTHY in health:
        return FAILED
    return NOT_YET if ClusterHealth.PROGRESSING in health else DONE


def _describe_timeout(status: "ClusterStatus", seconds: float) -> str:
    is_managed = status.kept
    work = {
        True: "wdrip continues to work on it",
        False: "nothing happens until it is managed again",
        None: "a running operation continues when Temporal and a worker answer",
    }[is_managed]
    name = status.name
    return f"{name} is not healthy after {seconds:g} s; {work}; follow it with `wdrip watch {name}`"


async def _poll_status(config: "WdripConfig", name: str, seconds: float) -> "ClusterStatus":
    """Poll until the cluster is healthy or Failed, or `seconds` have passed. Return the last status."""
    from starters.client.cluster_status import read_status
    from starters.client.status_models import ClusterHealth
    from wdrip.models.cluster.record import Phase

    clock = asyncio.get_running_loop().time
    deadline, warned = clock() + seconds, False
    while True:
        try:
            status = await read_status(config, name)
        except (TemporaryError, PermanentError) as error:
            no_such_cluster = isinstance(error, InvalidInput) and error.field == "--name"
            if no_such_cluster or clock() >= deadline:
                raise
            if not warned:
                log(f"{error}; waiting for an answer")
                warned = True
        else:
            is_final = status.health is ClusterHealth.HEALTHY or status.phase is Phase.FAILED
            if is_final or clock() >= deadline:
                return status
        await asyncio.sleep(_PAUSE_SECONDS)


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
