"""Builds the Dockerfile with buildah, and runs its worker. It needs no registry and no container engine.

Debian 12 with its Python 3.11 stands in for the base images.
"""

import json
import os
import signal
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from localcloud.images.debian import archive_entries
from localcloud.images.store import default_cache
from tests.deploy.image import base_images
from tests.deploy.services import ROOT, SECONDS, SERVICES, run
from wdrip.package.store import cached

_BUILD_SECONDS = 1800
_PACKAGES = "python3-venv,libpython3-dev,python-is-python3,ca-certificates"
# Of the official images, only the full one has a compiler.
_STAND_INS = {"3.11": f"{_PACKAGES},gcc,libc6-dev", "3.11-slim": _PACKAGES}
# buildah's default limits can exceed those of a host that is itself a container.
_OPTIONS = ("--pull-never", "--isolation=chroot", "--ulimit=nofile=4096:4096", "--ulimit=nproc=4096:4096")
_HOST_CA = "/etc/host-ca.crt"
_IMAGE = "localhost/wdrip-worker"


class WorkerImage:
    """The image, in a storage of its own below `folder`."""

    def __init__(self, folder: Path) -> None:
        storage = (f"--root={folder}/storage", f"--runroot={folder}/run", "--storage-driver=vfs")
        self._buildah = ("buildah", *storage)

    def build(self) -> None:
        run(ROOT / "hack/apt-install.sh", "buildah", "mmdebstrap", timeout=_BUILD_SECONDS)
        for base in base_images():
            self._add_stand_in(base)
        self._run("build", *_OPTIONS, f"--tag={_IMAGE}", ROOT)

    def _add_stand_in(self, base: str) -> None:
        tag = base.removeprefix("docker.io/library/python:")
        bootstrap = partial(_bootstrap, _STAND_INS[tag])
        archive = cached(default_cache() / f"bookworm-python-{tag}", bootstrap, print) / "root.tar"
        container = self._run("from", "scratch")
        self._run("add", container, archive, "/")
        # pip uses the same mirrors and certificate authorities as on this host.
        self._run("copy", container, Path(ssl.get_default_verify_paths().cafile).resolve(), _HOST_CA)
        if Path("/etc/pip.conf").exists():
            self._run("copy", container, Path("/etc/pip.conf").resolve(), "/etc/pip.conf")
        variables = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "LANG": "C.UTF-8", "PIP_CERT": _HOST_CA}
        if index := os.environ.get("PIP_INDEX_URL"):
            variables["PIP_INDEX_URL"] = index
        self._run("config", *_as_options(variables), container)
        self._run("commit", "--rm", container, base)

    @contextmanager
    def running(self, home: Path, uid: int, variables: dict[str, str]) -> Iterator[tuple[str, ...]]:
        """Run the entry point as compose does, with `home` as ~/.wdrip. Assert that SIGTERM stops it cleanly.

        Yields the prefix that runs another command in the same way.
        """
        service = SERVICES["worker"]
        mount = ":".join([str(home), *service["volumes"][0].split(":")[-2:]])
        options = (f"--user={uid}", f"--volume={mount}", *_as_options(service["environment"] | variables))
        # Two containers, because each run creates and removes its mount points.
        worker, other = (
            (
                *self._buildah,
                "run",
                "--isolation=chroot",
                *options,
                "--",
                self._run("from", *_OPTIONS, _IMAGE),
            )
            for _ in range(2)
        )
        entrypoint = json.loads(self._run("inspect", "--type=image", _IMAGE))["OCIv1"]["config"]["Entrypoint"]
        # A chroot shares this host's process IDs and its loopback.
        command = [*worker, "sh", "-c", 'echo $$ && exec "$@" >&2', "sh", *entrypoint]
        with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as process:
            pid = int(process.stdout.readline() or 0)
            assert pid > 1, "buildah did not start the worker; see its output"
            try:
                yield other
                os.kill(pid, signal.SIGTERM)
                assert process.wait(SECONDS) == 0
            finally:
                if process.poll() is None:
                    with suppress(ProcessLookupError):
                        os.kill(pid, signal.SIGKILL)

    def _run(self, *arguments) -> str:
        return run(*self._buildah, *arguments, stdin=subprocess.DEVNULL, timeout=_BUILD_SECONDS)


def _as_options(variables: dict[str, str]) -> list[str]:
    return [f"--env={name}={value}" for name, value in variables.items()]


def _bootstrap(packages: str, target: Path) -> None:
    options = ["--mode=root", "--variant=minbase", f"--include={packages}", "--skip=output/dev"]
    # In its own mount namespace, so that nothing stays mounted if it is killed.
    command = ["unshare", "--mount", "mmdebstrap", *options, "bookworm", target / "root.tar"]
    run(*command, *archive_entries("bookworm"), stdin=subprocess.DEVNULL, timeout=_BUILD_SECONDS)
