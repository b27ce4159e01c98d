"""Decides which worker version clusters move to when a version of wdrip is deployed or rolled back."""

import shlex
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from wdrip import names
from wdrip.errors import InvalidInput
from wdrip.models.base.text import singular_or_plural
from wdrip.models.deployment import Deployment, LiveWorker, OpenWorkflow, Version, VersionState

CLUSTER = "Cluster"
"""Type of the workflows that manage clusters."""

MAX_LISTED = 5
"""How many names a message lists."""


_SEE_STATUS = "see `wdrip rollout status`"


@dataclass(frozen=True)
class StartupDecision:
    """What a starting worker does about its version."""

    message: str
    """For the worker's log; empty while Temporal does not know its version yet."""
    settled: bool = True
    """True if there is a current version."""
    make_current: bool = False
    """True if the worker must make its version current, because there is none."""


def decide_startup(deployment: Deployment, workers: Iterable[LiveWorker], build: str) -> StartupDecision:
    """Decide whether a starting worker's version becomes current, and describe which tasks it gets."""
    if deployment.version(build) is None:
        return StartupDecision("", settled=False)
    if deployment.current == build:
        return StartupDecision(f"version {build} is the current version")
    if not deployment.current:
        unversioned = sorted(
            worker.identity
            for worker in workers
            if not worker.build_id and names.is_default_identity(worker.identity)
        )
        if unversioned:
            state = singular_or_plural(
                unversioned,
                "is running, or has only just stopped; stop it",
                "are running, or have only just stopped; stop them",
            )
            return StartupDecision(
                f"version {build} takes no tasks yet: {', '.join(unversioned)} of wdrip 0.2.0 {state}",
                settled=False,
            )
        return StartupDecision(
            f"version {build} is now the current version: there was none", make_current=True
        )
    if deployment.ramping == build:
        share = f"{deployment.percentage:g} %"
        return StartupDecision(
            f"version {build} takes {share} of the clusters; {deployment.current} is current"
        )
    return StartupDecision(
        f"version {build} takes no new tasks: {deployment.current} is current; {suggest_move(build)}"
    )


def suggest_move(build: str) -> str:
    """Say how to move clusters to a version. Without `--build-id`, the commands may choose another one."""
    return (
        f"to move clusters to it, run `wdrip rollout ramp PERCENT --build-id {build}` or "
        f"`wdrip rollout promote --build-id {build}`"
    )


@dataclass(frozen=True)
class VersionUse:
    """A version, and what depends on it."""

    version: Version
    percentage: float | None
    """Its percentage while it ramps; otherwise None."""
    workers: tuple[str, ...]
    """Identities of the running workers."""
    clusters: tuple[OpenWorkflow, ...]
    others: tuple[OpenWorkflow, ...]
    """Other workflows, such as backups and recoveries, which finish on the version on which they started."""

    @property
    def in_use(self) -> bool:
        """True if a workflow depends on its workers."""
        return bool(self.clusters or self.others)

    @property
    def failing(self) -> tuple[OpenWorkflow, ...]:
        """Workflows that make no progress although the version may have a worker."""
        return tuple(workflow for workflow in (*self.clusters, *self.others) if workflow.failing)

    @property
    def may_stop(self) -> bool:
        """True if its workers can be stopped without interrupting anything."""
        return not self.in_use and self.version.state in (VersionState.DRAINED, VersionState.INACTIVE)

    @property
    def stranded(self) -> bool:
        """True if the version has open workflows but no running worker."""
        return self.in_use and not self.workers


def list_version_uses(
    deployment: Deployment, workers: Iterable[LiveWorker], workflows: Iterable[OpenWorkflow]
) -> list[VersionUse]:
    """Return every version with its workers and workflows, newest first."""
    live, running = list(workers), list(workflows)
    return [
        VersionUse(
            version=version,
            percentage=deployment.percentage if version.build_id == deployment.ramping else None,
            workers=tuple(sorted(worker.identity for worker in live if worker.build_id == version.build_id)),
            clusters=tuple(_find_pinned(running, version.build_id, clusters=True)),
            others=tuple(_find_pinned(running, version.build_id, clusters=False)),
        )
        for version in deployment.versions
    ]


def _find_pinned(workflows: Iterable[OpenWorkflow], build: str, *, clusters: bool) -> list[OpenWorkflow]:
    """Return the workflows pinned to the build: the Cluster workflows if `clusters`, else all others."""
    pinned = [
        workflow
        for workflow in workflows
        if workflow.build_id == build and (workflow.type == CLUSTER) is clusters
    ]
    return sorted(pinned, key=lambda each: each.id)


def describe_stranded(versions: Iterable[VersionUse]) -> list[str]:
    """Return a warning for each version that has workflows but no running worker."""
    versions = list(versions)
    return [
        f"no worker of version {use.version.build_id} runs, and {describe_dependents(use)} on it: nothing is "
        f"managed until such a worker starts; if that version is gone, {suggest_rescue(use, versions)}"
        for use in versions
        if use.stranded
    ]


def suggest_rescue(use: VersionUse, versions: Sequence[VersionUse]) -> str:
    """Say how to move the workflows off a version that fails or is gone. versions: newest first.

    A rescue moves them to the current version, so Temporal must first stop routing workflows to this one.
    """
    rescue = "`wdrip rollout rescue`"
    if use.version.state is VersionState.RAMPING:
        return f"run `wdrip rollout undo`, then {rescue}"
    if use.version.state is not VersionState.CURRENT:
        return f"run {rescue}"
    working = [other for other in versions if other.workers and not other.failing and other is not use]
    if not working:
        return "start a worker of another version, and see `wdrip rollout status`"
    target = working[0].version
    if target.created > use.version.created:
        return f"run `wdrip rollout promote --build-id {target.build_id}`, then {rescue}"
    return f"run `wdrip rollout undo --build-id {target.build_id}`, then {rescue}"


def suggest_termination(workflow: OpenWorkflow, address: str, namespace: str) -> str:
    """Say how to end a workflow that no available version can continue, and to manage its cluster again."""
    options = shlex.join(["--workflow-id", workflow.id, "--address", address, "--namespace", namespace])
    terminate = f"run `temporal workflow terminate {options}`"
    if workflow.type != CLUSTER:
        return terminate
    return f"{terminate}, which drops the requests that have not begun, and then `wdrip adopt {workflow.id}`"


def describe_dependents(use: VersionUse) -> str:
    """Return e.g. `2 clusters (a, b) and 1 other workflow (a/backup) depend`."""
    parts = []
    if use.clusters:
        parts.append(f"{_count(len(use.clusters), 'cluster')} ({list_ids(use.clusters)})")
    if use.others:
        parts.append(f"{_count(len(use.others), 'other workflow')} ({list_ids(use.others)})")
    verb = "depends" if len(use.clusters) + len(use.others) == 1 else "depend"
    return f"{' and '.join(parts)} {verb}"


def list_ids(workflows: Sequence[OpenWorkflow]) -> str:
    more = f", and {len(workflows) - MAX_LISTED} more" if len(workflows) > MAX_LISTED else ""
    return ", ".join(workflow.id for workflow in workflows[:MAX_LISTED]) + more


def _count(number: int, what: str) -> str:
    return f"{number} {what}{'' if number == 1 else 's'}"


def find_workflows_to_rescue(versions: Iterable[VersionUse], current: str) -> list[OpenWorkflow]:
    """Return the workflows of other versions that have no worker, or that are failing."""
    others = [use for use in versions if use.version.build_id != current]
    return [
        workflow
        for use in others
        for workflow in ((*use.clusters, *use.others) if use.stranded else use.failing)
    ]


def is_settled(deployment: Deployment, versions: Iterable[VersionUse]) -> bool:
    """True if every cluster is on a worker version to which the deployment still routes workflows."""
    if not deployment.ramping or not deployment.percentage:
        target_builds = {deployment.current}
    elif deployment.percentage >= 100:
        target_builds = {deployment.ramping}
    else:
        target_builds = {deployment.current, deployment.ramping}
    return all(use.version.build_id in target_builds for use in versions if use.clusters)


def find_clusters_leaving_ramp(
    versions: Iterable[VersionUse], deployment: Deployment, build: str = "", percentage: float = 0
) -> list[OpenWorkflow]:
    """Return the ramping version's clusters if a new ramp may move some back to the current version.

    build, percentage: the new ramp. The defaults mean that the ramp ends.
    """
    if percentage >= 100 or (build == deployment.ramping and percentage >= deployment.percentage):
        return []
    return [
        workflow
        for use in versions
        if use.version.build_id == deployment.ramping
        for workflow in use.clusters
    ]


def describe_format_conflict(formats: Mapping[str, int], target: str) -> str:
    """Say why clusters cannot move to `target` from the other versions in `formats`; empty if they can."""
    newest = max(formats, key=formats.__getitem__)
    if formats[target] >= formats[newest]:
        return ""
    return (
        f"version {target} does not know storage format {formats[newest]}, which version {newest} writes, "
        "and could lose data"
    )


def version_to_ramp(versions: Sequence[VersionUse], deployment: Deployment, build_id: str) -> VersionUse:
    """Return the target of a ramp or promotion: `build_id` if given, else the ramping version, else the
    newest one that has a running worker and is not current.

    Raises InvalidInput if there is none, or it has no running worker.
    """
    if build_id:
        return _require_workers(_find_version(versions, deployment, build_id))
    ramping = [use for use in versions if use.version.build_id == deployment.ramping]
    if ramping:
        return _require_workers(ramping[0])
    ready = [use for use in versions if use.workers and use.version.build_id != deployment.current]
    # Skip older versions: rolling back is the job of `undo`.
    new = [use for use in ready if _is_newer(use, versions, deployment)]
    if not new:
        raise InvalidInput(
            "--build-id",
            "no running worker is newer than the current version",
            f"start a newer worker, or name a version; {_SEE_STATUS}",
        )
    return new[0]


def find_rollback_version(
    versions: Sequence[VersionUse], deployment: Deployment, build_id: str
) -> VersionUse | None:
    """Return the version to roll back to; None if ending the ramp is enough.

    By default it is the newest version older than the current one, so that a second `undo` does not go
    forward again. Raises InvalidInput if there is none, or it has no running worker.
    """
    if build_id:
        return _require_workers(_find_version(versions, deployment, build_id))
    if deployment.ramping:
        return None
    older = [
        use
        for use in versions
        if use.version.activated is not None
        and use.version.build_id != deployment.current
        and not _is_newer(use, versions, deployment)
    ]
    if not older:
        raise InvalidInput("--build-id", "there is no version before the current one", _SEE_STATUS)
    return _require_workers(older[0])


def _is_newer(use: VersionUse, versions: Sequence[VersionUse], deployment: Deployment) -> bool:
    current = next((other for other in versions if other.version.build_id == deployment.current), None)
    return current is None or use.version.created > current.version.created


def _find_version(versions: Sequence[VersionUse], deployment: Deployment, build: str) -> VersionUse:
    """Return the version to move clusters to. Raises InvalidInput if it is unknown or already current."""
    if build == deployment.current:
        raise InvalidInput("--build-id", f"version {build} is already current", _SEE_STATUS)
    for use in versions:
        if use.version.build_id == build:
            return use
    known = ", ".join(use.version.build_id for use in versions[:MAX_LISTED]) or "none"
    raise InvalidInput(
        "--build-id", f"Temporal knows no version {build}; it knows {known}", "start a worker of that version"
    )


def _require_workers(use: VersionUse) -> VersionUse:
    if not use.workers:
        raise InvalidInput(
            "--build-id",
            f"no worker of version {use.version.build_id} is running: workflows moved there would "
            "make no progress",
            f"start a worker of that version; {_SEE_STATUS}",
        )
    return use
