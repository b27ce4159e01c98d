"""When a problem becomes an event, and how the queues of events are bounded."""

from tests.receivers import T0, event
from tests.wdrip.models.events.problems import DOWN, LOST, at
from wdrip.models.base.event_kind import EventKind as Kind
from wdrip.models.cluster.record import ClusterKey
from wdrip.models.events.alerts import Alerts
from wdrip.models.events.stream import MAX_UNSENT_BYTES, MAX_UNSTORED_BYTES, Delivery, EventStream, Published
from wdrip.models.reconcile.problem import Problem

APPROVAL = Problem(kind=Kind.APPROVAL_NEEDED, reason="QuorumLost", message="no quorum", urgent=True)
MISSED = Problem(kind=Kind.BACKUPS_FAILING, reason="BackupMissed", message="1 missed")
BAD = Problem(kind=Kind.BACKUPS_FAILING, reason="BackupBad", message="it is bad", urgent=True)
KEY = ClusterKey(name="c1", uid="u1", provider="p")


def names(events) -> list[str]:
    return [f"{item.kind}{' resolved' * item.resolved}{' again' * item.reminder}" for item in events]


def test_unhealthy_is_announced_once_after_five_minutes_and_then_resolved() -> None:
    alerts = Alerts()
    told = [names(alerts.observe([DOWN], (), at(minute))) for minute in (0, 4.9, 5, 60)]
    assert told == [[], [], ["Unhealthy"], []]
    assert alerts.next_due() is None
    (well,) = alerts.observe([], (), at(61))
    assert (well.resolved, well.since, alerts.open) == (True, T0, [])


def test_short_problems_are_not_announced_and_do_not_add_up() -> None:
    alerts = Alerts()
    assert [alerts.observe([DOWN] * (minute % 8 == 0), (), at(minute)) for minute in range(0, 40, 4)] == [
        []
    ] * 10


def test_a_problem_is_announced_during_a_long_step() -> None:
    alerts = Alerts()
    alerts.observe([DOWN], (), T0)
    assert alerts.announce_due(at(5)) == []
    assert names(alerts.announce_due(alerts.next_due())) == ["Unhealthy"]


def test_what_is_unknown_is_not_resolved() -> None:
    alerts = Alerts()
    alerts.observe([BAD], (), T0)
    assert alerts.observe([], (Kind.BACKUPS_FAILING,), at(1)) == []
    assert names(alerts.observe([], (), at(2))) == ["BackupsFailing resolved"]


def test_a_problem_that_becomes_urgent_is_announced_again() -> None:
    alerts = Alerts()
    told = [alerts.observe([problem], (), at(5 * n)) for n, problem in enumerate((MISSED, MISSED, BAD, BAD))]
    assert [[item.reason for item in events] for events in told] == [[], ["BackupMissed"], ["BackupBad"], []]


def test_an_approval_is_repeated_speaks_for_its_consequences_and_is_followed_by_well_again() -> None:
    alerts = Alerts()
    told = [names(alerts.observe([LOST, MISSED, APPROVAL], (), at(minute))) for minute in (0, 10, 30, 31, 60)]
    assert told == [["ApprovalNeeded"], [], ["ApprovalNeeded again"], [], ["ApprovalNeeded again"]]
    (approved,) = alerts.close_approval("alice", at(61))
    assert (approved.summary, alerts.next_due()) == ("ApprovalNeeded resolved by alice", None)
    assert names(alerts.observe([], (), at(65))) == ["Unhealthy resolved"]


def test_maintenance_of_many_machines_does_not_crowd_out_an_approval() -> None:
    planned = [
        Problem(kind=Kind.MAINTENANCE_PLANNED, reason="Reboot", subject=f"i-{n}", message="", urgent=True)
        for n in range(50)
    ]
    alerts = Alerts()
    assert len(alerts.observe(planned, (), T0)) == 20
    assert names(alerts.observe([*planned, APPROVAL], (), at(1))) == ["ApprovalNeeded"]


def test_full_queues_retain_problems_and_users_requests() -> None:
    stream, dropped = EventStream(), []
    stream.add(event(Kind.OPERATION_DONE, reason="create", by="alice"))
    stream.add(event(Kind.APPROVAL_NEEDED))
    for second in range(60):
        dropped += stream.add(event(seconds=second, message="错" * 300, detail="错" * 300))
    assert len(stream.model_dump_json().encode()) < MAX_UNSTORED_BYTES + MAX_UNSENT_BYTES + 25_000
    assert (stream.unstored[0].reason, stream.unsent[0].event.kind) == ("create", Kind.APPROVAL_NEEDED)
    assert stream.unsent[-1].number == 62
    assert dropped


def test_an_event_stays_until_every_destination_has_it() -> None:
    stream = EventStream()
    stream.add(event())
    task = stream.make_task(KEY, None)
    stream.add(event(seconds=1))
    stream.confirm(task, Published(stored=False, deliveries={"a": Delivery(sent=1), "b": Delivery()}))
    assert (len(stream.unstored), len(stream.unsent)) == (2, 2)
    stream.confirm(task, Published(deliveries={"a": Delivery(sent=1)}))
    assert (stream.unstored, [notice.number for notice in stream.unsent]) == ([event(seconds=1)], [2])


def test_a_preempted_step_is_only_history_and_a_reminder_only_a_notification() -> None:
    stream = EventStream()
    stream.add(preempted := event(), notify=False)
    stream.add(reminder := event(Kind.APPROVAL_NEEDED, reminder=True))
    assert (stream.unstored, [notice.event for notice in stream.unsent]) == ([preempted], [reminder])
