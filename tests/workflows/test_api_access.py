"""A restricted API server never stays out of wdrip's reach: not after a create, nor after a change."""

from datetime import UTC, datetime

import pytest
from temporalio.client import WorkflowFailureError

from activities.create.api_access import AllowListChange
from tests.world.activities import VERSIONS
from tests.world.networks import IN_VPC, config_with
from tests.world.stage import Stage
from tests.world.world import Fault
from wdrip.models.cluster.record import ClusterRecord, Phase
from workflows.change.allow_list import ChangeAllowList

OLD, NEW = ["203.0.113.0/24"], ["198.51.100.0/24"]


async def start_change(stage: Stage):
    now, config = datetime.now(UTC), config_with(stage.name, apiEndpoint={"allowedSources": OLD})
    identity = {"name": stage.name, "uid": "uid", "provider": "alibaba.test", "region": "cn-hangzhou"}
    record = ClusterRecord(
        **identity, phase=Phase.RUNNING, config=config, asked=VERSIONS, created=now, updated=now
    )
    change = AllowListChange(record=record, sources=NEW)
    return await stage.client.start_workflow(
        ChangeAllowList.run, change, id=stage.name, task_queue=stage.name
    )


async def failure_of(handle) -> str:
    with pytest.raises(WorkflowFailureError) as failed:
        await handle.result()
    return str(failed.value.cause)


async def test_a_list_that_admits_the_worker_stays(stage: Stage) -> None:
    await (await start_change(stage)).result()
    assert stage.world.allow_lists == [NEW]


async def test_a_list_that_locks_the_worker_out_is_taken_back(stage: Stage) -> None:
    stage.world.fail("check_api_access", Fault.REFUSED)
    assert "the previous allow-list applies again" in await failure_of(await start_change(stage))
    assert stage.world.allow_lists == [NEW, OLD]


async def test_a_list_that_could_not_be_taken_back_is_reported(stage: Stage) -> None:
    stage.world.fail("set_allow_list", Fault.FAILED_HALFWAY)
    assert f"{stage.name}-apiserver in the CLB console" in await failure_of(await start_change(stage))


async def test_an_unchecked_list_is_taken_back_on_cancellation(stage: Stage) -> None:
    stage.world.fail("check_api_access", Fault.HANGS)
    handle = await start_change(stage)
    await stage.until_called("check_api_access")
    await handle.cancel()
    await failure_of(handle)
    assert stage.world.allow_lists == [NEW, OLD]


@pytest.mark.parametrize("check", ["probe_private_endpoint", "check_api_access"])
async def test_a_create_whose_endpoint_is_out_of_reach_is_rolled_back(stage: Stage, check: str) -> None:
    stage.world.fail(check, Fault.REFUSED)
    config = config_with(stage.name, iaas=IN_VPC, apiEndpoint={"public": False})
    await stage.create(stage.request().model_copy(update={"config": config}))

    assert "everything that it created has been removed" in await failure_of(stage.handle)
    assert ("start_first_master" in stage.world.calls) == (check == "check_api_access")
