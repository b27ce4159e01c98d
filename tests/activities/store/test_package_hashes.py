"""Somebody who can write to the bucket, but has no key, cannot choose what machines install."""

import json
from dataclasses import replace
from types import SimpleNamespace

import pytest

from activities.create.checklist import require_software
from activities.create.first_master import Bootstrap
from activities.create.secrets import Secrets
from activities.machine.bootstrap import find_policy_package, find_trusted_package
from activities.recovery.identity import RecoveryIdentity
from activities.tasks import NodeTask, SecretsTask
from starters import build
from tests.activities.recovery.recoveries import ATTEMPT
from tests.world.stocked import PACKAGE, sign
from wdrip import names
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.package import PackageIndex
from wdrip.security.encryption import encrypt_object, load_key
from wdrip.store.keys.package_hashes import (
    package_hash,
    require_trusted,
    sign_existing_packages,
    sign_package,
)

OTHER = PACKAGE.model_copy(update={"sha256": "cd" * 32})
REFUSED = r"^package: .*not signed with your encryption key.*wdrip build --upload --kubernetes 1\.20\.2"


def put_in_index(cloud, entry):
    cloud.oss.objects[names.PACKAGE_INDEX_KEY] = PackageIndex(packages=[entry]).model_dump_json().encode()


def with_versions(**versions):
    return PACKAGE.model_copy(update={"versions": PACKAGE.versions.model_copy(update=versions)})


def sign_as_0_6_0(cloud, provider, *entries):
    """Write the list as wdrip 0.6.0 did, which signed no versions."""
    content, key = json.dumps({"packages": list(map(package_hash, entries))}), names.PACKAGE_HASHES_KEY
    cloud.oss.objects[key] = encrypt_object(content.encode(), load_key(provider), key)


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


@pytest.mark.usefixtures("created")
@pytest.mark.parametrize(
    "forged",
    [
        with_versions(coredns="1.0.0"),
        with_versions(kubernetes="1.20.4"),
        PACKAGE.model_copy(update={"has_policy_image": True}),
    ],
)
def test_a_signed_package_is_refused_with_other_versions_in_the_index(cloud, provider, record, forged):
    put_in_index(cloud, forged)
    with pytest.raises(InvalidInput, match="not signed with your encryption key"):
        require_software(record.config, provider, cloud.oss)
    with pytest.raises(InvalidInput, match="not signed with your encryption key"):
        find_trusted_package(cloud, record)


@pytest.mark.parametrize("first", ["move", "upload"])
def test_the_versions_of_a_package_of_0_6_0_are_signed_as_they_are(cloud, provider, record, first):
    sign_as_0_6_0(cloud, provider, PACKAGE)
    assert require_software(record.config, provider, cloud.oss).package == PACKAGE
    if first == "move":
        sign_existing_packages(provider, cloud.oss)
    else:
        sign_package(provider, cloud.oss, OTHER)
    assert require_software(record.config, provider, cloud.oss).package == PACKAGE
    put_in_index(cloud, with_versions(coredns="1.0.0"))
    sign_existing_packages(provider, cloud.oss)
    with pytest.raises(InvalidInput, match=REFUSED):
        require_software(record.config, provider, cloud.oss)


def test_a_cluster_of_0_6_0_keeps_the_versions_in_its_record_when_the_list_is_lost(cloud, provider):
    del cloud.oss.objects[names.PACKAGE_HASHES_KEY]
    pinned = [package_hash(PACKAGE)]
    require_trusted(provider, cloud.oss, [PACKAGE], pinned, PACKAGE)
    with pytest.raises(InvalidInput, match=REFUSED):
        require_trusted(provider, cloud.oss, [with_versions(coredns="1.0.0")], pinned, PACKAGE)


def test_the_image_for_network_policies_comes_only_from_a_signed_package(cloud, provider, record):
    config = record.config.model_copy(
        update={"addons": record.config.addons.model_copy(update={"network_policy": True})}
    )
    old = record.model_copy(update={"config": config, "software": PACKAGE})
    source = OTHER.model_copy(update={"has_policy_image": True})
    put_in_index(cloud, source)
    with pytest.raises(InvalidInput, match=REFUSED):
        find_policy_package(cloud, old)
    sign_package(provider, cloud.oss, source)
    assert find_policy_package(cloud, old) == source
