"""Masters come and go one step at a time, whatever happens in the middle."""

from datetime import datetime, timedelta

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.world.machines import ZONES
from tests.world.planes import plane
from tests.world.planned import PlannedCluster
from wdrip.models.observation.cluster import MasterSetState
from wdrip.models.reconcile.decision import Act, Settled, StepKind, Wait
from wdrip.models.reconcile.master_replicas import check_replicas
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Attempt, Memory, Outcome
from wdrip.planning.healing.symptoms import refresh_memory
from wdrip.planning.masters.backup_first import SHORT_BACKUP_SECONDS
from wdrip.planning.masters.scale import plan_masters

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


def settled(cluster: PlannedCluster) -> None:
    """The target is reached, and nothing is left over."""
    assert cluster.run() == Settled()
    machines = cluster.masters()
    assert cluster.master_set is not None and len(machines) == cluster.master_set.replicas
    assert {each.name for each in cluster.members.values()} == {each.node_name for each in machines}
    assert not any(each.learner for each in cluster.members.values())
    assert set(cluster.backends) == {each.id for each in machines}
    assert all(each.works and cluster.is_ready(each) and not cluster.is_cordoned(each) for each in machines)
    assert not cluster.stale_nodes()


@pytest.mark.parametrize("begin", SIZES)
@pytest.mark.parametrize("end", SIZES)
def test_every_size_reaches_every_size(begin: int, end: int) -> None:
    cluster = PlannedCluster.of(begin, end)
    settled(cluster)
    per_master = len(GROWTH) if end > begin else len(SHRINK)
    assert len(cluster.log) <= abs(end - begin) * per_master


def test_growth_goes_by_two_whose_votes_come_one_after_the_other() -> None:
    cluster = PlannedCluster.of(1, 6)
    settled(cluster)
    by_two = [StepKind.LAUNCH_MASTER, *VOTE, *VOTE, *SERVE]
    assert cluster.steps() == [*by_two, *by_two, *GROWTH]


def test_a_newcomer_does_not_wait_for_one_whose_join_is_tried_again_later() -> None:
    cluster = PlannedCluster.of(3, 5)
    cluster.failing = {StepKind.JOIN_ETCD: 1}
    settled(cluster)
    one, other = (each.id for each in cluster.masters()[3:])
    joins = [each.target.instance_id for each in cluster.log if each.step is StepKind.JOIN_ETCD]
    assert joins == [one, other, one]


def test_two_newcomers_of_which_one_does_not_join_the_control_plane() -> None:
    cluster = PlannedCluster.of(1, 3)
    while StepKind.JOIN_CONTROL_PLANE not in cluster.steps():
        cluster.turn()
    both, (one, other) = cluster.log[-1].target.instance_ids, cluster.masters()[1:]
    assert both == (one.id, other.id)
    cluster.delete_node(one.node_name)
    failed = cluster.memory.attempts[-2].model_copy(update={"outcome": Outcome.FAILED})
    cluster.memory = cluster.memory.model_copy(
        update={
            "joined": (),
            "attempts": (*cluster.memory.attempts[:-2], failed, cluster.memory.attempts[-1]),
        }
    )
    settled(cluster)
    alone = [each.target.instance_ids for each in cluster.log if each.step is StepKind.JOIN_CONTROL_PLANE]
    assert alone == [both, (one.id,)]


def test_shrinking_goes_by_one_in_this_order() -> None:
    cluster = PlannedCluster.of(3, 1)
    settled(cluster)
    assert cluster.steps() == SHRINK * 2


def test_new_masters_go_where_fewest_are() -> None:
    cluster = PlannedCluster.of(1, 5)
    settled(cluster)
    zones = [each.zone for each in cluster.masters()]
    assert sorted(zones.count(zone) for zone in ZONES) == [1, 2, 2]


def test_the_leader_stays_while_another_will_do() -> None:
    cluster = PlannedCluster.of(5, 1)
    leader = cluster.members[cluster.leader].name
    settled(cluster)
    assert StepKind.MOVE_LEADER not in cluster.steps()
    assert [each.node_name for each in cluster.masters()] == [leader]


def test_a_broken_leader_hands_over_before_it_goes() -> None:
    """Its kubelet is gone, its etcd is well: it is the first to go, and it leads."""
    cluster = PlannedCluster.of(3, 2)
    leader = next(
        each for each in cluster.masters() if each.node_name == cluster.members[cluster.leader].name
    )
    leader.fault, leader.etcd_hit = StepKind.DELETE_MACHINE, False
    settled(cluster)
    steps = cluster.steps()
    assert leader.id not in cluster.hosts
    assert steps.index(StepKind.MOVE_LEADER) < steps.index(StepKind.REMOVE_MEMBER)


def test_the_fullest_zone_gives_first_then_the_newest_goes() -> None:
    cluster = PlannedCluster.of(4, 3)
    oldest = cluster.masters()[0]
    settled(cluster)
    assert sorted(each.zone for each in cluster.masters()) == sorted(ZONES)
    assert oldest.id in cluster.hosts


@given(first=st.integers(1, 7), second=st.integers(1, 7), third=st.integers(1, 7), after=st.integers(0, 40))
@settings(max_examples=60, deadline=None)
def test_a_target_changed_in_the_middle(first: int, second: int, third: int, after: int) -> None:
    cluster = PlannedCluster.of(first, second)
    cluster.run(after)
    cluster.scale(third)
    settled(cluster)


@pytest.mark.parametrize("after", range(1, 12))
def test_a_shrink_taken_back_leaves_no_cordon(after: int) -> None:
    cluster = PlannedCluster.of(3, 1)
    cluster.run(after)
    cluster.scale(3)
    settled(cluster)


@pytest.mark.parametrize("bad", [1, 2, 3])
def test_a_machine_that_never_joins_is_replaced(bad: int) -> None:
    cluster = PlannedCluster.of(3, 5)
    cluster.bad_joins = bad
    settled(cluster)


@pytest.mark.parametrize("step", [*GROWTH, StepKind.PROMOTE_MEMBER])
@pytest.mark.parametrize("times", [1, 2, 4])
def test_a_growing_step_that_fails_is_tried_again_or_gone_round(step: StepKind, times: int) -> None:
    cluster = PlannedCluster.of(1, 3)
    cluster.failing = {step: times}
    settled(cluster)


@pytest.mark.parametrize("step", SHRINK)
@pytest.mark.parametrize("times", [1, 2, 4])
def test_a_shrinking_step_that_fails_is_tried_again(step: StepKind, times: int) -> None:
    cluster = PlannedCluster.of(3, 1)
    cluster.failing = {step: times}
    cluster.run()
    assert len(cluster.masters()) == 1
    assert len(cluster.members) == 1


def test_a_zone_without_stock_is_gone_round() -> None:
    cluster = PlannedCluster.of(1, 2)
    cluster.failing = {StepKind.LAUNCH_MASTER: 1}
    settled(cluster)
    tried = [each.target.launches[0].zone_id for each in cluster.log if each.step is StepKind.LAUNCH_MASTER]
    assert len(set(tried)) == 2


def test_when_no_zone_has_stock_the_reason_is_reported() -> None:
    cluster = PlannedCluster.of(1, 3)
    cluster.failing = {StepKind.LAUNCH_MASTER: 9}
    hold = next(each for each in (cluster.turn() for _ in range(9)) if not isinstance(each, Act))
    assert isinstance(hold, Wait)
    assert hold.reason_code == "LaunchFailed"
    assert hold.until is not None and "broken on purpose" in hold.reason
    over = tuple(each.model_copy(update={"over_quota": True}) for each in cluster.memory.attempts)
    cluster.memory = cluster.memory.model_copy(update={"attempts": over})
    cluster.advance(-timedelta(seconds=1))
    assert getattr(cluster.decide(), "condition", "") == "QuotaExceeded"


def test_a_bucket_that_fails_holds_membership_changes_up() -> None:
    cluster = PlannedCluster.of(3, 1)
    cluster.failing = {StepKind.BACK_UP: 1000}
    cluster.run(60)
    assert StepKind.REMOVE_MEMBER not in cluster.steps()
    hold = cluster.turn()
    while isinstance(hold, Act):
        hold = cluster.turn()
    assert isinstance(hold, Wait) and hold.reason_code == "BackupFailed"
    assert "waits for a backup" in hold.reason
    assert "check that the masters reach the bucket" in hold.reason


def test_a_member_whose_machine_is_gone_does_not_wait_for_the_bucket() -> None:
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
    settled(cluster)


def test_a_master_whose_etcd_is_dead_is_rebooted_while_the_bucket_is_away() -> None:
    cluster = PlannedCluster.of(3, 3)
    cluster.failing = {StepKind.BACK_UP: 1000}
    cluster.masters()[1].fault = StepKind.REBOOT
    settled(cluster)
    assert cluster.steps().count(StepKind.BACK_UP) == 1
    assert StepKind.REBOOT in cluster.steps()


def test_a_dead_master_leaves_etcd_while_the_bucket_is_away() -> None:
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
    settled(cluster)


def test_a_learner_that_is_behind_is_waited_for() -> None:
    cluster = PlannedCluster.of(1, 2)
    while StepKind.JOIN_ETCD not in cluster.steps():
        cluster.turn()
    seen = cluster.look()
    behind = tuple(
        each.model_copy(update={"revision": 899}) if each.learner else each for each in seen.members or ()
    )
    decision = plan_masters(
        plane(seen.model_copy(update={"members": behind}), refresh_memory(cluster.memory, seen))
    )
    assert isinstance(decision, Wait)
    assert "revision 899 of 1000" in decision.reason
    assert decision.until is not None


def test_a_learner_that_never_catches_up_is_removed() -> None:
    cluster = PlannedCluster.of(1, 2)
    cluster.failing = {StepKind.PROMOTE_MEMBER: 12}
    cluster.run(60)
    assert cluster.log[-1].step is not StepKind.PROMOTE_MEMBER
    settled(cluster)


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
def test_targets_are_judged(replicas: int, accepted: bool, reason: str) -> None:
    verdict = check_replicas(replicas)
    assert (verdict.accepted, verdict.reason) == (accepted, reason)
    assert bool(verdict.message) is (reason != "ReplicasAccepted")


def test_a_refused_target_changes_nothing() -> None:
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


def test_an_unknown_load_balancer_stops_a_shrink() -> None:
    cluster = PlannedCluster.of(3, 1)
    seen = cluster.look().model_copy(update={"backends": None})
    decision = plan_masters(plane(seen, refresh_memory(Memory(), seen)))
    assert isinstance(decision, Wait)
    assert "load balancer" in decision.reason


def test_the_load_balancer_is_kept_true() -> None:
    cluster = PlannedCluster.of(3)
    cluster.backends = (cluster.backends[0], "i-long-gone")
    settled(cluster)
    assert cluster.steps() == [StepKind.SET_BACKENDS]


def test_a_persons_own_cordon_stays() -> None:
    cluster = PlannedCluster.of(3)
    cluster.nodes[cluster.masters()[0].node_name].unschedulable = True
    assert cluster.run() == Settled()
    assert cluster.log == []


def test_a_newcomer_no_longer_wanted_goes_before_a_voter() -> None:
    cluster = PlannedCluster.of(3, 5)
    while StepKind.JOIN_ETCD not in cluster.steps():
        cluster.turn()
    cluster.scale(3)
    old = {each.id for each in cluster.masters()[:3]}
    settled(cluster)
    assert set(cluster.hosts) == old
    assert StepKind.PROMOTE_MEMBER not in cluster.steps()


def test_a_lost_memory_costs_nothing_but_backups() -> None:
    """A cluster adopted from its index entry, at every point of a growth and a shrink."""
    for begin, end in ((1, 3), (3, 1)):
        for after in range(1, 13):
            cluster = PlannedCluster.of(begin, end)
            cluster.run(after)
            cluster.memory = Memory()
            cluster.run()
            assert len(cluster.masters()) == end
            assert len(cluster.members) == end


def test_time_does_not_pass_unnoticed_while_waiting() -> None:
    """A machine that stays Pending is given up."""
    cluster = PlannedCluster.of(1, 2)
    cluster.turn()
    cluster.masters()[1].status = "Pending"
    hold = cluster.turn()
    assert isinstance(hold, Wait) and hold.until is not None
    assert hold.until - cluster.masters()[1].created == timedelta(minutes=10)
    settled(cluster)


def test_generations_do_not_matter_to_the_decision() -> None:
    cluster = PlannedCluster.of(3, 1)
    seen = cluster.look()
    newer = seen.model_copy(update={"master_set": MasterSetState(replicas=1, generation=7)})
    memory = refresh_memory(Memory(), seen)
    assert plan_masters(plane(seen, memory)) == plan_masters(plane(newer, memory))


@pytest.mark.parametrize("step", [StepKind.JOIN_ETCD, StepKind.JOIN_CONTROL_PLANE])
def test_masters_that_never_join_are_removed_and_not_bought_without_end(step: StepKind) -> None:
    cluster = PlannedCluster.of(1, 3)
    cluster.failing = {step: 10_000}
    begin = cluster.now()
    while cluster.now() < begin + timedelta(days=1):
        cluster.turn()
        assert len(cluster.masters()) <= 3
    launched = sum(len(act.target.launches) for act in cluster.log)
    assert 4 <= launched <= 16
    # What hindered them is mended.
    cluster.failing = {}
    settled(cluster)
    assert len(cluster.masters()) == 3


class LateFailures(PlannedCluster):
    """So many joins fail after their Nodes have become Ready, e.g. since no API server starts there."""

    left = 0

    def _effect(self, act: Act, started: datetime) -> tuple[Attempt, ...]:
        attempts = super()._effect(act, started)
        if act.step is not StepKind.JOIN_CONTROL_PLANE or not self.left:
            return attempts
        self.left -= 1
        return tuple(each.model_copy(update={"outcome": Outcome.FAILED}) for each in attempts)


@pytest.mark.parametrize("failures", [1, 12])
def test_a_master_whose_join_failed_gets_no_requests_although_its_node_is_ready(failures: int) -> None:
    cluster = LateFailures()
    cluster.start_masters(1)
    cluster.scale(3)
    cluster.left = failures
    while cluster.left:
        cluster.turn()
        assert len(cluster.backends) == 1 and len(cluster.masters()) <= 3
    settled(cluster)
    assert cluster.steps().count(StepKind.JOIN_CONTROL_PLANE) > failures
