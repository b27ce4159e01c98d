"""A command joins libraries and a script into one program, where a later function replaces an earlier one."""

import re
from collections import defaultdict
from pathlib import Path

_SCRIPTS = Path(__file__).parents[3] / "wdrip" / "nodes" / "scripts"


def find_clashes(scripts):
    files = defaultdict(list)
    for script in scripts:
        for name in re.findall(r"(?m)^ *(\w+) ?\(\) *[{(]", script.read_text()):
            files[name].append(f"{script.parent.name}/{script.name}")
    assert files
    return {
        name: found
        for name, found in files.items()
        if len(found) > 1 and any(file.startswith("lib/") for file in found)
    }


def test_no_two_libraries_define_the_same_function():
    assert find_clashes(_SCRIPTS.glob("lib/*.sh")) == {}


def test_no_script_redefines_a_function_of_a_library():
    separate_programs = ("launcher", "pod-network")
    assert find_clashes(path for path in _SCRIPTS.glob("*/*.sh") if path.stem not in separate_programs) == {}
