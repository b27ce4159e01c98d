"""Finds what the bash of a supported image does not understand (`make lint`).

The scripts in wdrip/nodes/scripts run with the bash of the machine image: 4.2 on CentOS 7, 4.4 on Alibaba
Cloud Linux 3. `findings` reports what later releases added or fixed, each with its release from bash's
CHANGES file, and tried with 4.2.45, 4.3.46 and 4.4.19. shellcheck does not check this.
"""

import re
import sys
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Construct:
    """Something that a bash before `release` rejects, or silently does differently."""

    name: str
    release: str
    pattern: str
    instead: str


_DECLARE = r"\b(?:local|declare|typeset|readonly|export)\b(?: +-\w+)* +-\w*"

CONSTRUCTS = (
    Construct("name reference", "4.3", rf"{_DECLARE}n|\bunset +-n\b|\[ +-R ", "pass the value, or print it"),
    Construct(
        "global associative array", "4.3", rf"{_DECLARE}(?:g\w*A|A\w*g)", "declare -A outside functions"
    ),
    Construct("wait -n", "4.3", r"\bwait +-n\b", "wait for each process by its number"),
    Construct("element in -v", "4.3", r"-v +[\"']?\w+\[", "[[ -n ${x[i]+set} ]]"),
    Construct(
        "negative index",
        "4.3",
        r"(?<![\w$!#{])\w+\[ *-[^]]*\]\+?=|\bunset +[\"']?\w+\[ *-",
        "${#x[@]} - 1; only reading takes negative ones",
    ),
    Construct("time of day of printf", "4.3", r"%\([^)]*\)T(?![^\n;|&]* -1\b)", "date, or the argument -1"),
    Construct(
        "quoted replacement", "4.3", r"\$\{\w+(?:\[[^]]+\])?/[^}\n]*/[^}/\n]*\"", "no quotes: they would stay"
    ),
    Construct("${x@…}", "4.4", r"\$\{!?[\w@*]+(?:\[[^]]+\])?@\w\}", "printf %q"),
    Construct(
        "mapfile -d", "4.4", r"\b(?:mapfile|readarray)\b(?: +-\w+)* +-\w*d", "while IFS= read -r -d ''"
    ),
    Construct("inherit_errexit", "4.4", r"\binherit_errexit\b", "set -e in the substitution"),
    Construct("local -", "4.4", r"\blocal +-(?![\w-])", "a subshell"),
    Construct(
        "variable of later releases",
        "5.0",
        r"\$\{?(?:EPOCHSECONDS|EPOCHREALTIME|BASH_ARGV0|SRANDOM|BASH_MONOSECONDS)\b",
        "date +%s, or $SECONDS",
    ),
    Construct(
        "wait -f or -p", "5.0", r"\bwait\b(?: +-\w+)* +-\w*[fp]", "wait for each process by its number"
    ),
    Construct("declare -I", "5.1", rf"{_DECLARE}I", "local x=$x"),
    Construct("substitution without a fork", "5.3", r"\$\{[ |\n]", "$(…)"),
)

EMPTY_ARRAY = Construct(
    "array that may be empty",
    "4.4",
    r"\$\{(\w+)\[[@*]\](?!:?-)",
    'set -u takes it for unset: ${x[@]+"${x[@]}"}, ${x[*]-}',
)
_GUARDED = re.compile(r"\$\{(\w+)\[@\]\+\"\$\{\1\[@\](?::[^}]*)?\}\"\}")


def findings(text: str) -> list[tuple[int, Construct]]:
    """Line numbers, from 1, and what the oldest supported bash does not support there."""
    # Comments are emptied but keep their lines; guarded arrays are not EMPTY_ARRAY.
    code = re.sub(r"(?m)(^|\s)#.*$", r"\1", text)
    found = [
        (item.start(), construct) for construct in CONSTRUCTS for item in re.finditer(construct.pattern, code)
    ]
    unguarded = _GUARDED.sub(lambda match: " " * len(match[0]), code)
    found += [
        (item.start(), EMPTY_ARRAY)
        for item in re.finditer(EMPTY_ARRAY.pattern, unguarded)
        if not _is_never_empty(item[1], code)
    ]
    return sorted(
        ((code.count("\n", 0, start) + 1, which) for start, which in found), key=lambda each: each[0]
    )


def _is_never_empty(array: str, code: str) -> bool:
    """Whether every assignment in this script gives it a literal word."""
    first = re.findall(rf"(?<![\w$]){array}=\(\s*(.)", code)
    return bool(first) and not any(item in ')$"`' for item in first)


def main(paths: list[str]) -> int:
    """Prints the findings; 1 if there are any."""
    code = 0
    for path in paths:
        for line, construct in findings(Path(path).read_text(encoding="utf-8")):
            print(  # noqa: T201
                f"{path}:{line}: {construct.name}: not before bash {construct.release}; "
                f"instead: {construct.instead}",
                file=sys.stderr,
            )
            code = 1
    return code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
