"""Which pool's step comes next, and when a blocked drain gives way to other work.

One step runs at a time in a cluster, and a drain may be blocked for up to a day. So pools take turns, and a
drain that has been interrupted is resumed only when nothing else is to be done.
"""

from collections.abc import Sequence
from datetime import timedelta
from itertools import chain, zip_longest

from wdrip.models.reconcile.decision import Act, Decision, StepKind, Target
from wdrip.models.reconcile.memory import pool_group
from wdrip.planning.control_plane import ControlPlane

UNDISTURBED = timedelta(minutes=2)
"""How long a drain runs before it gives way to anything but healing; most take less."""

DRAIN_TIME_SLICE = timedelta(minutes=5)
"""How long one of several pools' blocked drains runs before the next one has its turn."""


def next_step(plane: ControlPlane, acts: Sequence[Act], max_launches: int) -> Act:
    """The step of the pool that has waited longest. If that is a growth, all growing pools share it.

    acts: at least one, and at most one per pool, in the order of the pools' names.
    """
    fresh = [act for act in acts if not _resumes_drain(plane, act)]
    if not fresh:
        return acts[int(plane.at.timestamp() // DRAIN_TIME_SLICE.total_seconds()) % len(acts)]
    served = {attempt.group: attempt.finished.timestamp() for attempt in plane.memory.attempts}
    fresh.sort(key=lambda act: served.get(act.group, 0))
    if fresh[0].step is not StepKind.GROW_POOLS:
        return fresh[0]
    return _together([act for act in fresh if act.step is StepKind.GROW_POOLS], max_launches)


def why_drain_is_preempted(plane: ControlPlane, running: Act, chosen: Decision) -> str:
    """Why the running step is interrupted; empty if it continues.

    plane: as observed during the step. chosen: what would be decided now if no step were running.
    """
    if running.step is not StepKind.SHRINK_POOL or not isinstance(chosen, Act):
        return ""
    own = set(running.target.instance_ids)
    if (
        own & {chosen.target.instance_id, *chosen.target.instance_ids}
        and chosen.step is not StepKind.UNCORDON
    ):
        return ""
    nodes = [
        plane.nodes.get(each.node_name) for each in plane.observation.machines if each.instance_id in own
    ]
    if len(nodes) < len(own):
        # It has deleted a machine, and ends by itself to record that; a preempted step records nothing.
        return ""
    # Without a time the cordon is a user's, and older than the drain.
    cordons = [node.cordoned for node in nodes if node is not None and node.unschedulable]
    if not cordons or any(since is not None and plane.at < since + UNDISTURBED for since in cordons):
        return ""
    return f"the drain continues later, since other work is waiting: {chosen.reason}"


def _resumes_drain(plane: ControlPlane, act: Act) -> bool:
    if act.step is not StepKind.SHRINK_POOL:
        return False
    machines = plane.machines_by_pool.get(act.target.node_pool, ())
    nodes = [
        plane.nodes.get(each.node_name) for each in machines if each.instance_id in act.target.instance_ids
    ]
    return all(node is not None and node.unschedulable for node in nodes)


def _together(grows: Sequence[Act], max_launches: int) -> Act:
    """One step for all growing pools. If there is not room for all launches, the pools share it evenly."""
    rounds = zip_longest(*(act.target.launches for act in grows))
    admitted = [launch for launch in chain.from_iterable(rounds) if launch is not None][:max_launches]
    groups = [act.group for act in grows]
    admitted.sort(key=lambda launch: groups.index(pool_group(launch.node_pool)))
    acts = grows[:max_launches]
    if len(acts) == 1:
        return acts[0]
    return Act(
        step=StepKind.GROW_POOLS,
        target=Target(launches=tuple(admitted)),
        reason="; ".join(act.reason for act in acts),
    )
