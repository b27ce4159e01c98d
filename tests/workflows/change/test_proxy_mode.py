"""A change of `network.mode` in the cluster's workflow: paused, adopted and stopped between two Nodes."""

import pytest

from tests.workflows.change.helpers import apply, config_of, record_of, running, until_ended
from tests.workflows.recovery.helpers import until_condition
from tests.world.stage import Stage
from tests.world.world import Fault
from wdrip.models.api.conditions import Reason
from wdrip.models.change_state.change import ChangePhase
from wdrip.models.cluster.requests import StopRequest
from wdrip.planning.change.differences import with_value
from workflows.cluster.workflow import Cluster

pytestmark = pytest.mark.long


async def hang_in_first_turn(stage: Stage) -> None:
    await running(stage, workers=2)
    stage.world.fail("run_stage", Fault.HANGS)
    await apply(stage, config=with_value(config_of(stage), "network.mode", "nftables"))
    await stage.until_called("run_stage")


def count_marked(stage: Stage) -> int:
    return sum(bool(node.proxy_turn) for node in stage.world.cluster.nodes.values())


async def test_pause_holds_the_next_node_and_an_adopting_workflow_continues_there(stage: Stage):
    await hang_in_first_turn(stage)
    await stage.pause()
    stage.world.lift_faults()
    await stage.until_seen("the first turn", lambda: count_marked(stage))
    await until_condition(stage, Reason.PAUSED)
    await stage.handle.terminate("Temporal's database is lost")
    await stage.adopt()
    await until_condition(stage, Reason.PAUSED)
    assert count_marked(stage) == 1
    await stage.resume()
    assert (await until_ended(stage)).phase is ChangePhase.DONE
    # Two turns for each Node, and the removal of the temporary objects.
    assert stage.world.calls.count("run_stage") == 7
    assert record_of(stage).switched_proxy_mode == "nftables" and count_marked(stage) == 0


async def test_stop_rolls_back_the_node_that_was_switched(stage: Stage):
    await hang_in_first_turn(stage)
    await stage.handle.execute_update(Cluster.stop_change, StopRequest(**dict(record_of(stage).ref())))
    stage.world.lift_faults()
    assert (await until_ended(stage)).phase is ChangePhase.STOPPED
    record = record_of(stage)
    assert (record.config.network.mode, record.has_unsettled_proxy, count_marked(stage)) == ("ipvs", False, 0)
    assert stage.world.calls.count("run_stage") == 3
