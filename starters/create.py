"""`wdrip create`: request a cluster; the worker builds it."""

import asyncio
import getpass
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import click

from starters.runtime.logging import log, log_verbose
from starters.runtime.run import DONE, make_main
from starters.shared.options import context_option, wait_option
from wdrip.errors import InvalidInput, WdripError
from wdrip.process_exit import exit_process

if TYPE_CHECKING:
    from wdrip.models.config.cluster import ClusterConfig
    from wdrip.models.config.provider import Provider, WdripConfig


@click.command(name="create")
@click.option(
    "-f",
    "--config",
    "config_file",
    type=click.Path(path_type=Path, allow_dash=True),
    required=True,
    help="The cluster's configuration: a YAML file, or - for standard input.",
)
@click.option(
    "--dry-run",
    is_flag=True,
    help="Only check the file, and print it as wdrip understood it. Needs no cloud and no Temporal.",
)
@click.option(
    "-o", "--output", type=click.Choice(["yaml", "json"]), help="Format of --dry-run; by default yaml."
)
@wait_option(default=False)
@click.option(
    "--keep-on-failure",
    is_flag=True,
    help="Do not roll back a failed create; its resources continue to cost money.",
)
@context_option
def command(config_file: Path, wait: bool, keep_on_failure: bool, dry_run: bool, output: str | None) -> int:
    """Create a Kubernetes cluster with one master; returns when the request is accepted."""
    from starters.client.cluster_file import read_cluster_file

    if output and not dry_run:
        raise InvalidInput("--output", "applies only with --dry-run", "add --dry-run, or omit --output")
    file = read_cluster_file(config_file)
    if dry_run:
        return _dry_run(file.config, output or "yaml")

    from starters.client.session import load_config

    config = load_config()
    provider = config.provider()
    log_verbose(f"use command line config as bootconfig: [{config_file}] with provider[{provider.key}]")
    return asyncio.run(create_cluster(config, provider, file.config, file.manifests, keep_on_failure, wait))


def _dry_run(cluster: "ClusterConfig", output: str) -> int:
    from starters.view.config import format_config
    from wdrip.models.config.usual_spellings import with_usual_spellings
    from wdrip.planning.create.arguments import require_valid_offline

    require_valid_offline(cluster)
    _warn_of_proxy_mode(cluster)
    print(format_config(with_usual_spellings(cluster), output))
    return DONE


def _warn_of_proxy_mode(cluster: "ClusterConfig") -> list[str]:
    """Log and return the warnings. The worker adds them to the cluster's notes, which only `--wait` shows."""
    from wdrip.planning.create.proxy_modes import list_create_warnings

    warnings = list_create_warnings(cluster.network.mode, cluster.kubernetes.version)
    for warning in warnings:
        log(f"warning: {warning}")
    return warnings


async def create_cluster(
    config: "WdripConfig",
    provider: "Provider",
    cluster: "ClusterConfig",
    manifests: bytes | None,
    keep_on_failure: bool,
    wait: bool,
) -> int:
    """Upload the encrypted manifests and set-ups, request the create, and return the exit code."""
    from starters.client.cluster import request_create
    from starters.client.create import EncryptedUpload, announce_key, check_config
    from starters.client.node_setup import separate_setups
    from starters.client.session import cluster_context, context_ref
    from starters.client.temporal import NoAnswerError, connect_with_worker
    from starters.view.follow import follow
    from wdrip.models.cluster.requests import CreateRequest

    client = await connect_with_worker(config)
    await asyncio.to_thread(lambda: check_config(provider, cluster))
    warnings = _warn_of_proxy_mode(cluster)
    addons = EncryptedUpload(provider, manifests)
    config_without_secrets, setups = separate_setups(provider, cluster.without_token())
    request = CreateRequest(
        config=config_without_secrets,
        **dict(cluster_context(provider)),
        manifests_reference=addons.reference,
        setup_reference=setups.reference,
        keep_on_failure=keep_on_failure,
        requested_by=getpass.getuser(),
    )
    try:
        for part in (addons, setups):
            await asyncio.to_thread(part.upload)
        await asyncio.to_thread(announce_key, provider)
        accepted = await request_create(client, request)
    except NoAnswerError:
        # The create may still be running, and needs the uploaded objects.
        raise
    except BaseException:
        # Report why the request was rejected, even if the cleanup fails too.
        with suppress(WdripError):
            for part in (addons, setups):
                await asyncio.to_thread(part.delete)
        raise
    for note in accepted.notes:
        log(f"note: {note}")
    log(f"watch cluster create progress with command:  [ wdrip watch --name {cluster.clusterid} ]")
    if not wait:
        return DONE
    # The new cluster's uid is not known yet, so `follow` can check only that it is in this context.
    expected = context_ref(provider)
    printed = [*warnings, *accepted.notes]
    return await follow(client, cluster.clusterid, expected, provider, printed_notes=printed)


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
