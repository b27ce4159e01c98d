"""Machines whose Cloud Assistant starts no command: how long they are tried, and what is reported."""

import dataclasses
import threading
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from temporalio import activity
from temporalio.testing import ActivityEnvironment

from activities.healing.steps import MachineSteps
from activities.machine import lookup, run_command
from activities.machine.etcd_members import MasterReports, query_masters
from activities.machine.run_command import DELIVERY_TIMEOUT, run_operation
from tests.activities.conftest import Run
from tests.activities.scripted import ScriptedCloud
from tests.activities.step_helpers import REPORT, indexed, tags, task
from tests.world.cloud import MemoryCloud, answer
from tests.world.stocked import stock
from wdrip import names
from wdrip.clients.ecs_assistant import CommandResult
from wdrip.clients.errors import CredentialsError
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import MachineState
from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.cause import Cause
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.nodes.launcher import ExitCode, NodeOperation
from wdrip.nodes.operations import restart_services

OPERATION = NodeOperation(name="restart", script="echo restarted\n")
NO_MEMBERS = (
    REPORT[: REPORT.index("{")] + '{"members": null, "endpoints": []}\n' + REPORT[REPORT.rindex("-----END") :]
)
ISOLATED = REPORT.replace('"health": true', '"health": false')
"""The report of a master that is cut off from the others: it sees no quorum."""


@pytest.fixture(autouse=True)
def simulated_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """Time passes only in pauses, and for each thread separately, so the host's speed does not matter."""
    thread, start = threading.local(), datetime.now(UTC)

    def elapsed() -> float:
        return getattr(thread, "seconds", 0.0)

    def pause(seconds: float) -> None:
        thread.seconds = elapsed() + seconds

    monkeypatch.setattr(activity, "wait_for_cancelled_sync", pause)
    monkeypatch.setattr(lookup, "monotonic", elapsed)
    monkeypatch.setattr(run_command, "monotonic", elapsed)
    monkeypatch.setattr(run_command, "datetime", Mock(now=lambda _: start + timedelta(seconds=elapsed())))


@pytest.fixture
def scripted(tmp_path: Path) -> ScriptedCloud:
    made = ScriptedCloud(tmp_path)
    stock(made)
    made.machines.report = REPORT
    return made


def scheduled_ago(age: timedelta) -> Run:
    """Run an activity method that was scheduled so long ago, far from its deadline."""
    environment = ActivityEnvironment()
    environment.info = dataclasses.replace(
        environment.info,
        scheduled_time=run_command.datetime.now(UTC) - age,
        schedule_to_close_timeout=timedelta(minutes=10),
        start_to_close_timeout=timedelta(minutes=10),
    )
    return environment.run


def restart(cloud: MemoryCloud) -> str:
    return run_operation(cloud.ecs("alibaba.test"), "i-1", OPERATION, start_within=DELIVERY_TIMEOUT)


# Restarting.


@pytest.mark.parametrize(
    "result",
    [
        answer(None, status="Pending"),
        answer(None, status="Aborted", error_code="DeliveryTimeout"),
        answer(None, status="Failed", error_code="ClientNotResponse"),
    ],
)
def test_command_that_never_starts_fails_after_a_minute(cloud: MemoryCloud, result: CommandResult) -> None:
    assert timedelta(seconds=60) == DELIVERY_TIMEOUT
    cloud.machines.answers = [result] * 10
    with pytest.raises(PermanentError, match=r"i-1: .*did not start") as raised:
        scheduled_ago(DELIVERY_TIMEOUT - timedelta(seconds=0.5))(_until_permanent, cloud)
    assert Cause.from_error(raised.value).unresponsive


@pytest.mark.parametrize(
    ("result", "is_unresponsive"),
    [(None, True), (answer(None, status="Pending"), True), (answer(None, status="Running"), False)],
)
def test_a_deadline_counts_against_a_machine_only_if_it_took_no_command(
    cloud: MemoryCloud, run_late: Run, monkeypatch, result: CommandResult | None, *, is_unresponsive: bool
) -> None:
    monkeypatch.setattr(cloud.machines, "command_result", lambda *_: result)
    with pytest.raises(PermanentError, match="waited") as raised:
        run_late(lambda: run_operation(cloud.machines, "i-1", restart_services()))
    assert Cause.from_error(raised.value).unresponsive == is_unresponsive


@pytest.mark.parametrize("status", ["Starting", "Stopped", "Running"])
def test_a_machine_that_does_not_come_up_counts_as_unresponsive(run_late: Run, monkeypatch, status) -> None:
    monkeypatch.setattr(lookup, "STOPPED_SECONDS", -1)
    ecs = Mock(instance=lambda _: Mock(status=status), assistant_ready=lambda _: False)
    with pytest.raises(PermanentError) as raised:
        run_late(lambda: lookup.await_running(ecs, "i-1"))
    assert Cause.from_error(raised.value).unresponsive


def _until_permanent(cloud: MemoryCloud) -> str:
    """Retry after a pause, as Temporal does."""
    while True:
        try:
            return restart(cloud)
        except TemporaryError:
            activity.wait_for_cancelled_sync(0.2)


def test_started_command_may_run_beyond_the_delivery_timeout(cloud: MemoryCloud) -> None:
    running = answer(None, status="Running")
    attached = answer(ExitCode.STILL_RUNNING)
    cloud.machines.answers = [running, running, attached, running, answer(0, "restarted")]
    assert scheduled_ago(DELIVERY_TIMEOUT - timedelta(milliseconds=100))(restart, cloud) == "restarted"


def test_restarting_services_fails_on_a_hung_machine(scripted: ScriptedCloud, record: ClusterRecord) -> None:
    scripted.machines.add("i-m1", tags(record), names.ROLE_MASTER)
    scripted.machines.hung = {"i-m1"}
    step = task(indexed(scripted, record), StepKind.RESTART_SERVICES, instance_id="i-m1")
    (attempt,) = scheduled_ago(DELIVERY_TIMEOUT)(
        MachineSteps(scripted.clients()).restart_services, step
    ).attempts
    assert attempt.outcome is Outcome.FAILED
    assert "did not start" in attempt.detail


# Rebooting.


@pytest.mark.parametrize("dead", [False, True])
def test_reboot_succeeds_even_if_the_machine_does_not_respond(
    scripted: ScriptedCloud, run: Run, record: ClusterRecord, dead: bool
) -> None:
    scripted.machines.add("i-m1", tags(record), names.ROLE_MASTER)
    scripted.machines.hung, scripted.machines.dead = {"i-m1"}, dead
    step = task(indexed(scripted, record), StepKind.REBOOT, instance_id="i-m1")
    (attempt,) = run(MachineSteps(scripted.clients()).reboot, step).attempts
    assert scripted.machines.rebooted == ["i-m1"]
    assert attempt.outcome is Outcome.DONE
    assert ("is not responding" in attempt.detail) is dead


# Querying.


def query(cloud: ScriptedCloud, run: Run, count: int, **options: bool) -> MasterReports:
    states = []
    for number in range(1, count + 1):
        made = cloud.machines.add(f"i-m{number}", {}, names.ROLE_MASTER)
        states.append(
            MachineState(
                instance_id=made.instance_id,
                private_ip=made.private_ip,
                zone_id=made.zone_id,
                role=names.ROLE_MASTER,
                status="Running",
                created=datetime(2026, 1, number, tzinfo=UTC),
            )
        )
    found: Any = run(lambda ecs: query_masters(ecs, states, **options), cloud.ecs("alibaba.test"))
    assert isinstance(found, MasterReports)
    return found


def test_all_masters_are_asked_when_one_may_be_cut_off(scripted: ScriptedCloud, run: Run) -> None:
    assert query(scripted, run, 3, at_once=True).machines == ("i-m1", "i-m2", "i-m3")


def test_only_the_oldest_master_is_queried_if_it_reports_a_quorum(scripted: ScriptedCloud, run: Run) -> None:
    found = query(scripted, run, 2)
    assert [member.health for member in found.members or ()] == [Health.HEALTHY] * 2
    assert found.machines == ("i-m1",)


def test_a_joining_master_is_not_asked_first_even_if_it_looks_oldest(
    scripted: ScriptedCloud, run: Run
) -> None:
    assert query(scripted, run, 2, joined=("i-m2",)).machines == ("i-m2",)


def test_hung_masters_are_not_listed_as_responding(scripted: ScriptedCloud, run: Run) -> None:
    scripted.machines.hung = {f"i-m{number}" for number in range(1, 8)}
    assert query(scripted, run, 7) == MasterReports(None, ())


def test_one_responding_master_of_seven_is_enough(scripted: ScriptedCloud, run: Run) -> None:
    scripted.machines.hung = {f"i-m{number}" for number in range(1, 7)}
    found = query(scripted, run, 7)
    assert len(found.members or ()) == 2
    assert found.machines == ("i-m7",)


def test_machines_count_as_responding_even_if_their_etcd_does_not(scripted: ScriptedCloud, run: Run) -> None:
    scripted.machines.report = NO_MEMBERS
    assert query(scripted, run, 3) == MasterReports(None, ("i-m1", "i-m2", "i-m3"))


def test_report_with_a_quorum_is_preferred_to_the_oldest_masters(scripted: ScriptedCloud, run: Run) -> None:
    scripted.machines.reports = {"i-m1": ISOLATED}
    found = query(scripted, run, 2)
    assert [member.health for member in found.members or ()] == [Health.HEALTHY] * 2
    assert found.machines == ("i-m1", "i-m2")


def test_oldest_masters_report_is_used_if_none_has_a_quorum(scripted: ScriptedCloud, run: Run) -> None:
    scripted.machines.report = ISOLATED
    found = query(scripted, run, 2)
    assert [member.health for member in found.members or ()] == [Health.UNHEALTHY] * 2


def test_lapsed_credentials_say_nothing_about_a_machine(cloud: MemoryCloud, run: Run) -> None:
    lapse = CredentialsError("credentials.uri", "the token has expired", "renew it")
    assert run(
        run_command.query_machine, Mock(run_command=Mock(side_effect=lapse)), "i-1", OPERATION, 10
    ).refused
    # For longer than a machine may stay silent.
    sends = iter([lapse] * 70)
    send = cloud.machines.run_command

    def run_command_later(*arguments: Any, **more: Any) -> str:
        if error := next(sends, None):
            raise error
        return send(*arguments, **more)

    cloud.machines.run_command = run_command_later
    cloud.machines.answers = [answer(0, "restarted")]
    assert run(run_operation, cloud.machines, "i-1", OPERATION, DELIVERY_TIMEOUT) == "restarted"
