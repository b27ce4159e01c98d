"""Events that happen to a cluster, and the check that wdrip breaks no rule and the cluster converges."""

import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from heapq import heappop, heappush
from itertools import count

from tests.world.adversarial.loop import Loop, Mishap
from tests.world.adversarial.rules import RuleBroken
from tests.world.adversarial.sources import HostileCluster, Lie, Source, Word
from tests.world.machines import ZONES, Host, Load
from tests.world.planes import record
from wdrip import names
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.reconcile.decision import QuorumLost, Wait
from wdrip.models.reconcile.pause import Pause
from wdrip.models.reconcile.step_kind import StepKind

BEGIN = datetime(2026, 3, 1, 12, 0, tzinfo=UTC)
POOL = "a"

MAX_TURNS = 400
MAX_TIME = timedelta(hours=8)
"""How long the cluster may take to become what was asked once nothing goes wrong any more: replacements are
limited per hour."""

MAX_MEMORY_BYTES = 100_000
"""Bytes of memory, for clusters of this size."""


@dataclass(frozen=True)
class Event:
    """Something happens."""

    after: int
    """Seconds since the previous event."""

    def happen(self, stage: "Stage") -> None:
        raise NotImplementedError


@dataclass(frozen=True)
class Machine(Event):
    """Something happens to a machine: `which` of the masters and workers, oldest first."""

    which: int

    def of(self, stage: "Stage") -> Host | None:
        """The machine; None when there is none left."""
        hosts = [*stage.cluster.masters(), *stage.cluster.workers(POOL)]
        return hosts[self.which % len(hosts)] if hosts else None


@dataclass(frozen=True)
class Hangs(Machine):
    """Nothing on it runs on, and the cloud says that it is Running."""

    def happen(self, stage: "Stage") -> None:
        if host := self.of(stage):
            host.hung = True


@dataclass(frozen=True)
class Loops(Machine):
    """It reboots again and again, for so many minutes, and is down for a third of each."""

    minutes: int

    def happen(self, stage: "Stage") -> None:
        if host := self.of(stage):
            host.loops = True
            for minute in range(self.minutes):
                stage.later(60 * minute, lambda: setattr(host, "hung", True))
                stage.later(60 * minute + 20, lambda: setattr(host, "hung", False))
            stage.later(60 * self.minutes, lambda: setattr(host, "loops", False))


@dataclass(frozen=True)
class Overloaded(Event):
    """A master lacks CPU for so many seconds: `which` of the masters, oldest first."""

    which: int
    load: Load
    lasts: int

    def happen(self, stage: "Stage") -> None:
        if masters := stage.cluster.masters():
            host = masters[self.which % len(masters)]
            host.load = self.load
            stage.later(self.lasts, lambda: setattr(host, "load", None))


class Part(Word):
    """What fails on a machine."""

    ALL = "all"
    KUBELET = "kubelet"
    ETCD = "etcd"


@dataclass(frozen=True)
class Breaks(Machine):
    """Its kubelet or, on a master, its etcd fail, or both, until that remediation."""

    remedy: StepKind
    part: Part = Part.ALL

    def happen(self, stage: "Stage") -> None:
        if host := self.of(stage):
            host.fault = self.remedy
            host.kubelet_hit = self.part is not Part.ETCD or host.role == names.ROLE_WORKER
            host.etcd_hit = self.part is not Part.KUBELET


@dataclass(frozen=True)
class Stops(Machine):
    """A user stops it."""

    def happen(self, stage: "Stage") -> None:
        if host := self.of(stage):
            host.status = "Stopped"


@dataclass(frozen=True)
class Released(Machine):
    """A user deletes it in the console."""

    def happen(self, stage: "Stage") -> None:
        if host := self.of(stage):
            stage.cluster.hosts.pop(host.id)


@dataclass(frozen=True)
class CutOff(Machine):
    """Its etcd, if it has one, reaches no other for so many seconds."""

    lasts: int

    def happen(self, stage: "Stage") -> None:
        if (host := self.of(stage)) and host.role == names.ROLE_MASTER:
            host.cut_off = len(stage.cluster.members) > 1
            stage.later(self.lasts, lambda: setattr(host, "cut_off", False))


@dataclass(frozen=True)
class ClockWrong(Machine):
    """Its clock is so many seconds ahead from now on."""

    ahead: int

    def happen(self, stage: "Stage") -> None:
        if host := self.of(stage):
            host.ahead = timedelta(seconds=self.ahead)


@dataclass(frozen=True)
class NodeDeleted(Machine):
    """`kubectl delete node`: a user wants another machine."""

    def happen(self, stage: "Stage") -> None:
        if host := self.of(stage):
            stage.cluster.delete_node(host.node_name)


@dataclass(frozen=True)
class NoStock(Event):
    """The cloud neither launches nor starts a machine, for so many seconds."""

    lasts: int

    def happen(self, stage: "Stage") -> None:
        stage.cluster.in_stock = False
        stage.later(self.lasts, lambda: setattr(stage.cluster, "in_stock", True))


@dataclass(frozen=True)
class ZoneDown(Event):
    """Nothing in a zone works for so many seconds, whatever is done to its machines."""

    zone: int
    lasts: int

    def happen(self, stage: "Stage") -> None:
        for host in stage.cluster.hosts.values():
            if host.zone == ZONES[self.zone]:
                host.fault = StepKind.DELETE_MACHINE
                stage.later(self.lasts, lambda host=host: setattr(host, "fault", None))


@dataclass(frozen=True)
class Untagged(Event):
    """All machines, or every second, third, … lose their tags; they come back after so many seconds."""

    every: int
    lasts: int

    def happen(self, stage: "Stage") -> None:
        ids = [each for number, each in enumerate(stage.cluster.hosts) if number % self.every == 0]
        stage.cluster.untag(ids)
        stage.later(self.lasts, lambda: stage.cluster.tag(ids))


@dataclass(frozen=True)
class Fails(Event):
    """A source of evidence lies for so many seconds."""

    source: Source
    lie: Lie
    every: int
    lasts: int

    def happen(self, stage: "Stage") -> None:
        stage.cluster.lie(self.source, self.lie, self.every)
        if self.source is Source.IDS and self.lie is not Lie.SILENT:
            stage.ids_lost_for += self.lasts
        stage.later(self.lasts, lambda: stage.cluster.tell_truth(self.source))


@dataclass(frozen=True)
class Masters(Event):
    """`kubectl scale masterset`."""

    replicas: int

    def happen(self, stage: "Stage") -> None:
        stage.cluster.scale(self.replicas)


@dataclass(frozen=True)
class Workers(Event):
    """`kubectl apply` of the pool: it recreates one that is gone, but does not stop a deletion."""

    desired: int

    def happen(self, stage: "Stage") -> None:
        pool = stage.cluster.pools.get(POOL)
        stage.cluster.apply_pool(POOL, self.desired, deleting=pool is not None and pool.deleting)


@dataclass(frozen=True)
class PoolDeleted(Event):
    """`kubectl delete nodepool`."""

    def happen(self, stage: "Stage") -> None:
        if pool := stage.cluster.pools.get(POOL):
            stage.cluster.apply_pool(POOL, pool.desired, deleting=True)


@dataclass(frozen=True)
class Paused(Event):
    """`wdrip pause`, for so many seconds."""

    lasts: int

    def happen(self, stage: "Stage") -> None:
        now = stage.cluster.now()
        stage.loop.judge.paused_until = until = now + timedelta(seconds=self.lasts)
        stage.loop.set_pause(Pause(since=now, until=until))
        # The history lasts until then.
        stage.later(self.lasts, lambda: None)


@dataclass(frozen=True)
class PausesNode(Machine):
    """A user pauses its Node for so many seconds, and may stop the machine a minute later to repair it."""

    lasts: int
    stops: bool = False

    def happen(self, stage: "Stage") -> None:
        if (host := self.of(stage)) and (node := stage.cluster.nodes.get(host.node_name)):
            node.paused = True
            stage.later(self.lasts, lambda: setattr(node, "paused", False))
            if self.stops:
                stage.later(60, lambda: setattr(host, "status", "Stopped"))


@dataclass(frozen=True)
class Resumed(Event):
    """`wdrip resume`."""

    def happen(self, stage: "Stage") -> None:
        stage.loop.judge.paused_until = None
        if stage.loop.pause is not None:
            stage.loop.set_pause(None)


@dataclass(frozen=True)
class Worker(Event):
    """The next step meets a mishap."""

    mishap: Mishap

    def happen(self, stage: "Stage") -> None:
        stage.loop.mishaps.append(self.mishap)


@dataclass(frozen=True)
class OtherWorker(Event):
    """Another worker takes over, whose clock is so many seconds ahead."""

    ahead: int

    def happen(self, stage: "Stage") -> None:
        stage.loop.replace_worker(timedelta(seconds=self.ahead))


Happening = (
    Hangs
    | Loops
    | Overloaded
    | Breaks
    | Stops
    | Released
    | CutOff
    | ClockWrong
    | NodeDeleted
    | NoStock
    | ZoneDown
    | Untagged
    | Fails
    | Masters
    | Workers
    | PoolDeleted
    | Paused
    | Resumed
    | Worker
    | OtherWorker
)


@dataclass
class Stage:
    """A healthy cluster with these masters and workers, a day old, and the loop that manages it."""

    masters: int
    workers: int
    cluster: HostileCluster = field(default_factory=HostileCluster)

    def __post_init__(self) -> None:
        self._due: list[tuple[datetime, int, object]] = []
        self._order = count()
        self.ids_lost_for = 0
        cluster = self.cluster
        cluster.stop_clock(BEGIN)
        cluster.start_masters(self.masters)
        cluster.start_workers(POOL, self.workers)
        self.loop = self._start_loop()
        self._looping: set[str] = set()
        stalls = self.loop.stalls
        stalls.outdated = lambda: [host.id for host in self.outdated()]
        stalls.is_disturbed, stalls.count_stranded = self.is_disturbed, self.count_stranded
        stalls.hides_pools, stalls.hides_demand = self.hides_pools, self.hides_demand

    def is_disturbed(self, group: str) -> bool:
        """See `StallJudge`. wdrip distrusts a machine long after its reboot loop has ended."""
        cluster, hosts = self.cluster, self.cluster.hosts.values()
        self._looping |= {host.id for host in hosts if host.loops}
        is_hidden = cluster.lies or cluster.untagged or not cluster.is_quorate() or not cluster.serves()
        is_odd = any(host.ahead or host.subscribed_until or host.id in self._looping for host in hosts)
        return bool(is_hidden or is_odd or self.loop.has_change)

    def hides_pools(self) -> bool:
        """See `StallJudge`."""
        return False

    def hides_demand(self, group: str) -> bool:
        """See `StallJudge`."""
        return False

    def count_stranded(self, group: str) -> int:
        """See `StallJudge`."""
        return 0

    def outdated(self) -> list[Host]:
        """Return the machines that users have asked wdrip to replace."""
        return []

    def _start_loop(self) -> Loop:
        return Loop(self.cluster, self._record(), self.pass_time)

    def _record(self) -> ClusterRecord:
        return record(BEGIN - timedelta(days=1), tuple(host.record for host in self.cluster.hosts.values()))

    def later(self, seconds: float, happen: object) -> None:
        """Let something happen after that time."""
        heappush(self._due, (self.cluster.now() + timedelta(seconds=seconds), next(self._order), happen))

    def pass_time(self, seconds: float) -> None:
        """Let time pass, and happen what is due."""
        end = self.cluster.now() + timedelta(seconds=seconds)
        while self._due and self._due[0][0] <= end:
            at, _, happen = heappop(self._due)
            self.cluster.advance(at - self.cluster.now())
            assert callable(happen)
            happen()
            self._after_change()
            self.loop.stalls.look()
        self.cluster.advance(end - self.cluster.now())
        self._after_change()
        self.loop.stalls.look()

    def _after_change(self) -> None:
        self.loop.judge.look()
        self.loop.verdicts.look()

    def play(self, events: Iterable[Event]) -> None:
        """Let the events happen, then wait until the cluster is what was asked. Raises RuleBroken."""
        self.happen(events)
        self._require_convergence()

    def happen(self, events: Iterable[Event]) -> None:
        """Reconcile until the events, and what they leave for later, have happened. Raises RuleBroken."""
        self.loop.turn()
        when = 0
        for event in events:
            when += event.after
            self.later(when, lambda event=event: event.happen(self))
        while self._due:
            self.loop.turn()
        self.loop.mishaps.clear()

    def _require_convergence(self) -> None:
        end, turns = self.cluster.now() + MAX_TIME, 0
        while (why := self.unfinished()) and self.cluster.now() < end and turns < MAX_TURNS:
            self.loop.turn(patience=60 * min(10, 1 + turns // 5))
            turns += 1
            if turns % 50 == 0:
                self._follow_advice()
        if why:
            log = "\n".join(self.loop.judge.log[-25:])
            raise RuleBroken(f"{self.cluster.now():%H:%M:%S} {why}: {self.loop.decision!r}\n{log}")
        sizes = [len(item) for item in self.loop.bucket.objects.values()]
        if max(sizes) > MAX_MEMORY_BYTES:
            raise RuleBroken(f"what is remembered takes {max(sizes)} bytes")

    def _follow_advice(self) -> None:
        """Do what the wait's message advises: deleting a Node or releasing a machine has it replaced, and a
        paused master that has taken the API server down needs its user's repair."""
        if name := self.advised_node():
            self.cluster.delete_node(name)
        decision = self.loop.decision
        self._release_if_advised()
        if isinstance(decision, Wait) and (
            lost := re.match(r"NodePool (\S+) does not exist.* create the NodePool", decision.message)
        ):
            # A machine may outlive its pool only if ECS has denied its existence for 20 seconds.
            if self.ids_lost_for < 20:
                raise RuleBroken(f"a pool was deleted without its machines: {decision!r}")
            self.cluster.apply_pool(lost[1], 0, deleting=True)
        if isinstance(decision, Wait) and "repair the machine yourself" in decision.message:
            for host in self.cluster.masters():
                if re.search(rf"\b{host.id}\b", decision.message):
                    host.status, host.hung, host.fault = "Running", False, None

    def _release_if_advised(self) -> Host | None:
        """Release and return the machine that the current wait names, if it is broken."""
        decision = self.loop.decision
        advice = isinstance(decision, Wait) and re.search(r"if (\S+) is broken, release it", decision.message)
        host = self.cluster.hosts.get(advice[1]) if advice else None
        if host is None or host.works:
            return None
        del self.cluster.hosts[host.id]
        assert self.cluster.is_quorate(), f"the advised release of {host.id} takes the quorum away"
        return host

    def advised_node(self) -> str:
        """Return the Node that the current wait advises users to delete; empty if there is none."""
        decision = self.loop.decision
        advice = isinstance(decision, Wait) and re.search(r"`kubectl delete node (\S+)`", decision.reason)
        return advice[1] if advice and advice[1] in self.cluster.nodes else ""

    def unfinished(self) -> str:
        """Return what has not converged, or that a lost quorum went unnoticed; empty if neither."""
        cluster, decision = self.cluster, self.loop.decision
        if not cluster.is_quorate():
            known = isinstance(decision, QuorumLost) or (
                isinstance(decision, Wait) and decision.reason_code == "ControlPlaneSilent"
            )
            return "" if known else "a lost quorum is not noticed"
        masters, pools = cluster.masters(), cluster.pools.values()
        workers = [host for pool in pools for host in cluster.workers(pool.name)]
        node_names = {host.node_name for host in cluster.hosts.values()}
        wrong = {
            "the number of masters": len(masters)
            != (cluster.master_set.replicas if cluster.master_set else 0),
            "the number of workers": any(len(cluster.workers(pool.name)) != pool.desired for pool in pools),
            "a deleted pool": any(pool.deleting for pool in pools),
            "a machine of nobody": len(cluster.hosts) != len(masters) + len(workers),
            "etcd's members": {member.name for member in cluster.members.values()}
            != {master.node_name for master in masters},
            "a learner": any(member.learner for member in cluster.members.values()),
            "the load balancer": set(cluster.backends) != {master.id for master in masters},
            "Nodes": cluster.nodes.keys() != node_names,
            "a sick machine": not all(map(self.loop.judge.is_sound, cluster.hosts.values())),
            "a cordon": any(node.unschedulable for node in cluster.nodes.values()),
            "the decision": decision is None or decision.kind != "settled",
        }
        return ", ".join(what for what, is_so in wrong.items() if is_so)
