"""Where the records of released versions are."""

from pathlib import Path

RELEASED = Path(__file__).with_name("released")


def read_lines(file):
    return {line for line in file.read_text().splitlines() if line and not line.startswith("#")}


def recorded_surface():
    """Return the lines of all recorded releases that must still hold."""
    lines = {line for file in RELEASED.glob("*/surface.txt") for line in read_lines(file)}
    return lines - read_lines(RELEASED / "relaxed.txt")
