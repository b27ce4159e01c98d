"""`create`: from a request to Running, and what is left when it fails."""

import asyncio
from datetime import timedelta

import pytest
from temporalio.client import WorkflowFailureError, WorkflowUpdateFailedError
from temporalio.exceptions import ApplicationError

from tests.world.existing import add_running_cluster
from tests.world.stage import ENOUGH_SECONDS, POLL_SECONDS, Stage
from tests.world.stocked import PACKAGE
from tests.world.world import Fault, World
from wdrip.failures import CREATE_FAILED, INVALID_INPUT
from wdrip.models.cluster.progress import StepStatus
from wdrip.models.cluster.record import Phase
from wdrip.models.config.manifests import Addons
from wdrip.models.config.optional_addon import METRICS_SERVER

ACTIVITIES_OF_A_CREATE = (
    "claim_name",
    "issue_secrets",
    "create_stack",
    "await_stack",
    "start_first_master",
    "await_machine",
    "set_backends",
    "prepare_identity",
    "install_package",
    "hand_over_secrets",
    "start_first_etcd",
    "init_control_plane",
    "configure_pod_network",
    "await_node_ready",
    "await_addons",
    "define_objects",
    "schedule_backups",
    "save_record",
)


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


async def test_the_shortcut_of_other_tests_leaves_what_a_create_leaves(stage: Stage) -> None:
    await stage.create()
    await stage.until(Phase.RUNNING)
    created, shortcut = stage.world, World()
    add_running_cluster(shortcut, stage.request().config)

    def describe(world: World) -> str:
        record, cluster = world.index[stage.name], world.cluster
        parts = [
            record.model_dump(exclude={"created", "updated"}),
            [(owner.epoch, owner.installation) for owner in world.owners.values()],
            (world.secrets, world.objects, world.stacks, world.backends, world.machines, world.schedules),
            (cluster.members, cluster.nodes, cluster.backends, cluster.master_set, cluster.pools),
        ]
        return repr(parts).replace(record.uid, "UID").replace(record.uid[:8], "UID")

    assert describe(shortcut) == describe(created)


async def test_manifests_are_applied_and_what_was_rejected_is_noted(stage: Stage) -> None:
    reference = f"wdrip/transit/{stage.name}-manifests.sealed"
    stage.world.transit.add(reference)
    await stage.create(stage.request().model_copy(update={"manifests_reference": reference}))
    progress = await stage.until(Phase.RUNNING)

    assert [step.status for step in progress.steps] == [StepStatus.DONE] * len(progress.steps)
    assert f"addons.manifests: {reference}: a note" in stage.world.index[stage.name].notes
    assert stage.world.transit == set()


@pytest.mark.parametrize("plugin", ["vxlan", "none"])
async def test_optional_add_ons_are_installed_with_either_network(stage: Stage, plugin: str) -> None:
    request = stage.request()
    network = request.config.network.model_copy(update={"plugin": plugin})
    changes = {"network": network, "addons": Addons(metrics_server=True)}
    await stage.create(request.model_copy(update={"config": request.config.model_copy(update=changes)}))
    progress = await stage.until(Phase.RUNNING)

    assert [step.status for step in progress.steps] == [StepStatus.DONE] * len(progress.steps)
    assert stage.world.addons == {stage.name: [METRICS_SERVER.package]}
    record = stage.world.index[stage.name]
    assert (record.software, record.addon_packages) == (PACKAGE, [METRICS_SERVER.package])


async def test_manifests_come_after_the_optional_add_ons_that_they_may_change(stage: Stage) -> None:
    request = stage.request()
    config = request.config.model_copy(update={"addons": Addons(metrics_server=True)})
    stage.world.fail("apply_addons", Fault.HANGS)
    await stage.create(request.model_copy(update={"config": config, "manifests_reference": "m.sealed"}))
    await stage.until_called("schedule_backups")
    assert "apply_manifests" not in stage.world.calls
    stage.world.lift_faults()
    await stage.until(Phase.RUNNING)
    assert "apply_manifests" in stage.world.calls


async def test_failed_create_removes_its_uploaded_manifests(stage: Stage) -> None:
    reference = f"wdrip/transit/{stage.name}-manifests.sealed"
    stage.world.transit.add(reference)
    stage.world.fail("start_first_etcd", Fault.REFUSED)
    await stage.create(stage.request().model_copy(update={"manifests_reference": reference}))
    with pytest.raises(WorkflowFailureError):
        await stage.handle.result()
    assert stage.world.transit == set()


async def test_create_does_not_wait_for_a_user_provided_network(stage: Stage) -> None:
    request = stage.request()
    network = request.config.network.model_copy(update={"plugin": "none"})
    config = request.config.model_copy(update={"network": network})
    await stage.create(request.model_copy(update={"config": config}))
    progress = await stage.until(Phase.RUNNING)

    assert [step.status for step in progress.steps] == [StepStatus.DONE] * len(progress.steps)
    for activity in ("configure_pod_network", "await_node_ready", "await_addons"):
        assert activity not in stage.world.calls
    assert "network mode: a note" in stage.world.index[stage.name].notes


async def test_create_continues_while_it_waits_for_add_ons(stage: Stage) -> None:
    stage.world.fail("await_addons", Fault.HANGS)
    await stage.create()
    await stage.until_called("schedule_backups")
    # What runs beside it is named first while it lasts.
    async with asyncio.timeout(ENOUGH_SECONDS):
        while "kube-proxy" not in (progress := await stage.progress()).waiting_for:
            await asyncio.sleep(POLL_SECONDS)
    assert progress.phase is Phase.CREATING
    stage.world.lift_faults()
    await stage.until(Phase.RUNNING)


async def test_create_is_rolled_back_when_add_ons_are_not_ready(stage: Stage) -> None:
    stage.world.fail("await_addons", Fault.REFUSED)
    await stage.create()
    with pytest.raises(WorkflowFailureError) as failed:
        await stage.result()
    assert "Wait until the add-ons are Ready: await_addons was refused" in str(failed.value.cause)
    assert stage.world.billed() == []


async def test_a_refused_configuration_names_field_and_remedy_and_leaves_nothing(stage: Stage) -> None:
    with pytest.raises(WorkflowUpdateFailedError) as refused:
        await stage.create(stage.request(region="cn-nowhere"))

    cause = refused.value.cause
    assert isinstance(cause, ApplicationError)
    assert cause.type == INVALID_INPUT
    assert list(cause.details) == ["iaas.region", "there is no region cn-nowhere", "use cn-hangzhou"]
    # A typo is no failed workflow.
    assert await stage.result() == "refused: iaas.region: there is no region cn-nowhere; use cn-hangzhou"
    assert stage.world.transit == set()
    assert stage.world.index == {}


async def test_a_failure_is_one_line_in_the_workers_log(
    stage: Stage, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    with pytest.raises(WorkflowUpdateFailedError):
        await stage.create(stage.request(region="cn-nowhere"))
    reported = [record for record in caplog.records if "cn-nowhere" in record.getMessage() or record.exc_info]
    assert [item.getMessage() for item in reported] == [
        f"validate_cluster of {stage.name} failed: iaas.region: there is no region cn-nowhere; "
        "use cn-hangzhou"
    ]
    assert not reported[0].exc_info


async def test_a_second_create_of_the_name_is_refused_and_the_first_goes_on(stage: Stage) -> None:
    await stage.create()
    with pytest.raises(WorkflowUpdateFailedError) as refused:
        await stage.create()

    cause = refused.value.cause
    assert isinstance(cause, ApplicationError)
    assert cause.type == INVALID_INPUT
    assert "already exists" in cause.message
    await stage.until(Phase.RUNNING)


async def test_a_name_that_only_the_index_knows_is_refused_and_its_entry_stays(stage: Stage) -> None:
    await stage.create()
    await stage.until(Phase.RUNNING)
    await stage.handle.terminate("the Temporal database is lost")
    before = stage.world.index[stage.name]

    await stage.create()
    with pytest.raises(WorkflowFailureError):
        await stage.result()

    assert stage.world.index[stage.name] == before


@pytest.mark.parametrize("activity", ACTIVITIES_OF_A_CREATE)
async def test_permanent_failure_at_any_step_rolls_back_and_says_why(stage: Stage, activity: str) -> None:
    stage.world.fail(activity, Fault.FAILED_HALFWAY)
    await stage.create()
    with pytest.raises(WorkflowFailureError) as failed:
        await stage.result()

    cause = failed.value.cause
    assert isinstance(cause, ApplicationError)
    assert cause.type == CREATE_FAILED
    assert activity in cause.message
    assert "everything that it created has been removed" in cause.message
    progress = await stage.progress()
    assert progress.phase is Phase.FAILED
    assert activity in progress.failure
    assert next(one for one in progress.steps if one.status is StepStatus.FAILED).detail in progress.failure
    assert StepStatus.PENDING not in {step.status for step in progress.steps}
    assert stage.world.billed() == []
    assert (stage.world.index, stage.world.secrets, stage.world.transit) == ({}, set(), set())


async def test_a_lost_reply_at_every_step_changes_nothing_in_the_end(stage: Stage) -> None:
    for activity in ACTIVITIES_OF_A_CREATE:
        stage.world.fail(activity, Fault.REPLY_LOST)
    await stage.create()
    await stage.until(Phase.RUNNING)

    assert [activity for activity in ACTIVITIES_OF_A_CREATE if stage.world.calls.count(activity) < 2] == []
    assert len(stage.world.machines) == 1
    assert len(stage.world.stacks) == 1
    assert stage.world.index[stage.name].phase is Phase.RUNNING


@pytest.mark.parametrize("activity", ACTIVITIES_OF_A_CREATE)
async def test_cancel_at_any_step_rolls_everything_back(stage: Stage, activity: str) -> None:
    stage.world.fail(activity, Fault.HANGS)
    await stage.create()
    await stage.until_called(activity)
    await stage.handle.cancel()
    with pytest.raises(WorkflowFailureError):
        await stage.result()

    assert (await stage.progress()).phase is Phase.FAILED
    assert stage.world.billed() == []
    assert (stage.world.index, stage.world.secrets, stage.world.transit) == ({}, set(), set())


async def test_keep_on_failure_preserves_resources_until_a_delete(stage: Stage) -> None:
    stage.world.fail("start_first_etcd", Fault.REFUSED)
    await stage.create(stage.request(keep_on_failure=True))
    with pytest.raises(WorkflowFailureError) as failed:
        await stage.result()

    assert "preserved, as requested" in str(failed.value.cause)
    assert len(stage.world.machines) == len(stage.world.stacks) == 1
    entry = stage.world.index[stage.name]
    assert entry.phase is Phase.FAILED
    assert any("start_first_etcd" in note for note in entry.notes)

    stage.world.lift_faults()
    await stage.delete(record=entry)
    assert "deleted" in await stage.result()
    assert stage.world.billed() == []
    assert stage.world.index == {}


async def test_a_node_that_does_not_become_ready_is_explained_by_its_logs(stage: Stage) -> None:
    stage.world.fail("await_node_ready", Fault.REFUSED)
    await stage.create()
    with pytest.raises(WorkflowFailureError) as failed:
        await stage.result()

    assert "network plugin is not ready" in str(failed.value.cause)


async def test_what_cannot_be_removed_is_reported_and_stays_in_the_index(stage: Stage) -> None:
    stage.world.fail("start_first_etcd", Fault.REFUSED)
    stage.world.fail("delete_stack", Fault.REFUSED)
    await stage.create()
    with pytest.raises(WorkflowFailureError) as failed:
        await stage.result()

    assert "not everything could be removed" in str(failed.value.cause)
    assert "delete_stack was refused" in str(failed.value.cause)
    assert stage.world.machines == {}
    assert stage.world.index[stage.name].phase is Phase.FAILED


async def test_waiting_create_reports_subject_deadline_and_consequence(stage: Stage) -> None:
    stage.world.fail("await_stack", Fault.HANGS)
    await stage.create()
    await stage.until_called("await_stack")
    await stage.until_called("issue_secrets")
    progress = await stage.progress()
    while progress.waiting_for != "the ROS stack to be complete":
        await asyncio.sleep(POLL_SECONDS)
        progress = await stage.progress()

    assert progress.waiting_since is not None
    assert progress.waiting_until is not None
    assert progress.waiting_until - progress.waiting_since == timedelta(minutes=30)
    assert progress.then == "the create fails and what it created is removed"
    stage.world.lift_faults()
    await stage.until(Phase.RUNNING)
