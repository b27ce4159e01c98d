"""`make bench`: prints each figure as a ratio to its baseline, with its limit.

Needs root, the machine image and the software package (`hack/prepare-machines.sh`). Each part runs a separate
local stack in a temporary directory and removes it at the end.
"""

import argparse
import sys
import tempfile
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path

from benchmarks import (
    backup,
    continuous,
    create,
    growth,
    idle,
    install,
    objects,
    passes,
    pod_network,
    recovery,
    rotation,
    syncs,
    upgrade,
)
from benchmarks.ratio import Ratio, parse_with_runs, print_ratios
from tests.abandoned import remove_abandoned

_PARTS: Mapping[str, Callable[[Path], list[Ratio]]] = {
    "create": create.measure,
    "growth": growth.measure,
    "install": install.measure,
    "syncs": syncs.measure,
    "pod-network": pod_network.measure,
    "idle": idle.measure,
    "recovery": recovery.measure,
    "recovery-100mb": partial(recovery.measure_large, 100),
    "recovery-1gb": partial(recovery.measure_large, 1000),
    "restore": objects.measure_restore,
    "objects": objects.measure_scale,
    "upgrade": upgrade.measure,
    "upgrade-master": upgrade.measure_one_master,
    "rotation": rotation.measure,
    "backup": backup.measure,
    "continuous-loss": continuous.measure_loss,
    "continuous-replay": continuous.measure_replay,
    "continuous-recording": continuous.measure_recording,
    "passes": lambda _: passes.measure(),
}


def main(argv: Sequence[str]) -> int:
    """Measure the named parts, or all; exit code 1 if a ratio exceeds its limit, 2 for an unknown part."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", help=f"any of {', '.join(_PARTS)} (default: all)")
    parts = parse_with_runs(parser, argv).parts
    if unknown := set(parts) - _PARTS.keys():
        print(f"unknown part {', '.join(sorted(unknown))}; choose from {', '.join(_PARTS)}", file=sys.stderr)
        return 2
    remove_abandoned()
    rows: list[Ratio] = []
    try:
        with tempfile.TemporaryDirectory(prefix="wdrip-bench-") as folder:
            for part in parts or _PARTS:
                rows += _PARTS[part](Path(folder) / part)
    finally:
        # A part that fails must not lose the results of the hours before it.
        code = print_ratios(rows)
    return code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
