"""Launching, awaiting and deleting machines."""

import dataclasses

import pytest

from activities.create.first_master import Machines
from activities.delete.teardown import CloudResources
from activities.tasks import MachineTask, StartedMachine
from tests.activities.conftest import Run
from tests.activities.indexed import add_to_index
from tests.world.cloud import MemoryCloud
from wdrip import names
from wdrip.errors import PermanentError
from wdrip.models.cluster.digests import master_digest
from wdrip.models.cluster.record import ClusterRecord, InfrastructureOutputs, MachineRecord


@pytest.fixture
def machines(cloud: MemoryCloud) -> Machines:
    return Machines(cloud.clients())


@pytest.fixture
def started(
    run: Run, machines: Machines, record: ClusterRecord, outputs: InfrastructureOutputs
) -> StartedMachine:
    """The first master was asked for."""
    task = MachineTask(record=record, outputs=outputs)
    return StartedMachine(record=record, instance_id=run(machines.start_first_master, task))


def test_retried_launch_returns_the_same_tagged_machine(
    cloud: MemoryCloud,
    run: Run,
    machines: Machines,
    record: ClusterRecord,
    outputs: InfrastructureOutputs,
    started: StartedMachine,
) -> None:
    task = MachineTask(record=record, outputs=outputs)
    assert run(machines.start_first_master, task) == started.instance_id
    (machine,) = cloud.machines.machines.values()
    assert machine.tags == {
        names.TAG_CLUSTER: "c1",
        names.TAG_CLUSTER_UID: "uid-1",
        names.TAG_ROLE: names.ROLE_MASTER,
        names.TAG_SPEC: master_digest(record),
    }


def test_a_machine_that_runs_and_answers_is_reported_with_its_address(
    run: Run, machines: Machines, started: StartedMachine
) -> None:
    machine = run(machines.await_machine, started)
    assert (machine.instance_id, machine.private_ip) == (started.instance_id, "192.168.0.77")


def test_cloud_assistant_timeout_is_reported(
    cloud: MemoryCloud, run_late: Run, machines: Machines, started: StartedMachine
) -> None:
    cloud.machines.assistant_ready = lambda instance_id: False  # type: ignore[method-assign]
    pattern = r"waited 0:00:0\d for the Cloud Assistant of i-1; last seen: no response yet; check the machine"
    with pytest.raises(PermanentError, match=pattern):
        run_late(machines.await_machine, started)


def test_launch_timeout_reports_the_machines_status(
    cloud: MemoryCloud, run_late: Run, machines: Machines, started: StartedMachine
) -> None:
    pending = cloud.machines.machines[started.instance_id]
    cloud.machines.instance = lambda instance_id: pending  # type: ignore[method-assign]
    with pytest.raises(PermanentError, match=r"waited 0:00:0\d .*i-1 .*Pending"):
        run_late(machines.await_machine, started)


def test_only_the_clusters_own_machines_are_deleted(
    cloud: MemoryCloud, run: Run, record: ClusterRecord, started: StartedMachine
) -> None:
    own = cloud.machines.machines[started.instance_id]
    earlier = {**own.tags, names.TAG_CLUSTER_UID: "uid-0"}
    cloud.machines.machines["i-9"] = dataclasses.replace(own, instance_id="i-9", tags=earlier)

    run(CloudResources(cloud.clients()).delete_machines, record)
    run(CloudResources(cloud.clients()).delete_machines, record)

    assert list(cloud.machines.machines) == ["i-9"]


def test_deletion_timeout_names_the_machine(
    cloud: MemoryCloud, run_late: Run, record: ClusterRecord, started: StartedMachine
) -> None:
    cloud.machines.delete_instance = lambda instance_id: None  # type: ignore[method-assign]
    with pytest.raises(PermanentError, match=r"waited .*i-1 \(Pending\)"):
        run_late(CloudResources(cloud.clients()).delete_machines, record)


def test_remaining_billed_resources_are_named(
    cloud: MemoryCloud, run: Run, record: ClusterRecord, started: StartedMachine
) -> None:
    tags = {names.TAG_CLUSTER_UID: record.uid}
    stack_id = cloud.stacks.create_stack(record.name, {}, {}, "token", tags)
    with pytest.raises(PermanentError) as reported:
        run(CloudResources(cloud.clients()).confirm_gone, record)
    assert f"machine {started.instance_id}" in str(reported.value)
    assert f"stack {stack_id}" in str(reported.value)


def test_stack_of_another_cluster_with_the_same_name_is_not_reported(
    cloud: MemoryCloud, run: Run, record: ClusterRecord
) -> None:
    cloud.stacks.create_stack(record.name, {}, {}, "token", {names.TAG_CLUSTER_UID: "uid-0"})
    run(CloudResources(cloud.clients()).confirm_gone, record)


def test_recorded_machine_without_tags_is_deleted(
    cloud: MemoryCloud, run: Run, record: ClusterRecord, started: StartedMachine
) -> None:
    """Otherwise it would stay billed, and block the deletion of the network."""
    own = cloud.machines.machines[started.instance_id]
    machine = MachineRecord(
        instance_id=own.instance_id, private_ip=own.private_ip, zone_id=own.zone_id, role="worker"
    )
    theirs = {names.TAG_CLUSTER_UID: "uid-theirs"}
    cloud.machines.machines["i-9"] = dataclasses.replace(own, instance_id="i-9", tags=theirs)
    cloud.machines.machines[own.instance_id] = dataclasses.replace(own, tags={})
    other = machine.model_copy(update={"instance_id": "i-9"})
    add_to_index(cloud, record.model_copy(update={"machines": [machine, other]}))
    with pytest.raises(PermanentError, match=f"machine {own.instance_id}"):
        run(CloudResources(cloud.clients()).confirm_gone, record)
    run(CloudResources(cloud.clients()).delete_machines, record)
    assert list(cloud.machines.machines) == ["i-9"]
    run(CloudResources(cloud.clients()).confirm_gone, record)
