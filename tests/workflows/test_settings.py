"""Settings that a user changes while the cluster runs."""

from datetime import UTC, datetime

import pytest
from temporalio.client import WorkflowUpdateFailedError

from tests.workflows.recovery.helpers import prepare, recovering, until_recovery_ends, until_waiting_for
from tests.world.examples import example_config
from tests.world.stage import Stage
from tests.world.world import Fault
from wdrip.models.cluster.settings import Settings
from wdrip.models.config.backup_policy import BackupPolicy


async def test_a_changed_policy_reaches_the_index_and_the_schedule(stage: Stage) -> None:
    await stage.start_running()
    stage.world.calls.clear()
    await stage.configure(Settings(backup=BackupPolicy(keep=9)))
    await stage.until_called("schedule_backups")

    assert stage.world.calls == ["save_record", "schedule_backups"]
    record = stage.world.index[stage.name]
    assert record.config.backup.keep == 9
    assert not record.config.deletion_protection


async def test_a_protected_cluster_is_not_deleted_until_the_protection_ends(stage: Stage) -> None:
    await stage.start_running()
    await stage.configure(Settings(deletion_protection=True))
    for force in (False, True):
        with pytest.raises(WorkflowUpdateFailedError) as refused:
            await stage.delete(force=force)
        assert f"`wdrip protect {stage.name} --off`" in str(refused.value.cause)

    await stage.configure(Settings(deletion_protection=False))
    await stage.delete()
    assert "deleted" in await stage.result()


async def test_a_protected_cluster_is_not_deleted_while_it_is_recovered(stage: Stage) -> None:
    protected = example_config(stage.name).model_copy(update={"deletion_protection": True})
    stage.world.fail("build_recovery_master", Fault.HANGS)
    await recovering(stage, prepare(stage, config=protected))
    await stage.until_called("build_recovery_master")
    with pytest.raises(WorkflowUpdateFailedError) as refused:
        await stage.delete(force=True)
    assert f"`wdrip protect {stage.name} --off`" in str(refused.value.cause)
    stage.world.lift_faults()
    assert (await until_recovery_ends(stage)).failure == ""


async def test_a_protected_cluster_is_not_deleted_when_its_workflow_is_gone(stage: Stage) -> None:
    await stage.start_running()
    await stage.configure(Settings(deletion_protection=True))
    await stage.until_seen(
        "the protection in the index", lambda: stage.world.index[stage.name].config.deletion_protection
    )
    await stage.handle.terminate("the Temporal database is lost")
    record = stage.world.index[stage.name]
    with pytest.raises(WorkflowUpdateFailedError):
        await stage.delete(record=record, force=True)


async def test_requested_certificates_are_issued_and_only_while_etcd_has_its_quorum(stage: Stage) -> None:
    await stage.start_running()
    await stage.configure(Settings(certificates_after=datetime.now(UTC)))
    await stage.until_seen(
        "the request in the index", lambda: bool(stage.world.index[stage.name].config.certificates_after)
    )

    stage.world.cluster.set_unreachable()
    stage.world.cluster.tick()
    await until_waiting_for(stage, "API server")
    with pytest.raises(WorkflowUpdateFailedError) as refused:
        await stage.configure(Settings(certificates_after=datetime.now(UTC)))
    assert "quorum" in str(refused.value.cause)


async def test_a_partial_policy_changes_only_the_keys_that_it_names(stage: Stage) -> None:
    await stage.start_running()
    first = {"keep": 9, "maxAgeSeconds": 1200, "tiers": {"weekly": 12}, "copyTo": {"bucket": "my-copies"}}
    for policy in (first, {"tiers": {"daily": 60}}):
        await stage.configure(Settings.model_validate({"backup": policy}))
    with pytest.raises(WorkflowUpdateFailedError) as refused:
        await stage.configure(Settings(backup=BackupPolicy(interval_seconds=3600)))
    assert "backup.maxAgeSeconds: is shorter than the interval" in str(refused.value.cause)

    await stage.until_seen(
        "the policy in the index", lambda: stage.world.index[stage.name].config.backup.tiers.daily == 60
    )
    stored = stage.world.index[stage.name].config.backup
    assert (stored.keep, stored.tiers.weekly, stored.interval_seconds) == (9, 12, 600)
    assert stored.copy_to is not None
