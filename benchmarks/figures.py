"""`make bench`: prints each figure as a ratio to its baseline, with its limit.

Needs root, the machine image and the software package (`hack/prepare-machines.sh`). Each part runs a separate
local stack in a temporary directory and removes it at the end.
"""

import sys
import tempfile
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path

from rich.console import Console
from rich.table import Table

from benchmarks import backup, continuous, create, growth, idle, install, objects, passes, recovery, upgrade
from benchmarks.ratio import Ratio
from tests.abandoned import remove_abandoned

_PARTS: Mapping[str, Callable[[Path], list[Ratio]]] = {
    "create": create.measure,
    "growth": growth.measure,
    "install": install.measure,
    "idle": idle.measure,
    "recovery": recovery.measure,
    "recovery-100mb": partial(recovery.measure_large, 100),
    "recovery-1gb": partial(recovery.measure_large, 1000),
    "restore": objects.measure_restore,
    "objects": objects.measure_scale,
    "upgrade": upgrade.measure,
    "upgrade-master": upgrade.measure_one_master,
    "backup": backup.measure,
    "continuous-loss": continuous.measure_loss,
    "continuous-replay": continuous.measure_replay,
    "continuous-recording": continuous.measure_recording,
    "passes": lambda _: passes.measure(),
}


def main(parts: Sequence[str]) -> int:
    """Measure these parts, or all; exit code 1 if a ratio exceeds its limit, 2 for an unknown part."""
    if unknown := set(parts) - _PARTS.keys():
        print(f"unknown part {', '.join(sorted(unknown))}; choose from {', '.join(_PARTS)}", file=sys.stderr)
        return 2
    remove_abandoned()
    rows: list[Ratio] = []
    with tempfile.TemporaryDirectory(prefix="wdrip-bench-") as folder:
        for part in parts or _PARTS:
            rows += _PARTS[part](Path(folder) / part)
    _print(rows)
    return 1 if any(row.value > row.limit for row in rows) else 0


def _print(rows: Sequence[Ratio]) -> None:
    table = Table("measured", "baseline", "ratio", "limit", "", show_lines=True)
    for row in rows:
        table.add_row(
            f"{row.name}: {row.measured:,.4g} {row.unit}",
            f"{row.baseline_name}: {row.baseline:,.5g} {row.unit}",
            f"{row.value:.3g}",
            f"{row.limit:g}",
            "ok" if row.value <= row.limit else "OVER",
        )
    Console().print(table)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
