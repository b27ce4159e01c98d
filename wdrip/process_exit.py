"""A safe exit for processes that have used Temporal's client."""

import atexit
import os
import sys
from contextlib import suppress
from typing import NoReturn


def exit_process(code: int) -> NoReturn:
    """Exit with this code without tearing down the interpreter.

    Temporal's client leaves native threads running for a moment; if the interpreter is torn down meanwhile,
    the process ends with SIGSEGV after all work is done (seen with temporalio 1.35, in one process of a few
    hundred).
    """
    # Logs are flushed and temporary files removed as at any other exit.
    atexit._run_exitfuncs()
    for stream in (sys.stdout, sys.stderr):
        with suppress(OSError):
            stream.flush()
    os._exit(code)
