"""Maintenance windows hold what can wait, and nothing else."""

from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo, available_timezones

import pytest
from temporalio.worker.workflow_sandbox import RestrictedWorkflowAccessError

from tests.wdrip.planning.masters.certificates import certificates_expiring_in
from tests.world.planes import config
from tests.world.planned import PlannedCluster
from wdrip.errors import InvalidInput
from wdrip.models.base.parsing import read_document
from wdrip.models.cluster.settings import Settings
from wdrip.models.config.maintenance import MaintenanceWindow
from wdrip.models.observation.cluster import Observed
from wdrip.models.reconcile.decision import Settled
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.maintenance_windows import closed_until
from wdrip.planning.masters.status import masters_status
from wdrip.planning.reconcile.decide import decide

GIB = 1024**3
SATURDAYS = MaintenanceWindow(schedule="0 2 * * 6", duration="4h", time_zone="Asia/Shanghai")


def utc(text):
    return datetime.fromisoformat(text).replace(tzinfo=UTC)


@pytest.mark.parametrize(
    ("now", "opens"),
    [
        ("2026-03-06 17:59:59", "2026-03-06 18:00"),
        ("2026-03-06 18:00:00", None),
        ("2026-03-06 21:59:59.5", None),
        ("2026-03-06 22:00:00", "2026-03-13 18:00"),
    ],
)
def test_window_is_open_from_its_start_for_its_duration_in_its_time_zone(now, opens):
    assert closed_until([SATURDAYS], utc(now)) == (opens and utc(opens))


def test_any_open_window_counts_and_no_window_means_always():
    mondays = MaintenanceWindow(schedule="0 0 * * 1", duration="1d")
    assert closed_until([SATURDAYS, mondays], utc("2026-03-09 12:00")) is None
    assert closed_until([SATURDAYS, mondays], utc("2026-03-08 12:00")) == utc("2026-03-09 00:00")
    assert closed_until([], utc("2026-03-08 12:00")) is None


def test_window_opens_on_the_day_on_which_clocks_skip_its_start():
    window = MaintenanceWindow(schedule="30 2 * * 0", duration="1h", time_zone="Europe/Berlin")
    assert closed_until([window], utc("2026-03-28 12:00")) == utc("2026-03-29 01:00")
    assert closed_until([window], utc("2026-03-29 01:59")) is None


@pytest.mark.parametrize("minutes", [30, 60, 90, 240])
@pytest.mark.parametrize(
    ("zone", "schedule", "start"),
    [
        ("Europe/Berlin", "30 2 * * 0", "2027-10-31 00:30"),
        ("Europe/Berlin", "30 1 * * 0", "2027-10-30 23:30"),
        ("Europe/Berlin", "30 2 * * 0", "2027-03-28 01:00"),
        ("Europe/Berlin", "30 1 * * 0", "2027-03-28 00:30"),
        ("Australia/Lord_Howe", "45 1 * * 0", "2027-04-03 14:45"),
    ],
)
def test_window_opens_once_for_its_duration_when_clocks_change(zone, schedule, start, minutes):
    window = MaintenanceWindow(schedule=schedule, duration=f"{minutes}m", time_zone=zone)
    times = {minute: utc(start) + timedelta(minutes=minute) for minute in range(-120, 480, 5)}
    open_at = [minute for minute, time in times.items() if closed_until([window], time) is None]
    assert open_at == list(range(0, minutes, 5))


@pytest.mark.parametrize(
    ("field", "written", "stored"),
    [
        ("schedule", "0 2 * * 7", "0 2 * * 0"),
        ("schedule", "0 2 * * SAT,sun", "0 2 * * 6,0"),
        ("schedule", "7 7 7 Jan-JUL mon-fri", "7 7 7 1-7 1-5"),
        ("schedule", "0 2 * * FRI-SUN", "0 2 * * 0,5,6"),
        ("schedule", "0 2 * * SUN-SUN", "0 2 * * 0-0"),
        ("schedule", "0 2 * * 2-7/2", "0 2 * * 2,4,6"),
        ("schedule", "0 2 * * */7", "0 2 * * */7"),
        ("schedule", "@weekly", "0 0 * * 0"),
        ("timeZone", "PRC", "Asia/Shanghai"),
        ("timeZone", "Asia/Shanghai\r", "Asia/Shanghai"),
    ],
)
def test_window_is_stored_in_its_usual_spelling(field, written, stored):
    window = read_document(MaintenanceWindow, {"schedule": "0 2 * * 6", field: written})
    assert window.model_dump()[field] == stored


@pytest.mark.parametrize(("written", "hours"), [("3600s", 1), ("1.5d", 36), ("90m", 1.5)])
def test_duration_may_have_any_unit(written, hours):
    window = read_document(MaintenanceWindow, {"schedule": "0 2 * * 6", "duration": written})
    assert window.length == timedelta(hours=hours)


def test_every_iana_name_is_accepted_and_keeps_its_offsets():
    names = available_timezones() - {"localtime", "Factory"}
    assert "PRC" in names
    for name in names:
        stored = MaintenanceWindow(schedule="0 2 * * 6", time_zone=name).time_zone
        for time in (datetime(2025, 1, 1), datetime(2025, 7, 1)):
            assert ZoneInfo(stored).utcoffset(time) == ZoneInfo(name).utcoffset(time), name


@pytest.mark.parametrize(
    ("field", "value", "problem"),
    [
        ("schedule", "0 2 30 2 *", "never opens"),
        ("schedule", "0 2 29 2 *", "never opens"),
        ("schedule", "0 25 * * *", "hour"),
        ("duration", "3601s", "whole number of minutes"),
        *(("schedule", f"0 2 * * {day}", "day of week") for day in ("8", "7-1", "SATX", "JAN", "1-7/0")),
        ("schedule", "saturday", "five fields"),
        *(("duration", value, "30m to 7d") for value in ("0h", "5m", "", "8d", "four", "-1h")),
        *(("timeZone", zone, "time zone") for zone in ("Asia/Nowhere", "localtime", "../etc/passwd", "Asia")),
    ],
)
def test_window_that_would_never_open_is_rejected(field, value, problem):
    with pytest.raises(InvalidInput) as rejected:
        read_document(MaintenanceWindow, {"schedule": "0 2 * * 6", field: value})
    assert rejected.value.field == field
    assert problem in rejected.value.problem


def plan_at(now, *, days=300, size=(0.1, 0.1), requested=False, masters=3):
    cluster = PlannedCluster.of(3)
    cluster.stop_clock(utc(now))
    cluster.scale(masters)
    observation = cluster.look()
    sizes = {"db_size": int(size[0] * GIB), "db_in_use": int(size[1] * GIB), "db_limit": 8 * GIB}
    members = tuple(member.model_copy(update=sizes) for member in observation.members)
    observation = observation.model_copy(update={"members": members})
    memory = cluster.memory.model_copy(
        update={"certificates": certificates_expiring_in(cluster, *[days] * 3)}
    )
    settings = Settings(maintenance_windows=[SATURDAYS], certificates_after=utc(now) if requested else None)
    plan = decide(Observed(observation=observation), memory, settings.apply_to(config()))
    memory = memory.model_copy(update={"problems": plan.deferred})
    return plan, masters_status(ControlPlane(observation, memory, config()), plan.masters)


OPEN, CLOSED = "2026-03-06 19:00", "2026-03-05 19:00"


@pytest.mark.parametrize(
    ("state", "step"),
    [({"days": 20}, StepKind.RENEW_CERTIFICATES), ({"size": (2, 0.5)}, StepKind.DEFRAGMENT)],
)
def test_planned_work_waits_for_the_window_and_the_cluster_stays_ready(state, step):
    assert plan_at(OPEN, **state)[0].chosen.step is step
    plan, status = plan_at(CLOSED, **state)
    assert (plan.chosen, status.phase) == (Settled(), "Ready")
    (pending,) = (condition for condition in status.conditions if condition.type == "MaintenancePending")
    assert step in pending.message
    assert "2026-03-06 18:00 UTC" in pending.message


@pytest.mark.parametrize(
    ("state", "step"),
    [
        ({"days": 6}, StepKind.RENEW_CERTIFICATES),
        ({"requested": True}, StepKind.RENEW_CERTIFICATES),
        ({"size": (7, 2)}, StepKind.DEFRAGMENT),
        ({"masters": 5, "days": 20}, StepKind.LAUNCH_MASTER),
    ],
)
def test_urgent_and_requested_work_does_not_wait_for_the_window(state, step):
    assert plan_at(CLOSED, **state)[0].chosen.step is step


@pytest.mark.parametrize("written", ["Asia/shanghai", "ASIA/SHANGHAI", "Asia/ShangHai"])
def test_zone_that_a_case_insensitive_host_finds_is_stored_as_linux_spells_it(written, monkeypatch):
    monkeypatch.setattr("wdrip.models.config.maintenance.ZoneInfo", lambda name: ZoneInfo(name.title()))
    assert MaintenanceWindow(schedule="0 2 * * 6", time_zone=written).time_zone == "Asia/Shanghai"


def test_zone_is_accepted_in_a_sandbox_that_cannot_list_files(monkeypatch):
    def forbid(_root):
        raise RestrictedWorkflowAccessError("pathlib.Path")

    monkeypatch.setattr("wdrip.models.config.maintenance.Path", forbid)
    assert MaintenanceWindow(schedule="0 2 * * 6", time_zone="Asia/Urumqi").time_zone == "Asia/Urumqi"
