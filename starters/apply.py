"""`wdrip apply`: change a running cluster to match its configuration file."""

import asyncio
from pathlib import Path
from typing import Any

import click

from starters.runtime.run import make_main
from starters.shared.options import ChangeOptions, change_options, name_argument
from wdrip.errors import InvalidInput
from wdrip.process_exit import exit_process


@click.command(name="apply")
@name_argument(
    required=False, help="The cluster's name; by default the file's `clusterid`, which must match."
)
@click.option(
    "-f",
    "--config",
    "config_file",
    type=click.Path(path_type=Path, allow_dash=True),
    help="The cluster's configuration: a YAML file, or - for standard input.",
)
@click.option(
    "--safe-defaults",
    is_flag=True,
    help="Instead of a file: turn on what a new cluster has by default and this one lacks, such as "
    "encrypted Secrets. Keys that are set to false stay so.",
)
@change_options
def command(name: str | None, config_file: Path | None, safe_defaults: bool, **flags: Any) -> int:
    """Change a running cluster to match its configuration file.

    Shows each difference and its effect, and asks for confirmation. `wdrip get NAME -o config` prints the
    current configuration.
    """
    options = ChangeOptions(**flags)
    if safe_defaults:
        return _apply_safe_defaults(name, options, has_file=config_file is not None)
    remedy = "write `wdrip apply --config FILE` or `wdrip apply NAME --stop`"
    if options.stop and config_file is not None:
        raise InvalidInput("--config", "cannot be combined with --stop", remedy)
    if not options.stop and config_file is None:
        raise InvalidInput("--config", "is missing", remedy)
    if config_file is None:
        return _stop(name, options)
    from starters.client.cluster_file import read_changed_manifests, read_cluster_config
    from wdrip.models.change.plan import ChangeRequest

    config = read_cluster_config(config_file)
    if name not in (None, config.clusterid):
        problem = f"the file is for cluster {config.clusterid}, not for {name}"
        raise InvalidInput("clusterid", problem, f"start from `wdrip get {name} -o config`")
    manifests = read_changed_manifests(config, config_file.parent)
    options.require_usable()
    from starters.shared.change import change_cluster

    return asyncio.run(
        change_cluster(config.clusterid, ChangeRequest(config=config.without_token()), options, manifests)
    )


def _apply_safe_defaults(name: str | None, options: ChangeOptions, *, has_file: bool) -> int:
    remedy = "write `wdrip apply NAME --safe-defaults`"
    if has_file or options.stop:
        other = "--config" if has_file else "--stop"
        raise InvalidInput("--safe-defaults", f"cannot be combined with {other}", remedy)
    if name is None:
        raise InvalidInput("--safe-defaults", "needs the cluster's name", remedy)
    options.require_usable()
    from starters.shared.change import change_cluster
    from wdrip.models.change.plan import ChangeRequest

    return asyncio.run(change_cluster(name, ChangeRequest(safe_defaults=True), options))


def _stop(name: str | None, options: ChangeOptions) -> int:
    if name is None:
        raise InvalidInput("--stop", "needs the cluster's name", "write `wdrip apply NAME --stop`")
    options.require_usable()
    from starters.shared.change import stop_change

    return asyncio.run(stop_change(name))


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
