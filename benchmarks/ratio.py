"""A benchmark's result: a measurement divided by a baseline, so that the host's speed cancels out."""

import argparse
import re
import subprocess
import time
from collections.abc import Callable, Sequence
from contextvars import ContextVar
from dataclasses import dataclass
from pathlib import Path
from typing import Self, TypeVar

from rich.console import Console
from rich.table import Table

MIN_RUNS = 3
"""A timed ratio of fewer runs is only a trial, and must not be published."""

RUNS = ContextVar("runs", default=MIN_RUNS)
"""How often each side of a timed ratio is measured; `--runs` sets it."""

_Result = TypeVar("_Result")


@dataclass(frozen=True)
class Ratio:
    """A measurement, its baseline in the same unit, and the highest acceptable quotient."""

    name: str
    measured: float
    baseline_name: str
    baseline: float
    unit: str
    limit: float | None
    """None for a ratio that is only shown."""
    quotients: tuple[float, ...] = ()
    """The quotient of each run of a timed ratio, in ascending order."""

    @classmethod
    def median(
        cls, name: str, baseline_name: str, seconds: Sequence[tuple[float, float]], limit: float | None
    ) -> Self:
        """Return the pair (measured, baseline) with the median quotient; of two middle ones, the worse."""
        pairs = sorted(seconds, key=lambda pair: pair[0] / pair[1])
        measured, baseline = pairs[len(pairs) // 2]
        quotients = tuple(pair[0] / pair[1] for pair in pairs)
        return cls(name, measured, baseline_name, baseline, "s", limit, quotients)

    @property
    def value(self) -> float:
        return self.measured / self.baseline

    @property
    def is_over(self) -> bool:
        return self.limit is not None and self.value > self.limit

    @property
    def spread(self) -> str:
        """The lowest and the highest quotient, and the number of runs; empty unless the ratio is timed."""
        if not (runs := len(self.quotients)):
            return ""
        text = f"{self.quotients[0]:.3g} to {self.quotients[-1]:.3g} in {runs} runs" if runs > 1 else "1 run"
        return text if runs >= MIN_RUNS else f"{text} (a trial)"


def repeat(run: Callable[[int], _Result]) -> list[_Result]:
    """Call `run` with the number of each run, and return the results.

    Each call must measure both sides. They then alternate, so that a slow phase of the host affects both.
    """
    return [run(number) for number in range(RUNS.get())]


def parse_with_runs(parser: argparse.ArgumentParser, argv: Sequence[str] | None = None) -> argparse.Namespace:
    """Add the option `--runs`, parse the arguments, and set `RUNS`."""
    text = f"how often to measure each timed ratio (default: {MIN_RUNS}); use 1 for a trial"
    parser.add_argument("--runs", type=int, default=MIN_RUNS, help=text)
    given = parser.parse_intermixed_args(argv)
    if given.runs < 1:
        parser.error("--runs: must be at least 1")
    RUNS.set(given.runs)
    return given


def print_ratios(rows: Sequence[Ratio]) -> int:
    """Print the ratios as a table, and return the exit code: 1 if any is over its limit."""
    table = Table("measured", "baseline", "ratio", "spread", "limit", "", show_lines=True)
    for row in rows:
        table.add_row(
            f"{row.name}: {row.measured:,.4g} {row.unit}",
            f"{row.baseline_name}: {row.baseline:,.5g} {row.unit}",
            f"{row.value:.3g}",
            row.spread,
            *(("none", "") if row.limit is None else (f"{row.limit:.3g}", "OVER" if row.is_over else "ok")),
        )
    Console().print(table)
    return int(any(row.is_over for row in rows))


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
