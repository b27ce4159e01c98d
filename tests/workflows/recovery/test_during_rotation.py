"""A recovery in the middle of a rotation of the CAs and keys."""

import pytest
from temporalio import activity

from activities.tasks import RecoveredTrust, RecoverTask
from tests.workflows.change.helpers import apply, record_of, running, until_ended
from tests.workflows.recovery.helpers import until_recovery_ends
from tests.world.credentials import accepted
from tests.world.recovery_activities import RecoveryActivities
from tests.world.stage import Stage
from tests.world.world import Fault
from wdrip.models.change_state.change import ChangePhase, StageKind
from wdrip.models.change_state.rotation import RotationPhase
from wdrip.planning.recovery.rotation import list_credential_stages


@pytest.fixture(autouse=True)
def _backups_predate_the_rotation(monkeypatch):
    @activity.defn(no_thread_cancel_exception=True)
    def adopt_identity(self, task: RecoverTask) -> RecoveredTrust:
        record = self._record(task.cluster)
        stages = list_credential_stages(record, record.rotation, record, has_same_keys=False)
        return RecoveredTrust(rotation=record.rotation, follow_up=stages)

    monkeypatch.setattr(RecoveryActivities, "adopt_identity", adopt_identity)


async def test_follow_up_finishes_the_step_and_the_same_command_continues(stage: Stage):
    await running(stage, workers=1)
    stage.world.fail("update_credentials", Fault.HANGS)
    await apply(stage, rotate="start")
    await stage.until_called("update_credentials")
    await stage.recover(consented=True)
    stage.world.lift_faults()
    assert not (await until_recovery_ends(stage)).failure

    follow_up = await until_ended(stage)
    assert (follow_up.phase, follow_up.stages[0].kind) == (ChangePhase.DONE, StageKind.UPDATE_CREDENTIALS)
    assert record_of(stage).rotation.phase is RotationPhase.STARTING
    assert [accepted(host.trust) for host in stage.world.cluster.workers("blue")] == [{1, 2}]
    await apply(stage, rotate="start")
    assert (await until_ended(stage)).phase is ChangePhase.DONE
    assert record_of(stage).rotation.phase is RotationPhase.WAITING
