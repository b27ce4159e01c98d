"""Draws captured commands as an animated SVG, which plays in a README without scripts."""

from collections.abc import Iterator, Mapping, Sequence
from html import escape
from itertools import groupby, pairwise
from math import ceil
from typing import NamedTuple

import pyte

from tests.docs.terminal import COLUMNS, ROWS, Capture

_CELL, _LINE, _MARGIN, _BAR = 9, 19, 16, 36
_WIDTH, _HEIGHT = COLUMNS * _CELL + 2 * _MARGIN, _BAR + ROWS * _LINE + _MARGIN
_COLORS = {"green": "#7ee787", "cyan": "#79c0ff", "red": "#ff7b72", "brown": "#e3b341"}
_FRAMES_PER_COMMAND = 14


class _Frame(NamedTuple):
    seconds: float
    """How long it is shown."""
    title: str
    elapsed: float
    """How long the scene's commands had really run."""
    rows: list[str]


def draw(scenes: Mapping[str, Sequence[Capture]]) -> str:
    """Return the scenes as a time-lapse: a strip of frames that moves behind a window."""
    frames = [frame for title, captures in scenes.items() for frame in _play(title, captures)]
    total, moment = sum(frame.seconds for frame in frames), 0.0
    ids: dict[str, int] = {}
    strip, steps = [], []
    for number, frame in enumerate(frames):
        steps.append(f"{moment / total:.3%}{{transform:translateX({-number * _WIDTH}px)}}")
        moment += frame.seconds
        rows = "".join(
            f'<use href="#r{ids.setdefault(row, len(ids))}" y="{_BAR + y * _LINE}"/>'
            for y, row in enumerate(frame.rows, 1)
            if row
        )
        strip.append(
            f'<g transform="translate({number * _WIDTH + _MARGIN})">'
            f'<text y="23" font-weight="bold">{escape(frame.title)}</text>'
            f'<text y="23" x="{COLUMNS * _CELL}" text-anchor="end">'
            f"time-lapse on the local cloud: {frame.elapsed:3.0f} s</text>{rows}</g>\n"
        )
    definitions = "".join(f'<g id="r{number}">{row}</g>\n' for row, number in ids.items())
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{_WIDTH}" height="{_HEIGHT}" '
        f'viewBox="0 0 {_WIDTH} {_HEIGHT}" fill="#e6edf3" font-size="15" xml:space="preserve" '
        'font-family="Menlo,Consolas,DejaVu Sans Mono,monospace">\n'
        f"<style>text{{white-space:pre}}#strip{{animation:play {total:.1f}s step-end infinite}}"
        f"@keyframes play{{{''.join(steps)}}}</style>\n"
        '<rect width="100%" height="100%" fill="#0d1117"/>'
        f'<rect width="100%" height="{_BAR}" fill="#30363d"/>'
        f'<defs>{definitions}</defs><g id="strip">{"".join(strip)}</g></svg>\n'
    )


def _play(title: str, captures: Sequence[Capture]) -> Iterator[_Frame]:
    screen, elapsed = pyte.Screen(COLUMNS, ROWS), 0.0
    stream = pyte.Stream(screen)
    for capture in captures:
        stream.feed(f"\x1b[32m$\x1b[0;1m {capture.command}\x1b[0m\r\n")
        yield _Frame(1.2, title, elapsed, _draw_rows(screen))
        # Only a pause in the output shows a table that has been redrawn completely.
        pauses = [at for (at, _), (after, _) in pairwise(capture.pieces) if after - at > 0.3]
        shown = pauses[:: ceil(len(pauses) / _FRAMES_PER_COMMAND) or 1]
        at = 0.0
        for at, pieces in groupby(capture.pieces, key=lambda piece: piece[0]):
            stream.feed("".join(text for _, text in pieces))
            if at in shown:
                yield _Frame(0.45, title, elapsed + at, _draw_rows(screen))
        elapsed += at
        yield _Frame(3.5 if capture is captures[-1] else 1, title, elapsed, _draw_rows(screen))


def _draw_rows(screen: pyte.Screen) -> list[str]:
    rows = []
    for y in range(ROWS):
        row, x = "", 0
        cells = (screen.buffer[y][column] for column in range(COLUMNS))
        for (color, is_bold), group in groupby(cells, key=lambda cell: (cell.fg, cell.bold)):
            run = [cell.data for cell in group]
            if text := "".join(run).rstrip():
                style = f' fill="{_COLORS[color]}"' if color in _COLORS else ""
                style += ' font-weight="bold"' * is_bold
                # The length keeps the columns aligned in any font.
                row += f'<text x="{x * _CELL}" textLength="{len(text) * _CELL}"{style}>{escape(text)}</text>'
            x += len(run)
        rows.append(row)
    return rows
