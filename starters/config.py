"""`wdrip config`: the contexts of the configuration file."""

import sys

import click

from starters.runtime.logging import log
from starters.runtime.run import make_main
from starters.runtime.terminal import escape_controls
from starters.shared.options import complete_contexts, output_option
from starters.view.documents import TABLES, format_list
from starters.view.tables import table
from wdrip.errors import InvalidInput


@click.group(name="config")
def command() -> None:
    """List the contexts of the configuration file, or make another one current."""


@command.command(name="get-contexts", short_help="list the contexts")
@output_option()
def get_contexts(output: str) -> None:
    """List the contexts; the current one is marked with *."""
    from starters.client.session import load_config

    config = load_config()
    try:
        current = config.current_context
    except InvalidInput:
        current = ""
    providers = {entry.name: entry.provider.value for entry in config.file.providers}
    items: list[dict[str, str | bool]] = []
    for entry in config.file.contexts:
        value = providers.get(entry.context.provider_key)
        items.append(
            {
                "name": entry.name,
                "current": entry.name == current and not any(item["current"] for item in items),
                "provider": entry.context.provider_key,
                "region": value.region if value else "",
                "bucket": value.bucket_name if value else "",
            }
        )
    if output not in TABLES:
        print(format_list("Context", items, output))
        return
    rows = [
        (
            "*" if item["current"] else "",
            *(str(item[key] or "-") for key in ("name", "provider", "region", "bucket")),
        )
        for item in items
    ]
    print(table(("CURRENT", "NAME", "PROVIDER", "REGION", "BUCKET"), rows, output))


@command.command(name="use-context", short_help="make another context current")
@click.argument("name", shell_complete=complete_contexts)
def use_context(name: str) -> None:
    """Make the context NAME current in the configuration file."""
    from starters.client.session import load_config
    from starters.local.access import make_current
    from wdrip.models.config.provider import ENV_CONTEXT

    config = load_config()
    known = [entry.name for entry in config.file.contexts]
    if name not in known:
        raise InvalidInput(
            "NAME", f"there is no context {name}", f"name one of: {', '.join(known) or 'none'}"
        )
    make_current(config.path, name)
    print(escape_controls(f"context {name} is current"))
    if chosen := config.environment.get(ENV_CONTEXT):
        log(f"warning: {ENV_CONTEXT}={chosen} of this shell overrides it; run `unset {ENV_CONTEXT}`")


main = make_main(command)

if __name__ == "__main__":
    sys.exit(main())
