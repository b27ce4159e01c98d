"""Tables that fit a terminal's width, and have unwrapped lines in files and pipes.

They do not use rich: it is slow to import, and cannot move a column below its row.
"""

import sys
from collections.abc import Iterable, Sequence
from shutil import get_terminal_size

from starters.runtime.terminal import count_columns, escape_controls, wrap_columns

_GAP = " " * 3
_INDENT = " " * 4

_Row = Sequence[str]


def table(head: _Row, rows: Iterable[_Row], output: str = "table", *, below: str = "") -> str:
    """Return the header and one line for each row.

    On a narrow terminal, `output="table"` moves the column `below` under each row, and then wraps the longest
    other cells. Nothing wraps with `wide`, or in a file or a pipe.
    """
    lines = [tuple(escape_controls(" ".join(cell.split())) for cell in row) for row in (head, *rows)]
    widths = _column_widths(lines)
    width = get_terminal_size().columns
    if output == "wide" or not sys.stdout.isatty() or _total_width(widths) <= width:
        return "\n".join(_format_row(row, widths) for row in lines)
    texts_below = [""] * len(lines)
    if below in head:
        column = head.index(below)
        texts_below = ["", *(row[column] for row in lines[1:])]
        lines = [row[:column] + row[column + 1 :] for row in lines]
    widths = _fit_widths(lines, width)
    result = list[str]()
    for row, text in zip(lines, texts_below, strict=True):
        result += _wrap_row(row, widths)
        result += _wrap(text, width, _INDENT)
    return "\n".join(result)


def _column_widths(lines: Sequence[_Row]) -> list[int]:
    return [max(map(count_columns, column)) for column in zip(*lines, strict=True)]


def _total_width(widths: Sequence[int]) -> int:
    return sum(widths) + len(_GAP) * (len(widths) - 1)


def _fit_widths(lines: Sequence[_Row], width: int) -> list[int]:
    """Return column widths that fit without cutting a word. The first column is never narrowed."""
    widths = _column_widths(lines)
    longest_words = [[max(cell.split() or [""], key=count_columns) for cell in row] for row in lines]
    minimums = _column_widths(longest_words)
    while _total_width(widths) > width:
        shrinkable = [number for number in range(1, len(widths)) if widths[number] > minimums[number]]
        if not shrinkable:
            break
        widest = max(shrinkable, key=widths.__getitem__)
        widths[widest] -= 1
    return widths


def _wrap_row(row: _Row, widths: Sequence[int]) -> list[str]:
    cells = [_wrap(cell, width) or [""] for cell, width in zip(row, widths, strict=True)]
    height = max(map(len, cells))
    return [
        _format_row([cell[line] if line < len(cell) else "" for cell in cells], widths)
        for line in range(height)
    ]


def _wrap(text: str, width: int, indent: str = "") -> list[str]:
    """Wrap between words, but not at hyphens."""
    return wrap_columns(text, width, initial_indent=indent, subsequent_indent=indent)


def _format_row(row: _Row, widths: Sequence[int]) -> str:
    cells = (cell + " " * (width - count_columns(cell)) for cell, width in zip(row, widths, strict=True))
    return _GAP.join(cells).rstrip()
