"""Checks that a cluster is reconciled."""

from tests.world.stage import Stage


async def assert_is_reconciled(stage: Stage) -> None:
    """Fail unless the workflow acts on a change. A new worker takes only one step."""
    stage.world.cluster.apply_pool("new", 1)
    await stage.until_seen("reconciled", lambda: len(stage.world.cluster.workers("new")) == 1)
