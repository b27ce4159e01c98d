"""Shows the objects that changed or differ from a backup, that a restore plans, and that it has restored."""

import sys
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Any, TextIO

from starters.runtime.terminal import wrap_for_terminal
from starters.runtime.times import format_utc_and_local
from starters.view.documents import TABLES, format_document, format_list
from starters.view.tables import table
from wdrip.models.base.text import abbreviate_list
from wdrip.models.objects.reports import (
    Action,
    BackupDiff,
    ChangedObject,
    ListedObject,
    PlannedObject,
    RestoredObject,
    RestorePlan,
    RestoreResult,
    describe_counts,
    format_exact_time,
    group_warnings,
)
from wdrip.planning.backup.schedule import format_duration
from wdrip.planning.objects.changes import ObjectChange

_MAX_ROUTINE_ROWS = 20
"""If more objects than this already exist or are left to controllers, only `-o wide` lists them."""

_NONE = "-"


def print_diff(diff: BackupDiff, objects: Sequence[ChangedObject], output: str) -> None:
    ordered = sorted(objects, key=lambda item: (item.namespace, item.kind, item.group, item.name))
    if output not in TABLES:
        print(_format("BackupDiff", diff.model_dump(mode="json"), ordered, output))
        return
    limit = sys.maxsize if output == "wide" else 4
    rows = [
        (item.change, *_name_cells(item), item.message or abbreviate_list(item.fields, limit))
        for item in ordered
    ]
    if rows:
        print(table(("CHANGE", "NAMESPACE", "OBJECT", "DETAILS"), rows, output, below="DETAILS"))
    _print_wrapped(f"since {_describe_backup(diff)}: {describe_counts(diff.counts)}")


def print_changes(changes: Sequence[ObjectChange], output: str) -> None:
    if output not in TABLES:
        items = [
            {"time": format_exact_time(time), "revision": revision, "change": str(verb), **ref._asdict()}
            for revision, time, verb, ref, _ in changes
        ]
        print(format_list("ObjectChange", items, output))
    elif changes:
        rows = [
            (
                format_exact_time(time),
                str(revision),
                verb,
                ref.namespace or _NONE,
                f"{ref.resource}/{ref.name}",
            )
            for revision, time, verb, ref, _ in changes
        ]
        print(table(("TIME", "REVISION", "CHANGE", "NAMESPACE", "OBJECT"), rows, output))


def print_plan(plan: RestorePlan, objects: Sequence[PlannedObject], output: str) -> None:
    if output in TABLES:
        print_plan_table(plan, objects, output, sys.stdout)
    else:
        print(_format("RestorePlan", plan.model_dump(mode="json"), objects, output))


def print_plan_table(plan: RestorePlan, objects: Sequence[PlannedObject], output: str, file: TextIO) -> None:
    _print_rows("ACTION", [(item, item.action, item.routine) for item in objects], output, file)
    for warning in group_warnings(objects, sys.maxsize if output == "wide" else 3):
        _print_wrapped(f"warning: {warning}", file)
    counts = ", ".join(f"{action} {plan.counts[action]}" for action in Action if plan.counts[action])
    _print_wrapped(f"plan from {_describe_backup(plan)}: {counts}", file)
    if plan.counts[Action.OVERWRITE]:
        _print_wrapped("the cluster is backed up before anything is overwritten", file)
    shared = plan.shared_resources.describe() if plan.shared_resources else ""
    if plan.source_answers:
        consequence = f": both clusters will act on {shared}" if shared else ""
        _print_wrapped(f"the API server of {plan.source} still answers{consequence}", file)
    elif shared:
        _print_wrapped(f"if {plan.source} runs again, both clusters will act on {shared}", file)


def print_result(
    result: RestoreResult, objects: Sequence[RestoredObject], unready: Sequence[ListedObject], output: str
) -> None:
    plan, counts = result.plan, result.applied.counts if result.applied else {}
    if output not in TABLES:
        head = plan.model_dump(
            mode="json", include={"source", "backup", "taken_at", "point", "notes", "warnings"}
        )
        head |= {"backup_before": result.backup_before, "counts": counts, "workloads": None}
        if result.workloads:
            listed = {"not_ready": [item.model_dump(mode="json") for item in unready]}
            head["workloads"] = result.workloads.model_dump(include={"total", "ready"}) | listed
        print(_format("Restore", head, objects, output))
        return
    _print_rows("RESULT", [(item, item.outcome, item.routine) for item in objects], output, sys.stdout)
    _print_wrapped(f"from {_describe_backup(plan)}: {describe_counts(counts)}")
    if result.backup_before:
        _print_wrapped(f"what was overwritten is in backup {result.backup_before}")
    for item in unready:
        _print_wrapped(f"not Ready: {item.full_name}: {item.message}")
    if result.workloads and result.workloads.total and not unready:
        _print_wrapped(result.describe_workloads())


def _print_rows(
    column: str, objects: Sequence[tuple[ListedObject, str, bool]], output: str, file: TextIO
) -> None:
    """Print a table of (object, state, is routine) rows. Many routine rows are only counted, unless wide."""
    routine = sum(is_routine for _, _, is_routine in objects)
    hide = routine > _MAX_ROUTINE_ROWS and output != "wide"
    rows = [
        (state, *_name_cells(item), item.message)
        for item, state, is_routine in objects
        if not (hide and is_routine)
    ]
    if rows:
        print(table((column, "NAMESPACE", "OBJECT", "DETAILS"), rows, output, below="DETAILS"), file=file)
    if hide:
        _print_wrapped(
            f"{routine} more already exist or are left to their controllers; -o wide lists them", file
        )


def _name_cells(item: ListedObject) -> tuple[str, str]:
    return item.namespace or _NONE, item.reference


def _describe_backup(report: BackupDiff | RestorePlan) -> str:
    age = format_duration(datetime.now(UTC) - report.taken_at)
    if point := report.point:
        return (
            f"revision {point.revision} of {report.source} at {format_utc_and_local(point.time)}, {age} ago"
        )
    return f"backup {report.backup} of {report.source} ({age} old)"


def _print_wrapped(sentence: str, file: TextIO | None = None) -> None:
    print(wrap_for_terminal(sentence, file or sys.stdout), file=file)


def _format(kind: str, head: Mapping[str, Any], objects: Sequence[ListedObject], output: str) -> str:
    """Return a report as JSON or YAML: the fields of `head`, followed by the full list of objects."""
    content = {key: value for key, value in head.items() if key not in ("objects", "samples")}
    content["counts"] = {str(state): count for state, count in head["counts"].items()}
    items = [item.model_dump(mode="json", exclude={"routine"}) for item in objects]
    return format_document(kind, content | {"objects": items}, output)
