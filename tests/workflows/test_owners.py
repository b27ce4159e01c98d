"""Clusters whose workflow is gone, or that another installation of wdrip takes over."""

import pytest
from temporalio.client import WorkflowUpdateFailedError

from tests.workflows.reconciled import assert_is_reconciled
from tests.world.examples import example_config
from tests.world.existing import add_running_cluster
from tests.world.stage import Stage
from wdrip.models.cluster.progress import Progress
from wdrip.models.cluster.record import Phase
from workflows.cluster.state import ClusterState
from workflows.cluster.workflow import Cluster

ELSEWHERE = "default at other.test:7233"


def add_cluster_without_workflow(stage: Stage) -> None:
    """Add a Running cluster, as it is after Temporal's database was lost."""
    add_running_cluster(stage.world, example_config(stage.name))


async def test_adopted_cluster_is_managed_and_unchanged(stage: Stage) -> None:
    add_cluster_without_workflow(stage)
    accepted = await stage.adopt()
    assert accepted.notes == []
    await stage.until_idle()
    assert stage.world.calls == ["take_cluster"]
    (note,) = (await stage.adopt()).notes
    assert "already" in note

    await assert_is_reconciled(stage)


async def test_cluster_of_another_installation_needs_a_takeover(stage: Stage) -> None:
    add_cluster_without_workflow(stage)
    stage.world.installation, here = ELSEWHERE, stage.world.installation
    with pytest.raises(WorkflowUpdateFailedError) as refused:
        await stage.adopt()
    assert here in str(refused.value.cause)
    assert (await stage.result()).startswith("refused: ")
    with pytest.raises(WorkflowUpdateFailedError):
        await stage.scale(3, record=stage.world.index[stage.name])

    await stage.adopt(take_over=True)
    assert (await stage.progress()).phase is Phase.RUNNING


@pytest.mark.parametrize("phase", [Phase.RECOVERING, Phase.DELETING, Phase.FAILED])
async def test_whatever_a_lost_installation_had_begun_can_be_continued_after_a_takeover(
    stage: Stage, phase: Phase
) -> None:
    add_cluster_without_workflow(stage)
    record = stage.world.index[stage.name].model_copy(update={"phase": phase})
    stage.world.index[stage.name], stage.world.installation = record, ELSEWHERE
    with pytest.raises(WorkflowUpdateFailedError):
        await stage.adopt()
    with pytest.raises(WorkflowUpdateFailedError):
        await stage.delete(force=True, record=record)

    (note,) = (await stage.adopt(take_over=True)).notes
    assert f"`wdrip status {stage.name}`" in note
    assert "took" in await stage.result()
    assert set(stage.world.calls) == {"take_cluster"}, "nothing is reconciled"
    await stage.delete(force=True, record=stage.world.index[stage.name])
    assert "is deleted" in await stage.result()


async def test_a_cluster_that_an_earlier_version_made_gets_an_owner_once(stage: Stage) -> None:
    add_cluster_without_workflow(stage)
    record = stage.world.index[stage.name]
    stage.world.owners.clear()
    state = ClusterState(cluster=stage.name, record=record, progress=Progress(phase=Phase.RUNNING))
    await stage.client.start_workflow(Cluster.run, state, id=stage.name, task_queue=stage.name)
    await stage.until_idle()
    await assert_is_reconciled(stage)
    await stage.until_idle()
    assert stage.world.calls.count("record_owner") == 1
    assert stage.world.owners[record.uid].installation == stage.world.installation


async def test_former_owner_leaves_the_cluster_alone(stage: Stage) -> None:
    await stage.start_running()
    before = list(stage.world.calls)
    record = stage.world.index[stage.name]
    stage.world.index[stage.name] = record.model_copy(update={"epoch": 2})
    stage.world.cluster.scale(3)

    assert "another workflow manages" in await stage.result()
    assert stage.world.calls[len(before) :] == ["unschedule_backups"]
    assert len(stage.world.machines) == 1
