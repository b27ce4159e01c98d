"""`wdrip token new`: a value for `kubernetes.kubeadmToken`, which wdrip accepts and ignores."""

import sys

import click

from starters.runtime.run import make_main
from wdrip.security.access import new_token


@click.group(name="token")
def command() -> None:
    """Generate a value for `kubernetes.kubeadmToken`, which wdrip accepts and ignores."""


@command.command(name="new", short_help="print a new token")
def new() -> None:
    """Print a new random token for `kubernetes.kubeadmToken`."""
    print(new_token())


main = make_main(command)

if __name__ == "__main__":
    sys.exit(main())
