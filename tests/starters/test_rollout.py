"""`wdrip rollout`: ramp, promotion, rollback and rescue while clusters are managed."""

import asyncio

import pytest
from temporalio import workflow

from starters import backup, create, get, rollout
from tests.starters.conftest import Backend, User
from tests.starters.deployments import (
    _SECONDS,
    NEW,
    OLD,
    Output,
    Running,
    clusters_on,
    hide_workers,
    operator,
    running,
    until,
    versions,
)
from tests.world.world import Fault
from wdrip.clients.temporal import worker_deployment
from worker import WORKFLOWS

__all__ = ["operator", "running"]


def line(capsys: Output, build: str) -> str:
    capsys.readouterr()
    assert rollout.main(["status"]) == 0
    return next(line for line in capsys.readouterr().out.splitlines() if line.startswith(build))


@pytest.mark.slow
def test_first_worker_of_a_new_namespace_becomes_current(
    operator: User, running: Running, backend: Backend, name: str, capsys: Output
) -> None:
    with running(OLD):
        assert create.main(["--config", operator.cluster_file(name), "--wait"]) == 0
        found, problems = backend.check_versions(OLD)
        assert found.message == f"version {OLD} is the current version"
        assert problems == []
        until(lambda: clusters_on(capsys, OLD) == [name])
        assert line(capsys, OLD).endswith("takes new workflows")


def test_version_is_ramped_promoted_and_rolled_back(
    operator: User, running: Running, backend: Backend, name: str, capsys: Output
) -> None:
    with running(OLD):
        operator.start_cluster(name)
        with running(NEW):
            assert f"{OLD} is current" in backend.check_versions(NEW)[0].message
            assert "`wdrip rollout ramp`" in line(capsys, NEW)

            assert rollout.main(["ramp", "100"]) == 0
            assert f"100 % of the clusters will move to version {NEW}" in capsys.readouterr().err
            assert rollout.main(["status", "-w", "--timeout", "60"]) == 0
            until(lambda: clusters_on(capsys, NEW) == [name])
            assert "ramping 100 %" in line(capsys, NEW)

            assert rollout.main(["undo"]) == 0
            assert f"{OLD} is current" in capsys.readouterr().err
            until(lambda: clusters_on(capsys, OLD) == [name])

            assert rollout.main(["promote"]) == 0
            assert f"version {NEW} is current" in capsys.readouterr().err
            until(lambda: clusters_on(capsys, NEW) == [name])
            assert "leave its workers running" in line(capsys, OLD)
            assert versions(capsys)[OLD]["mayStop"] is False

            assert rollout.main(["undo"]) == 0
            until(lambda: clusters_on(capsys, OLD) == [name])
            # A second undo does not go forward again.
            assert rollout.main(["undo"]) == 2
            assert "no version before" in capsys.readouterr().err
            assert clusters_on(capsys, OLD) == [name]


@pytest.mark.slow
def test_running_step_delays_the_move_and_is_shown(
    operator: User, running: Running, name: str, capsys: Output
) -> None:
    with running(OLD):
        operator.start_cluster(name)
        operator.world.fail("launch_master", Fault.HANGS)
        operator.world.cluster.scale(2)
        assert operator.world.await_call("launch_master", _SECONDS)
        with running(NEW):
            assert rollout.main(["promote"]) == 0
            assert rollout.main(["status", "-w", "--timeout", "0.1"]) == 1
            assert "after 0.1 s" in capsys.readouterr().err
            until(lambda: f"leave its workers running ({name}: LaunchMaster)" in line(capsys, OLD))
            operator.world.lift_faults()
            assert rollout.main(["status", "-w", "--timeout", "60"]) == 0
            until(lambda: operator.world.cluster.voting() == 2)
            assert operator.world.calls.count("launch_master") == 1


@pytest.mark.slow
def test_clusters_of_a_version_without_a_worker_are_named_everywhere_and_can_be_rescued(
    operator: User,
    running: Running,
    backend: Backend,
    name: str,
    capsys: Output,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with running(OLD):
        operator.start_cluster(name)
    with running(NEW):
        until(lambda: clusters_on(capsys, OLD) == [name])
        # Temporal lists a worker for 75 s after its last poll.
        describe = worker_deployment.describe_queue
        monkeypatch.setattr(worker_deployment, "describe_queue", hide_workers(describe, OLD))
        (problem,) = backend.check_versions(NEW)[1]
        assert OLD in problem
        assert name in problem
        assert versions(capsys)[OLD]["stranded"] is True
        assert "START A WORKER" in line(capsys, OLD)
        assert get.main([]) == 0
        captured = capsys.readouterr()
        assert "Running, not kept" in captured.out
        assert f"version {OLD}" in captured.err
        # Nothing goes to a version without a worker.
        assert rollout.main(["promote"]) == 0
        capsys.readouterr()
        assert rollout.main(["undo"]) == 2
        assert f"worker of version {OLD}" in capsys.readouterr().err

        with monkeypatch.context() as still_listed:
            still_listed.setattr(worker_deployment, "describe_queue", describe)
            assert rollout.main(["rescue"]) == 0
            assert "75 s" in capsys.readouterr().err
        assert clusters_on(capsys, OLD) == [name]
        assert rollout.main(["rescue"]) == 0
        assert f"{name}: moved to version {NEW}" in capsys.readouterr().err
        until(lambda: clusters_on(capsys, NEW) == [name])
        operator.world.cluster.scale(2)
        until(lambda: operator.world.cluster.voting() == 2)
        assert operator.world.cluster.broken_rules == []
        assert backup.main(["-n", name]) == 0, "a new workflow starts on the current version"


@workflow.defn(name="Cluster", sandboxed=False)
class _AnotherCode:
    """A `Cluster` workflow that cannot continue what wdrip's has begun."""

    @workflow.run
    async def run(self, state: dict[str, object]) -> None:
        await asyncio.sleep(3600)


@pytest.mark.slow
def test_workflow_that_cannot_be_rescued_stays_on_its_version(
    backend: Backend,
    operator: User,
    running: Running,
    name: str,
    capsys: Output,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with running(OLD):
        operator.start_cluster(name)
    describe = worker_deployment.describe_queue
    monkeypatch.setattr("worker.WORKFLOWS", [_AnotherCode])
    with running(NEW):
        assert rollout.main(["promote"]) == 0
        monkeypatch.setattr(worker_deployment, "describe_queue", hide_workers(describe, OLD))
        until(lambda: clusters_on(capsys, OLD) == [name])
        with monkeypatch.context() as impatient:
            impatient.setattr("starters.client.worker_versions._PROPAGATION_SECONDS", 5)
            assert rollout.main(["rescue"]) == 1
        assert f"{name}: version {NEW} cannot" in capsys.readouterr().err
    monkeypatch.setattr("worker.WORKFLOWS", WORKFLOWS)
    monkeypatch.setattr(worker_deployment, "describe_queue", describe)
    with running(OLD):
        assert rollout.main(["undo"]) == 0
        operator.world.cluster.scale(2)
        until(lambda: operator.world.cluster.voting() == 2)
        assert clusters_on(capsys, OLD) == [name]


def test_bad_input_is_refused_in_a_line(
    operator: User, running: Running, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("starters.client.worker_versions._PROPAGATION_SECONDS", 0)
    with running(OLD):
        for arguments, message in (
            (["ramp", "0"], "is not in the range"),
            (["ramp", "10"], "is newer"),
            (["promote", "--build-id", "0.9.9"], f"0.9.9; it knows {OLD}"),
            (["promote", "--build-id", OLD], "already current"),
            (["undo"], "no version before"),
        ):
            assert rollout.main(arguments) == 2
            captured = capsys.readouterr().err.splitlines()
            assert message in captured[-1]
