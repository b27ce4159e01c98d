"""`wdrip rollout`: move the clusters to another version of wdrip, show the progress, and move them back."""

import asyncio
import math
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING

import click

from starters.options import in_context, output
from starters.run import DONE, FAILED, run
from starters.view.documents import TABLES, listing
from wdrip.process_exit import exit_process

if TYPE_CHECKING:
    from temporalio.client import Client

_build_id = click.option(
    "--build-id", "named", metavar="VERSION", default="", help="The version to use; see `status`."
)
_force = click.option(
    "--force", is_flag=True, help="Also move clusters of which it cannot be read which features they use."
)


@click.group(name="rollout")
def command() -> None:
    """Move the clusters to another version of wdrip, gradually, and back.

    Workers of both versions run side by side meanwhile. A cluster moves between two steps: a step ends on the
    version on which it began. No cluster moves to a version that lacks a feature which it uses.
    """


@command.command(name="status", short_help="show which version keeps how many clusters")
@click.option("-w", "--watch", is_flag=True, help="Wait until every cluster is on its intended version.")
@click.option(
    "--timeout",
    metavar="SECONDS",
    type=click.FloatRange(min=0),
    default=0,
    help="Limit of --watch; 0: none.",
)
@output()
@in_context
def status(watch: bool, timeout: float, output: str) -> int:
    """Show which version keeps how many clusters, and whose workers may be stopped."""
    return asyncio.run(_status(watch, timeout or math.inf, output))


@command.command(name="ramp", short_help="move a share of the clusters to a new version")
@click.argument("percent", type=click.FloatRange(0, 100, min_open=True))
@_build_id
@_force
@in_context
def ramp(percent: float, named: str, force: bool) -> int:
    """Move PERCENT of the clusters to a new version; by default the newest one that has a running worker.

    The clusters are chosen by their names: a larger share includes those of a smaller one.
    """
    from starters.client import rollout

    async def change(client: "Client") -> str:
        build = await rollout.ramp(client, percent, named, force=force)
        return f"version {build} takes {percent:g} % of the clusters"

    return asyncio.run(_changed(change))


@command.command(name="promote", short_help="move all clusters to a version")
@_build_id
@_force
@in_context
def promote(named: str, force: bool) -> int:
    """Move all clusters to a version; by default the ramping one, or the newest that has a running worker."""
    from starters.client import rollout

    async def change(client: "Client") -> str:
        build = await rollout.promote(client, named, force=force)
        return f"version {build} is current: it takes all clusters"

    return asyncio.run(_changed(change))


@command.command(name="undo", short_help="end a ramp, or go back to the version before")
@_build_id
@_force
@in_context
def undo(named: str, force: bool) -> int:
    """End a ramp, or go back to the version before the current one. Its workers must run."""
    from starters.client import rollout

    async def change(client: "Client") -> str:
        build = await rollout.undo(client, named, force=force)
        return f"version {build} is current: clusters go back to it"

    return asyncio.run(_changed(change))


@command.command(name="rescue", short_help="continue clusters whose version has no worker")
@_force
@in_context
def rescue(force: bool) -> int:
    """Let the current version continue clusters whose own version fails, or has no worker any more.

    If possible, start a worker of the missing version instead: its clusters then continue, and move by
    themselves. Clusters that the current version cannot continue are left unchanged; the exit code is 1 then.
    """
    return asyncio.run(_rescue(force))


async def _rescue(force: bool) -> int:
    from starters.client.rollout import rescue as rescue_all
    from starters.log import log

    build, rescued = await rescue_all(await _connected(), force=force)
    if not rescued:
        log(
            "no workflow fails on another version, and none needs a version without workers; a worker that "
            "has just stopped is recognized after 75 s"
        )
    for each in rescued:
        if each.goes_on:
            log(f"{each.workflow.id}: version {build} continues it")
        elif each.obstacle:
            log(
                f"{each.workflow.id}: version {build} lacks a feature: the cluster {each.obstacle}; start a "
                f"worker of version {each.workflow.build_id}, or promote another that has it"
            )
        else:
            log(
                f"{each.workflow.id}: version {build} cannot continue what version {each.workflow.build_id} "
                "began; start a worker of that version"
            )
    return DONE if all(each.goes_on for each in rescued) else FAILED


async def _connected() -> "Client":
    from starters.client.session import load_config
    from wdrip.clients.temporal.connection import connect

    config = load_config()
    return await connect(config)


async def _changed(change: "Callable[[Client], Awaitable[str]]") -> int:
    from starters.log import log

    log(await change(await _connected()))
    log("a cluster moves at once, or when its running step has ended: `wdrip rollout status -w`")
    return DONE


async def _status(watch: bool, patience: float, output: str) -> int:
    from starters.client.rollout import look
    from starters.view.versions import version_contents, versions_table
    from wdrip.errors import PermanentError
    from wdrip.planning.rollout.plan import is_settled

    client = await _connected()
    deadline = asyncio.get_running_loop().time() + patience
    shown = ""
    while True:
        found = await look(client)
        if output in TABLES:
            text = versions_table(found, output)
        else:
            text = listing("WorkerVersion", version_contents(found), output)
        settled = is_settled(found.deployment, found.versions)
        # Programs get one document, as it is in the end.
        if text != shown and (output in TABLES or settled or not watch):
            print(text, flush=True)
            shown = text
        if settled or not watch:
            return DONE
        if asyncio.get_running_loop().time() > deadline:
            raise PermanentError(f"not every cluster has moved after {patience:g} s")
        await asyncio.sleep(1)


def main(argv: Sequence[str] | None = None) -> int:
    """Run the verb with `argv` and give its exit code."""
    return run(command, argv, name="wdrip rollout")


if __name__ == "__main__":
    exit_process(main())
