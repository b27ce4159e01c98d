"""Masters are added and removed one step at a time, whatever fails in between."""

from datetime import datetime, timedelta

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.wdrip.planning.healing_helpers import assert_converges
from tests.world.machines import ZONES
from tests.world.planes import plane, with_attempts
from tests.world.planned import PlannedCluster
from tests.world.planners import plan_masters
from wdrip.models.observation.cluster import MasterSetState
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.decision import Act, Settled, Wait
from wdrip.models.reconcile.master_replicas import check_replicas
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.symptoms import refresh_memory
from wdrip.planning.masters.backup_first import SHORT_BACKUP_SECONDS

SIZES = range(1, 8)

VOTE = [StepKind.BACK_UP, StepKind.JOIN_ETCD, StepKind.PROMOTE_MEMBER]
SERVE = [StepKind.JOIN_CONTROL_PLANE, StepKind.SET_BACKENDS]
GROWTH = [StepKind.LAUNCH_MASTER, *VOTE, *SERVE]
SHRINK = [
    StepKind.SET_BACKENDS,
    StepKind.DRAIN,
    StepKind.BACK_UP,
    StepKind.REMOVE_MEMBER,
    StepKind.DELETE_MACHINE,
    StepKind.DELETE_NODE,
]


@pytest.mark.parametrize("begin", SIZES)
@pytest.mark.parametrize("end", SIZES)
def test_every_size_reaches_every_size(begin: int, end: int) -> None:
    cluster = PlannedCluster.of(begin, end)
    assert_converges(cluster)
    per_master = len(GROWTH) if end > begin else len(SHRINK)
    assert len(cluster.log) <= abs(end - begin) * per_master


def test_two_masters_launch_together_and_are_promoted_in_turn() -> None:
    cluster = PlannedCluster.of(1, 6)
    assert_converges(cluster)
    by_two = [StepKind.LAUNCH_MASTER, *VOTE, *VOTE, *SERVE]
    assert cluster.steps() == [*by_two, *by_two, *GROWTH]


def test_new_master_does_not_wait_for_another_ones_join_retry() -> None:
    cluster = PlannedCluster.of(3, 5)
    cluster.failing = {StepKind.JOIN_ETCD: 1}
    assert_converges(cluster)
    one, other = (master.id for master in cluster.masters()[3:])
    joins = [act.target.instance_id for act in cluster.log if act.step is StepKind.JOIN_ETCD]
    assert joins == [one, other, one]


def test_one_of_two_new_masters_fails_to_join_the_control_plane() -> None:
    cluster = PlannedCluster.of(1, 3)
    while StepKind.JOIN_CONTROL_PLANE not in cluster.steps():
        cluster.turn()
    both, (one, other) = cluster.log[-1].target.instance_ids, cluster.masters()[1:]
    assert both == (one.id, other.id)
    cluster.delete_node(one.node_name)
    failed = cluster.memory.attempts[-2].model_copy(update={"outcome": Outcome.FAILED})
    attempts = (*cluster.memory.attempts[:-2], failed, cluster.memory.attempts[-1])
    cluster.memory = cluster.memory.model_copy(update={"attempts": attempts, "machines": {}})
    assert_converges(cluster)
    alone = [act.target.instance_ids for act in cluster.log if act.step is StepKind.JOIN_CONTROL_PLANE]
    assert alone == [both, (one.id,)]


def test_scale_down_removes_one_master_at_a_time_in_order() -> None:
    cluster = PlannedCluster.of(3, 1)
    assert_converges(cluster)
    assert cluster.steps() == SHRINK * 2


def test_new_masters_go_to_the_emptiest_zone() -> None:
    cluster = PlannedCluster.of(1, 5)
    assert_converges(cluster)
    zones = [master.zone for master in cluster.masters()]
    assert sorted(zones.count(zone) for zone in ZONES) == [1, 2, 2]


def test_follower_is_removed_before_the_leader() -> None:
    cluster = PlannedCluster.of(5, 1)
    leader = cluster.members[cluster.leader].name
    assert_converges(cluster)
    assert StepKind.MOVE_LEADER not in cluster.steps()
    assert [machine.node_name for machine in cluster.masters()] == [leader]


def test_unhealthy_leader_moves_the_leadership_before_its_removal() -> None:
    """Its kubelet is gone, its etcd is healthy: it is the leader, and the first to be removed."""
    cluster = PlannedCluster.of(3, 2)
    leader = next(
        machine for machine in cluster.masters() if machine.node_name == cluster.members[cluster.leader].name
    )
    leader.fault, leader.etcd_hit = StepKind.DELETE_MACHINE, False
    assert_converges(cluster)
    steps = cluster.steps()
    assert leader.id not in cluster.hosts
    assert steps.index(StepKind.MOVE_LEADER) < steps.index(StepKind.REMOVE_MEMBER)


def test_newest_master_of_the_fullest_zone_is_removed_first() -> None:
    cluster = PlannedCluster.of(4, 3)
    oldest = cluster.masters()[0]
    assert_converges(cluster)
    assert sorted(master.zone for master in cluster.masters()) == sorted(ZONES)
    assert oldest.id in cluster.hosts


@given(first=st.integers(1, 7), second=st.integers(1, 7), third=st.integers(1, 7), after=st.integers(0, 40))
@settings(max_examples=60, deadline=None)
def test_replicas_can_change_during_scaling(first: int, second: int, third: int, after: int) -> None:
    cluster = PlannedCluster.of(first, second)
    cluster.run(after)
    cluster.scale(third)
    assert_converges(cluster)


@pytest.mark.parametrize("after", range(1, 12))
def test_reverted_scale_down_leaves_no_cordon(after: int) -> None:
    cluster = PlannedCluster.of(3, 1)
    cluster.run(after)
    cluster.scale(3)
    assert_converges(cluster)


@pytest.mark.parametrize("bad", [1, 2, 3])
def test_machine_that_never_joins_is_replaced(bad: int) -> None:
    cluster = PlannedCluster.of(3, 5)
    cluster.bad_joins = bad
    assert_converges(cluster)


@pytest.mark.parametrize("step", [*GROWTH, StepKind.PROMOTE_MEMBER])
@pytest.mark.parametrize("times", [1, 2, 4])
def test_failed_scale_up_step_is_retried_or_bypassed(step: StepKind, times: int) -> None:
    cluster = PlannedCluster.of(1, 3)
    cluster.failing = {step: times}
    assert_converges(cluster)


@pytest.mark.parametrize("step", SHRINK)
@pytest.mark.parametrize("times", [1, 2, 4])
def test_failed_scale_down_step_is_retried(step: StepKind, times: int) -> None:
    cluster = PlannedCluster.of(3, 1)
    cluster.failing = {step: times}
    cluster.run()
    assert len(cluster.masters()) == 1
    assert len(cluster.members) == 1


def test_zone_without_stock_is_skipped() -> None:
    cluster = PlannedCluster.of(1, 2)
    cluster.failing = {StepKind.LAUNCH_MASTER: 1}
    assert_converges(cluster)
    tried = [act.target.launches[0].zone_id for act in cluster.log if act.step is StepKind.LAUNCH_MASTER]
    assert len(set(tried)) == 2


def test_when_no_zone_has_stock_the_reason_is_reported() -> None:
    cluster = PlannedCluster.of(1, 3)
    cluster.failing = {StepKind.LAUNCH_MASTER: 9}
    wait = next(decision for decision in (cluster.turn() for _ in range(9)) if not isinstance(decision, Act))
    assert isinstance(wait, Wait)
    assert wait.reason_code == "LaunchFailed"
    assert wait.until is not None and "broken on purpose" in wait.reason
    over = tuple(attempt.model_copy(update={"over_quota": True}) for attempt in cluster.memory.attempts)
    cluster.memory = with_attempts(cluster.memory, over)
    cluster.advance(-timedelta(seconds=1))
    assert cluster.decide().reason_code == "QuotaExceeded"


def test_failing_backups_block_membership_changes() -> None:
    cluster = PlannedCluster.of(3, 1)
    cluster.failing = {StepKind.BACK_UP: 1000}
    cluster.run(60)
    assert StepKind.REMOVE_MEMBER not in cluster.steps()
    wait = cluster.turn()
    while isinstance(wait, Act):
        wait = cluster.turn()
    assert isinstance(wait, Wait) and wait.reason_code == "BackupFailed"
    assert "reach the bucket" in wait.reason


def test_member_whose_machine_is_gone_does_not_wait_for_the_bucket() -> None:
    cluster = PlannedCluster.of(3, 3)
    cluster.failing = {StepKind.BACK_UP: 1000}
    cluster.lose(cluster.masters()[1].id)
    cluster.run(20)
    assert cluster.steps()[:2] == [StepKind.BACK_UP, StepKind.REMOVE_MEMBER]
    assert cluster.log[0].seconds == SHORT_BACKUP_SECONDS
    assert len(cluster.members) == 2
    # What is healthy still waits: the new master joins after a backup.
    assert StepKind.JOIN_ETCD not in cluster.steps()
    cluster.failing = {}
    assert_converges(cluster)


def test_master_with_a_dead_member_is_rebooted_while_the_bucket_is_unreachable() -> None:
    cluster = PlannedCluster.of(3, 3)
    cluster.failing = {StepKind.BACK_UP: 1000}
    cluster.masters()[1].fault = StepKind.REBOOT
    assert_converges(cluster)
    assert cluster.steps().count(StepKind.BACK_UP) == 1
    assert StepKind.REBOOT in cluster.steps()


def test_dead_master_leaves_etcd_while_the_bucket_is_unreachable() -> None:
    cluster = PlannedCluster.of(3, 3)
    cluster.failing = {StepKind.BACK_UP: 1000}
    dead = cluster.masters()[1]
    dead.fault = StepKind.DELETE_MACHINE
    cluster.run(60)
    assert cluster.member_of(dead) is None
    assert len(cluster.members) == 2


def test_growth_waits_for_an_unhealthy_master() -> None:
    cluster = PlannedCluster.of(3, 5)
    cluster.masters()[2].fault = StepKind.REBOOT
    cluster.turn()
    assert cluster.steps() == [StepKind.SET_BACKENDS]
    decision = cluster.decide()
    assert isinstance(decision, Wait)
    assert cluster.masters()[2].id in decision.reason
    assert_converges(cluster)


def test_learner_that_is_behind_is_waited_for() -> None:
    cluster = PlannedCluster.of(1, 2)
    while StepKind.JOIN_ETCD not in cluster.steps():
        cluster.turn()
    seen = cluster.look()
    behind = tuple(
        member.model_copy(update={"revision": 899}) if member.learner else member
        for member in seen.members or ()
    )
    decision = plan_masters(
        plane(seen.model_copy(update={"members": behind}), refresh_memory(cluster.memory, seen))
    )
    assert isinstance(decision, Wait)
    assert "revision 899 of 1000" in decision.reason
    assert decision.until is not None


def test_learner_that_never_catches_up_is_removed() -> None:
    cluster = PlannedCluster.of(1, 2)
    cluster.failing = {StepKind.PROMOTE_MEMBER: 12}
    cluster.run(60)
    assert cluster.log[-1].step is not StepKind.PROMOTE_MEMBER
    assert_converges(cluster)


@pytest.mark.parametrize(
    ("replicas", "accepted", "reason"),
    [
        (-1, False, "ReplicasRefused"),
        (0, False, "ReplicasRefused"),
        (1, True, "ReplicasAccepted"),
        (2, True, "EvenMasters"),
        (3, True, "ReplicasAccepted"),
        (4, True, "EvenMasters"),
        (7, True, "ReplicasAccepted"),
        (8, True, "ManyMasters"),
        (9, True, "ManyMasters"),
    ],
)
def test_replica_counts_are_validated(replicas: int, accepted: bool, reason: str) -> None:
    result = check_replicas(replicas)
    assert (result.accepted, result.reason) == (accepted, reason)
    assert bool(result.message) is (reason != "ReplicasAccepted")


def test_invalid_replica_count_changes_nothing() -> None:
    cluster = PlannedCluster.of(3, 0)
    decision = cluster.decide()
    assert isinstance(decision, Wait)
    assert decision.reason_code == "ReplicasRefused"


@pytest.mark.parametrize(
    ("changed", "condition"),
    [
        ({"api": Health.UNKNOWN}, "ApiUnreachable"),
        ({"nodes": None}, "ApiUnreachable"),
        ({"master_set": None}, "NoMasterSet"),
        ({"members": None}, "EtcdUnknown"),
        ({"members": ()}, "NoQuorum"),
    ],
)
def test_nothing_is_decided_from_what_could_not_be_read(changed: dict[str, object], condition: str) -> None:
    cluster = PlannedCluster.of(3, 1)
    seen = cluster.look().model_copy(update=changed)
    decision = plan_masters(plane(seen))
    assert isinstance(decision, Wait)
    assert decision.reason_code == condition


def test_unknown_backends_block_a_scale_down() -> None:
    cluster = PlannedCluster.of(3, 1)
    seen = cluster.look().model_copy(update={"backends": None})
    decision = plan_masters(plane(seen, refresh_memory(Memory(), seen)))
    assert isinstance(decision, Wait)
    assert "load balancer" in decision.reason


def test_backends_follow_the_masters() -> None:
    cluster = PlannedCluster.of(3)
    cluster.backends = (cluster.backends[0], "i-long-gone")
    assert_converges(cluster)
    assert cluster.steps() == [StepKind.SET_BACKENDS]


def test_users_own_cordon_is_preserved() -> None:
    cluster = PlannedCluster.of(3)
    cluster.nodes[cluster.masters()[0].node_name].unschedulable = True
    assert cluster.run() == Settled()
    assert cluster.log == []


def test_surplus_new_master_is_removed_before_a_voter() -> None:
    cluster = PlannedCluster.of(3, 5)
    while StepKind.JOIN_ETCD not in cluster.steps():
        cluster.turn()
    cluster.scale(3)
    old = {master.id for master in cluster.masters()[:3]}
    assert_converges(cluster)
    assert set(cluster.hosts) == old
    assert StepKind.PROMOTE_MEMBER not in cluster.steps()


def test_lost_memory_only_causes_extra_backups() -> None:
    """A cluster adopted from its index entry, at every point of a growth and a shrink."""
    for begin, end in ((1, 3), (3, 1)):
        for after in range(1, 13):
            cluster = PlannedCluster.of(begin, end)
            cluster.run(after)
            cluster.memory = Memory()
            cluster.run()
            assert len(cluster.masters()) == end
            assert len(cluster.members) == end


def test_machine_that_stays_pending_is_replaced() -> None:
    """A machine that stays Pending is given up."""
    cluster = PlannedCluster.of(1, 2)
    cluster.turn()
    cluster.masters()[1].status = "Pending"
    wait = cluster.turn()
    assert isinstance(wait, Wait) and wait.until is not None
    assert wait.until - cluster.masters()[1].created == timedelta(minutes=10)
    assert_converges(cluster)


def test_generations_do_not_matter_to_the_decision() -> None:
    cluster = PlannedCluster.of(3, 1)
    seen = cluster.look()
    newer = seen.model_copy(update={"master_set": MasterSetState(replicas=1, generation=7)})
    memory = refresh_memory(Memory(), seen)
    assert plan_masters(plane(seen, memory)) == plan_masters(plane(newer, memory))


@pytest.mark.parametrize("step", [StepKind.JOIN_ETCD, StepKind.JOIN_CONTROL_PLANE])
def test_repeated_join_failures_back_off(step: StepKind) -> None:
    cluster = PlannedCluster.of(1, 3)
    cluster.failing = {step: 10_000}
    begin = cluster.now()
    while cluster.now() < begin + timedelta(days=1):
        cluster.turn()
        assert len(cluster.masters()) <= 3
    launched = sum(len(act.target.launches) for act in cluster.log)
    assert 4 <= launched <= 16
    # The cause is fixed.
    cluster.failing = {}
    assert_converges(cluster)
    assert len(cluster.masters()) == 3


class LateFailures(PlannedCluster):
    """So many joins fail after their Nodes have become Ready, e.g. since no API server starts there."""

    left = 0

    def _effect(self, act: Act, started: datetime) -> tuple[Attempt, ...]:
        attempts = super()._effect(act, started)
        if act.step is not StepKind.JOIN_CONTROL_PLANE or not self.left:
            return attempts
        self.left -= 1
        return tuple(attempt.model_copy(update={"outcome": Outcome.FAILED}) for attempt in attempts)


@pytest.mark.parametrize("failures", [1, 12])
def test_master_whose_join_failed_gets_no_requests_although_its_node_is_ready(failures: int) -> None:
    cluster = LateFailures()
    cluster.start_masters(1)
    cluster.scale(3)
    cluster.left = failures
    while cluster.left:
        cluster.turn()
        assert len(cluster.backends) == 1 and len(cluster.masters()) <= 3
    assert_converges(cluster)
    assert cluster.steps().count(StepKind.JOIN_CONTROL_PLANE) > failures


@pytest.mark.parametrize(("failures", "then"), [(1, StepKind.PROMOTE_MEMBER), (3, StepKind.REMOVE_MEMBER)])
def test_learner_whose_join_has_failed_does_not_vote_until_a_join_succeeds(failures, then):
    cluster = PlannedCluster.of(1, 2)
    while StepKind.JOIN_ETCD not in cluster.steps():
        cluster.turn()
    *earlier, join = cluster.memory.attempts
    failed = join.model_copy(update={"outcome": Outcome.FAILED})
    cluster.memory = with_attempts(cluster.memory, (*earlier, failed))
    cluster.failing = {StepKind.JOIN_ETCD: failures - 1}
    assert_converges(cluster)
    steps = [step for step in cluster.steps() if step is not StepKind.BACK_UP]
    joins = [StepKind.JOIN_ETCD] * max(failures, 2)
    assert steps[1 : len(joins) + 2] == [*joins, then]


def test_learner_whose_join_was_interrupted_does_not_vote_until_the_join_is_repeated():
    cluster = PlannedCluster.of(1, 2)
    while StepKind.JOIN_ETCD not in cluster.steps():
        cluster.turn()
    cluster.memory = with_attempts(cluster.memory, cluster.memory.attempts[:-1])
    assert_converges(cluster)
    steps = [step for step in cluster.steps() if step is not StepKind.BACK_UP]
    assert steps[1:4] == [StepKind.JOIN_ETCD, StepKind.JOIN_ETCD, StepKind.PROMOTE_MEMBER]
