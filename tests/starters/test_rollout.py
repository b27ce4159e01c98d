"""`wdrip rollout`: ramp, promotion, rollback and rescue while clusters are managed."""

import asyncio
import re
from dataclasses import replace

import pytest
from temporalio import workflow

from starters import backup, create, get, rollout
from starters.cli import main
from tests.advice.follow import find_arguments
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
from wdrip.models.deployment import VersionState
from worker import WORKFLOWS

__all__ = ["operator", "running"]


def line(capsys: Output, build: str) -> str:
    capsys.readouterr()
    assert rollout.main(["status"]) == 0
    return next(line for line in capsys.readouterr().out.splitlines() if line.startswith(build))


@pytest.mark.long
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
            logged = backend.check_versions(NEW)[0].message
            assert f"{OLD} is current" in logged
            assert main(find_arguments(line(capsys, NEW), "wdrip rollout ramp", {"PERCENT": 100})) == 0
            assert f"100 % of the clusters will move to version {NEW}" in capsys.readouterr().err
            assert rollout.main(["status", "-w", "--timeout", "60"]) == 0
            until(lambda: clusters_on(capsys, NEW) == [name])
            ramping = line(capsys, NEW)
            assert "ramping 100 %" in ramping

            assert main(find_arguments(ramping, "wdrip rollout undo")) == 0
            assert f"{OLD} is current" in capsys.readouterr().err
            until(lambda: clusters_on(capsys, OLD) == [name])

            assert main(find_arguments(logged, "wdrip rollout promote")) == 0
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


@pytest.mark.long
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


@pytest.mark.long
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
        assert main(find_arguments(problem, "wdrip rollout promote")) == 0
        # Nothing goes to a version without a worker.
        capsys.readouterr()
        assert rollout.main(["undo"]) == 2
        assert f"worker of version {OLD}" in capsys.readouterr().err

        with monkeypatch.context() as still_listed:
            still_listed.setattr(worker_deployment, "describe_queue", describe)
            assert rollout.main(["rescue"]) == 0
            assert "75 s" in capsys.readouterr().err
        assert clusters_on(capsys, OLD) == [name]
        assert main(find_arguments(problem, "wdrip rollout rescue")) == 0
        assert f"{name}: moved to version {NEW}" in capsys.readouterr().err
        until(lambda: clusters_on(capsys, NEW) == [name])
        operator.world.cluster.scale(2)
        until(lambda: operator.world.cluster.voting() == 2)
        assert operator.world.cluster.broken_rules == []
        assert backup.main(["-n", name]) == 0, "a new workflow starts on the current version"


def roll_out(capsys: Output, arguments: str) -> None:
    """Ramp or promote `NEW`, and wait until Temporal shows that."""
    assert rollout.main(arguments.split()) == 0
    state = VersionState.CURRENT if arguments == "promote" else VersionState.RAMPING
    until(lambda: versions(capsys)[NEW]["state"] == state)


@pytest.mark.long
def test_a_ramp_is_promoted_or_ended_as_its_line_advises(
    operator: User, running: Running, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    with running(OLD), running(NEW):
        roll_out(capsys, "ramp 10")
        with monkeypatch.context() as stopped:
            describe = hide_workers(worker_deployment.describe_queue, NEW)
            stopped.setattr(worker_deployment, "describe_queue", describe)
            assert main(find_arguments(line(capsys, NEW), "wdrip rollout undo")) == 0
        until(lambda: versions(capsys)[NEW]["percentage"] is None)
        roll_out(capsys, "ramp 10")
        assert rollout.main(["status", "--context", "local"]) == 0
        assert "`wdrip --context local rollout promote`" in capsys.readouterr().out
        assert main(find_arguments(line(capsys, NEW), "wdrip rollout promote")) == 0
        until(lambda: "takes new workflows" in line(capsys, NEW))


@pytest.mark.long
@pytest.mark.parametrize(
    ("rolled_out", "broken", "trouble"),
    [
        ("ramp 100", NEW, "is gone"),
        ("promote", NEW, "fails"),
        ("promote", OLD, "fails"),
        ("ramp 100", OLD, "fails"),
    ],
)
def test_a_cluster_leaves_a_broken_version_as_advised(
    operator, running, name, capsys, monkeypatch, rolled_out, broken, trouble
):
    working = OLD if broken == NEW else NEW
    with running(OLD), running(NEW):
        if broken == NEW:
            roll_out(capsys, rolled_out)
        operator.start_cluster(name)
        until(lambda: clusters_on(capsys, broken) == [name])
    machines = set(operator.world.machines)
    with running(working):
        if broken == OLD:
            roll_out(capsys, rolled_out)
        if trouble == "fails":
            monkeypatch.setattr("starters.client.worker_versions.open_workflows", failing_on(broken))
        else:
            describe = hide_workers(worker_deployment.describe_queue, broken)
            monkeypatch.setattr(worker_deployment, "describe_queue", describe)

        for command in re.findall("`(wdrip [^`]*)`", line(capsys, broken)):
            assert main(find_arguments(command, "wdrip rollout")) == 0

        until(lambda: clusters_on(capsys, working) == [name])
        until(lambda: versions(capsys)[working]["state"] == VersionState.CURRENT)
        assert versions(capsys)[broken]["percentage"] is None
        assert backup.main(["-n", name]) == 0
        assert machines == operator.world.machines.keys()


def failing_on(build: str):
    """List the workflows as Temporal does once several tasks in a row have failed on this version."""

    async def list_workflows(client):
        found = await worker_deployment.open_workflows(client)
        return [replace(one, failing=one.build_id == build) for one in found]

    return list_workflows


@workflow.defn(name="Cluster", sandboxed=False)
class _AnotherCode:
    """A `Cluster` workflow that cannot continue what wdrip's has begun."""

    @workflow.run
    async def run(self, state: dict[str, object]) -> None:
        await asyncio.sleep(3600)


@pytest.mark.long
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
