"""Nobody is reminded of a problem that the cluster no longer has."""

from datetime import UTC, datetime, timedelta

import pytest

from tests.receivers import running_hook
from tests.wdrip.models.events.problems import DOWN
from tests.workflows.receivers import notify
from tests.workflows.recovery.helpers import OLDER, lose_masters, prepare, running, start
from tests.world.stage import Stage
from wdrip.models.cluster.requests import DeleteRequest
from workflows.cluster.workflow import Cluster


@pytest.mark.long
async def test_the_call_for_approval_ends_with_the_outage_although_a_users_offer_stays(stage: Stage) -> None:
    with running_hook() as hook:
        notify(stage, hook)
        await running(stage, masters=3)
        stage.world.cluster.fast_forward(90)
        bring_back = lose_masters(stage, left=1)
        await stage.until_seen("told", lambda: bool(hook.events("ApprovalNeeded")))
        await stage.recover(date=OLDER)
        bring_back()
        await stage.until_seen("no longer needed", lambda: bool(hook.events("ApprovalNeeded", resolved=True)))
        assert (await stage.handle.query(Cluster.offer)).offer is not None


async def test_a_cluster_that_is_being_deleted_is_not_announced_as_unhealthy(stage: Stage) -> None:
    with running_hook() as hook:
        notify(stage, hook)
        state = prepare(stage)
        state.events.alerts.observe([DOWN], (), datetime.now(UTC) - timedelta(minutes=10))
        state.delete = DeleteRequest()
        await start(stage, state)
        await stage.result()
    assert hook.events() == []
