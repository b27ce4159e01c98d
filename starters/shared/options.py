"""Options that several commands share, and their shell completion."""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import wraps
from typing import Any

import click
from click.shell_completion import CompletionItem

from starters.runtime.advice import advised_context
from starters.runtime.logging import verbose_option
from starters.runtime.run import CONTEXT
from starters.runtime.times import parse_at
from starters.shared.local_data import local_volumes_option
from starters.view.documents import TABLES
from wdrip.errors import InvalidInput
from wdrip.models.base.times import DURATION_EXAMPLES, duration_to_seconds, parse_duration

_Function = Callable[..., Any]
Decorator = Callable[[_Function], _Function]


namespace_option = click.option("--namespace", metavar="NS", help="Only this namespace; by default all.")


def name_argument(*, required: bool = True, help: str = "The cluster's name (`clusterid`).") -> Decorator:  # noqa: A002
    """Add the parameter `name`: the cluster's name, given as an argument or with -n."""
    metavar = "NAME" if required else "[NAME]"

    def decorate(function: _Function) -> _Function:
        @click.argument("argument", metavar=metavar, required=False, shell_complete=complete_names)
        @click.option("-n", "--name", metavar="NAME", help=help, shell_complete=complete_names)
        @wraps(function)
        def command(*arguments: Any, name: str | None, argument: str | None, **options: Any) -> Any:
            given_twice = argument and name  # As the argument, and with -n.
            chosen = resolve_name(argument, name) if required or given_twice else argument or name
            return function(*arguments, name=chosen, **options)

        return command

    return decorate


def resolve_name(argument: str | None, option: str | None) -> str:
    """Return the name given as an argument or with -n. Raises UsageError if it is missing or ambiguous."""
    if argument and option and argument != option:
        raise click.UsageError(f"two names are given, {argument} and {option}: name one cluster")
    if not argument and not option:
        raise click.UsageError("the cluster's name is missing: write it last, or with -n")
    return argument or option or ""


def _store_context(context: click.Context, parameter: click.Parameter, value: str | None) -> None:
    del parameter
    if value:
        context.meta[CONTEXT] = value
        advised_context.set(value)


def context_option(function: _Function) -> _Function:
    """Add --context, which `starters.client.session.load_config` reads, and -v."""
    option = click.option(
        "--context",
        metavar="NAME",
        expose_value=False,
        callback=_store_context,
        help="Context of the configuration file to use instead of the current one.",
        shell_complete=complete_contexts,
    )
    return option(verbose_option(function))


def wait_option(default: bool) -> Decorator:
    return click.option(
        "--wait/--no-wait",
        default=default,
        show_default=True,
        help="Wait until the operation ends; the exit code is its result.",
    )


def at_option(function: _Function) -> _Function:
    """Add --at as the parameter `at`: a time in UTC, or None. It excludes --backup, the parameter `date`."""

    @click.option(
        "--at",
        metavar="TIME",
        help="The state at TIME: 15m (ago) or 2026-01-31T14:02:31+08:00. Add the zone, except on a UTC host.",
    )
    @wraps(function)
    def command(*arguments: Any, at: str | None, **options: Any) -> Any:
        try:
            time = None if at is None else parse_at(at, datetime.now(UTC), options.get("date"))
        except InvalidInput as error:
            from starters.client.backup_index import with_recoverable_times

            raise with_recoverable_times(error, options.get("source") or options["name"]) from None
        return function(*arguments, at=time, **options)

    return command


def backup_option(default: str) -> Decorator:
    """Add --backup as the parameter `date`. `default` describes the default in the help text."""
    return click.option(
        "--backup",
        "date",
        metavar="DATE",
        default="",
        help=f"DATE of the backup; by default {default}.",
        shell_complete=complete_dates,
    )


class Duration(click.ParamType[timedelta]):
    """A positive duration such as `90s`, `1h30m` or `7d`."""

    name = "duration"

    def convert(
        self, value: str | timedelta, param: click.Parameter | None, ctx: click.Context | None
    ) -> timedelta:
        if isinstance(value, timedelta):
            return value
        try:
            duration = parse_duration(value)
        except ValueError as error:
            self.fail(f"`{value.strip()}` {error}; write e.g. {DURATION_EXAMPLES}", param, ctx)
        if not duration:
            self.fail(
                f"`{value.strip()}` is not a duration above zero; write e.g. {DURATION_EXAMPLES}", param, ctx
            )
        return duration


class Seconds(click.FloatRange):
    """A number of seconds, which may also be written as a duration."""

    def __init__(self) -> None:
        super().__init__(min=0)

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        try:
            return super().convert(duration_to_seconds(value), param, ctx)
        except click.BadParameter:
            remedy = f"write seconds, or e.g. {DURATION_EXAMPLES}"
            self.fail(f"`{str(value).strip()}` is not a duration; {remedy}", param, ctx)


def output_option(*forms: str) -> Decorator:
    """Add -o. `forms` are the formats that the command supports, including `table`; by default all."""
    return click.option(
        "-o",
        "--output",
        type=click.Choice(forms or (*TABLES, "yaml", "json")),
        default="table",
        show_default=True,
        help="Output format.",
    )


def _complete(candidates: Callable[[], list[str]], incomplete: str) -> list[CompletionItem]:
    """Return the matching candidates. Errors are ignored, because they would garble the shell's prompt."""
    try:
        return [CompletionItem(word) for word in candidates() if word.startswith(incomplete)]
    except Exception:  # noqa: BLE001
        return []


def complete_contexts(
    context: click.Context, parameter: click.Parameter, incomplete: str
) -> list[CompletionItem]:
    del context, parameter

    def candidates() -> list[str]:
        from wdrip.models.config.provider import WdripConfig

        return [entry.name for entry in WdripConfig.load().file.contexts]

    return _complete(candidates, incomplete)


def complete_names(
    context: click.Context, parameter: click.Parameter, incomplete: str
) -> list[CompletionItem]:
    del parameter

    def candidates() -> list[str]:
        from starters.client.session import list_cluster_names, open_bucket
        from wdrip.models.config.provider import WdripConfig

        config = WdripConfig.load(context=context.meta.get(CONTEXT))
        return list_cluster_names(open_bucket(config.provider()))

    return _complete(candidates, incomplete)


def complete_dates(
    context: click.Context, parameter: click.Parameter, incomplete: str
) -> list[CompletionItem]:
    """Complete the backup dates of the cluster named on the command line."""
    del parameter

    def candidates() -> list[str]:
        from starters.client.session import open_bucket
        from wdrip.models.config.provider import WdripConfig
        from wdrip.store.backups import BackupStore

        given = context.params
        name = given.get("source") or given.get("name") or given.get("argument")
        if not name and context.args:
            # click gives up on arguments when an option still lacks its value, as --backup does here.
            name = context.args[0]
        config = WdripConfig.load(context=context.meta.get(CONTEXT))
        index = BackupStore(open_bucket(config.provider()), str(name)).index()
        return [entry.date for entry in index.entries]

    return _complete(candidates, incomplete)


def selection_options(function: _Function) -> _Function:
    """Add the parameters `name`, `resources`, `date`, `namespace` and `selector`."""

    @name_and_resources
    @backup_option("the newest that has the objects")
    @namespace_option
    @click.option(
        "-l", "--selector", metavar="SELECTOR", help="Only objects with these labels, as in kubectl."
    )
    @wraps(function)
    def command(**options: Any) -> Any:
        for option in ("namespace", "selector"):
            options[option] = require_value(f"--{option}", options[option])
        return function(**options)

    return command


def name_and_resources(function: _Function) -> _Function:
    """Add the parameters `name` and `resources`. With -n, the first argument is a resource too."""

    @click.argument("argument", metavar="NAME", required=False, shell_complete=complete_names)
    @click.argument("resources", metavar="[KIND[/NAME]]...", nargs=-1)
    @click.option(
        "-n",
        "--name",
        metavar="NAME",
        help="The cluster's name (`clusterid`).",
        shell_complete=complete_names,
    )
    @wraps(function)
    def command(*, name: str | None, argument: str | None, resources: tuple[str, ...], **options: Any) -> Any:
        """Call the command. Its first argument is the cluster, or a resource if -n names another cluster."""
        argument_is_resource = name and argument and name != argument
        if not argument_is_resource:
            return function(name=resolve_name(argument, name), resources=resources, **options)
        try:
            return function(name=name, resources=(argument, *resources), **options)
        except InvalidInput as error:
            if error.field != "--name":
                raise
            # The user may have meant a namespace by -n, as in kubectl: `wdrip restore prod -n shop`.
            raise InvalidInput(
                error.field, error.problem, f"{error.remedy}; for a namespace, use --namespace"
            ) from error

    return command


def require_value(option: str, value: str | None) -> str:
    """Return the option's value. Reject a blank value: an unset shell variable would select everything."""
    if value is not None and not value.strip():
        raise InvalidInput(option, "is empty", "give it a value, or leave it out")
    return value or ""


@dataclass(frozen=True)
class ChangeOptions:
    """The options that `wdrip apply` and `wdrip upgrade` share."""

    plan: bool
    yes: bool
    no_rehearsal: bool
    ignored_checks: tuple[str, ...]
    stop: bool
    wait: bool
    output: str
    delete_local_volumes: bool = False

    def require_usable(self) -> None:
        """Raise InvalidInput if the options contradict each other."""
        if self.plan and (self.yes or self.stop):
            other = "--yes" if self.yes else "--stop"
            raise InvalidInput("--plan", f"cannot be combined with {other}", "leave one out")


def change_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add an option for each field of `ChangeOptions`."""
    decorators = (
        click.option(
            "--plan", is_flag=True, help="Show the plan and its preflight checks, and change nothing."
        ),
        click.option("--yes", is_flag=True, help="Do not ask for confirmation."),
        local_volumes_option,
        click.option(
            "--no-rehearsal", is_flag=True, help="Do not rehearse a new minor version in a sandbox."
        ),
        click.option(
            "--ignore-preflight",
            "ignored_checks",
            metavar="CHECK",
            multiple=True,
            help="Treat the errors of this preflight check as warnings.",
        ),
        click.option("--stop", is_flag=True, help="Stop the running change instead."),
        wait_option(default=True),
        output_option(),
        context_option,
    )
    for decorate in reversed(decorators):
        function = decorate(function)
    return function
