"""What the loop does while the cluster refuses one of its own writes."""

import asyncio
from datetime import timedelta

from activities.reconcile.status import IncompleteStatusError
from tests.receivers import running_hook
from tests.workflows.receivers import notify
from tests.workflows.recovery.helpers import until_waiting_for
from tests.world.access import SimulatedAccess
from tests.world.stage import ENOUGH_SECONDS, POLL_SECONDS
from tests.world.world import Fault
from wdrip.models.base.refusal import find_refusal
from wdrip.planning.facts.blockers import FailedWrite

DENIED = 'admission webhook "guard.example.com" denied the request: managed by Git'


async def test_refused_scale_names_the_refuser_and_is_written_once_it_is_allowed(stage):
    await stage.start_running()
    stage.world.log_tail = f": {DENIED}"
    stage.world.fail("set_replicas", Fault.REFUSED)

    await stage.scale(2)

    progress = await until_waiting_for(stage, DENIED)
    assert "kubectl get validatingwebhookconfigurations" in progress.waiting_for
    stage.world.lift_faults()
    await stage.until_masters(2)


async def test_a_scale_that_is_never_written_is_announced(stage):
    with running_hook() as hook:
        notify(stage, hook)
        await stage.start_running()
        stage.world.log_tail = f": {DENIED}"
        stage.world.fail("set_replicas", Fault.REFUSED)
        await stage.scale(3)
        await until_waiting_for(stage, DENIED)
        stage.world.cluster.advance(timedelta(minutes=31))
        await stage.until_seen("a notification", lambda: "guard.example.com" in str(hook.events()), 40)


async def test_refused_status_is_retried_although_the_cluster_is_settled(stage, monkeypatch):
    settled_tries = []

    def refuse(_self, task):
        if task.plan.masters.kind == "settled" and task.backups is not None:
            settled_tries.append(task)
        raise IncompleteStatusError([FailedWrite(DENIED, find_refusal(DENIED))])

    monkeypatch.setattr(SimulatedAccess, "write_status", refuse)
    await stage.start_running()

    async with asyncio.timeout(ENOUGH_SECONDS):
        while len(settled_tries) < 3 or (await stage.progress()).settled is None:
            await asyncio.sleep(POLL_SECONDS)
    (stored,) = stage.world.memories.values()
    assert [blocker.message for blocker in stored.memory.problems] == [DENIED]
