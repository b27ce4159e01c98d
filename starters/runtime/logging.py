"""Log lines on stderr, in the format of Kubernetes components (klog)."""

import os
import sys
from contextvars import ContextVar
from datetime import datetime

import click

from starters.runtime.terminal import wrap_for_terminal

_VERBOSE = "wdrip.verbose"

_verbose = ContextVar(_VERBOSE, default=False)
"""Unlike click's context, it reaches the threads that `asyncio.to_thread` starts."""


def _store_verbose(context: click.Context, parameter: click.Parameter, value: bool) -> None:
    del parameter
    # The flag may come before or after the command's name, and click calls this for both places.
    context.meta[_VERBOSE] = value or context.meta.get(_VERBOSE, False)
    _verbose.set(context.meta[_VERBOSE])


verbose_option = click.option(
    "-v",
    "--verbose",
    is_flag=True,
    expose_value=False,
    callback=_store_verbose,
    help="Also log the command's inner steps.",
)


def log(message: str) -> None:
    """Write a result, a warning or the next command."""
    _write(message)


def log_verbose(message: str) -> None:
    """Write one of the command's inner steps, if -v is given."""
    if _verbose.get():
        _write(message)


def _write(message: str) -> None:
    """Write one line, e.g. `I1002 15:31:37.593094   96000 create.py:41] reading config.yaml` (local time)."""
    frame = sys._getframe(2)  # The caller of `log` or `log_verbose`.
    file = os.path.basename(frame.f_code.co_filename)  # noqa: PTH119 - pathlib costs time at every start
    now = datetime.now()
    line = f"I{now:%m%d %H:%M:%S.%f} {os.getpid():7d} {file}:{frame.f_lineno}] {message}"
    print(wrap_for_terminal(line, sys.stderr), file=sys.stderr)
