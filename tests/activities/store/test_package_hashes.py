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
from tests.world.stocked import PACKAGE, sign
from wdrip import names
from wdrip.errors import InvalidInput, PermanentError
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
    del cloud.oss.objects[names.PACKAGE_HASHES_KEY]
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


@pytest.mark.parametrize("signed_list", [None, b'{"packages": ["%s"]}' % package_hash(PACKAGE).encode()])
def test_an_unsigned_package_is_refused_whatever_became_of_the_list(cloud, provider, record, signed_list):
    del cloud.oss.objects[names.PACKAGE_HASHES_KEY]
    if signed_list:
        cloud.oss.objects[names.PACKAGE_HASHES_KEY] = signed_list
    with pytest.raises(InvalidInput, match=REFUSED):
        require_software(record.config, provider, cloud.oss)
    sign_package(provider, cloud.oss, PACKAGE)
    assert require_software(record.config, provider, cloud.oss).package == PACKAGE


@pytest.mark.usefixtures("created")
def test_a_create_refuses_an_unsigned_package_under_a_new_name(cloud, provider, record):
    versions = PACKAGE.versions.model_copy(update={"kubernetes": "1.20.4"})
    put_in_index(
        cloud, OTHER.model_copy(update={"name": "kubernetes-v1.20.4-linux-amd64", "versions": versions})
    )
    with pytest.raises(InvalidInput, match="not signed with your encryption key"):
        require_software(record.config, provider, cloud.oss)


def test_without_the_key_a_package_is_neither_accepted_nor_called_forged(cloud, provider):
    provider.encryption_key_file.unlink()
    with pytest.raises(PermanentError, match="cannot be verified") as refused:
        require_trusted(provider, cloud.oss, [PACKAGE])
    assert not isinstance(refused.value, InvalidInput)


def test_an_upload_creates_the_key_of_a_new_bucket_and_uploads_nothing_without_the_right_one(
    cloud, provider, record, monkeypatch
):
    uploads = []
    monkeypatch.setattr("wdrip.package.publish.publish", lambda built, *_: uploads.append(built))
    cloud.oss.provider = provider
    provider.encryption_key_file.unlink()
    build._upload(SimpleNamespace(entry=PACKAGE), cloud.oss)
    assert require_software(record.config, provider, cloud.oss).package == PACKAGE
    provider.encryption_key_file.unlink()
    with pytest.raises(InvalidInput, match=r"^encryptionKeyFile: "):
        build._upload(SimpleNamespace(entry=OTHER), cloud.oss)
    assert len(uploads) == 1


def test_a_cluster_without_a_list_keeps_its_package_after_another_upload(cloud, provider, record, install):
    put_in_index(cloud, OTHER)
    sign(provider, cloud.oss, OTHER)
    install(software=PACKAGE)
    with pytest.raises(InvalidInput, match=REFUSED):
        require_trusted(provider, cloud.oss, [PACKAGE])


def test_a_cluster_trusts_its_own_packages_after_it_got_anothers_backup(recovery):
    own, pinned = names.secrets_key("c1"), (package_hash(PACKAGE),)
    recovery.objects[own] = recovery.sealed(replace(recovery.opened(own), packages=pinned), own)
    recovery.run(
        RecoveryIdentity(recovery.cloud).stage_identity, recovery.task(recovery.back_up(of=recovery.old))
    )
    assert recovery.opened(names.staged_secrets_key("c1", ATTEMPT)).packages == pinned
