"""`wdrip get operations`: the history in the bucket, with the workflow's latest operations."""

import json
from datetime import UTC, datetime, timedelta

import pytest

from starters import get
from starters.runtime.times import parse_since
from tests.receivers import T0, event
from tests.starters.conftest import User
from tests.starters.errors import assert_invalid, error_line
from wdrip.errors import InvalidInput
from wdrip.models.base.event_kind import EventKind
from wdrip.store.history import append_events


def listed(capsys, *arguments: str) -> tuple[list[dict], str]:
    capsys.readouterr()
    assert get.main(["operations", *arguments, "-o", "json"]) == 0
    printed = capsys.readouterr()
    return json.loads(printed.out)["items"], printed.err


def test_it_lists_more_than_the_workflow_has_and_chooses_by_time(user: User, name: str, capsys) -> None:
    record = user.start_cluster(name)
    times = [record.created + timedelta(microseconds=number) for number in range(1, 151)]
    events = [event(at=at, since=at, by="alice") for at in times]
    append_events(user.bucket, name, record.uid, [*events, event(EventKind.UNHEALTHY)])

    items, _ = listed(capsys, name)
    assert [item["what"] for item in items[:151]] == ["create", *["Reboot"] * 150]
    assert (items[0]["by"], items[1]["by"], items[1]["outcome"]) == ("", "alice", "failed")
    items, _ = listed(capsys, name, "--since", times[-2].isoformat())
    assert [item["what"] for item in items if item["what"] in ("create", "Reboot")] == ["Reboot"] * 2


def test_it_needs_neither_a_workflow_nor_the_cluster(user: User, name: str, capsys) -> None:
    create = event(EventKind.OPERATION_DONE, reason="create", by="alice")
    append_events(user.bucket, name, user.add_cluster(name).uid, [create])
    append_events(user.bucket, "deleted", "uid-1", [create])
    for cluster, warning in ((name, "may be missing"), ("deleted", "no longer exists")):
        items, printed = listed(capsys, cluster)
        assert [(item["what"], item["by"]) for item in items] == [("create", "alice")]
        assert warning in printed
    assert get.main(["operations", "never-was"]) == 2


def test_only_operations_have_since(user_without_worker: User, capsys) -> None:
    assert get.main(["backups", "prod", "--since", "1h"]) == 2
    assert_invalid(error_line(capsys), "--since", "-r operations")


def test_since_is_an_age_or_a_time() -> None:
    assert parse_since("12h", T0) == parse_since("2026-03-01", T0) == datetime(2026, 3, 1, tzinfo=UTC)
    assert parse_since("2026-03-01T08:00+08:00", T0) == datetime(2026, 3, 1, tzinfo=UTC)


@pytest.mark.parametrize("text", ["yesterday", "-1h", "1h30", "2027-01-01", "0001-01-01T00:00+08:00"])
def test_any_other_since_is_refused(text: str) -> None:
    with pytest.raises(InvalidInput, match="--since"):
        parse_since(text, T0)
