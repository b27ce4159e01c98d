"""Changes in the adversarial world: users apply, upgrade, stop and roll back, and more rules hold.

A cluster begins with Kubernetes 1.35. Each minor version has an etcd of its own, which cannot join members
that are all newer.
"""

import json
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import timedelta

from activities.observation.pools import _find_spec_change
from tests.world.adversarial.history import POOL, Event, Machine, Stage
from tests.world.adversarial.loop import Loop
from tests.world.adversarial.rules import Judge
from tests.world.adversarial.sources import HostileCluster
from tests.world.effects import Failures
from tests.world.machines import Host
from tests.world.stocked import minor_package
from wdrip import names
from wdrip.errors import InvalidInput
from wdrip.models.api.conditions import Reason
from wdrip.models.api.node_pool import Strategy
from wdrip.models.backup.index import BackupIndex
from wdrip.models.base.version import minor
from wdrip.models.change.transitions import apply_step, begin_change
from wdrip.models.change_state.change import Change, ChangePhase, ChangeStage, StageKind
from wdrip.models.change_state.template import Template
from wdrip.models.cluster.digests import DesiredSpecs, master_digest, pool_digest, worker_digest
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import Observed
from wdrip.models.observation.pools import PoolObservation
from wdrip.models.reconcile.attempt import Attempt, Outcome, pool_group
from wdrip.models.reconcile.decision import Act, Wait
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.change.rollback import plan_rollback
from wdrip.planning.change.stages import list_stages

FIRST_MINOR = 35


class ChangeCluster(HostileCluster):
    """Its pools have more fields than their size."""

    is_edited = False
    """True if the pool's spec is the result of a user's edit, so that its machines must follow."""

    def apply_pool(self, name: str, desired: int, deleting: bool = False) -> None:
        before = self.pools.get(name)
        super().apply_pool(name, desired, deleting)
        if before is None:
            self.is_edited = False
        else:
            self.edit_pool(
                name, strategy=before.spec.strategy, kubelet_arguments=before.spec.kubelet_arguments
            )

    def edit_pool(self, name: str, **fields: object) -> None:
        pool = self.pools[name]
        spec = pool.spec.model_copy(update=fields)
        self.pools[name] = pool.model_copy(update={"spec": spec, "generation": pool.generation + 1})

    def observed(self, record: ClusterRecord, memory: Memory) -> Observed:
        observed = super().observed(record, memory)
        pools = {
            pool.name: PoolObservation(spec_changed=_find_spec_change(memory, pool, observed.observation.at))
            for pool in observed.observation.node_pools or ()
        }
        # An API server is an endpoint of the Service kubernetes while its etcd works, even without a kubelet.
        joined = (host for host in self.masters() if host.node_name in self.nodes or host.id in self.backends)
        endpoints = tuple(host.ip for host in joined if (one := self.member_of(host)) and self.is_well(one))
        is_read = observed.observation.nodes is not None
        observation = observed.observation.model_copy(update={"api_servers": endpoints if is_read else None})
        return observed.model_copy(update={"pools": pools, "observation": observation})


class ChangeJudge(Judge):
    """Also knows the cluster's record, and what each machine runs."""

    record: Callable[[], ClusterRecord]

    def __init__(self, cluster: HostileCluster, record: Callable[[], ClusterRecord]) -> None:
        super().__init__(cluster)
        self.record = record
        self._suspects: set[str] = set()
        self._unproven: set[str] = set()
        """The worker nodes whose last join or check in a rollout has failed."""
        self._unavailable: set[str] = set()
        """The groups of the pools in which a launch has created no machine, and none has succeeded since."""
        self._last: Act | None = None
        self._is_repeated = False
        self._strategies: dict[str, set[Strategy]] = {}
        """Those with which each pool has had to replace machines."""
        self.kept = set(cluster.hosts)
        """The machines that no rollout may replace, because no edit or upgrade has outdated them."""

    def look(self) -> None:
        super().look()
        for name, pool in self.cluster.pools.items():
            if self.cluster.is_edited or self.record().stage_kind is StageKind.ROLL_POOLS:
                self._strategies.setdefault(name, set()).add(pool.spec.strategy or Strategy())

    def counts_as_declared(self, host: Host) -> bool:
        """A machine that has failed its check in a rollout brings its pool no closer."""
        return super().counts_as_declared(host) and host.id not in self._unproven

    def note(self, attempts: tuple[Attempt, ...]) -> None:
        super().note(attempts)
        launches = [attempt for attempt in attempts if attempt.step is StepKind.GROW_POOLS]
        self._unavailable -= {one.group for one in launches if one.outcome is Outcome.DONE}
        created = {one.group for one in launches if one.subject.startswith("i-")}
        self._unavailable |= {one.group for one in launches} - created
        failed = (attempt for attempt in attempts if attempt.outcome is Outcome.FAILED)
        self._suspects |= {one.subject for one in failed if one.step is StepKind.CHECK_MASTER or one.rollout}

    def carry_out(self, act: Act, effect: Callable[[], Failures]) -> Failures:
        cluster, leaving = self.cluster, self.cluster.hosts.get(act.target.instance_id)
        worked = leaving in self._good_voters() and self.is_sound(leaving) and self._was_sound(leaving)
        working = [host for host in self._group(act.target.node_pool) if self._works(host)]
        self._is_repeated, self._last = act is self._last, act
        replaced = {launch.replaces for launch in act.target.launches if launch.rollout}
        replaced.update(act.target.instance_ids if act.target.rollout else ())
        self._require(not replaced & self.kept, "replaces a worker node that no edit has outdated", act)
        failures = super().carry_out(act, effect)
        if any(launch.rollout for launch in act.target.launches):
            self._unproven -= {subject for subject, _ in failures}
            self._unproven |= {subject for (subject, _), failure in failures.items() if failure}
        if act.step is StepKind.SHRINK_POOL and any(host.id not in cluster.hosts for host in working):
            pool = act.target.node_pool
            proven = sum(host.id not in self._unproven for host in self._group(pool))
            enough = any(proven >= size - self._limits(pool, size)[1] for size in self._wanted(pool))
            self._require(enough, "removes a working worker node before its replacement works", act)
        if worked and leaving.id not in self._suspects and leaving not in self._good_voters():
            enough = len(self._good_voters()) + self._just_released >= min(self._wanted(""))
            self._require(enough, "removes a working master before a good one has replaced it", act)
        masters = [host.minor for host in cluster.voting_masters()]
        workers = [host.minor for host in cluster.hosts.values() if host.role == names.ROLE_WORKER]
        if masters:
            self._require(max(masters) - min(masters) <= 1, "makes masters skip a minor version", act)
            self._require(max(workers, default=0) <= min(masters), "puts a kubelet above an API server", act)
        return failures

    def _good_voters(self) -> list[Host]:
        return [host for host in self.cluster.voting_masters() if host.spec not in self.cluster.bad_specs]

    def _is_complete(self, pool: str) -> bool:
        """A stage that replaces the masters may launch one more, and a pool its surge."""
        if pool:
            count = sum(host.id not in self._suspects for host in self._group(pool))
            # A rollout drains nothing more until it has seen a launch succeed, even with `maxSurge: 0`.
            least = int(pool in self._strategies and pool_group(pool) in self._unavailable)
            room = any(count < size + max(least, self._limits(pool, size)[0]) for size in self._wanted(pool))
        else:
            room = self.record().stage_kind is StageKind.ROLL_MASTERS
        return super()._is_complete(pool) and not room and not self._is_repeated

    def _is_to_stay(self, host: Host) -> bool:
        """`carry_out` judges the removals of a pool that may lack machines."""
        may_lack = self._limits(host.node_pool, 1)[1] > 0
        return super()._is_to_stay(host) and host.id not in self._suspects and not may_lack

    def _works(self, host: Host) -> bool:
        return (
            self.is_sound(host) and self._was_sound(host) and host.id not in self._unproven | self._suspects
        )

    def _limits(self, pool: str, size: int) -> tuple[int, int]:
        """The widest that the pool has had: a step may go by a spec that has just changed."""
        limits = [(0, 0), *(strategy.limits(size) for strategy in self._strategies.get(pool, ()))]
        return max(surge for surge, _ in limits), max(unavailable for _, unavailable in limits)


class ChangeLoop(Loop):
    """Also stores how far a change has come, as the workflow does."""

    def __init__(
        self, cluster: HostileCluster, record: ClusterRecord, pass_time: Callable[[float], None]
    ) -> None:
        super().__init__(cluster, record, pass_time)
        self.judge = ChangeJudge(cluster, lambda: self._record)
        self.acts: list[Act] = []
        self.requests: list[Callable[[], None]] = []
        """What users have asked for. It is handled between steps."""

    @property
    def record(self) -> ClusterRecord:
        return self._record

    def turn(self, patience: float = 0) -> None:
        # The workflow plans a change from the bucket.
        while self.requests and self.bucket.is_reachable:
            self.requests.pop(0)()
        super().turn(patience)

    def store(self, record: ClusterRecord) -> None:
        """Write the workflow's record to the bucket."""
        stored = ClusterRecord.model_validate_json(self.bucket.objects[names.cluster_key(record.name)])
        updated = max(self._cluster.now(), stored.updated + timedelta(microseconds=1))
        self._record = record.with_workers_of(stored).model_copy(update={"updated": updated})
        self._save_record()

    def begin(self, stages: Sequence[ChangeStage], template: Template | None = None) -> None:
        now = self._cluster.now()
        change = Change(id=f"{now:%H%M%S}", summary="a change", started=now, stages=[*stages])
        self.store(begin_change(self._record, change, template))
        if any(stage.kind is StageKind.ROLL_POOLS for stage in stages):
            self.judge.kept.clear()
        self.judge.log.append(f"{now:%H:%M:%S} a change begins: {stages[-1].title}")

    def _run_step(self, act: Act, seconds: int | None) -> None:
        self.acts.append(act)
        if act.step in (StepKind.FINISH_STAGE, StepKind.STOP_CHANGE):
            self.judge.begin(act)
            self.judge.log.append(f"{self._cluster.now():%H:%M:%S} {act.step.value}: {act.reason}")
            self.store(apply_step(self._record, act, self._cluster.now()))
        else:
            super()._run_step(act, seconds)

    def _attempts(self, act: Act, limit: timedelta) -> tuple[Attempt, ...] | None:
        attempts = super()._attempts(act, limit)
        if act.step is StepKind.RUN_STAGE and attempts and attempts[0].outcome is Outcome.DONE:
            self.store(apply_step(self._record, act, self._cluster.now()))
        return attempts


@dataclass
class ChangeWorld(Stage):
    """A cluster that can be changed."""

    cluster: ChangeCluster = field(default_factory=ChangeCluster)
    loop: ChangeLoop = field(init=False)

    def _start_loop(self) -> ChangeLoop:
        for host in self.cluster.hosts.values():
            host.minor = FIRST_MINOR
        self._first_pool = pool_digest(self.cluster.pools[POOL].spec)
        record = self._record().with_template(Template(software=minor_package(FIRST_MINOR)))
        return ChangeLoop(self.cluster, record, self.pass_time)

    @property
    def change(self) -> Change | None:
        return self.loop.record.change

    def outdated(self) -> list[Host]:
        """Return the machines that the running stage, or an edit of the pool, replaces."""
        record, pools = self.loop.record, self.cluster.pools
        kind, specs = record.stage_kind, DesiredSpecs.of(record)

        def is_outdated(host: Host) -> bool:
            if not host.node_pool:
                return kind is StageKind.ROLL_MASTERS and specs.is_master_outdated(host.spec)
            if kind is StageKind.ROLL_POOLS and specs.is_behind_version(host.spec):
                return True
            pool = pools.get(host.node_pool)
            if pool is None or not self.cluster.is_edited or kind not in (None, StageKind.ROLL_POOLS):
                return False
            return (host.spec.partition(".")[2] or self._first_pool) != pool_digest(pool.spec)

        return list(filter(is_outdated, self.cluster.hosts.values()))

    def unfinished(self) -> str:
        why, decision = super().unfinished(), self.loop.decision
        stopped = isinstance(decision, Wait) and decision.reason_code == Reason.ROLLOUT_STOPPED
        if (why and not (stopped and why == "the decision")) or not self.cluster.is_quorate():
            return why
        record, change = self.loop.record, self.change
        if self.loop.requests or (change is not None and change.is_active):
            return "a change"
        specs = DesiredSpecs.of(record)
        replaced = (
            [stage.kind for stage in change.stages] if change and change.phase is ChangePhase.DONE else []
        )
        masters = self.cluster.masters()
        workers = [host for host in self.cluster.hosts.values() if host.node_pool]
        if StageKind.ROLL_MASTERS in replaced and any(specs.is_master_outdated(one.spec) for one in masters):
            return "an outdated master"
        if StageKind.ROLL_POOLS in replaced and any(specs.is_behind_version(one.spec) for one in workers):
            return "an outdated worker node"
        for host in () if stopped else workers:
            pool, made = self.cluster.pools[host.node_pool].spec, host.spec.partition(".")[2]
            if self.cluster.is_edited and (made or self._first_pool) != pool_digest(pool):
                return "a worker node of an earlier spec"
        return "" if master_digest(record).startswith(self.cluster.joinable) else "kubeadm-config"


@dataclass(frozen=True)
class EditsPool(Event):
    """`kubectl edit nodepool`: another argument for the kubelet, and a strategy unless it is the default."""

    surge: int = 1
    unavailable: int = 0
    fails: bool = False
    """True if the pods of such machines reach no Service."""

    def happen(self, stage: ChangeWorld) -> None:
        cluster = stage.cluster
        if pool := cluster.pools.get(POOL):
            strategy = Strategy(maxSurge=self.surge, maxUnavailable=self.unavailable or int(not self.surge))
            arguments = {"max-pods": str(100 + len(stage.loop.acts) + pool.generation)}
            named = strategy if pool.spec.strategy or strategy != Strategy() else None
            cluster.edit_pool(POOL, strategy=named, kubelet_arguments=arguments)
            cluster.is_edited = True
            stage.loop.judge.kept.clear()
            if self.fails:
                cluster.bad_specs[pool_digest(cluster.pools[POOL].spec)] = StepKind.GROW_POOLS


def _keep_machines(world: ChangeWorld) -> None:
    """Note that the pool's spec is no longer known to come from an edit."""
    world.cluster.is_edited = False
    world.loop.judge.kept = set(world.cluster.hosts)


@dataclass(frozen=True)
class TakesOver(Event):
    """wdrip is upgraded from 0.6.0, whose memory has no baselines, or adopts a cluster of 0.2.0."""

    loses_memory: bool = False

    def happen(self, stage: ChangeWorld) -> None:
        objects, key = stage.loop.bucket.objects, names.memory_key(stage.loop.record.name)
        stored = json.loads(objects.pop(key))
        if self.loses_memory:
            stage.loop.state.memory_version = 0
        else:
            for pool in stored["memory"]["pools"].values():
                del pool["baseline"]
            objects[key] = json.dumps(stored).encode()
        stage.loop.replace_worker(timedelta())
        if stage.cluster.pools[POOL].spec.strategy is None:
            _keep_machines(stage)
        else:
            # A `strategy` that wdrip sees for the first time replaces all outdated machines.
            stage.loop.judge.kept.clear()


@dataclass(frozen=True)
class RecoversPool(Event):
    """A recovery in place brings back the pool's first spec, as with `--sizes backup`."""

    def happen(self, stage: ChangeWorld) -> None:
        if stage.cluster.pools[POOL].spec.kubelet_arguments:
            stage.cluster.edit_pool(POOL, kubelet_arguments={})
            _keep_machines(stage)
        stage.loop.state.reset_after_recovery(in_place=True)


@dataclass(frozen=True)
class LosesSpecTag(Machine):
    """A tool removes the one tag that it does not know."""

    def happen(self, stage: Stage) -> None:
        if host := self.of(stage):
            host.has_spec_tag = False


@dataclass(frozen=True)
class Request(Event):
    """A user's command."""

    def happen(self, stage: ChangeWorld) -> None:
        stage.loop.requests.append(lambda: self.handle(stage))

    def handle(self, world: ChangeWorld) -> None:
        raise NotImplementedError


@dataclass(frozen=True)
class Applies(Request):
    """`wdrip apply` of another SAN, or `wdrip upgrade` by so many minor versions."""

    minors: int = 0
    fails: StepKind | None = None
    """The step that fails on every machine that has the result."""

    def handle(self, world: ChangeWorld) -> None:
        record, cluster = world.loop.record, world.cluster
        present = minor(record.kubernetes_version)[1]
        # While masters run two versions, only an upgrade to the newer one is accepted.
        mixed = any(host.minor != present for host in cluster.masters())
        is_behind = any(host.minor < present for host in cluster.masters())
        if (world.change and world.change.is_active) or (mixed and not self.minors) or is_behind:
            return
        chain = [minor_package(present + step + 1) for step in range(self.minors)]
        if not chain:
            sans = [*record.config.sans, f"name{len(world.loop.acts)}.example.com"]
            record = record.with_template(Template(config=record.config.model_copy(update={"sans": sans})))
        stages = list_stages(record, record.config, (), chain, rehearse=False, has_outdated_masters=True)
        for stage in stages:
            record = record.with_template(stage.template)
        if self.fails:
            digest = worker_digest if self.fails is StepKind.GROW_POOLS else master_digest
            cluster.bad_specs[digest(record)] = self.fails
        world.loop.begin(stages)


@dataclass(frozen=True)
class StopsChange(Request):
    """`wdrip apply --stop`."""

    def handle(self, world: ChangeWorld) -> None:
        if world.change and world.change.phase is ChangePhase.RUNNING:
            asked = world.change.model_copy(update={"message": "a stop was requested"})
            world.loop.store(world.loop.record.model_copy(update={"change": asked}))


@dataclass(frozen=True)
class GoesBack(Request):
    """`wdrip upgrade --back`, as far as it needs no recovery."""

    def handle(self, world: ChangeWorld) -> None:
        cluster = world.cluster
        machines = [host.state for host in cluster.hosts.values()]
        with suppress(InvalidInput):
            plan = plan_rollback(
                world.loop.record, machines, cluster.seen_members(), BackupIndex(), cluster.now()
            )
            world.loop.begin(plan.stages, plan.template)
