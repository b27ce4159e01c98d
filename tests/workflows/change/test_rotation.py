"""A rotation of the CAs and keys is a change like any other, which the update `apply` requests."""

from tests.workflows.change.helpers import ARGUMENT, apply, config_of, plan, record_of, running, until_ended
from tests.workflows.recovery.helpers import refusal_of, until_condition, until_progress
from tests.world.credentials import accepted
from tests.world.stage import Stage
from tests.world.world import Fault
from wdrip.models.api.conditions import Reason
from wdrip.models.change_state.change import ChangePhase
from wdrip.models.change_state.rotation import RotationPhase
from wdrip.models.cluster.progress import StepStatus


async def test_rotation_is_paused_stopped_and_started_again(stage: Stage):
    await running(stage, workers=1)
    hosts = list(stage.world.cluster.hosts.values())

    async def until_phase(phase: RotationPhase, generations: set[int]) -> None:
        assert (await until_ended(stage)).phase is ChangePhase.DONE
        assert record_of(stage).rotation.phase is phase
        assert [accepted(host.trust) for host in hosts] == [generations] * 2

    assert "no rotation" in await refusal_of(apply(stage, rotate="complete"), "--complete")
    planned = await plan(stage, rotate="start")
    assert record_of(stage).rotation is None
    stage.world.fail("update_credentials", Fault.HANGS)
    await apply(stage, rotate="start", premises=planned.premises)
    await stage.until_called("update_credentials")
    shown = (await stage.progress()).change.stages
    assert [step.title for step in shown] == [step.title for step in planned.stages]
    assert [step.status for step in shown[:3]] == [StepStatus.DONE, StepStatus.RUNNING, StepStatus.PENDING]
    config = config_of(stage, ARGUMENT)
    for request in ({"config": config}, {"back": True}, {"rotate": "start"}, {"rotate": "complete"}):
        assert "is running" in await refusal_of(apply(stage, **request), "name")

    await stage.pause()
    stage.world.lift_faults()
    await until_condition(stage, Reason.PAUSED)
    await apply(stage, rotate="stop")
    assert [accepted(host.trust) for host in hosts] == [{1, 2}, {1}]
    await stage.resume()
    await until_phase(RotationPhase.STOPPED, {1})

    await apply(stage, rotate="start")
    await until_phase(RotationPhase.WAITING, {1, 3})
    await until_progress(stage, lambda progress: progress.settled is not None)
    assert (await plan(stage, config=config)).stages
    assert (await plan(stage, rotate="complete")).stages
