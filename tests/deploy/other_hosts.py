"""Runs `wdrip build --from official` as on other hosts, with small stand-ins for the downloads."""

import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from localcloud.images.debian import archive_entries
from localcloud.images.store import default_cache
from tests.deploy.services import ROOT, run
from tests.wdrip.package.downloads import Downloads
from wdrip.package.components import recipe
from wdrip.package.store import cached

BUILD = ("build", "--from=official", "--kubernetes=1.37.3")

_SECONDS = 900
_REQUIREMENTS = ROOT / "requirements/runtime.txt"
_ARM64_PACKAGES = "python3.11,libgcc-s1,libstdc++6"


@contextmanager
def serving_downloads(folder: Path) -> Iterator[dict[str, str]]:
    """Serve the downloads on loopback, and yield the variables that make wdrip use them."""
    for url, content in Downloads().files.items():
        path = folder / url.removeprefix("https://")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=folder)) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield {"WDRIP_DOWNLOAD_MIRROR": f"http://127.0.0.1:{server.server_port}", "no_proxy": "127.0.0.1"}
        finally:
            server.shutdown()


def arm64_python() -> tuple[str | Path, ...]:
    """Return the command of Debian's Python for arm64, with wdrip's dependencies, under qemu-user.

    It is unpacked into the cache, so the host needs neither binfmt_misc nor another dpkg architecture.
    """
    run(ROOT / "hack/apt-install.sh", "qemu-user", "mmdebstrap", timeout=_SECONDS)
    folder = cached(
        default_cache() / f"python-arm64-{recipe(_ARM64_PACKAGES, _REQUIREMENTS)}", _unpack, print
    )
    root = folder / "root"
    # The default CPU has pointer authentication, which is slow to emulate.
    qemu = ("/usr/bin/qemu-aarch64", "-cpu", "cortex-a72", "-L", root, "-E", f"PYTHONPATH={folder}/packages")
    return (*qemu, root / "usr/bin/python3.11")


def _unpack(target: Path) -> None:
    options = ("--mode=root", "--variant=extract", "--architectures=arm64", "--skip=check/qemu,setup/mknod")
    command = ("mmdebstrap", *options, f"--include={_ARM64_PACKAGES}", "bookworm", target / "root")
    run(*command, *archive_entries("bookworm"), stdin=subprocess.DEVNULL, timeout=_SECONDS)
    # Debian 12 has glibc 2.36.
    platforms = [
        f"--platform=manylinux{tag}_aarch64" for tag in ("2014", *(f"_2_{n}" for n in range(17, 37)))
    ]
    pip = (sys.executable, "-m", "pip", "install", "--no-deps", "--no-build-isolation", "--no-compile")
    options = (*platforms, "--python-version=3.11", f"--target={target}/packages")
    run(*pip, *options, "--require-hashes", "--requirement", _REQUIREMENTS, timeout=_SECONDS)
