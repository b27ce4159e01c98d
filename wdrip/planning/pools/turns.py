"""How pools share the cluster's one step at a time: they take turns, and a long drain gives way."""

from collections.abc import Sequence
from datetime import timedelta
from itertools import chain, zip_longest

from wdrip.models.reconcile.attempt import pool_group
from wdrip.models.reconcile.decision import Act, Decision, Target
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.pools import grow

MIN_DRAIN_TIME = timedelta(minutes=2)
"""Only healing preempts a drain during this time. Most drains take less."""


DRAIN_TIME_SLICE = timedelta(minutes=5)
"""If drains are blocked in several pools, each runs for this long in turn."""


def choose_pool_step(plane: ControlPlane, acts: Sequence[Act]) -> Act:
    """Return the step of the pool that has waited longest. Launches of several pools are merged into one.

    A cluster runs one step at a time, and a drain may be blocked for up to a day. So pools take turns, and an
    interrupted drain is resumed only when there is nothing else to do.
    acts: at least one, at most one per pool, sorted by pool name.
    """
    new_acts = [act for act in acts if not _resumes_drain(plane, act)]
    if not new_acts:
        turn = int(plane.at.timestamp() // DRAIN_TIME_SLICE.total_seconds())
        return acts[turn % len(acts)]
    last_run = {attempt.group: attempt.finished.timestamp() for attempt in plane.memory.attempts}
    new_acts.sort(key=lambda act: last_run.get(act.group, 0))
    if new_acts[0].step is not StepKind.GROW_POOLS:
        return new_acts[0]
    return _merge_launches([act for act in new_acts if act.step is StepKind.GROW_POOLS])


def _resumes_drain(plane: ControlPlane, act: Act) -> bool:
    """True if the step removes only machines whose Nodes are already cordoned."""
    if act.step is not StepKind.SHRINK_POOL:
        return False
    machines = plane.machines_by_pool.get(act.target.node_pool, ())
    nodes = [
        plane.nodes.get(machine.node_name)
        for machine in machines
        if machine.instance_id in act.target.instance_ids
    ]
    return all(node is not None and node.unschedulable for node in nodes)


def _merge_launches(acts: Sequence[Act]) -> Act:
    """Merge the steps of all growing pools. If there are too many launches, each pool gets an equal share."""
    rounds = zip_longest(*(act.target.launches for act in acts))
    launches = [launch for launch in chain.from_iterable(rounds) if launch is not None][: grow.MAX_LAUNCHES]
    groups = [act.group for act in acts]
    launches.sort(key=lambda launch: groups.index(pool_group(launch.node_pool)))
    # Each round takes one launch from each pool, so only the first MAX_LAUNCHES pools got any.
    merged = acts[: grow.MAX_LAUNCHES]
    if len(merged) == 1:
        return merged[0]
    reason = "; ".join(act.reason for act in merged)
    return Act(step=StepKind.GROW_POOLS, target=Target(launches=tuple(launches)), reason=reason)


def why_drain_is_preempted(plane: ControlPlane, running: Act, chosen: Decision) -> str:
    """Return why the running step is preempted; empty if it continues.

    plane: as observed during the step. chosen: what would be decided now if no step were running.
    """
    if running.step is not StepKind.SHRINK_POOL or not isinstance(chosen, Act):
        return ""
    draining = set(running.target.instance_ids)
    targets_same_machine = not draining.isdisjoint({chosen.target.instance_id, *chosen.target.instance_ids})
    if targets_same_machine and chosen.step is not StepKind.UNCORDON:
        return ""
    nodes = [
        plane.nodes.get(machine.node_name)
        for machine in plane.observation.machines
        if machine.instance_id in draining
    ]
    if len(nodes) < len(draining):
        # The step has deleted a machine, and must end normally to record that: a preempted step cannot.
        return ""
    cordon_times = [node.cordoned for node in nodes if node is not None and node.unschedulable]
    if not cordon_times:
        return ""  # The drain has not begun.
    # Let the drain run for MIN_DRAIN_TIME after each cordon. The time is None if a user cordoned the Node.
    if any(since is not None and plane.at < since + MIN_DRAIN_TIME for since in cordon_times):
        return ""
    return f"the drain continues later, since other work is waiting: {chosen.reason}"
