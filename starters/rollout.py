"""`wdrip rollout`: move the clusters to another version of wdrip, show the progress, or roll back."""

import asyncio
import math
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

import click

from starters.runtime.logging import log
from starters.runtime.run import DONE, FAILED, make_main
from starters.shared.options import Seconds, context_option, output_option
from starters.view.documents import TABLES, format_list
from wdrip.errors import PermanentError
from wdrip.process_exit import exit_process

if TYPE_CHECKING:
    from temporalio.client import Client

_build_id = click.option(
    "--build-id", "build_id", metavar="VERSION", default="", help="The version to use; see `status`."
)
_force = click.option(
    "--force",
    is_flag=True,
    help="Return to an older storage format if only the backups of deleted clusters use the newer one.",
)


@click.group(name="rollout")
def command() -> None:
    """Move the clusters gradually to another version of wdrip, or roll back.

    Workers of both versions run during the rollout. A cluster moves between two steps: a step ends on the
    version on which it began. No cluster moves to a version with an older storage format.
    """


@command.command(name="status", short_help="show which version manages how many clusters")
@click.option("-w", "--watch", is_flag=True, help="Wait until every cluster is on its intended version.")
@click.option(
    "--timeout",
    metavar="TIME",
    type=Seconds(),
    default=0,
    help="How long --watch waits at most: seconds, or e.g. 10m; 0 means no limit.",
)
@output_option()
@context_option
def status(watch: bool, timeout: float, output: str) -> int:
    """Show which version manages how many clusters, and whose workers may be stopped."""
    return asyncio.run(_show_status(watch, timeout or math.inf, output))


@command.command(name="ramp", short_help="move a percentage of the clusters to a new version")
@click.argument("percent", type=click.FloatRange(0, 100, min_open=True))
@_build_id
@_force
@context_option
def ramp(percent: float, build_id: str, force: bool) -> int:
    """Move PERCENT of the clusters to a new version; by default the newest one that has a running worker.

    The clusters are chosen by their names: if you raise PERCENT, clusters that have moved stay moved.
    """
    from starters.client import worker_versions

    async def change(client: "Client") -> str:
        build = await worker_versions.ramp(client, percent, build_id, force=force)
        return f"{percent:g} % of the clusters will move to version {build}"

    return asyncio.run(_apply_change(change))


@command.command(name="promote", short_help="move all clusters to a version")
@_build_id
@_force
@context_option
def promote(build_id: str, force: bool) -> int:
    """Move all clusters to a version; by default the ramping one, or the newest that has a running worker."""
    from starters.client import worker_versions

    async def change(client: "Client") -> str:
        build = await worker_versions.promote(client, build_id, force=force)
        return f"version {build} is current: all clusters will move to this version"

    return asyncio.run(_apply_change(change))


@command.command(name="undo", short_help="end a ramp, or roll back to the previous version")
@_build_id
@_force
@context_option
def undo(build_id: str, force: bool) -> int:
    """End a ramp, or roll back to the previous version. A worker of that version must be running."""
    from starters.client import worker_versions

    async def change(client: "Client") -> str:
        build = await worker_versions.undo(client, build_id, force=force)
        return f"version {build} is current: clusters will be rolled back to this version"

    return asyncio.run(_apply_change(change))


@command.command(name="rescue", short_help="resume clusters whose version has no worker")
@context_option
def rescue() -> int:
    """Move clusters to the current version if their own version fails or has no running worker.

    If possible, start a worker of the missing version instead: its clusters then continue, and move
    automatically. Clusters that the current version cannot continue are left unchanged, with exit code 1.
    """
    return asyncio.run(_rescue())


async def _rescue() -> int:
    """Move the workflows that are stuck on another version of wdrip, and report on each."""
    from starters.client.worker_versions import rescue as rescue_all
    from wdrip.planning.worker_versions.plan import suggest_termination

    client = await _connect()
    build, rescued = await rescue_all(client)
    if not rescued:
        log(
            "nothing to rescue: no workflow is failing on a non-current version or lacks a worker. If a "
            "worker has just stopped, try again in 75 s"
        )
    for result in rescued:
        workflow = result.workflow
        if result.moved:
            log(f"{workflow.id}: moved to version {build}")
        elif result.blocker:
            remedy = f"start a worker of version {workflow.build_id}, or promote a newer one"
            log(f"{workflow.id}: {result.blocker}; {remedy}")
        else:
            remedy = suggest_termination(workflow, client.service_client.config.target_host, client.namespace)
            log(
                f"{workflow.id}: version {build} cannot continue this workflow; start a worker of "
                f"version {workflow.build_id}, which started it, or {remedy}"
            )
    return DONE if all(result.moved for result in rescued) else FAILED


async def _connect() -> "Client":
    from starters.client.session import load_config
    from wdrip.clients.temporal.connection import connect

    config = load_config()
    return await connect(config)


async def _apply_change(change: "Callable[[Client], Awaitable[str]]") -> int:
    log(await change(await _connect()))
    log("each cluster moves when its running step ends; follow with `wdrip rollout status -w`")
    return DONE


async def _show_status(watch: bool, seconds: float, output: str) -> int:
    """Print the workers' versions. With `watch`, repeat until every cluster has moved."""
    from starters.client.worker_versions import read_worker_versions
    from starters.view.worker_versions import version_contents, versions_table
    from wdrip.planning.worker_versions.plan import is_settled

    client = await _connect()
    deadline = asyncio.get_running_loop().time() + seconds
    shown = ""
    while True:
        state = await read_worker_versions(client)
        if output in TABLES:
            text = versions_table(state, output)
        else:
            text = format_list("WorkerVersion", version_contents(state), output)
        is_final = is_settled(state.deployment, state.versions) or not watch
        # JSON and YAML are printed once, with the final state.
        if text != shown and (output in TABLES or is_final):
            print(text, flush=True)
            shown = text
        if is_final:
            return DONE
        if asyncio.get_running_loop().time() > deadline:
            raise PermanentError(f"not every cluster has moved after {seconds:g} s")
        await asyncio.sleep(1)


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
