"""etcd 3.4 built from the distribution's source.

Kubernetes 1.20 uses that minor version, which was never published as a module. Debian's own binaries need
glibc 2.34, and CentOS 7 has 2.17.
"""

import tempfile
from pathlib import Path

from wdrip.package.components import recipe
from wdrip.package.debian import install_tools, installed_version, run_command
from wdrip.package.elf import require_static
from wdrip.package.store import Report, cached

SOURCE = "golang-etcd-server-dev"
"""The Debian package with etcd's source; it depends on the source of what etcd imports."""

_GO = "/usr/lib/go-1.19/bin/go"
_PROGRAMS = {"etcd": "go.etcd.io/etcd", "etcdctl": "go.etcd.io/etcd/etcdctl"}


def build_etcd(cache: Path, report: Report) -> dict[str, Path]:
    """Return etcd's static binaries by name; build them unless they are cached. Raises PermanentError."""
    install_tools(("golang-1.19-go", SOURCE), report)
    version = installed_version(SOURCE)

    def build(target: Path) -> None:
        report(f"etcd {version}: compiling the distribution's source, about a minute")
        with tempfile.TemporaryDirectory(prefix="wdrip-go-") as compiled:
            settings = ("GOPATH=/usr/share/gocode", "GO111MODULE=off", "CGO_ENABLED=0", f"GOCACHE={compiled}")
            command = (_GO, "build", "-trimpath", "-ldflags=-s -w", "-o", f"{target}/", *_PROGRAMS.values())
            run_command(("env", "--ignore-environment", *settings, *command), f"building etcd {version}")
        for name in _PROGRAMS:
            require_static(target / name)

    directory = cached(cache / "built" / f"etcd-{version}-{recipe(Path(__file__))}", build, report)
    return {name: directory / name for name in _PROGRAMS}
