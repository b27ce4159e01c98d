"""Backups install the recorders and renew their credential with few commands, and never fail over it."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from activities.backup.timeline import read_timeline
from activities.machine.recorders import Recorders
from tests.activities.backup.backed_up import cloud, harness, record
from tests.activities.backup.harness import commands, store_members
from tests.recorded import RecordedCluster
from tests.wdrip.nodes.conftest import bundle
from tests.world.planes import marked
from wdrip import names
from wdrip.clients.oss_forms import UploadForm
from wdrip.models.backup.recorder import CredentialFacts, RecorderState, recorder_key
from wdrip.models.change_state.template import Transition
from wdrip.models.cluster.record import MachineRecord
from wdrip.models.reconcile.machine import KnownMachine
from wdrip.models.reconcile.stored_memory import StoredMemory
from wdrip.planning.backup.recorder import is_renewal_due
from wdrip.planning.change.differences import with_value
from wdrip.security.encryption import encrypt_object, load_key

__all__ = ["bundle", "cloud", "harness", "record"]


@pytest.fixture
def recorded(harness, bundle, monkeypatch):
    monkeypatch.setattr("activities.backup.backups.list_shared_resources", lambda *_: None)
    masters = [
        MachineRecord(instance_id=f"i-m{n}", private_ip=f"192.168.0.{n}", zone_id="z", role="master")
        for n in (1, 2)
    ]
    harness.record = with_value(
        with_value(harness.record, "machines", masters), "config.backup.continuous", True
    )
    key = names.secrets_key("c1")
    harness.objects[key] = encrypt_object(bundle.to_bytes(), load_key(harness.cloud.provider("")), key)
    store_members(harness, False, True)
    return harness


def recorder_commands(harness):
    return [name for name in commands(harness.cloud) if "recorder" in name]


def renew(harness):
    harness.run(Recorders.renew, Recorders(harness.cloud.clients(), harness.record))


def test_each_master_gets_one_command_and_snapshots_carry_the_credential(recorded):
    recorded.take("first")
    assert recorded.take("second").history
    renew(recorded)
    assert recorder_commands(recorded) == ["install-recorder"] * 2


def test_a_backup_does_not_wait_for_a_master_that_is_still_joining(recorded):
    recorded.run(Recorders(recorded.cloud.clients(), recorded.record).install, "i-m2")
    key = names.memory_key("c1")
    stored = StoredMemory.model_validate_json(recorded.objects[key])
    machines = {name: KnownMachine(created=stored.at, seen=stored.at) for name in ("i-m1", "i-m2")}
    for joined in (("i-m2",), ("i-m1", "i-m2")):
        memory = marked(stored.memory.model_copy(update={"machines": machines}), joined=joined)
        recorded.objects[key] = stored.model_copy(update={"memory": memory}).model_dump_json().encode()
        recorded.run(Recorders(recorded.cloud.clients(), recorded.record).start, "i-m1")
        state = RecorderState.model_validate_json(recorded.objects[recorder_key("c1")])
        assert sorted(state.installed) == list(joined)
    assert recorder_commands(recorded).count("install-recorder") == 2


def test_a_cluster_without_the_setting_gets_nothing(harness):
    entry = harness.take("first")
    assert (entry.history, entry.settings_digest) == ("", "")
    harness.run(Recorders(harness.cloud.clients(), harness.record).install, "i-m1")
    assert recorder_commands(harness) == []
    assert not [
        content for _, _, content in harness.cloud.machines.commands if "$private/credential" in content
    ]
    assert recorder_key("c1") not in harness.objects


def test_a_failed_installation_leaves_the_backup_good_and_is_repeated(recorded):
    recorded.cloud.machines.refused = "install-recorder"
    assert recorded.take("first").good
    recorded.cloud.machines.refused = ""
    recorded.take("second")
    assert recorder_commands(recorded) == ["install-recorder"] * 4


@pytest.mark.parametrize(("refused", "installations"), [("", 1), ("install-recorder", 2)])
def test_a_master_that_joins_with_a_new_disk_gets_the_recorder_again(recorded, refused, installations):
    recorded.take("first")
    recorded.cloud.machines.refused = refused
    recorded.run(Recorders(recorded.cloud.clients(), recorded.record).install, "i-m1")
    recorded.cloud.machines.refused = ""
    recorded.take("second")
    assert recorder_commands(recorded)[2:] == ["install-recorder"] * installations


def test_a_master_whose_disk_was_replaced_while_recording_was_off_gets_the_recorder_later(recorded):
    recorded.take("first")
    turned_off = with_value(recorded.record, "config.backup.continuous", None)
    recorded.run(Recorders(recorded.cloud.clients(), turned_off).install, "i-m1")
    assert recorder_commands(recorded)[2:] == []
    recorded.take("second")
    assert recorder_commands(recorded)[2:] == ["install-recorder"]


def test_an_old_credential_is_renewed_once_between_snapshots(recorded):
    recorded.take("first")
    state = RecorderState.model_validate_json(recorded.objects[recorder_key("c1")])
    state.credential.signed_at -= timedelta(days=2)
    recorded.objects[recorder_key("c1")] = state.model_dump_json().encode()
    renew(recorded)
    renew(recorded)
    assert recorder_commands(recorded).count("renew-recorder") == 1


@pytest.mark.parametrize(
    "tokens, snapshot_minutes, most", [(True, 10, 0), (True, 1440, 50), (False, 10, 0), (False, 14_400, 2)]
)
def test_the_credential_never_expires_and_costs_few_commands_a_day(tokens, snapshot_minutes, most):
    start, present, renewals = datetime(2026, 1, 1, tzinfo=UTC), None, 0
    for minute in range(10 * 1440):
        now = start + timedelta(minutes=minute)
        left = timedelta(minutes=60 - (minute + 7) % 30) if tokens else timedelta(days=7)
        new = CredentialFacts(
            signer=str(now + left) if tokens else "key", signed_at=now, expires_at=now + left
        )
        if minute % snapshot_minutes == 0:
            present = new
        elif minute % 13 == 0 and is_renewal_due(present, new):
            present, renewals = new, renewals + 1
        assert now < present.expires_at
    assert renewals <= 10 * most


@pytest.mark.parametrize(
    "tokens, snapshot_minutes, most",
    [(True, 1440, 50), (False, 360, 2), (False, 1440, 2), pytest.param(True, 10, 2, marks=pytest.mark.slow)],
)
def test_an_idle_day_costs_few_commands_besides_those_of_the_snapshots(
    recorded, bundle, monkeypatch, tokens, snapshot_minutes, most
):
    start, minute = datetime.now(UTC), 0

    def sign(*_):
        # A token of an hour is replaced at half of its lifetime.
        now = start + timedelta(minutes=minute)
        end = now + (timedelta(minutes=60 - minute % 30) if tokens else timedelta(days=7))
        return UploadForm("https://bucket/", {}, str(end) if tokens else "key", now, end)

    monkeypatch.setattr("activities.machine.recorders.sign_upload_form", sign)
    bucket = recorded.cloud.oss
    bucket.upload = lambda key, path: bucket.put(key, path.read_bytes())
    bucket.provider = recorded.cloud.provider("")
    base = recorded.take("first")
    installed = len(commands(recorded.cloud))
    recorded.verify()
    before = len(commands(recorded.cloud))
    without_deltas = 1440 // snapshot_minutes + before - installed

    for minute in range(10, 1441, 10):
        renew(recorded)
        if minute % snapshot_minutes == 0:
            recorded.take(f"at-{minute}")
            recorded.retain()
    # The daily drill also replays a delta.
    recorded.store.write_entry(base.model_copy(update={"revision": 98}))
    RecordedCluster(bucket, "c1", base.cluster_uid, bundle.backup_key, base.history, 98, start).record(1, 1)
    recorded.verify()

    sent = commands(recorded.cloud)[before:]
    assert sent.count("verify-snapshot") == 2
    assert len(sent) - without_deltas <= most


def test_no_command_has_a_readable_credential(recorded):
    recorded.take("first")
    state = RecorderState.model_validate_json(recorded.objects[recorder_key("c1")])
    recorded.objects[recorder_key("c1")] = with_value(state, "credential", None).model_dump_json().encode()
    renew(recorded)
    carrying = [text for _, _, text in recorded.cloud.machines.commands if "$private/credential" in text]
    assert ["form-string" in text for text in carrying] == [False, False]


def test_a_backup_during_a_split_casts_doubt_on_the_deltas(recorded):
    assert not recorded.take("first").delta_doubt
    store_members(recorded, False, True, split=True)
    assert "split" in recorded.take("second").delta_doubt


def test_masters_that_read_encrypted_secrets_need_a_base_of_their_own(recorded):
    before = recorded.take("first")
    recorded.record = with_value(recorded.record, "transition", Transition(reads_encrypted=True))
    assert recorded.take("second").settings_digest != before.settings_digest


@pytest.mark.parametrize("by", ["backup", "check"])
def test_the_last_deltas_are_hashed_after_recording_is_turned_off(recorded, bundle, by):
    base = recorded.take("first")
    recorded.record = with_value(recorded.record, "config.backup.continuous", None)
    recorded.take("second")
    cluster = RecordedCluster(
        recorded.cloud.oss, "c1", base.cluster_uid, bundle.backup_key, base.history, now=datetime.now(UTC)
    )
    cluster.record(2, 1)
    if by == "backup":
        recorded.retain()
    else:
        read_timeline(recorded.cloud.clients(), recorded.record, recorded.store.index())
    assert cluster.store().list_manifests()[-1].last_revision == 104


def test_the_check_reads_the_first_delta_of_a_recorder_and_so_finds_a_fork(recorded, bundle):
    base = recorded.take("first")
    old = RecordedCluster(
        recorded.cloud.oss,
        "c1",
        base.cluster_uid,
        bundle.backup_key,
        base.history,
        now=datetime.now(UTC),
        writer="old",
    )
    old.record(1, 1)
    new = replace(old, writer="new", now=old.now + timedelta(seconds=3))
    old.record(1, 1)
    new.record(2, 0)
    assert read_timeline(recorded.cloud.clients(), recorded.record, recorded.store.index()).forked


def test_a_snapshot_of_older_data_begins_a_history_and_renews_the_recorders(recorded):
    first = recorded.take("first")
    recorded.store.write_entry(first.model_copy(update={"revision": first.revision + 1}))
    assert recorded.take("second").history != first.history
    assert commands(recorded.cloud)[-3:] == ["begin-history", "install-recorder", "install-recorder"]
