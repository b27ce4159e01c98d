"""Running a node operation through Cloud Assistant."""

import random
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from activities.machine.run_command import query_machine, run_operation, with_package_remedy
from tests.activities.conftest import Run
from tests.world.cloud import MemoryCloud, answer
from tests.world.stocked import PACKAGE
from wdrip.clients.errors import ThrottledError
from wdrip.errors import PermanentError, TemporaryError
from wdrip.nodes.launcher import ExitCode, NodeOperation

OPERATION = NodeOperation(name="etcd", script="echo etcd\n")


def run_to_end(cloud: MemoryCloud) -> str:
    return run_operation(cloud.ecs("alibaba.test"), "i-1", OPERATION)


def test_success_returns_output(cloud: MemoryCloud, run: Run) -> None:
    cloud.machines.answers = [answer(None, status="Running"), answer(0, "healthy")]

    assert run(run_to_end, cloud) == "healthy"
    assert [name for _, name, _ in cloud.machines.commands] == ["etcd"]


@pytest.mark.parametrize("code", [ExitCode.STILL_RUNNING, ExitCode.INTERRUPTED, ExitCode.SCRIPT_DAMAGED])
def test_unfinished_operation_is_attached_to_again(cloud: MemoryCloud, run: Run, code: int) -> None:
    cloud.machines.answers = [answer(code, "half way"), answer(0, "healthy")]

    assert run(run_to_end, cloud) == "healthy"
    first, second = (content for _, _, content in cloud.machines.commands)
    assert first == second


def test_query_sends_all_pieces_again_if_one_was_damaged(cloud: MemoryCloud, run: Run) -> None:
    long = NodeOperation("etcd", f"echo {random.Random(1).randbytes(40_000).hex()}\n")
    cloud.machines.answers = [answer(ExitCode.SCRIPT_DAMAGED), answer(0, "healthy")]

    assert run(query_machine, cloud.machines, "i-1", long, 10).output == "healthy"
    assert [long.script in content for _, _, content in cloud.machines.commands] == [True, True]


def test_failure_is_permanent_and_quotes_the_log(cloud: MemoryCloud, run: Run) -> None:
    cloud.machines.answers = [answer(1, "starting\nbind: address already in use")]

    with pytest.raises(PermanentError, match=r"(?s)etcd on i-1.*code 1.*already in use"):
        run(run_to_end, cloud)


def test_script_that_a_signal_ended_has_failed(cloud: MemoryCloud, run: Run) -> None:
    cloud.machines.answers = [answer(137, "wdrip etcd: finished with exit code 137")]

    with pytest.raises(PermanentError, match="code 137"):
        run(run_to_end, cloud)


def test_corrupted_package_is_permanent_and_says_what_to_do(cloud: MemoryCloud, run: Run) -> None:
    cloud.machines.answers = [answer(ExitCode.PACKAGE_CORRUPTED, "sha256 differs")]

    operation = with_package_remedy(OPERATION, "b", PACKAGE)

    with pytest.raises(PermanentError, match=r"sha256 differs.*wdrip build --upload --kubernetes 1\.20\.2"):
        run(run_operation, cloud.ecs("alibaba.test"), "i-1", operation)


@pytest.mark.parametrize(
    "result",
    [
        answer(ExitCode.DOWNLOAD_FAILED, "403"),
        answer(ExitCode.UPLOAD_FAILED, "503"),
        answer(None, error_code="ClientNotResponse", status="Failed"),
        answer(None, status="Timeout"),
        answer(143, "Terminated"),
    ],
)
def test_unresponsive_machine_is_a_temporary_error(cloud: MemoryCloud, run: Run, result: object) -> None:
    cloud.machines.answers = [result]  # type: ignore[list-item]

    with pytest.raises(TemporaryError, match="etcd on i-1"):
        run(run_to_end, cloud)


def test_endless_operation_fails_at_the_deadline(
    cloud: MemoryCloud, run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("activities.support.waiting.deadline", lambda: datetime.now(UTC) - timedelta(1))
    cloud.machines.answers = [answer(ExitCode.STILL_RUNNING, "still waiting for quorum")] * 10

    with pytest.raises(PermanentError, match=r"waited 0:00:0\d .*etcd on i-1.*still waiting"):
        run(run_to_end, cloud)


def test_throttled_time_does_not_count_against_the_machine(
    cloud: MemoryCloud, run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a restart counts as tried, and the machine is rebooted."""
    patience, send = timedelta(seconds=0.5), cloud.machines.run_command
    cloud.machines.answers = [answer(None, status="Pending"), answer(0, "restarted")]

    def throttled_once(*args: Any, **options: Any) -> str:
        monkeypatch.setattr(cloud.machines, "run_command", send)
        raise ThrottledError("RunCommand is throttled", 2 * patience.total_seconds())

    monkeypatch.setattr(cloud.machines, "run_command", throttled_once)
    assert run(lambda: run_operation(cloud.ecs("alibaba.test"), "i-1", OPERATION, patience)) == "restarted"
