"""Which backup a recovery offers, and why it is rejected before anything is changed."""

import json

import pytest

from activities.backup.backups import Backups
from starters.view.offers import describe_plan
from tests.activities.indexed import add_to_index
from tests.activities.recovery.edits import record_edits
from tests.activities.recovery.offers import make_advised_offer, make_offer
from tests.activities.recovery.recoveries import NEWEST, OLD, OLDER, Recovery
from tests.activities.scripted import pool_item
from wdrip import names
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.backup.index import Quality
from wdrip.models.cluster.record import Phase
from wdrip.models.keys import KeyIndex
from wdrip.models.recovery.plan import Size, Stage
from wdrip.security.encryption import load_key
from wdrip.store.backups import BackupStore
from wdrip.store.keys.index import update_index

GIB = 1024**3


def test_newest_good_backup_is_offered_with_what_would_be_lost(recovery: Recovery) -> None:
    recovery.back_up(NEWEST, Quality.BAD)
    recovery.back_up(OLDER, revision=100)
    add_to_index(recovery.cloud, recovery.record)
    before = dict(recovery.objects)
    plan = make_offer(recovery, last_revision=130)
    assert (plan.backup.date, plan.in_place, plan.wanted_masters) == (OLDER, True, 3)
    (refused,) = plan.refused
    assert NEWEST in refused
    assert "it does not restore" in refused
    assert "30 revisions up to 130" in plan.loss
    assert recovery.objects == {**before, names.backup_hold_key("c1", OLDER, "offer"): b""}


def test_offered_backup_is_held_until_the_approval(recovery: Recovery) -> None:
    recovery.back_up(OLDER)
    add_to_index(recovery.cloud, recovery.record)
    make_offer(recovery, date=OLDER)
    for minute in range(10, 60, 10):
        recovery.back_up(f"20211002-11{minute}")
    removed = recovery.run(Backups(recovery.cloud.clients()).retain_backups, recovery.record.key).removed
    assert removed
    assert make_offer(recovery, date=OLDER).backup.date == OLDER


def test_the_sizes_at_the_backup_and_now_are_shown(recovery: Recovery) -> None:
    def copy(replicas: int, desired: int, uid: str = recovery.record.uid) -> StoredObjects:
        master_set = {"metadata": {"name": "masterset"}, "spec": {"replicas": replicas}}
        return StoredObjects.of(uid, recovery.record.updated, master_set, [pool_item("p", desired)])

    backup = recovery.back_up(cluster_uid=recovery.record.uid)
    sizes = make_offer(recovery).sizes
    assert sizes is not None
    assert (sizes.recorded, sizes.seen, sizes.masters) == (False, None, Size(at_backup=None, now=3))
    beside = names.backup_objects_key(backup.name, backup.date)
    recovery.objects[beside] = copy(1, 1).model_dump_json().encode()
    recovery.objects[names.stored_objects_key(backup.name)] = copy(3, 5).model_dump_json().encode()
    sizes = make_offer(recovery).sizes
    assert sizes is not None
    assert (sizes.recorded, sizes.masters) == (True, Size(at_backup=1, now=3))
    assert sizes.pools == {"p": Size(at_backup=1, now=5)}
    for damaged in (b"{", copy(1, 1, uid="another").model_dump_json().encode()):
        recovery.objects[beside] = damaged
        sizes = make_offer(recovery).sizes
        assert sizes is not None
        assert not sizes.recorded


def test_offer_after_a_quorum_loss_confirms_the_loss_again(recovery: Recovery) -> None:
    recovery.back_up()
    assert Stage.LOOK_AGAIN in make_offer(recovery, only_while_lost=True).steps
    assert Stage.LOOK_AGAIN not in make_offer(recovery).steps


def test_the_plan_says_whether_the_newest_state_was_asked_for(recovery: Recovery) -> None:
    recovery.back_up(NEWEST)
    assert make_offer(recovery).newest
    assert not make_offer(recovery, date=NEWEST).newest


def test_chosen_backup_is_offered(recovery: Recovery) -> None:
    recovery.back_up(NEWEST)
    recovery.back_up(OLDER)
    assert make_offer(recovery, date=OLDER).backup.date == OLDER
    with pytest.raises(InvalidInput, match="no such backup") as refused:
        make_offer(recovery, date="20200101-0000")
    assert refused.value.field == "--backup"


def test_backup_with_the_wrong_size_is_skipped(recovery: Recovery) -> None:
    recovery.back_up(OLDER)
    recovery.objects[recovery.back_up(NEWEST).path] += b"!"
    assert make_offer(recovery).backup.date == OLDER


def test_earlier_cluster_with_the_same_name_is_not_offered(recovery: Recovery) -> None:
    recovery.back_up(NEWEST, cluster_uid="uid-former")
    with pytest.raises(PermanentError, match=r"earlier cluster .* c1"):
        make_offer(recovery)


def test_earlier_cluster_is_offered_if_source_and_date_are_given(recovery: Recovery) -> None:
    recovery.back_up(NEWEST)
    recovery.back_up(OLDER, cluster_uid="uid-former")
    plan = make_offer(recovery, recovery.record.name, date=OLDER)
    assert (plan.backup.date, plan.earlier, plan.in_place) == (OLDER, True, False)


def test_backup_encrypted_with_another_key_is_not_offered(recovery: Recovery) -> None:
    recovery.back_up(NEWEST, key_id="another")
    with pytest.raises(PermanentError, match="key other than"):
        make_offer(recovery)


def test_another_cluster_is_offered_onto_this_one(recovery: Recovery) -> None:
    recovery.back_up(of=recovery.old)
    plan = make_offer(recovery, OLD)
    assert (plan.target, plan.source, plan.backup.name) == (recovery.record.name, OLD, OLD)


@pytest.mark.parametrize("content", [None, b"{"], ids=["gone", "damaged"])
def test_the_other_cluster_need_not_be_in_the_index(recovery: Recovery, content: bytes | None) -> None:
    recovery.back_up(of=recovery.old)
    if content is not None:
        recovery.objects[names.cluster_key(OLD)] = content
    assert make_offer(recovery, OLD).backup.name == OLD


def test_earlier_cluster_with_the_sources_name_is_not_offered(recovery: Recovery) -> None:
    recovery.back_up(of=recovery.old, cluster_uid="uid-former")
    recovery.objects[names.cluster_key(OLD)] = recovery.old.model_dump_json(by_alias=True).encode()
    with pytest.raises(PermanentError, match=r"earlier cluster .* old"):
        make_offer(recovery, OLD)


@pytest.mark.parametrize(
    ("content", "problem"),
    [(None, "is missing"), (b"{", "is damaged")],
    ids=["gone", "broken"],
)
def test_transfer_needs_the_record_stored_with_the_backup(
    recovery: Recovery, content: bytes | None, problem: str
) -> None:
    backup = recovery.back_up(of=recovery.old)
    key = names.backup_config_key(OLD, backup.date)
    del recovery.objects[key]
    if content is not None:
        recovery.objects[key] = content
    with pytest.raises(PermanentError, match=f"{key} {problem}.*--backup"):
        make_offer(recovery, OLD)


def test_overlapping_networks_are_rejected(recovery: Recovery) -> None:
    recovery.back_up(of=recovery.old)
    iaas = recovery.record.config.iaas.model_copy(update={"vpccidr": "172.16.0.0/12"})
    own = {"podcidr": "10.0.0.0/16", "svccidr": "10.1.0.0/20"}
    network = recovery.record.config.network.model_copy(update=own)
    config = recovery.record.config.model_copy(update={"iaas": iaas, "network": network})
    recovery.record = recovery.record.model_copy(update={"config": config})
    with pytest.raises(InvalidInput, match=r"172\.16\.0\.0") as refused:
        make_offer(recovery, OLD)
    assert refused.value.field == "--from"


def test_a_disk_too_small_is_refused(recovery: Recovery, monkeypatch: pytest.MonkeyPatch) -> None:
    backup = recovery.back_up(of=recovery.old, size=11 * GIB)
    monkeypatch.setattr(BackupStore, "sizes", lambda _: {backup.path: backup.size})
    with pytest.raises(InvalidInput, match="larger disks"):
        make_offer(recovery, OLD)


def test_transfer_needs_a_running_target(recovery: Recovery) -> None:
    recovery.back_up(of=recovery.old)
    recovery.record = recovery.record.model_copy(update={"phase": Phase.FAILED})
    with pytest.raises(InvalidInput, match="c1 is Failed") as refused:
        make_offer(recovery, OLD)
    assert refused.value.field == "--name"


def test_the_next_backup_of_another_cluster_is_offered_while_the_failed_recovery_ends(
    recovery: Recovery,
) -> None:
    recovery.back_up(of=recovery.old)
    recovery.record = recovery.record.model_copy(update={"phase": Phase.RECOVERING})
    assert make_offer(recovery, OLD).backup.name == OLD


def test_the_unverified_backup_of_a_deleted_cluster_is_offered_as_advised(recovery: Recovery) -> None:
    recovery.back_up(NEWEST, Quality.BAD, of=recovery.old)
    recovery.back_up(OLDER, Quality.UNVERIFIED, of=recovery.old)
    with pytest.raises(PermanentError, match="no backup of old can be used") as failure:
        make_offer(recovery, OLD)
    plan = make_advised_offer(recovery, str(failure.value))
    assert (plan.source, plan.backup.date) == (OLD, OLDER)


def test_the_advice_to_restore_anyway_includes_the_deltas(recovery: Recovery) -> None:
    recovery.cloud.oss.provider = recovery.cloud.provider("")
    record_edits(recovery, recovery.record)
    offered = make_offer(recovery, only_while_lost=True)
    advised = make_advised_offer(recovery, describe_plan(offered))
    assert (advised.point, advised.only_while_lost) == (offered.point, False)
    assert advised.point.revision == 103


def make_newer(recovery: Recovery, date: str) -> None:
    """The backup's own entry is of a version that knows no sizes; the index names it."""
    key = names.backup_entry_key(recovery.record.name, date)
    document = json.loads(recovery.objects[key])
    del document["size"]
    recovery.objects[key] = json.dumps(document).encode()
    BackupStore(recovery.cloud.bucket(""), recovery.record.name).rewrite_index()


def test_unreadable_entry_is_skipped_and_named(recovery: Recovery) -> None:
    recovery.back_up(NEWEST)
    recovery.back_up(OLDER)
    make_newer(recovery, NEWEST)
    plan = make_offer(recovery)
    assert plan.backup.date == OLDER
    (refused,) = plan.refused
    assert NEWEST in refused
    assert "this version" in refused
    with pytest.raises(InvalidInput, match=f"{NEWEST}: this version"):
        make_offer(recovery, date=NEWEST)


def test_only_unreadable_entries_are_not_reported_as_no_backups(recovery: Recovery) -> None:
    recovery.back_up(NEWEST)
    make_newer(recovery, NEWEST)
    with pytest.raises(PermanentError, match=f"{NEWEST}: this version"):
        make_offer(recovery)


def test_a_backup_from_before_a_rotation_of_the_key_is_offered(recovery: Recovery) -> None:
    recovery.back_up(key_id="retired")
    with pytest.raises(PermanentError, match="key other than"):
        make_offer(recovery)
    active = load_key(recovery.cloud.provider("")).id
    rotated = KeyIndex.of(["retired"]).with_pending(active).with_active(active)
    update_index(recovery.cloud.bucket(""), lambda _: rotated)
    assert make_offer(recovery).backup.date == NEWEST
