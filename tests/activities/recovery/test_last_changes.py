"""A recovery to the newest state fences the old masters, and copies their last changes."""

import dataclasses
import gzip
import hashlib
import json
import re
from base64 import b64decode, b64encode
from datetime import UTC, datetime, timedelta

import pytest
from temporalio.testing import ActivityEnvironment

from activities.machine import run_command
from activities.recovery import last_changes
from activities.recovery.identity import RecoveryIdentity
from activities.recovery.last_changes import RecoveryLastChanges
from activities.recovery.last_recovery import remember_recovery
from activities.recovery.objects import RecoverySizes
from activities.runtime.stage_activity import StageCall
from tests.activities.recovery.edits import after, record_edits
from tests.activities.recovery.offers import make_advised_offer, make_offer
from tests.activities.recovery.recoveries import ATTEMPT, NEWEST, secrets_of
from tests.activities.scripted import pool_item
from wdrip import names
from wdrip.clients.ecs_assistant import CommandResult
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.api.resources import MASTER_SET_CRD, NODE_POOL_CRD
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.recovery.last_changes import LastChanges
from wdrip.security.snapshot_cipher import decrypt_bytes, encrypt

KEY = secrets_of("c1").backup_key
FENCE, EXPORT = "fence-api-server", "export-changes"


class OldMasters:
    """Plays the old masters' scripts. Each revision after 100 has written the key `/REVISION`."""

    def __init__(self, recovery):
        self.recovery, self.machines = recovery, recovery.cloud.machines
        self.revision, self.has_quorum = 102, True
        self.replayed, self.reports = [], {}
        self.running_at_fence = set()
        self._scripted, self.machines.command_result = self.machines.command_result, self._answer
        bucket = recovery.cloud.oss
        bucket.upload, bucket.download = self._upload, lambda key, path: path.write_bytes(bucket.objects[key])
        bucket.provider = recovery.cloud.provider("")
        new = recovery.add("i-new", names.ROLE_COMING, recovery=ATTEMPT)
        self.task = recovery.task(recovery.back_up(NEWEST, revision=100), new)
        recovery.run(RecoveryIdentity(recovery.cloud.clients()).stage_identity, self.task)
        self.activities = RecoveryLastChanges(recovery.cloud.clients())

    def add(self, *instance_ids, status="Running"):
        for instance_id in instance_ids:
            self.recovery.add(instance_id, names.ROLE_MASTER, status)

    def run(self, name, attempt=1):
        environment = ActivityEnvironment()
        environment.info = dataclasses.replace(
            environment.info,
            attempt=attempt,
            scheduled_time=datetime.now(UTC),
            schedule_to_close_timeout=timedelta(minutes=2),
        )
        if result := environment.run(getattr(self.activities, name), self.task):
            self.task = self.task.model_copy(update={"last_changes": result})
        return result

    def recover(self):
        """Run both passes, with a write between them if etcd accepts one."""
        self.run("catch_up")
        self.revision += self.has_quorum
        return self.run("take_last_changes")

    def ran(self, operation):
        return sorted(where for where, name in self.recovery.operations() if name == operation)

    def _answer(self, invocation_id, instance_id):
        result = self._scripted(invocation_id, instance_id)
        if result is None or result.exit_code != 0:
            return result
        _, name, script = self.machines.commands[int(invocation_id.removeprefix("t-")) - 1]
        if name == FENCE:
            running = (key for key, machine in self.machines.machines.items() if machine.status == "Running")
            self.running_at_fence = set(running) - {"i-new"}
        member = f"wdrip-member abc {self.revision} {json.dumps(self.has_quorum)} 999999999"
        output = self._export(script) if name == EXPORT else self.reports.get(instance_id, member)
        return CommandResult(instance_id, "Success", 0, output, 0, "", "")

    def _export(self, script):
        since, upload_id = (re.search(f"WDRIP_{name}=(.*)", script)[1] for name in ("SINCE", "UPLOAD"))
        pairs = (
            {"key": b64encode(b"/%d" % revision).decode(), "create_revision": 1, "mod_revision": revision}
            for revision in range(int(since) + 1, self.revision + 1)
        )
        lines = "".join(f"0 {json.dumps(pair)}\n" for pair in pairs)
        content = b"".join(encrypt([gzip.compress(lines.encode())], KEY))
        self.recovery.cloud.oss.uploads[upload_id] = {1: content}
        facts = {"sha256": hashlib.sha256(content).hexdigest(), "size": len(content)}
        facts |= {"revision": self.revision, "is_listing": False}
        return f'wdrip-parts {{"1":"{hashlib.md5(content).hexdigest()}"}}\nwdrip-changes {json.dumps(facts)}'

    def _upload(self, key, path):
        self.recovery.cloud.oss.put(key, path.read_bytes())
        for line in gzip.decompress(b"".join(decrypt_bytes(path.read_bytes(), KEY))).splitlines():
            self.replayed += [b64decode(one["request_put"]["key"]) for one in json.loads(line)["success"]]


@pytest.fixture
def old(recovery, monkeypatch):
    for module in (run_command, last_changes):
        monkeypatch.setattr(module, "START_SECONDS", 0.05)
    return OldMasters(recovery)


@pytest.mark.parametrize("masters", [["i-1"], ["i-1", "i-2", "i-3"]], ids=["one master", "three masters"])
def test_every_write_until_the_fence_is_replayed_once(old, recovery, masters):
    old.add(*masters)
    old.run("catch_up")
    assert (old.replayed, old.ran(FENCE)) == ([b"/101", b"/102"], [])

    old.revision += 1
    recovery.cloud.machines.commands.clear()
    result = old.run("take_last_changes")

    assert old.replayed == [b"/101", b"/102", b"/103"]
    assert [name for _, name in recovery.operations()] == [*[FENCE] * len(masters), EXPORT, "replay-changes"]
    assert old.ran(FENCE) == masters
    assert "WDRIP_SEEN_REVISION=103\n" in recovery.script("replay-changes")
    assert result.describe().startswith("restored all changes of the old masters, up to revision 103 at ")
    assert not [key for key in recovery.objects if key.endswith(".enc")]


def test_a_master_that_runs_no_command_is_stopped_before_the_others_are_fenced(old, recovery):
    old.add("i-1", "i-2", "i-3")
    old.machines.hung.add("i-1")
    assert old.recover().has_quorum
    assert old.running_at_fence == {"i-2", "i-3"}
    assert old.replayed[-1] == b"/103"

    old.run("unfence_old_masters")
    assert old.ran("unfence-api-server") == ["i-2", "i-3"]
    assert recovery.machine("i-1") == (names.ROLE_MASTER, "Running")


def test_a_master_that_misses_the_fence_is_stopped_before_the_last_changes_are_read(old):
    old.add("i-1", "i-2", "i-3")
    old.run("catch_up")
    old.machines.hung.add("i-1")
    assert old.run("take_last_changes").source == "i-2"
    assert old.running_at_fence == {"i-2", "i-3"}


def test_the_only_master_is_not_stopped_if_it_misses_the_fence(old, recovery):
    old.add("i-1")
    old.run("catch_up")
    old.machines.failing.add(FENCE)
    with pytest.raises(TemporaryError):
        old.run("take_last_changes")
    with pytest.raises(PermanentError, match="i-1 has stopped responding"):
        old.run("take_last_changes", attempt=last_changes.ATTEMPTS)
    assert recovery.machine("i-1") == (names.ROLE_MASTER, "Running")


def test_a_survivor_without_a_quorum_is_read_if_a_reboot_does_not_help_the_other(old, recovery, monkeypatch):
    monkeypatch.setattr(last_changes, "BOOT_SECONDS", 0.05)
    old.add("i-1", "i-2")
    old.machines.hung.add("i-2")
    old.has_quorum, recovery.cloud.api.down = False, 1
    result = old.recover()
    assert (old.replayed, old.ran(FENCE), old.ran(EXPORT)) == ([b"/101", b"/102"], ["i-1"], ["i-1"])
    assert recovery.machine("i-2") == (names.ROLE_MASTER, "Running")
    assert "up to revision 102" in result.describe()
    assert "i-1 had no later ones" in result.describe()
    assert result.describe().endswith("the unread masters are held: i-2")


@pytest.mark.parametrize("masters", [["i-1"], ["i-1", "i-2", "i-3"]], ids=["one master", "three masters"])
def test_stopped_masters_are_started_fenced_and_read(old, recovery, masters):
    old.add(*masters, status="Stopped")
    assert old.run("catch_up").source == ""
    caught_up = old.task

    assert old.run("take_last_changes").has_quorum
    assert (old.replayed, old.ran(FENCE)) == ([b"/101", b"/102"], masters)
    assert "WDRIP_START_SECONDS=10\n" in recovery.script(FENCE)

    old.task = caught_up
    old.run("unfence_old_masters")
    assert old.ran("unfence-api-server") == masters


def test_a_stopped_master_is_left_alone_if_the_others_have_a_quorum(old, recovery):
    old.add("i-1", "i-2")
    old.add("i-3", status="Stopped")
    assert old.recover().has_quorum
    assert recovery.machine("i-3") == (names.ROLE_MASTER, "Stopped")
    assert "WDRIP_START_SECONDS=0\n" in recovery.script(FENCE)


def test_a_stopped_master_with_older_data_does_not_end_the_recovery(old):
    old.add("i-1", status="Stopped")
    old.revision = 50
    result = old.recover()
    assert (result.revision, result.source, result.has_quorum, old.replayed) == (100, "i-1", False, [])


def test_a_stopped_master_that_does_not_boot_does_not_end_the_recovery(old, recovery, monkeypatch):
    monkeypatch.setattr(last_changes, "BOOT_SECONDS", 0.05)
    old.add("i-1", status="Stopped")
    old.machines.hung.add("i-1")
    result = old.recover()
    assert (result.source, result.unread, recovery.operations()) == ("", ("i-1",), [])


def test_masters_that_cannot_start_cost_no_command_and_the_result_says_what_was_restored(old, recovery):
    old.add("i-1", status="Stopped")
    old.machines.sold.add("i-1")
    result = old.recover()
    assert recovery.operations() == []
    time = f"{old.task.backup.taken_at:%Y-%m-%d %H:%M:%S}"
    assert f"up to revision 100 at {time} UTC; no old master could be read" in result.describe()


def test_a_master_that_is_lost_between_the_passes_is_not_said_to_be_restored_completely(old):
    old.add("i-1")
    old.run("catch_up")
    del old.machines.machines["i-1"]
    result = old.run("take_last_changes")
    assert (result.revision, result.has_quorum, result.unread) == (102, False, ())
    assert "no old master could be read" in result.describe()


@pytest.mark.parametrize(("report", "unread"), [("etcd does not respond", ("i-1",)), ("wdrip-empty", ())])
def test_a_master_whose_etcd_does_not_respond_is_unread_unless_it_has_no_data(old, recovery, report, unread):
    old.add("i-1")
    old.reports["i-1"], recovery.cloud.api.down = report, 1
    assert old.recover().unread == unread


def test_a_frozen_master_is_rebooted_and_read(old, recovery, monkeypatch):
    def start_and_thaw(instance_id):
        start(instance_id)
        old.machines.hung.discard(instance_id)

    start = old.machines.start_instance
    monkeypatch.setattr(old.machines, "start_instance", start_and_thaw)
    old.add("i-1")
    old.machines.hung.add("i-1")
    recovery.cloud.api.down = 1
    assert old.recover().has_quorum
    assert old.replayed == [b"/%d" % revision for revision in range(101, old.revision + 1)]


def test_a_frozen_master_that_healing_has_rebooted_is_waited_for_once(old, recovery):
    old.add("i-1")
    old.machines.hung.add("i-1")
    old.task = old.task.model_copy(
        update={"plan": old.task.plan.model_copy(update={"only_while_lost": True})}
    )
    assert old.recover().source == ""
    assert recovery.operations() == [("i-1", "inspect-old-master")]


def test_a_master_that_serves_but_runs_no_command_ends_the_recovery(old):
    old.add("i-1")
    old.machines.hung.add("i-1")
    with pytest.raises(PermanentError, match="the API server works, but no master"):
        old.run("catch_up", attempt=last_changes.ATTEMPTS)


@pytest.mark.parametrize("operation", [EXPORT, "replay-changes"])
def test_changes_that_cannot_be_taken_end_the_recovery_and_the_advised_one_leaves_them_out(
    old, recovery, operation
):
    old.add("i-1")
    old.run("catch_up")
    old.machines.failing.add(operation)
    with pytest.raises(PermanentError, match="last changes cannot be taken") as failure:
        old.run("take_last_changes")
    assert recovery.cloud.oss.uploads == {}

    advised = make_advised_offer(recovery, str(failure.value))
    assert (advised.backup.date, advised.takes_last_changes) == (NEWEST, False)


def test_a_master_whose_fence_cannot_be_undone_is_restarted(old):
    old.add("i-1")
    old.recover()
    old.machines.failing.add("unfence-api-server")
    old.run("unfence_old_masters")
    assert old.machines.rebooted == ["i-1"]


@pytest.mark.parametrize(
    ("has_quorum", "crd_uid", "size"),
    [(True, "1", 5), (False, "1", 2), (True, "deleted", 2)],
    ids=["with the last changes", "without them", "after the CRD was deleted"],
)
def test_a_pool_that_was_scaled_during_the_recovery_keeps_its_size(old, recovery, has_quorum, crd_uid, size):
    api = recovery.cloud.api
    api.masters = {"metadata": {"name": "masterset"}, "spec": {"replicas": 1}}
    api.pools = {"p": pool_item("p", 5)}
    uids = {MASTER_SET_CRD: "1", NODE_POOL_CRD: crd_uid}
    observed = StoredObjects.of(
        recovery.record.uid, datetime.now(UTC), api.masters, [pool_item("p", 2)], uids
    )
    recovery.objects[names.stored_objects_key("c1")] = observed.model_dump_json().encode()
    reached = LastChanges(revision=103, time=datetime.now(UTC), has_quorum=has_quorum)

    task = old.task.model_copy(update={"last_changes": reached})
    recovery.run(RecoverySizes(recovery.cloud.clients()).write_sizes, task.sizes)
    assert api.pools["p"]["spec"]["infra"]["desiredCapacity"] == size


@pytest.mark.parametrize(("taken", "revision", "is_short"), [(102, 102, False), (105, 103, True)])
def test_the_last_changes_are_offered_again_as_far_as_deltas_have_them(recovery, taken, revision, is_short):
    recovery.cloud.oss.provider = recovery.cloud.provider("")
    record_edits(recovery, recovery.record)
    changes = LastChanges(revision=taken, time=after(40))
    plan = make_offer(recovery, at=after(15))
    remember_recovery(
        recovery.cloud.oss, StageCall(recovery.record, plan, "first", None, last_changes=changes)
    )
    again = make_offer(recovery)
    assert (again.point.revision, bool(again.doubts)) == (revision, is_short)


def test_last_changes_that_no_delta_has_are_not_dropped_silently(recovery):
    recovery.back_up(NEWEST, revision=200)
    changes = LastChanges(revision=205, time=after(40))
    stage = StageCall(recovery.record, make_offer(recovery), "first", None, last_changes=changes)
    remember_recovery(recovery.cloud.oss, stage)
    assert "restored revision 205" in make_offer(recovery).doubts[0]


@pytest.mark.parametrize(("taken", "is_doubt"), [(200, False), (1_000_000_300, True)])
def test_the_last_changes_of_a_repeated_recovery_are_not_dropped_silently(recovery, taken, is_doubt):
    recovery.back_up(NEWEST, revision=200)
    for attempt, revision in (("first", 200), ("second", taken)):
        changes = LastChanges(revision=revision, time=after(40))
        stage = StageCall(recovery.record, make_offer(recovery), attempt, None, last_changes=changes)
        remember_recovery(recovery.cloud.oss, stage)
    assert ("no backup or delta" in " ".join(make_offer(recovery).doubts)) is is_doubt
