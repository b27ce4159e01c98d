"""Somebody who can write to the bucket, but has no key, chooses neither a record nor a backup.

`Site.plain` writes as that person does, and as wdrip 0.6.0 did.
"""

import asyncio
import json
import time
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from functools import cached_property
from types import SimpleNamespace

import pytest

from activities.backup.retention import apply_retention
from activities.create.checklist import _require_unused_name
from activities.create.secrets import Secrets
from activities.recovery.deltas import _read_point
from activities.recovery.offers import read_backup_record
from activities.store import signing
from activities.store.index import Index, Owners
from activities.store.packages import read_package_index
from activities.store.records import read_record
from activities.store.signing import UNSIGNED_WRITERS, SigningWatch, enforce_for
from activities.support.clients import ConfiguredClients
from activities.tasks import OwnershipTask, SecretsTask
from starters import key as key_command
from starters.client.session import find_record, list_records, open_bucket, require_record
from tests.deltas import HISTORY
from tests.recorded import RecordedCluster
from tests.starters.key.team import REGION, Team
from tests.wdrip.backup_entries import entry
from tests.world.examples import example_config
from tests.world.stocked import PACKAGE
from wdrip import names
from wdrip.clients.errors import ImmutableError
from wdrip.clients.oss import Bucket
from wdrip.errors import InvalidInput, PermanentError, RecordGoneError, TakenOverError, TemporaryError
from wdrip.models.backup.index import SecondCopy
from wdrip.models.backup.last_recovery import last_recovery_key
from wdrip.models.backup.timeline import timeline_prefix
from wdrip.models.base.stored import NotUnderstoodError
from wdrip.models.cluster.owner import Owner
from wdrip.models.cluster.record import ClusterRecord, MachineRecord, Phase, Versions
from wdrip.models.deployment import Deployment, OpenWorkflow
from wdrip.models.package import PackageIndex
from wdrip.planning.recovery.doubts import describe_newer_backup
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import decrypt_object, generate_key_file
from wdrip.security.key_file import MasterKey
from wdrip.store.backups import BackupStore
from wdrip.store.deltas import ForkedDeltaError
from wdrip.store.ended import MARK_LIFETIME, has_ended, mark_ended
from wdrip.store.keys.package_hashes import require_trusted, sign_package
from wdrip.store.keys.restore import restore_key_file
from wdrip.store.keys.rotation import Rotation
from wdrip.store.keys.signed_bucket import SignedBucket
from wdrip.store.owners import find_owner, write_owner
from wdrip.store.second_copies import second_bucket
from wdrip.store.timeline import TimelineStore

FIRST, SECOND, LATER = "20260101-0000", "20260101-0010", "20260101-0020"
FORGED_PACKAGE = PACKAGE.model_copy(update={"name": "kubernetes-v1.20.4-linux-amd64", "sha256": "cd" * 32})


@dataclass
class Site:
    team: Team
    bundle: SecretsBundle = field(default_factory=lambda: SecretsBundle.new("abcdef.0123456789abcdef"))

    @cached_property
    def plain(self) -> Bucket:
        return Bucket(self.team.provider)

    @cached_property
    def plain_copies(self) -> Bucket:
        return Bucket(self.team.copies.provider)

    @property
    def clients(self) -> ConfiguredClients:
        return ConfiguredClients({"WDRIP_CONFIG": str(self.team.config)})

    def worker(self, bucket: Bucket | None = None) -> SignedBucket:
        """The bucket as a worker sees it that has just started."""
        return SignedBucket((bucket or self.plain).provider)

    def dates(self, name: str = "prod", bucket: Bucket | None = None) -> list[str]:
        return [backup.date for backup in BackupStore(self.worker(bucket), name).index().entries]

    def record(self, name: str = "prod", **changes: object) -> ClusterRecord:
        now, versions = datetime.now(UTC), Versions(kubernetes="1.20.2", etcd="3.4.23", runtime="containerd")
        fields = {"name": name, "uid": f"uid-{name}", "provider": self.team.provider.key, "region": REGION}
        fields |= {"phase": Phase.RUNNING, "config": example_config(name), "asked": versions}
        return ClusterRecord(**fields | {"created": now, "updated": now} | changes)

    def write_record(self, bucket: Bucket, name: str = "prod", **changes: object) -> None:
        bucket.put(
            names.cluster_key(name), self.record(name, **changes).model_dump_json(by_alias=True).encode()
        )

    def create(self, name: str = "prod") -> ClusterRecord:
        """Create a cluster as this version does, with two backups."""
        self.write_record(self.worker(), name)
        Secrets(self.clients).issue_secrets(SecretsTask(record=self.record(name), token_reference=None))
        self.back_up(self.worker(), FIRST, SECOND, name=name)
        return self.record(name)

    def create_old(self, name: str = "prod") -> None:
        """Leave a cluster as 0.6.0 did, with two backups that have second copies."""
        self.write_record(self.plain, name)
        self.plain.put(names.secrets_key(name), self.team.encrypt(name, self.bundle.to_bytes()))
        now = datetime.now(UTC)
        copy = SecondCopy(bucket=self.plain_copies.name, region=REGION, due_since=now, copied_at=now)
        self.plain_copies.ensure()
        self.back_up(self.plain_copies, FIRST, SECOND, name=name)
        self.back_up(self.plain, FIRST, SECOND, name=name, second_copy=copy)

    def delete(self, name: str = "prod") -> None:
        self.plain.delete(names.secrets_key(name))
        self.plain.delete(names.cluster_key(name))

    def back_up(self, bucket: Bucket, *dates: str, name: str = "prod", **changes: object) -> None:
        secrets = self.plain.get(names.secrets_key(name)) or bucket.get(names.backup_secrets_key(name, FIRST))
        for date in dates:
            made = entry(date, name=name, **{"cluster_uid": f"uid-{name}"} | changes)
            bucket.put(made.path, b"snapshot")
            bucket.put(names.backup_secrets_key(name, date), secrets)
            record = self.record(name, uid=made.cluster_uid)
            bucket.put(names.backup_config_key(name, date), record.model_dump_json().encode())
            BackupStore(bucket, name, indexed=bucket.name == self.plain.name).write_entry(made)

    def index_packages(self, *packages) -> None:
        self.plain.put(names.PACKAGE_INDEX_KEY, PackageIndex(packages=packages).model_dump_json().encode())

    def trusts(self, package) -> bool:
        with suppress(InvalidInput):
            require_trusted(self.team.provider, self.worker(), [package])
            return True
        return False

    def move(self, name: str = "prod") -> None:
        enforce_for(self.clients, self.team.provider.key, name)

    def delete_lists(self, name: str = "prod") -> None:
        (found,) = self.plain.list(names.signed_lists_prefix(name))
        self.plain.delete(found.key)

    def rotate_and_drop_old_key(self) -> None:
        provider = self.team.provider

        def open_second(name: str, region: str) -> Bucket:
            return second_bucket(provider, name, region)

        self.team.check_keys()
        rotation = Rotation(provider, open_bucket(provider), open_second, dict, print, 60)
        with rotation.exclusive():
            fingerprint, _ = rotation.add_key()
            rotation.activate(fingerprint)
            assert not rotation.reencrypt(fingerprint).left
        self.team.key_file.write_text(MasterKey(self.team.keys.select(fingerprint).key).text())


@pytest.fixture
def site(team: Team) -> Site:
    generate_key_file(team.key_file)
    team.bucket.ensure()
    return Site(team)


@pytest.fixture(params=["new", "moved"])
def prod(request: pytest.FixtureRequest, site: Site) -> ClusterRecord:
    """A cluster that requires signatures."""
    if request.param == "new":
        return site.create()
    site.create_old()
    site.move()
    return site.record()


def test_forged_backups_are_not_listed_and_displace_no_good_one(site, prod, caplog):
    forged = [f"2026020{day}-0000" for day in range(1, 7)]
    site.back_up(site.plain, *forged)
    site.plain.put(names.backup_entry_key("prod", "20260301-0000"), b"not JSON")
    assert site.dates() == [SECOND, FIRST]
    assert f"{forged[0]}/backup.json is ignored: it is not signed" in caplog.text
    only_newest = prod.config.backup.model_validate({"keep": 2, "tiers": {"hourly": 0, "daily": 0}})
    record = prod.model_copy(update={"config": prod.config.model_copy(update={"backup": only_newest})})
    result = apply_retention(BackupStore(site.worker(), "prod"), record)
    assert (result.removed, result.lost, site.dates()) == ((), (), [SECOND, FIRST])


def test_a_changed_entry_is_replaced_by_its_copy_in_the_index(site, prod):
    key, store = names.backup_entry_key("prod", SECOND), BackupStore(site.worker(), "prod")
    original = store.entry(SECOND)
    site.plain.put(key, site.plain.get(key).replace(original.sha256.encode(), b"e" * 64))
    assert store.entry(SECOND) == original
    assert store.rewrite_index().find_entry(SECOND) == original


def test_a_backup_that_cannot_be_verified_does_not_count_as_absent(site, prod):
    for key in (names.backup_entry_key("prod", SECOND), names.backup_index_key("prod")):
        site.plain.put(key, site.plain.get(key).replace(b"uid-prod", b"uid-prot"))
    store = BackupStore(site.worker(), "prod")
    index = store.index()
    older = SimpleNamespace(backup=index.find_entry(FIRST), point=None)
    assert describe_newer_backup(older, index) == f"backup {SECOND} has a newer state, but it cannot be used"
    # With such a backup, retention keeps all deltas of the recovery window.
    assert apply_retention(store, prod).not_understood == (SECOND,)
    # A second copy is written only if its entry is absent.
    with pytest.raises(NotUnderstoodError, match="is not signed"):
        store.entry(SECOND)


def test_a_record_that_cannot_be_verified_does_not_count_as_absent(site, prod):
    site.write_record(site.plain, stack_id="forged")
    bucket = open_bucket(site.team.provider)
    records, unreadable = list_records(bucket)
    assert (records, list(unreadable)) == ([], ["prod"])
    with pytest.raises(NotUnderstoodError, match="is not signed"):
        require_record(bucket, "prod")
    with pytest.raises(InvalidInput, match="already exists"):
        _require_unused_name("prod", bucket)


@pytest.mark.parametrize("text", ["it's", "two words", "$HOME", "1\n", "1@sha256:ab"])
def test_the_unsigned_index_gives_a_machine_only_plain_values(site, text):
    package = PACKAGE.model_dump() | {"versions": PACKAGE.versions.model_dump() | {"coredns": text}}
    site.plain.put(names.PACKAGE_INDEX_KEY, json.dumps({"packages": [package]}).encode())
    assert read_package_index(site.plain).packages == []
    addon = PACKAGE.model_dump() | {"version": "1", "image": f"wdrip.local/{text}:v1"}
    site.plain.put(names.PACKAGE_INDEX_KEY, json.dumps({"packages": [], "addons": [addon]}).encode())
    with pytest.raises(PermanentError, match="image"):
        read_package_index(site.plain)


def test_a_changed_copy_of_the_record_is_not_restored(site, prod):
    key, backup = names.backup_config_key("prod", FIRST), entry(FIRST, name="prod")
    assert read_backup_record(site.clients, prod.provider, backup).uid == prod.uid
    site.plain.put(key, site.plain.get(key).replace(b'"stack_id":""', b'"stack_id":"x"'))
    with pytest.raises(PermanentError, match="choose another backup"):
        read_backup_record(site.clients, prod.provider, backup)


def test_a_forged_record_is_ignored_until_the_workflow_has_written_its_own(site, prod):
    site.write_record(site.plain, software=FORGED_PACKAGE)
    with pytest.raises(RecordGoneError):
        read_record(site.clients, prod.key.any_copy)
    assert find_record(open_bucket(site.team.provider), "prod") is None
    Index(site.clients).save_record(prod)
    assert read_record(site.clients, prod.key).software is None


def test_every_kind_of_document_is_signed_readable_and_bound_to_its_key(site):
    site.create()
    site.create("other")
    makers = [names.cluster_key, names.stored_objects_key, names.memory_key, last_recovery_key]
    makers += [lambda name: names.backup_claim_key(name, FIRST), lambda name: names.sandbox_key(name, "read")]
    makers += [lambda name: f"{timeline_prefix(name)}uid/history/1-2.json"]
    worker = site.worker()
    for make_key in makers:
        worker.put(make_key("prod"), b'{"a": 1}')
        stored = site.plain.get(make_key("prod"))
        assert json.loads(stored).keys() == {"a", "signature"}
        assert worker.get(make_key("prod")) == worker.read(make_key("prod")).content == b'{"a": 1}'
        site.plain.put(make_key("other"), stored)
        assert worker.get(make_key("other")) is None
        for forged in (b'{"a": 1}', stored.replace(b"1", b"2", 1), stored[:-1] + b', "a": 2}'):
            site.plain.put(make_key("prod"), forged)
            assert worker.get(make_key("prod")) is worker.read(make_key("prod")).content is None


def mark_delta(bucket: Bucket) -> str:
    """Mark a delta of `prod` as forked, and return its key."""
    (delta,) = RecordedCluster(name="prod", uid="uid-prod").record()
    TimelineStore(bucket, "prod", "uid-prod").mark_damaged(ForkedDeltaError(delta))
    return delta.key


def list_marked(site: Site) -> list[str]:
    recorded = BackupStore(site.worker(), "prod").index()
    entries = tuple(backup.model_copy(update={"history": HISTORY}) for backup in recorded.entries)
    store = TimelineStore(site.worker(), "prod", "uid-prod", recorded.model_copy(update={"entries": entries}))
    return [span.key for span in store.load().damaged]


@pytest.mark.usefixtures("prod")
def test_only_a_signed_mark_keeps_a_delta_out_of_a_recovery(site):
    key = mark_delta(site.plain)
    for mark in list(site.plain.list(timeline_prefix("prod"))):
        site.plain.put(mark.key.rpartition(".")[0], b"a mark without a suffix")
    assert list_marked(site) == []
    mark_delta(site.worker())
    assert list_marked(site) == [key]


def test_the_marks_that_0_6_0_left_still_count_after_a_move_and_a_rotation(site):
    site.create_old()
    key = mark_delta(site.plain)
    site.plain.put(names.backup_replay_failure_key("prod", SECOND), b"the replay has failed")
    site.move()
    site.rotate_and_drop_old_key()
    index = BackupStore(site.worker(), "prod").index()
    assert list_marked(site) == [key]
    assert "the replay has failed" in _read_point(site.worker(), index.entries[0], index, None).warning


@pytest.mark.usefixtures("prod")
def test_only_a_signed_failure_of_a_replay_keeps_all_deltas_out_of_a_recovery(site):
    index, key = BackupStore(site.worker(), "prod").index(), names.backup_replay_failure_key("prod", SECOND)
    site.plain.put(key, b'{"reason": "it has failed"}')
    assert _read_point(site.worker(), index.entries[0], index, None) is None
    site.worker().put(key, b'{"reason": "it has failed"}')
    assert _read_point(site.worker(), index.entries[0], index, None).warning.endswith(": it has failed")


def test_only_a_signed_mark_says_that_a_cluster_was_deleted_even_after_a_rotation(site):
    site.create()
    now = datetime.now(UTC)
    mark_ended(site.plain, "forged", now)
    mark_ended(site.worker(), "deleted", now)
    mark_ended(site.worker(), "expired", now - MARK_LIFETIME - timedelta(days=1))
    site.plain.put("wdrip/ended/copied", site.plain.get("wdrip/ended/deleted"))
    uids = ("forged", "copied", "deleted", "expired")
    assert [uid for uid in uids if has_ended(site.worker(), uid)] == ["deleted", "expired"]
    site.rotate_and_drop_old_key()
    assert [uid for uid in uids if has_ended(site.worker(), uid)] == ["deleted"]


def take_over_and_lose_record(site: Site, bucket: Bucket, epoch: int) -> Owner:
    owner = Owner.of("another installation", epoch=epoch, run="run", since=datetime.now(UTC))
    write_owner(bucket, "uid-prod", owner)
    site.plain.delete(names.cluster_key("prod"))
    return owner


def test_only_a_signed_owner_makes_a_workflow_give_up_the_last_copy_of_its_record(site, prod):
    take_over_and_lose_record(site, site.plain, prod.epoch + 1)
    Index(site.clients).save_record(prod)
    assert read_record(site.clients, prod.key).uid == prod.uid
    owner = take_over_and_lose_record(site, site.worker(), prod.epoch + 2)
    with pytest.raises(TakenOverError):
        Index(site.clients).save_record(prod)
    # An installation without the key still sees who manages the cluster.
    assert find_owner(site.plain, prod.uid) == owner


def test_an_owner_of_0_6_0_counts_for_a_cluster_that_has_not_moved(site):
    site.create_old()
    take_over_and_lose_record(site, site.plain, site.record().epoch + 1)
    with pytest.raises(TakenOverError):
        Index(site.clients).save_record(site.record())


def test_deleting_the_secrets_or_inventing_a_cluster_opens_nothing(site, prod):
    site.plain.delete(names.secrets_key("prod"))
    for name in ("prod", "invented"):
        site.write_record(site.plain, name, stack_id="forged")
        site.move(name)
        assert site.worker().get(names.cluster_key(name)) is None


def test_a_move_signs_the_packages_backups_and_copies_that_exist_and_no_later_ones(site):
    site.index_packages(PACKAGE)
    site.create_old()
    assert site.trusts(PACKAGE)
    site.move()
    site.index_packages(PACKAGE, FORGED_PACKAGE)
    assert (site.trusts(PACKAGE), site.trusts(FORGED_PACKAGE)) == (True, False)
    assert find_record(site.worker(), "prod").uid == "uid-prod"
    for bucket in (site.plain, site.plain_copies):
        site.back_up(bucket, LATER)
        site.move()
        assert site.dates(bucket=bucket) == [SECOND, FIRST]
    key = names.secrets_key("prod")
    assert SecretsBundle.from_bytes(decrypt_object(site.plain.get(key), site.team.keys, key)) == site.bundle


@pytest.mark.parametrize("is_deleted", [False, True])
def test_deleting_the_lists_adds_nothing_unsigned(site, is_deleted):
    site.index_packages(PACKAGE)
    site.create_old()
    if is_deleted:
        site.delete()
    site.move()
    assert site.dates() == [SECOND, FIRST]
    site.delete_lists()
    site.plain.delete(names.PACKAGE_HASHES_KEY)
    # The secrets of an old backup must not make the cluster look old again.
    site.plain.put(names.secrets_key("prod"), site.plain.get(names.backup_secrets_key("prod", FIRST)))
    site.back_up(site.plain, LATER)
    site.index_packages(FORGED_PACKAGE)
    site.move()
    assert (site.dates(), site.trusts(FORGED_PACKAGE)) == ([SECOND, FIRST], False)


@pytest.mark.parametrize("is_rotated", [False, True])
def test_backups_can_be_restored_without_their_list(site, prod, is_rotated):
    if is_rotated:
        site.rotate_and_drop_old_key()
    for found in list(site.plain.list(names.signed_lists_prefix("prod"))):
        site.plain.delete(found.key)
    assert site.dates() == [SECOND, FIRST]
    assert read_backup_record(site.clients, prod.provider, entry(FIRST, name="prod")).uid == prod.uid
    for key in (names.backup_entry_key("prod", FIRST), names.backup_config_key("prod", FIRST)):
        site.plain.put(key, site.plain.get(key).replace(b"uid-prod", b"uid-prot"))
        assert site.worker().get(key) is None


def make_copies_immutable(site, monkeypatch):
    def protect(method):
        def call(bucket, key, *content):
            if bucket.name == site.plain_copies.name and bucket.head(key) is not None:
                raise ImmutableError("the object is immutable")
            return method(bucket, key, *content)

        return call

    for name in ("put", "delete"):
        monkeypatch.setattr(Bucket, name, protect(getattr(Bucket, name)))


def test_an_immutable_second_copy_without_a_list_is_not_locked_out(site, monkeypatch):
    site.create_old()
    with monkeypatch.context() as patch:
        make_copies_immutable(site, patch)
        site.move()
    (found,) = site.plain_copies.list(names.signed_lists_prefix("prod"))
    site.plain_copies.delete(found.key)
    assert site.dates(bucket=site.plain_copies) == [SECOND, FIRST]


@pytest.mark.parametrize("is_rotated", [False, True])
def test_a_cluster_that_an_older_version_creates_under_a_signed_name_gets_its_own_list(
    site, monkeypatch, is_rotated
):
    site.create_old()
    make_copies_immutable(site, monkeypatch)
    site.delete()
    site.move()
    # Certificates have whole seconds.
    time.sleep(1)
    site.write_record(site.plain, uid="second")
    bundle = SecretsBundle.new(site.bundle.kubeadm_token)
    site.plain.put(names.secrets_key("prod"), site.team.encrypt("prod", bundle.to_bytes()))
    if is_rotated:
        Rotation(site.team.provider, site.plain, dict, dict, print, 0)._sign_documents(
            site.plain, "prod", site.team.keys, None
        )
    buckets, escaped = (site.plain, site.plain_copies), names.backup_entry_key("prod", "20260102-0000")
    for bucket in buckets:
        site.back_up(bucket, LATER, cluster_uid="second")
        site.back_up(bucket, "20260103-0000")
        forged = entry("20260102-0000", name="prod", cluster_uid="uid-prod").model_dump_json().encode()
        bucket.put(escaped, forged.replace(b"uid-prod", rb"\u0075id-prod"))
        assert site.dates(bucket=bucket) == [LATER, SECOND, FIRST]
    changed = names.backup_config_key("prod", FIRST)
    site.plain.put(changed, site.record(uid="second").model_dump_json().encode())
    site.move()
    assert (find_record(site.worker(), "prod").uid, site.worker().get(changed)) == ("second", None)
    for bucket in buckets:
        site.back_up(bucket, "20260201-0000", cluster_uid="second")
        assert site.dates(bucket=bucket) == [LATER, SECOND, FIRST]


def test_old_secrets_that_are_put_back_do_not_pass_for_a_new_cluster(site):
    site.create_old()
    saved = site.plain.get(names.secrets_key("prod"))
    site.delete()
    site.move()
    site.plain.put(names.secrets_key("prod"), saved)
    site.write_record(site.plain, uid="second")
    site.back_up(site.plain, LATER, cluster_uid="second")
    site.move()
    assert (site.dates(), find_record(site.worker(), "prod")) == ([SECOND, FIRST], None)


def take_failed_create(site, monkeypatch, tagged, **changes):
    """Adopt an unsigned record without secrets. tagged: the uid on the stack of its name."""
    site.write_record(site.plain, **{"phase": Phase.FAILED} | changes)
    stack = SimpleNamespace(tags={names.TAG_CLUSTER_UID: tagged})
    ros = SimpleNamespace(find_stack={names.stack_name("prod"): "own"}.get, stack={"own": stack}.get)
    monkeypatch.setattr(ConfiguredClients, "ros", lambda *_: ros)
    key = require_record(open_bucket(site.team.provider), "prod").key
    return Owners(site.clients).take_cluster(OwnershipTask(cluster=key, run="run"))


@pytest.mark.parametrize("phase", [Phase.CREATING, Phase.FAILED])
def test_a_failed_create_of_an_older_version_is_adopted_without_what_its_record_names(
    site, monkeypatch, phase
):
    foreign = MachineRecord(
        instance_id="i-foreign", role=names.ROLE_MASTER, zone_id="z", private_ip="10.0.0.1"
    )
    taken = take_failed_create(site, monkeypatch, "uid-prod", phase=phase, stack_id="x", machines=[foreign])
    for record in (taken, read_record(site.clients, taken.key)):
        assert (record.uid, record.phase, record.stack_id, record.machines) == (
            "uid-prod",
            Phase.FAILED,
            "",
            [],
        )


def test_an_unsigned_record_without_secrets_is_not_adopted_if_it_may_be_forged(site, monkeypatch):
    with pytest.raises(InvalidInput, match=f"delete oss://.*{names.cluster_key('prod')}"):
        take_failed_create(site, monkeypatch, "uid-prod", uid="uid-other")
    with pytest.raises(RecordGoneError):
        take_failed_create(site, monkeypatch, "uid-prod", phase=Phase.RUNNING)
    assert site.worker().get(names.cluster_key("prod")) is None


def test_a_command_does_not_follow_a_forged_record_to_another_cluster(site, prod):
    site.plain.put(names.cluster_key("ghost"), prod.model_dump_json(by_alias=True).encode())
    for read in (find_record, require_record):
        with pytest.raises(NotUnderstoodError, match="record of another cluster"):
            read(open_bucket(site.team.provider), "ghost")


@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_removed_key_stays_removed_once_the_access_key_is_replaced(site, is_replaced):
    site.create()
    old = site.team.keys.id
    site.rotate_and_drop_old_key()
    copies = {info.key: site.plain.get(info.key) for info in site.plain.list(names.WRAPPED_KEYS_PREFIX)}
    if is_replaced:
        site.team.configure(**site.team.new_access_key())
    site.team.check_keys()
    for key, content in copies.items():
        site.plain.put(key, content)
    site.team.key_file.unlink()
    restore_key_file(site.team.provider, site.plain, site.clients._load, print)
    assert (old in site.team.keys.ids) is not is_replaced


def test_a_cluster_of_an_older_worker_is_not_locked_out_by_another(site):
    site.create_old()
    site.create_old("waiting")
    site.move()
    site.back_up(site.worker(), LATER, name="waiting")
    # 0.6.0 keeps the unknown signature when it rewrites an entry.
    old_store = BackupStore(site.plain, "waiting")
    old_store.write_entry(old_store.entry(LATER).model_copy(update={"base_only": True}))
    site.move("waiting")
    assert site.dates("waiting") == [LATER, SECOND, FIRST]
    rewritten = BackupStore(site.worker(), "waiting").entry(LATER)
    assert (rewritten.base_only, rewritten.model_extra) == (True, {})


def test_a_new_cluster_can_restore_the_backups_of_a_deleted_one_of_its_name(site):
    site.index_packages(PACKAGE)
    site.create_old()
    site.delete()
    Secrets(site.clients).issue_secrets(SecretsTask(record=site.record(), token_reference=None))
    site.back_up(site.plain, LATER)
    assert (site.dates(), site.trusts(PACKAGE)) == ([SECOND, FIRST], True)


def test_an_interrupted_move_locks_nothing_out_and_is_continued(site, monkeypatch):
    site.create_old()

    def fail(*_arguments, **_options):
        raise TemporaryError("the bucket does not answer")

    with monkeypatch.context() as patch, pytest.raises(TemporaryError):
        patch.setattr("wdrip.store.keys.signed_lists.add_mark", fail)
        site.move()
    assert site.dates() == site.dates(bucket=site.plain_copies) == [SECOND, FIRST]
    site.move()
    site.back_up(site.plain, LATER)
    assert site.dates() == [SECOND, FIRST]


def test_after_a_rotation_the_new_key_alone_verifies_everything(site, prod):
    site.create_old("waiting")
    sign_package(site.team.provider, site.plain, PACKAGE)
    site.back_up(site.plain, LATER)
    old_key = site.team.key_file.with_name("old.key")
    old_key.write_text(site.team.keys.text())
    site.rotate_and_drop_old_key()
    assert (site.dates(), site.trusts(PACKAGE)) == ([SECOND, FIRST], True)
    assert find_record(site.worker(), "prod").uid == prod.uid
    site.write_record(SignedBucket(replace(site.team.provider, encryption_key_file=old_key)), stack_id="x")
    assert find_record(site.worker(), "prod") is None
    site.back_up(site.plain, LATER, name="waiting")
    assert site.dates("waiting") == [LATER, SECOND, FIRST]


@pytest.mark.parametrize("is_signed_again", [False, True])
def test_verify_fails_while_only_the_old_key_verifies_a_document(
    site, prod, is_signed_again, monkeypatch, capsys
):
    if not is_signed_again:
        # The `wdrip key rotate` of 0.6.0 only re-encrypts.
        monkeypatch.setattr(Rotation, "_sign_documents", lambda *_: None)
    site.rotate_and_drop_old_key()
    monkeypatch.setenv("WDRIP_CONFIG", str(site.team.config))
    assert key_command.main(["verify", str(site.team.key_file)]) == (0 if is_signed_again else 1)
    assert (".json is signed with key" in capsys.readouterr().err) is not is_signed_again


def test_second_copies_are_enough_after_a_move_and_a_rotation(site):
    site.create_old()
    site.move()
    site.back_up(site.worker(site.plain_copies), LATER)
    site.rotate_and_drop_old_key()
    site.back_up(site.plain_copies, "20260201-0000")
    assert site.dates(bucket=site.plain_copies) == [LATER, SECOND, FIRST]


def test_another_computer_verifies_with_the_restored_key(site, prod, monkeypatch):
    site.team.check_keys()
    site.back_up(site.plain, LATER)
    other = site.team.another_machine()
    monkeypatch.setenv("WDRIP_CONFIG", str(other.config))
    entries = BackupStore(open_bucket(other.provider), "prod").index().entries
    assert [backup.date for backup in entries] == [SECOND, FIRST]


@pytest.mark.parametrize("has_other_key", [False, True])
def test_without_the_key_a_command_lists_and_a_worker_fails(site, has_other_key):
    site.create()
    other = site.team.another_machine()
    if has_other_key:
        generate_key_file(other.key_file)
    record = find_record(SignedBucket(other.provider, requires_key=False), "prod")
    assert (record.uid, record.model_extra) == ("uid-prod", {})
    with pytest.raises(InvalidInput, match=r"^encryptionKeyFile: "):
        find_record(SignedBucket(other.provider), "prod")


def test_a_worker_that_loses_its_key_file_goes_on_signing(site):
    site.create()
    worker, keys = site.worker(), site.team.keys
    assert find_record(worker, "prod")
    site.team.key_file.unlink()
    site.back_up(worker, LATER)
    site.team.key_file.write_text(keys.text())
    assert site.dates() == [LATER, SECOND, FIRST]


@pytest.fixture
def check_rollout(site, monkeypatch):
    """Run one worker's check while Temporal reports this routing, and these builds by workflow ID."""

    async def query(*_arguments, **_options):
        return site.record()

    client = SimpleNamespace(get_workflow_handle=lambda _: SimpleNamespace(query=query))
    watch = SigningWatch(client, site.clients, {"WDRIP_CONFIG": str(site.team.config)}, "new")

    def check(deployment, builds):
        workflows = [OpenWorkflow(id_, "Backup" if "/" in id_ else "Cluster", builds[id_]) for id_ in builds]
        answers = {"describe_deployment": deployment, "open_workflows": workflows, "get_storage_format": 0}
        for name, answer in answers.items():
            monkeypatch.setattr(signing, name, lambda *_, answer=answer: asyncio.sleep(0, answer))
        asyncio.run(watch.check())
        lists = site.plain.list(names.BACKUP_PREFIX)
        return {info.key.split("/")[2] for info in lists if "/signed-" in info.key}

    yield check
    UNSIGNED_WRITERS.clear()


def test_signatures_are_enforced_once_no_older_worker_can_take_a_backup(site, check_rollout):
    for name in ("prod", "gone", "elsewhere"):
        site.create_old(name)
    site.delete("gone")
    assert check_rollout(Deployment(current="old", ramping="new", percentage=10), {"prod": "new"}) == set()
    promoted = Deployment(current="new")
    assert check_rollout(promoted, {"prod": "old"}) == {"gone"}
    assert check_rollout(promoted, {"prod": "new", "prod/backup": "old"}) == {"gone"}
    assert check_rollout(promoted, {"prod": "new", "other": "old"}) == {"gone", "prod"}


def test_a_cluster_that_is_created_during_a_ramp_keeps_the_backups_of_older_workers(site, check_rollout):
    check_rollout(Deployment(current="old", ramping="new", percentage=10), {})
    site.create()
    site.back_up(site.plain, LATER)
    assert check_rollout(Deployment(current="new"), {"prod": "new"}) == {"prod"}
    site.back_up(site.plain, "20260201-0000")
    assert site.dates() == [LATER, SECOND, FIRST]
