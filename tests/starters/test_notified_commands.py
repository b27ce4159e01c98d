"""The command in a notification works as written."""

import shlex

from starters import cli
from tests.receivers import event
from tests.starters.conftest import User
from wdrip.planning.events.messages import describe_event
from wdrip.store.history import append_events


def test_the_command_for_a_create_that_was_rolled_back_shows_why(user: User, name: str, capsys) -> None:
    failed = event(reason="create", detail="the quota of VPCs is used up")
    append_events(user.bucket, name, "uid-1", [failed])
    assert cli.main(shlex.split(describe_event(name, failed, "en", "").command)[1:]) == 0
    assert "quota" in capsys.readouterr().out
