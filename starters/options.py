"""Options that several verbs share, and what a shell completes them with."""

import re
from collections.abc import Callable
from datetime import timedelta
from functools import wraps
from typing import Any, ClassVar

import click
from click.shell_completion import CompletionItem

from starters.context import CONTEXT
from starters.view.documents import TABLES

_Function = Callable[..., Any]
Decorator = Callable[[_Function], _Function]


def cluster_name(*, required: bool = True, help: str = "The cluster's name (`clusterid`).") -> Decorator:  # noqa: A002
    """The parameter `name`: a cluster's, as an argument or with -n."""
    metavar = "NAME" if required else "[NAME]"

    def decorate(function: _Function) -> _Function:
        @click.argument("argument", metavar=metavar, required=False, shell_complete=complete_names)
        @click.option("-n", "--name", metavar="NAME", help=help, shell_complete=complete_names)
        @wraps(function)
        def command(*arguments: Any, name: str | None, argument: str | None, **options: Any) -> Any:
            chosen = one_name(argument, name) if required or (argument and name) else argument or name
            return function(*arguments, name=chosen, **options)

        return command

    return decorate


def one_name(argument: str | None, option: str | None) -> str:
    """The cluster's name, written as an argument or with -n. Raises UsageError when it is missing, or both
    are written and differ."""
    if argument and option and argument != option:
        raise click.UsageError(f"two names are given, {argument} and {option}: name one cluster")
    if not argument and not option:
        raise click.UsageError("the cluster's name is missing: write it last, or with -n")
    return argument or option or ""


def _choose(context: click.Context, parameter: click.Parameter, value: str | None) -> None:
    del parameter
    if value:
        context.meta[CONTEXT] = value


def in_context(function: _Function) -> _Function:
    """--context, which `starters.client.session.load_config` reads."""
    option = click.option(
        "--context",
        metavar="NAME",
        expose_value=False,
        callback=_choose,
        help="Context of the configuration file to use instead of the current one.",
        shell_complete=complete_contexts,
    )
    return option(function)


def waits(default: bool) -> Decorator:
    """--wait: follow the requested operation to its end."""
    return click.option(
        "--wait/--no-wait",
        default=default,
        show_default=True,
        help="Wait until the operation ends; the exit code is its result.",
    )


def backup_date(default: str) -> Decorator:
    """--backup, as parameter `date`. default: which one it is without the option."""
    return click.option(
        "--backup",
        "date",
        metavar="DATE",
        default="",
        help=f"DATE of the backup; by default {default}.",
        shell_complete=complete_dates,
    )


class Duration(click.ParamType[timedelta]):
    """A time such as `30m`, `8h` or `7d`."""

    name = "duration"
    _SECONDS: ClassVar = {"s": 1, "m": 60, "h": 3600, "d": 86_400}

    def convert(
        self, value: str | timedelta, param: click.Parameter | None, ctx: click.Context | None
    ) -> timedelta:
        """The time. Fails with a usage error when `value` is not one."""
        if isinstance(value, timedelta):
            return value
        found = re.fullmatch(r"([1-9]\d{0,5})([smhd])", value)
        if found is None:
            self.fail(f"`{value}` is not a time; write e.g. 30m, 8h or 7d", param, ctx)
        return timedelta(seconds=int(found[1]) * self._SECONDS[found[2]])


def output(*forms: str) -> Decorator:
    """-o: how data is printed. forms: those that the verb has, `table` among them; by default all."""
    return click.option(
        "-o",
        "--output",
        type=click.Choice(forms or (*TABLES, "yaml", "json")),
        default="table",
        show_default=True,
        help="Output format.",
    )


# --- completion -----------------------------------------------------------------------------------


def _silently(found: Callable[[], list[str]], incomplete: str) -> list[CompletionItem]:
    """No error may appear in the shell while it completes a word."""
    try:
        return [CompletionItem(each) for each in found() if each.startswith(incomplete)]
    except Exception:  # noqa: BLE001
        return []


def complete_contexts(
    context: click.Context, parameter: click.Parameter, incomplete: str
) -> list[CompletionItem]:
    """The contexts of the configuration file."""
    del context, parameter

    def found() -> list[str]:
        from wdrip.models.config.provider import WdripConfig

        return [each.name for each in WdripConfig.load().file.contexts]

    return _silently(found, incomplete)


def complete_names(
    context: click.Context, parameter: click.Parameter, incomplete: str
) -> list[CompletionItem]:
    """The clusters in the bucket's index."""
    del parameter

    def found() -> list[str]:
        from starters.client.session import cluster_names, open_bucket
        from wdrip.models.config.provider import WdripConfig

        config = WdripConfig.load(context=context.meta.get(CONTEXT))
        return cluster_names(open_bucket(config.provider()))

    return _silently(found, incomplete)


def complete_dates(
    context: click.Context, parameter: click.Parameter, incomplete: str
) -> list[CompletionItem]:
    """The dates of the backups of the cluster that the line names."""
    del parameter

    def found() -> list[str]:
        from starters.client.session import open_bucket
        from wdrip.clients.backup_store import BackupStore
        from wdrip.models.config.provider import WdripConfig

        given = context.params
        name = given.get("source") or given.get("name") or given.get("argument")
        if not name and context.args:
            # click gives up on arguments when an option still lacks its value, as --backup does here.
            name = context.args[0]
        config = WdripConfig.load(context=context.meta.get(CONTEXT))
        index = BackupStore(open_bucket(config.provider()), str(name)).index()
        return [each.date for each in index.entries]

    return _silently(found, incomplete)
