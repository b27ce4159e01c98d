"""Finds the texts in the product's source that advise a command which changes something, or a flag that
makes such a command go further, or that chooses the state which a recovery restores.

Commands that only install software on the user's own computer, or set a shell's variable, are left out.
"""

import ast
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import NamedTuple

from starters.runtime.commands import COMMANDS

ROOT = Path(__file__).parents[2]
_PACKAGES = ("wdrip", "activities", "workflows", "starters")
_OTHER_FILES = ("worker.py", "wdrip/nodes/scripts/**/*.sh", "deploy/monitoring/rules.yaml")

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
    rf"|\bkubectl (-\S+ (\S+ )??)*({_KUBECTL})\b"
    r"|\betcdctl (member (add|remove)|alarm disarm|del|put|defrag)\b"
    r"|\bhelm (install|rollback|uninstall|upgrade)\b|\btemporal (operator|schedule|workflow)(?= )"
    r"|`(journalctl [^`]*--vacuum|(crictl|ctr) [^`]*\b(rm[ip]?|stopp?)\b|etcdutl \w+)"
    r"|`kubeadm (certs renew|token|upgrade)"
    r"|`(ossutil|aliyun|temporal|systemctl|kubeadm reset|chmod|chown|rm) [\w-]+"
    r"|`python -m \w+|\be2fsck\b"
)
_FLAG = re.compile(
    r"(?<![\w-])--((allow|delete|ignore)-[\w-]+|back|complete|force|keep-on-failure|merge|overwrite|replace"
    r"|sizes backup|take-over|to-namespace|[\w-]+(?=[^;.]* anyway))(?![\w-])"
)
"""Flags that override a guard, or destroy or spend more. Others only select, or complete a command line."""

_RECOVERY_FILE = re.compile(r"recover|backup/timeline")
_STATE_FLAG = re.compile(
    r"(?<![\w-])--(at|backup)(?= (\{\}|[A-Z]{2,}))"
    r"|((?<=\badd )|(?<=\buse )|(?<=\bwith )(?<!conflicts with ))--(at|backup)(?![\w-])"
)
"""In a recovery, these flags decide which changes are lost. Advice gives them a value, or asks for them."""

_DESCRIPTIONS = ("help", "description")
"""Keyword arguments that document an option or a field, and advise nothing."""


class Advice(NamedTuple):
    """One mention of a command."""

    path: str
    line: int
    command: str
    """The program and its subcommand, or a flag that is advised without them."""
    words: str
    """The whole command as far as it is written out. `{}` stands for a value."""


@cache
def collect() -> tuple[Advice, ...]:
    patterns = (*(f"{package}/**/*.py" for package in _PACKAGES), *_OTHER_FILES)
    files = sorted(path for pattern in patterns for path in ROOT.glob(pattern))
    return tuple(
        advice for path in files for advice in find(str(path.relative_to(ROOT)), path.read_text("utf-8"))
    )


def find(path: str, source: str) -> Iterator[Advice]:
    if not re.search('wdrip[ "]|ctl |helm |temporal |`|--[a-z]|ALLOW_|e2fsck|RotationAction', source):
        return
    for line, text in _list_texts(ast.parse(source)) if path.endswith(".py") else _list_quoted(source):
        prose = text
        for match in _COMMAND.finditer(text):
            words = re.split(r"[`;,\]]", text[match.start() :].lstrip("`"))[0].strip()
            prose = prose.replace(words, match[0], 1)
            if not _READ_ONLY_USE.match(words):
                yield Advice(path, line, match[0].lstrip("`"), words)
        # Anything shorter declares an option, or is a piece of a command.
        if len(text.split()) > 2:
            yield from (Advice(path, line, flag, flag) for flag in _list_flags(path, prose))


def _list_flags(path: str, prose: str) -> list[str]:
    """Return the advised flags. One that both patterns match counts once."""
    patterns = (_FLAG, _STATE_FLAG) if _RECOVERY_FILE.search(path) else (_FLAG,)
    by_position = {flag.start(): flag[0] for pattern in patterns for flag in pattern.finditer(prose)}
    return list(by_position.values())


def _list_quoted(source: str) -> Iterator[tuple[int, str]]:
    """Yield what a script or a YAML file advises: what is between backticks, or follows "repair it with"."""
    for line, text in enumerate(source.splitlines(), 1):
        if not text.lstrip().startswith("#"):
            found = re.findall(r"`[^`]+`|repair it with \w+", text.replace("\\`", "`"))
            yield from ((line, quoted) for quoted in found)


def _list_texts(node: ast.AST) -> Iterator[tuple[int, str]]:
    """Yield each string with its line, except docstrings and descriptions."""
    is_docstring = isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
    if is_docstring or (isinstance(node, ast.keyword) and node.arg in _DESCRIPTIONS):
        return
    if isinstance(node, ast.JoinedStr):
        yield node.lineno, "".join(map(_get_text, node.values))
        for value in node.values:
            if isinstance(value, ast.FormattedValue):
                yield from _list_texts(value)
    elif isinstance(node, ast.List) and node.elts and _get_text(node.elts[0]) in ("wdrip", "kubectl"):
        yield node.lineno, " ".join(map(_get_text, node.elts))
    elif _builds_rotation_command(node):
        yield node.lineno, "wdrip certificates rotate {}"
    elif isinstance(node, ast.Constant) and isinstance(node.value, str):
        yield node.lineno, node.value
    else:
        for child in ast.iter_child_nodes(node):
            yield from _list_texts(child)


def _builds_rotation_command(node: ast.AST) -> bool:
    """True for a call of `RotationAction.command`."""
    match node:
        case ast.Call(func=ast.Attribute(attr="command"), args=[ast.Name() | ast.Attribute()], keywords=[]):
            return True
    return False


def _get_text(node: ast.expr) -> str:
    if isinstance(node, ast.FormattedValue) and (name := ast.unparse(node.value)).startswith("ALLOW_"):
        # The constant of a flag.
        return f"--{name.lower().replace('_', '-')}"
    return str(node.value) if isinstance(node, ast.Constant) else "{}"
