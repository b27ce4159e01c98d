"""A cluster with backups, and a terminal that answers prompts."""

import io

import pytest

from tests.starters.conftest import User
from tests.wdrip.backup_entries import entry
from wdrip.models.backup.index import Quality
from wdrip.models.recovery.plan import RECOVERED_FROM

Output = pytest.CaptureFixture[str]
NEWEST, OLDER = "20211002-1024", "20211002-1014"


class Terminal(io.StringIO):
    """Standard input that claims to be a terminal."""

    def isatty(self) -> bool:
        return True


@pytest.fixture
def cluster(user: User, name: str, capsys: Output) -> str:
    """The name of a cluster that runs and has two good backups."""
    user.start_cluster(name)
    user.world.store = [entry(date, Quality.SOUND, name=name) for date in (NEWEST, OLDER)]
    capsys.readouterr()
    return name


def answer(monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    monkeypatch.setattr("sys.stdin", Terminal(text))


def restored(user: User, cluster: str) -> list[str]:
    """The notes that say which backups were restored."""
    return [note for note in user.world.index[cluster].notes if note.startswith(RECOVERED_FROM)]
