"""The plans of `wdrip certificates rotate`: its stages, what it rejects, and how it continues."""

from datetime import timedelta

import pytest

from tests.wdrip.planning.change.clusters import (
    NOW,
    V34,
    V37,
    apply,
    carry_out,
    cluster,
    kinds,
    package,
    upgrade,
)
from wdrip.errors import InvalidInput
from wdrip.models.change.plan import ChangeRequest
from wdrip.models.change.transitions import begin_change, finish_stage, stop_change
from wdrip.models.change_state.change import Change, StageKind
from wdrip.models.change_state.rotation import RotationAction, RotationPhase
from wdrip.models.change_state.template import Transition
from wdrip.models.reconcile.members import EtcdMember, Health
from wdrip.planning.change.plan import plan_request
from wdrip.planning.change.rollback import plan_finalize
from wdrip.planning.change.rotation import plan_rotation
from wdrip.planning.recovery.rotation import list_credential_stages

START, COMPLETE, STOP = RotationAction.START, RotationAction.COMPLETE, RotationAction.STOP
FIELDS = {START: "name", COMPLETE: "--complete", STOP: "--stop"}
NEW = cluster(edits={"kubernetes.encryptSecrets": True})


def etcd(healthy, unhealthy=0):
    states = [Health.HEALTHY] * healthy + [Health.UNHEALTHY] * unhealthy
    return tuple(
        EtcdMember(id=str(number), name=f"m{number}", peer_url="https://m:2380", health=health)
        for number, health in enumerate(states)
    )


HEALTHY = etcd(3)


def plan(record, action, members=HEALTHY, now=NOW):
    return plan_rotation(record, action, members, now)


def after(*actions, record=NEW):
    for action in actions:
        record = carry_out(record, plan(record, action))
    return record


def running(record, action, index):
    """Return the record during that stage of the request."""
    record = begin_change(record, Change(id="2", summary="", started=NOW, stages=plan(record, action).stages))
    for _ in range(index):
        record = finish_stage(record, NOW)
    return record


def stopped(record, action, index):
    return stop_change(running(record, action, index), "failed", NOW)


def states(planned):
    return [(stage.trust.issuer, stage.trust.other) for stage in planned.stages if stage.trust]


def rejection(record, action, **options):
    with pytest.raises(InvalidInput) as raised:
        plan(record, action, **options)
    assert raised.value.field == FIELDS[action]
    return str(raised.value)


def test_new_keys_are_trusted_and_backed_up_before_they_are_used():
    planned = plan(NEW, START)
    assert kinds(planned) == (
        "BackUp UpdateCredentials BackUp UpdateCredentials PublishCredentials RewriteSecrets BackUp"
    )
    assert states(planned) == [(1, 2), (2, 1)]
    assert after(START).rotation.phase is RotationPhase.WAITING


@pytest.mark.parametrize("software", [V34, V37])
def test_unencrypted_secrets_are_not_rewritten(software):
    assert "RewriteSecrets" not in kinds(plan(cluster(software, {"kubernetes.encryptSecrets": False}), START))


def test_completion_takes_a_backup_first_and_says_what_stops_working():
    planned = plan(after(START), COMPLETE)
    assert (planned.stages[0].kind, states(planned)) == (StageKind.BACK_UP, [(2, None)])
    assert any("cannot be undone" in note for note in planned.notes)


@pytest.mark.parametrize("masters", [1, 3])
def test_only_a_single_master_has_an_outage(masters):
    assert any("outage" in note for note in plan(NEW, START, etcd(masters)).notes) == (masters == 1)


@pytest.mark.parametrize(("end", "old"), [(COMPLETE, 2), (STOP, 1)])
def test_next_rotation_never_reuses_a_generation(end, old):
    assert states(plan(after(START, end), START)) == [(old, 3), (3, old)]


@pytest.mark.parametrize("action", [COMPLETE, STOP])
@pytest.mark.parametrize("before", [(), (START, COMPLETE), (START, STOP)])
def test_flags_need_a_rotation(before, action):
    assert "no rotation" in rejection(after(*before), action)


def test_second_rotation_is_rejected_during_the_wait():
    assert "--complete" in rejection(after(START), START)


@pytest.mark.parametrize(
    ("unfinished", "action"),
    [(START, COMPLETE), (COMPLETE, START), (COMPLETE, STOP), (STOP, START), (STOP, COMPLETE)],
)
def test_unfinished_request_must_be_finished_first(unfinished, action):
    record = stopped(NEW if unfinished is START else after(START), unfinished, 1)
    assert f"`{unfinished.command('c1')}`" in rejection(record, action)


@pytest.mark.parametrize("action", RotationAction)
@pytest.mark.parametrize(("members", "why"), [(None, "cannot be read"), (etcd(1, 2), "no quorum")])
def test_every_request_needs_a_quorum(action, members, why):
    assert why in rejection(NEW if action is START else after(START), action, members=members)


def test_kubernetes_1_20_is_rejected_with_the_reason():
    assert "token Secrets" in rejection(cluster(package("1.20.2", "3.4.23")), START)


@pytest.mark.parametrize("stage", [StageKind.ROLL_MASTERS, StageKind.ROLL_POOLS])
def test_unfinished_upgrade_is_rejected(stage):
    assert "unfinished" in rejection(carry_out(NEW, upgrade(NEW, "1.37.3"), stop_at=stage), START)


@pytest.mark.parametrize("action", RotationAction)
def test_stopped_rollout_must_be_finished_first(action):
    edits = {"kubernetes.encryptSecrets": True, "iaas.disk.size": "80G"}
    record = NEW if action is START else after(START)
    record = carry_out(record, apply(record, edits), stop_at=StageKind.ROLL_POOLS)
    assert "unfinished" in rejection(record, action)
    assert plan(carry_out(record, apply(record, edits)), action).stages


@pytest.mark.parametrize("stage", [StageKind.UPDATE_ADDONS, StageKind.ROLL_POOLS])
def test_upgrade_that_stopped_during_the_wait_must_be_finished_first(stage):
    record = carry_out(after(START), upgrade(NEW, "1.37.3"), stop_at=stage)
    assert "unfinished" in rejection(record, COMPLETE)
    rest = plan_request(
        record, ChangeRequest(kubernetes="1.37.3"), [V37], "nearest", has_outdated_workers=True
    )
    assert plan(carry_out(record, rest), COMPLETE).stages


def test_upgrade_that_its_stop_has_rolled_back_only_needs_to_be_finalized():
    record = begin_change(NEW, Change(id="2", summary="", started=NOW, stages=upgrade(NEW, "1.37.3").stages))
    while record.stage_kind is not StageKind.ROLL_MASTERS:
        record = finish_stage(record, NOW)
    record = finish_stage(stop_change(record, "failed", NOW, record.change.previous), NOW)
    assert "--finalize" in rejection(record, START)
    assert plan_finalize(record, []).finalize
    assert plan(record.model_copy(update={"way_back": None}), START).stages


def test_unfinished_change_of_the_encryption_is_rejected():
    record = NEW.model_copy(update={"transition": Transition(reads_encrypted=True)})
    assert "unfinished" in rejection(record, START)


def test_rotation_is_rejected_until_the_rollback_window_ends():
    record = carry_out(NEW, upgrade(NEW, "1.37.3"))
    assert "--finalize" in rejection(record, START)
    assert plan(record, START, now=NOW + timedelta(days=7)).stages


@pytest.mark.parametrize("action", RotationAction)
def test_request_that_stops_twice_at_any_stages_continues_to_the_same_result(action):
    before = NEW if action is START else after(START)
    goal = after(action, record=before).rotation
    for first in range(len(plan(before, action).stages)):
        record = stopped(before, action, first)
        assert "RewriteSecrets" in kinds(plan(record, action))
        for second in range(len(plan(record, action).stages)):
            assert after(action, record=stopped(record, action, second)).rotation == goal


def test_continuation_announces_no_outage_if_every_machine_is_updated():
    assert not any("outage" in note for note in plan(stopped(NEW, START, 5), START, etcd(1)).notes)


@pytest.mark.parametrize("index", range(7))
def test_stop_goes_back_through_the_states_that_were_reached(index):
    expected = [] if index == 0 else [(1, None)] if index < 3 else [(1, 2), (1, None)]
    assert states(plan(running(NEW, START, index), STOP)) == expected


def test_completion_can_be_stopped_only_during_its_first_backup():
    assert states(plan(running(after(START), COMPLETE, 0), STOP)) == [(1, 2), (1, None)]
    assert "already being retired" in rejection(running(after(START), COMPLETE, 1), STOP)
    assert "no rotation" in rejection(running(stopped(after(START), COMPLETE, 3), COMPLETE, 0), STOP)


def test_addon_that_cannot_roll_out_does_not_delay_the_revocation():
    assert after(COMPLETE, record=stopped(NEW, START, 4)).rotation.phase is RotationPhase.COMPLETED
    assert "into use yet" in rejection(stopped(NEW, START, 3), COMPLETE)


def test_restored_objects_get_the_current_cas_even_if_the_change_after_the_recovery_stops():
    record = after(START, COMPLETE)
    stages = list_credential_stages(record, record.rotation, NEW, has_same_keys=False)
    record = stop_change(
        begin_change(record, Change(id="2", summary="", started=NOW, stages=stages)), "failed", NOW
    )
    for planned in (plan(record, COMPLETE), apply(record, {"kubernetes.encryptSecrets": True})):
        assert "PublishCredentials RewriteSecrets" in kinds(planned)
