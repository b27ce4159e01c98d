import gzip
import hashlib
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import cast

import pytest

from tests.wdrip.package.downloads import packed
from wdrip.clients.oss import Bucket, ObjectInfo
from wdrip.errors import PermanentError
from wdrip.models.package import PackageIndex, PackageManifest, PackageVersions
from wdrip.names import PACKAGE_INDEX_KEY
from wdrip.package.archive import Member, write_package_archive
from wdrip.package.build import BuiltPackage
from wdrip.package.publish import publish

VERSIONS = PackageVersions(kubernetes="1.20.2", etcd="3.4.23", containerd="1.6.20", runc="1.1.5", cni="1.1.1")


class MemoryBucket:
    """The part of a bucket that publishing uses; remembers the order of writes."""

    name = "index"

    def __init__(self) -> None:
        self.objects: dict[str, bytes] = {}
        self.sha256: dict[str, str] = {}
        self.writes: list[str] = []
        self.made = False
        self.cut_off_at: str | None = None

    def ensure(self) -> bool:
        self.made = True
        return True

    def put(self, key: str, content: bytes) -> None:
        if key == self.cut_off_at:
            raise PermanentError("cut off")
        self.writes.append(key)
        self.objects[key] = content

    def upload(self, key: str, path: Path) -> ObjectInfo:
        self.sha256[key] = hashlib.sha256(path.read_bytes()).hexdigest()
        self.put(key, path.read_bytes())
        head = self.head(key)
        assert head is not None
        return head

    def head(self, key: str) -> ObjectInfo | None:
        if key not in self.objects:
            return None
        return ObjectInfo(key, len(self.objects[key]), datetime.now(UTC), self.sha256.get(key, ""))

    def get(self, key: str) -> bytes | None:
        return self.objects.get(key)

    @contextmanager
    def cut_off(self, key: str) -> Iterator[None]:
        self.cut_off_at = key
        yield
        self.cut_off_at = None

    def index(self) -> PackageIndex:
        return PackageIndex.model_validate_json(self.objects[PACKAGE_INDEX_KEY])


@pytest.fixture
def bucket() -> MemoryBucket:
    return MemoryBucket()


@pytest.fixture
def built(tmp_path: Path) -> BuiltPackage:
    return package_of(tmp_path, {"bin/kubelet": elf(62)})


def elf(machine: int, bits: int = 64) -> bytes:
    return (b"\x7fELF" + bytes([bits // 32, 1]) + bytes(12) + bytes([machine])).ljust(64, b"\0")


def package_of(cache: Path, files: dict[str, bytes]) -> BuiltPackage:
    archive = cache / "package" / "package.tar.gz"
    archive.parent.mkdir(parents=True)
    write_package_archive(archive, {path: Member(content) for path, content in files.items()})
    manifest = PackageManifest(
        name="kubernetes-v1.20.2-linux-amd64", architecture="amd64", origin="source", versions=VERSIONS
    )
    return BuiltPackage(
        archive, manifest, archive.stat().st_size, hashlib.sha256(archive.read_bytes()).hexdigest()
    )


def send(built: BuiltPackage, bucket: MemoryBucket) -> None:
    publish(built, cast(Bucket, bucket), lambda _line: None)


def test_index_is_written_last_and_names_the_package(bucket: MemoryBucket, built: BuiltPackage) -> None:
    send(built, bucket)
    assert bucket.made
    assert bucket.writes[0] == built.entry.key
    assert bucket.writes[-1] == PACKAGE_INDEX_KEY
    assert bucket.index().named(built.manifest.name) == built.entry
    assert bucket.objects[built.entry.key] == built.archive.read_bytes()


def test_existing_package_is_not_uploaded_again(bucket: MemoryBucket, built: BuiltPackage) -> None:
    send(built, bucket)
    bucket.writes.clear()
    send(built, bucket)
    assert built.entry.key not in bucket.writes
    assert bucket.index().packages == [built.entry]


def test_object_with_other_content_is_replaced(bucket: MemoryBucket, built: BuiltPackage) -> None:
    bucket.put(built.entry.key, bytes(built.size))
    send(built, bucket)
    assert bucket.objects[built.entry.key] == built.archive.read_bytes()


def test_other_packages_stay_in_the_index_and_an_older_build_leaves_it(
    bucket: MemoryBucket, built: BuiltPackage, tmp_path: Path
) -> None:
    other = replace(
        built, manifest=built.manifest.model_copy(update={"name": "kubernetes-v1.21.3-linux-amd64"})
    )
    send(other, bucket)
    send(built, bucket)
    newer = package_of(tmp_path / "newer", {"bin/kubelet": b"newer"})
    send(newer, bucket)
    assert bucket.index().packages == [newer.entry, other.entry]


def test_archive_that_changed_after_the_build_is_rejected(bucket: MemoryBucket, built: BuiltPackage) -> None:
    built.archive.write_bytes(packed({"changed": Member(b"")}))
    with pytest.raises(PermanentError, match="has changed"):
        send(built, bucket)
    assert PACKAGE_INDEX_KEY not in bucket.objects


def test_interrupted_upload_adds_nothing_to_the_index(bucket: MemoryBucket, built: BuiltPackage) -> None:
    with bucket.cut_off(built.entry.key), pytest.raises(PermanentError):
        send(built, bucket)
    assert PACKAGE_INDEX_KEY not in bucket.objects


def test_damaged_index_is_not_overwritten(bucket: MemoryBucket, built: BuiltPackage) -> None:
    bucket.put(PACKAGE_INDEX_KEY, b"<xml>")
    with pytest.raises(PermanentError, match="not a package index"):
        send(built, bucket)
    assert bucket.objects[PACKAGE_INDEX_KEY] == b"<xml>"


@pytest.mark.parametrize(
    "binary", [elf(183), elf(62, bits=32), b"\xcf\xfa\xed\xfe\x07"], ids=["arm64", "x32", "macOS"]
)
def test_binary_for_another_platform_is_not_uploaded(
    bucket: MemoryBucket, tmp_path: Path, binary: bytes
) -> None:
    built = package_of(tmp_path, {"bin/ctr": elf(62), "bin/script": b"#!/bin/sh", "cni/bridge": binary})
    for _ in range(2):
        with pytest.raises(PermanentError, match="not for linux/amd64: cni/bridge;"):
            send(built, bucket)
    assert not bucket.writes


@pytest.mark.parametrize("compressed", [False, True])
def test_binaries_in_images_are_checked(bucket: MemoryBucket, tmp_path: Path, compressed: bool) -> None:
    layer = packed(
        {"doc.gz": Member(gzip.compress(b"text")), "ls": Member(elf(62)), "pause": Member(elf(183))}
    )
    image = packed({"blobs/sha256/0a": Member(layer if compressed else gzip.decompress(layer))})
    with pytest.raises(PermanentError, match=r"amd64: pause in images/pause\.tar;"):
        send(package_of(tmp_path, {"images/pause.tar": gzip.decompress(image)}), bucket)


def test_unreadable_archive_is_not_uploaded(bucket: MemoryBucket, built: BuiltPackage) -> None:
    built.archive.write_bytes(built.archive.read_bytes()[:40])
    with pytest.raises(PermanentError, match="cannot read"):
        send(built, bucket)
