"""The last check before a recovery's first disruptive stage."""

from typing import Any

import pytest

from activities.recovery.old_machines import RecoveryPreflight
from tests.activities.recovery.offers import UNHEALTHY_REPORT
from tests.activities.recovery.recoveries import ATTEMPT, Recovery
from tests.activities.step_helpers import REPORT
from wdrip import names
from wdrip.clients.errors import ThrottledError
from wdrip.errors import QuorumBackError, TemporaryError


@pytest.fixture(autouse=True)
def two_masters(recovery: Recovery) -> None:
    for name in ("i-m1", "i-m2"):
        recovery.add(name, names.ROLE_MASTER)


def stop_responding(recovery: Recovery, monkeypatch: pytest.MonkeyPatch) -> None:
    """No machine starts a command, and the wait for that is short."""
    recovery.cloud.machines.silent = True
    monkeypatch.setattr("activities.machine.run_command.START_SECONDS", 0.01)


def check(recovery: Recovery) -> str:
    """What ends the recovery; empty while nothing does."""
    new = recovery.add("i-new", names.ROLE_COMING, recovery=ATTEMPT)
    try:
        recovery.run(
            RecoveryPreflight(recovery.cloud.clients()).confirm_quorum_lost,
            recovery.task(recovery.back_up(), new),
        )
    except QuorumBackError as error:
        return str(error)
    return ""


def test_healthy_members_end_the_recovery_even_if_the_api_server_is_down(
    recovery: Recovery,
) -> None:
    recovery.cloud.api.down, recovery.cloud.machines.report = 99, REPORT
    assert "2 of 2 voters" in check(recovery)


def test_responding_api_server_ends_the_recovery(recovery: Recovery, monkeypatch: pytest.MonkeyPatch) -> None:
    stop_responding(recovery, monkeypatch)
    assert "API server" in check(recovery)


@pytest.mark.parametrize("silent", [True, False], ids=["no response", "unhealthy members"])
def test_recovery_continues_without_evidence_of_a_quorum(
    recovery: Recovery, silent: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    recovery.cloud.api.down, recovery.cloud.machines.report = 99, UNHEALTHY_REPORT
    if silent:
        stop_responding(recovery, monkeypatch)
    assert check(recovery) == ""


def test_throttled_cloud_is_retried(recovery: Recovery, monkeypatch: pytest.MonkeyPatch) -> None:
    """The one master that could be asked may be the isolated one."""
    recovery.cloud.api.down, recovery.cloud.machines.report = 99, UNHEALTHY_REPORT
    ask = recovery.cloud.machines.run_command

    def throttled(instance_id: str, *args: Any, **options: Any) -> str:
        if instance_id == "i-m2":
            raise ThrottledError("RunCommand is throttled")
        return ask(instance_id, *args, **options)

    monkeypatch.setattr(recovery.cloud.machines, "run_command", throttled)
    with pytest.raises(TemporaryError, match="RunCommand is throttled"):
        check(recovery)
