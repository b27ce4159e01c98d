"""The scripts that run on machines under the bash of every supported image, 4.2 the oldest."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from hack.old_bash import CONSTRUCTS, EMPTY_ARRAY, findings

_ROOT = Path(__file__).parents[3]
_SCRIPTS = sorted((_ROOT / "wdrip" / "nodes" / "scripts").glob("*/*.sh"))

_NOT_BORNE = [
    ("array that may be empty", 'tar "${left_out[@]}"'),
    ("array that may be empty", 'x=()\necho "${x[*]}"'),
    ("array that may be empty", 'x=("$@")\necho "${x[@]:1}"'),
    ("array that may be empty", 'x=(one)\nx=()\necho "${x[@]/a/b}"'),
    ("array that may be empty", 'mapfile -t x <f\necho "${x[@]}"'),
    ("name reference", "local -n result=$1"),
    ("name reference", "declare -gn result=$1"),
    ("name reference", "unset -n result"),
    ("global associative array", "declare -gA nodes=([a]=1)"),
    ("wait -n", "wait -n"),
    ("element in -v", "[[ -v nodes[$name] ]]"),
    ("element in -v", '[[ -v "nodes[$name]" ]]'),
    ("negative index", "x[-1]=3"),
    ("negative index", 'unset "x[-1]"'),
    ("time of day of printf", "printf '%(%H:%M:%S)T\\n'"),
    ("quoted replacement", 'echo "${x/a/"$b"}"'),
    ("${x@…}", 'echo "${x@Q}"'),
    ("${x@…}", 'echo "${x[i]@U}"'),
    ("mapfile -d", "mapfile -t -d '' files"),
    ("mapfile -d", "readarray -td '' files"),
    ("inherit_errexit", "shopt -s inherit_errexit"),
    ("local -", "local -"),
    ("variable of later releases", "echo $EPOCHSECONDS"),
    ("variable of later releases", "echo ${SRANDOM}"),
    ("wait -f or -p", "wait -f 12"),
    ("wait -f or -p", "wait -p who"),
    ("declare -I", "local -I x"),
    ("substitution without a fork", "x=${ date; }"),
]

_BORNE = [
    'tar ${left_out[@]+"${left_out[@]}"}',
    'echo " ${x[*]-} ${x[@]:-}"',
    'echo "${#x[@]}" "${!x[@]}" "${x[0]}" "${x[-1]}" "$@" "${@:2}"',
    'x=(a\n  b)\necho "${x[@]}"',
    "x=( # why\n  a\n)\necho ${x[@]}",
    "# ${x[@]} and wait -n",
    "echo done # ${x[@]}",
    'echo "${x//./ }" "${x%.*}" "${x,,}" "${x:0:-1}" "${x//$\'\\n\'/ }"',
    "printf '%(%s)T\\n' -1",
    "local x=1 -r; declare -A nodes=(); declare -g x=1",
    'unset "nodes[$1]"; rows[turn]+=" $number"; [[ -v x ]]',
    "mapfile -t lines < <(date); wait $! ; exec {fd}< <(date)",
    'kill "$etcd" # local -n',
]


@pytest.mark.parametrize("name, text", _NOT_BORNE)
def test_each_construct_that_an_old_bash_does_not_support_is_found(name: str, text: str) -> None:
    found = findings(text)
    assert [construct.name for _, construct in found] == [name]
    assert found[0][0] == text.count("\n") + 1


def test_every_construct_has_its_example() -> None:
    assert {name for name, _ in _NOT_BORNE} == {item.name for item in (*CONSTRUCTS, EMPTY_ARRAY)}


@pytest.mark.parametrize("text", _BORNE)
def test_portable_constructs_are_accepted(text: str) -> None:
    assert findings(text) == []


@pytest.mark.parametrize("script", _SCRIPTS, ids=lambda path: path.name)
def test_no_script_needs_more_than_bash_4_2(script: Path) -> None:
    assert findings(script.read_text(encoding="utf-8")) == []


def test_lint_names_line_release_and_fix(tmp_path: Path) -> None:
    assert "hack/old_bash.py wdrip/nodes/scripts/*/*.sh" in (_ROOT / "hack" / "lint.sh").read_text()
    bad = tmp_path / "bad.sh"
    bad.write_text("set -u\nwait -n\n")
    done = subprocess.run(
        [sys.executable, _ROOT / "hack" / "old_bash.py", bad], capture_output=True, text=True, check=False
    )
    assert done.returncode == 1
    assert done.stderr.startswith(f"{bad}:2: wait -n: not before bash 4.3; instead: ")


@pytest.mark.parametrize("script", _SCRIPTS, ids=lambda script: script.stem)
def test_no_script_pipes_into_grep_quiet(script: Path) -> None:
    """Under pipefail `… | grep -q` fails when the writer is still at it: SIGPIPE ends that one."""
    quitting = re.compile(r"(?<!\|)\|\s*grep\s+(-\w*q|--quiet|-\w*m\d*\s)")
    assert quitting.findall(script.read_text(encoding="utf-8")) == []
