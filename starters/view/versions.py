"""The versions of wdrip as a table."""

from collections.abc import Mapping

from starters.client.rollout import Rollout, names_of
from starters.view.tables import table
from wdrip.models.deployment import VersionState
from wdrip.planning.rollout.plan import CLUSTER, VersionUse, advice

_HEAD = ("VERSION", "STATE", "WORKERS", "CLUSTERS", "OTHERS", "WHAT TO DO")


def versions_table(found: Rollout, output: str = "table") -> str:
    """A line for each version, newest first; then what has no version."""
    rows = [_row(each) for each in found.versions]
    if found.unversioned or found.former:
        clusters = sum(each.type == CLUSTER for each in found.unversioned)
        others = len(found.unversioned) - clusters
        advised = "of wdrip 0.2.0 or earlier (`wdrip migrate`), or not begun yet"
        rows.append(("none", "-", str(len(found.former)), str(clusters), str(others), advised))
    return table(_HEAD, rows, output, below="WHAT TO DO")


def _row(use: VersionUse) -> tuple[str, ...]:
    counts = (len(use.workers), len(use.clusters), len(use.others))
    return (use.version.build_id, _state(use), *map(str, counts), advice(use))


def _state(use: VersionUse) -> str:
    if use.version.state is VersionState.RAMPING and use.percentage is not None:
        return f"{use.version.state} {use.percentage:g} %"
    return str(use.version.state)


def version_contents(found: Rollout) -> list[Mapping[str, object]]:
    """The same for programs."""
    return [
        {
            "version": each.version.build_id,
            "state": str(each.version.state),
            "percentage": each.percentage,
            "workers": list(each.workers),
            "clusters": names_of(each.clusters),
            "others": names_of(each.others),
            "may_stop": each.may_stop,
            "stranded": each.stranded,
        }
        for each in found.versions
    ]
