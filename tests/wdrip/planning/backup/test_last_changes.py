"""Which old master a recovery reads, and from which revision."""

from datetime import UTC, datetime, timedelta

import pytest

from wdrip.errors import PermanentError
from wdrip.models.recovery.last_changes import OldMember
from wdrip.planning.backup.last_changes import choose_source, list_trusted_members

READ_AT = datetime(2026, 1, 1, tzinfo=UTC)


def member(name, revision, *, quorum=True, restarted=False):
    started = READ_AT + timedelta(seconds=1 if restarted else -1)
    return OldMember(name, name, name, revision, quorum, started)


@pytest.mark.parametrize(
    ("members", "name", "since"),
    [
        pytest.param([member("a", 100)], "a", 100, id="a quorum may commit more at any time"),
        pytest.param([member("a", 130, quorum=False), member("b", 120)], "b", 100, id="the quorum decides"),
        pytest.param([member("a", 130, restarted=True), member("b", 120)], "b", 100, id="the shorter copy"),
        pytest.param([member("a", 130, restarted=True)], "a", 0, id="it may have gone back"),
        pytest.param(
            [member("a", 120, quorum=False), member("b", 130, quorum=False, restarted=True)],
            "b",
            0,
            id="without a quorum, the highest revision",
        ),
        pytest.param([member("a", 90, quorum=False, restarted=True)], "a", None, id="a survivor that lags"),
    ],
)
def test_the_member_with_the_newest_state_is_read(members, name, since):
    source = choose_source(members, 100, READ_AT)
    assert (source.member.instance_id, source.since) == (name, since)


def test_an_etcd_that_has_gone_back_neither_replaces_the_planned_state_nor_is_ignored():
    with pytest.raises(PermanentError, match="gone back from revision 100 to 90"):
        choose_source([member("a", 90, restarted=True)], 100, READ_AT)


@pytest.mark.parametrize(
    ("different", "is_split", "trusted"),
    [("", False, "abc"), ("a", False, "bc"), ("abc", False, "b"), ("", True, "b")],
)
def test_data_that_differs_from_the_backup_is_not_mixed_with_it(different, is_split, trusted):
    members = [member(name, 120) for name in "abc"]
    found = list_trusted_members(members, "b", set(different), is_split=is_split)
    assert "".join(one.instance_id for one in found) == trusted
