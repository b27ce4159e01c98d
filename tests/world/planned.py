"""The simulated cluster for tests of planners, with the shortest loop: observe, decide, act.

Every source tells the truth, so whatever a step is refused for, or breaks, is the planner's fault.
"""

from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta

from tests.world.cluster import SimulatedCluster
from tests.world.effects import Effects, attempts_of
from tests.world.machines import NEWEST, Member
from tests.world.planes import plane, record
from tests.world.planners import plan_healing, plan_masters
from wdrip.models.observation.cluster import ClusterObservation
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.decision import Act, QuorumLost, Settled, Wait, first_of
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.symptoms import refresh_memory
from workflows.cluster.steps import make_failed_attempts

NOW = datetime(2026, 3, 1, 12, 0, tzinfo=UTC)
RECORD = record(NOW - timedelta(days=1))

STEP_TAKES = timedelta(seconds=10)
LOOK_EVERY = timedelta(seconds=30)

CHANGES_MEMBERSHIP = {StepKind.JOIN_ETCD, StepKind.PROMOTE_MEMBER, StepKind.REMOVE_MEMBER}


@dataclass
class PlannedCluster(SimulatedCluster):
    """Only steps and waits take time."""

    memory: Memory = field(default_factory=Memory)
    bad_joins: int = 0
    """How many of the next machines never get etcd up."""
    failing: dict[StepKind, int] = field(default_factory=dict)
    """How often the next steps of a kind fail without effect."""
    log: list[Act] = field(default_factory=list)
    looked: ClusterObservation = field(init=False, repr=False)
    """What the last decision was made from."""

    def __post_init__(self) -> None:
        super().__post_init__()
        self._effects = Effects(self)
        self.stop_clock(NOW)

    @classmethod
    def of(cls, masters: int, target: int | None = None) -> "PlannedCluster":
        """So many healthy masters; the second leads, if there is one."""
        cluster = cls()
        cluster.start_masters(masters)
        cluster.leader = list(cluster.members)[min(1, masters - 1)]
        if target is not None:
            cluster.scale(target)
        return cluster

    def look(self) -> ClusterObservation:
        """What a pass observes."""
        return self.observed(RECORD, self.memory).observation

    def decide(self) -> Act | Wait | Settled | QuorumLost:
        """Observe and decide."""
        self.looked = self.look()
        self.memory = refresh_memory(self.memory, self.looked)
        found = plane(self.looked, self.memory)
        return first_of((plan_healing(found), plan_masters(found)))

    def turn(self) -> Act | Wait | Settled | QuorumLost:
        """Observe, decide, act, and let time pass."""
        decision = self.decide()
        if isinstance(decision, Act):
            self.carry_out(decision)
        elif isinstance(decision, Wait):
            assert decision.reason
            # The loop's timer starts another pass anyway.
            time = decision.until - self.now() if decision.until else LOOK_EVERY
            assert time >= timedelta(), f"waits for the past: {decision}"
            self.advance(max(time, timedelta(seconds=1)))
        return decision

    def run(self, turns: int = 200) -> Act | Wait | Settled | QuorumLost:
        """Until nothing is left to do, quorum is lost, or `turns` are over."""
        decision: Act | Wait | Settled | QuorumLost = Settled()
        for _ in range(turns):
            decision = self.turn()
            if isinstance(decision, Settled | QuorumLost):
                break
        return decision

    def steps(self) -> list[StepKind]:
        """What was done."""
        return [item.step for item in self.log]

    def carry_out(self, act: Act) -> None:
        """Carry the step out. Raises AssertionError when it breaks a rule."""
        self.log.append(act)
        started = self.now()
        self.advance(STEP_TAKES)
        if self.failing.get(act.step, 0):
            self.failing[act.step] -= 1
            attempts = make_failed_attempts(act, started, self.now(), "broken on purpose")
        else:
            attempts = self._effect(act, started)
        for attempt in attempts:
            self.memory = self.memory.record(attempt)

    def _effect(self, act: Act, started: datetime) -> tuple[Attempt, ...]:
        self._require_its_turn(act)
        if act.step is StepKind.JOIN_ETCD and self.bad_joins:
            self.bad_joins -= 1
            self.hosts[act.target.instance_id].fault = StepKind.DELETE_MACHINE
        failures = self._effects.of(act, f"step-{len(self.log)}")
        broken = [*self._effects.impossible, *self.broken_rules]
        assert not broken, f"{'; '.join(broken)}: {act}"
        for member in self.members.values():
            # A learner catches up before the step after its join.
            member.revision = NEWEST
        return attempts_of(act, failures, started, self.now())

    def _require_its_turn(self, act: Act) -> None:
        """What must have come before the step, as far as only a planner can see to it."""
        target = act.target
        host, member = self.hosts.get(target.instance_id), self.members.get(target.member_id)
        if act.step in CHANGES_MEMBERSHIP:
            assert self._is_backed_up() or self._takes_nothing(act, member), f"no backup before {act}"
        match act.step:
            case StepKind.LAUNCH_MASTER:
                assert 1 <= len(target.launches) <= 2
            case StepKind.JOIN_CONTROL_PLANE:
                joining = [self._member_on(item) for item in target.instance_ids]
                assert joining and all(item is not None and not item.learner for item in joining)
            case StepKind.SET_BACKENDS:
                assert set(target.instance_ids) <= self.hosts.keys()
            case StepKind.MOVE_LEADER:
                assert self.is_well(self.members[target.to_member_id])
            case StepKind.PROMOTE_MEMBER:
                learner, votes = self._member_on(target.instance_id), self.voters()
                assert learner is not None and self.is_well(learner)
                # The joining member fails at once: quorum must hold all the same, but for 1 → 2.
                others = sum(map(self.is_well, votes))
                assert len(votes) == 1 or others > (len(votes) + 1) // 2, f"promoted too early: {act}"
            case StepKind.REMOVE_MEMBER:
                assert member is not None
                if host is not None and self.is_well(member) and not member.learner:
                    assert member.id != self.leader or self._leader_stays(host.id), (
                        f"the leader leaves: {act}"
                    )
                    assert host.id not in self.backends, f"still gets requests: {act}"
            case StepKind.REPLACE_SYSTEM_DISK | StepKind.DELETE_MACHINE:
                assert self._member_on(target.instance_id) is None, f"still a member of etcd: {act}"

    def _is_backed_up(self) -> bool:
        last = self.memory.last("", StepKind.BACK_UP)
        return (
            last is not None
            and last.outcome is Outcome.DONE
            and self.now() - last.finished < timedelta(minutes=6)
        )

    def _takes_nothing(self, act: Act, member: Member | None) -> bool:
        """Whether a dead member goes although the backup before it failed."""
        last = self.memory.last("", StepKind.BACK_UP)
        tried = last is not None and last.outcome is Outcome.FAILED
        dead = member is not None and not self.is_well(member)
        return tried and act.step is StepKind.REMOVE_MEMBER and dead

    def _leader_stays(self, instance_id: str) -> bool:
        """Whether it was asked twice to hand over, without effect."""
        moves = self.memory.tried(instance_id, (StepKind.MOVE_LEADER,))
        return sum(move.outcome is Outcome.FAILED for move in moves) >= 2
