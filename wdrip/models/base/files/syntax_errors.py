"""Explains why a file is not YAML. The parser often stops a line after the mistake."""

import re
from collections.abc import Iterator

import yaml

from wdrip.errors import InvalidInput
from wdrip.models.base.files.characters import Cause, find_lookalike, find_variable
from wdrip.models.base.files.excerpts import Lines

_QUOTED = re.compile(r"""(?<![^\s\[{,])(?:"(?:[^"\\]|\\.)*"|'[^']*')""")
_KEY_AND_VALUE = re.compile(r" *(?:- +)*(?:[^\s:：{\[][^:：]*:(?:[ \t]+|$)|- +)(.*)")
_QUOTES = "put the value in quotes"
DASH_WITHOUT_SPACE = ("lacks the space after a dash", "write `- value`")
_SHELL_COMMAND = re.compile(
    r"""[ ]*-[ ]+(?:
        [\[{][^,]*[\]}][ ]*[&|;<>]          # [ a = b ] || c
        | \[\[?[ ](?:!|-[a-z])[ ]           # [ -d a ]
        | (?::[ ]+)?>>?[ ]*/                # > /a, : > /a
        | (?:"[^"\\]*"|'[^']*')[ /]+[-\w$]  # "$a" b
    )""",
    re.VERBOSE,
)
"""Matches a list item that is a shell command, but begins like a list, a mapping, a block or quoted text."""
_LINES_BACK = 20
_LINE_STARTS = (
    (re.compile(r"[ -]*\t"), ("has a tab in the indentation", "indent with spaces")),
    (re.compile(" *```"), ("has the code fence of a Markdown page", "remove the lines with three backticks")),
    (
        re.compile("<<<<<<< |>>>>>>> |=======$"),
        ("has the marker of a merge conflict", "resolve the conflict"),
    ),
    (re.compile(" *(//|;)"), ("has a comment in the syntax of another language", "begin it with `#`")),
    (re.compile(r" *-[^\s-]"), DASH_WITHOUT_SPACE),
)


def _explain(error: yaml.MarkedYAMLError, lines: Lines) -> tuple[str, str, int]:
    """Return the problem, the remedy, and the line that has the cause."""
    error_line = error.problem_mark.line if error.problem_mark else 0
    context = error.context_mark.line if error.context_mark else error_line
    if "quoted scalar" in (error.context or ""):
        return _explain_quoted(error.problem or "", lines, context, error_line)
    if _SHELL_COMMAND.match(lines.content(error_line)):
        problem = "has a command whose first character is YAML syntax"
        return problem, "put the whole command in quotes, or below `|`", error_line
    # The context is the line where the enclosing construct began. For a block, that may be far above.
    is_in_block = "block" in (error.context or "")
    for number in _find_suspects(lines, error_line, error_line if is_in_block else context):
        if cause := _find_cause(lines.content(number)):
            return *cause, number
    if "flow" in (error.context or ""):
        number = context if lines.content(context) else max(context - 1, 0)
        return "has a `[` or `{` that is not closed, or lacks a comma", "add what is missing", number
    if "simple key" in (error.context or ""):
        return "has a line without `key:`", "add the colon, or begin a comment with `#`", context
    return (
        f"cannot be parsed ({error.problem})",
        "check the indentation of this line and the one above",
        error_line,
    )


def _explain_quoted(problem: str, lines: Lines, first_line: int, error_line: int) -> tuple[str, str, int]:
    """Explain the parser's problem with quoted text that begins in `first_line`."""
    # `hexdecimal` is libyaml's spelling.
    if "escape" in problem or "hexdecimal" in problem:
        return "has a backslash in double quotes", "use single quotes, or write `\\\\`", error_line
    unclosed = ("has a quote that is not closed", "close it")
    return *(find_lookalike(lines.content(first_line)) or unclosed), first_line


def syntax_error(error: yaml.MarkedYAMLError, lines: Lines) -> InvalidInput:
    problem, remedy, number = _explain(error, lines)
    return InvalidInput(lines.name, f"is not YAML: it {problem}", f"{remedy} ({lines.locate(number)})")


def _find_suspects(lines: Lines, error_line: int, construct_start: int) -> Iterator[int]:
    """Yield the lines that may have the mistake: keyless lines above the error, then the reported lines."""
    above = []
    for number in range(error_line - 1, max(error_line - _LINES_BACK, -1), -1):
        if line := lines.content(number):
            if _KEY_AND_VALUE.fullmatch(line):
                break
            above.append(number)
    yield from reversed(above)
    yield from (construct_start, error_line)
    # An unclosed quote further up may have been closed by the quote of a later value.
    yield from (
        number
        for number in range(error_line - 1, max(error_line - _LINES_BACK, -1), -1)
        if _lacks_quote(lines.content(number))
    )


def _lacks_quote(line: str) -> bool:
    """True if a value opens a quote that the line does not close."""
    return re.search(r"""[:-] +["']""", _QUOTED.sub("x", line)) is not None


def _find_cause(written: str) -> Cause | None:
    """Return the problem and remedy for a common YAML mistake in this line; None if none is recognized."""
    # Quoted text may contain anything, so replace it with a harmless letter.
    line = _QUOTED.sub("x", written)
    for start, cause in _LINE_STARTS:
        if start.match(line):
            return cause
    if _lacks_quote(written):
        return find_lookalike(line) or ("has a quote that is not closed", "close it")
    entry = _KEY_AND_VALUE.fullmatch(line)
    value = entry[1] if entry else ""
    is_flow = value.startswith(("[", "{"))
    # A character that only looks like YAML syntax, such as a full-width colon, is fine in a plain value.
    structure = line if is_flow else line.removesuffix(value)
    if mistake := find_lookalike(structure):
        return mistake
    if (is_flow or not entry) and (mistake := find_variable(line)):
        return mistake
    if not entry and re.match(r" *[\w.-]+:\S", line):
        return "lacks the space after a colon", "write `key: value`"
    return _find_need_for_quotes(value, is_flow=is_flow)


def _find_need_for_quotes(value: str, *, is_flow: bool) -> Cause | None:
    """Find a character that YAML reads as syntax in an unquoted value. is_flow: it is in brackets."""
    if is_flow:
        # No entry can begin with `*`, except an alias (`*name`).
        has_leading_star = re.search(r"[\[{,:] *\*(?![\w-])", value)
        return ("has a value that begins with `*` and lacks quotes", _QUOTES) if has_leading_star else None
    is_alias = re.match(r"\*[\w-]+$", value)
    if value.startswith(("*", "@", "%", "`", ",")) and not is_alias:
        return f"has a value that begins with `{value[0]}` and lacks quotes", _QUOTES
    if re.search(r":(?: |$)", value):
        return find_lookalike(value[:1]) or ("has a value with a colon that lacks quotes", _QUOTES)
    return None
