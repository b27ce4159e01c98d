"""Checks that a full drill has cleaned up."""

from tests.world.stage import Stage
from wdrip.models.recovery import plan

RESTORE = f"drill {plan.Stage.RESTORE_ETCD}"


def assert_nothing_left(stage: Stage) -> None:
    assert (stage.world.sandboxes.machines, stage.world.sandboxes.bucket) == (set(), set())
