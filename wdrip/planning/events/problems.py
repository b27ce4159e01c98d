"""Turns a pass's verdict into what users are notified of: one problem for each kind and subject."""

from collections.abc import Iterable, Sequence

from wdrip.models.backup.health import BackupHealth
from wdrip.models.base.event_kind import EventKind
from wdrip.models.base.text import truncate
from wdrip.models.reconcile.decision import Act
from wdrip.models.reconcile.problem import Problem
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.gates.pause import is_node_pause
from wdrip.planning.reconcile.findings import Plan


def list_notifications(problems: Iterable[Problem]) -> tuple[Problem, ...]:
    """Merge the problems that share a notification, and leave out the warnings. problems: the worst first."""
    groups: dict[tuple[EventKind, str], list[Problem]] = {}
    for problem in problems:
        if problem.kind is not None:
            groups.setdefault((problem.kind, problem.subject), []).append(problem)
    return tuple(map(_merge, groups.values()))


def _merge(problems: Sequence[Problem]) -> Problem:
    """Return the worst problem, with the messages of the other symptoms."""
    worst = problems[0]
    if worst.urgent or worst.needs_user:
        # Its message has the remedy, which a longer text could lose.
        return worst
    symptoms = dict.fromkeys(problem.message for problem in problems if not problem.needs_user)
    return worst.model_copy(update={"message": truncate("; ".join(symptoms))})


def list_unknown(plane: ControlPlane, plan: Plan, backups: BackupHealth | None) -> tuple[EventKind, ...]:
    """Return the kinds of problems that this pass could not check, and must not report as resolved."""
    # The planners reach a circuit breaker only when they have nothing else to do for its subject.
    checked_breakers = (
        plane.nodes_readable and not isinstance(plan.chosen, Act) and plane.memory.pause is None
    )
    # A change may wait for a paused master for days, although all masters work.
    only_paused = is_node_pause(plan.masters) and len(plane.serving_masters) >= (plane.desired_masters or 1)
    unknown = {
        # While a lost master is being replaced, the cluster works but is not healthy yet.
        EventKind.UNHEALTHY: not (plane.nodes_readable and (plan.masters_settled or only_paused)),
        EventKind.BACKUPS_FAILING: backups is None,
        EventKind.CIRCUIT_BREAKER: not checked_breakers,
        EventKind.CERTIFICATES_EXPIRING: not plane.memory.certificates,
        EventKind.MAINTENANCE_PLANNED: plane.memory.system_events is None,
    }
    return tuple(kind for kind, is_unknown in unknown.items() if is_unknown)
