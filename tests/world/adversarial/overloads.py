"""The rule "healing does not feed an overload": a master that only lacks CPU is left alone."""

from collections.abc import Collection
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import NamedTuple

from tests.world.adversarial.sources import HostileCluster
from tests.world.machines import Host, Load
from wdrip.models.reconcile.attempt import MASTERS
from wdrip.models.reconcile.decision import Act
from wdrip.models.reconcile.step_kind import StepKind

NOTICED_AFTER = timedelta(minutes=10)
"""How long wdrip may take to notice an overload that begins while something else is wrong."""

SILENCE = timedelta(minutes=9)
"""How long an API server that answers nobody is left alone at least. It may hang."""

_RESTARTS = (StepKind.RESTART_SERVICES, StepKind.REBOOT, StepKind.REPLACE_SYSTEM_DISK)
_REMOVALS = (StepKind.DRAIN, StepKind.REMOVE_MEMBER, StepKind.DELETE_MACHINE)


class _Overload(NamedTuple):
    load: Load
    since: datetime
    is_first_trouble: bool


@dataclass
class Overloads:
    """Knows which masters lack CPU and nothing else, while every source tells the truth."""

    _overloads: dict[str, _Overload] = field(default_factory=dict)
    _troubled: datetime | None = None
    """When anything else was last wrong with the masters or the sources."""

    def look(self, cluster: HostileCluster, half_joined: Collection[str]) -> None:
        def is_intact(host: Host) -> bool:
            member = cluster.member_of(host)
            has_joined = host.node_name in cluster.nodes and host.id not in half_joined
            votes = member is not None and not member.learner and member.data
            is_broken = host.fault or host.loops or host.blank or host.cut_off
            return has_joined and votes and cluster.answers(host) and not is_broken

        now, masters = cluster.now(), cluster.masters()
        intact = [] if cluster.lies or cluster.untagged else list(filter(is_intact, masters))
        if len(intact) < max(len(masters), len(cluster.members)):
            self._troubled = now
        is_calm = self._troubled is None or now - self._troubled > NOTICED_AFTER
        before, self._overloads = self._overloads, {}
        for host in (host for host in intact if host.load):
            known = before.get(host.id)
            is_same = known is not None and known.load is host.load
            self._overloads[host.id] = known if is_same else _Overload(host.load, now, is_calm)
        if any(host.load is Load.SILENT for host in masters):
            self._troubled = now

    def find_harmed(self, act: Act, now: datetime) -> str:
        """Return the id of the overloaded master that the step restarts or replaces; empty if none."""
        overload = self._overloads.get(act.target.instance_id)
        # A removal that a user has asked for has no group.
        replaces = act.step in _REMOVALS and act.group == MASTERS
        if overload is None or not (replaces or act.step in _RESTARTS):
            return ""
        age = now - overload.since
        if overload.load is Load.SILENT:
            is_known = overload.is_first_trouble and age < SILENCE
        else:
            is_known = overload.is_first_trouble or age > NOTICED_AFTER
        return act.target.instance_id if is_known else ""
