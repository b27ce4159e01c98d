"""The real package: what is inside works, on this kernel and without what a machine image lacks."""

import subprocess
import tarfile
from pathlib import Path

import pytest

from localcloud.images import default_cache
from wdrip.models.package import POLICY_IMAGE
from wdrip.package import NEWEST_VERSION, OLDEST_VERSION
from wdrip.package.build import BuiltPackage, build_package
from wdrip.package.flags import listed_flags, with_arguments
from wdrip.package.image_names import find_pause_tag

pytestmark = [pytest.mark.machines, pytest.mark.timeout(3600)]


@pytest.fixture(scope="module", params=[OLDEST_VERSION, pytest.param(NEWEST_VERSION, marks=pytest.mark.long)])
def built(request: pytest.FixtureRequest) -> BuiltPackage:
    return build_package(default_cache(), request.param, print)


@pytest.fixture(scope="module")
def unpacked(built: BuiltPackage, tmp_path_factory: pytest.TempPathFactory) -> Path:
    target = tmp_path_factory.mktemp("package")
    output("tar", "--extract", "--file", built.archive, "--directory", target)
    return target


def output(*command: object) -> str:
    done = subprocess.run(
        [str(word) for word in command], capture_output=True, text=True, timeout=60, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_every_binary_starts_and_reports_the_version_of_the_manifest(
    built: BuiltPackage, unpacked: Path
) -> None:
    versions = built.manifest.versions
    programs = unpacked / "bin"
    assert output(programs / "kubeadm", "version", "-o", "short").strip() == f"v{versions.kubernetes}"
    assert output(programs / "kubelet", "--version").strip() == f"Kubernetes v{versions.kubernetes}"
    assert f"v{versions.kubernetes}" in output(programs / "kubectl", "version", "--client")
    for program, version in [("etcd", versions.etcd), ("containerd", versions.containerd)]:
        assert version in output(programs / program, "--version")
    assert versions.runc in output(programs / "runc", "--version")
    assert versions.etcd in output(programs / "etcdctl", "version")
    assert versions.containerd in output(programs / "ctr", "--version")


def test_no_binary_needs_a_library_of_the_machine(built: BuiltPackage, unpacked: Path) -> None:
    programs = [*unpacked.glob("bin/*"), *unpacked.glob("cni/*")]
    dynamic = {program.name for program in programs if b"ld-linux" in program.read_bytes()[:4096]}
    assert dynamic <= ({"kubelet"} if built.manifest.origin == "official" else set())


def test_kube_proxys_image_brings_packet_filter_tools_that_work(unpacked: Path, tmp_path: Path) -> None:
    with tarfile.open(unpacked / "images/kube-proxy.tar") as image:
        (layer,) = [member for member in image if member.name.endswith(".tar")]
        image.extract(layer, tmp_path)
    output("tar", "--extract", "--file", tmp_path / layer.name, "--directory", tmp_path)
    # What every container runtime provides.
    (tmp_path / "run").mkdir()
    (tmp_path / "dev").mkdir()
    (tmp_path / "dev/null").touch()
    inside = ["unshare", "--net", "chroot", tmp_path]
    for backend in ("nft", "legacy"):
        tools = f"/usr/local/lib/iptables/{backend}"
        script = f"{tools}/iptables -t nat -N KUBE-SERVICES && {tools}/iptables-save -t nat"
        assert ":KUBE-SERVICES" in output(*inside, "/bin/sh", "-c", script)
    assert "conntrack" in output(*inside, "conntrack", "--version")
    assert "ipset" in output(*inside, "ipset", "--version")
    # kube-proxy must find what it has written: protocols by their names.
    script = "add table ip t; add set ip t s { type inet_proto . inet_service; elements = { tcp . 53 }; }"
    listed = output(*inside, "/bin/sh", "-c", f"nft '{script}' && nft --json list set ip t s")
    assert '{"concat": ["tcp", 53]}' in listed
    assert "Kubernetes v" in output(*inside, "/usr/local/bin/kube-proxy", "--version")


def test_listed_flags_are_those_of_the_binaries(built: BuiltPackage) -> None:
    assert listed_flags(built.manifest.versions.kubernetes) == with_arguments(built, print).manifest.arguments


def test_images_have_the_names_that_kubeadm_lists(built: BuiltPackage, unpacked: Path) -> None:
    options = ["--image-repository=wdrip.local", f"--kubernetes-version={built.manifest.versions.kubernetes}"]
    listed = output(unpacked / "bin/kubeadm", "config", "images", "list", *options).split()
    is_oldest = built.manifest.versions.kubernetes == OLDEST_VERSION
    expected = [name for name in listed if "/etcd:" not in name] + ([] if is_oldest else [POLICY_IMAGE])
    assert built.manifest.images == sorted(expected)
    if not is_oldest:
        # As in a patch release whose pause differs from that of its minor version.
        assert f"wdrip.local/pause:{find_pause_tag(unpacked / 'bin/kubeadm', '3.10.9')}" in listed
