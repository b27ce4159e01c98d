"""Repairs of a control plane whose machines are healthy: its controllers, and the objects that joins need.

The cause may be the cluster's own rules, e.g. a webhook that refuses leases. So these repairs are only
repeated, with growing pauses, and never escalate to a reboot or a replacement.
"""

from collections.abc import Sequence
from datetime import datetime, timedelta

from wdrip.models.api.conditions import Reason
from wdrip.models.observation.cluster import LEADER_LEASES
from wdrip.models.reconcile.decision import Act, Target, Wait
from wdrip.models.reconcile.memory import MASTERS
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts import leases, problems
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.retries import MAX_PAUSE, RECENT

RESTART_PAUSES = (timedelta(minutes=2), timedelta(minutes=10), timedelta(hours=1))
"""After the first, the second and every further restart that did not help."""

REPAIR_PAUSES = (*(timedelta(seconds=seconds) for seconds in (30, 60, 120, 300)), MAX_PAUSE)
"""The same for RepairJoins. They also apply after a success: another client may revert every repair."""


def restart_controllers(plane: ControlPlane) -> Act | Wait | None:
    """Plan the restart of a controller manager or scheduler that has no active instance.

    It covers all masters at once: repairing only one would hide that there is no standby on the others.
    """
    observation, memory = plane.observation, plane.memory
    stalled = leases.find_stalled(observation, memory)
    if not stalled:
        for name in LEADER_LEASES:
            if until := leases.stalls_at(name, observation, memory):
                return Wait(message=f"the leader lease of {name} is overdue", until=until)
        return None
    since = min(plane.since(leases.LEADER_OLD, name) or plane.at for name in stalled)
    _, until = _next_round(plane, StepKind.RESTART_CONTROLLERS, since, RESTART_PAUSES)
    masters = [master.id for master in plane.masters if master.running and master.is_voter and master.node]
    if until is not None or not masters:
        message = problems.describe_controllers(observation, memory)
        return Wait(message=message, until=until, reason_code=Reason.CONTROLLERS_STALLED)
    return Act(
        step=StepKind.RESTART_CONTROLLERS,
        target=Target(instance_ids=tuple(masters)),
        reason=leases.describe_stalled(observation, memory),
        group=MASTERS,
    )


def repair_joins(plane: ControlPlane) -> Act | Wait | None:
    """Plan the repair of damaged objects that joins need, before a join needs them."""
    if not plane.observation.join_problem:
        return None
    rounds, until = _next_round(plane, StepKind.REPAIR_JOINS, plane.at - RECENT, REPAIR_PAUSES)
    # A master whose Node was deleted still serves, and may be the only one.
    masters = plane.healthy_masters or [
        master for master in plane.masters if master.running and master.etcd_healthy and master.is_backend
    ]
    # An outdated master's kubeadm may not know the version that it would write.
    masters = [master for master in masters if master.id not in plane.outdated.ids] or masters
    if until is not None or not masters:
        message = problems.describe_damage(plane.observation, plane.memory)
        return Wait(message=message, until=until, reason_code=Reason.JOINS_BROKEN)
    return Act(
        step=StepKind.REPAIR_JOINS,
        # Each round uses another master, in case one accepts no commands.
        target=Target(instance_ids=(masters[rounds % len(masters)].id,)),
        reason=plane.observation.join_problem,
        group=MASTERS,
    )


def _next_round(
    plane: ControlPlane, step: StepKind, since: datetime, pauses: Sequence[timedelta]
) -> tuple[int, datetime | None]:
    """Return how often the step has run after `since`, and when it may run again; None means now."""
    tried = [
        attempt for attempt in plane.memory.attempts if attempt.step is step and attempt.finished > since
    ]
    if not tried:
        return 0, None
    rounds = len({attempt.started for attempt in tried})
    until = max(attempt.finished for attempt in tried) + pauses[min(rounds, len(pauses)) - 1]
    return rounds, until if until > plane.at else None
