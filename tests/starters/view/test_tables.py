"""Tables lose no word on a narrow terminal, and do not wrap elsewhere."""

import re
import sys

import pytest

from starters.runtime.terminal import wrap_for_terminal
from starters.view.tables import table

HEAD = ("TIME", "OPERATION", "SUBJECT", "OUTCOME", "WHY")
ROWS = [
    ("2026-12-18T01:10:13Z", "scale", "masters to 3", "done", "requested by root"),
    (
        "2026-12-18T01:10:14Z",
        "LaunchMaster",
        "cn-hangzhou-k, cn-hangzhou-k",
        "done",
        "scaling up: 1 master, 3 desired; " * 6,
    ),
]


@pytest.fixture
def terminal(monkeypatch: pytest.MonkeyPatch) -> pytest.MonkeyPatch:
    """A terminal; its width is COLUMNS."""
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True, raising=False)
    return monkeypatch


@pytest.mark.parametrize("columns", [70, 80, 120])
def test_narrow_terminal_shows_every_word(terminal: pytest.MonkeyPatch, columns: int) -> None:
    terminal.setenv("COLUMNS", str(columns))
    shown = table(HEAD, ROWS, below="WHY")
    assert max(map(len, shown.splitlines())) <= columns
    assert sorted(re.findall(r"\w+", shown)) == sorted(
        word for row in (HEAD[:-1], *ROWS) for cell in row for word in re.findall(r"\w+", cell)
    )
    # No name is cut into two.
    assert "LaunchMaster" in shown
    assert shown.count("cn-hangzhou-k") == 2


def test_wide_terminal_shows_a_line_each(terminal: pytest.MonkeyPatch) -> None:
    terminal.setenv("COLUMNS", "400")
    assert len(table(HEAD, ROWS, below="WHY").splitlines()) == 3


def test_name_wider_than_the_terminal_is_not_cut(terminal: pytest.MonkeyPatch) -> None:
    terminal.setenv("COLUMNS", "40")
    name = "c" * 63
    assert name in table(("NAME", "WHY"), [(name, "a reason")])


def test_sentences_and_questions_break_between_words(terminal: pytest.MonkeyPatch) -> None:
    terminal.setenv("COLUMNS", "80")
    question = f"This deletes cluster k8s (provider alibaba.prod, uid {'a' * 32}) for good. Go on?"
    shown = wrap_for_terminal(question, sys.stdout, answer=10).splitlines()
    assert len(shown) == 2
    assert max(map(len, shown)) <= 70
    assert " ".join(item.strip() for item in shown) == question
    assert wrap_for_terminal(question, sys.stdout, answer=90), "a long name is typed on the next line"
    terminal.setattr(sys.stdout, "isatty", lambda: False)
    assert wrap_for_terminal(question, sys.stdout) == question


@pytest.mark.parametrize("output", ["table", "wide"])
def test_file_has_whole_lines(monkeypatch: pytest.MonkeyPatch, output: str) -> None:
    monkeypatch.setenv("COLUMNS", "40")
    lines = table(HEAD, ROWS, output, below="WHY").splitlines()
    assert [re.split("   +", line)[0] for line in lines] == ["TIME", ROWS[0][0], ROWS[1][0]]
