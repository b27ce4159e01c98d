"""Describe the fixed names that users' scripts, dashboards and policies contain, as lines of the surface."""

import ast
import importlib
import inspect
import re
from datetime import UTC, datetime
from pathlib import Path

from tests.contract import current

LITERALS = {
    "environment variable": r'"((?:WDRIP|TEMPORAL|ALIBABA_CLOUD|XDG)_[A-Z_]+)"',
    "memo": r'MEMO_\w+ = "(.+)"',
    "event reason": r'"(EvictionRefused|NotTriggerScaleUp)"',
    "Kubernetes label, annotation or finalizer": r'"(?:\{GROUP\}|alibabacloud\.com)/([a-z-]{3,})"',
    "lock": r'"(rotation-)"',
}
"""Names that are found as string literals in the source. The other Event reasons are the kinds of steps."""

CONSTANTS = {
    "METRIC_": "metric",
    "SEARCH_": "search attribute",
    "TAG_": "tag",
    "ROLE_": "role tag",
    "TASK_QUEUE": "task queue",
    "DEPLOYMENT": "worker deployment",
    "PACKAGE_INDEX_KEY": "name",
    "TRANSIT_PREFIX": "name",
}
"""Constants of `wdrip.names`, by the beginning of their Python name."""


def constants(module, kind):
    """Return a module's constants of that type, by name."""
    members = vars(importlib.import_module(module)).items()
    return {name: value for name, value in members if name.isupper() and type(value) is kind}


def product_sources():
    root = Path(importlib.import_module("worker").__file__).parent
    packages = ("wdrip", "workflows", "activities", "starters")
    files = [root / "worker.py", *(file for package in packages for file in (root / package).rglob("*.py"))]
    return [file.read_text() for file in files]


def built_names():
    """Yield what each function of `wdrip.names` makes of placeholders: bucket keys, workflow ids, hosts."""
    module = importlib.import_module("wdrip.names")
    samples = {int: 7, datetime: datetime(2024, 1, 2, 3, 4, 5, tzinfo=UTC)}
    for name, function in inspect.getmembers(module, inspect.isfunction):
        signature = inspect.signature(function)
        if not name.startswith("_") and signature.return_annotation is str:
            parameters = enumerate(signature.parameters.values(), 1)
            built = function(
                *(samples.get(item.annotation, f"<{position}>") for position, item in parameters)
            )
            if built:
                yield built


def metric_labels(source, constant):
    """Return the dict keys in the statement that reports a metric, in `with_additional_attributes` of the
    same function, and in any `labels = {…}` of the module."""
    keys = []
    for function in (node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.FunctionDef)):
        pattern = "labels = "
        if f"names.{constant}" in ast.unparse(function):
            pattern += rf"|names\.{constant}\b|with_additional_attributes"
        for node in ast.walk(function):
            if isinstance(node, ast.Expr | ast.Assign) and re.search(pattern, text := ast.unparse(node)):
                keys += re.findall(r"'(\w+)': ", text)
    return keys


def describe_names():
    """Return the lines."""
    sources = product_sources()
    lines = {
        f"{label} {name}"
        for label, pattern in LITERALS.items()
        for name in re.findall(pattern, "\n".join(sources))
    }
    for constant, value in constants("wdrip.names", str).items():
        lines |= {f"{label} {value}" for start, label in CONSTANTS.items() if constant.startswith(start)}
        for source in sources if constant.startswith("METRIC_") else ():
            if f"names.{constant}" in source:
                lines |= {f"metric {value} label {key}" for key in metric_labels(source, constant)}
    lines |= {f"name {name}" for name in built_names()}
    lines |= {f"task queue {queue}" for queue in current.task_queues()}
    lines |= {f"error type {value}" for value in constants("wdrip.failures", str).values()}
    lines |= {f"exit code {value}" for value in constants("starters.runtime.run", int).values()}
    types, reasons, by_kind = current.conditions()
    lines |= {f"condition type {name}" for name in types} | {f"reason {name}" for name in reasons}
    return lines | {
        f"condition {name} of {kind} has reason {reason}"
        for kind, conditions in by_kind.items()
        for name, possible in conditions.items()
        for reason in possible
    }
