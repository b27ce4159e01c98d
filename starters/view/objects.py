"""Shows the objects that changed or differ from a backup, that a restore plans, and that it has restored."""

import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, TextIO

from starters.runtime.terminal import escape_controls, wrap_for_terminal
from starters.runtime.times import format_utc_and_local
from starters.view.documents import TABLES, format_document, format_list
from starters.view.tables import table
from wdrip.models.backup.timeline import format_exact_time
from wdrip.models.base.text import abbreviate_list, singular_or_plural
from wdrip.models.base.times import describe_duration
from wdrip.models.objects.reports import (
    Action,
    BackupDiff,
    ChangedObject,
    ListedObject,
    PlannedCascade,
    PlannedObject,
    RestoredObject,
    RestorePlan,
    RestoreResult,
    describe_counts,
    group_warnings,
)
from wdrip.planning.objects.changes import ObjectChange

_MAX_ROUTINE_ROWS = 20
"""If more objects than this already exist or are left to controllers, only `-o wide` lists them."""

_MAX_CASCADE_ROWS = 20
"""How many objects of a cascade that the plan leaves out are listed without `-o wide`."""

_NONE = "-"


@dataclass(frozen=True)
class CascadeView:
    """What a deletion took with it."""

    summary: PlannedCascade
    objects: Sequence[PlannedObject]
    command: str
    """The command that restores the objects; empty if the plan includes them, or all would be skipped."""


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
            for revision, time, verb, ref, *_ in changes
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
            for revision, time, verb, ref, *_ in changes
        ]
        print(table(("TIME", "REVISION", "CHANGE", "NAMESPACE", "OBJECT"), rows, output))


def print_plan(
    plan: RestorePlan, objects: Sequence[PlannedObject], cascade: CascadeView | None, output: str
) -> None:
    if output in TABLES:
        print_plan_table(plan, objects, cascade, output, sys.stdout)
    else:
        print(_format("RestorePlan", plan.model_dump(mode="json") | _dump_cascade(cascade), objects, output))


def print_plan_table(
    plan: RestorePlan,
    objects: Sequence[PlannedObject],
    cascade: CascadeView | None,
    output: str,
    file: TextIO,
) -> None:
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
    if cascade:
        _print_cascade(cascade, output, file)


def _print_cascade(cascade: CascadeView, output: str, file: TextIO) -> None:
    """Name what the deletion took with it. If the plan leaves that out, say how to restore it."""
    objects = cascade.objects
    took = f"the deletion also took {len(objects)} other {singular_or_plural(objects, 'object', 'objects')}"
    is_routine = all(item.routine for item in objects)
    if not (cascade.summary.recorded or is_routine):
        doubt = (
            "no delta records the deletion, so dependents that were deleted separately count as taken by it"
        )
        _print_wrapped(f"warning: {doubt}", file)
    if cascade.summary.included:
        _print_wrapped(f"{took} with it, which this plan includes", file)
        return
    if is_routine and output != "wide":
        names = abbreviate_list([item.reference for item in objects])
        _print_wrapped(f"{took} with it, already recreated or left to controllers: {names}", file)
        return
    _print_wrapped(f"{took} with it, which this plan leaves out:", file)
    ordered = sorted(objects, key=lambda item: item.routine)
    shown = ordered if output == "wide" else ordered[:_MAX_CASCADE_ROWS]
    rows = [(item.action, *_name_cells(item), item.message) for item in shown]
    print(table(("CASCADE", "NAMESPACE", "OBJECT", "DETAILS"), rows, output, below="DETAILS"), file=file)
    if len(shown) < len(objects):
        _print_wrapped(f"and {len(objects) - len(shown)} more; -o wide lists them", file)
    _print_cascade_command(cascade, file)


def _print_cascade_command(cascade: CascadeView, file: TextIO) -> None:
    if cascade.command:
        _print_wrapped("to restore what the deletion took with it, run:", file)
        # A wrapped command could not be copied.
        print(f"  {escape_controls(cascade.command)}", file=file)


def _dump_cascade(cascade: CascadeView | None) -> dict[str, Any]:
    """Return the key `cascade` of a plan or a result; no key if the deletion took nothing with it."""
    if cascade is None:
        return {}
    summary = cascade.summary.model_dump(mode="json", include={"included", "recorded", "counts"})
    return {"cascade": summary | {"command": cascade.command, "objects": _dump_objects(cascade.objects)}}


def print_result(
    result: RestoreResult,
    objects: Sequence[RestoredObject],
    unready: Sequence[ListedObject],
    cascade: CascadeView | None,
    output: str,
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
        print(_format("Restore", head | _dump_cascade(cascade), objects, output))
        return
    _print_rows("RESULT", [(item, item.outcome, item.routine) for item in objects], output, sys.stdout)
    _print_wrapped(f"from {_describe_backup(plan)}: {describe_counts(counts)}")
    if result.backup_before:
        _print_wrapped(f"what was overwritten is in backup {result.backup_before}")
    for item in unready:
        _print_wrapped(f"not Ready: {item.full_name}: {item.message}")
    if result.workloads and result.workloads.total and not unready:
        _print_wrapped(result.describe_workloads())
    if cascade and plan.changes:
        _print_cascade_command(cascade, sys.stdout)
    elif cascade:
        # A plan without changes is not shown.
        _print_cascade(cascade, output, sys.stdout)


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
    age = describe_duration(datetime.now(UTC) - report.taken_at)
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
    return format_document(kind, content | {"objects": _dump_objects(objects)}, output)


def _dump_objects(objects: Sequence[ListedObject]) -> list[dict[str, Any]]:
    return [item.model_dump(mode="json", exclude={"routine"}) for item in objects]
