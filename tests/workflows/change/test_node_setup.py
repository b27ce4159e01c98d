"""The activities that the workflows run only for a cluster with `nodeSetup`."""

import pytest
from temporalio.client import WorkflowUpdateFailedError

from activities.tasks import RecoverTask
from tests.workflows.change.helpers import apply, config_of, record_of, running, until_ended
from tests.workflows.recovery.helpers import make_offer, prepare
from tests.world.stage import Stage
from tests.world.world import Fault
from wdrip import names
from wdrip.models.recovery.plan import RecoverRequest
from workflows.recovery.workflow import Recover


async def test_record_gets_a_revision_only_after_its_content_is_stored(stage: Stage):
    await running(stage)
    config = config_of(stage, more="nodeSetup: {named: {gpu: {revision: r1}}}\n")
    stage.world.fail("store_setups", Fault.FAILED_HALFWAY)
    with pytest.raises(WorkflowUpdateFailedError):
        await apply(stage, config=config, setup_reference="upload")
    assert record_of(stage).change is None

    stage.world.lift_faults()
    await apply(stage, config=config, setup_reference="upload")
    await until_ended(stage)
    assert record_of(stage).config.node_setup == config.node_setup


async def test_recovery_only_notes_that_the_setup_has_failed(stage: Stage):
    prepare(stage)
    stage.world.fail("finish_recovery_setup", Fault.FAILED_HALFWAY)
    plan = make_offer(stage, RecoverRequest()).plan.model_copy(update={"has_setup": True})
    task = RecoverTask(cluster=record_of(stage).key.any_copy, plan=plan, attempt_id="attempt")
    result = await stage.client.execute_workflow(
        Recover.run, task, id=names.recovery_workflow_id(stage.name), task_queue=stage.name
    )
    assert "set-up" in result.notes[-1]
