"""The step that dispatches a stage to its action."""

import pytest

from activities.change import steps
from tests.activities.step_helpers import cloud, indexed, record, task
from tests.wdrip.planning.change.clusters import NOW, V37
from wdrip.errors import OutdatedError, PermanentError
from wdrip.models.change.transitions import begin_change
from wdrip.models.change_state.change import Change, ChangeStage, StageKind
from wdrip.models.change_state.template import Template
from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.step_kind import StepKind

__all__ = ["cloud", "record"]


def run_stage(cloud, run, record, kind, position=""):
    stage = ChangeStage(kind=kind, title="Do it", template=Template(software=V37))
    record = indexed(cloud, begin_change(record, Change(id="a", summary="", started=NOW, stages=[stage])))
    step = task(record, StepKind.RUN_STAGE, stage=position or record.change.position)
    return run(steps.StageSteps(cloud.clients()).run_stage, step).attempts[0]


def test_action_gets_the_record_with_its_template(cloud, run, record, monkeypatch):
    monkeypatch.setattr(steps, "ACTIONS", {StageKind.WRITE_CONFIG: lambda _, given: [given.package, "b"]})
    attempt = run_stage(cloud, run, record, StageKind.WRITE_CONFIG)
    assert (attempt.outcome, attempt.detail) == (Outcome.DONE, f"{V37.name}; b")


def test_action_of_another_stage_than_the_decided_one_does_not_run(cloud, run, record):
    with pytest.raises(OutdatedError):
        run_stage(cloud, run, record, StageKind.WRITE_CONFIG, "another")


def test_stage_of_a_newer_version_fails(cloud, run, record):
    with pytest.raises(PermanentError, match="does not know the stage Levitate"):
        run_stage(cloud, run, record, StageKind("Levitate"))
