"""How passes work off the stages of a change, and what each stage writes to the record."""

from datetime import timedelta

import pytest

from tests.wdrip.planning.change.clusters import NOW, V36, V37, cluster, upgrade
from tests.world.planned import PlannedCluster
from wdrip.errors import PermanentError
from wdrip.models.api.conditions import Reason
from wdrip.models.change.transitions import apply_step, begin_change, finish_stage, record_after_rollout
from wdrip.models.change_state.change import Change, ChangePhase, ChangeStage, StageKind
from wdrip.models.cluster.digests import master_digest
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.cause import Cause
from wdrip.models.reconcile.decision import Settled, Wait
from wdrip.models.reconcile.pause import Pause
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.symptoms import refresh_memory
from wdrip.planning.masters.status import change_conditions
from wdrip.planning.reconcile.decide import decide

REFUSAL = 'admission webhook "policy.example.com" denied the request: not here'


def upgrading(kind: StageKind) -> ClusterRecord:
    """Return the record of an upgrade from 1.36 to 1.37 whose stage of this kind has just begun."""
    plan = upgrade(cluster(), "1.37.3")
    record = begin_change(cluster(), Change(id="a", summary=plan.summary, started=NOW, stages=plan.stages))
    while record.stage_kind is not kind:
        record = finish_stage(record, NOW)
    return record


def next_step(world: PlannedCluster, record: ClusterRecord, pause: Pause | None = None):
    observed = world.observed(record, world.memory)
    world.memory = refresh_memory(world.memory, observed.observation).model_copy(update={"pause": pause})
    return decide(observed, world.memory, record.config, record=record).chosen


def fail_next(world: PlannedCluster, record: ClusterRecord, kind: StepKind, detail: str = "it broke") -> None:
    step, at = next_step(world, record), world.now()
    assert step.step is kind
    attempt = Attempt(
        subject=step.target.subject,
        step=step.step,
        started=at,
        finished=at,
        outcome=Outcome.FAILED,
        detail=detail,
        cause=Cause.from_error(PermanentError(detail)),
    )
    world.memory = world.memory.record(attempt)
    world.advance(timedelta(minutes=40))


def stop_a_master(world: PlannedCluster, record: ClusterRecord) -> None:
    world.masters()[0].status = "Stopped"
    next_step(world, record)
    world.advance(timedelta(minutes=10))


def test_new_software_is_recorded_only_after_kubeadm_is_configured_for_it():
    configuring, rolling = upgrading(StageKind.WRITE_CONFIG), upgrading(StageKind.ROLL_MASTERS)
    assert (configuring.software, configuring.worker_software) == (V36, None)
    assert (rolling.software, rolling.worker_software, rolling.kubernetes_version) == (V37, V36, "v1.37.3")
    assert rolling.change.previous == cluster().template
    assert upgrading(StageKind.UPDATE_ADDONS).worker_software == V36
    assert upgrading(StageKind.ROLL_POOLS).worker_software is None
    assert record_after_rollout(upgrading(StageKind.REHEARSE)).template == rolling.template


def test_stored_change_is_read_back_whole_and_a_finished_one_is_small():
    last = upgrading(StageKind.ROLL_POOLS)
    assert ClusterRecord.model_validate_json(last.model_dump_json()).change == last.change
    done = finish_stage(last, NOW)
    assert done.change.phase is ChangePhase.DONE and "clusterid" not in done.change.model_dump_json()
    assert change_conditions(done.change) == []
    assert isinstance(next_step(PlannedCluster.of(1), done), Settled)


def test_decision_for_a_stage_that_is_over_changes_nothing():
    record = upgrading(StageKind.LOAD_IMAGES)
    step = next_step(PlannedCluster.of(3), record)
    later = apply_step(record, step, NOW)
    assert later.stage_kind is StageKind.WRITE_CONFIG
    assert apply_step(later, step, NOW) is later


def test_healing_comes_before_a_stage():
    world, record = PlannedCluster.of(3), upgrading(StageKind.LOAD_IMAGES)
    stop_a_master(world, record)
    assert next_step(world, record).step is StepKind.START_MACHINE


def test_kubeadm_is_not_configured_for_new_software_while_a_master_is_unhealthy():
    world, record = PlannedCluster.of(3), upgrading(StageKind.WRITE_CONFIG)
    assert next_step(world, record).step is StepKind.RUN_STAGE
    broken, *others = world.masters()
    world.break_machine(broken.id)
    world.set_backends([master.id for master in others])
    assert isinstance(next_step(world, record), Wait)


def test_configuration_that_may_be_half_written_is_completed_before_a_master_is_healed():
    world, record = PlannedCluster.of(3), upgrading(StageKind.WRITE_CONFIG)
    fail_next(world, record, StepKind.RUN_STAGE)
    stop_a_master(world, record)
    assert next_step(world, record).step is StepKind.RUN_STAGE


def test_action_that_fails_three_times_stops_the_change_however_long_each_try_takes():
    world, record = PlannedCluster.of(3), upgrading(StageKind.UPDATE_ADDONS)
    for _ in range(3):
        fail_next(world, record, StepKind.RUN_STAGE)
    stopped = apply_step(record, next_step(world, record), NOW)
    assert (stopped.change.phase, stopped.change.message) == (
        ChangePhase.STOPPED,
        "Update the add-ons: it broke",
    )
    assert stopped.template == record.template
    (condition,) = change_conditions(stopped.change)
    assert (condition.status, condition.reason) == ("False", Reason.CHANGE_STOPPED)


def test_action_that_a_webhook_refuses_is_retried():
    world, record = PlannedCluster.of(3), upgrading(StageKind.UPDATE_ADDONS)
    for _ in range(6):
        fail_next(world, record, StepKind.RUN_STAGE, REFUSAL)
    # The refusals have used up none of the three tries.
    for _ in range(3):
        fail_next(world, record, StepKind.RUN_STAGE, "it broke")
    assert next_step(world, record).step is StepKind.STOP_CHANGE


def test_secret_that_a_webhook_protects_stops_the_change():
    stages = [ChangeStage(kind=StageKind.REWRITE_SECRETS, title="Write every Secret again")]
    world, record = (
        PlannedCluster.of(3),
        begin_change(cluster(), Change(id="a", summary="", started=NOW, stages=stages)),
    )
    for _ in range(3):
        fail_next(world, record, StepKind.RUN_STAGE, f"1 of the Secrets may still be unencrypted: {REFUSAL}")
    assert next_step(world, record).step is StepKind.STOP_CHANGE


def test_change_without_a_backup_stops():
    world, record = PlannedCluster.of(3), upgrading(StageKind.BACK_UP)
    for _ in range(3):
        fail_next(world, record, StepKind.BACK_UP)
    assert next_step(world, record).step is StepKind.STOP_CHANGE


def asked_to_stop(record: ClusterRecord) -> ClusterRecord:
    return record.model_copy(update={"change": record.change.model_copy(update={"message": "asked"})})


def test_stop_rolls_back_to_the_old_software_and_configures_kubeadm_before_anything_is_healed():
    world, record = PlannedCluster.of(3), asked_to_stop(upgrading(StageKind.ROLL_MASTERS))
    stop_a_master(world, record)
    stopping = apply_step(record, next_step(world, record), NOW)
    assert (stopping.template, stopping.change.phase) == (cluster().template, ChangePhase.STOPPING)
    for _ in range(5):
        fail_next(world, stopping, StepKind.RUN_STAGE)
    stopped = apply_step(stopping, next_step(world, stopping), NOW)
    assert (stopped.change.phase, stopped.change.message) == (ChangePhase.STOPPED, "asked")
    assert next_step(world, stopped).step is StepKind.START_MACHINE


def test_stop_leaves_the_new_software_once_no_old_master_remains():
    world, record = PlannedCluster.of(3), asked_to_stop(upgrading(StageKind.ROLL_MASTERS))
    for host in world.masters():
        host.spec = master_digest(record)
    world.scale(1)
    step = next_step(world, record)
    assert step.step is StepKind.STOP_CHANGE and apply_step(record, step, NOW).software == V37


def test_record_is_not_changed_while_it_cannot_be_written():
    world, record = PlannedCluster.of(3), asked_to_stop(upgrading(StageKind.ROLL_MASTERS))
    world.bucket_up = False
    assert next_step(world, record).reason_code == Reason.BUCKET_SILENT


@pytest.mark.parametrize("kind", [StageKind.REHEARSE, StageKind.LOAD_IMAGES, StageKind.ROLL_MASTERS])
def test_pause_holds_a_change(kind):
    pause = Pause(since=NOW, until=NOW + timedelta(days=365))
    assert next_step(PlannedCluster.of(3), upgrading(kind), pause).reason_code == Reason.PAUSED


def test_only_the_stack_is_updated_while_the_api_server_is_unreachable():
    world = PlannedCluster.of(3)
    world.set_unreachable()
    assert isinstance(next_step(world, upgrading(StageKind.LOAD_IMAGES)), Wait)
    stages = [ChangeStage(kind=StageKind.UPDATE_STACK, title="Update the stack")]
    record = begin_change(cluster(), Change(id="a", summary="", started=NOW, stages=stages))
    fail_next(world, record, StepKind.RUN_STAGE)
    world.set_unreachable(False)
    assert next_step(world, record).step is StepKind.STOP_CHANGE, "a wrong allow-list is not tried again"


@pytest.mark.parametrize("outcome", [Outcome.DONE, Outcome.FAILED])
def test_new_masters_get_one_attempt_at_a_base_for_their_deltas(outcome):
    stage = ChangeStage(kind=StageKind.ROLL_MASTERS, title="Replace the masters")
    change, world = Change(id="a", summary="a change", started=NOW, stages=[stage]), PlannedCluster.of(3)
    assert next_step(world, begin_change(cluster(), change)).step is StepKind.FINISH_STAGE
    record = begin_change(cluster(edits={"backup.continuous": True}), change)
    assert next_step(world, record).step is StepKind.BACK_UP
    now = world.now()
    world.memory = world.memory.record(
        Attempt(subject="", step=StepKind.BACK_UP, started=now, finished=now, outcome=outcome)
    )
    assert next_step(world, record).step is StepKind.FINISH_STAGE
