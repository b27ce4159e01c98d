"""`wdrip down`: remove the local stack with everything in it."""

import sys
from pathlib import Path

import click

from starters.local.stack import DEFAULT_STATE, LocalStack
from starters.runtime.run import make_main
from starters.runtime.terminal import confirm, require_terminal
from starters.up import local_stack
from wdrip.errors import WdripError
from wdrip.process_exit import exit_process


@click.command(name="down")
@click.option(
    "--state",
    type=click.Path(path_type=Path),
    default=DEFAULT_STATE,
    show_default=True,
    help="Directory that holds the stack's state.",
)
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
def command(state: Path, yes: bool) -> None:
    """Stop and delete the local stack: its clusters with their backups, machines, networks and state.

    Lists the clusters and asks first. Also removes the stack's entry from the configuration file.
    """
    stack = local_stack(state)
    if stack.exists and not yes and not _confirm_deletion(stack):
        print("nothing was changed", file=sys.stderr)
        return
    stack.down(print)


def _confirm_deletion(stack: LocalStack) -> bool:
    require_terminal(yes=False)
    question = f"This deletes the local stack in {stack.state_dir} with {_describe_loss(stack)}. Continue?"
    return confirm(question)


def _describe_loss(stack: LocalStack) -> str:
    """Describe the clusters and backups that would be deleted."""
    from starters.client.session import list_cluster_names, open_bucket
    from wdrip.models.config.provider import WdripConfig
    from wdrip.store.backups import list_backed_up_clusters

    try:
        config = WdripConfig.load({"WDRIP_CONFIG": str(stack.config), "WDRIP_CONTEXT": stack.name})
        bucket = open_bucket(config.provider())
        clusters = list_cluster_names(bucket)
        earlier = [name for name in list_backed_up_clusters(bucket) if name not in clusters]
    except WdripError:
        return "all its clusters and their backups (they cannot be listed: the local cloud does not answer)"
    plural = "s" if len(clusters) > 1 else ""
    text = (
        f"{len(clusters)} cluster{plural} and all backups: {', '.join(clusters)}"
        if clusters
        else "no cluster in it"
    )
    return f"{text}; and the backups of earlier clusters: {', '.join(earlier)}" if earlier else text


main = make_main(command)

if __name__ == "__main__":
    exit_process(main())
