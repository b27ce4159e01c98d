"""`wdrip upgrade`: upgrade a cluster's Kubernetes, or roll an upgrade back."""

import asyncio
from typing import Any

import click

from starters.runtime.run import make_main
from starters.shared.options import ChangeOptions, change_options, name_argument
from wdrip.errors import InvalidInput
from wdrip.process_exit import exit_process


@click.command(name="upgrade")
@name_argument()
@click.option(
    "--kubernetes",
    "version",
    metavar="VERSION",
    help="The version, e.g. 1.37.3; or a minor version, for its newest package in the bucket.",
)
@click.option(
    "--rehearse",
    is_flag=True,
    help="Only test the upgrade on a backup in a sandbox, at most one minor version ahead.",
)
@click.option("--back", is_flag=True, help="Roll back to the version before the last upgrade.")
@click.option("--finalize", is_flag=True, help="End the rollback window, so that its backups can expire.")
@change_options
def command(
    *, name: str, version: str | None, rehearse: bool, back: bool, finalize: bool, **flags: Any
) -> int:
    """Upgrade Kubernetes by replacing the machines, one minor version at a time.

    Checks the cluster, shows the plan, and asks for confirmation. Each minor version is first rehearsed on a
    backup, in a sandbox. `wdrip pause` pauses an upgrade. To upgrade wdrip itself, see `wdrip rollout`.
    """
    options = ChangeOptions(**flags)
    if sum((version is not None, back, finalize, options.stop)) != 1:
        problem = "needs exactly one of --kubernetes, --back, --finalize and --stop"
        raise InvalidInput("upgrade", problem, f"write e.g. `wdrip upgrade {name} --kubernetes 1.37.3`")
    if rehearse and (version is None or options.no_rehearsal or options.plan or not options.wait):
        problem = "needs --kubernetes, and cannot be combined with --no-rehearsal, --plan or --no-wait"
        raise InvalidInput(
            "--rehearse", problem, f"write `wdrip upgrade {name} --kubernetes VERSION --rehearse`"
        )
    from wdrip.models.change.plan import ChangeRequest
    from wdrip.planning.change.upgrade_versions import require_version

    if version is not None:
        require_version(version)
    if not rehearse:
        options.require_usable()
    from starters.shared.change import change_cluster, rehearse_upgrade, stop_change

    if options.stop:
        return asyncio.run(stop_change(name))
    request = ChangeRequest(kubernetes=version or "", back=back, finalize=finalize)
    return asyncio.run((rehearse_upgrade if rehearse else change_cluster)(name, request, options))


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
