"""Real binaries in the layout of the projects' release sites, below their hosts' names.

Each function names the release script that it follows. Nothing comes from wdrip/package/official.py, which
these files test. Kubernetes is conda-forge's build; the other programs are built from their Go modules.
"""

import shutil
import subprocess
import tempfile
from pathlib import Path

from tests.e2e.first_day import images
from wdrip.package import from_modules, network_policy
from wdrip.package.components import recipe
from wdrip.package.golang import Go
from wdrip.package.store import cached
from wdrip.package.versions import companions

VERSION = "1.34.3"

_APT_INSTALL = Path(__file__).parents[3] / "hack/apt-install.sh"
_PACK = "tar --use-compress-program 'gzip -1' --dereference -cf"


def build_releases(cache: Path) -> Path:
    """Return the folder with all sites. It is cached."""
    table = companions(VERSION)
    projects = (
        ("opencontainers/runc", from_modules.runc(table.runc), _runc),
        ("containerd/containerd", from_modules.containerd(table.containerd), _containerd),
        ("containernetworking/plugins", from_modules.cni_plugins(table.cni), _cni_plugins),
        ("kubernetes-sigs/cri-tools", from_modules.crictl(table.crictl), _crictl),
        ("coredns/coredns", from_modules.coredns(table.coredns), _coredns),
        ("cloudnativelabs/kube-router", network_policy.project(table.coredns), _kube_router),
        ("etcd-io/etcd", from_modules.etcd(table.etcd), _etcd),
    )

    def build(root: Path) -> None:
        subprocess.run([_APT_INSTALL, "gpg", "gpg-agent"], check=True)
        for repository, project, script in projects:
            toolchain = network_policy.SharingGo if project.name == network_policy.PROGRAM else Go
            built = from_modules.build_project(cache, project, toolchain(cache, print), print)
            release = root / f"github.com/{repository}/releases/download/v{project.version}"
            with tempfile.TemporaryDirectory() as stage:
                Path(stage, "bin").mkdir()
                for name in project.programs:
                    Path(stage, "bin", name).symlink_to(built / name)
                _publish(release, script(project.version), stage)
        with tempfile.TemporaryDirectory() as stage:
            _install_kubernetes(Path(stage, "conda"))
            images.write_images(cache, Path(stage, "conda/bin"), VERSION)
            _publish(root / f"dl.k8s.io/v{VERSION}", _kubernetes(), stage)

    key = recipe(table, network_policy.VERSION, Path(__file__), Path(images.__file__))
    return cached(cache / "mirrors" / f"releases-{key}", build, print)


def _install_kubernetes(prefix: Path) -> None:
    assert shutil.which("micromamba"), "this test needs micromamba to fetch Kubernetes; install it"
    create = ["micromamba", "create", "--quiet", "--yes", "--no-deps", "--channel", "conda-forge"]
    packages = [f"kubernetes-{part}={VERSION}" for part in ("client", "node", "server")]
    subprocess.run([*create, "--prefix", prefix, *packages], check=True)


def _publish(release: Path, script: str, stage: str) -> None:
    """Run a script in the release's folder. Its $1 is a temporary folder with the programs."""
    release.mkdir(parents=True)
    subprocess.run(["bash", "-euo", "pipefail", "-c", script, "-", stage], cwd=release, check=True)


def _kubernetes() -> str:
    """The archive: package_server_tarballs in build/lib/release.sh. Its address: the project's CHANGELOG.

    The checksum has no name and no newline: WriteChecksums in kubernetes/release.
    """
    name = "kubernetes-server-linux-amd64.tar.gz"
    return f"""
        mkdir -p "$1"/kubernetes/{{addons,server}}
        mv "$1/conda/bin" "$1/kubernetes/server"
        echo v{VERSION} >"$1/kubernetes/version"
        {_PACK} {name} -C "$1" kubernetes
        sha512sum {name} | cut -d' ' -f1 | tr -d '\\n' >{name}.sha512
    """


def _containerd(version: str) -> str:
    """Makefile, target static-release: the name has no `v`."""
    name = f"containerd-static-{version}-linux-amd64.tar.gz"
    return f'{_PACK} {name} -C "$1" bin; sha256sum {name} >{name}.sha256sum'


def _runc(version: str) -> str:
    """script/release_build.sh lists all bare binaries and the source. release_sign.sh signs that in place."""
    return f"""
        cp "$1/bin/runc" runc.amd64
        touch runc.386 runc.arm64 runc-{version}.tar.xz
        export GNUPGHOME=$1
        trap 'gpgconf --kill gpg-agent' EXIT
        gpg --quiet --batch --passphrase '' --quick-generate-key release@example.com ed25519
        sha256sum runc.386 runc.amd64 runc.arm64 runc-{version}.tar.xz | gpg --clear-sign >runc.sha256sum
    """


def _cni_plugins(version: str) -> str:
    """.github/workflows/release.yaml: the members begin with `./`."""
    name = f"cni-plugins-linux-amd64-v{version}.tgz"
    return f'{_PACK} {name} -C "$1/bin" .; sha256sum {name} >{name}.sha256'


def _crictl(version: str) -> str:
    """hack/release.sh: the checksum has no name."""
    name = f"crictl-v{version}-linux-amd64.tar.gz"
    return f'{_PACK} {name} -C "$1/bin" crictl; sha256sum {name} | cut -d" " -f1 >{name}.sha256'


def _coredns(version: str) -> str:
    """Makefile.release: the tag has a `v`, and the name has none."""
    name = f"coredns_{version}_linux_amd64.tgz"
    return f'{_PACK} {name} -C "$1/bin" coredns; sha256sum {name} >{name}.sha256'


def _kube_router(version: str) -> str:
    """.goreleaser.yml: one list has the checksums of all platforms. The program here is only the firewall."""
    return f"""
        {_PACK} kube-router_{version}_linux_amd64.tar.gz -C "$1/bin" kube-router
        touch kube-router_{version}_linux_arm64.tar.gz
        sha256sum kube-router_* >checksums.txt
    """


def _etcd(version: str) -> str:
    """scripts/build-binary.sh packs a folder of the archive's name. release.sh lists all platforms."""
    name = f"etcd-v{version}-linux-amd64"
    return f"""
        mv "$1/bin" "$1/{name}"
        {_PACK} {name}.tar.gz -C "$1" {name}
        touch etcd-v{version}-darwin-amd64.zip etcd-v{version}-linux-arm64.tar.gz
        sha256sum etcd-* >SHA256SUMS
    """
