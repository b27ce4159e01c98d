"""Machines whose Cloud Assistant takes nothing up: how long they are tried, and what is said of them."""

import dataclasses
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from temporalio import activity
from temporalio.testing import ActivityEnvironment

from activities.healing import steps as machines
from activities.healing.steps import MachineSteps
from activities.machine import etcd_members as membership
from activities.machine.etcd_members import MasterReports, query_masters
from activities.machine.run_command import DELIVERY_TIMEOUT, run_operation
from tests.activities.conftest import Run
from tests.activities.scripted import ScriptedCloud
from tests.activities.step_helpers import REPORT, indexed, tags, task
from tests.world.cloud import MemoryCloud, answer
from tests.world.stocked import stock
from wdrip import names
from wdrip.clients.ecs import CommandResult
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import MachineState
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Outcome
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.nodes.exit_codes import ExitCode
from wdrip.nodes.launcher import NodeOperation

OPERATION = NodeOperation(name="restart", script="echo restarted\n")
NOBODY = (
    REPORT[: REPORT.index("{")] + '{"members": null, "endpoints": []}\n' + REPORT[REPORT.rindex("-----END") :]
)
ISOLATED = REPORT.replace('"health": true', '"health": false')
"""As the one prints it that is cut off from the others: it knows of no quorum."""


@pytest.fixture
def scripted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ScriptedCloud:
    monkeypatch.setattr(membership, "QUERY_SECONDS", 1)
    monkeypatch.setattr(machines, "RESPONSE_SECONDS", 1)
    made = ScriptedCloud(tmp_path)
    stock(made)
    made.machines.report = REPORT
    return made


def after(age: timedelta) -> Run:
    """Run an activity method that was scheduled so long ago, far from its deadline."""
    environment = ActivityEnvironment()
    environment.info = dataclasses.replace(
        environment.info,
        scheduled_time=datetime.now(UTC) - age,
        schedule_to_close_timeout=timedelta(minutes=10),
        start_to_close_timeout=timedelta(minutes=10),
    )
    return environment.run


def restarted(cloud: MemoryCloud) -> str:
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
def test_a_command_that_nobody_takes_up_fails_after_a_minute(
    cloud: MemoryCloud, result: CommandResult
) -> None:
    assert timedelta(seconds=60) == DELIVERY_TIMEOUT
    cloud.machines.answers = [result] * 10
    with pytest.raises(PermanentError, match="restart on i-1: Cloud Assistant did not start it within 60"):
        after(DELIVERY_TIMEOUT - timedelta(seconds=0.5))(_until_permanent, cloud)


def _until_permanent(cloud: MemoryCloud) -> str:
    """As Temporal repeats it: not at once."""
    while True:
        try:
            return restarted(cloud)
        except TemporaryError:
            activity.wait_for_cancelled_sync(0.2)


def test_a_command_that_was_taken_up_may_last(cloud: MemoryCloud) -> None:
    running = answer(None, status="Running")
    attached = answer(ExitCode.STILL_RUNNING)
    cloud.machines.answers = [running, running, attached, running, answer(0, "restarted")]
    assert after(DELIVERY_TIMEOUT - timedelta(milliseconds=100))(restarted, cloud) == "restarted"


def test_a_hung_machine_has_failed_to_restart_its_services(
    scripted: ScriptedCloud, record: ClusterRecord
) -> None:
    scripted.machines.add("i-m1", tags(record), names.ROLE_MASTER)
    scripted.machines.hung = {"i-m1"}
    step = task(indexed(scripted, record), StepKind.RESTART_SERVICES, instance_id="i-m1")
    (attempt,) = after(DELIVERY_TIMEOUT)(MachineSteps(scripted.clients()).restart_services, step).attempts
    assert attempt.outcome is Outcome.FAILED
    assert "did not start it within 60 s" in attempt.detail


# Rebooting.


@pytest.mark.parametrize("dead", [False, True])
def test_a_machine_that_runs_again_was_rebooted_whether_it_answers_or_not(
    scripted: ScriptedCloud, run: Run, record: ClusterRecord, dead: bool
) -> None:
    scripted.machines.add("i-m1", tags(record), names.ROLE_MASTER)
    scripted.machines.hung, scripted.machines.dead = {"i-m1"}, dead
    step = task(indexed(scripted, record), StepKind.REBOOT, instance_id="i-m1")
    (attempt,) = run(MachineSteps(scripted.clients()).reboot, step).attempts
    assert scripted.machines.rebooted == ["i-m1"]
    assert attempt.outcome is Outcome.DONE
    assert ("is not responding" in attempt.detail) is dead


# Looking.


def heard(cloud: ScriptedCloud, run: Run, count: int, **options: bool) -> MasterReports:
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
    assert heard(scripted, run, 3, at_once=True).machines == ("i-m1", "i-m2", "i-m3")


def test_while_the_first_knows_of_a_quorum_nobody_else_is_asked(scripted: ScriptedCloud, run: Run) -> None:
    found = heard(scripted, run, 2)
    assert [each.health for each in found.members or ()] == [Health.HEALTHY] * 2
    assert found.machines == ("i-m1",)


def test_silent_masters_are_known_by_name(scripted: ScriptedCloud, run: Run) -> None:
    scripted.machines.hung = {f"i-m{number}" for number in range(1, 8)}
    assert heard(scripted, run, 7) == MasterReports(None, ())


def test_the_last_of_seven_speaks_for_all(scripted: ScriptedCloud, run: Run) -> None:
    scripted.machines.hung = {f"i-m{number}" for number in range(1, 7)}
    found = heard(scripted, run, 7)
    assert len(found.members or ()) == 2
    assert found.machines == ("i-m7",)


def test_machines_that_answer_although_no_etcd_does_are_not_silent(scripted: ScriptedCloud, run: Run) -> None:
    scripted.machines.report = NOBODY
    assert heard(scripted, run, 3) == MasterReports(None, ("i-m1", "i-m2", "i-m3"))


def test_who_knows_of_a_quorum_is_believed_before_the_oldest(scripted: ScriptedCloud, run: Run) -> None:
    scripted.machines.reports = {"i-m1": ISOLATED}
    found = heard(scripted, run, 2)
    assert [each.health for each in found.members or ()] == [Health.HEALTHY] * 2
    assert found.machines == ("i-m1", "i-m2")


def test_an_oldest_without_quorum_is_believed_when_no_other_knows_of_one(
    scripted: ScriptedCloud, run: Run
) -> None:
    scripted.machines.report = ISOLATED
    found = heard(scripted, run, 2)
    assert [each.health for each in found.members or ()] == [Health.UNHEALTHY] * 2
