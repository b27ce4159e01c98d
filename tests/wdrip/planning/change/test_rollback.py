"""The rollback from each stage of an upgrade."""

from datetime import timedelta

import pytest

from tests.wdrip.planning.change.clusters import (
    NOW,
    PACKAGES,
    V35,
    V36,
    V37,
    apply,
    carry_out,
    cluster,
    kinds,
    package,
    upgrade,
)
from tests.wdrip.planning.change.upgrades import (
    AFTER,
    BEFORE,
    GATE,
    NEW_MASTER,
    NEW_WORKER,
    OLD_MASTER,
    OLD_WORKER,
    PATCH,
    backup,
    machine,
    member,
    run_until,
    upgrading,
)
from wdrip import names
from wdrip.errors import InvalidInput
from wdrip.models.api.stored_objects import StoredObject, StoredObjects
from wdrip.models.backup.index import BackupIndex, Quality
from wdrip.models.change.transitions import apply_step, finish_stage, stop_change
from wdrip.models.change_state.change import ChangePhase, StageKind
from wdrip.models.cluster.digests import master_digest, worker_digest
from wdrip.models.observation.cluster import ClusterObservation
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.change.machines import with_machines
from wdrip.planning.change.rollback import plan_finalize, plan_roll_forward, plan_rollback
from wdrip.planning.facts.control_plane import ControlPlane

LAST = "20251231-2350"
BACKUPS = BackupIndex.of(
    [
        backup("20251231-2359", V37),
        backup("20251231-2356", V36, cluster_uid="an earlier cluster"),
        backup("20251231-2355", V36, Quality.BAD),
        # A master with the old Kubernetes and the new etcd.
        backup("20251231-2354", V36, etcd_version=V37.versions.etcd),
        backup(LAST, V36),
        backup("20251231-2340", V36),
    ]
)
LARGER_DISK = {"kubernetes.version": "1.37.3", "iaas.disk.size": "99G"}
MIDDLE = upgrading(StageKind.ROLL_MASTERS)
GIVEN_UP = stop_change(MIDDLE, "failed", NOW, MIDDLE.change.previous)


def roll_back(record, *machines, members=None, index=BACKUPS, now=NOW):
    masters = [member(found) for found in machines if found.role == names.ROLE_MASTER]
    return plan_rollback(record, machines, masters if members is None else members, index, now)


def roll_forward(record, machines, members):
    observation = ClusterObservation(at=NOW, api=Health.HEALTHY, machines=machines, members=members)
    return plan_roll_forward(ControlPlane(observation, Memory(), record.config, record))


@pytest.mark.parametrize("old", [OLD_MASTER, OLD_MASTER.model_copy(update={"spec": ""})])
def test_with_an_old_master_left_the_new_ones_are_replaced_and_no_backup_is_needed(old):
    plan = roll_back(MIDDLE, old, NEW_MASTER, OLD_WORKER, index=BackupIndex())
    assert (kinds(plan), plan.restores) == ("WriteConfig RollMasters", "")
    returned = run_until(MIDDLE, plan)
    assert returned.template == BEFORE.template
    assert master_digest(returned) == OLD_MASTER.spec, "the old master that is left stays"
    with pytest.raises(InvalidInput, match="nothing to roll back: it already runs Kubernetes"):
        roll_back(returned, old, OLD_WORKER)


@pytest.mark.parametrize("old_member", [[], [member(OLD_MASTER, learner=True)]])
def test_an_old_machine_that_does_not_vote_allows_no_rollback_by_replacement(old_member):
    plan = roll_back(MIDDLE, OLD_MASTER, NEW_MASTER, OLD_WORKER, members=[member(NEW_MASTER), *old_member])
    assert (kinds(plan), plan.template, plan.restores) == ("WriteConfig", None, LAST)


@pytest.mark.parametrize("stage", [StageKind.ROLL_POOLS, None])
def test_after_the_last_old_master_the_pools_roll_back_first_and_the_masters_need_a_backup(stage):
    record = upgrading(stage)
    plan = roll_back(record, NEW_MASTER, NEW_WORKER)
    assert (plan.stages[-1].kind, plan.restores) == (StageKind.ROLL_POOLS, LAST)
    assert any("every change after 2025-12-31 23:50 UTC" in note for note in plan.notes)
    returned = run_until(record, plan)
    assert (returned.software, returned.worker_software) == (V37, V36)

    again = roll_back(returned, NEW_MASTER, OLD_WORKER)
    assert (again.stages, again.restores) == ([], LAST)
    assert kinds(roll_back(returned, NEW_MASTER, NEW_WORKER)) == "RollPools"
    assert kinds(upgrade(returned, "1.37.3")).endswith("RollPools"), "a user who declines can go forward"


def test_a_file_does_not_upgrade_worker_nodes_that_were_rolled_back():
    returned = run_until(AFTER, roll_back(AFTER, NEW_MASTER, NEW_WORKER))
    plan = apply(returned, {"kubernetes.version": "1.37.3"})
    assert (plan.is_empty, plan.differences) == (True, [])
    assert "wdrip upgrade c1 --kubernetes 1.37.3" in plan.notes[-1]
    assert run_until(returned, apply(returned, LARGER_DISK)).worker_software == V36


def test_a_rollback_from_a_patch_does_not_upgrade_worker_nodes_that_were_behind():
    behind, patch = run_until(AFTER, roll_back(AFTER, NEW_MASTER, NEW_WORKER)), package("1.37.4", "3.7.4")
    record = run_until(behind, upgrade(behind, "1.37.4", *PACKAGES, patch), StageKind.ROLL_MASTERS)
    assert run_until(record, roll_back(record, NEW_MASTER, OLD_WORKER)).template == behind.template


def test_the_rollback_window_does_not_end_while_the_pools_roll_back():
    plan = roll_back(AFTER, NEW_MASTER, NEW_WORKER)
    returning = run_until(AFTER, plan, StageKind.ROLL_POOLS)
    assert roll_back(returning, NEW_MASTER, NEW_WORKER, now=NOW + timedelta(days=8)).restores == LAST
    assert run_until(AFTER, plan).way_back.until is not None


def test_an_upgrade_that_was_stopped_among_the_pools_and_resumed_rolls_back():
    record = upgrading(StageKind.ROLL_POOLS)
    stopped = finish_stage(stop_change(record, "failed", NOW, record.change.previous), NOW)
    resumed = run_until(stopped, upgrade(stopped, "1.37.3"), StageKind.ROLL_POOLS)
    assert roll_back(resumed, NEW_MASTER, NEW_WORKER).restores == LAST


@pytest.mark.parametrize("stage", [StageKind.REHEARSE, StageKind.LOAD_IMAGES, StageKind.ROLL_MASTERS])
def test_an_upgrade_that_was_stopped_among_the_masters_and_resumed_rolls_back(stage):
    stopped = finish_stage(GIVEN_UP, NOW)
    resumed = run_until(stopped, apply(stopped, {"kubernetes.version": "1.37.3"}), stage)
    assert run_until(resumed, roll_back(resumed, OLD_MASTER, NEW_MASTER)).template == BEFORE.template


def test_the_plan_names_the_direct_recovery_only_if_that_gets_the_old_version():
    direct = f"wdrip recover c1 --backup {LAST}"
    assert direct in roll_back(upgrading(StageKind.FINISH_CONTROL_PLANE), NEW_MASTER, OLD_WORKER).notes[-1]
    assert direct not in str(roll_back(upgrading(StageKind.ROLL_POOLS), NEW_MASTER, NEW_WORKER).notes)


def test_a_patch_upgrade_rolls_back_without_a_backup_even_after_it_has_ended():
    record = upgrading(to=PATCH)
    machines = machine(names.ROLE_MASTER, record), machine(names.ROLE_WORKER, record, 2)
    plan = roll_back(record, *machines, index=BackupIndex())
    assert (kinds(plan), plan.restores) == ("WriteConfig RollMasters UpdateAddons RollPools", "")
    assert run_until(record, plan, StageKind.ROLL_MASTERS).worker_software == PATCH, "for its add-on images"
    assert run_until(record, plan).template == BEFORE.template


def test_settings_that_were_changed_after_the_upgrade_stay():
    record = upgrading(to=PATCH)
    later = {GATE: "SidecarContainers=true", "kubernetes.version": "1.36.9", "iaas.disk.size": "99G"}
    record = run_until(record, apply(record, later))
    config = roll_back(record, machine(names.ROLE_MASTER, record)).template.config
    assert (config.kubernetes.version, config.iaas.disk.gigabytes) == ("1.36.8", 99)


@pytest.mark.parametrize("to", [PATCH, V37])
@pytest.mark.parametrize(
    ("edits", "pending"),
    [
        ({"kubernetes.encryptSecrets": True}, StageKind.REWRITE_SECRETS),
        ({"iaas.disk.size": "80G"}, StageKind.ROLL_POOLS),
    ],
)
def test_a_rollback_does_what_a_stopped_change_has_left_undone(to, edits, pending):
    def stop(record):
        return carry_out(
            record, apply(record, edits | {"kubernetes.version": record.config.kubernetes.version}), pending
        )

    def upgraded(record, until=None):
        return run_until(record, upgrade(record, to.versions.kubernetes, *PACKAGES, to), until)

    for record in (stop(upgraded(cluster())), upgraded(stop(cluster()), StageKind.FINISH_CONTROL_PLANE)):
        last = roll_back(record, machine(names.ROLE_MASTER, record)).stages[-1]
        assert (last.kind, last.template) == (pending, None)


def test_a_rollback_rewrites_no_secret_if_the_encryption_has_stopped_before_it_began():
    record = upgrading(to=PATCH)
    edits = {"kubernetes.version": "1.36.9", "kubernetes.encryptSecrets": True}
    record = carry_out(record, apply(record, edits), StageKind.BACK_UP)
    assert "RewriteSecrets" not in kinds(roll_back(record, machine(names.ROLE_MASTER, record)))


def test_a_chain_rolls_back_by_its_last_step():
    first = cluster(V35)
    record = run_until(first, upgrade(first, "1.37.3"))
    assert (record.way_back.old.software, record.way_back.new.software) == (V36, V37)


def test_the_rollback_window_ends_a_week_after_the_upgrade():
    assert MIDDLE.way_back.until is None
    assert roll_back(AFTER, NEW_MASTER, now=NOW + timedelta(days=6, hours=23)).restores == LAST
    with pytest.raises(InvalidInput, match="ended on 2026-01-08 00:00 UTC"):
        roll_back(AFTER, NEW_MASTER, now=NOW + timedelta(days=7))


@pytest.mark.parametrize(
    ("record", "problem"),
    [
        (BEFORE, "nothing to roll back"),
        (upgrading(StageKind.LOAD_IMAGES), "has not upgraded any master"),
        (run_until(AFTER, apply(AFTER, LARGER_DISK), StageKind.ROLL_MASTERS), "not upgraded any master"),
        (AFTER, "no good backup of Kubernetes 1.36.8"),
    ],
)
def test_rollback_is_rejected_without_an_upgrade_to_undo(record, problem):
    with pytest.raises(InvalidInput, match=problem):
        roll_back(record, NEW_MASTER, NEW_WORKER, index=BackupIndex.of(BACKUPS.entries[:4]))


def test_only_masters_of_one_version_can_be_finalized():
    assert plan_finalize(AFTER, [NEW_MASTER, OLD_WORKER]).finalize
    with pytest.raises(InvalidInput, match="run two versions"):
        plan_finalize(stop_change(MIDDLE, "failed", NOW), [OLD_MASTER, NEW_MASTER])


def test_new_masters_get_the_new_package_once_healing_has_removed_the_last_old_member():
    assert GIVEN_UP.software == V36
    step = roll_forward(GIVEN_UP, (OLD_MASTER, NEW_MASTER), (member(NEW_MASTER),))
    record = apply_step(GIVEN_UP, step, NOW)
    assert (record.software, record.worker_software) == (V37, V36)
    assert (master_digest(record), record.change.phase) == (NEW_MASTER.spec, ChangePhase.STOPPING)
    assert roll_forward(record, (NEW_MASTER,), (member(NEW_MASTER),)) is None


def test_the_rollback_that_is_advised_after_a_roll_forward_loses_what_the_advice_names():
    step = roll_forward(GIVEN_UP, (OLD_MASTER, NEW_MASTER), (member(NEW_MASTER),))
    assert step.reason.endswith("(--back), which loses every change since that backup")
    plan = roll_back(apply_step(GIVEN_UP, step, NOW), NEW_MASTER, OLD_WORKER)
    assert (kinds(plan), plan.restores) == ("WriteConfig", LAST)


@pytest.mark.parametrize(
    ("machines", "members"),
    [
        ((OLD_MASTER, NEW_MASTER), (member(OLD_MASTER), member(NEW_MASTER))),
        ((NEW_MASTER,), (member(OLD_MASTER), member(NEW_MASTER))),
        ((OLD_MASTER, NEW_MASTER), None),
    ],
    ids=["it votes", "its machine is not listed", "the members are unknown"],
)
def test_the_old_package_stays_while_an_old_member_may_exist(machines, members):
    assert roll_forward(GIVEN_UP, machines, members) is None


def test_plan_counts_only_the_upgraded_machines_of_a_pool_without_strategy():
    resized = carry_out(BEFORE, apply(BEFORE, {"iaas.disk.size": "80G"}))
    record = run_until(resized, upgrade(resized, "1.37.3"), StageKind.ROLL_POOLS)
    master = NEW_MASTER.model_copy(update={"spec": master_digest(record)})
    workers = [
        NEW_WORKER.model_copy(update={"spec": worker_digest(made_from), "node_pool": "p"})
        for made_from in (BEFORE, BEFORE, record)
    ]
    pool = StoredObject(name="p", spec={"infra": {"desiredCapacity": 3, "cpu": 4, "memory": 8}})
    objects = StoredObjects(
        cluster_uid=record.uid, seen=NOW, master_set=StoredObject(name="m", spec={}), node_pools=(pool,)
    )
    (planned,) = with_machines(roll_back(record, master, *workers), record, workers, Memory(), objects).pools
    assert planned.machines == 1
