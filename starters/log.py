"""Log lines on stderr, in the format of Kubernetes components (klog)."""

import os
import sys
from datetime import datetime

from starters.terminal import wrap_for_terminal


def log(message: str) -> None:
    """Write one line, e.g. `I1002 15:31:37.593094   96000 create.py:41] reading config.yaml` (local time)."""
    frame = sys._getframe(1)
    file = os.path.basename(frame.f_code.co_filename)  # noqa: PTH119 - pathlib costs time at every start
    now = datetime.now()
    line = f"I{now:%m%d %H:%M:%S.%f} {os.getpid():7d} {file}:{frame.f_lineno}] {message}"
    print(wrap_for_terminal(line, sys.stderr), file=sys.stderr)
