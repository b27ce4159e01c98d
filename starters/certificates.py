"""`wdrip certificates`: renew the certificates of a cluster's masters, or rotate its CAs and keys."""

import asyncio
from datetime import UTC, datetime

import click

from starters.runtime.logging import log
from starters.runtime.run import DONE, make_main
from starters.shared.options import ChangeOptions, context_option, name_argument, output_option, wait_option
from wdrip.errors import InvalidInput
from wdrip.process_exit import exit_process


@click.group(name="certificates")
def command() -> None:
    """Renew the certificates of a cluster's masters, or rotate its CAs and keys.

    wdrip renews certificates a month before they expire; `wdrip get -r certificates NAME` lists them.
    """


@command.command(name="renew", short_help="renew them now, one master at a time")
@name_argument()
@context_option
def renew(name: str) -> int:
    """Renew the certificates now, one master at a time: its API server restarts while the others serve."""
    from starters.client.settings import configure
    from wdrip.models.cluster.settings import Settings

    asyncio.run(configure(name, Settings(certificates_after=datetime.now(UTC))))
    log(f"watch it with command:  [ wdrip watch --name {name} ]")
    return DONE


@command.command(name="rotate", short_help="replace the certificate authorities and keys")
@name_argument()
@click.option("--complete", is_flag=True, help="Reject the old credentials from now on.")
@click.option("--stop", is_flag=True, help="Return to the old credentials, before the phase Completing.")
@click.option("--plan", is_flag=True, help="Show the plan, and change nothing.")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@wait_option(default=True)
@output_option()
@context_option
def rotate(*, name: str, complete: bool, stop: bool, plan: bool, yes: bool, wait: bool, output: str) -> int:
    """Replace the three CAs, the service account key, the key for Secrets at rest and the backup key.

    No machine is replaced. Old and new credentials both work until you run the command with --complete.
    If it is interrupted, the same command continues it.
    """
    if complete and stop:
        raise InvalidInput("--complete", "cannot be combined with --stop", "leave one out")
    options = ChangeOptions(
        plan=plan, yes=yes, no_rehearsal=False, ignored_checks=(), stop=False, wait=wait, output=output
    )
    options.require_usable()
    from starters.shared.change import change_cluster
    from wdrip.models.change.plan import ChangeRequest
    from wdrip.models.change_state.rotation import RotationAction

    action = RotationAction.COMPLETE if complete else RotationAction.STOP if stop else RotationAction.START
    return asyncio.run(change_cluster(name, ChangeRequest(rotate=action), options))


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
