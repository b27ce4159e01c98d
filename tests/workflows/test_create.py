"""`create`: from a request to Running, and what is left when it fails."""

from datetime import timedelta

import pytest
from temporalio.api.enums.v1 import EventType
from temporalio.client import WorkflowFailureError, WorkflowHandle, WorkflowHistory, WorkflowUpdateFailedError
from temporalio.exceptions import ApplicationError, is_cancelled_exception

from activities.tasks import MachineTask
from tests.workflows.recovery.helpers import until_waiting_for
from tests.world.activities import SimulatedActivities
from tests.world.examples import example_config
from tests.world.existing import add_running_cluster
from tests.world.stage import Stage
from tests.world.stocked import PACKAGE
from tests.world.world import Fault, World
from wdrip.failures import CREATE_FAILED, INVALID_INPUT
from wdrip.models.cluster.progress import StepStatus
from wdrip.models.cluster.record import Phase
from wdrip.models.cluster.requests import CreateRequest
from wdrip.models.config.manifests import Addons
from wdrip.models.config.optional_addon import METRICS_SERVER
from workflows.common.failures import describe_failure
from workflows.create import steps
from workflows.create.first_master import BootstrapFirstMaster

OF_THE_FIRST_MASTER = (
    "start_first_master",
    "await_machine",
    "set_backends",
    "prepare_identity",
    "install_package",
    "hand_over_secrets",
    "start_first_etcd",
    "init_control_plane",
    "configure_pod_network",
)
"""The activities of one child workflow. The create sees only how the child ends, so its rollback is tested
with the first of them, and each of them is tested in the child alone."""
OTHER_ACTIVITIES = (
    "claim_name",
    "issue_secrets",
    "create_stack",
    "await_stack",
    "await_node_ready",
    "await_addons",
    "create_default_objects",
    "schedule_backups",
    "save_record",
)
ACTIVITIES_OF_A_CREATE = (*OTHER_ACTIVITIES, *OF_THE_FIRST_MASTER)
PARALLEL = {"issue_secrets": "create_stack", "await_addons": "create_default_objects"}
"""These run at the same time, so one cancellation reaches both."""
ACTIVITY_ENDED = (EventType.EVENT_TYPE_ACTIVITY_TASK_COMPLETED, EventType.EVENT_TYPE_ACTIVITY_TASK_CANCELED)


async def test_a_create_ends_running_with_everything_recorded(stage: Stage) -> None:
    accepted = await stage.create()
    progress = await stage.until(Phase.RUNNING)

    assert accepted.notes == ["a note"]
    assert [step.status for step in progress.steps] == [StepStatus.DONE] * len(progress.steps)
    assert all(step.started and step.finished for step in progress.steps)
    assert progress.waiting_for == ""
    entry = stage.world.index[stage.name]
    assert entry.phase is Phase.RUNNING
    assert entry.endpoints.public == "127.47.0.1"
    assert [machine.instance_id for machine in entry.machines] == list(stage.world.machines)
    assert stage.world.backends[entry.stack_id] == list(stage.world.machines)
    assert stage.world.transit == set()
    assert stage.name in stage.world.objects
    assert set(stage.world.calls) >= set(ACTIVITIES_OF_A_CREATE)
    child = stage.client.get_workflow_handle(f"{stage.name}/first-master/{entry.uid}")
    scheduled = list_scheduled(await child.fetch_history())
    assert sorted(scheduled) == sorted(OF_THE_FIRST_MASTER), "the tests of rollbacks rely on this list"
    shortcut = World()
    add_running_cluster(shortcut, example_config(stage.name))
    assert describe(shortcut) == describe(stage.world), "other tests start from another state than a create's"


def list_scheduled(history: WorkflowHistory) -> list[str]:
    """Return the names of the activities that a workflow has scheduled."""
    names = (event.activity_task_scheduled_event_attributes.activity_type.name for event in history.events)
    return list(filter(None, names))


def describe(world: World) -> str:
    """Return what exists of the world's only cluster, without times and its uid."""
    (record,), cluster = world.index.values(), world.cluster
    parts = [
        record.model_dump(exclude={"created", "updated", "revision"}),
        [(owner.epoch, owner.installation) for owner in world.owners.values()],
        (world.secrets, world.objects, world.stacks, world.backends, world.machines, world.schedules),
        (cluster.members, cluster.nodes, cluster.backends, cluster.master_set, cluster.pools),
    ]
    return repr(parts).replace(record.uid, "UID").replace(record.uid[:8], "UID")


def assert_nothing_is_left(world: World) -> None:
    assert world.billed() == []
    assert (world.index, world.secrets, world.transit, world.schedules) == ({}, set(), set(), {})


def with_metrics_server(request: CreateRequest, plugin: str) -> CreateRequest:
    network = request.config.network.model_copy(update={"plugin": plugin})
    changes = {"network": network, "addons": Addons(metrics_server=True)}
    return request.model_copy(update={"config": request.config.model_copy(update=changes)})


def with_manifests(stage: Stage, request: CreateRequest) -> CreateRequest:
    """Upload manifests for the request."""
    reference = f"wdrip/transit/{stage.name}-manifests.sealed"
    stage.world.transit.add(reference)
    return request.model_copy(update={"manifests_reference": reference})


async def test_manifests_are_applied_after_the_optional_add_ons_and_rejections_are_recorded(
    stage: Stage,
) -> None:
    request = with_manifests(stage, with_metrics_server(stage.request(), "vxlan"))
    stage.world.rejected_manifests = ["web.yaml: Pod web: invalid"]
    stage.world.fail("apply_addons", Fault.HANGS)
    await stage.create(request)
    await stage.until_called("schedule_backups")
    assert "apply_manifests" not in stage.world.calls, "they may change the optional add-ons"
    stage.world.lift_faults()
    progress = await stage.until(Phase.RUNNING)

    assert {step.status for step in progress.steps} == {StepStatus.DONE}
    assert stage.world.addons == {stage.name: [METRICS_SERVER.package]}
    record = stage.world.index[stage.name]
    assert (record.software, record.addon_packages) == (PACKAGE, [METRICS_SERVER.package])
    assert "web.yaml: Pod web: invalid" in record.manifests_failure
    assert stage.world.transit == set()


async def test_failed_create_removes_its_uploaded_manifests(stage: Stage) -> None:
    stage.world.fail("claim_name", Fault.REFUSED)
    await stage.create(with_manifests(stage, stage.request()))
    with pytest.raises(WorkflowFailureError):
        await stage.result()
    assert stage.world.transit == set()


async def test_create_installs_optional_add_ons_without_waiting_for_a_user_provided_network(
    stage: Stage,
) -> None:
    await stage.create(with_metrics_server(stage.request(), "none"))
    progress = await stage.until(Phase.RUNNING)

    assert {step.status for step in progress.steps} == {StepStatus.DONE}
    for activity in ("configure_pod_network", "await_node_ready", "await_addons"):
        assert activity not in stage.world.calls
    assert stage.world.addons == {stage.name: [METRICS_SERVER.package]}
    record = stage.world.index[stage.name]
    assert (record.software, record.addon_packages) == (PACKAGE, [METRICS_SERVER.package])
    assert "network mode: a note" in record.notes


async def test_create_continues_while_it_waits_for_add_ons_and_a_second_create_is_refused(
    stage: Stage,
) -> None:
    stage.world.fail("await_addons", Fault.HANGS)
    await stage.create()
    with pytest.raises(WorkflowUpdateFailedError) as refused:
        await stage.create()
    cause = refused.value.cause
    assert isinstance(cause, ApplicationError)
    assert (cause.type, cause.details[0]) == (INVALID_INPUT, "clusterid")
    assert "exists" in cause.message

    await stage.until_called("schedule_backups")
    # What runs beside it is named first while it lasts.
    progress = await until_waiting_for(stage, steps.ADDONS.waiting_for)
    assert progress.phase is Phase.CREATING
    stage.world.lift_faults()
    await stage.until(Phase.RUNNING)


async def test_a_refused_configuration_names_field_and_remedy_and_leaves_nothing(stage: Stage) -> None:
    with pytest.raises(WorkflowUpdateFailedError) as refused:
        await stage.create(stage.request(region="cn-nowhere"))

    cause = refused.value.cause
    assert isinstance(cause, ApplicationError)
    assert cause.type == INVALID_INPUT
    assert list(cause.details) == ["iaas.region", "there is no region cn-nowhere", "use cn-hangzhou"]
    # A typo is no failed workflow.
    assert await stage.result() == f"refused: {cause.message}"
    assert stage.world.transit == set()
    assert stage.world.index == {}


async def test_a_failure_is_one_line_in_the_workers_log(
    stage: Stage, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    with pytest.raises(WorkflowUpdateFailedError) as refused:
        await stage.create(stage.request(region="cn-nowhere"))
    reported = [record for record in caplog.records if "cn-nowhere" in record.getMessage() or record.exc_info]
    (line,) = (record.getMessage() for record in reported)
    assert all(part in line for part in ("validate_cluster", stage.name, refused.value.cause.message))
    assert "\n" not in line
    assert not reported[0].exc_info


async def test_a_name_that_only_the_index_knows_is_refused_and_its_entry_stays(stage: Stage) -> None:
    add_running_cluster(stage.world, example_config(stage.name))
    before = stage.world.index[stage.name]

    await stage.create()
    with pytest.raises(WorkflowFailureError):
        await stage.result()

    assert stage.world.index[stage.name] == before


@pytest.mark.parametrize("activity", [*OTHER_ACTIVITIES, OF_THE_FIRST_MASTER[0]])
async def test_permanent_failure_at_any_step_rolls_back_and_says_why(stage: Stage, activity: str) -> None:
    stage.world.fail(activity, Fault.FAILED_HALFWAY)
    await stage.create()
    with pytest.raises(WorkflowFailureError) as failed:
        await stage.result()

    cause, progress = failed.value.cause, await stage.progress()
    assert isinstance(cause, ApplicationError)
    assert (cause.type, progress.phase) == (CREATE_FAILED, Phase.FAILED)
    (step,) = (step for step in progress.steps if step.status is StepStatus.FAILED)
    assert activity in step.detail
    assert progress.failure.startswith(f"{step.title}: {step.detail}")
    assert cause.message.startswith(progress.failure)
    assert "has been removed" in cause.message
    has_logs = "kubelet: network plugin" in cause.message
    assert has_logs == (activity == "await_node_ready"), "its logs explain why a Node is not Ready"
    assert StepStatus.PENDING not in {step.status for step in progress.steps}
    assert_nothing_is_left(stage.world)


async def start_first_master(stage: Stage, activity: str, fault: Fault) -> WorkflowHandle:
    """Start that child workflow without a parent, with a fault in one of its activities."""
    stage.world.lift_faults()
    stage.world.calls.clear()
    stage.world.fail(activity, fault)
    record = add_running_cluster(World(), example_config(stage.name)).record
    task = MachineTask(record=record, outputs=SimulatedActivities(World()).await_stack(record))
    return await stage.client.start_workflow(
        BootstrapFirstMaster.run, task, id=f"{stage.name}/{activity}", task_queue=stage.name
    )


async def test_permanent_failure_at_any_step_of_the_first_master_fails_its_workflow(stage: Stage) -> None:
    for activity in OF_THE_FIRST_MASTER:
        child = await start_first_master(stage, activity, Fault.FAILED_HALFWAY)
        with pytest.raises(WorkflowFailureError) as failed:
            await child.result()

        assert activity in describe_failure(failed.value.cause)
        details = (await child.query("__temporal_workflow_metadata")).current_details
        assert [activity in line for line in details.splitlines() if "✗" in line] == [True], details


async def test_cancel_at_any_step_of_the_first_master_ends_its_activities_first(stage: Stage) -> None:
    """An activity that still runs could create something after the rollback."""
    for activity in OF_THE_FIRST_MASTER:
        child = await start_first_master(stage, activity, Fault.HANGS)
        await stage.until_called(activity)
        await child.cancel()
        with pytest.raises(WorkflowFailureError) as failed:
            await child.result()

        assert is_cancelled_exception(failed.value.cause), activity
        history = await child.fetch_history()
        ended = sum(event.event_type in ACTIVITY_ENDED for event in history.events)
        assert ended == len(list_scheduled(history)), activity


async def test_a_lost_reply_at_every_step_changes_nothing_in_the_end(stage: Stage) -> None:
    for activity in ACTIVITIES_OF_A_CREATE:
        stage.world.fail(activity, Fault.REPLY_LOST)
    await stage.create()
    await stage.until(Phase.RUNNING)

    assert [activity for activity in ACTIVITIES_OF_A_CREATE if stage.world.calls.count(activity) < 2] == []
    assert len(stage.world.machines) == 1
    assert len(stage.world.stacks) == 1
    assert stage.world.index[stage.name].phase is Phase.RUNNING


@pytest.mark.parametrize(
    "activity",
    [name for name in (*OTHER_ACTIVITIES, OF_THE_FIRST_MASTER[0]) if name not in PARALLEL.values()],
)
async def test_cancel_at_any_step_rolls_everything_back(stage: Stage, activity: str) -> None:
    hanging = {activity, PARALLEL.get(activity, activity)}
    for name in hanging:
        stage.world.fail(name, Fault.HANGS)
    await stage.create()
    for name in hanging:
        await stage.until_called(name)
    await stage.handle.cancel()
    with pytest.raises(WorkflowFailureError):
        await stage.result()

    assert (await stage.progress()).phase is Phase.FAILED
    assert_nothing_is_left(stage.world)


async def test_keep_on_failure_preserves_resources_until_a_delete(stage: Stage) -> None:
    stage.world.fail("await_machine", Fault.REFUSED)
    await stage.create(stage.request(keep_on_failure=True))
    with pytest.raises(WorkflowFailureError) as failed:
        await stage.result()

    assert "preserved" in str(failed.value.cause)
    assert len(stage.world.machines) == len(stage.world.stacks) == 1
    entry = stage.world.index[stage.name]
    assert entry.phase is Phase.FAILED
    assert any("await_machine" in note for note in entry.notes)

    stage.world.lift_faults()
    await stage.delete(record=entry)
    assert "deleted" in await stage.result()
    assert stage.world.billed() == []
    assert stage.world.index == {}


async def test_what_cannot_be_removed_is_reported_and_stays_in_the_index(stage: Stage) -> None:
    stage.world.fail("await_machine", Fault.REFUSED)
    stage.world.fail("delete_stack", Fault.REFUSED)
    await stage.create()
    with pytest.raises(WorkflowFailureError) as failed:
        await stage.result()

    assert f"`wdrip delete -n {stage.name}`" in str(failed.value.cause)
    assert "delete_stack was refused" in str(failed.value.cause)
    assert stage.world.machines == {}
    assert stage.world.index[stage.name].phase is Phase.FAILED


async def test_waiting_create_reports_subject_deadline_and_consequence(stage: Stage) -> None:
    stage.world.fail("await_stack", Fault.HANGS)
    await stage.create()
    await stage.until_called("await_stack")
    await stage.until_called("issue_secrets")
    progress = await until_waiting_for(stage, steps.STACK.waiting_for)

    assert progress.waiting_since is not None
    assert progress.waiting_until is not None
    assert progress.waiting_until - progress.waiting_since == timedelta(minutes=30)
    assert progress.then == steps.STACK.then
    stage.world.lift_faults()
    await stage.until_called("start_first_master")
