"""Finds the texts in the product's source that advise a command which changes something."""

import ast
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import NamedTuple

from starters.runtime.commands import COMMANDS

ROOT = Path(__file__).parents[2]
_PACKAGES = ("wdrip", "activities", "workflows", "starters")

_READ_ONLY = {
    "completion",
    "diagnose",
    "doctor",
    "get",
    "help",
    "logs",
    "schema",
    "status",
    "version",
    "watch",
}
"""Every other command of wdrip counts as a change, so that a new one is not overlooked."""

_READ_ONLY_USE = re.compile(
    r"wdrip (rollout status|key show|backup (log|diff|export)|apply --plan)|kubectl apply --dry-run"
    r"|aliyun \w+ (Describe|List)"
)
_KUBECTL = (
    "annotate|apply|certificate|cordon|create|delete|drain|edit|label|patch|replace|rollout|scale|set|taint"
    "|uncordon"
)
_COMMAND = re.compile(
    rf"\bwdrip ({'|'.join(sorted(set(COMMANDS) - _READ_ONLY))})(?![\w-])"
    rf"|\bkubectl ({_KUBECTL})\b"
    r"|\betcdctl (member (add|remove)|alarm disarm|del|put|defrag)\b"
    r"|`(ossutil|aliyun|temporal|systemctl|kubeadm reset|chmod|chown|rm) [\w-]+"
)
_DESCRIPTIONS = ("help", "description")
"""Keyword arguments that document an option or a field, and advise nothing."""


class Advice(NamedTuple):
    """One mention of a command."""

    path: str
    line: int
    command: str
    """The program and its subcommand."""
    words: str
    """The whole command as far as it is written out. `{}` stands for a value."""


@cache
def collect() -> tuple[Advice, ...]:
    files = sorted(path for package in _PACKAGES for path in (ROOT / package).rglob("*.py"))
    return tuple(
        advice for path in files for advice in find(str(path.relative_to(ROOT)), path.read_text("utf-8"))
    )


def find(path: str, source: str) -> Iterator[Advice]:
    if not re.search("wdrip |ctl |`", source):
        return
    for line, text in _list_texts(ast.parse(source)):
        for match in _COMMAND.finditer(text):
            rest = text[match.start() :].lstrip("`")
            if not _READ_ONLY_USE.match(rest):
                yield Advice(path, line, match[0].lstrip("`"), re.split(r"[`;,\]]", rest)[0].strip())


def _list_texts(node: ast.AST) -> Iterator[tuple[int, str]]:
    """Yield each string with its line, except docstrings and descriptions."""
    is_docstring = isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
    if is_docstring or (isinstance(node, ast.keyword) and node.arg in _DESCRIPTIONS):
        return
    if isinstance(node, ast.JoinedStr):
        yield (
            node.lineno,
            "".join(one.value if isinstance(one, ast.Constant) else "{}" for one in node.values),
        )
    elif isinstance(node, ast.Constant) and isinstance(node.value, str):
        yield node.lineno, node.value
    else:
        for child in ast.iter_child_nodes(node):
            yield from _list_texts(child)
