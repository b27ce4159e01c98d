"""Condition types and reasons are defined once, and the docs agree with the definition."""

import ast
import re
from pathlib import Path

import pytest

from hack.conditions_reference import meanings, reference
from wdrip.models.api.condition_reasons import CLUSTER_REASONS, MASTER_SET_CONDITIONS, NODE_POOL_CONDITIONS
from wdrip.models.api.conditions import Condition, ConditionType, Reason
from wdrip.models.api.node_pool import PoolPhase
from wdrip.models.reconcile.problem import Problem

ROOT = Path(__file__).parents[3]
MODELS_WITH_REASONS = ("Wait", "Condition", "Problem", "BackupHealth", "AddonHealth")
CONSTRUCTS_ONE = re.compile(rf"(?<![\w.])(?<!class )({'|'.join(MODELS_WITH_REASONS)})\(")
OTHER_WORDS = {
    *("True", "False", "Unknown"),
    *("Pending", "Starting", "Running", "Stopping", "Stopped", "Scheduled"),
    *("First", "Overdue"),
    *("Nodes", "DaemonSet", "Deployment", "CrashLoopBackOff", "Node", "Ignore"),
}
"""CamelCase strings that are no reasons: statuses of conditions, ECS and backups, and words of Kubernetes."""


def literal_reasons(source):
    """Return what may be a literal reason in a module that constructs a model with a reason.

    Every CamelCase string counts, since it may reach the constructor through a variable or a function.
    """
    tree = ast.parse(source)
    names = {node.name for node in ast.walk(tree) if isinstance(node, ast.alias | ast.ClassDef)}
    names |= {node.id for node in ast.walk(tree) if isinstance(node, ast.Name)}
    found = []
    for node in ast.walk(tree):
        text = node.value if isinstance(node, ast.Constant) and isinstance(node.value, str) else ""
        if re.fullmatch(r"([A-Z][a-z0-9]+)+", text) and text not in OTHER_WORDS | names:
            found.append(text)
        if isinstance(node, ast.Call) and getattr(node.func, "id", "") in MODELS_WITH_REASONS:
            fields = ("reason_code",) if node.func.id == "Wait" else ("reason", "type")
            values = [keyword.value for keyword in node.keywords if keyword.arg in fields]
            found += [ast.unparse(value) for value in values if isinstance(value, ast.JoinedStr | ast.BinOp)]
    return found


def test_source_uses_only_defined_reasons():
    layers = ("wdrip", "activities", "workflows", "starters")
    sources = {path: path.read_text() for layer in layers for path in (ROOT / layer).rglob("*.py")}
    checked = {path: source for path, source in sources.items() if CONSTRUCTS_ONE.search(source)}
    assert len(checked) > 20
    found = {str(path): reasons for path, source in checked.items() if (reasons := literal_reasons(source))}
    assert not found, "use Reason and ConditionType of wdrip/models/api/conditions.py"


@pytest.mark.parametrize(
    "source",
    [
        'Wait(message="m", reason_code="MadeUp")',
        'code = "MadeUp" if broken else Reason.FULL\nProblem(reason=code)',
        'Condition(type=kind, reason=f"{step}Failed")',
    ],
)
def test_undefined_reason_is_detected(source):
    assert literal_reasons(source)


def test_every_type_and_reason_has_a_meaning_and_an_object():
    assert (
        set(meanings(ConditionType)) == set(ConditionType) == {*MASTER_SET_CONDITIONS, *NODE_POOL_CONDITIONS}
    )
    on_objects = set().union(*MASTER_SET_CONDITIONS.values(), *NODE_POOL_CONDITIONS.values())
    assert set(meanings(Reason)) == set(Reason) == on_objects | set(CLUSTER_REASONS)
    assert not on_objects & set(CLUSTER_REASONS)


def test_every_pool_phase_is_a_reason_of_ready():
    assert set(PoolPhase) <= set(NODE_POOL_CONDITIONS[ConditionType.READY])


def test_reason_of_another_version_is_read():
    assert Problem.model_validate({"reason": "Future", "message": "m"}).reason == "Future"
    assert Condition.model_validate({"type": "New", "status": "True", "reason": "Future"}).reason == "Future"


def test_conditions_page_is_up_to_date():
    assert (ROOT / "docs/reference/conditions.md").read_text(encoding="utf-8") == reference(), (
        "run `make docs`"
    )


def test_docs_wait_only_for_condition_types():
    of_kubernetes = {"Available", "Established", "Complete"}
    pages = [*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md")]
    used = {(page.name, word) for page in pages for word in re.findall(r"condition=(\w+)", page.read_text())}
    assert used
    assert not {(page, word) for page, word in used if word not in {*ConditionType, *of_kubernetes}}
