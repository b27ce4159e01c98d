"""`wdrip down`: remove the local stack with everything in it."""

import sys
from collections.abc import Sequence
from pathlib import Path

import click

from starters.local.stack import DEFAULT_STATE, LocalStack
from starters.run import run
from starters.terminal import folded
from starters.up import local_stack
from wdrip.errors import InvalidInput, WdripError
from wdrip.process_exit import exit_process


@click.command(name="down")
@click.option(
    "--state",
    type=click.Path(path_type=Path),
    default=DEFAULT_STATE,
    show_default=True,
    help="Directory that holds the stack's state.",
)
@click.option("--yes", is_flag=True, help="Do not ask.")
def command(state: Path, yes: bool) -> None:
    """Stop and delete the local stack: its clusters with their backups, machines, networks and state.

    Lists the clusters and asks first. Also removes the stack's entry from the configuration file.
    """
    stack = local_stack(state)
    if stack.exists and not yes and not _confirmed(stack):
        print("nothing was changed", file=sys.stderr)
        return
    stack.down(print)


def _confirmed(stack: LocalStack) -> bool:
    if not sys.stdin.isatty():
        raise InvalidInput("--yes", "there is no terminal to ask for a confirmation", "add --yes")
    question = f"This deletes the local stack in {stack.state_dir} with {_clusters(stack)}. Continue?"
    return click.confirm(folded(question, sys.stderr, len(" [y/N]: y")), err=True)


def _clusters(stack: LocalStack) -> str:
    """What a person would lose, in words."""
    from starters.client.session import backed_up_names, cluster_names, open_bucket
    from wdrip.models.config.provider import WdripConfig

    try:
        config = WdripConfig.load({"WDRIP_CONFIG": str(stack.config), "WDRIP_CONTEXT": stack.name})
        bucket = open_bucket(config.provider())
        found = cluster_names(bucket)
        earlier = [each for each in backed_up_names(bucket) if each not in found]
    except WdripError:
        return "all its clusters and their backups (which ones is not known: its cloud does not answer)"
    plural = "s" if len(found) > 1 else ""
    words = (
        f"{len(found)} cluster{plural} and all backups: {', '.join(found)}" if found else "no cluster in it"
    )
    return f"{words}; and the backups of earlier clusters: {', '.join(earlier)}" if earlier else words


def main(argv: Sequence[str] | None = None) -> int:
    """Run the verb with `argv` and give its exit code."""
    return run(command, argv, name="wdrip down")


if __name__ == "__main__":
    exit_process(main())
