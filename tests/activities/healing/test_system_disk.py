"""A new system disk is as large as ECS requires, or the machine is not stopped."""

import pytest

from activities.healing.steps import MachineSteps
from tests.activities.conftest import Run
from tests.activities.pools.conftest import AddWorker, add_worker, cloud, record  # noqa: F401 - fixtures
from tests.activities.scripted import ScriptedCloud, pool_item
from tests.activities.step_helpers import task
from tests.world.examples import example_config
from wdrip.clients.ecs_catalogue import Image
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.step_kind import StepKind

# ruff: noqa: F811 - the imported fixtures are arguments


def replace_disk(cloud: ScriptedCloud, run: Run, record: ClusterRecord) -> Attempt:
    step = task(record, StepKind.REPLACE_SYSTEM_DISK, instance_id="i-w", node_pool="p")
    (attempt,) = run(MachineSteps(cloud.clients()).replace_system_disk, step).attempts
    assert isinstance(attempt, Attempt)
    return attempt


@pytest.mark.parametrize(("now", "asked_for", "then"), [(100, 100, 100), (100, 40, 100), (40, 100, 100)])
def test_new_disk_has_the_pools_size_and_never_shrinks(
    cloud: ScriptedCloud,
    run: Run,
    record: ClusterRecord,
    add_worker: AddWorker,
    now: int,
    asked_for: int,
    then: int,
) -> None:
    add_worker("i-w")
    cloud.machines.images["image"] = Image("image", "", "Available", 20)
    cloud.machines.disks["i-w"] = now
    disk = {"type": "cloud_essd", "size": f"{asked_for}G"}
    cloud.api.pools["p"] = pool_item()
    cloud.api.pools["p"]["spec"]["infra"]["disk"] = disk
    assert example_config("c1").iaas.disk.gigabytes < 100
    assert replace_disk(cloud, run, record).outcome is Outcome.DONE
    assert cloud.machines.disks["i-w"] == then


def test_machine_whose_image_is_gone_is_not_stopped(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, add_worker: AddWorker
) -> None:
    add_worker("i-w")
    attempt = replace_disk(cloud, run, record)
    assert (attempt.outcome, "image is not available" in attempt.detail) == (Outcome.FAILED, True)
    assert cloud.machines.machines["i-w"].status == "Running"
