"""A benchmark's result: a measurement divided by a baseline, so that the host's speed cancels out."""

import re
import subprocess
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Self


@dataclass(frozen=True)
class Ratio:
    """A measurement, its baseline in the same unit, and the highest acceptable quotient."""

    name: str
    measured: float
    baseline_name: str
    baseline: float
    unit: str
    limit: float

    @classmethod
    def median(
        cls, name: str, baseline_name: str, seconds: Sequence[tuple[float, float]], limit: float
    ) -> Self:
        """Return the pair (measured, baseline) that has the median quotient."""
        measured, baseline = sorted(seconds, key=lambda pair: pair[0] / pair[1])[len(seconds) // 2]
        return cls(name, measured, baseline_name, baseline, "s", limit)

    @property
    def value(self) -> float:
        return self.measured / self.baseline


def time_call(function: Callable[..., object], *arguments: object) -> float:
    """Return the seconds that the call takes."""
    began = time.monotonic()
    function(*arguments)
    return time.monotonic() - began


def run_for_last_line(*command: str | Path) -> str:
    """Run a command that must succeed, and return the last line of its output."""
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True, timeout=900)
    return done.stdout.splitlines()[-1]


def read_megabytes(status: str, field: str) -> float:
    """Return a memory field, such as VmRSS, from the text of /proc/PID/status."""
    found = re.search(rf"^{field}:\s+(\d+) kB$", status, re.MULTILINE)
    if found is None:
        raise RuntimeError(f"the process has no {field}")
    return int(found[1]) / 1024
