"""Stages after a recovery's switch that the recovered cluster refuses."""

import pytest

from tests.workflows.test_recover import lose_masters, running, until_recovery_ends
from tests.world.stage import Stage
from tests.world.world import Fault

DOWN = ': failed calling webhook "guard.example.com": no endpoints available for service "guard"'


@pytest.mark.parametrize(("words", "retries"), [(DOWN, ["done"]), (": the backup is gone", [])])
async def test_a_stage_is_named_and_retried_only_if_the_cluster_refused_it(stage: Stage, words, retries):
    await running(stage)
    lose_masters(stage)
    stage.world.log_tail = words
    stage.world.fail("bind_addons", Fault.REFUSED)
    stage.world.fail("renew_workers", Fault.HANGS)
    await stage.recover(consented=True)
    await stage.until_called("renew_workers")
    stage.world.lift_faults()
    assert (await until_recovery_ends(stage)).failure == ""
    await stage.until_seen("checked again", lambda: stage.world.looks.count("look_at_addons") > len(retries))
    stage.world.cluster.scale(2)
    await stage.until_masters(2)

    assert any(words.split(": ")[1] in note for note in stage.world.index[stage.name].notes)
    assert [done.outcome for done in await stage.operations() if done.what == "bind-addons"] == retries
    assert stage.world.cluster.broken_rules == []
