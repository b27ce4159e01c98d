"""The package and the settings with which a cluster is recovered during and after a change."""

import pytest

from activities.change.actions.control_plane import desired_kubelet_configuration, render_shared
from activities.recovery.identity import RecoveryIdentity
from activities.runtime.stage_activity import read_stage
from starters.view.offers import describe_plan, print_plan
from tests.activities.recovery.backups import STAGED, back_up, task_of
from tests.activities.recovery.offers import make_advised_offer, make_offer
from tests.activities.recovery.recoveries import NEWEST, OLD, OLDER, Recovery
from tests.wdrip.planning.change.clusters import NOW, V35, V36, V37, apply, cluster
from tests.wdrip.planning.change.upgrades import (
    AFTER,
    BEFORE,
    GATE,
    NEW_MASTER,
    NEW_WORKER,
    OLD_WORKER,
    backup,
    member,
    run_until,
    upgrading,
    versions_of,
)
from wdrip import names
from wdrip.errors import InvalidInput, PermanentError
from wdrip.models.backup.index import BackupIndex
from wdrip.models.change.transitions import finish_stage, stop_change
from wdrip.models.change_state.change import Change, StageKind
from wdrip.models.change_state.template import Transition
from wdrip.models.cluster.digests import master_digest
from wdrip.models.cluster.record import ClusterRecord
from wdrip.planning.backup.versions import record_of_master
from wdrip.planning.change.rollback import plan_rollback

MIDDLE = upgrading(StageKind.ROLL_MASTERS)
FINISH = [StageKind.WRITE_CONFIG, StageKind.FINISH_CONTROL_PLANE, StageKind.UPDATE_ADDONS]
_BACK = plan_rollback(AFTER, [NEW_MASTER], [member(NEW_MASTER)], BackupIndex.of([backup(OLDER, V36)]), NOW)


def recover(recovery: Recovery, record: ClusterRecord, at_backup: ClusterRecord, worker=OLD_WORKER):
    """Return the plan, and the record from which its stages build the master."""
    recovery.record = record
    recovery.cloud.machines.add(
        "i-w", recovery.tags() | {names.TAG_SPEC: worker.spec}, names.ROLE_WORKER, "p"
    )
    recovery.back_up(of=at_backup, **versions_of(at_backup.software))
    plan = make_offer(recovery, "" if at_backup.name == record.name else at_backup.name, date=NEWEST)
    return plan, read_stage(recovery.cloud.clients(), task_of(recovery, plan)).record


def follow_up(plan) -> list[StageKind]:
    return [stage.kind for stage in plan.settings.follow_up] if plan.settings else []


@pytest.mark.parametrize(
    "record",
    [
        MIDDLE,
        upgrading(StageKind.UPDATE_ADDONS),
        run_until(AFTER, _BACK),
        run_until(AFTER, _BACK, StageKind.ROLL_POOLS),
    ],
    ids=["among the masters", "before the pools", "the pools are back", "the pools are nearly back"],
)
def test_old_backup_gets_the_old_package_while_no_worker_is_newer(recovery, record):
    plan, recovered = recover(recovery, record, BEFORE)
    assert recovered.template == BEFORE.template
    assert (recovered.package, recovered.actual, recovered.asked) == (
        BEFORE.package,
        BEFORE.actual,
        BEFORE.asked,
    )
    assert follow_up(plan) == []
    assert (
        "kubernetes.version: 1.36.8 at the backup, 1.37.3 now; the backup's value applies"
        in describe_plan(plan)
    )


@pytest.mark.parametrize(
    ("record", "warns"), [(run_until(AFTER, _BACK), True), (AFTER, False)], ids=["rollback", "version stays"]
)
def test_offer_of_a_rollback_warns_that_pods_stop(recovery, capsys, record, warns):
    plan, _ = recover(recovery, record, BEFORE)
    for output in ("table", "json"):
        print_plan(plan, output)
        assert ("stops every pod newer than the backup" in capsys.readouterr().err) is warns


@pytest.mark.parametrize(
    ("record", "worker"),
    [
        (AFTER, OLD_WORKER),
        (run_until(AFTER, _BACK), NEW_WORKER),
        (AFTER.model_copy(update={"way_back": None}), NEW_WORKER),
    ],
    ids=["new workers would be newer", "a worker is newer", "finalized"],
)
def test_otherwise_the_new_package_upgrades_it_without_the_removed_feature_gate(recovery, record, worker):
    plan, recovered = recover(recovery, record, BEFORE, worker)
    assert (recovered.software, recovered.config.kubernetes) == (V37, AFTER.config.kubernetes)
    assert follow_up(plan) == FINISH
    assert "kubernetes.version: 1.36.8 at the backup, 1.37.3 now; the current value stays" in describe_plan(
        plan
    )
    assert "afterwards: " in describe_plan(plan)


@pytest.mark.parametrize(
    "record", [MIDDLE, AFTER.with_template(BEFORE.template)], ids=["upgrading", "rolled back"]
)
def test_backup_of_a_new_master_gets_the_new_package_and_the_workers_stay_old(recovery, record):
    plan, recovered = recover(recovery, record, MIDDLE)
    assert (recovered.software, recovered.worker_software) == (V37, V36)
    assert recovered.config.kubernetes == AFTER.config.kubernetes
    assert follow_up(plan) == FINISH


def test_backup_from_after_the_upgrade_changes_nothing(recovery):
    plan, recovered = recover(recovery, AFTER, AFTER, NEW_WORKER)
    assert (plan.settings, plan.differences, recovered.template) == (None, (), AFTER.template)


@pytest.mark.parametrize(
    ("record", "at_backup"),
    [
        (AFTER, cluster(V35)),
        (AFTER.with_template(BEFORE.template).model_copy(update={"way_back": None}), AFTER),
    ],
    ids=["two minor versions older", "newer"],
)
def test_backup_without_a_fitting_package_is_not_offered(recovery, record, at_backup):
    with pytest.raises(InvalidInput, match="it is from Kubernetes"):
        recover(recovery, record, at_backup)


def test_nothing_is_built_for_a_backup_that_the_package_cannot_read(recovery):
    plan, _ = recover(recovery, AFTER.with_template(BEFORE.template), AFTER)
    task = task_of(recovery, plan.model_copy(update={"settings": None}))
    stage_identity = RecoveryIdentity(recovery.cloud.clients()).stage_identity
    with pytest.raises(PermanentError, match=r"which etcd v3\.6\.17 does not read") as failure:
        recovery.run(stage_identity, task)
    assert STAGED not in recovery.objects

    advised = make_advised_offer(recovery, str(failure.value))
    recovery.run(stage_identity, task_of(recovery, advised))
    assert advised.is_equivalent_to(plan)
    assert STAGED in recovery.objects


def test_master_is_not_made_from_the_settings_that_were_being_rolled_out(recovery):
    edits = {
        GATE: "SidecarContainers=true",
        "kubernetes.apiServer.extraArgs.event-ttl": "2h",
        "iaas.disk.size": "99G",
    }
    record = run_until(BEFORE, apply(BEFORE, edits), StageKind.ROLL_MASTERS)
    assert record.config != BEFORE.config
    assert recover(recovery, record, record)[1].template == BEFORE.template


def encrypting(stages_done: int) -> ClusterRecord:
    """BackUp, WriteConfig, RollMasters (read), WriteConfig, RollMasters (write), RewriteSecrets."""
    record = run_until(cluster(), apply(cluster(), {"kubernetes.encryptSecrets": True}), StageKind.BACK_UP)
    for _ in range(stages_done):
        record = finish_stage(record, NOW)
    return record


def stopped(record: ClusterRecord) -> ClusterRecord:
    return finish_stage(stop_change(record, "failed", NOW, record.change.previous), NOW)


@pytest.mark.parametrize(
    ("at_backup", "record", "outcome"),
    [
        (encrypting(0), stopped(encrypting(2)), "plain"),
        (encrypting(2), encrypting(2), "reads"),
        (stopped(encrypting(2)), stopped(encrypting(2)), "reads"),
        (stopped(encrypting(4)), stopped(encrypting(4)), "reads"),
        (encrypting(4), encrypting(4), "encrypts"),
        (cluster(), encrypting(6), "encrypts"),
        (encrypting(0), encrypting(6), "encrypts"),
        (encrypting(2), encrypting(6), "encrypts"),
        (encrypting(5), encrypting(6), "encrypts"),
    ],
)
def test_secrets_stay_readable_in_every_phase_and_a_stopped_encryption_stays_off(
    recovery, at_backup, record, outcome
):
    recovery.record = record
    has_key = at_backup.change is not None and at_backup.change.index > 1
    key = back_up(recovery, at_backup, encrypted=has_key).secretbox_key
    recovery.store("c1").write_entry(backup(NEWEST, V36, size=recovery.store("c1").entry(NEWEST).size))
    plan = make_offer(recovery)
    recovered, encrypts = plan.apply_settings(record), outcome == "encrypts"
    assert recovered.config.kubernetes.encrypt_secrets is (encrypts or None)
    assert recovered.transition == (Transition(reads_encrypted=True) if outcome == "reads" else None)
    assert follow_up(plan) == [StageKind.REWRITE_SECRETS] * encrypts

    recovery.run(RecoveryIdentity(recovery.cloud.clients()).stage_identity, task_of(recovery, plan))
    staged = recovery.opened(STAGED).secretbox_key
    assert staged == key if key else bool(staged) == encrypts


def test_onto_a_cluster_in_an_upgrade_all_machines_get_one_package(recovery):
    other = AFTER.model_copy(update={"name": OLD, "uid": "uid-old"})
    _, recovered = recover(recovery, upgrading(StageKind.UPDATE_ADDONS), other)
    assert (recovered.software, recovered.worker_software) == (V37, None)


@pytest.mark.parametrize("is_done", [False, True], ids=["the backup has the new ones", "it has the old ones"])
def test_restored_kubelet_fields_of_the_other_version_are_replaced(recovery, is_done):
    old, new = {"featureGates": {"SidecarContainers": True}}, {"maxPods": 50}
    before = cluster(V36, {"kubernetes.kubelet": old})
    plan = apply(before, {"kubernetes.version": "1.37.3", "kubernetes.kubelet": new})
    record = run_until(before, plan, None if is_done else StageKind.ROLL_MASTERS)
    at_backup = before if is_done else record_of_master(record, master_digest(before))
    offered, recovered = recover(recovery, record, at_backup)
    assert follow_up(offered)[0] is StageKind.WRITE_CONFIG

    change = Change(id="2", summary="", started=NOW, stages=[], origin=offered.settings.written)
    restored = render_shared(before if is_done else record)[1]
    written = desired_kubelet_configuration(recovered.model_copy(update={"change": change}), restored)
    assert written == render_shared(recovered)[1] != restored
