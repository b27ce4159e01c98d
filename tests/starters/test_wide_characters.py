"""A Chinese character takes two columns of a terminal."""

import sys

import pytest
from rich.cells import cell_len

from starters.runtime.terminal import wrap_for_terminal
from starters.view.tables import table

REASON = "更换第二台 master 的系统盘 " * 6


def use_terminal(monkeypatch) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)


@pytest.mark.parametrize("text", [REASON, "a" + "更换系统盘" * 20])
def test_a_chinese_reason_in_a_table_fits_80_columns(monkeypatch, text: str) -> None:
    use_terminal(monkeypatch)
    lines = table(("OPERATION", "WHY"), [("pause", text)], below="WHY").splitlines()
    assert max(map(cell_len, lines)) <= 80
    assert "".join("".join(lines[2:]).split()) == "".join(text.split())


def test_a_chinese_reason_in_a_log_line_fits_80_columns(monkeypatch) -> None:
    use_terminal(monkeypatch)
    wrapped = wrap_for_terminal(REASON, sys.stdout)
    assert max(map(cell_len, wrapped.splitlines())) <= 80
    assert wrapped.split() == REASON.split()


def test_columns_stay_aligned_after_a_chinese_cell() -> None:
    lines = table(("BY", "OUTCOME"), [("张三丰", "done"), ("alice", "done")]).splitlines()
    assert lines == ["BY       OUTCOME", "张三丰   done", "alice    done"]
