"""What a cluster's workflow shows, and what it carries over from run to run."""

import asyncio

from tests.workflows.visibility import attributes, current_details
from tests.world.stage import POLL_SECONDS, Stage
from tests.world.world import Fault
from wdrip import names
from wdrip.models.cluster.record import ClusterRecord, Phase
from wdrip.models.reconcile.decision import Act, Target
from wdrip.models.reconcile.step_kind import StepKind
from workflows.cluster.steps import describe_step
from workflows.common.progress import to_headline
from workflows.create import steps


async def test_web_ui_shows_phase_and_running_step(stage: Stage) -> None:
    stage.world.fail("start_first_etcd", Fault.HANGS)
    await stage.create()
    await stage.until_called("start_first_etcd")
    while steps.ETCD.waiting_for not in (details := await current_details(stage)):
        await asyncio.sleep(POLL_SECONDS)

    assert details.startswith(f"**{to_headline(steps.ETCD.title)}**")
    assert f"Cluster {stage.name}: Creating" in details
    assert steps.ETCD.then in details
    assert f"✓ {steps.STACK.title}" in details
    stage.world.lift_faults()
    await stage.until(Phase.RUNNING)
    await stage.until_seen("reported", lambda: any(status.backups for status in stage.world.statuses))
    assert await attributes(stage) == {
        names.SEARCH_CLUSTER: stage.name,
        names.SEARCH_REGION: "cn-hangzhou",
        names.SEARCH_PHASE: "Running",
        # Nothing runs.
        names.SEARCH_OPERATION: None,
        names.SEARCH_BACKUP: "BackupRecent",
    }


def test_a_step_on_many_machines_names_a_few_of_them() -> None:
    machines = tuple(f"i-{number}" for number in range(30))
    put = Act(step=StepKind.SET_BACKENDS, target=Target(instance_ids=machines), reason="a test")
    assert describe_step(put, None, "a").title.endswith(": i-0, i-1, i-2, i-3, i-4 and 25 more")


async def test_the_record_query_answers_what_the_index_holds_without_the_workers(stage: Stage) -> None:
    """docs/reference/deployment/other-systems.md promises this."""
    await stage.start_running()
    index, query = stage.world.index, stage.handle.query
    assert await query("record", result_type=ClusterRecord) == index[stage.name].without_workers

    stage.world.cluster.apply_pool("blue", 2)
    await stage.until_seen("recorded", lambda: len(index[stage.name].machines) > 2)
    await stage.until_idle()
    record = await query("record", result_type=ClusterRecord)
    assert record == index[stage.name].without_workers
    assert [machine.role for machine in record.machines] == [names.ROLE_MASTER]


async def test_state_and_scaling_survive_continue_as_new(short_runs: Stage) -> None:
    stage = short_runs
    await stage.create()
    first = (await stage.handle.describe()).raw_description.workflow_execution_info.first_run_id
    await stage.until(Phase.RUNNING)
    while (await stage.handle.describe()).run_id == first:
        await asyncio.sleep(POLL_SECONDS)

    assert (await stage.progress()).phase is Phase.RUNNING
    assert f"Cluster {stage.name}: Running" in await current_details(stage)
    # What the run before had set does not stay.
    while (await attributes(stage))[names.SEARCH_OPERATION] is not None:
        await asyncio.sleep(POLL_SECONDS)

    before_scaling = (await stage.handle.describe()).run_id
    for count in (2, 1):
        await stage.scale(count)
        await stage.until_masters(count)
    assert (await stage.handle.describe()).run_id != before_scaling
    assert stage.world.cluster.broken_rules == []
    done = [operation.what for operation in await stage.operations()]
    assert [done.count(what) for what in ("scale", "LaunchMaster", "DeleteMachine")] == [2, 1, 1]
    await stage.delete()
    await stage.result()
    assert stage.world.billed() == []
