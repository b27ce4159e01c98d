"""The baseline of `growth`: wdrip's scripts, in the same order of changes, on machines without a cloud.

`growth` runs this file with the modules of a release, so it can only import what that release has.
"""

import pickle
import sys
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from benchmarks.ratio import time_call
from tests.e2e.bare import (
    ENDPOINT,
    TOKEN,
    BareMachine,
    add_voter,
    bring_up,
    hand_over,
    hand_over_secrets,
    installing,
    join,
    join_master,
    version_of,
)
from wdrip.nodes.kubeadm import JoinInput, join_config
from wdrip.nodes.operations import join_worker
from wdrip.package.build import BuiltPackage
from wdrip.security.bundle import SecretsBundle
from wdrip.security.machine_files import worker_archive


def _measure(folder: Path, rootfs: Path, package: BuiltPackage) -> tuple[float, float, float]:
    """Return the seconds that it takes to add two masters, one worker node, and five more."""
    bundle = SecretsBundle.new(TOKEN)
    folder.mkdir(parents=True)
    first, *others = [BareMachine(folder / f"m{n}", f"192.168.0.{76 + n}", f"i-bare{n}") for n in range(9)]
    with ExitStack() as booted, ThreadPoolExecutor(len(others)) as threads:

        def install(machines: Sequence[BareMachine], *, control_plane: bool) -> None:
            def boot_and_install(machine: BareMachine) -> None:
                booted.enter_context(machine.booted(rootfs, "bench"))
                machine.succeed(installing(machine, package, control_plane=control_plane))

            list(threads.map(boot_and_install, machines))

        def add_masters(machines: Sequence[BareMachine]) -> None:
            install(machines, control_plane=True)
            for machine in machines:
                hand_over_secrets(machine, bundle)
                add_voter(first, machine)
                join_master(machine, first, package)

        def add_workers(machines: Sequence[BareMachine]) -> None:
            install(machines, control_plane=False)
            list(threads.map(lambda machine: _join_worker(machine, first, package, bundle), machines))

        booted.enter_context(first.booted(rootfs, "bench"))
        hand_over_secrets(first, bundle)
        bring_up(first, package)
        return (
            time_call(add_masters, others[:2]),
            time_call(add_workers, others[2:3]),
            time_call(add_workers, others[3:]),
        )


def _join_worker(
    machine: BareMachine, master: BareMachine, package: BuiltPackage, bundle: SecretsBundle
) -> None:
    hand_over(machine, worker_archive(bundle, machine.node.name, machine.ip))
    config = join_config(JoinInput(version_of(package), machine.node, control_plane=False))
    join(machine, join_worker(config, machine.node.name, ENDPOINT, master.ip))


if __name__ == "__main__":
    print(*_measure(*pickle.load(sys.stdin.buffer)))
