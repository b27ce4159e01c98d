"""The rule "no silent stall", which `Loop` checks whenever wdrip observes the cluster.

If the masters or a pool have been short of their declared state for 30 minutes without coming closer to it,
`wdrip status` exits with 1 and a notification about them is open. The distance is measured on the simulated
machines, and not by the product.
"""

from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from starters.client.health import Facts, build_status
from starters.status import _exit_code
from tests.world.adversarial.rules import Judge
from tests.world.adversarial.sources import Lie, Source
from wdrip.models.api.conditions import Reason
from wdrip.models.base.event_kind import EventKind
from wdrip.models.events.alerts import Alerts, rate_severity
from wdrip.models.events.event import Event

STALLED_AFTER = timedelta(minutes=30)

DETECTION = timedelta(minutes=2)
"""How long a change may take to show, for example in a Node's condition."""


@dataclass
class _Shortfall:
    goal: object
    closest: int
    changed: datetime
    since: datetime | None = None
    """The first observation that could show the change. The simulation observes less often than wdrip."""


@dataclass
class StallJudge:
    """Knows how far each group of machines really is from its declared state, and what users were told."""

    judge: Callable[[], Judge]
    outdated: Callable[[], Collection[str]] = tuple
    """Returns the ids of the machines that users have asked wdrip to replace."""
    alerts: Alerts = field(default_factory=Alerts)
    """As the workflow keeps them."""
    events: list[Event] = field(default_factory=list)
    """All notifications about problems."""
    _short: dict[str, _Shortfall] = field(default_factory=dict)

    def look(self) -> None:
        """Note each group's progress. Call it whenever something may have changed."""
        judge = self.judge()
        cluster, now = judge.cluster, judge.cluster.now()
        is_paused = judge.paused_until is not None and now < judge.paused_until
        # While the API server answers from the past, nothing shows what users have declared since.
        is_hidden = cluster.lies.get(Source.API, (None, 0))[0] is Lie.LAGS
        before, self._short = self._short, {}
        for group, goal, distance in () if is_paused or is_hidden else self._measure():
            known = before.get(group)
            has_moved = known is None or goal != known.goal or distance < known.closest
            self._short[group] = _Shortfall(goal, distance, now) if has_moved else before[group]
            if self._short[group].since is None:
                # A better state that lasted only until the next fault was never observable.
                self._short[group].closest = distance

    def _measure(self) -> Iterator[tuple[str, object, int]]:
        """Yield the name, the declared state and the distance of each group that is short."""
        judge, outdated = self.judge(), set(self.outdated())
        cluster = judge.cluster
        declared = {
            name: (0 if pool.deleting else pool.desired, judge.declared_spec(name))
            for name, pool in cluster.pools.items()
        }
        if cluster.master_set is not None:
            declared[""] = cluster.master_set.replicas, len(outdated) > 0
        # Users have been told of these machines, which stay until a user releases them.
        holds = (alert for alert in self.alerts.open if alert.problem.reason == Reason.MACHINE_HELD)
        held = {alert.problem.subject for alert in holds if alert.announced}
        for group, goal in declared.items():
            hosts = [host for host in judge._group(group) if host.id not in held]
            if any(cluster.nodes[one.node_name].paused for one in hosts if one.node_name in cluster.nodes):
                continue
            staying = [host for host in hosts if host.id not in outdated]
            working_held = sum(judge.is_sound(host) for host in judge._group(group) if host.id in held)
            missing = max(0, goal[0] - working_held - sum(map(judge.counts_as_declared, staying)))
            surplus = max(0, len(staying) - judge.allowed_size(group, goal[0]))
            if distance := missing + surplus + len(hosts) - len(staying):
                yield group, (goal, held & {host.id for host in judge._group(group)}), distance

    def check(self, read_facts: Callable[[], Facts]) -> None:
        """Call it after each observation. Raises RuleBroken."""
        judge = self.judge()
        now = judge.cluster.now()
        self.events += self.alerts.announce_due(now)
        for group, shortfall in self._short.items():
            if shortfall.since is None and now >= shortfall.changed + DETECTION:
                shortfall.since = now
            if shortfall.since is None or now - shortfall.since <= STALLED_AFTER + DETECTION:
                continue
            stall = f"a silent stall: {group or 'masters'} since {shortfall.changed:%H:%M:%S}"
            if not self._was_announced(group):
                judge._fail(f"{stall}, and no notification names a cause and a remedy")
            # Without the bucket, `wdrip status` fails.
            if Source.BUCKET not in judge.cluster.lies:
                status = build_status(read_facts(), None, "test", now)
                if (code := _exit_code([status])) != 1:
                    judge._fail(f"{stall}, and `wdrip status` exits with {code}: {status.reasons}")

    def _was_announced(self, group: str) -> bool:
        """Whether an open notification is about the group or an outage."""
        subject = f"nodepool/{group}" if group else "masterset"
        for alert in self.alerts.open:
            problem = alert.problem
            if not alert.announced or problem.kind is not EventKind.UNHEALTHY or not problem.message:
                continue
            is_stall = problem.subject == subject and bool(problem.detail)
            if is_stall or rate_severity(problem.reason) == rate_severity(Reason.QUORUM_LOST):
                return True
        return False
