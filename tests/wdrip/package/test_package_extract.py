import hashlib
import stat
from dataclasses import replace
from pathlib import Path

import pytest

from tests.wdrip.package.downloads import image
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.package import PackageFile, PackageManifest, PackageVersions
from wdrip.package.archive import Member, write_package_archive
from wdrip.package.build import BuiltPackage
from wdrip.package.components import CONTROL_PLANE
from wdrip.package.extract import extract_binary
from wdrip.package.flags import with_arguments

VERSIONS = PackageVersions(kubernetes="1.20.2", etcd="3.4.23", containerd="1.6.20", runc="1.1.5", cni="1.1.1")


@pytest.fixture
def built(tmp_path: Path) -> BuiltPackage:
    members = {f"bin/{name}": Member(name.encode(), mode=0o755) for name in ("etcd", "kubectl")}
    members["images/pause.tar"] = Member(b"image")
    archive = tmp_path / "package.tar.gz"
    write_package_archive(archive, members)
    files = [PackageFile(path=path, size=1, sha256="0" * 64) for path in members]
    manifest = PackageManifest(
        name="p", architecture="amd64", origin="source", versions=VERSIONS, files=files
    )
    digest = hashlib.sha256(archive.read_bytes()).hexdigest()
    return BuiltPackage(archive, manifest, archive.stat().st_size, digest)


def test_extracted_binary_is_executable_and_replaces_an_older_one(
    built: BuiltPackage, tmp_path: Path
) -> None:
    target = tmp_path / "kubectl"
    target.write_bytes(b"older")
    extract_binary(built, "kubectl", target)
    assert target.read_bytes() == b"kubectl"
    assert stat.S_IMODE(target.stat().st_mode) == 0o755
    assert sorted(path.name for path in tmp_path.iterdir()) == ["kubectl", "package.tar.gz"]


@pytest.mark.parametrize("program", ["helm", "../images/pause.tar", ""])
def test_unknown_binary_is_rejected_with_the_available_ones(
    built: BuiltPackage, tmp_path: Path, program: str
) -> None:
    with pytest.raises(InvalidInput, match="etcd, kubectl"):
        extract_binary(built, program, tmp_path / "target")


def test_missing_directory_is_reported(built: BuiltPackage, tmp_path: Path) -> None:
    with pytest.raises(PermanentError, match="cannot write"):
        extract_binary(built, "kubectl", tmp_path / "absent" / "kubectl")


def test_control_plane_flags_are_read_once(built: BuiltPackage, tmp_path: Path) -> None:
    archive = tmp_path / "package" / "package.tar.gz"
    archive.parent.mkdir()
    write_package_archive(archive, {f"images/{name}.tar": Member(image(name)) for name in CONTROL_PLANE})
    said: list[str] = []
    for _ in range(2):
        found = with_arguments(replace(built, archive=archive), said.append).manifest.arguments
        assert found == {name: ["profiling", "v"] for name in CONTROL_PLANE}
    assert len(said) == 1
