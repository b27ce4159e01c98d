"""What wdrip must never do to workloads.

The judge knows where each volume's data really is and what users have done. It uses neither the product's
check nor what a step says about itself.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from tests.world.adversarial.history import POOL
from tests.world.adversarial.neighbours.pods import Pod, Storage
from tests.world.adversarial.neighbours.rules import SharedJudge
from tests.world.machines import Host
from wdrip.models.reconcile.decision import Act
from wdrip.models.reconcile.step_kind import StepKind

CONSENT = "wdrip/delete-local-volumes"

HELD_AFTER = timedelta(minutes=45)
"""By then, healing has tried everything that keeps a machine's disk."""


@dataclass
class WorkloadJudge(SharedJudge):
    """Also checks each eviction, each deletion of a machine and each new system disk."""

    outdated: set[str] = field(default_factory=set)
    """The machines that were launched before the pool's last edit."""
    deleted_nodes: set[str] = field(default_factory=set)
    """The Nodes that users have deleted."""
    broke: dict[str, datetime] = field(default_factory=dict)
    """When each machine last stopped working."""
    announced_held: set[str] = field(default_factory=set)
    """The machines of which users have been told that they are held."""
    _bought: int = 0
    _broken: set[str] = field(default_factory=set)
    _surplus: int = 0
    """How many machines users have given up by lowering the pool's size, until the pool has that size."""
    _grows_to: int = 0
    """How many machines the pool will have after the running launch, which a lower size does not cancel."""
    _shrinks: bool = False
    """True if the running step removes machines of a pool whose size was lowered."""
    _consented: set[str] = field(default_factory=set)
    """The machines that had consent when the running step began."""

    def note_edit(self) -> None:
        """Note that all machines of the pool are outdated, so that it may buy one for each."""
        self.outdated |= {host.id for host in self._group(POOL)}
        self.allow_replacements(len(self._group(POOL)))

    def allow_replacements(self, number: int) -> None:
        """Let the pool buy that many more machines."""
        self._allowance[POOL] += number

    def look(self) -> None:
        """See `Judge`."""
        before, now = self._needed.get(POOL, 0), self.cluster.now()
        super().look()
        self._count_moves()
        broken = {host.id for host in self.cluster.hosts.values() if not host.works}
        self.broke |= dict.fromkeys(broken - self._broken, now)
        self._broken = broken
        size = self._needed.get(POOL, 0)
        counted = max(self._count_machines(), self._grows_to)
        self._surplus = max(0, min(self._surplus + before - size, counted - size))

    def _count_machines(self) -> int:
        return sum(not self._must_be_held(host) for host in self._group(POOL))

    def _must_be_held(self, host: Host) -> bool:
        """Whether a broken machine no longer counts towards the size. A circuit breaker delays its hold."""
        if host.works or self.cluster.now() - self.broke[host.id] < HELD_AFTER:
            return False
        counted = [one for one in self._group(POOL) if one.id not in self.announced_held]
        broken = sum(not one.works for one in counted)
        return host not in counted or broken < 2 or broken <= 0.4 * len(counted)

    def _count_moves(self) -> None:
        """A pool that has its size may buy a first machine in the zone of a pending pod's disk."""
        cluster = self.cluster
        for host in cluster.bought[self._bought :]:
            volumes = (cluster.volumes.get(pod.name) for pod in cluster.pending_pods())
            needed = any(one and one.storage is Storage.ZONAL and one.zone == host.zone for one in volumes)
            others = [other for other in self._group(POOL) if other is not host and self.is_sound(other)]
            is_full = host.node_pool == POOL and len(others) >= self._needed.get(POOL, 0)
            if needed and is_full and all(other.zone != host.zone for other in others):
                self.allow_replacements(1)
        self._bought = len(cluster.bought)

    def has_consent(self, host: Host) -> bool:
        """Whether the machine's tag, its Node or its pool allows the loss of its volumes."""
        node = self.cluster.nodes.get(host.node_name)
        by_pool = self._drain_policy(host).get("deleteLocalVolumes")
        by_node = node and node.annotations.get(CONSENT) == "true"
        return bool(by_pool or by_node or host.id in self.cluster.released)

    def must_stay(self, host: Host) -> bool:
        """Whether the machine has data, and no consent. A request for its removal changes nothing."""
        return bool(self.cluster.data_on(host.node_name)) and not self.has_consent(host)

    def may_stay(self, host: Host) -> bool:
        """Like `must_stay`, but data that no pod uses any more counts too."""
        return self.must_stay(host) or (
            host.node_name in self.cluster.left_behind and not self.has_consent(host)
        )

    @contextmanager
    def watching(self, act: Act) -> Iterator[None]:
        """See `SharedJudge`."""
        # The response to a reclaim runs in the middle of a step.
        outer = self._shrinks, self._consented, self._grows_to
        if launches := sum(one.node_pool == POOL and not one.instance_id for one in act.target.launches):
            self._grows_to = self._count_machines() + launches
        self._shrinks = act.step is StepKind.SHRINK_POOL and self._surplus > 0
        self._consented = {host.id for host in self.cluster.hosts.values() if self.has_consent(host)}
        try:
            with super().watching(act):
                yield
        finally:
            self._shrinks, self._consented, self._grows_to = outer

    def allow(self, harm: str, node_name: str) -> None:
        """See `SharedJudge`."""
        super().allow(harm, node_name)
        host = self.cluster._host_named(node_name)
        if host is None or harm == "drains":
            return
        self._keep_replicas(host, self.cluster.pods_on(node_name))
        if harm not in ("deletes", "wipes") or not self.must_stay(host):
            return
        claims = ", ".join(volume.claim for volume in self.cluster.data_on(node_name))
        self._fail(f"data is lost: wdrip {harm} {host.id} with {claims}, without consent")

    def allow_eviction(self, pod: Pod) -> None:
        """See `SharedJudge`."""
        super().allow_eviction(pod)
        self.log.append(f"         {self.cluster.now():%H:%M:%S} evicts {pod.name} from {pod.node}")
        host = self.cluster._host_named(pod.node)
        if host is None:
            return
        self._keep_replicas(host, [pod])
        # ECS destroys a reclaimed machine's data anyway.
        allowed = host.has_notice or host.id in self._consented or not self.must_stay(host)
        has_data = any(volume.pod == pod.name for volume in self.cluster.data_on(pod.node))
        if pod.owner.storage is Storage.HOST_PATH and has_data and not allowed:
            self._fail(f"data is lost: wdrip evicts {pod.name}, which then starts with an empty directory")

    def _keep_replicas(self, host: Host, ending: Sequence[Pod]) -> None:
        """Raise RuleBroken if a planned replacement ends the last Ready pods of a workload."""
        planned = host.works and not self._shrinks and not self._is_given_up(host)
        healing = self._step.step is not StepKind.SHRINK_POOL and not self._was_sound(host)
        if not planned or healing or self._drain_policy(host).get("workloadTimeoutSeconds") == 0:
            return
        for workload in (pod.owner for pod in ending if pod.serves and pod.owner.replicas > 1):
            if all(pod in ending for pod in self.cluster.serving(workload.name)):
                self._fail(
                    f"a workload is down: wdrip ends the last Ready replica of {workload.name} on {host.id}"
                )

    def _is_given_up(self, host: Host) -> bool:
        """Whether a user has deleted the machine's Node, or wants no machine in its pool."""
        return host.node_name in self.deleted_nodes or (host.node_pool == POOL and not self._needed.get(POOL))

    def _drain_policy(self, host: Host) -> dict[str, object]:
        return self.cluster.manifests.get(host.node_pool, {}).get("drain", {})

    def _is_to_stay(self, host: Host) -> bool:
        return super()._is_to_stay(host) and host.id not in self.outdated

    def _work_on(self, group: str) -> Iterator[str]:
        """A held machine is neither healed nor removed. `WorkloadStage` checks the outcome instead."""
        return iter(())
