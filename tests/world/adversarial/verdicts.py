"""The rule "one true verdict", which `Loop` checks after each pass.

kubectl, `wdrip status` and the notifications agree with each other. They say that the cluster is unhealthy if
its control plane has really been broken for a while, and they blame no master that has really worked.
"""

from collections.abc import Callable
from datetime import datetime, timedelta

from activities.reconcile.status import StatusTask
from activities.reconcile.tasks import Pass
from starters.client.health import Facts, build_status
from starters.status import _exit_code
from tests.world.adversarial.rules import Judge
from tests.world.adversarial.sources import Source
from wdrip.models.api.conditions import ConditionType, Reason
from wdrip.models.events.alerts import MAX_ALERTS, Alerts
from wdrip.planning.masters.status import masters_status

DETECTION = timedelta(minutes=5)
"""How long a fault, or its end, may take to show."""

_ABOUT_THE_CONTROL_PLANE = (Reason.MASTER_UNHEALTHY, Reason.API_UNREACHABLE, Reason.QUORUM_LOST)


class VerdictJudge:
    """Compares the three views with each other, and with the simulated cluster."""

    def __init__(self, judge: Callable[[], Judge], is_disturbed: Callable[[], bool]) -> None:
        self._judge, self._is_disturbed = judge, is_disturbed
        self._state: tuple[object, datetime] | None = None
        self._checked: object = None

    def look(self) -> None:
        """Note the masters' true state. Call it whenever something may have changed."""
        judge = self._judge()
        cluster = judge.cluster
        masters = tuple((host.id, judge.is_sound(host), host.works) for host in cluster.masters())
        state = cluster.serves(), masters, len(cluster.members), bool(cluster.lies), self._is_disturbed()
        if self._state is None or self._state[0] != state:
            self._state = state, cluster.now()

    def _list_broken(self) -> list[str] | None:
        """Return what has been broken for a while; None if that has just changed, or is hidden."""
        self.look()
        cluster = self._judge().cluster
        (serves, masters, members, lies, is_disturbed), since = self._state
        if lies or cluster.now() - since < DETECTION:
            return None
        down = [master for master, _, works in masters if not works and master in cluster.backends]
        if broken := down if serves else ["the API server"]:
            return broken
        is_sound = all(is_sound for _, is_sound, _ in masters) and members == len(masters)
        return [] if is_sound and not is_disturbed else None

    def check(
        self, found: Pass, alerts: Alerts, written: StatusTask | None, read_facts: Callable[[], Facts]
    ) -> None:
        """written: the last status that reached the API server. Raises RuleBroken."""
        judge, broken = self._judge(), self._list_broken()
        told = [alert for alert in alerts.open if alert.problem.is_unhealthy]
        reasons = [
            [one.reason for one in problems] for problems in (found.problems, (one.problem for one in told))
        ]
        inputs = broken, reasons, found.decision.kind, found.reported
        # Building a status takes longer than a pass. It fails without the bucket.
        if inputs == self._checked or found.memory_version is None or Source.BUCKET in judge.cluster.lies:
            return
        self._checked, facts = inputs, read_facts()
        status = build_status(facts, None, "test", judge.cluster.now())
        code, problems = _exit_code([status]), [one for one in facts.memory.problems if one.is_unhealthy]
        views = f"`wdrip status` exits with {code} ({status.reasons})"
        if problems and code != 1:
            judge._fail(f"the verdict has {problems[0].reason}, and {views}")
        untold = {(one.kind, one.subject) for one in problems}
        untold -= {(one.problem.kind, one.problem.subject) for one in told}
        if untold and len(alerts.open) < MAX_ALERTS:
            judge._fail(f"{views}, and no notification is due for {untold}")
        is_idle = found.decision.kind == "settled" and facts.memory.pause is None
        if told and is_idle and code != 1:
            judge._fail(f"a notification about {told[0].problem.reason} is open, and {views}")
        if found.reported and written is not None and written.observed.observation.master_set is not None:
            conditions = masters_status(written.plane, written.plan.masters).conditions
            (healthy,) = (one for one in conditions if one.type == ConditionType.HEALTHY)
            if (healthy.status == "False") != bool(problems):
                judge._fail(f"kubectl shows Healthy={healthy.status}, and {views}")
        if broken and code != 1:
            judge._fail(f"{broken} has been down for minutes, and {views}")
        if broken == [] and (false := [one for one in problems if one.reason in _ABOUT_THE_CONTROL_PLANE]):
            judge._fail(f"the masters have worked for minutes, and the verdict says: {false[0].message}")
