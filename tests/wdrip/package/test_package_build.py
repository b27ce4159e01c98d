import hashlib
import io
import json
import tarfile
from pathlib import Path

import pytest

from tests.wdrip.package.downloads import Downloads
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.package import PackageManifest
from wdrip.package.build import BuiltPackage, build_package
from wdrip.package.image_names import image_names
from wdrip.package.official import OfficialSite
from wdrip.package.sources import Sources


class Workshop:
    """Builds 1.37.3 from the stand-in downloads into a cache."""

    def __init__(self, cache: Path) -> None:
        self.cache = cache
        self.downloads = Downloads()
        self.said: list[str] = []

    def build(self, version: str = "1.37.3") -> BuiltPackage:
        site = OfficialSite(self.cache, self.said.append, self.downloads.open)
        sources = Sources(self.cache, self.said.append, site)
        return build_package(self.cache, version, self.said.append, sources=sources)


@pytest.fixture
def workshop(tmp_path: Path) -> Workshop:
    return Workshop(tmp_path)


def contents(archive: Path) -> dict[str, tuple[int, bytes]]:
    found = {}
    with tarfile.open(archive, "r:gz") as source:
        for member in source:
            content = source.extractfile(member)
            if content is not None:
                found[member.name] = (member.mode, content.read())
    return found


def test_package_holds_what_a_machine_installs(workshop: Workshop) -> None:
    built = workshop.build("v1.37.3")
    files = contents(built.archive)
    programs = ["containerd", "containerd-shim-runc-v2", "crictl", "ctr", "etcd", "etcdctl", "etcdutl"]
    programs += ["kubeadm", "kubectl", "kubelet", "runc"]
    assert sorted(files) == [
        *(f"bin/{name}" for name in programs),
        *(f"cni/{name}" for name in ("bridge", "host-local", "loopback", "portmap")),
        "images/coredns.tar",
        "images/kube-apiserver.tar",
        "images/kube-controller-manager.tar",
        "images/kube-proxy.tar",
        "images/kube-scheduler.tar",
        "images/network-policy.tar",
        "images/pause.tar",
        "manifest.json",
    ]
    assert all(mode == 0o755 for name, (mode, _) in files.items() if name.startswith(("bin/", "cni/")))


def test_manifest_describes_the_archive_exactly(workshop: Workshop) -> None:
    built = workshop.build()
    files = contents(built.archive)
    manifest = PackageManifest.model_validate_json(files.pop("manifest.json")[1])
    assert manifest == built.manifest
    assert {file.path: (file.size, file.sha256) for file in manifest.files} == {
        name: (len(content), hashlib.sha256(content).hexdigest()) for name, (_, content) in files.items()
    }
    assert (manifest.name, manifest.origin) == ("kubernetes-v1.37.3-linux-amd64", "official")
    assert manifest.versions.kubernetes == "1.37.3"
    assert manifest.minimum_glibc == "2.31"
    versions = manifest.versions
    assert (versions.etcd, versions.coredns, versions.pause) == ("3.7.4", "1.14.6", "3.10.2")
    assert ("k8s.io/kubernetes", "1.37.3", "Apache-2.0") in [
        (licence.what, licence.version, licence.licence) for licence in manifest.licences
    ]


def test_images_have_kubeadms_names_and_coredns_has_its_own_version(workshop: Workshop) -> None:
    built = workshop.build()
    assert built.manifest.images == [
        "wdrip.local/coredns:v1.14.6",
        "wdrip.local/kube-apiserver:v1.37.3",
        "wdrip.local/kube-controller-manager:v1.37.3",
        "wdrip.local/kube-proxy:v1.37.3",
        "wdrip.local/kube-scheduler:v1.37.3",
        "wdrip.local/network-policy:packaged",
        "wdrip.local/pause:3.10.2",
    ]
    inside = workshop.cache / "kube-proxy.tar"
    inside.write_bytes(contents(built.archive)["images/kube-proxy.tar"][1])
    with tarfile.open(inside) as archive:
        content = archive.extractfile("manifest.json")
        assert content is not None
        assert json.load(content)[0]["RepoTags"] == ["wdrip.local/kube-proxy:v1.37.3"]


def test_policy_image_runs_kube_router_with_the_tools_of_kube_proxys_image(workshop: Workshop) -> None:
    built = workshop.build()
    assert built.entry.has_policy_image
    with tarfile.open(fileobj=io.BytesIO(contents(built.archive)["images/network-policy.tar"][1])) as archive:
        files = {member.name: archive.extractfile(member).read() for member in archive}
    (entry,) = json.loads(files["manifest.json"])
    config, layers = json.loads(files[entry["Config"]]), [files[name] for name in entry["Layers"]]
    assert config["config"]["Entrypoint"] == ["/usr/local/bin/kube-router"]
    assert config["rootfs"]["diff_ids"] == [f"sha256:{hashlib.sha256(one).hexdigest()}" for one in layers]
    programs = []
    for layer in layers:
        with tarfile.open(fileobj=io.BytesIO(layer)) as archive:
            programs += [member.name for member in archive if member.isfile()]
    assert programs == ["usr/sbin/ipset", "usr/local/bin/kube-router"]


def test_second_run_uses_no_network_and_gives_the_same(workshop: Workshop) -> None:
    first = workshop.build()
    workshop.downloads.asked.clear()
    assert workshop.build() == first
    assert workshop.downloads.asked == []


def test_two_builds_give_the_same_bytes(tmp_path: Path) -> None:
    first, second = Workshop(tmp_path / "1").build(), Workshop(tmp_path / "2").build()
    assert first.sha256 == second.sha256
    assert first.archive.read_bytes() == second.archive.read_bytes()


def test_damaged_package_in_the_cache_is_recreated(workshop: Workshop) -> None:
    built = workshop.build()
    built.archive.write_bytes(b"damaged")
    again = workshop.build()
    assert again.sha256 == built.sha256 == hashlib.sha256(again.archive.read_bytes()).hexdigest()
    assert any("damaged" in line for line in workshop.said)


def test_index_entry_names_an_object_that_another_build_never_overwrites(workshop: Workshop) -> None:
    built = workshop.build()
    entry = built.entry
    assert entry.key == f"wdrip/packages/kubernetes-v1.37.3-linux-amd64-{built.sha256[:12]}.tar.gz"
    assert (entry.size, entry.sha256) == (built.archive.stat().st_size, built.sha256)


@pytest.mark.parametrize("version", ["", "latest", "1.20", "1.20.4-aliyun.1", "1.20.2/../x"])
def test_invalid_kubernetes_version_is_rejected(workshop: Workshop, version: str) -> None:
    with pytest.raises(InvalidInput, match="not a Kubernetes version"):
        workshop.build(version)
    assert workshop.downloads.asked == []


def test_patch_release_with_another_pause_gets_that_tag(tmp_path: Path) -> None:
    kubeadm = tmp_path / "kubeadm"
    kubeadm.write_bytes(b"go-restful/v3\tv3.12.2\0TARGET3.10.3schema")
    assert image_names(kubeadm, "1.37.9")["pause"] == "wdrip.local/pause:3.10.3"


@pytest.mark.parametrize("strings", [b"3.11", b"3.10.3schema3.10.4"])
def test_unclear_pause_tag_is_not_guessed(tmp_path: Path, strings: bytes) -> None:
    (tmp_path / "kubeadm").write_bytes(strings)
    with pytest.raises(PermanentError, match="cannot tell"):
        image_names(tmp_path / "kubeadm", "1.37.9")
