"""`wdrip token new`: the secret with which machines join a cluster."""

import sys

import click

from starters.runtime.run import make_main
from wdrip.security.access import new_token


@click.group(name="token")
def command() -> None:
    """Generate the token with which machines join a cluster."""


@command.command(name="new", short_help="print a new token")
def new() -> None:
    """Print a new random token for `kubernetes.kubeadmToken`."""
    print(new_token())


main = make_main(command)

if __name__ == "__main__":
    sys.exit(main())
