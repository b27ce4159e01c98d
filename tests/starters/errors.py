"""Reads the error of a failed command."""

import pytest


def error_line(capsys: pytest.CaptureFixture[str]) -> str:
    """Return the only error among the log lines on stderr."""
    lines = [line for line in capsys.readouterr().err.splitlines() if line.startswith("wdrip: ")]
    assert len(lines) == 1, lines
    return lines[0]


def assert_invalid(line: str, field: str, *named: str) -> None:
    """Assert that the error line is about `field`, and contains each of `named`."""
    assert line.startswith(f"wdrip: {field}: "), line
    assert [name for name in named if name not in line] == [], line
