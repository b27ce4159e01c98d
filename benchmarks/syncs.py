"""What it costs a create that each step syncs its files and its result."""

import os
import re
import subprocess
import time
from dataclasses import replace
from pathlib import Path

from benchmarks.ratio import Ratio, repeat
from localcloud.images import default_cache
from localcloud.images.store import rootfs
from tests.e2e.bare import TOKEN, BareMachine, bring_up, hand_over_secrets
from wdrip.nodes.launcher import NodeOperation
from wdrip.package import NEWEST_VERSION
from wdrip.package.build import BuiltPackage, build_package
from wdrip.security.bundle import SecretsBundle


def measure(folder: Path) -> list[Ratio]:
    """Run the steps of a create one after the other, on a new machine each time."""
    package = build_package(default_cache(), NEWEST_VERSION, print)
    runs = repeat(lambda _: (_create(folder, package, syncs=True), _create(folder, package, syncs=False)))
    whole = [(sum(synced.values()), sum(unsynced.values())) for synced, unsynced in runs]
    install = [(synced["install-package"], unsynced["install-package"]) for synced, unsynced in runs]
    return [
        Ratio.median("the steps of a create", "without syncs", whole, None),
        Ratio.median("installing the package", "without syncs", install, None),
    ]


class _TimedMachine(BareMachine):
    """A machine that records the seconds of each operation, and can leave out the syncs."""

    def __init__(self, folder: Path, *, syncs: bool) -> None:
        super().__init__(folder, "192.168.0.77", "i-bp12a2wcmbrd4383cai1")
        self._syncs = syncs
        self.seconds: dict[str, float] = {}

    def hand_over(self, name: str, content: bytes | Path) -> str:
        url = super().hand_over(name, content)
        # The installation unmounts an overlay, which would write this copy to disk while it is timed.
        os.sync()
        return url

    def launch(self, operation: NodeOperation, wait_seconds: int = 300) -> subprocess.CompletedProcess[str]:
        began = time.monotonic()
        done = super().launch(operation if self._syncs else _without_syncs(operation), wait_seconds)
        self.seconds[operation.name] = time.monotonic() - began
        return done


def _without_syncs(operation: NodeOperation) -> NodeOperation:
    """Return an operation in which neither the script nor its launcher syncs."""
    script = re.sub(r"(?m)^sync_(file|paths)\(\) \{\n", r"\g<0>    return 0\n", operation.script)
    if "conv=fsync" in script and script == operation.script:
        raise RuntimeError(f"{operation.name} syncs in a function that this benchmark does not know")
    return replace(operation, script=script, synced_paths=None)


def _create(folder: Path, package: BuiltPackage, *, syncs: bool) -> dict[str, float]:
    """Return the seconds of each operation by its name."""
    machine = _TimedMachine(folder / "machine", syncs=syncs)
    with machine.booted(rootfs(), f"syncs{os.getpid()}"):
        # Neither side may wait for what the other has left to write.
        os.sync()
        hand_over_secrets(machine, SecretsBundle.new(TOKEN))
        bring_up(machine, package)
    return machine.seconds
