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
Written by `make docs` from `wdrip/models/api/conditions.py`.

The MasterSet and every NodePool list conditions in `status.conditions`. As elsewhere in Kubernetes, a
condition has a `type`, a `status`, a `reason` for programs and a `message` for users. Types and reasons are
stable; messages may change.

## Waiting for a condition or a reason
`--for=condition=` takes a condition **type**:

```sh
kubectl wait masterset/masterset --for=condition=Ready --timeout=30m
kubectl wait nodepool/web --for=condition=DrainBlocked=False --timeout=15m
```

A **reason**, such as `DefinitionDeleted`, is not a type, so that form never matches. Use JSONPath, which
needs a recent kubectl:

```sh
kubectl wait nodepool/web --timeout=5m \\
  --for=jsonpath='{.status.conditions[?(@.type=="Ready")].reason}'=DefinitionDeleted
```

Some conditions are absent while all is well, so do not wait for their healthy value. While the API server is
down, no status is written: use `wdrip status`.
"""

_NEEDS_USER = """\
## Reasons that need your action
While wdrip waits for one of these reasons, even if it works on something else meanwhile:

* `wdrip status` shows the message, reports `Unhealthy` and exits with 1.
* An `Unhealthy` [notification](troubleshooting/notifications.md) is sent after five minutes.
  `ApprovalNeeded`, `MachineHeld`, `MasterOverloaded`, `PodNetworkBlocked` and `Stalled` are announced
  at once.
* The [metric](metrics.md) `wdrip_cluster_action_needed` is 1 (for an approval,
  `wdrip_cluster_approval_needed`).
* The cluster's page in the Web UI has a warning.
"""

_CLUSTER = """\
## Reasons that are on no object
These concern the cluster as a whole, or occur while no status can be written, so `kubectl wait` cannot wait
for them. `wdrip status` prints their message. The reason itself is in the field `condition` of the workflow's
`progress` query and in the search attribute `WdripOperation`, like any other reason for which wdrip waits.
"""


def reference() -> str:
    """Return the page as Markdown."""
    on_objects = set().union(*MASTER_SET_CONDITIONS.values(), *NODE_POOL_CONDITIONS.values())
    parts = [
        _HEAD,
        _NEEDS_USER,
        _needs_user_table(),
        _section("MasterSet", MASTER_SET_CONDITIONS),
        _section("NodePool", NODE_POOL_CONDITIONS),
        "## Reasons\n" + _reasons_table(sorted(on_objects)),
        _CLUSTER,
        _reasons_table(CLUSTER_REASONS),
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
    section = f"## {kind}\n| type | meaning | [reasons](#reasons) |\n| --- | --- | --- |\n"
    for type_, reasons in conditions.items():
        names = ", ".join(f"`{reason}`" for reason in reasons)
        section += f"| `{type_}` | {meaning[type_]} | {names} |\n"
    return section


def _needs_user_table() -> str:
    table = "| reasons | until you act |\n| --- | --- |\n"
    for meanwhile, meaning in meanings(Meanwhile).items():
        reasons = ", ".join(f"`{reason}`" for reason, own in NEEDS_USER.items() if own == meanwhile)
        table += f"| {reasons} | {meaning} |\n"
    return table


def _reasons_table(reasons: Iterable[Reason]) -> str:
    meaning = meanings(Reason)
    rows = "".join(f"| `{reason}` | {meaning[reason]} |\n" for reason in reasons)
    return f"| reason | meaning |\n| --- | --- |\n{rows}"


if __name__ == "__main__":
    Path(sys.argv[1]).write_text(reference(), encoding="utf-8")
