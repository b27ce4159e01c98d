"""Tables: fitted to a terminal's width, whole lines in files and pipes.

Not by rich, which draws the live views: lists must start without loading it, and it has no column that
moves below its row.
"""

import sys
from collections.abc import Iterable, Sequence
from shutil import get_terminal_size
from textwrap import wrap

from starters.terminal import printable

_GAP = " " * 3
_INDENT = " " * 4

_Row = Sequence[str]


def table(head: _Row, rows: Iterable[_Row], output: str = "table", *, below: str = "") -> str:
    """Rows below their head, each on one line.

    On a terminal that is too narrow, `output="table"` puts the column `below` on lines of its own under each
    row, and then folds the longest cells of the others. `wide` never does, and nor does either in a file or a
    pipe.
    """
    lines = [tuple(printable(" ".join(cell.split())) for cell in row) for row in (head, *rows)]
    widths = _widths(lines)
    width = get_terminal_size().columns
    if output == "wide" or not sys.stdout.isatty() or _total(widths) <= width:
        return "\n".join(_line(row, widths) for row in lines)
    texts = [""] * len(lines)
    if below in head:
        place = head.index(below)
        texts = ["", *(row[place] for row in lines[1:])]
        lines = [row[:place] + row[place + 1 :] for row in lines]
    widths = _folded(lines, width)
    shown = list[str]()
    for row, text in zip(lines, texts, strict=True):
        shown += _fold(row, widths)
        shown += _wrap(text, width, _INDENT)
    return "\n".join(shown)


def _widths(lines: Sequence[_Row]) -> list[int]:
    return [max(map(len, column)) for column in zip(*lines, strict=True)]


def _total(widths: Sequence[int]) -> int:
    return sum(widths) + len(_GAP) * (len(widths) - 1)


def _folded(lines: Sequence[_Row], width: int) -> list[int]:
    """Widths with which the table fits, unless a word would be cut; the first column stays whole."""
    widths = _widths(lines)
    words = _widths([[max(cell.split() or [""], key=len) for cell in row] for row in lines])
    while _total(widths) > width:
        longer = [number for number in range(1, len(widths)) if widths[number] > words[number]]
        if not longer:
            break
        widths[max(longer, key=widths.__getitem__)] -= 1
    return widths


def _fold(row: _Row, widths: Sequence[int]) -> list[str]:
    cells = [_wrap(cell, width) or [""] for cell, width in zip(row, widths, strict=True)]
    height = max(map(len, cells))
    return [
        _line([cell[line] if line < len(cell) else "" for cell in cells], widths) for line in range(height)
    ]


def _wrap(text: str, width: int, indent: str = "") -> list[str]:
    """Lines of whole words; names with hyphens are words."""
    return wrap(text, width, initial_indent=indent, subsequent_indent=indent, break_on_hyphens=False)


def _line(row: _Row, widths: Sequence[int]) -> str:
    return _GAP.join(f"{cell:<{width}}" for cell, width in zip(row, widths, strict=True)).rstrip()
