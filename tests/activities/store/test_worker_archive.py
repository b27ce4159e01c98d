"""A machine gets only its part of a package, unless that is missing or may be forged."""

import hashlib
import tarfile

import pytest

from activities.create.first_master import Bootstrap
from activities.create.secrets import Secrets
from activities.machine.bootstrap import load_images
from activities.tasks import NodeTask, SecretsTask
from starters import build
from wdrip.models.package import PackageManifest, PackageVersions
from wdrip.package.archive import Member, write_package_archive
from wdrip.package.build import BuiltPackage
from wdrip.package.extract import extract_images_archive, extract_worker_archive
from wdrip.package.publish import publish
from wdrip.store.keys.package_hashes import sign_package

FOR_ALL = ["bin/kubeadm", "bin/kubelet", "images/pause.tar", "images/coredns.tar", "images/kube-proxy.tar"]


@pytest.fixture
def built(tmp_path):
    archive = tmp_path / "package" / "package.tar.gz"
    archive.parent.mkdir()
    paths = [*FOR_ALL, "bin/etcd", "bin/etcdutl", "images/kube-apiserver.tar", "images/kube-scheduler.tar"]
    write_package_archive(archive, {path: Member(path.encode(), mode=0o755) for path in paths})
    versions = PackageVersions(kubernetes="1.37.3", etcd="3.7.4", containerd="2", runc="1", cni="1")
    manifest = PackageManifest(
        name="kubernetes-v1.37.3", architecture="amd64", origin="modules", versions=versions
    )
    return BuiltPackage(
        archive, manifest, archive.stat().st_size, hashlib.sha256(archive.read_bytes()).hexdigest()
    )


@pytest.fixture
def bucket(cloud, record):
    def upload(key, path):
        cloud.oss.put(key, path.read_bytes())
        return cloud.oss.head(key)

    cloud.oss.upload, cloud.oss.provider = upload, cloud.provider(record.provider)
    return cloud.oss


@pytest.fixture
def create(cloud, run, record):
    return lambda: run(Secrets(cloud).issue_secrets, SecretsTask(record=record, token_reference=None))


@pytest.fixture
def installed_key(cloud, run, record, machine, built):
    def install(role="worker"):
        own = record.model_copy(update={"software": built.entry, "package": built.entry.name})
        run(
            Bootstrap(cloud).install_package,
            NodeTask(record=own, machine=machine.model_copy(update={"role": role})),
        )
        command = cloud.machines.commands[-1][2]
        (key,) = (key for key in (built.entry.key, built.entry.worker_key) if f"{key}?" in command)
        assert cloud.oss.head(key).sha256 in command
        return key

    return install


@pytest.fixture
def loaded_key(cloud, run, record, machine, built):
    def load(**options):
        entry, task = built.entry, NodeTask(record=record, machine=machine)
        run(lambda task: load_images(cloud, task, entry, **options), task)
        command = cloud.machines.commands[-1][2]
        (key,) = (key for key in (entry.key, entry.worker_key, entry.images_key) if f"{key}?" in command)
        assert cloud.oss.head(key).sha256 in command
        return key

    return load


def test_part_has_the_package_in_order_without_the_control_plane(built):
    with tarfile.open(extract_worker_archive(built, print), "r:") as part:
        files = [member for member in part if member.isfile()]
        assert [member.name for member in files] == FOR_ALL
        assert all(
            part.extractfile(member).read() == member.name.encode() and member.mode == 0o755
            for member in files
        )


def test_only_worker_nodes_get_the_part_of_a_signed_upload(built, bucket, create, installed_key):
    create()
    build._upload(built, bucket)
    assert installed_key() == built.entry.worker_key
    assert installed_key("master") == built.entry.key


def test_package_of_an_earlier_version_is_installed_whole(built, bucket, create, installed_key):
    publish(built, bucket, print)
    sign_package(bucket.provider, bucket, built.entry)
    create()
    assert installed_key() == built.entry.key


@pytest.mark.parametrize("before_create", [True, False])
def test_part_that_was_put_beside_a_signed_package_is_ignored(
    built, bucket, create, installed_key, before_create
):
    publish(built, bucket, print)
    sign_package(bucket.provider, bucket, built.entry)
    steps = [create, lambda: bucket.put(built.entry.worker_key, b"another archive")]
    for step in reversed(steps) if before_create else steps:
        step()
    assert installed_key() == built.entry.key


def test_archive_of_images_has_only_those_of_the_add_ons(built):
    with tarfile.open(extract_images_archive(built, print), "r:") as part:
        assert part.getnames() == ["images/coredns.tar", "images/kube-proxy.tar"]


def test_images_come_from_the_smallest_trusted_archive_that_has_everything(built, bucket, create, loaded_key):
    create()
    build._upload(built, bucket)
    assert (loaded_key(), loaded_key(with_kubeadm=True)) == (built.entry.images_key, built.entry.worker_key)
    bucket.put(built.entry.images_key, b"another archive")
    assert loaded_key() == built.entry.worker_key
    bucket.delete(built.entry.images_key)
    bucket.delete(built.entry.worker_key)
    assert loaded_key() == built.entry.key
