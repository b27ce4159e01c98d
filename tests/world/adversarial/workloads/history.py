"""What users do to a pool with workloads, and what the pool must have reached in the end."""

import copy
from collections.abc import Iterable
from dataclasses import dataclass, replace
from datetime import timedelta
from itertools import pairwise

from tests.world.adversarial.history import POOL, Event, Machine
from tests.world.adversarial.neighbours.cluster import CPUS, TYPE
from tests.world.adversarial.neighbours.history import RECOVERY_TIME, ListFails, SharedStage
from tests.world.adversarial.neighbours.loop import SharedLoop
from tests.world.adversarial.neighbours.objects import Json, merge
from tests.world.adversarial.neighbours.pods import Storage, Workload
from tests.world.adversarial.sources import Word
from tests.world.adversarial.workloads.rules import CONSENT, HELD_AFTER, WorkloadJudge
from tests.world.machines import ZONES, Host
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.cluster.digests import pool_digest
from wdrip.models.reconcile.decision import Wait

EXCLUDED = "node.kubernetes.io/exclude-from-external-load-balancers"

ENDURANCE = timedelta(minutes=45)
"""How long the blockers stay at least after the last event."""

DEADLINE = timedelta(hours=4)
"""How much longer possible work may take: replacements are limited per hour, and a failed drain pauses."""

MAX_HELD = 3
"""So many broken machines of a pool get a replacement beside them."""


@dataclass
class WorkloadStage(SharedStage):
    """A `SharedStage` that begins with these workloads, all of them Ready if they fit."""

    workloads: tuple[Workload, ...] = ()
    edits: int = 0
    names_strategy = False
    """True if edits write the pool's `strategy` even if it is the default."""
    obstructed: bool = False
    """True once something has happened for which a rollout may stop."""
    has_lost_room: bool = False
    """True once a user has chosen smaller machines while a drain may have counted on a larger replacement."""
    accepted: Json | None = None
    """While an edit is refused: the pool's manifest before it."""
    bought_before_mistake: int = 0
    observed_size: int = 0
    """The size in the last spec for which wdrip has written a status."""

    def _start_loop(self) -> SharedLoop:
        cluster = self.cluster
        for workload in self.workloads:
            cluster.deploy(workload)
        cluster.finish_setup()
        for pod in cluster.pods.values():
            pod.started = pod.started and pod.started - timedelta(hours=1)
        self.judge = WorkloadJudge(cluster)
        loop = SharedLoop(self.judge, self._record(), self.pass_time)
        loop.stalls.list_refused = self.list_refused
        return loop

    def patch_pool(self, patch: Json) -> None:
        """Merge fields into the pool's spec, unless the pool is gone."""
        if POOL in self.cluster.pools:
            spec = copy.deepcopy(self.cluster.manifests[POOL])
            merge(spec, patch)
            self.cluster.patch_pool(POOL, {"spec": patch}, "kubectl")
            self.cluster.apply_manifest(POOL, spec)

    def sizes(self) -> dict[str, int]:
        """See `SharedStage`. A refused pool does not grow beyond its last accepted size."""
        sizes = super().sizes()
        if self.accepted is not None and POOL in sizes:
            sizes[POOL] = min(sizes[POOL], self.accepted["infra"]["desiredCapacity"])
        return sizes

    def list_refused(self) -> list[str]:
        """See `SharedStage`."""
        return [] if self.accepted is None else [POOL]

    def is_disturbed(self, group: str) -> bool:
        """See `SharedStage`. A refused edit or a stopped rollout keeps a pool short with all its machines."""
        rolls = self.edits > 0 or "strategy" in self.cluster.manifests[POOL]
        may_stop = group == POOL and (self.obstructed or (rolls and self._has_blocker()))
        return may_stop or super().is_disturbed(group)

    def outdated(self) -> list[Host]:
        """Return the machines that were launched before the pool's last edit."""
        return [host for host in self.cluster.workers(POOL) if host.id in self.judge.outdated]

    def play(self, events: Iterable[Event]) -> None:
        """Let the events happen, and require the work that is possible. Then remove all blockers, and
        require that the cluster ends as it was asked. Raises RuleBroken."""
        events, waiting = list(events), self._count_waiting()
        self.happen(events)
        self.run(ENDURANCE)
        self.run(DEADLINE, until=lambda: not self._find_undone())
        if undone := self._find_undone():
            self.judge._fail(f"{undone}: {self.loop.decision!r}")
        if all(isinstance(event, _HARMLESS) for event in events) and not self.has_lost_room:
            self.run(DEADLINE, until=lambda: self._count_waiting() <= waiting)
            if self._count_waiting() > waiting:
                self.judge._fail(f"a rollout has left pods without a Node: {self.loop.decision!r}")
        self.require_pods(RECOVERY_TIME)
        self._remove_blockers()
        self._require_convergence()
        self.judge.check()

    def require_pods(self, time: timedelta) -> None:
        """See `SharedStage`. Stock returns, and what users have done stays, such as a refused edit."""
        self.judge.log.append(f"{self.cluster.now():%H:%M:%S} the faults end")
        self.cluster.sold_out.clear()
        self.cluster.spot_sold_out = False
        super().require_pods(time)

    def unfinished(self) -> str:
        """See `Stage`."""
        if (why := super().unfinished()) or not self.cluster.is_quorate():
            return why
        nodes = [node for node in self.cluster.nodes.values() if node.avoided or EXCLUDED in node.labels]
        return "an outdated machine" if self.outdated() else "a Node that is still marked" if nodes else ""

    def _after_change(self) -> None:
        actions = self.loop.memory.actions_needed
        self.judge.announced_held |= {action.subject for action in actions if action.reason == "MachineHeld"}
        super()._after_change()
        pool = self.cluster.pool_objects.get(POOL)
        if pool is None:
            # A pool that is created again has never had an accepted size.
            self.observed_size = 0
            if self.accepted is not None:
                self.accepted["infra"]["desiredCapacity"] = 0
        if pool and pool.get("status", {}).get("observedGeneration") == pool["metadata"]["generation"]:
            self.observed_size = pool["spec"]["infra"]["desiredCapacity"]
        self.obstructed = self.obstructed or (bool(self.outdated()) and self._has_blocker())

    def _follow_advice(self) -> None:
        """See `Stage`."""
        cluster, decision = self.cluster, self.loop.decision
        if isinstance(decision, Wait) and "kubectl delete node" in decision.reason:
            broken = (host.node_name for host in cluster.workers(POOL) if not host.works)
            if name := next((name for name in broken if name in cluster.nodes), self.advised_node()):
                self.judge.deleted_nodes.add(name)
                cluster.delete_node(name)
        if released := self._release_if_advised():
            self.judge.count_loss(released)
        # `find_down` has already required that the pod runs if wdrip can make room for it.
        lacks_zone = isinstance(decision, Wait) and decision.reason_code == "DiskZoneMissing"
        if lacks_zone and "has the local volume" in decision.reason and "raise desired" in decision.reason:
            self.patch_pool({"infra": {"desiredCapacity": cluster.pools[POOL].desired + 1}})

    def _count_waiting(self) -> int:
        """Count the Pending pods, except those whose needs show only once a new machine exists."""
        return sum(not pod.owner.needs for pod in self.cluster.pending_pods())

    def _has_blocker(self) -> bool:
        cluster, spec = self.cluster, self.cluster.manifests[POOL]
        size, surge = spec["infra"]["desiredCapacity"], spec.get("strategy", {}).get("maxSurge", 1)
        all_work = all(host.works for host in cluster.hosts.values()) and not self.judge.deleted_nodes

        def is_immovable(workload: Workload) -> bool:
            room = size * (spec["infra"].get("cpu", CPUS[TYPE]) * 1000 // workload.millicores)
            if workload.needs or workload.max_unavailable == 0 or workload.replicas > room:
                return True
            if workload.storage and not (all_work and size >= self.workers):
                # A replica may be down for good, and then the others must stay.
                return True
            nodes = [pod.node for pod in cluster.pods.values() if pod.owner == workload]
            leaving = [host for host in self.outdated() if not self.judge.must_stay(host)]
            drained = cluster.workers(POOL) if self.judge._surplus else leaving
            if workload.storage is Storage.ZONAL:
                # A disk can move to a surge machine, or to another machine in its zone.
                zones = [host.zone for host in cluster.workers(POOL)]
                drained = [host for host in drained if not surge and zones.count(host.zone) == 1]
            most_on_a_node = max((nodes.count(host.node_name) for host in drained), default=0)
            if workload.storage and workload.max_unavailable and most_on_a_node > workload.max_unavailable:
                # An evicted replica can run only on its Node, so the budget never lets the last one leave.
                return True
            on_one_node = len(set(nodes)) == 1
            can_spread = not workload.storage and (surge or size > 1)
            return workload.replicas > 1 and on_one_node and not can_spread

        return bool(cluster.failing_lists or cluster.sold_out) or any(
            is_immovable(workload) for workload in cluster.workloads.values() if workload.pool
        )

    def _trips_breaker(self) -> bool:
        """Whether machines have failed together, which opens a circuit breaker."""
        failures = sorted(self.judge.broke.values())
        together = any(later - earlier < HELD_AFTER for earlier, later in pairwise(failures))
        return together or len(self.judge.deleted_nodes) + bool(failures) > 1

    def _list_left_to_users(self) -> list[Host]:
        """See `SharedStage`. Machines that have failed one after the other are replaced."""
        if not self._trips_breaker() and len(self.judge.broke) <= MAX_HELD:
            return []
        return super()._list_left_to_users()

    def list_deleted_nodes(self) -> set[str]:
        """See `SharedStage`."""
        return self.judge.deleted_nodes - self.cluster.nodes.keys()

    def _find_undone(self) -> str:
        """Return possible work that is not done; empty if there is none."""
        cluster, pool = self.cluster, self.cluster.pools.get(POOL)
        if self._trips_breaker() or not cluster.serves():
            return ""
        if len(self.sound()) < self.masters:
            return "the control plane lacks a master"
        if pool is None or pool.deleting or len(self.judge.broke) > MAX_HELD:
            return ""
        if len(self.sound(POOL)) < self.sizes()[POOL] and not cluster.sold_out:
            return "the pool lacks capacity"
        replaceable = [host.id for host in self.outdated() if not self.judge.may_stay(host)]
        return f"a possible rollout leaves {replaceable}" if replaceable and not self.obstructed else ""

    def _note_refused_edits(self) -> None:
        """A machine from the last accepted spec lacks the edits that were refused along with the mistake."""
        if self.edits and POOL in self.cluster.pools:
            digest = pool_digest(NodePoolSpec.read(self.cluster.manifests[POOL]))
            bought = (host for host in self.cluster.bought[self.bought_before_mistake :] if host.node_pool)
            self.judge.outdated |= {host.id for host in bought if not host.spec.endswith(digest)}

    def _remove_blockers(self) -> None:
        cluster = self.cluster
        self.judge.log.append(f"{cluster.now():%H:%M:%S} users remove all blockers")
        cluster.sold_out.clear()
        self.send_neighbours_away()
        if self.accepted is not None:
            spot = self.accepted["infra"].get("spot")
            limit = None if spot is None else {"priceLimit": spot.get("priceLimit")}
            self.patch_pool({"labels": {_RESERVED_LABEL: None}, "infra": {"spot": limit, "memory": None}})
            self.accepted = None
            self._note_refused_edits()
        for workload in list(cluster.workloads.values()):
            # Two replicas whose volumes are on one machine could not move one after the other.
            replicas = min(workload.replicas, 1) if workload.storage else workload.replicas
            movable = replace(workload, needs=None, max_unavailable=None, safe_to_evict=True)
            cluster.deploy(replace(movable, replicas=replicas, millicores=100))
        for host in cluster.hosts.values():
            if not host.node_pool:
                cluster.released.add(host.id)
        # Any change of the spec resumes a rollout that has stopped.
        drain = {"deleteLocalVolumes": True, "timeoutSeconds": 600}
        self.patch_pool({"drain": drain, "strategy": {"maxSurge": 1, "maxUnavailable": 0}})
        self.judge.allow_replacements(len(self.outdated()))


@dataclass(frozen=True)
class EditsPool(Event):
    """`kubectl edit nodepool`: a spec that outdates the machines, and a strategy other than the default."""

    surge: int | str = 1
    unavailable: int | str = 0
    cpu: int = 4

    def happen(self, stage: WorkloadStage) -> None:
        stage.edits += 1
        before = stage.cluster.manifests[POOL]
        limits = before.get("strategy", {})
        drains_first = limits.get("maxUnavailable", 0) != 0 or limits.get("maxSurge") == 0
        is_rolling = stage.outdated() or len(stage.sound(POOL)) < stage.sizes().get(POOL, 0)
        stage.has_lost_room |= bool(drains_first and is_rolling and self.cpu < before["infra"]["cpu"])
        strategy = {"maxSurge": self.surge, "maxUnavailable": self.unavailable}
        arguments = {"max-pods": str(100 + stage.edits)}
        is_default = (self.surge, self.unavailable) == (1, 0) and not limits and not stage.names_strategy
        patch = {"infra": {"cpu": self.cpu}, "kubeletArguments": arguments}
        stage.patch_pool(patch if is_default else patch | {"strategy": strategy})
        stage.judge.note_edit()


_RESERVED_LABEL = "node-role.kubernetes.io/worker"


class Mistake(Word):
    """Why wdrip refuses a spec that the API server has accepted."""

    LABEL = "a label that a kubelet may not set"
    DECIMALS = "a price limit with four decimals"
    UNPARSABLE = "a price limit of 0"
    SIZE = "a size that no zone sells"


@dataclass(frozen=True)
class MisEdits(Event):
    """A user makes a mistake in the pool's spec, and does not notice."""

    mistake: Mistake

    def happen(self, stage: WorkloadStage) -> None:
        if POOL not in stage.cluster.pools:
            return
        patch = {
            Mistake.LABEL: {"labels": {_RESERVED_LABEL: ""}},
            Mistake.DECIMALS: {"infra": {"spot": {"priceLimit": 0.1234}}},
            Mistake.UNPARSABLE: {"infra": {"spot": {"priceLimit": 0}}},
            Mistake.SIZE: {"infra": {"memory": 7}},
        }[self.mistake]
        if stage.accepted is None:
            stage.accepted = copy.deepcopy(stage.cluster.manifests[POOL])
            stage.bought_before_mistake = len(stage.cluster.bought)
            # A size that was raised a moment before the mistake has never been accepted.
            infra = stage.accepted["infra"]
            infra["desiredCapacity"] = min(infra["desiredCapacity"], stage.observed_size)
        stage.obstructed = True
        stage.patch_pool(patch)


@dataclass(frozen=True)
class SetsDrain(Event):
    """A user sets a field of the pool's `spec.drain`."""

    field: str
    value: object

    def happen(self, stage: WorkloadStage) -> None:
        before = copy.deepcopy(stage.cluster.manifests.get(POOL))
        stage.patch_pool({"drain": {self.field: self.value}})
        if stage.cluster.manifests.get(POOL) != before:
            # A change of the spec restarts a stopped rollout, which tries each outdated machine again.
            stage.judge.allow_replacements(len(stage.outdated()))


@dataclass(frozen=True)
class Consents(Machine):
    """A user allows the loss of the machine's volumes, and may withdraw that after so many seconds."""

    lasts: int | None = None

    def happen(self, stage: WorkloadStage) -> None:
        if (host := self.of(stage)) and (node := stage.cluster.nodes.get(host.node_name)):
            node.annotations[CONSENT] = "true"
            if self.lasts is not None:
                stage.later(self.lasts, lambda: node.annotations.pop(CONSENT, None))


@dataclass(frozen=True)
class Releases(Event):
    """`wdrip release` of each machine that is reported as held."""

    def happen(self, stage: WorkloadStage) -> None:
        actions = stage.loop.memory.actions_needed
        stage.cluster.released |= {action.subject for action in actions if action.reason == "MachineHeld"}


@dataclass(frozen=True)
class DeletesNode(Machine):
    """`kubectl delete node`, which asks for another machine."""

    def happen(self, stage: WorkloadStage) -> None:
        if (host := self.of(stage)) and host.node_name in stage.cluster.nodes:
            stage.judge.deleted_nodes.add(host.node_name)
            stage.cluster.delete_node(host.node_name)


@dataclass(frozen=True)
class Repairs(Event):
    """A user repairs the kubelets of all worker nodes by hand."""

    def happen(self, stage: WorkloadStage) -> None:
        for host in stage.cluster.workers(POOL):
            host.fault = None


@dataclass(frozen=True)
class Deploys(Event):
    """A user adds a workload."""

    workload: Workload

    def happen(self, stage: WorkloadStage) -> None:
        if self.workload.name not in stage.cluster.workloads:
            stage.cluster.deploy(self.workload)


@dataclass(frozen=True)
class Scales(Event):
    """`kubectl scale` of a workload. A StatefulSet's volumes stay."""

    name: str
    replicas: int

    def happen(self, stage: WorkloadStage) -> None:
        workload = stage.cluster.workloads.get(self.name)
        # Without its pod, nothing in the API says where the data of a `hostPath` volume is.
        if workload and (workload.storage is not Storage.HOST_PATH or self.replicas > workload.replicas):
            stage.cluster.deploy(replace(workload, replicas=self.replicas))


@dataclass(frozen=True)
class ProbeFails(Event):
    """One of the Ready pods, oldest first, fails its readiness probe for so many seconds."""

    which: int
    lasts: int

    def happen(self, stage: WorkloadStage) -> None:
        if pods := [pod for pod in stage.cluster.pods.values() if pod.serves]:
            pod = pods[self.which % len(pods)]
            pod.fails_probe = True
            stage.later(self.lasts, lambda: setattr(pod, "fails_probe", False))
            # Only a longer failure can make a workload miss its deadline.
            stage.obstructed |= self.lasts + pod.owner.startup_seconds > 300


@dataclass(frozen=True)
class SoldOut(Event):
    """A zone has no more machines for the pool."""

    zone: int
    lasts: int | None = None
    """Seconds; None: until all faults end."""

    def happen(self, stage: WorkloadStage) -> None:
        stage.cluster.sold_out.add(ZONES[self.zone])
        if self.lasts is not None:
            stage.later(self.lasts, lambda: stage.cluster.sold_out.discard(ZONES[self.zone]))


@dataclass(frozen=True)
class WorkerDies(Event):
    """The worker is killed in a step, after so many more writes. Another one retries the step."""

    writes: int

    def happen(self, stage: WorkloadStage) -> None:
        stage.loop.kill_worker(self.writes)


_HARMLESS = (EditsPool, SetsDrain, Consents, Releases, Repairs, WorkerDies, ListFails)
"""The events that neither add a pod nor take away a machine."""
