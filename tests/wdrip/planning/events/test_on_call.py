"""The person on call hears of an outage, whatever was announced before and whatever the cluster says."""

import json
from datetime import timedelta

import pytest

from tests.receivers import T0, event
from tests.wdrip.models.events.problems import DOWN, LOST, at
from tests.wdrip.planning.events.streams import LINK, deliver, stream_of
from wdrip.clients.notifications.formats import FORMATS
from wdrip.models.base.event_kind import EventKind as Kind
from wdrip.models.events.alerts import Alerts
from wdrip.models.reconcile.problem import Problem
from wdrip.planning.events.messages import compose, describe_event

MINOR = Problem(kind=Kind.UNHEALTHY, reason="WriteRefused", message="a webhook refuses the status")
MASTER = Problem(kind=Kind.UNHEALTHY, reason="MasterUnhealthy", message="master i-1 is stopped")
UNSEEN = Problem(kind=Kind.UNHEALTHY, reason="NotSeen", message="the cluster could not be observed")


def announced(*problems: Problem | None) -> list[tuple[int, str]]:
    """Return minute and reason of each event, with a pass every five minutes. None: not well yet."""
    alerts, told = Alerts(), []
    for number, problem in enumerate(problems):
        events = alerts.observe([problem] if problem else [], (Kind.UNHEALTHY,), at(5 * number))
        assert not any(item.reminder or item.resolved for item in events)
        told += [(5 * number, item.reason) for item in events]
        alerts = Alerts.model_validate_json(alerts.model_dump_json())
    return told


def test_a_lasting_minor_problem_does_not_silence_a_worse_one() -> None:
    told = announced(MINOR, MINOR, MASTER, MASTER, DOWN, DOWN, DOWN)
    assert told == [(5, MINOR.reason), (15, MASTER.reason), (25, DOWN.reason)]


def test_a_failed_drill_does_not_silence_backups_that_stop() -> None:
    reasons = ("DrillFailed", "RecordingGap", "BackupMissed", "BackupTooOld")
    problems = [Problem(kind=Kind.BACKUPS_FAILING, reason=reason, message="why") for reason in reasons]
    told = announced(*(problem for problem in problems for _ in range(2)))
    assert told == [(5, "DrillFailed"), (15, "RecordingGap"), (25, "BackupMissed")]


@pytest.mark.parametrize("between", [MINOR, None])
def test_a_second_outage_is_announced_although_the_cluster_was_never_well_again(between) -> None:
    assert announced(DOWN, DOWN, between, DOWN, DOWN) == [(5, DOWN.reason), (20, DOWN.reason)]


def test_neither_a_short_worsening_nor_another_view_of_one_outage_is_announced() -> None:
    assert announced(MINOR, MINOR, DOWN, MINOR, DOWN, MINOR) == [(5, MINOR.reason)]
    assert announced(LOST, UNSEEN, DOWN, DOWN, LOST, MASTER, MASTER) == [(0, LOST.reason)]


def test_a_worsening_is_announced_during_a_long_step() -> None:
    alerts = Alerts()
    for minute, problem in ((0, MINOR), (5, MINOR), (60, DOWN)):
        alerts.observe([problem], (), at(minute))
    assert at(65) <= alerts.next_due() < at(67)
    assert [item.reason for item in alerts.announce_due(alerts.next_due())] == [DOWN.reason]
    assert alerts.next_due() is None


@pytest.mark.parametrize(("chosen", "count"), [("Unhealthy", 1), ("BackupsFailing", 0)])
def test_a_receiver_of_unhealthy_hears_of_a_lost_quorum(chosen: str, count: int) -> None:
    assert len(deliver(stream_of(event(Kind.APPROVAL_NEEDED)), 1, events=[chosen])) == count


def test_a_clusters_text_cannot_push_command_and_link_out_of_a_message_to_wecom() -> None:
    hostile = event(message="<@" * 150, detail="<@" * 150, until=T0 + timedelta(hours=1))
    others = [event(seconds=-1, reason=f"Step{number}") for number in range(80)]
    message = compose([describe_event("prod", item, "zh", LINK) for item in (hostile, *others)], "zh")
    text = json.loads(FORMATS["wecom"](message, "", 0).body)["text"]["content"]
    assert len(text.encode()) <= 2048
    assert text.splitlines()[2:] == message.text.splitlines()[2:]
