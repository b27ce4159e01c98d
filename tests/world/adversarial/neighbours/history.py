"""What the neighbours do, and the cluster in which they do it."""

import json
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from typing import Self, cast

import pytest

from tests.world.adversarial.history import POOL, Event, Machine, Stage
from tests.world.adversarial.neighbours.cluster import SharedCluster
from tests.world.adversarial.neighbours.loop import SharedLoop
from tests.world.adversarial.neighbours.objects import Json
from tests.world.adversarial.neighbours.pods import Workload
from tests.world.adversarial.neighbours.refusals import FINALIZER, Failure, Refuser, StartupTaint, Write
from tests.world.adversarial.neighbours.rules import SLOW_WORK_BOUND, SharedJudge
from tests.world.adversarial.neighbours.running import count_running, count_stranded, find_down
from tests.world.machines import Host
from wdrip.models.reconcile.decision import Wait
from wdrip.models.reconcile.step_kind import StepKind

AUTOSCALED = "b"
"""The pool whose machines hold one pod of the Deployment `jobs` each. `POOL` has a fixed size."""

ENDURANCE = SLOW_WORK_BOUND + timedelta(minutes=30)
"""How long the neighbours stay after the last event."""

RECOVERY_TIME = timedelta(hours=2)
"""How soon after the last fault the pods run again, while users change nothing. Healing tries its remedies
in turn, and replaces only so many machines in an hour."""


@dataclass(frozen=True)
class Neighbour(Event):
    """Another user's interference, which lasts until the history ends all of them."""

    def happen(self, stage: Stage) -> None:
        self.arrive(cast("SharedStage", stage))

    def arrive(self, stage: "SharedStage") -> None:
        raise NotImplementedError


@dataclass(frozen=True)
class Refuses(Neighbour):
    """Admission refuses one verb on one kind."""

    write: Write
    refuser: Refuser = Refuser.DENIES

    def arrive(self, stage: "SharedStage") -> None:
        stage.cluster.refusers[self.write] = self.refuser


@dataclass(frozen=True)
class Finalizers(Neighbour):
    """Every Node that exists gets a finalizer, whose controller then stops."""

    def arrive(self, stage: "SharedStage") -> None:
        for node in stage.cluster.nodes.values():
            node.finalizers = [FINALIZER]


@dataclass(frozen=True)
class ListFails(Neighbour):
    """Every list of one resource fails. Its objects can still be read one by one."""

    resource: str
    failure: Failure = Failure.CORRUPT

    def arrive(self, stage: "SharedStage") -> None:
        stage.cluster.failing_lists[self.resource] = self.failure


@dataclass(frozen=True)
class TaintStays(Neighbour):
    """The controller that removes this taint from new Nodes stops."""

    taint: StartupTaint

    def arrive(self, stage: "SharedStage") -> None:
        stage.cluster.stuck_taints.add(self.taint)


@dataclass(frozen=True)
class Syncs(Neighbour):
    """A GitOps tool applies the autoscaled pool's manifest now, and again every so many seconds."""

    every: int

    def arrive(self, stage: "SharedStage") -> None:
        stage.sync = (stage.cluster.now(), timedelta(seconds=self.every))


@dataclass(frozen=True)
class ControllersGone(Event):
    """A user moves the manifests of controller manager and scheduler away, on all masters."""

    def happen(self, stage: Stage) -> None:
        for master in stage.cluster.masters():
            master.controllers = False


@dataclass(frozen=True)
class KubeadmConfigDamaged(Event):
    """A user deletes the ConfigMap that every join reads, or leaves invalid YAML in it."""

    deleted: bool

    def happen(self, stage: Stage) -> None:
        config_maps = cast(SharedCluster, stage.cluster).config_maps
        if self.deleted:
            config_maps.pop("kubeadm-config", None)
        elif found := config_maps.get("kubeadm-config"):
            found["data"]["ClusterConfiguration"] = "apiServer: ["


@dataclass(frozen=True)
class Jobs(Event):
    """`kubectl scale deployment jobs`."""

    replicas: int

    def happen(self, stage: Stage) -> None:
        cluster = cast(SharedCluster, stage.cluster)
        cluster.deploy(replace(cluster.workloads["jobs"], replicas=self.replicas))


def autoscaled(desired: int | None, least: int, most: int = 10) -> Json:
    """The spec of a NodePool with bounds, whose Nodes wait for a cloud controller manager."""
    return {
        "infra": {} if desired is None else {"desiredCapacity": desired},
        "autoscaling": {"min": least, "max": most},
        "kubeletArguments": {"cloud-provider": "external"},
    }


@dataclass
class SharedStage(Stage):
    """A `Stage` with a pod on every worker and, if there is a manifest for it, an autoscaled pool.

    The product runs on it only inside a `with` block.
    """

    cluster: SharedCluster = field(default_factory=SharedCluster)
    manifest: Json | None = None
    """Of the autoscaled pool, which begins with its `min`."""
    sync: tuple[datetime, timedelta] | None = None
    """When that is applied next, and how often."""
    loop: SharedLoop = field(init=False)
    ran: Counter[str] = field(default_factory=Counter)
    """The most Ready pods that each workload has had."""

    def _start_loop(self) -> SharedLoop:
        cluster = self.cluster
        cluster.deploy(Workload("web", POOL, self.workers, millicores=100))
        if self.manifest is not None:
            least = self.manifest["autoscaling"]["min"]
            cluster.start_workers(AUTOSCALED, least)
            del cluster.pool_objects[AUTOSCALED]
            cluster.apply_manifest(AUTOSCALED, self.manifest)
            cluster.deploy(Workload("jobs", AUTOSCALED, least, millicores=3000, safe_to_evict=False))
        cluster.finish_setup()
        return SharedLoop(SharedJudge(cluster), self._record(), self.pass_time)

    def __enter__(self) -> Self:
        self._patch = pytest.MonkeyPatch()
        self.loop.install(self._patch)
        return self

    def __exit__(self, *_: object) -> None:
        self._patch.undo()

    def _after_change(self) -> None:
        cluster = self.cluster
        if self.sync and cluster.now() >= self.sync[0] and self.manifest is not None:
            cluster.apply_manifest(AUTOSCALED, self.manifest, "argocd-controller")
            self.sync = (cluster.now() + self.sync[1], self.sync[1])
        cluster.run_controllers()
        self.ran |= count_running(cluster)
        self.loop.judge.look()

    def sizes(self) -> dict[str, int]:
        """Return how many machines each pool is to have."""
        return {name: pool.desired for name, pool in self.cluster.pools.items() if not pool.deleting}

    def down(self, left: Sequence[Host] = ()) -> str:
        """Name the workloads that lack pods which have run, and still can without the machines in `left`."""
        if not self.cluster.is_quorate():
            return ""
        refused, deleted = self.list_refused(), self.list_deleted_nodes()
        return find_down(self.cluster, self.ran, self.sizes(), left, refused, deleted)

    def list_deleted_nodes(self) -> set[str]:
        """Return the Nodes that users have deleted, and that are still absent."""
        return set()

    def list_refused(self) -> list[str]:
        """Return the pools in whose spec a user has made a mistake."""
        return []

    def is_disturbed(self, group: str) -> bool:
        """See `Stage`. Only wdrip knows which size the autoscaler works towards."""
        cluster = self.cluster
        neighbours = cluster.refusers or cluster.failing_lists or cluster.stuck_taints
        is_damaged = cluster.join_objects_error() or cluster.leading_master() is None
        has_finalizers = any(node.finalizers for node in cluster.nodes.values())
        is_hindered = bool(neighbours or is_damaged or has_finalizers)
        return super().is_disturbed(group) or is_hindered or cluster.is_autoscaled(group)

    def hides_pools(self) -> bool:
        """See `Stage`."""
        return bool(self.cluster.failing_lists.keys() & {"nodes", "nodepools"})

    def hides_demand(self, group: str) -> bool:
        """See `Stage`."""
        return self.cluster.is_autoscaled(group) and self.cluster.leading_master() is None

    def count_stranded(self, group: str) -> int:
        """See `Stage`. While a list fails, wdrip may not know of the pods or their disks."""
        size = self.sizes().get(group, 0)
        return 0 if self.cluster.failing_lists else count_stranded(self.cluster, group, size)

    def unfinished(self) -> str:
        """See `Stage`. Convergence includes the workloads."""
        return super().unfinished() or self.down()

    def happen(self, events: Iterable[Event]) -> None:
        """See `Stage`."""
        super().happen(
            _Counted(event.after, event) if isinstance(event, Machine) else event for event in events
        )

    def play(self, events: Iterable[Event]) -> None:
        """Let the events happen and the neighbours stay for hours; then they leave, and the cluster must end
        as it was asked. Raises RuleBroken."""
        self.happen(events)
        self.run(ENDURANCE)
        if self.cluster.failing_lists:
            self._release_unread_masters()
        self.require_pods(RECOVERY_TIME)
        self._require_convergence()
        self.loop.judge.check()

    def _release_unread_masters(self) -> None:
        """Follow the advice for former masters that are held because their pods could not be listed."""
        for action in self.loop.memory.actions_needed:
            host = self.cluster.hosts.get(action.subject)
            if host and not host.node_pool and "wdrip release" in action.message:
                self.cluster.released.add(host.id)

    def require_pods(self, time: timedelta) -> None:
        """End the faults, and require that the pods run again in that time without a user's help."""
        self.send_neighbours_away()
        self.run(time, until=lambda: not self.down(self._list_left_to_users()))
        if down := self.down(self._list_left_to_users()):
            self.loop.judge._fail(f"{down}, {time} after the faults have ended: {self.loop.decision!r}")

    def _list_left_to_users(self) -> list[Host]:
        """Return the broken machines that only users may replace, since too many are broken now."""
        cluster = self.cluster
        groups = cluster.masters(), *map(cluster.workers, cluster.pools)
        broken = ([host for host in hosts if not self.loop.judge.is_sound(host)] for hosts in groups)
        together = (host for hosts in broken if len(hosts) > 1 for host in hosts)
        # A circuit breaker does not stop a restart of the services.
        return [host for host in together if not self._needs_only_restart(host)]

    def _needs_only_restart(self, host: Host) -> bool:
        is_reachable = host.status == "Running" and not host.hung and host.node_name in self.cluster.nodes
        return is_reachable and host.fault is StepKind.RESTART_SERVICES and not self.cluster.is_paused(host)

    def run(self, time: timedelta, until: Callable[[], object] = lambda: False) -> None:
        """Reconcile for that long, or until the condition holds. Raises RuleBroken."""
        end = self.cluster.now() + time
        while self.cluster.now() < end and not until():
            self.loop.turn(patience=60 * min(5, self.loop.state.quiet))
            self.loop.judge.check()

    def send_neighbours_away(self) -> None:
        """Their webhooks go, their controllers work again, and the manifest is no longer applied."""
        cluster, self.sync = self.cluster, None
        for trouble in (cluster.refusers, cluster.failing_lists, cluster.stuck_taints):
            trouble.clear()
        for node in cluster.nodes.values():
            node.finalizers = []
        self._after_change()
        self.loop.judge.allow_missing()

    def shown(self) -> str:
        """Return what users can read now: in `wdrip status`, and in the status of MasterSet and NodePools."""
        cluster, decision = self.cluster, self.loop.decision
        statuses = [cluster.masters_status, *(pool.get("status") for pool in cluster.pool_objects.values())]
        blockers = [blocker.message for blocker in self.loop.memory.problems]
        waits = decision.reason if isinstance(decision, Wait) else ""
        return "\n".join([waits, *blockers, json.dumps(statuses, indent=1)])

    def sound(self, pool: str = "") -> list[Host]:
        """The machines of a pool, or the masters, that are a working part of the cluster."""
        hosts = self.cluster.workers(pool) if pool else self.cluster.masters()
        return [host for host in hosts if self.loop.judge.is_sound(host)]


@dataclass(frozen=True)
class _Counted(Event):
    """What happens to a machine entitles its group to another one."""

    event: Machine

    def happen(self, stage: Stage) -> None:
        if host := self.event.of(stage):
            cast(SharedStage, stage).loop.judge.count_loss(host)
        self.event.happen(stage)
