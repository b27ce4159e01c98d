"""What failed while the account was in arrears, or a machine was locked, costs no machine afterwards."""

from dataclasses import replace

import pytest

from tests.world.adversarial.cloud_errors import cloud_error
from tests.world.adversarial.history import POOL
from tests.world.adversarial.neighbours.cloud import Ecs
from tests.world.adversarial.neighbours.pods import Storage, Workload
from tests.world.adversarial.reports import MINUTE
from tests.world.adversarial.workloads.history import WorkloadStage
from tests.world.effects import Effects
from wdrip.models.reconcile.step_kind import StepKind


def stop(patch, hosts, lock, code):
    """Stop the machines. Until the patch ends, ECS neither starts nor deletes them, and sells no others."""
    ids, describe = {host.id for host in hosts}, Ecs._instance

    def refuse(*_, **__):
        raise cloud_error(code)

    def with_lock(ecs, machine):
        return replace(describe(ecs, machine), lock=lock if machine.instance_id in ids else "")

    patch.setattr(Ecs, "_instance", with_lock)
    patch.setattr(Effects, "_start", refuse)
    for call in ("run_instance", *(("delete_instance",) if lock else ())):
        patch.setattr(Ecs, call, refuse)
    for host in hosts:
        host.status = "Stopped"


@pytest.mark.parametrize(
    ("lock", "code"),
    [
        ("financial", "InstanceExpired"),
        ("security", "InstanceLockedForSecurity"),
        ("", "InsufficientBalance"),
        ("", "Forbidden.RAM"),
    ],
)
@pytest.mark.parametrize("has_data", [False, True])
def test_a_worker_is_started_again_and_not_deleted(monkeypatch, has_data, lock, code):
    workloads = (Workload("db", POOL, 3, storage=Storage.LOCAL),) if has_data else ()
    with WorkloadStage(1, 3, workloads=workloads) as stage:
        stage.loop.turn()
        before, host = set(stage.cluster.hosts), stage.cluster.workers(POOL)[0]
        with monkeypatch.context() as patch:
            stop(patch, [host], lock, code)
            stage.run(20 * MINUTE)
            assert len(stage.loop.memory.tried(host.id, (StepKind.START_MACHINE,))) >= 3
        stage.run((2 if lock else 11) * MINUTE, until=lambda: host.status == "Running")
        assert host.status == "Running"
        stage.run(15 * MINUTE)
        assert (set(stage.cluster.hosts), stage.loop.memory.held) == (before, ())


@pytest.mark.parametrize(("lock", "code"), [("financial", "InstanceExpired"), ("", "InsufficientBalance")])
def test_a_master_is_started_again_and_not_replaced(monkeypatch, lock, code):
    with WorkloadStage(3, 0) as stage:
        stage.loop.turn()
        before, host = set(stage.cluster.hosts), stage.cluster.masters()[0]
        with monkeypatch.context() as patch:
            stop(patch, [host], lock, code)
            stage.run(20 * MINUTE)
        stage.run(25 * MINUTE)
        assert (set(stage.cluster.hosts), host.status) == (before, "Running")
