"""`wdrip config`: the contexts of the configuration file."""

import sys
from collections.abc import Sequence

import click

from starters.options import complete_contexts, output
from starters.run import run
from starters.view.documents import TABLES, listing
from wdrip.errors import InvalidInput


@click.group(name="config")
def command() -> None:
    """List the contexts of the configuration file, or make another one current."""


@command.command(name="get-contexts", short_help="list the contexts")
@output()
def get_contexts(output: str) -> None:
    """List the contexts; the current one is marked with *."""
    from starters.client.session import load_config
    from starters.view.tables import table

    config = load_config()
    try:
        current = config.current_context
    except InvalidInput:
        current = ""
    providers = {each.name: each.provider.value for each in config.file.providers}
    found = []
    for each in config.file.contexts:
        value = providers.get(each.context.provider_key)
        found.append(
            {
                "name": each.name,
                "current": each.name == current,
                "provider": each.context.provider_key,
                "region": value.region if value else "",
                "bucket": value.bucket_name if value else "",
            }
        )
    if output not in TABLES:
        print(listing("Context", found, output))
        return
    rows = [
        (
            "*" if each["current"] else "",
            *(str(each[key] or "-") for key in ("name", "provider", "region", "bucket")),
        )
        for each in found
    ]
    print(table(("CURRENT", "NAME", "PROVIDER", "REGION", "BUCKET"), rows, output))


@command.command(name="use-context", short_help="make another context current")
@click.argument("name", shell_complete=complete_contexts)
def use_context(name: str) -> None:
    """Make the context NAME current in the configuration file."""
    from starters.client.session import load_config
    from starters.local.access import make_current
    from starters.log import log
    from wdrip.models.config.provider import ENV_CONTEXT

    config = load_config()
    known = [each.name for each in config.file.contexts]
    if name not in known:
        raise InvalidInput(
            "NAME", f"there is no context {name}", f"name one of: {', '.join(known) or 'none'}"
        )
    make_current(config.path, name)
    print(f"context {name} is current")
    if chosen := config.environment.get(ENV_CONTEXT):
        log(f"warning: {ENV_CONTEXT}={chosen} of this shell overrides it; run `unset {ENV_CONTEXT}`")


def main(argv: Sequence[str] | None = None) -> int:
    """Run the verb with `argv` and give its exit code."""
    return run(command, argv, name="wdrip config")


if __name__ == "__main__":
    sys.exit(main())
