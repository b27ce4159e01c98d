"""The versions of wdrip as a table."""

from collections.abc import Mapping, Sequence

from starters.client.worker_versions import WorkerVersions
from starters.runtime.advice import add_context
from starters.view.tables import table
from wdrip.models.deployment import VersionState
from wdrip.planning.worker_versions.plan import (
    CLUSTER,
    MAX_LISTED,
    VersionUse,
    describe_dependents,
    list_ids,
    suggest_move,
    suggest_rescue,
)

_HEAD = ("VERSION", "STATE", "WORKERS", "CLUSTERS", "OTHERS", "WHAT TO DO")


def versions_table(state: WorkerVersions, output: str = "table") -> str:
    """Return a line for each version, newest first; then one for unversioned workers and workflows."""
    rows = [_version_row(use, state.versions) for use in state.versions]
    if state.unversioned or state.unversioned_workers:
        clusters = sum(workflow.type == CLUSTER for workflow in state.unversioned)
        others = len(state.unversioned) - clusters
        hint = "of wdrip 0.2.0 or earlier (`wdrip migrate`), or not started yet"
        rows.append(("none", "-", str(len(state.unversioned_workers)), str(clusters), str(others), hint))
    rows = [(*cells, add_context(advice)) for *cells, advice in rows]
    return table(_HEAD, rows, output, below="WHAT TO DO")


def _version_row(use: VersionUse, versions: Sequence[VersionUse]) -> tuple[str, ...]:
    counts = (len(use.workers), len(use.clusters), len(use.others))
    return (use.version.build_id, _format_state(use), *map(str, counts), describe_version(use, versions))


def _format_state(use: VersionUse) -> str:
    if use.version.state is VersionState.RAMPING and use.percentage is not None:
        return f"{use.version.state} {use.percentage:g} %"
    return str(use.version.state)


def version_contents(state: WorkerVersions) -> list[Mapping[str, object]]:
    return [
        {
            "version": use.version.build_id,
            "state": str(use.version.state),
            "percentage": use.percentage,
            "workers": list(use.workers),
            "clusters": [workflow.id for workflow in use.clusters],
            "others": [workflow.id for workflow in use.others],
            "may_stop": use.may_stop,
            "stranded": use.stranded,
        }
        for use in state.versions
    ]


_ADVICE_IF_ACTIVE = {
    VersionState.CURRENT: (
        "START A WORKER of this version, or promote another version",
        "takes new workflows",
    ),
    VersionState.RAMPING: (
        "START A WORKER of this version, or `wdrip rollout undo`",
        "then `wdrip rollout promote`, or `wdrip rollout undo`",
    ),
}
"""Advice for a version that gets new workflows: without and with a running worker."""


_ADVICE_IF_UNUSED = {
    VersionState.DRAINING: "leave its workers running until Temporal confirms that it is drained (minutes)",
    VersionState.DRAINED: "its workers can be stopped",
}
"""Advice for a version that has running workers and no workflows."""


def describe_version(use: VersionUse, versions: Sequence[VersionUse] = ()) -> str:
    """Say in one sentence what the user must know about a version. versions: all, newest first."""
    if use.stranded:
        remedy = suggest_rescue(use, versions)
        return f"START A WORKER of this version: {describe_dependents(use)} on it; if it is gone, {remedy}"
    if use.failing:
        return f"FAILS for {list_ids(use.failing)}: {suggest_rescue(use, versions)}"
    state = use.version.state
    if state in _ADVICE_IF_ACTIVE:
        without_worker, with_worker = _ADVICE_IF_ACTIVE[state]
        return with_worker if use.workers else without_worker
    if use.in_use:
        waits = [
            f"{workflow.id}: {workflow.operation}"
            for workflow in use.clusters[:MAX_LISTED]
            if workflow.operation
        ]
        return "leave its workers running" + (f" ({', '.join(waits)})" if waits else "")
    if not use.workers:
        return "nothing depends on it"
    return suggest_move(use.version.build_id) if state is VersionState.INACTIVE else _ADVICE_IF_UNUSED[state]
