"""The MasterSet's condition `Changing`."""

from dataclasses import replace
from functools import partial

from activities.reconcile.status import StatusTask, digest, write_status
from tests.activities.observation.observed_cluster import cloud, observe_once, record
from tests.world.planners import settled_plan
from wdrip.models.change.transitions import begin_change, finish_stage
from wdrip.models.change_state.change import Change, ChangeStage, StageKind
from wdrip.models.reconcile.memory import Memory

__all__ = ["cloud", "record"]


def test_master_set_names_the_running_stage(cloud, run, record):
    stages = [ChangeStage(kind=StageKind.BACK_UP, title="Take a backup")]
    changing = begin_change(
        record, Change(id="a", summary="Change sans", started=record.created, stages=stages)
    )
    task = StatusTask(changing, observe_once(cloud, run, record), Memory(), settled_plan())
    run(partial(write_status, cloud.clients(), task))
    (condition,) = (
        found for found in cloud.api.masters["status"]["conditions"] if found["type"] == "Changing"
    )
    assert (condition["status"], condition["message"]) == ("True", "Change sans, stage 1 of 1: Take a backup")
    done = replace(task, record=finish_stage(changing, record.created))
    assert digest(done) != digest(task)
