"""Rolling a version of wdrip out to the clusters, and back."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from wdrip import names
from wdrip.errors import InvalidInput
from wdrip.models.deployment import Deployment, LiveWorker, OpenWorkflow, Version, VersionState

CLUSTER = "Cluster"
"""Type of the workflows that keep clusters."""

_NAMED = 5
"""Clusters that a sentence names."""

_TAKING = {
    VersionState.CURRENT: ("START A WORKER of it, or promote another version", "takes new workflows"),
    VersionState.RAMPING: ("START A WORKER of it, or `undo`", "then `wdrip rollout promote`, or `undo`"),
}
"""What to say of a version that takes new workflows, without and with a worker that runs."""

_UNUSED = {
    VersionState.INACTIVE: "waits for `wdrip rollout ramp` or `promote`",
    VersionState.DRAINING: "keep its workers until Temporal has confirmed that nothing is left (minutes)",
    VersionState.DRAINED: "its workers can be stopped",
}
"""What to say of a version on which nothing depends and of which workers run."""

STATUS = "see `wdrip rollout status`"


@dataclass(frozen=True)
class Arrival:
    """What a worker finds when it starts."""

    words: str
    """For its log; empty while Temporal does not know the worker's version yet."""
    settled: bool = True
    """Whether there is a current version."""
    make_current: bool = False
    """Whether its version becomes the current one: there was none."""


def arrival(deployment: Deployment, workers: Iterable[LiveWorker], build: str) -> Arrival:
    """What a worker of this build may take, and whether its version becomes the current one."""
    if deployment.version(build) is None:
        return Arrival("", settled=False)
    if deployment.current == build:
        return Arrival(f"version {build} is the current version")
    if not deployment.current:
        former = sorted(
            each.identity for each in workers if not each.build_id and names.is_legacy_worker(each.identity)
        )
        if former:
            return Arrival(
                f"version {build} takes no tasks yet: {', '.join(former)} of wdrip 0.2.0 is running, or was "
                "until just now; stop it",
                settled=False,
            )
        return Arrival(f"version {build} is now the current version: there was none", make_current=True)
    if deployment.ramping == build:
        share = f"{deployment.percentage:g} %"
        return Arrival(f"version {build} takes {share} of the clusters; {deployment.current} is current")
    return Arrival(
        f"version {build} takes no new tasks: {deployment.current} is current; move clusters to it "
        "with `wdrip rollout ramp PERCENT` or `wdrip rollout promote`"
    )


@dataclass(frozen=True)
class VersionUse:
    """A version, and what depends on it."""

    version: Version
    percentage: float | None
    """Share that it takes while it ramps; None when it does not."""
    workers: tuple[str, ...]
    """Identities of the running workers."""
    clusters: tuple[OpenWorkflow, ...]
    others: tuple[OpenWorkflow, ...]
    """Backups, recoveries and what else runs to its end on the version on which it began."""

    @property
    def in_use(self) -> bool:
        """Whether a workflow depends on its workers."""
        return bool(self.clusters or self.others)

    @property
    def failing(self) -> tuple[OpenWorkflow, ...]:
        """Workflows that make no progress although the version may have a worker."""
        return tuple(each for each in (*self.clusters, *self.others) if each.failing)

    @property
    def may_stop(self) -> bool:
        """Whether its workers can be stopped without leaving anything undone."""
        return not self.in_use and self.version.state in (VersionState.DRAINED, VersionState.INACTIVE)

    @property
    def stranded(self) -> bool:
        """Whether something depends on it and no worker of it runs."""
        return self.in_use and not self.workers


def uses(
    deployment: Deployment, workers: Iterable[LiveWorker], workflows: Iterable[OpenWorkflow]
) -> list[VersionUse]:
    """Every version with what depends on it, newest first."""
    runs, depends = list(workers), list(workflows)
    return [
        VersionUse(
            version=each,
            percentage=deployment.percentage if each.build_id == deployment.ramping else None,
            workers=tuple(sorted(one.identity for one in runs if one.build_id == each.build_id)),
            clusters=tuple(_pinned(depends, each.build_id, clusters=True)),
            others=tuple(_pinned(depends, each.build_id, clusters=False)),
        )
        for each in deployment.versions
    ]


def _pinned(workflows: Iterable[OpenWorkflow], build: str, *, clusters: bool) -> list[OpenWorkflow]:
    found = [each for each in workflows if each.build_id == build and (each.type == CLUSTER) is clusters]
    return sorted(found, key=lambda each: each.id)


def stranded_words(found: Iterable[VersionUse]) -> list[str]:
    """For each version that workflows depend on and that has no running worker, what that means."""
    return [
        f"no worker of version {each.version.build_id} runs, and {_depending(each)} on it: nothing happens "
        "to them until one is started again; if none exists any more: `wdrip rollout rescue`"
        for each in found
        if each.stranded
    ]


def _depending(use: VersionUse) -> str:
    """E.g. `2 clusters (a, b) and 1 backup depend`."""
    parts = []
    if use.clusters:
        parts.append(f"{_count(len(use.clusters), 'cluster')} ({_listed(use.clusters)})")
    if use.others:
        parts.append(f"{_count(len(use.others), 'other workflow')} ({_listed(use.others)})")
    verb = "depends" if len(use.clusters) + len(use.others) == 1 else "depend"
    return f"{' and '.join(parts)} {verb}"


def _listed(workflows: Sequence[OpenWorkflow]) -> str:
    more = f", and {len(workflows) - _NAMED} more" if len(workflows) > _NAMED else ""
    return ", ".join(each.id for each in workflows[:_NAMED]) + more


def _count(number: int, what: str) -> str:
    return f"{number} {what}{'' if number == 1 else 's'}"


def to_rescue(found: Iterable[VersionUse], current: str) -> list[OpenWorkflow]:
    """Workflows that the current version can take over: those without a worker, and those that fail on
    another version."""
    others = [each for each in found if each.version.build_id != current]
    return [
        one for each in others for one in ((*each.clusters, *each.others) if each.stranded else each.failing)
    ]


def advice(use: VersionUse) -> str:
    """What a person should know about a version, in one sentence."""
    if use.stranded:
        return f"START A WORKER of it: {_depending(use)} on it, and nothing happens to them"
    if use.failing:
        return f"FAILS for {_listed(use.failing)}: `wdrip rollout undo`, then `rescue`"
    state = use.version.state
    if state in _TAKING:
        return _TAKING[state][bool(use.workers)]
    if use.in_use:
        waits = [f"{each.id}: {each.operation}" for each in use.clusters[:_NAMED] if each.operation]
        return "keep its workers" + (f" ({', '.join(waits)})" if waits else "")
    return _UNUSED[state] if use.workers else "nothing depends on it"


def is_settled(deployment: Deployment, found: Iterable[VersionUse]) -> bool:
    """Whether every cluster is on the version where it should be: the current one, or for a ramp of
    100 % the ramping one. A smaller ramp counts as settled when no third version has clusters."""
    wanted = {deployment.current}
    if deployment.ramping and deployment.percentage:
        wanted = {deployment.ramping} if deployment.percentage >= 100 else {*wanted, deployment.ramping}
    return all(each.version.build_id in wanted for each in found if each.clusters)


def leaving_ramp(
    found: Iterable[VersionUse], deployment: Deployment, build: str = "", percentage: float = 0
) -> list[OpenWorkflow]:
    """The clusters that may go back to the current version when `build` ramps at `percentage` from now on."""
    if percentage >= 100 or (build == deployment.ramping and percentage >= deployment.percentage):
        return []
    return [one for each in found if each.version.build_id == deployment.ramping for one in each.clusters]


def lacking_features(build: str, obstacles: Mapping[str, str]) -> InvalidInput:
    """The refusal to move clusters to a version. obstacles: by cluster, e.g. `uses …`."""
    named = [f"cluster {name} {why}" for name, why in sorted(obstacles.items())[:_NAMED]]
    more = f", and {len(obstacles) - _NAMED} more" if len(obstacles) > _NAMED else ""
    return InvalidInput(
        "--build-id",
        f"version {build} lacks a feature: {', '.join(named)}{more}",
        "choose a version that has it; nothing was changed",
    )


# --- which version is meant ----------------------------------------------------------------------


def version_to_ramp(found: Sequence[VersionUse], deployment: Deployment, named: str) -> VersionUse:
    """The version that takes a share or all from now on: the named one, else the one that already ramps, else
    the newest that has a running worker and is not current.

    Raises InvalidInput when there is none, or no worker of it runs.
    """
    if named:
        return _with_workers(_named(found, deployment, named))
    ramping = [each for each in found if each.version.build_id == deployment.ramping]
    if ramping:
        return _with_workers(ramping[0])
    ready = [each for each in found if each.workers and each.version.build_id != deployment.current]
    # Not a version that was rolled out before: `undo` goes back.
    new = [each for each in ready if _is_newer(each, found, deployment)]
    if not new:
        raise InvalidInput(
            "--build-id",
            "no worker is running whose version is newer than the current one",
            f"start one, or name a version; {STATUS}",
        )
    return new[0]


def version_to_undo_to(found: Sequence[VersionUse], deployment: Deployment, named: str) -> VersionUse | None:
    """The version to go back to; None when ending the ramp is enough.

    Without a name it is the newest version older than the current one, so that a second `undo` does not go
    forward again. Raises InvalidInput when there is none, or no worker of it runs.
    """
    if named:
        return _with_workers(_named(found, deployment, named))
    if deployment.ramping:
        return None
    older = [
        each
        for each in found
        if each.version.activated is not None
        and each.version.build_id != deployment.current
        and not _is_newer(each, found, deployment)
    ]
    if not older:
        raise InvalidInput("--build-id", "there is no version before the current one", STATUS)
    return _with_workers(older[0])


def _is_newer(use: VersionUse, found: Sequence[VersionUse], deployment: Deployment) -> bool:
    current = next((each for each in found if each.version.build_id == deployment.current), None)
    return current is None or use.version.created > current.version.created


def _named(found: Sequence[VersionUse], deployment: Deployment, build: str) -> VersionUse:
    if build == deployment.current:
        raise InvalidInput("--build-id", f"version {build} is already current", STATUS)
    for each in found:
        if each.version.build_id == build:
            return each
    known = ", ".join(each.version.build_id for each in found[:_NAMED]) or "none"
    raise InvalidInput(
        "--build-id", f"Temporal knows no version {build}, but {known}", "start a worker of it"
    )


def _with_workers(use: VersionUse) -> VersionUse:
    if not use.workers:
        raise InvalidInput(
            "--build-id",
            f"no worker of version {use.version.build_id} is running: workflows moved there would "
            "make no progress",
            f"start one; {STATUS}",
        )
    return use
