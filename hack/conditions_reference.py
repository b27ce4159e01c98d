"""Writes docs/reference/conditions.md from wdrip/models/api/conditions.py (`make docs`)."""

import ast
import inspect
import sys
from collections.abc import Iterable, Mapping
from enum import StrEnum
from itertools import pairwise
from pathlib import Path

from wdrip.models.api.condition_reasons import CLUSTER_REASONS, MASTER_SET_CONDITIONS, NODE_POOL_CONDITIONS
from wdrip.models.api.conditions import NEEDS_USER, ConditionType, Meanwhile, Reason

_HEAD = """\
# Conditions and reasons
The MasterSet and every NodePool have `status.conditions`. Types and reasons are stable. A condition's
`message` explains its reason, and may change. `make docs` writes this page from
`wdrip/models/api/conditions.py`, which also describes each reason.

`kubectl wait --for=condition=Ready` takes a type, and never matches a reason. Some conditions are absent
while all is well, so do not wait for their healthy value. While the API server is down, no status is written:
use `wdrip status`.
"""

_NEEDS_USER = """\
## Reasons that need your action
While wdrip waits for one of these reasons, the cluster is `Unhealthy`, and you are
[notified](troubleshooting/notifications.md) after at most five minutes.
"""

_CLUSTER = """\
## Reasons that are on no object
Some reasons concern the whole cluster, or occur while no status can be written. They appear in notifications,
in the field `condition` of the query `progress`, and in the search attribute `WdripOperation`:
"""


def reference() -> str:
    """Return the page as Markdown."""
    parts = [
        _HEAD,
        _NEEDS_USER,
        _needs_user_table(),
        _section("MasterSet", MASTER_SET_CONDITIONS),
        _section("NodePool", NODE_POOL_CONDITIONS),
        f"{_CLUSTER}{_names(CLUSTER_REASONS)}.\n",
    ]
    return "\n".join(parts)


def meanings(enum: type[StrEnum]) -> dict[str, str]:
    """Return the docstring below each member, by the member's value."""
    [definition] = ast.parse(inspect.getsource(enum)).body
    return {
        ast.literal_eval(member.value): " ".join(ast.literal_eval(docstring.value).split())
        for member, docstring in pairwise(definition.body)
        if isinstance(member, ast.Assign) and isinstance(docstring, ast.Expr)
    }


def _section(kind: str, conditions: Mapping[ConditionType, Iterable[Reason]]) -> str:
    meaning = meanings(ConditionType)
    section = f"## {kind}\n| type | meaning | reasons |\n| --- | --- | --- |\n"
    for type_, reasons in conditions.items():
        section += f"| `{type_}` | {meaning[type_]} | {_names(reasons)} |\n"
    return section


def _needs_user_table() -> str:
    table = "| reasons | until you act |\n| --- | --- |\n"
    for meanwhile, meaning in meanings(Meanwhile).items():
        reasons = _names(reason for reason, own in NEEDS_USER.items() if own == meanwhile)
        table += f"| {reasons} | {meaning} |\n"
    return table


def _names(reasons: Iterable[Reason]) -> str:
    return ", ".join(f"`{reason}`" for reason in reasons)


if __name__ == "__main__":
    Path(sys.argv[1]).write_text(reference(), encoding="utf-8")
