"""The last backup before a delete gets its second copy while a master still exists to make it."""

import pytest

from tests.world.stage import Stage
from tests.world.world import Fault


@pytest.mark.parametrize("fails", [False, True])
async def test_the_last_backup_is_copied_before_the_machines_are_deleted(stage: Stage, fails: bool) -> None:
    await stage.start_running()
    stage.world.second_bucket = "copies"
    if fails:
        stage.world.fail("copy_backup", Fault.REFUSED)
    await stage.delete()

    assert "deleted" in await stage.result()
    calls, detail = stage.world.calls, (await stage.operations())[-1].detail
    assert "copy_backup" in calls[: calls.index("delete_machines")]
    assert detail.startswith("the last backup is ")
    assert ("has no second copy: copy_backup was refused" in detail) is fails
