"""Shows the plan of a change and the report of its rehearsal."""

import sys
from collections.abc import Iterator
from dataclasses import asdict

from starters.runtime.terminal import wrap_for_terminal
from starters.view.documents import TABLES, format_document
from starters.view.local_data import describe_loss
from starters.view.rotation import describe_dependents
from starters.view.tables import table
from wdrip.models.base.escaping import escape_controls
from wdrip.models.change.plan import ChangePlan, Effect
from wdrip.models.change.rehearsal import RehearsalReport
from wdrip.models.cluster.record import ClusterRecord
from wdrip.planning.backup.versions import changes_format
from wdrip.planning.change.price import HourlyPrice

_EFFECT_CELLS = {
    Effect.NOTHING: "nothing",
    Effect.SETTING: "a setting",
    Effect.STACK: "a stack update",
    Effect.IN_PLACE: "a file on every machine",
    Effect.PROXY: "a restart of kube-proxy on every Node",
    Effect.ADDONS: "an add-on",
    Effect.MASTERS: "new masters",
    Effect.MACHINES: "new masters and nodes",
    Effect.POOLS: "new nodes in its pools",
    Effect.UPGRADE: "new masters and nodes",
    Effect.WORKERS: "new nodes",
}
_MAX_POOLS = 20


def format_plan(plan: ChangePlan, output: str, price: HourlyPrice | None = None) -> str:
    """Return the plan as text, or as data if `output` is `json` or `yaml`."""
    if output not in TABLES:
        # Omit the configurations and packages, which are internal.
        content = plan.model_dump(mode="json", exclude={"config", "template", "manifests", "stages"})
        content["stages"] = [
            stage.model_dump(mode="json", include={"kind", "title"}) for stage in plan.stages
        ]
        if price:
            content["hourly_price"] = asdict(price)
        return format_document("ChangePlan", content, output)
    rows = [
        (row.field, row.present, row.desired, _EFFECT_CELLS.get(row.effect, row.effect))
        for row in plan.differences
    ]
    affected = {key: names for key, names in plan.affected.items() if names.count != 0}
    parts = (
        _wrap(f"{plan.cluster}: {plan.summary}"),
        table(("FIELD", "PRESENT", "DESIRED", "TAKES"), rows, output, below="TAKES") if rows else "",
        _wrap(*(f"{number}. {stage.title}" for number, stage in enumerate(plan.stages, 1))),
        _wrap(*_describe_machines(plan)),
        _wrap(*describe_loss(plan.local_data.losses).splitlines()) if plan.local_data.losses else "",
        _wrap(*describe_dependents(affected, wide=output == "wide")),
        _wrap(*_describe_price(price)) if price else "",
        _wrap(
            # Blocking findings are printed separately, as the command's errors.
            *(f"{finding.severity.lower()}: {finding}" for finding in plan.findings if not finding.blocks),
            *(f"warning: {warning}" for warning in plan.warnings),
            *(f"note: {note}" for note in plan.notes),
        ),
    )
    return "\n\n".join(filter(None, parts))


def _wrap(*lines: str) -> str:
    return "\n".join(wrap_for_terminal(" ".join(line.split()), sys.stdout) for line in lines)


def _describe_machines(plan: ChangePlan) -> Iterator[str]:
    if plan.masters:
        yield f"masters, one at a time, each after its replacement has joined: {', '.join(plan.masters)}"
    for pool in plan.pools[:_MAX_POOLS]:
        machines = f"{pool.machines} machine{'s' * (pool.machines != 1)}"
        strategy = f"maxSurge {pool.max_surge}, maxUnavailable {pool.max_unavailable}"
        yield f"node pool {pool.name}: {machines}, {strategy}"
    if len(plan.pools) > _MAX_POOLS:
        yield f"and {len(plan.pools) - _MAX_POOLS} more node pools"


def _describe_price(price: HourlyPrice) -> Iterator[str]:
    if price.present is not None and price.desired is not None:
        change = price.desired - price.present
        after = f"{price.desired:.3f} after the change ({change:+.3f})" if change else "unchanged"
        yield f"price: {price.present:.3f} {price.currency} an hour, {after}"
    yield from (f"note: {note}" for note in price.notes)


def describe_upgraded(before: ClusterRecord, after: ClusterRecord) -> str:
    """Describe the upgrade that was completed between two records; empty if there was none."""
    rollback = after.way_back
    if rollback is None or rollback.until is None or rollback == before.way_back:
        return ""
    if after.software != rollback.new.software:
        return ""
    old, new = rollback.old.software.versions.kubernetes, rollback.new.software.versions.kubernetes
    loss = " from a backup, which loses every change since the upgrade" if changes_format(rollback) else ""
    return (
        f"{after.name} now runs Kubernetes {new}; until {rollback.until:%Y-%m-%d %H:%M} UTC, "
        f"`wdrip upgrade {after.name} --back` can roll it back to {old}{loss}"
    )


def format_report(report: RehearsalReport) -> str:
    """Return a rehearsal's report as text: the result, and a section for each kind of finding."""
    verdict = "passed" if report.passed else "FAILED"
    lines = [
        f"Rehearsal of Kubernetes {report.old_version} to {report.new_version} "
        f"with backup {report.date}: {verdict}",
        f"  started:      {', '.join(report.started) or 'nothing'}",
        f"  objects read: {report.objects}",
    ]
    if report.recovery_seconds is not None:
        lines.append(
            f"  rollback:     recovered with {report.old_version} in {report.recovery_seconds:.0f} s"
        )
    sections = {"Failed": report.failures, "Warnings": report.warnings, "Not rehearsed": report.not_rehearsed}
    for title, findings in sections.items():
        if findings:
            lines += [f"{title}:", *(f"  - {finding}" for finding in findings)]
    return "\n".join(map(escape_controls, lines))
