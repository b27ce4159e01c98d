"""The arguments and options with which commands select the objects of a backup."""

from collections.abc import Callable
from functools import wraps
from typing import Any

import click

from starters.shared.options import backup_option, complete_names, resolve_name
from wdrip.errors import InvalidInput

_Function = Callable[..., Any]

namespace_option = click.option("--namespace", metavar="NS", help="Only this namespace; by default all.")


def selection_options(function: _Function) -> _Function:
    """Add the parameters `name`, `resources`, `date`, `namespace` and `selector`."""

    @click.argument("argument", metavar="NAME", required=False, shell_complete=complete_names)
    @click.argument("resources", metavar="[KIND[/NAME]]...", nargs=-1)
    @click.option(
        "-n",
        "--name",
        metavar="NAME",
        help="The cluster's name (`clusterid`).",
        shell_complete=complete_names,
    )
    @backup_option("the newest that has the objects")
    @namespace_option
    @click.option(
        "-l", "--selector", metavar="SELECTOR", help="Only objects with these labels, as in kubectl."
    )
    @wraps(function)
    def command(*, name: str | None, argument: str | None, resources: tuple[str, ...], **options: Any) -> Any:
        for option in ("namespace", "selector"):
            options[option] = require_value(f"--{option}", options[option])
        if not (name and argument) or name == argument:
            return function(name=resolve_name(argument, name), resources=resources, **options)
        try:
            return function(name=name, resources=(argument, *resources), **options)
        except InvalidInput as error:
            if error.field != "--name":
                raise
            # Users of kubectl write `wdrip restore prod -n shop`.
            raise InvalidInput(
                error.field, error.problem, f"{error.remedy}; for a namespace, use --namespace"
            ) from error

    return command


def require_value(option: str, value: str | None) -> str:
    """Return an option's value; empty if it was not given. An unset shell variable must not select more."""
    if value is not None and not value.strip():
        raise InvalidInput(option, "is empty", "give it a value, or leave it out")
    return value or ""
