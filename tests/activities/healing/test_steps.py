"""Steps on any machine: how they fail, and machines that have lost their tags."""

from dataclasses import replace

import pytest

from activities.healing.steps import MachineSteps
from activities.pools.steps import PoolSteps
from activities.store.memory import write_memory
from tests.activities.conftest import Run
from tests.activities.scripted import ScriptedCloud, node_item, pool_item
from tests.activities.step_helpers import (
    cloud,
    indexed,
    outcomes,
    pools,
    record,
    tags,
    task,
)
from wdrip import names
from wdrip.clients.ecs import MachineDisk
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.machine import KnownMachine
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.models.reconcile.stored_memory import StoredMemory

__all__ = ["cloud", "pools", "record"]


def test_network_error_is_raised_instead_of_recorded(
    cloud: ScriptedCloud, run: Run, pools: PoolSteps, record: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fails(pool: str, desired: int) -> None:
        raise TemporaryError(f"{pool} {desired}: no answer")

    monkeypatch.setattr(cloud.api, "set_desired_capacity", fails)
    with pytest.raises(TemporaryError):
        run(pools.set_desired, task(record, StepKind.SET_DESIRED, node_pool="p", desired=2))


def test_refusal_is_recorded_with_its_reason(
    cloud: ScriptedCloud, run: Run, pools: PoolSteps, record: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fails(pool: str, desired: int) -> None:
        raise PermanentError(f"{pool} {desired}: refused")

    monkeypatch.setattr(cloud.api, "set_desired_capacity", fails)
    (attempt,) = run(pools.set_desired, task(record, StepKind.SET_DESIRED, node_pool="p", desired=2)).attempts
    assert (attempt.outcome, attempt.detail) == (Outcome.FAILED, "p 2: refused")


def untagged_worker(cloud: ScriptedCloud, record: ClusterRecord) -> str:
    """Name of the Node of a worker whose tags are missing."""
    machine = cloud.machines.add("i-w", tags(record), names.ROLE_WORKER, "p")
    cloud.machines.machines["i-w"] = replace(machine, tags={})
    cloud.api.pools["p"] = pool_item(desired=0)
    node = names.node_name(machine.private_ip, "i-w")
    cloud.api.node_items[node] = node_item(node)
    return node


def test_untagged_machine_and_its_node_are_not_deleted(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    node = untagged_worker(cloud, record)
    machines, pools = MachineSteps(cloud.clients()), PoolSteps(cloud.clients())
    for step, activity in (
        (task(record, StepKind.DELETE_MACHINE, instance_id="i-w"), machines.delete_machine),
        (task(record, StepKind.DELETE_NODE, instance_id="i-w", node_name=node), machines.delete_node),
        (task(record, StepKind.SHRINK_POOL, node_pool="p", instance_ids=("i-w",)), pools.shrink_pool),
    ):
        (attempt,) = run(activity, step).attempts
        assert attempt.outcome is Outcome.FAILED
    assert "i-w" in cloud.machines.machines
    assert cloud.api.changes == []


def test_node_is_deleted_once_its_machine_is_gone(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    node = untagged_worker(cloud, record)
    del cloud.machines.machines["i-w"]
    step = task(record, StepKind.DELETE_NODE, instance_id="i-w", node_name=node)
    assert outcomes(run(MachineSteps(cloud.clients()).delete_node, step)) == [("i-w", Outcome.DONE)]
    assert cloud.api.changes == [("delete node", node)]


def test_missing_tags_are_restored(cloud: ScriptedCloud, run: Run, record: ClusterRecord) -> None:
    untagged_worker(cloud, record)
    own = indexed(cloud, record.model_copy(update={"vpc_id": "vpc-1"}))
    steps = MachineSteps(cloud.clients())
    step = task(own, StepKind.TAG_MACHINES, node_pool="p", instance_ids=("i-w",))
    assert outcomes(run(steps.tag_machines, step)) == [("i-w", Outcome.DONE)]
    worker = {names.TAG_ROLE: names.ROLE_WORKER, names.TAG_NODE_POOL: "p"}
    assert cloud.machines.machines["i-w"].tags == {**tags(record), **worker}


@pytest.mark.parametrize("left", [{}, {names.TAG_SPEC: "a-b-c-d.e"}])
def test_spec_and_disk_tags_are_restored_from_the_memory(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, left: dict[str, str]
) -> None:
    untagged_worker(cloud, record)
    cloud.machines.tag_instances(["i-w"], left)
    own, at = indexed(cloud, record.model_copy(update={"vpc_id": "vpc-1"})), record.created
    known = KnownMachine(
        role=names.ROLE_WORKER, node_pool="p", created=at, seen=at, spec="a-b-c-d.e", data_disks=2
    )
    stored = StoredMemory(cluster_uid=own.uid, version=1, at=at, memory=Memory(machines={"i-w": known}))
    write_memory(cloud.clients(), own.key, stored)
    step = task(own, StepKind.TAG_MACHINES, node_pool="p", instance_ids=("i-w",))
    run(MachineSteps(cloud.clients()).tag_machines, step)
    assert cloud.machines.machines["i-w"].tags[names.TAG_SPEC] == known.spec
    assert cloud.machines.machines["i-w"].data_disks == 2


@pytest.mark.parametrize("tag", [{names.TAG_DATA_DISKS: "1"}, {}], ids=["tagged", "tag lost"])
def test_healing_finds_the_data_disks_and_never_takes_them_for_blank(cloud, run, record, monkeypatch, tag):
    disks = []
    cloud.api.pools["p"] = pool_item()
    cloud.machines.add("i-w", tags(record) | tag, names.ROLE_WORKER, "p")
    cloud.machines.own_disks = lambda _: [MachineDisk("d-1", "/mnt/data", 20, True, "")]

    def refuse(listed, _serials):
        disks.extend(listed)
        raise PermanentError("it has data")

    monkeypatch.setattr("wdrip.nodes.operations.prepare_disks", refuse)
    step = task(record, StepKind.JOIN_WORKER, instance_id="i-w")
    assert outcomes(run(MachineSteps(cloud.clients()).join_worker, step)) == [("i-w", Outcome.FAILED)]
    assert disks == [("d-1", "/mnt/data", False)]
    assert cloud.machines.machines["i-w"].data_disks == 1


@pytest.mark.parametrize(
    ("vpc", "left", "text"),
    [
        ("vpc-2", {}, "not in the cluster's VPC"),
        ("vpc-1", {names.TAG_CLUSTER_UID: "another"}, "another cluster's tags"),
    ],
)
def test_only_the_clusters_own_machines_are_tagged(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, vpc: str, left: dict[str, str], text: str
) -> None:
    untagged_worker(cloud, record)
    cloud.machines.machines["i-w"] = replace(cloud.machines.machines["i-w"], tags=left, vpc_id=vpc)
    own = indexed(cloud, record.model_copy(update={"vpc_id": "vpc-1"}))
    step = task(own, StepKind.TAG_MACHINES, node_pool="p", instance_ids=("i-w", "i-gone"))
    first, gone = run(MachineSteps(cloud.clients()).tag_machines, step).attempts
    assert (first.outcome, gone.outcome) == (Outcome.FAILED, Outcome.FAILED)
    assert text in first.detail
    assert cloud.machines.machines["i-w"].tags == left
