"""Somebody who can write to the bucket, but has no key, cannot choose what machines install."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from activities.create.checklist import require_software
from activities.create.first_master import Bootstrap
from activities.create.secrets import Secrets
from activities.recovery.identity import RecoveryIdentity
from activities.tasks import NodeTask, SecretsTask
from starters import build
from tests.activities.recovery.recoveries import ATTEMPT
from tests.world.stocked import PACKAGE
from wdrip import names
from wdrip.errors import InvalidInput
from wdrip.models.package import PackageIndex
from wdrip.store.keys.package_hashes import package_hash, require_trusted, sign_package

OTHER = PACKAGE.model_copy(update={"sha256": "cd" * 32})
REFUSED = r"^package: .*not signed with your encryption key.*wdrip build --upload --kubernetes 1\.20\.2"


def put_in_index(cloud, entry):
    cloud.oss.objects[names.PACKAGE_INDEX_KEY] = PackageIndex(packages=[entry]).model_dump_json().encode()


@pytest.fixture
def provider(cloud, record):
    return cloud.provider(record.provider)


@pytest.fixture
def install(cloud, run, record, machine):
    def run_it(software=None):
        task = NodeTask(record=record.model_copy(update={"software": software}), machine=machine)
        run(Bootstrap(cloud).install_package, task)

    return run_it


@pytest.fixture
def created(cloud, run, record):
    run(Secrets(cloud).issue_secrets, SecretsTask(record=record, token_reference=None))


def test_a_create_refuses_a_package_that_was_replaced_after_its_upload(cloud, provider, record, monkeypatch):
    monkeypatch.setattr("wdrip.package.publish.publish", lambda *_: None)
    cloud.oss.provider = provider
    build._upload(SimpleNamespace(entry=PACKAGE), cloud.oss)
    assert require_software(record.config, provider, cloud.oss).package == PACKAGE
    put_in_index(cloud, OTHER)
    with pytest.raises(InvalidInput, match=REFUSED):
        require_software(record.config, provider, cloud.oss)


@pytest.mark.usefixtures("created")
def test_a_cluster_refuses_another_hash_in_the_index_or_its_record(cloud, install):
    assert names.PACKAGE_HASHES_KEY not in cloud.oss.objects
    install()
    with pytest.raises(InvalidInput, match=REFUSED):
        install(software=OTHER)
    put_in_index(cloud, OTHER)
    with pytest.raises(InvalidInput, match=REFUSED):
        install()


@pytest.mark.usefixtures("created")
def test_a_cluster_accepts_what_the_keys_holder_uploads_later(cloud, provider, install):
    put_in_index(cloud, OTHER)
    sign_package(provider, cloud.oss, OTHER)
    install()
    install(software=PACKAGE)


def test_an_unsigned_package_works_unless_signatures_are_required(cloud, provider, record, install):
    cloud.oss.objects[names.PACKAGE_HASHES_KEY] = f'{{"packages": ["{package_hash(PACKAGE)}"]}}'.encode()
    install()
    strict = replace(provider, require_signed_packages=True)
    with pytest.raises(InvalidInput, match=REFUSED):
        require_software(record.config, strict, cloud.oss)
    sign_package(strict, cloud.oss, PACKAGE)
    assert require_software(record.config, strict, cloud.oss).package == PACKAGE


def test_a_cluster_without_a_list_keeps_its_package_after_another_upload(cloud, provider, record, install):
    put_in_index(cloud, OTHER)
    sign_package(provider, cloud.oss, OTHER)
    cloud.oss.objects.setdefault(PACKAGE.key, b"uploaded by 0.3.0")
    install(software=PACKAGE)
    with pytest.raises(InvalidInput, match=REFUSED):
        require_trusted(replace(provider, require_signed_packages=True), cloud.oss, [PACKAGE], (), PACKAGE)


def test_a_cluster_trusts_its_own_packages_after_it_got_anothers_backup(recovery):
    own, pinned = names.secrets_key("c1"), (package_hash(PACKAGE),)
    recovery.objects[own] = recovery.sealed(replace(recovery.opened(own), packages=pinned), own)
    recovery.run(
        RecoveryIdentity(recovery.cloud).stage_identity, recovery.task(recovery.back_up(of=recovery.old))
    )
    assert recovery.opened(names.staged_secrets_key("c1", ATTEMPT)).packages == pinned
