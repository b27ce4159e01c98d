"""A planned cluster on Kubernetes' own clocks: leases, the marking of Nodes, the API servers' Endpoints."""

from dataclasses import dataclass, field
from datetime import datetime, timedelta

from tests.world.machines import Host
from tests.world.planes import plane
from tests.world.planned import RECORD, PlannedCluster
from tests.world.planners import with_verdict
from wdrip.models.observation.cluster import LEADER_LEASES, ClusterObservation, NodeState
from wdrip.models.reconcile.decision import Act, QuorumLost, Settled, Wait
from wdrip.models.reconcile.members import Health
from wdrip.planning.facts.symptoms import refresh_memory
from wdrip.planning.masters.status import masters_status
from wdrip.planning.reconcile.decide import decide

MARKED_AFTER = timedelta(seconds=50)
DROPPED_AFTER = timedelta(seconds=15)


@dataclass
class LeasedCluster(PlannedCluster):
    """Its decisions are those of `decide`."""

    renewed: dict[str, datetime] = field(default_factory=dict)
    """When each kubelet last renewed its lease, by the cluster's clock."""
    clocks: dict[str, timedelta] = field(default_factory=dict)
    leases_frozen: datetime | None = None
    """Since when the leader leases are not renewed, although the components run."""
    endpoints_frozen: tuple[str, ...] | None = None

    def seen_nodes(self) -> tuple[NodeState, ...]:
        for host in self.hosts.values():
            if host.kubelet_works and not host.cut_off:
                self.renewed[host.node_name], self.clocks[host.node_name] = self.now(), host.ahead
        return tuple(map(self._leased, super().seen_nodes()))

    def _leased(self, node: NodeState) -> NodeState:
        renewed = self.renewed.get(node.name)
        if renewed is None:
            return node
        marked = self.leading_master() is not None and self.now() - renewed >= MARKED_AFTER
        ready = Health.UNKNOWN if marked else Health.HEALTHY
        return node.model_copy(update={"ready": ready, "lease_renewed": renewed + self.clocks[node.name]})

    def _is_listed(self, master: Host) -> bool:
        return self.now() - self.renewed.get(master.node_name, master.created) < DROPPED_AFTER

    def decide(self) -> Act | Wait | Settled | QuorumLost:
        observed = self.observed(RECORD, self.memory)
        self.looked = self._completed(observed.observation)
        self.memory = refresh_memory(self.memory, self.looked)
        self.verdict = decide(
            observed.model_copy(update={"observation": self.looked}), self.memory, RECORD.config
        )
        return self.verdict.chosen

    def _completed(self, observation: ClusterObservation) -> ClusterObservation:
        listed = tuple(master.ip for master in self.masters() if self._is_listed(master))
        changes: dict[str, object] = {"api_servers": self.endpoints_frozen or listed}
        if self.leases_frozen is not None:
            changes["leaders"] = dict.fromkeys(LEADER_LEASES, self.leases_frozen)
        return observation.model_copy(update=changes)

    def live(self, time: timedelta) -> None:
        """Reconcile for so long; a pass each minute while nothing is to be done."""
        until = self.now() + time
        while self.now() < until:
            decision = self.decide()
            if isinstance(decision, Act):
                self.carry_out(decision)
                continue
            pause = timedelta(minutes=1)
            if isinstance(decision, Wait) and decision.until is not None:
                pause = max(min(pause, decision.until - self.now()), timedelta(seconds=1))
            self.advance(pause)

    def condition(self, kind: str) -> tuple[str, str, str] | None:
        """Status, reason and message of the MasterSet's condition after another pass."""
        self.decide()
        status = masters_status(
            with_verdict(plane(self.looked, self.memory), self.verdict), self.verdict.masters
        )
        return next(((c.status, c.reason, c.message) for c in status.conditions if c.type == kind), None)


def leased(masters: int = 3, workers: int = 0) -> LeasedCluster:
    """A healthy cluster that has been observed once."""
    cluster = LeasedCluster.of(masters)
    if workers:
        cluster.start_workers("a", workers)
    assert cluster.decide() == Settled()
    return cluster
