"""Recoveries and drills with deltas: how far they replay, and what happens when the deltas fail."""

import dataclasses
import gzip
import json
from base64 import b64decode
from types import SimpleNamespace

import pytest
from temporalio.exceptions import ApplicationError
from temporalio.testing import ActivityEnvironment

from activities.backup.drills import Drills
from activities.backup.snapshots import Snapshots
from activities.recovery import deltas
from activities.recovery.identity import RecoveryIdentity
from activities.recovery.last_recovery import remember_recovery
from activities.recovery.masters import RecoveryMasters
from activities.runtime.stage_activity import StageCall
from activities.tasks import VerifyTask
from starters.view.offers import describe_plan
from tests.activities.backup.harness import store_members
from tests.activities.indexed import add_to_index
from tests.activities.recovery.edits import after, record_edits
from tests.activities.recovery.offers import make_offer, make_offer_with
from tests.activities.recovery.recoveries import ATTEMPT, NEWEST, OLD, OLDER, secrets_of
from tests.advice.follow import find_option
from tests.deltas import HISTORY, put, write_delta
from tests.wdrip.security.generations import bundle_when
from wdrip import names
from wdrip.clients.oss import ObjectInfo
from wdrip.errors import InvalidInput, PermanentError, TemporaryError
from wdrip.failures import BACKUP_REFUSED
from wdrip.models.backup.index import DeltaProof, Quality
from wdrip.models.backup.shared_resources import ObjectSample, SharedResources
from wdrip.models.recovery.plan import RecoveryPlan
from wdrip.nodes.backup_operations import REVISION_BUMP
from wdrip.planning.change.differences import with_value
from wdrip.security.snapshot_cipher import decrypt_bytes


@pytest.fixture(autouse=True)
def uploads(recovery):
    """The content of each file that the worker uploads."""
    contents, bucket = [], recovery.cloud.oss

    def upload(key, path):
        contents.append(path.read_bytes())
        bucket.put(key, contents[-1])

    bucket.upload, bucket.provider = upload, recovery.cloud.provider("")
    return contents


@pytest.fixture
def keys(recovery):
    return record_edits(recovery, recovery.record)


def restore(recovery, plan):
    for operation in ("restore-etcd", "replay-changes"):
        recovery.cloud.machines.outputs[operation] = 'wdrip-result {"revision":100,"live_keys":1}'
    task = recovery.task(plan.backup, recovery.add("i-new", names.ROLE_COMING, recovery=ATTEMPT))
    task = task.model_copy(update={"plan": RecoveryPlan.model_validate_json(plan.model_dump_json())})
    recovery.run(RecoveryIdentity(recovery.cloud.clients()).stage_identity, task)
    recovery.run(RecoveryMasters(recovery.cloud.clients()).restore_backup, task)


def replayed_values(content, key=""):
    key = key or secrets_of("c1").backup_key
    transaction = json.loads(gzip.decompress(b"".join(decrypt_bytes(content, key))))
    return [b64decode(operation["request_put"]["value"]) for operation in transaction["success"]]


def test_changes_are_encrypted_with_the_key_that_the_new_master_has(recovery, keys, uploads):
    current, key = bundle_when("completed"), names.secrets_key("c1")
    recovery.objects[key] = recovery.sealed(current, key)
    restore(recovery, make_offer(recovery))
    assert replayed_values(*uploads, current.backup_key) == [b"edit 3"]


@pytest.mark.parametrize(("at", "edit"), [(None, 3), (after(25), 2)], ids=["newest", "between two edits"])
def test_the_last_edit_before_the_time_is_replayed(recovery, keys, uploads, at, edit):
    plan = make_offer(recovery, at=at)
    assert f"after revision {100 + edit}" in plan.loss
    assert f"up to {at or after(30):%Y-%m-%dT%H:%M:%SZ}" in describe_plan(plan)
    restore(recovery, plan)
    operations = [name for _, name in recovery.operations()]
    # The images are imported meanwhile.
    operations.remove("install-package")
    assert operations == ["restore-etcd", "replay-changes"]
    assert f"WDRIP_BUMP={REVISION_BUMP + edit}\n" in recovery.script("restore-etcd")
    assert replayed_values(*uploads) == [b"edit %d" % edit]
    assert not [key for key in recovery.objects if key.endswith(".enc")]


@pytest.mark.parametrize("evidence", ["backup", "observation", "last recovery"])
def test_a_snapshot_from_before_a_recovery_gets_a_revision_above_the_recovered_ones(recovery, evidence):
    recovery.back_up(OLDER, revision=100)
    seen = 100 + REVISION_BUMP
    if evidence == "backup":
        recovery.back_up(NEWEST, revision=seen)
    if evidence == "last recovery":
        first = StageCall(recovery.record, make_offer(recovery, date=OLDER), "first", None)
        remember_recovery(recovery.cloud.oss, first)
    observed = seen if evidence == "observation" else None
    restore(recovery, make_offer(recovery, date=OLDER, last_revision=observed))
    assert f"WDRIP_BUMP={2 * REVISION_BUMP}\n" in recovery.script("restore-etcd")


def test_a_date_means_the_snapshot(recovery, keys):
    snapshot, newest = make_offer(recovery, date=OLDER), make_offer(recovery)
    assert snapshot.point is None
    assert not snapshot.is_equivalent_to(newest)


def test_a_time_of_a_deleted_cluster_is_recovered_onto_another(recovery):
    record_edits(recovery, recovery.old)
    assert make_offer(recovery, OLD, at=after(15)).point.revision == 101


def test_a_time_whose_snapshot_has_another_version_is_rejected(recovery, keys):
    recovery.back_up(OLDER, history=HISTORY, kubernetes_version="v1.30.0")
    with pytest.raises(InvalidInput, match=r"--at: .*Kubernetes v1\.30"):
        make_offer(recovery, at=after(15))


@pytest.mark.parametrize("upgrade", [{"kubernetes_version": "v1.99.0"}, {"etcd_version": "3.99.0"}])
def test_deltas_of_a_version_that_the_target_cannot_read_are_not_replayed(recovery, upgrade):
    record_edits(recovery, recovery.old)
    recovery.back_up(NEWEST, of=recovery.old, history=HISTORY, revision=102, **upgrade)
    plan = make_offer(recovery, OLD)
    assert (plan.backup.date, plan.point) == (OLDER, None)
    assert "the deltas are not used" in plan.doubts[0]


def test_a_load_balancer_that_is_newer_than_the_snapshot_is_not_shared_without_consent(recovery):
    source, none = with_value(recovery.old, "endpoints.public", "203.0.113.9"), ObjectSample(count=0)
    record_edits(recovery, source)
    nothing = SharedResources(load_balancers=none, volumes=none)
    recovery.back_up(OLDER, of=source, history=HISTORY, shared_resources=nothing)
    assert make_offer(recovery, OLD).check_sharing(allowed=False) is None
    recovery.cloud.api.services = [{"metadata": {"name": "web"}, "spec": {"type": "LoadBalancer"}}]
    plan = make_offer(recovery, OLD)
    assert "1 LoadBalancer Service (web)" in str(plan.check_sharing(allowed=False))
    assert plan.point.revision == 103
    assert make_offer(recovery, OLD, date=OLDER).check_sharing(allowed=False) is None


def test_the_offer_ends_before_a_damaged_delta(recovery, keys):
    recovery.objects[keys[1]] = b"truncated"
    plan = make_offer(recovery)
    assert plan.point.revision == 101
    assert "102 to 102 is damaged" in plan.doubts[0]
    with pytest.raises(InvalidInput, match="nearest recoverable time"):
        make_offer(recovery, at=after(25))


def test_damage_that_the_offer_had_no_time_to_find_shortens_the_next_offer(recovery, keys, monkeypatch):
    monkeypatch.setattr(deltas, "VERIFY_SECONDS", 0)
    recovery.objects[keys[2]] = b"truncated"
    with pytest.raises(ApplicationError, match="damaged") as raised:
        restore(recovery, make_offer(recovery))
    assert raised.value.type == BACKUP_REFUSED
    assert make_offer(recovery).point.revision == 102


def test_after_a_failed_replay_the_snapshot_is_offered_unless_a_time_was_chosen(recovery, keys):
    recovery.cloud.machines.failing = {"replay-changes"}
    with pytest.raises(PermanentError, match=f"--backup {OLDER}"):
        restore(recovery, make_offer(recovery, at=after(25)))
    with pytest.raises(ApplicationError, match="it broke"):
        restore(recovery, make_offer(recovery))
    plan = make_offer(recovery)
    assert (plan.backup.date, plan.point) == (OLDER, None)
    assert "--at 2021-10-02T10:14:30Z" in plan.doubts[0]
    restore(recovery, plan)


def list_backed_up(recovery):
    """Return the cluster's snapshots and deltas."""
    snapshots = {entry.path for name in ("c1", OLD) for entry in recovery.store(name).index().entries}
    return {key: data for key, data in recovery.objects.items() if key in snapshots or key.endswith(".delta")}


def test_a_failed_replay_is_tried_again_as_advised_with_every_change(recovery, keys, uploads):
    before, recovery.cloud.machines.failing = list_backed_up(recovery), {"replay-changes"}
    with pytest.raises(ApplicationError, match="it broke"):
        restore(recovery, make_offer(recovery))
    recovery.cloud.machines.failing = set()
    uploads.clear()

    restore(recovery, make_offer_with(recovery, *find_option(make_offer(recovery).doubts[0], "--at")))

    assert replayed_values(*uploads) == [b"edit 3"]
    assert list_backed_up(recovery) == before


def test_the_snapshot_of_a_time_that_cannot_be_replayed_is_restored_as_advised(recovery, keys):
    recovery.back_up(NEWEST, history=HISTORY, revision=103, uploaded_at=after(600))
    before, recovery.cloud.machines.failing = list_backed_up(recovery), {"replay-changes"}
    with pytest.raises(PermanentError, match="restores the snapshot alone") as failure:
        restore(recovery, make_offer(recovery, at=after(25)))

    plan = make_offer_with(recovery, *find_option(str(failure.value), "--backup"))
    restore(recovery, plan)

    assert (plan.backup.date, plan.point) == (OLDER, None)
    assert "after revision 100" in plan.loss
    assert list_backed_up(recovery) == before


def test_the_changes_before_an_upgrade_are_replayed_as_advised(recovery, uploads):
    record_edits(recovery, recovery.old)
    upgraded = {"kubernetes_version": "v1.99.0", "uploaded_at": after(600)}
    recovery.back_up(NEWEST, of=recovery.old, history=HISTORY, revision=103, **upgraded)
    before, default = list_backed_up(recovery), make_offer(recovery, OLD)
    assert default.point is None
    assert "span an upgrade" in default.doubts[0]

    option = find_option(default.doubts[0], "--at", after(25).isoformat())
    plan = make_offer_with(recovery, "-f", OLD, *option)
    restore(recovery, plan)

    assert replayed_values(*uploads, secrets_of(OLD).backup_key) == [b"edit 2"]
    assert "after revision 102" in plan.loss
    assert list_backed_up(recovery) == before


@pytest.mark.parametrize(
    "doubt", [{"delta_proof": DeltaProof(base=OLDER, outcome="mismatch")}, {"during_split": True}]
)
@pytest.mark.parametrize("next_drill", ["gap", "match"])
def test_doubted_deltas_are_replayed_only_on_request_until_a_drill_matches(recovery, keys, doubt, next_drill):
    recovery.back_up(OLDER, history=HISTORY, **doubt)
    recovery.back_up(
        NEWEST, history=HISTORY, revision=102, delta_proof=DeltaProof(base=OLDER, outcome=next_drill)
    )
    default, chosen = make_offer(recovery), make_offer(recovery, at=after(15))
    assert chosen.point.revision == 101
    if next_drill == "match":
        assert (default.point.revision, chosen.doubts) == (103, ())
    else:
        assert default.point is None
        assert "the deltas are not used" in default.doubts[0]
        assert "may be wrong" in chosen.doubts[0]


def test_no_delta_is_offered_while_etcd_is_split(recovery, keys):
    recovery.record = with_value(recovery.record, "config.backup.continuous", True)
    store_members(recovery, True, True, split=True)
    plan = make_offer(recovery)
    assert plan.point is None
    assert "etcd is split" in plan.doubts[0]
    assert "may be mixed; `--at TIME` replays them anyway" in plan.doubts[0]
    assert make_offer(recovery, at=after(15)).point.revision == 101


def test_deltas_that_cannot_be_listed_are_retried_and_then_left_out(recovery, keys):
    def fail(*_):
        raise TemporaryError("no response")

    recovery.cloud.oss.list_after = fail
    with pytest.raises(TemporaryError):
        make_offer(recovery)
    environment = ActivityEnvironment()
    environment.info = dataclasses.replace(environment.info, attempt=deltas.OFFER_ATTEMPTS)
    plan = make_offer(dataclasses.replace(recovery, run=environment.run))
    assert (plan.point, plan.doubts) == (None, ("the deltas are not used: no response",))


@pytest.mark.parametrize("outcome", ["match", "mismatch", "gap", "damaged", "unknown"])
def test_a_drill_records_its_comparison_and_the_snapshot_stays_good(
    recovery, keys, uploads, monkeypatch, outcome
):
    def run_operation(_ecs, _instance, operation):
        replays = "replay-url" in operation.private
        if replays and outcome == "unknown":
            raise PermanentError("no space")
        digest = json.dumps({"sha256": "b" if replays and outcome == "mismatch" else "a", "keys": 1})
        return f'wdrip-keys {digest}\nwdrip-result {{"ok":true,"reason":""}}'

    monkeypatch.setattr("activities.backup.snapshots.run_operation", run_operation)
    monkeypatch.setattr(Snapshots, "choose_source", lambda *_, **__: (SimpleNamespace(instance_id="i"), True))
    recovery.back_up(NEWEST, history=HISTORY, revision=102)
    if outcome == "gap":
        del recovery.objects[keys[0]]
    if outcome == "damaged":
        recovery.objects[keys[0]] = b"forged"
    config = recovery.record.config
    config = config.model_copy(update={"backup": config.backup.model_copy(update={"continuous": True})})
    cluster = add_to_index(recovery.cloud, recovery.record.model_copy(update={"config": config}))

    entry = recovery.run(
        Drills(recovery.cloud.clients()).verify_backup, VerifyTask(cluster=cluster, date="")
    ).entry

    assert (entry.quality, entry.delta_proof.base, entry.delta_proof.outcome) == (
        Quality.VERIFIED,
        OLDER,
        outcome,
    )
    assert recovery.store("c1").entry(NEWEST) == entry
    assert list(map(replayed_values, uploads)) == ([] if outcome in ("gap", "damaged") else [[b"edit 2"]])
    if outcome == "mismatch":
        del recovery.objects[keys[0]]
        recovery.run(Drills(recovery.cloud.clients()).verify_backup, VerifyTask(cluster=cluster, date=""))
        assert recovery.store("c1").entry(NEWEST).delta_proof == entry.delta_proof


@pytest.mark.parametrize("dates", [[NEWEST], [NEWEST, f"{NEWEST[:-2]}59"]], ids=["one", "two"])
def test_deltas_that_cannot_continue_a_survivors_snapshot_are_replayed_on_the_one_before(recovery, dates):
    recovery.back_up(OLDER, history=HISTORY)
    for date in dates:
        recovery.back_up(date, history=HISTORY, revision=102, marker="")
        recovery.objects[names.backup_lineage_key("c1", date)] = b"first:101"
    events = [put(revision, after(10), "/registry/configmaps/default/a") for revision in (101, 102, 103)]
    key = secrets_of("c1").backup_key
    write_delta(recovery.cloud.oss, "c1", recovery.record.uid, key, events, lineage="next:103 first:101")
    plan = make_offer(recovery)
    assert (plan.backup.date, plan.point.revision, plan.doubts) == (OLDER, 103, ())


def test_a_fork_that_only_the_replay_finds_costs_none_of_the_deltas_before_it(recovery, monkeypatch):
    recovery.back_up(OLDER, history=HISTORY)
    key = secrets_of("c1").backup_key
    for revision, lineage in ((101, "old:101"), (102, "new:102 old:100")):
        events = [put(revision, after(revision), "/registry/configmaps/default/a")]
        write_delta(recovery.cloud.oss, "c1", recovery.record.uid, key, events, lineage=lineage)
    monkeypatch.setattr(deltas, "VERIFY_SECONDS", 0)
    with pytest.raises(ApplicationError, match="gone back to older data"):
        restore(recovery, make_offer(recovery))
    assert make_offer(recovery).point.revision == 101


@pytest.mark.parametrize(("seconds", "warns"), [(30, False), (31, True)])
def test_an_offer_warns_if_a_recorder_began_after_the_newest_delta(
    recovery, keys, monkeypatch, seconds, warns
):
    bucket, probe = recovery.cloud.oss, f"{keys[-1].rsplit('/', 2)[0]}/clock"
    written, head = {keys[-1]: after(30), probe: after(seconds)}, bucket.head
    monkeypatch.setattr(
        bucket, "head", lambda key: ObjectInfo(key, 1, written[key]) if key in written else head(key)
    )
    plan = make_offer(recovery)
    assert plan.point.revision == 103
    assert ("went back to older data" in plan.point.warning) == warns


@pytest.mark.parametrize(("seconds", "warns"), [(5, False), (60, True)])
def test_an_offer_warns_if_a_recorder_began_long_after_a_snapshot_without_deltas(
    recovery, monkeypatch, seconds, warns
):
    recovery.back_up(OLDER, history=HISTORY)
    bucket, head = recovery.cloud.oss, recovery.cloud.oss.head

    def head_with_times(key):
        if key.endswith("/clock"):
            return ObjectInfo(key, 1, after(seconds))
        return head(key) and dataclasses.replace(head(key), modified=after(0))

    monkeypatch.setattr(bucket, "head", head_with_times)
    assert ("went back to older data" in " ".join(make_offer(recovery).doubts)) == warns
