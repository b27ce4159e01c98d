"""The CPU time that a worker node needs to install its software, compared with version 0.3.0."""

import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from benchmarks.ratio import Ratio, repeat, run_for_last_line
from localcloud.images import default_cache
from tests.contract.releases import unpack
from tests.e2e.bare import REPOSITORY, BareMachine
from wdrip.nodes.launcher import launch
from wdrip.nodes.operations import install_package
from wdrip.package import NEWEST_VERSION
from wdrip.package.build import build_package
from wdrip.package.extract import extract_worker_archive
from wdrip.package.store import recorded_sha256

_RELEASE = "92e35f4"
_PORT = 8000
_WAIT_SECONDS = 300
_RENDER_RELEASED = f"""
import sys
from wdrip.nodes.operations import install_package, launch
print(launch(install_package(*sys.argv[1:], control_plane=False), {_WAIT_SECONDS}))
"""

_Render = Callable[[str, str, str, str], str]
"""Renders the command from the URL, the sha256, the version and the image repository."""


def measure(folder: Path) -> list[Ratio]:
    """Install on a new machine each time.

    The baseline is the release's script with the whole package, whose format and contents are the release's.
    """
    (released := folder / "released").mkdir(parents=True)
    unpack(_RELEASE, released)  # type: ignore[no-untyped-call]
    rootfs = Path(run_for_last_line(sys.executable, "-m", "localcloud.images", "prepare"))
    package = build_package(default_cache(), NEWEST_VERSION, print)
    part = extract_worker_archive(package, print)
    seconds = repeat(
        lambda _: (
            _install(folder / "machine", rootfs, part, _render),
            _install(folder / "machine", rootfs, package.archive, partial(_render_released, released)),
        )
    )
    return [Ratio.median("CPU to install on a worker node", "with 0.3.0", seconds, 0.5)]


def _render(url: str, sha256: str, version: str, repository: str) -> str:
    operation = install_package(url, sha256, version, repository, control_plane=False)
    return "".join(launch(operation, _WAIT_SECONDS))


def _render_released(code: Path, *arguments: str) -> str:
    command = [sys.executable, "-c", _RENDER_RELEASED, *arguments]
    return subprocess.check_output(command, cwd=code, env={"PYTHONPATH": str(code)}, text=True)


def _install(folder: Path, rootfs: Path, archive: Path, render: _Render) -> float:
    """Return the CPU seconds of all processes of the machine, including containerd and the download."""
    url = f"http://127.0.0.1:{_PORT}/{archive.name}"
    command = render(url, recorded_sha256(archive), f"v{NEWEST_VERSION}", REPOSITORY)
    machine = BareMachine(folder, "192.168.0.77", "i-bench")
    with machine.booted(rootfs, ""), _serving(folder, archive.parent):
        before = _read_cpu_seconds(folder)
        done = machine.run("/bin/bash", "-c", command)
        if done.returncode != 0:
            raise RuntimeError(f"the installation failed: {done.stdout}{done.stderr}")
        return _read_cpu_seconds(folder) - before


@contextmanager
def _serving(machine: Path, files: Path) -> Iterator[None]:
    """Serve the files on the machine's loopback. The server is not in the machine's control groups."""
    enter = ["nsenter", "--net", "--target", (machine / "init.pid").read_text().strip()]
    serve = ["-u", "-m", "http.server", "--bind", "127.0.0.1", "--directory", str(files), str(_PORT)]
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL}
    with subprocess.Popen([*enter, sys.executable, *serve], **pipes) as server:  # type: ignore[call-overload]
        try:
            # It prints a line once it listens.
            server.stdout.readline()
            yield
        finally:
            server.kill()


def _read_cpu_seconds(machine: Path) -> float:
    """Read the machine's control group, of version 1 or 2."""
    groups = [Path(line.split()[1]) for line in (machine / "groups").read_text().splitlines()]
    for group in groups:
        if (group / "cpuacct.usage").exists():
            return int((group / "cpuacct.usage").read_text()) / 1e9
    statistics = next(group / "cpu.stat" for group in groups if (group / "cgroup.controllers").exists())
    return int(statistics.read_text().split("usage_usec")[1].split()[0]) / 1e6
