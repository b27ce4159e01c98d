"""A backup has the numbers of masters and workers of its time. They apply only on request.

test_complete.py shows the sizes after a recovery in which nothing fails.
"""

from tests.workflows.recovery.helpers import (
    OLDER,
    is_recovered_from,
    prepare,
    recovering,
    running,
    until_condition,
    until_logged,
    until_recovery_ends,
)
from tests.world.stage import Stage
from tests.world.world import Fault
from wdrip.models.api.conditions import Reason
from wdrip.models.recovery.plan import SizesChoice


async def test_nothing_acts_on_what_was_restored_before_the_sizes_are_written(stage: Stage) -> None:
    stage.world.restored = (2, {"blue": 1})
    stage.world.fail("write_sizes", Fault.REFUSED)
    await recovering(stage, prepare(stage, workers=2))
    assert (await until_recovery_ends(stage)).failure == ""
    assert "write_sizes" in (await until_condition(stage, Reason.SIZES_NOT_WRITTEN)).waiting_for
    looks = stage.world.looks.count("observe")
    stage.world.cluster.tick()
    await stage.until_seen("looked", lambda: stage.world.looks.count("observe") > looks + 1)
    assert {"shrink_pool", "launch_master"} & set(stage.world.calls) == set()
    await stage.scale(2)
    stage.world.lift_faults()
    stage.world.cluster.tick()
    await stage.until_called("launch_master")

    assert stage.world.cluster.master_set.replicas == 2
    assert stage.world.cluster.pools["blue"].desired == len(stage.world.cluster.workers("blue")) == 2
    assert "shrink_pool" not in stage.world.calls
    await until_logged(stage, "write-sizes")


async def recover_with_a_waiting_scale(stage: Stage, sizes: SizesChoice) -> bool:
    """Recover while a request for two masters waits. Return True if a note asks the user to repeat it."""
    stage.world.fail("set_replicas", Fault.REFUSED)
    await stage.scale(2)
    await stage.recover(date=OLDER, consented=True, sizes=sizes)
    assert (await until_recovery_ends(stage)).failure == ""
    assert is_recovered_from(stage, OLDER)
    stage.world.lift_faults()
    stage.world.cluster.tick()
    return any("2 masters were requested" in note for note in stage.world.index[stage.name].notes)


async def test_an_accepted_scale_outlasts_a_recovery_in_place(stage: Stage) -> None:
    await running(stage)
    stage.world.restored = (1, {})

    assert not await recover_with_a_waiting_scale(stage, SizesChoice.NOW)
    await stage.until_called("launch_master")
    assert stage.world.cluster.master_set.replicas == 2


async def test_the_sizes_at_the_backup_come_back_on_request_and_an_accepted_scale_is_named(
    stage: Stage,
) -> None:
    cluster = stage.world.cluster
    await running(stage, workers=2)
    stage.world.restored = (1, {"blue": 1})

    assert await recover_with_a_waiting_scale(stage, sizes=SizesChoice.BACKUP)
    await stage.until_seen("shrunk", lambda: len(cluster.workers("blue")) == 1)
    await stage.until_called("delete_previous_secrets")
    assert "write_sizes" not in stage.world.calls
    assert cluster.master_set.replicas == cluster.voting() == 1
