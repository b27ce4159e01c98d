"""`wdrip protect`: a protected cluster is not deleted."""

import pytest

from starters import delete, get, protect
from tests.starters.conftest import User
from tests.starters.errors import error_line

Output = pytest.CaptureFixture[str]


def test_protected_cluster_is_deleted_only_after_the_protection_ended(
    user: User, name: str, capsys: Output
) -> None:
    user.start_cluster(name)
    assert protect.main([name]) == 0
    assert f"{name} is protected" in capsys.readouterr().err

    assert delete.main([name, "--yes", "--force"]) == 2
    assert f"`wdrip protect {name} --off`" in error_line(capsys)

    assert protect.main([name, "--off"]) == 0
    capsys.readouterr()
    assert get.main(["-r", "operations", name]) == 0
    listed = capsys.readouterr().out
    assert "deletion protection on" in listed
    assert "deletion protection off" in listed
    assert delete.main([name, "--yes", "--wait"]) == 0
