"""Runs a click command so that every failure becomes one clear line and an exit code.

Exit codes: 0 success, 1 failure, 2 invalid input, 3 an operation is running (`wdrip status` only), 130
stopped by Ctrl-C.
"""

import os
import sys
from collections.abc import Sequence
from typing import Protocol

import click

from starters.runtime.advice import advised_context
from starters.runtime.terminal import wrap_for_terminal
from wdrip.errors import InvalidInput, SeveralInvalid, UnreachableError, WdripError

DONE = 0
FAILED = 1
BAD_INPUT = 2
NOT_YET = 3
INTERRUPTED = 130
"""What shells report for a process ended by SIGINT (128 + 2)."""


HELP_OPTIONS = ["-h", "--help"]
"""click caches a command's help option on first use, so every context must pass these names."""

CONTEXT = "wdrip.context"
"""Key of the --context value in click's `Context.meta`."""


class Main(Protocol):
    def __call__(self, argv: Sequence[str] | None = None) -> int: ...


def _is_debugging() -> bool:
    return os.environ.get("WDRIP_DEBUG", "") not in ("", "0")


def make_main(command: click.Command) -> Main:
    """Return `starters.<command>.main`, which runs the command with `argv` and returns its exit code."""

    def main(argv: Sequence[str] | None = None) -> int:
        return run(command, argv, name=f"wdrip {command.name}")

    return main


def run(command: click.Command, argv: Sequence[str] | None, name: str) -> int:
    """Run `command` with `argv` (None: the process's own arguments) and return the exit code.

    `name` appears in usage lines. Nothing is raised, unless WDRIP_DEBUG is set.
    """
    arguments = None if argv is None else list(argv)
    try:
        _reject_carriage_return(sys.argv[1:] if arguments is None else arguments)
        answer = _invoke(command, arguments, name)
    except click.ClickException as error:
        _print_usage_error(error, name)
        return BAD_INPUT
    except (click.Abort, KeyboardInterrupt):
        print_error("stopped")
        return INTERRUPTED
    except BrokenPipeError:
        # The reader (`| head`) has closed the pipe. Prevent a second error when Python flushes at exit.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return DONE
    except Exception as error:
        if _is_debugging():
            raise
        return _report_error(error)
    finally:
        advised_context.set("")
    return answer if isinstance(answer, int) else DONE


def _reject_carriage_return(arguments: Sequence[str]) -> None:
    """Raise InvalidInput for an argument that ends in a carriage return, which is invisible in messages.

    The CR is not stripped: after a backslash it makes the shell cut the command short, and the missing
    lines may hold a flag such as --dry-run.
    """
    for position, argument in enumerate(map(str, arguments), 1):
        if argument.endswith("\r"):
            remedy = "save the script, or the file that the value comes from, with LF line endings"
            raise InvalidInput(f"argument {position}", "ends in a carriage return (CR)", remedy)


def _invoke(command: click.Command, arguments: list[str] | None, name: str) -> object:
    try:
        return command.main(
            args=arguments, prog_name=name, standalone_mode=False, help_option_names=HELP_OPTIONS
        )
    except click.exceptions.NoArgsIsHelpError as error:
        # `wdrip` or `wdrip token` without arguments prints the help and succeeds.
        print(error.format_message())
        return DONE


def _print_usage_error(error: click.ClickException, name: str) -> None:
    """Print click's message, followed by the command that shows the help."""
    message = error.format_message().rstrip(".")
    # Several suggestions come in brackets.
    message = message.replace("(Did you mean", "Did you mean").replace("?)", "?")
    see = " See" if message.endswith("?") else "; see"
    print_error(f"{message}{see} `{_command_path(error, name)} -h`")


def _command_path(error: click.ClickException, name: str) -> str:
    """Return the command whose help explains the error, e.g. `wdrip get`."""
    context = error.ctx if isinstance(error, click.UsageError) else None
    return name if context is None else context.command_path


def _report_error(error: Exception) -> int:
    if isinstance(error, UnreachableError):
        error = error.refusal()
    if isinstance(error, WdripError):
        for problem in error.each if isinstance(error, SeveralInvalid) else (error,):
            print_error(str(problem))
        return BAD_INPUT if isinstance(error, InvalidInput) else FAILED
    print_error(f"unexpected {type(error).__name__}: {error} (set WDRIP_DEBUG=1 to see where)")
    return FAILED


def print_error(message: str) -> None:
    """Print an error on stderr as one line, wrapped on a terminal."""
    print(wrap_for_terminal(f"wdrip: {' '.join(message.split())}", sys.stderr), file=sys.stderr)


def chosen_context() -> str | None:
    """Return the value of --context; None if the environment or the file selects the context."""
    context = click.get_current_context(silent=True)
    return None if context is None else context.meta.get(CONTEXT)
