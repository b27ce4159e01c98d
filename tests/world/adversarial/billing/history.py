"""Reclaims and conversions, the rules for them, and a loop that handles notices as the workflow does."""

from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from functools import partial

from activities.pools.reclaims import ReclaimSteps
from activities.reconcile.tasks import Pass
from activities.support.parallel import run_parallel
from activities.tasks import ReclaimTask
from tests.world.adversarial.history import POOL, Event, Machine
from tests.world.adversarial.neighbours.loop import SharedLoop
from tests.world.adversarial.neighbours.objects import Json
from tests.world.adversarial.neighbours.timeline import WorkerKilled
from tests.world.adversarial.workloads.history import WorkloadStage
from tests.world.adversarial.workloads.rules import WorkloadJudge
from tests.world.machines import Host
from wdrip.models.reconcile.decision import Act
from wdrip.models.reconcile.problem import Problem
from wdrip.models.reconcile.step_kind import StepKind
from workflows.cluster.reclaims import REPLACE_DEADLINE, make_reclaim_attempts

NOTICE_SECONDS = 300
_LOOK_SECONDS = 30

RECOVERY_TIME = timedelta(minutes=10)
"""How soon after the last fault the pods run again, while users change nothing."""

_RESPONSE = Act(step=StepKind.DRAIN, reason="ECS reclaims machines")


@dataclass
class BillingJudge(WorkloadJudge):
    """Also forbids the drain of a working subscription, and any harm to a reclaimed machine but its drain."""

    converted: dict[str, datetime] = field(default_factory=dict)

    def is_sound(self, host: Host) -> bool:
        return super().is_sound(host) and not host.has_notice

    def allow(self, harm: str, node_name: str) -> None:
        host = self.cluster._host_named(node_name)
        if host is not None and self._step is _RESPONSE:
            self._require(host.has_notice and harm == "drains", f"{harm} {host.id}", _RESPONSE)
            return
        if host is not None and host.subscribed_until and self._was_sound(host):
            is_news = self.cluster.now() - self.converted[host.id] < timedelta(minutes=1)
            self._require(is_news, f"{harm} the subscription {host.id}", self._step)
        super().allow(harm, node_name)

    def _is_given_up(self, host: Host) -> bool:
        return host.has_notice or super()._is_given_up(host)

    def _work_on_control_plane(self) -> Iterable[str]:
        is_paused = self.paused_until is not None and self.cluster.now() < self.paused_until
        return () if is_paused else super()._work_on_control_plane()


class BillingLoop(SharedLoop):
    """Runs the real response to notices, in the middle of a step or with passes and steps in its middle."""

    def __init__(self, *arguments: object) -> None:
        super().__init__(*arguments)
        self.problems: list[Problem] = []
        """What any pass would have notified users of."""
        self._handled: set[str] = set()
        self._reported: dict[str, str] = {}
        self._is_responding = False

    def _follow(self, found: Pass, patience: float) -> None:
        self.problems += found.problems
        self._reported = found.reclaims
        super()._follow(found, patience)
        self._respond(self._turn_meanwhile)

    def _idle(self, seconds: float) -> None:
        seen = self._cluster.seen()
        while (
            seconds > 0 and not (self._is_responding or self._list_notices()) and self._cluster.seen() == seen
        ):
            super()._idle(min(seconds, _LOOK_SECONDS))
            seconds -= _LOOK_SECONDS

    def _preempts(self, act: Act) -> bool:
        self._nest(partial(self._respond, lambda: False))
        return super()._preempts(act)

    def _turn_meanwhile(self) -> bool:
        if self._cluster.now() - self._watched >= timedelta(seconds=_LOOK_SECONDS):
            self._nest(self.turn)
            self._watched = self._cluster.now()
        return False

    def _nest(self, work: Callable[[], None]) -> None:
        """Run other work while the running activity stands still."""
        running = self._timeline.info, self.judge._step
        work()
        self._timeline.info, self.judge._step = running

    def _list_notices(self) -> dict[str, str]:
        if self.pause is not None or self._is_responding:
            return {}
        polled = {host.id: host.node_pool for host in self._cluster.hosts.values() if host.has_notice}
        return {one: pool for one, pool in (self._reported | polled).items() if one not in self._handled}

    def _respond(self, meanwhile: Callable[[], bool]) -> None:
        if not (machines := self._list_notices()):
            return
        task, steps = ReclaimTask(cluster=self._record.key, machines=machines), ReclaimSteps(self._clients)
        started, self._is_responding, result = self._cluster.now(), True, None
        with self.judge.watching(_RESPONSE), self._timeline.step(REPLACE_DEADLINE, meanwhile):
            while result is None:
                with suppress(WorkerKilled):
                    result = run_parallel(
                        [partial(steps.drain_reclaimed, task), partial(steps.replace_reclaimed, task)], 2
                    )
                self._timeline.writes_left = self._timeline.writes_left or None
        (losses, launches), now = result, self._cluster.now()
        self.state.remember_attempts(
            (*make_reclaim_attempts(machines, losses, started, now), *launches.attempts), now
        )
        self._handled.update(machines)
        self._is_responding, self.state.quiet = False, 0


@dataclass
class BillingStage(WorkloadStage):
    """A `WorkloadStage` whose pool may consist of spot instances."""

    names_strategy = True
    """Only a pool with a `strategy` holds an outdated subscription, as the rules here expect."""
    spot: Json | None = None
    cut_off: list[str] = field(default_factory=list)
    """The pods that were still running when ECS released their machine."""

    def _start_loop(self) -> BillingLoop:
        super()._start_loop()
        if self.spot is not None:
            self.patch_pool({"infra": {"spot": self.spot}})
            for host in self.cluster.workers(POOL):
                host.spot = True
        self.judge = BillingJudge(self.cluster)
        loop = BillingLoop(self.judge, self._record(), self.pass_time)
        loop.stalls.list_refused = self.list_refused
        return loop

    def play(self, events: Iterable[Event]) -> None:
        """Let the events happen, undo the conversions, and require that the cluster ends as it was asked."""
        self.happen(events)
        self.run(timedelta(minutes=20))
        self.require_pods(RECOVERY_TIME)
        self.finish()

    def finish(self) -> None:
        self.cluster.spot_sold_out = False
        for host in self.cluster.hosts.values():
            host.subscribed_until = None
        self._remove_blockers()
        self._require_convergence()
        self.judge.check()


@dataclass(frozen=True)
class Reclaims(Event):
    """ECS gives notice for the oldest spot instances, and releases them five minutes later."""

    count: int = 1
    missed: bool = False
    """True if wdrip sees no notice, e.g. because no Temporal worker runs for five minutes."""

    def happen(self, stage: BillingStage) -> None:
        def release(host: Host) -> None:
            if stage.cluster.hosts.pop(host.id, None) and not self.missed:
                stage.cut_off += [pod.name for pod in stage.cluster.pods_on(host.node_name)]

        # The protected period is shortened here, but still covers the join.
        protected = stage.cluster.now() - timedelta(minutes=5)
        hosts = [one for one in stage.cluster.hosts.values() if one.spot and not one.has_notice]
        for host in [one for one in hosts if one.created < protected and not one.blank][: self.count]:
            host.has_notice, host.ends = True, stage.cluster.now() + timedelta(seconds=NOTICE_SECONDS)
            stage.judge.count_loss(host)
            if self.missed:
                release(host)
            else:
                stage.later(NOTICE_SECONDS, partial(release, host))


@dataclass(frozen=True)
class SpotSoldOut(Event):
    """No zone has spot instances any more."""

    def happen(self, stage: BillingStage) -> None:
        stage.cluster.spot_sold_out = True


@dataclass(frozen=True)
class Converts(Machine):
    """A finance department converts the machine to a subscription for so many days."""

    days: int = 30

    def happen(self, stage: BillingStage) -> None:
        if (host := self.of(stage)) and not host.spot and not host.subscribed_until:
            host.subscribed_until = stage.cluster.now() + timedelta(days=self.days)
            stage.judge.converted[host.id] = stage.cluster.now()
