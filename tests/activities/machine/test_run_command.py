"""A node operation, carried out to its end whatever the machine answers."""

from datetime import timedelta
from typing import Any

import pytest

from activities.machine.run_command import run_operation
from tests.activities.conftest import Run
from tests.world.cloud import MemoryCloud, answer
from wdrip.clients.errors import ThrottledError
from wdrip.errors import PermanentError, TemporaryError
from wdrip.nodes.exit_codes import ExitCode
from wdrip.nodes.launcher import NodeOperation

OPERATION = NodeOperation(name="etcd", script="echo etcd\n")


def carried_out(cloud: MemoryCloud) -> str:
    return run_operation(cloud.ecs("alibaba.test"), "i-1", OPERATION)


def test_the_output_of_a_success_is_returned(cloud: MemoryCloud, run: Run) -> None:
    cloud.machines.answers = [answer(None, status="Running"), answer(0, "healthy")]

    assert run(carried_out, cloud) == "healthy"
    assert [name for _, name, _ in cloud.machines.commands] == ["etcd"]


@pytest.mark.parametrize("code", [ExitCode.STILL_RUNNING, ExitCode.INTERRUPTED])
def test_what_is_not_over_is_attached_to_again_with_the_same_command(
    cloud: MemoryCloud, run: Run, code: int
) -> None:
    cloud.machines.answers = [answer(code, "half way"), answer(0, "healthy")]

    assert run(carried_out, cloud) == "healthy"
    first, second = (content for _, _, content in cloud.machines.commands)
    assert first == second


def test_a_failure_is_permanent_and_shows_the_end_of_the_log(cloud: MemoryCloud, run: Run) -> None:
    cloud.machines.answers = [answer(1, "starting\nbind: address already in use")]

    with pytest.raises(PermanentError, match=r"(?s)etcd on i-1: failed with exit code 1.*already in use"):
        run(carried_out, cloud)


def test_a_corrupted_package_is_permanent_and_names_the_remedy(cloud: MemoryCloud, run: Run) -> None:
    cloud.machines.answers = [answer(ExitCode.PACKAGE_CORRUPTED, "sha256 differs")]

    with pytest.raises(PermanentError, match="wdrip build --upload"):
        run(carried_out, cloud)


@pytest.mark.parametrize(
    "result",
    [
        answer(ExitCode.DOWNLOAD_FAILED, "403"),
        answer(ExitCode.UPLOAD_FAILED, "503"),
        answer(None, error_code="ClientNotResponse", status="Failed"),
        answer(None, status="Timeout"),
    ],
)
def test_a_machine_that_does_not_answer_is_asked_again_later(
    cloud: MemoryCloud, run: Run, result: object
) -> None:
    cloud.machines.answers = [result]  # type: ignore[list-item]

    with pytest.raises(TemporaryError, match="etcd on i-1"):
        run(carried_out, cloud)


def test_an_operation_without_end_is_given_up_at_the_deadline(cloud: MemoryCloud, run_late: Run) -> None:
    cloud.machines.answers = [answer(ExitCode.STILL_RUNNING, "still waiting for quorum")] * 10**6

    with pytest.raises(PermanentError, match=r"waited 0:00:0\d for etcd on i-1; last seen: still waiting"):
        run_late(carried_out, cloud)


def test_a_machine_that_a_throttled_cloud_did_not_ask_has_all_its_time_afterwards(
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
