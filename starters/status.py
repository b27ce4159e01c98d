"""`wdrip status`: the health of clusters, and what they wait for."""

import asyncio
from collections.abc import Sequence
from typing import TYPE_CHECKING

import click

from starters.options import cluster_name, in_context, output
from starters.run import DONE, FAILED, NOT_YET, run, say
from starters.view.documents import TABLES, document, listing
from wdrip.errors import InvalidInput, PermanentError, TemporaryError
from wdrip.process_exit import exit_process

if TYPE_CHECKING:
    from starters.client.cluster_status import ClusterStatus
    from wdrip.models.config.provider import WdripConfig

_PAUSE_SECONDS = 2.0


@click.command(name="status")
@cluster_name(
    required=False,
    help="The cluster's name; without it all clusters of all contexts, or of that of --context, a line each.",
)
@output()
@click.option("--wait", is_flag=True, help="Wait until the cluster is healthy.")
@click.option(
    "--timeout",
    "seconds",
    metavar="SECONDS",
    type=click.FloatRange(min=0),
    default=1800,
    show_default=True,
    help="How long --wait waits at most.",
)
@in_context
def command(name: str | None, output: str, wait: bool, seconds: float) -> int:
    """Show a cluster's health and the reasons, what it waits for, masters, pools, backups and versions.

    Needs neither the cluster's API server nor Temporal. The exit code is 0 when everything is healthy, 3
    while an operation is running and nothing is wrong, 1 when something is wrong.
    """
    from starters.client.session import load_config

    if wait and not name:
        raise InvalidInput("--wait", "it waits for one cluster", "add its name")
    return asyncio.run(_status(load_config(), name, output, seconds if wait else 0))


async def _status(config: "WdripConfig", name: str | None, output: str, seconds: float) -> int:
    from starters.client.cluster_status import ClusterHealth, all_statuses, warn
    from starters.client.session import NO_CLUSTERS
    from starters.log import log

    codes = {ClusterHealth.HEALTHY: DONE, ClusterHealth.PROGRESSING: NOT_YET, ClusterHealth.UNHEALTHY: FAILED}
    if name is not None:
        status = await _awaited(config, name, seconds)
        if output in TABLES:
            from starters.view.status import print_tree

            print_tree(status, output)
        else:
            print(document("ClusterStatus", status.model_dump(mode="json"), output))
        if seconds and status.health is not ClusterHealth.HEALTHY and status.phase != "Failed":
            say(_after_timeout(status, seconds))
        return codes[status.health]
    found = await all_statuses(config)
    if output in TABLES:
        from starters.view.status_table import status_table

        print(status_table(found, output))
        for reminder in dict.fromkeys(line for each in found.statuses for line in each.reminders):
            log(f"reminder: {reminder}")
    else:
        shown = [each.model_dump(mode="json") for each in found.statuses]
        shown += [
            {"name": name, "context": context, "notUnderstood": why}
            for (name, context), why in found.not_understood.items()
        ]
        print(listing("ClusterStatus", shown, output))
    warn(found.unread)
    if found.unread or found.not_understood:
        return FAILED
    if not found.statuses:
        log(NO_CLUSTERS)
    health = {each.health for each in found.statuses}
    worst = [each for each in reversed(ClusterHealth) if each in health]
    return codes[worst[0]] if worst else DONE


def _after_timeout(status: "ClusterStatus", seconds: float) -> str:
    work = {
        True: "wdrip goes on with it",
        False: "nothing happens until it is managed again",
        None: "what was running goes on when Temporal and a worker answer",
    }[status.kept]
    name = status.name
    return f"{name} is not healthy after {seconds:g} s; {work}; follow it with `wdrip watch {name}`"


async def _awaited(config: "WdripConfig", name: str, seconds: float) -> "ClusterStatus":
    """The cluster's status; the first that is healthy, or cannot become so, or the last within so many
    seconds."""
    from starters.client.cluster_status import ClusterHealth, one_status
    from starters.log import log
    from wdrip.models.cluster.record import Phase

    clock = asyncio.get_running_loop().time
    deadline, warned = clock() + seconds, False
    while True:
        try:
            status = await one_status(config, name)
        except (TemporaryError, PermanentError) as error:
            missing = isinstance(error, InvalidInput) and error.field == "--name"
            if missing or clock() >= deadline:
                raise
            if not warned:
                log(f"{error}; waiting for an answer")
                warned = True
        else:
            over = status.health is ClusterHealth.HEALTHY or status.phase is Phase.FAILED
            if over or clock() >= deadline:
                return status
        await asyncio.sleep(_PAUSE_SECONDS)


def main(argv: Sequence[str] | None = None) -> int:
    """Run the verb with `argv` and give its exit code."""
    return run(command, argv, name="wdrip status")


if __name__ == "__main__":
    exit_process(main())
