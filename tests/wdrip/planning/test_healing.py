"""Every way in which machines, Nodes and members break, and what is done about it."""

from datetime import timedelta
from itertools import pairwise

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.wdrip.planning.masters.test_scale import settled
from tests.world.machines import ZONES, Host, Node
from tests.world.planes import plane
from tests.world.planned import PlannedCluster
from wdrip import names
from wdrip.models.reconcile.decision import Act, QuorumLost, Settled, StepKind, Wait
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import MASTERS, Attempt, Memory, Outcome
from wdrip.planning.decide import plan_healing
from wdrip.planning.etcd.quorum import ChangeKind
from wdrip.planning.healing.remediation import GRACE_PERIODS, REMEDIATIONS, UNHEALTHY_AFTER, next_remediation
from wdrip.planning.healing.symptoms import refresh_memory

ORDER = [StepKind.RESTART_SERVICES, StepKind.REBOOT, StepKind.REPLACE_SYSTEM_DISK, StepKind.DELETE_MACHINE]
"""Of the remedies."""


def remedies(cluster: PlannedCluster, machine: Host | None = None) -> list[StepKind]:
    """The remedies that were tried, on one machine or on all."""
    return [
        each.step
        for each in cluster.log
        if each.step in ORDER and (machine is None or each.target.instance_id == machine.id)
    ]


def held(cluster: PlannedCluster, turns: int = 60) -> Wait:
    """What the loop ends up waiting for, when it never settles."""
    holds = [each for each in (cluster.turn() for _ in range(turns)) if isinstance(each, Wait)]
    assert holds
    return holds[-1]


# Workers.


def pool_of(size: int) -> tuple[PlannedCluster, list[Host]]:
    cluster = PlannedCluster.of(3)
    return cluster, cluster.start_workers("a", size)


@pytest.mark.parametrize("cure", ORDER)
def test_a_worker_gets_one_remedy_after_the_other_until_it_is_well(cure: StepKind) -> None:
    cluster, (machine, *_) = pool_of(5)
    machine.fault = cure
    assert cluster.run() == Settled()
    assert remedies(cluster) == ORDER[: ORDER.index(cure) + 1]
    assert machine.id in cluster.hosts or cure is StepKind.DELETE_MACHINE
    assert not cluster.stale_nodes()
    assert not cluster.is_cordoned(machine) or machine.id not in cluster.hosts


def test_the_first_remedy_comes_two_heartbeats_after_the_mark() -> None:
    cluster, (machine, *_) = pool_of(5)
    machine.fault = StepKind.RESTART_SERVICES
    begin = cluster.now()
    cluster.run()
    first = next(each for each in cluster.memory.attempts if each.step is StepKind.RESTART_SERVICES)
    assert first.started - begin == UNHEALTHY_AFTER == timedelta(seconds=80)


def test_a_clock_that_was_hours_ahead_does_not_hold_up_the_next_remedy() -> None:
    cluster, (machine, *_) = pool_of(5)
    begin = cluster.now()
    cluster.advance(timedelta(hours=5))
    machine.fault = StepKind.REBOOT
    while not remedies(cluster):
        cluster.turn()
    cluster.stop_clock(begin)
    assert cluster.run() == Settled()
    assert remedies(cluster)[-1] is StepKind.REBOOT
    assert cluster.now() - begin < timedelta(minutes=15)


def test_a_remedy_is_given_time() -> None:
    cluster, (machine, *_) = pool_of(5)
    machine.fault = StepKind.DELETE_MACHINE
    cluster.run()
    tried = [each for each in cluster.memory.attempts if each.step in REMEDIATIONS]
    for one, next_one in pairwise(tried):
        assert next_one.started - one.finished >= GRACE_PERIODS[one.step]


def test_a_worker_is_drained_once_before_it_is_rebooted() -> None:
    cluster, (machine, *_) = pool_of(5)
    machine.fault = StepKind.REBOOT
    cluster.run()
    steps = cluster.steps()
    assert steps.count(StepKind.DRAIN) == 1
    assert steps.index(StepKind.DRAIN) < steps.index(StepKind.REBOOT) < steps.index(StepKind.UNCORDON)
    assert not cluster.is_cordoned(machine)


def test_a_new_disk_is_followed_by_a_join() -> None:
    cluster, (machine, *_) = pool_of(5)
    machine.fault = StepKind.REPLACE_SYSTEM_DISK
    cluster.run()
    steps = cluster.steps()
    assert steps[steps.index(StepKind.REPLACE_SYSTEM_DISK) + 1] is StepKind.JOIN_WORKER


def test_the_brake_stops_what_is_destructive_above_two_fifths() -> None:
    cluster, machines = pool_of(5)
    for each in machines[:3]:
        each.fault = StepKind.DELETE_MACHINE
    assert held(cluster).condition == "Brake"
    assert set(remedies(cluster)) == {StepKind.RESTART_SERVICES}


def test_two_of_five_are_below_the_brake() -> None:
    cluster, machines = pool_of(5)
    for each in machines[:2]:
        each.fault = StepKind.DELETE_MACHINE
    assert cluster.run() == Settled()
    assert all(each.id not in cluster.hosts for each in machines[:2])


def test_the_brake_counts_over_all_pools() -> None:
    cluster = PlannedCluster.of(1)
    machines = [each for pool in "abcd" for each in cluster.start_workers(pool, 1)]
    for each in machines[:2]:
        each.fault = StepKind.REBOOT
    assert held(cluster).condition == "Brake"
    assert StepKind.REBOOT not in remedies(cluster)


def test_a_pool_of_one_is_healed() -> None:
    cluster, (machine,) = pool_of(1)
    machine.fault = StepKind.REBOOT
    assert cluster.run() == Settled()
    assert machine.works


def test_deleting_one_node_is_consent_also_under_the_brake() -> None:
    cluster, machines = pool_of(4)
    for each in machines[1:]:
        each.fault = StepKind.DELETE_MACHINE
    held(cluster)
    cluster.delete_node(machines[1].node_name)
    cluster.run(20)
    assert machines[1].id not in cluster.hosts
    assert all(each.id in cluster.hosts for each in machines[2:])


def test_the_throttle_lets_three_in_an_hour_go() -> None:
    cluster, machines = pool_of(20)
    for each in machines[:6]:
        each.fault = StepKind.DELETE_MACHINE
    begin = cluster.now()
    assert cluster.run(600) == Settled()
    gone = [each.finished for each in cluster.memory.attempts if each.step is StepKind.DELETE_MACHINE]
    assert len(gone) == 6
    assert gone[3] - begin > timedelta(hours=1)


def test_what_was_tried_is_forgotten_after_an_hour() -> None:
    cluster, (machine, *_) = pool_of(5)
    tried = Attempt(
        subject=machine.id,
        step=StepKind.REBOOT,
        started=cluster.now(),
        finished=cluster.now(),
        outcome=Outcome.DONE,
    )
    memory = Memory().record(tried)
    soon, later = cluster.now() + timedelta(minutes=59), cluster.now() + timedelta(minutes=61)
    assert next_remediation(memory, machine.id, soon).step is StepKind.REPLACE_SYSTEM_DISK
    assert next_remediation(memory, machine.id, later).step is StepKind.RESTART_SERVICES


def test_a_stopped_worker_is_started() -> None:
    cluster, (machine, *_) = pool_of(2)
    machine.status = "Stopped"
    assert cluster.run() == Settled()
    assert cluster.steps() == [StepKind.START_MACHINE]


def test_a_worker_that_does_not_start_is_deleted() -> None:
    cluster, (machine, *_) = pool_of(2)
    machine.status = "Stopped"
    cluster.failing = {StepKind.START_MACHINE: 3}
    assert cluster.run() == Settled()
    assert machine.id not in cluster.hosts


def test_workers_that_no_zone_can_start_are_not_deleted() -> None:
    cluster, machines = pool_of(5)
    for each in machines[:3]:
        each.status = "Stopped"
    cluster.failing = {StepKind.START_MACHINE: 10_000}
    assert held(cluster, 300).condition == "Brake"
    assert {each.id for each in machines} <= set(cluster.hosts)


def test_the_node_of_a_released_worker_is_deleted() -> None:
    cluster, (machine, *_) = pool_of(2)
    cluster.lose(machine.id)
    assert cluster.run() == Settled()
    assert cluster.steps() == [StepKind.DELETE_NODE]


def test_a_machine_missing_from_one_list_is_not_gone() -> None:
    cluster, (machine, *_) = pool_of(2)
    cluster.lose(machine.id)
    assert isinstance(cluster.decide(), Wait)
    cluster.hosts[machine.id] = machine
    assert cluster.run() == Settled()
    assert cluster.log == []


def test_a_strangers_node_is_left_alone() -> None:
    cluster, _ = pool_of(2)
    cluster.nodes["virtual-kubelet"] = Node()
    cluster.run(5)
    assert cluster.log == []


def test_a_deleted_node_is_replaced_with_its_machine() -> None:
    cluster, (machine, *_) = pool_of(3)
    cluster.decide()
    cluster.delete_node(machine.node_name)
    assert cluster.run() == Settled()
    assert cluster.steps() == [StepKind.DELETE_MACHINE]


def test_many_nodes_gone_at_once_register_again() -> None:
    """As after a restore from an old backup."""
    cluster, machines = pool_of(5)
    cluster.decide()
    for each in machines:
        cluster.delete_node(each.node_name)
    assert cluster.run() == Settled()
    assert remedies(cluster) == [StepKind.RESTART_SERVICES] * 5
    assert all(cluster.is_ready(each) for each in machines)


def test_a_machine_that_never_joined_is_the_pools() -> None:
    cluster, _ = pool_of(2)
    assert cluster.run() == Settled()
    cluster.add_host("new", ZONES[0], names.ROLE_WORKER, "a")
    cluster.advance(timedelta(hours=1))
    assert cluster.run() == Settled()
    assert cluster.log == []


def test_nobody_is_judged_while_the_api_is_away() -> None:
    cluster, machines = pool_of(3)
    machines[0].fault = StepKind.REBOOT
    cluster.decide()
    cluster.api_up = False
    cluster.advance(timedelta(hours=1))
    cluster.run(40)
    assert {each.target.instance_id for each in cluster.log} <= {each.id for each in cluster.masters()}
    cluster.api_up = True
    # Waiting starts again: kubelets need a moment as well.
    cluster.memory = Memory(joined=cluster.memory.joined)
    assert isinstance(cluster.decide(), Wait)


def test_a_kubelet_that_renews_its_lease_is_not_ill() -> None:
    """The controller manager has lost sight of it; it has not."""
    cluster, (machine, *_) = pool_of(2)
    machine.fault = StepKind.REBOOT
    seen = cluster.look()
    renewed = tuple(each.model_copy(update={"lease_renewed": cluster.now()}) for each in seen.nodes or ())
    memory = refresh_memory(cluster.memory, seen.model_copy(update={"nodes": renewed}))
    assert not any("unready" in each for each in memory.first_seen)


# Masters.


@pytest.mark.parametrize("masters", [3, 5, 7])
@pytest.mark.parametrize("etcd_hit", [True, False])
@pytest.mark.parametrize("cure", ORDER)
def test_a_master_gets_one_remedy_after_the_other_until_it_is_well(
    masters: int, etcd_hit: bool, cure: StepKind
) -> None:
    cluster = PlannedCluster.of(masters)
    machine = cluster.masters()[1]
    machine.fault, machine.etcd_hit = cure, etcd_hit
    settled(cluster)
    assert remedies(cluster, machine) == ORDER[: ORDER.index(cure) + 1]
    assert machine.id in cluster.hosts or cure is StepKind.DELETE_MACHINE


@pytest.mark.parametrize("masters", [1, 2])
def test_a_master_that_quorum_cannot_spare_is_replaced_by_a_new_one_first(masters: int) -> None:
    """Its etcd is well, its kubelet stays silent: no remedy takes it away before another is there."""
    cluster = PlannedCluster.of(masters)
    machine = cluster.masters()[-1]
    machine.fault, machine.etcd_hit = StepKind.DELETE_MACHINE, False
    settled(cluster)
    steps = cluster.steps()
    assert StepKind.REBOOT not in steps and StepKind.REPLACE_SYSTEM_DISK not in steps
    assert steps.index(StepKind.PROMOTE_MEMBER) < steps.index(StepKind.REMOVE_MEMBER)
    assert machine.id not in cluster.hosts


@pytest.mark.parametrize("masters", [1, 2, 3, 5])
def test_a_master_that_reboots_in_a_loop_is_not_healthy_between_two_boots_and_is_replaced(
    masters: int,
) -> None:
    cluster = PlannedCluster.of(masters)
    looping = cluster.masters()[0]
    looping.loops = True
    settled(cluster)
    assert looping.id not in cluster.hosts


@pytest.mark.parametrize("which", [0, 1, 2])
def test_the_master_that_reboots_in_a_loop_is_not_the_one_that_stays(which: int) -> None:
    cluster = PlannedCluster.of(3, 1)
    looping = cluster.masters()[which]
    looping.loops = True
    settled(cluster)
    assert looping.id not in cluster.hosts


def test_no_master_is_taken_away_on_the_vote_of_one_that_reboots_in_a_loop() -> None:
    """Its etcd is up at every look: of the two that would be left, it is down half of the time."""
    cluster = PlannedCluster.of(3)
    looping, healthy, third = cluster.masters()
    looping.loops = True
    seen = cluster.look()
    plane_ = plane(seen, refresh_memory(Memory(), seen))

    def may_pause(host: Host) -> bool:
        member = cluster.member_of(host)
        assert member is not None
        return plane_.project_change(ChangeKind.INTERRUPT, member.id).safe

    assert [may_pause(each) for each in (looping, healthy, third)] == [True, False, False]
    # One that does not serve takes nothing away.
    third.fault = StepKind.REBOOT
    seen = cluster.look()
    plane_ = plane(seen, refresh_memory(Memory(), seen))
    assert may_pause(third)


def test_masters_that_are_unready_at_once_keep_their_machines_while_etcd_is_healthy() -> None:
    cluster = PlannedCluster.of(3)
    old = {each.id for each in cluster.masters()}
    for each in cluster.masters():
        each.fault, each.etcd_hit = StepKind.DELETE_MACHINE, False
    begin = cluster.now()
    while cluster.now() < begin + timedelta(hours=3):
        decision = cluster.turn()
    assert isinstance(decision, Wait)
    assert decision.reason_code == "Brake"
    assert cluster.steps().count(StepKind.REBOOT) == 1
    assert not [each for each in cluster.steps() if each.traits.replaces]
    assert {each.id for each in cluster.masters()} == old


def test_masters_that_are_unready_at_once_are_rebooted_one_after_the_other_while_that_helps() -> None:
    cluster = PlannedCluster.of(3)
    for each in cluster.masters()[:2]:
        each.fault, each.etcd_hit = StepKind.REBOOT, False
    assert isinstance(cluster.run(), Settled)
    assert cluster.steps().count(StepKind.REBOOT) == 2
    assert not [each for each in cluster.steps() if each.traits.replaces]


def test_two_of_five_masters_broken_are_healed_one_at_a_time() -> None:
    """kubernetes-sigs/cluster-api#10125: five masters, two lost, stuck."""
    cluster = PlannedCluster.of(5)
    broken = cluster.masters()[1:3]
    for each in broken:
        each.fault = StepKind.DELETE_MACHINE
    settled(cluster)
    destroyed = [
        each.target.instance_id for each in cluster.log if each.step in (*ORDER[1:], StepKind.REMOVE_MEMBER)
    ]
    first = destroyed[0]
    assert destroyed == sorted(destroyed, key=lambda each: each != first)


def test_a_released_master_is_replaced() -> None:
    cluster = PlannedCluster.of(3)
    cluster.lose(cluster.masters()[1].id)
    settled(cluster)
    steps = cluster.steps()
    assert steps.index(StepKind.REMOVE_MEMBER) < steps.index(StepKind.LAUNCH_MASTER)


def test_two_released_of_five_are_replaced() -> None:
    cluster = PlannedCluster.of(5)
    for each in cluster.masters()[:2]:
        cluster.lose(each.id)
    settled(cluster)


def test_a_stopped_master_is_started() -> None:
    cluster = PlannedCluster.of(3)
    cluster.masters()[0].status = "Stopped"
    settled(cluster)
    assert cluster.steps() == [StepKind.START_MACHINE]


def test_a_master_that_does_not_start_is_replaced() -> None:
    cluster = PlannedCluster.of(3)
    machine = cluster.masters()[0]
    machine.status = "Stopped"
    cluster.failing = {StepKind.START_MACHINE: 3}
    settled(cluster)
    assert machine.id not in cluster.hosts


@pytest.mark.parametrize("masters", [1, 2, 3, 5])
def test_a_master_whose_node_was_deleted_is_replaced_by_a_new_one_first(masters: int) -> None:
    cluster = PlannedCluster.of(masters)
    cluster.decide()
    machine = cluster.masters()[0]
    cluster.delete_node(machine.node_name)
    settled(cluster)
    steps = cluster.steps()
    assert machine.id not in cluster.hosts
    assert steps.index(StepKind.PROMOTE_MEMBER) < steps.index(StepKind.REMOVE_MEMBER)


def test_a_wiped_data_directory_goes_straight_to_a_fresh_disk() -> None:
    cluster = PlannedCluster.of(3)
    machine = cluster.masters()[1]
    member = cluster.member_of(machine)
    assert member is not None
    member.data = False
    settled(cluster)
    assert remedies(cluster) == [StepKind.REPLACE_SYSTEM_DISK]
    assert machine.id in cluster.hosts
    assert member.id not in cluster.members


@pytest.mark.parametrize("part", ["etcd", "kubelet"])
def test_a_master_without_etcd_or_kubelet_gets_no_requests_until_it_is_well(part: str) -> None:
    """A kubelet is silent, too, when the API server beside it hangs."""
    cluster = PlannedCluster.of(3)
    machine = cluster.masters()[1]
    machine.fault = StepKind.RESTART_SERVICES
    machine.kubelet_hit, machine.etcd_hit = part == "kubelet", part == "etcd"
    settled(cluster)
    out, cure, back = cluster.log
    assert (out.step, cure.step, back.step) == (
        StepKind.SET_BACKENDS,
        StepKind.RESTART_SERVICES,
        StepKind.SET_BACKENDS,
    )
    assert machine.id not in out.target.instance_ids
    assert machine.id in back.target.instance_ids


def test_the_last_master_stays_behind_the_load_balancer_however_it_is() -> None:
    cluster = PlannedCluster.of(1)
    cluster.masters()[0].fault = StepKind.RESTART_SERVICES
    settled(cluster)
    assert cluster.steps() == [StepKind.RESTART_SERVICES]


def test_an_unstarted_member_of_a_lost_machine_is_removed_before_anyone_joins() -> None:
    cluster = PlannedCluster.of(3, 4)
    ghost = cluster.add_host("new", ZONES[0])
    cluster.announce(ghost)
    cluster.lose(ghost.id)
    settled(cluster)
    steps = cluster.steps()
    assert steps.index(StepKind.REMOVE_MEMBER) < steps.index(StepKind.JOIN_ETCD)


def test_masters_replaced_too_often_are_throttled() -> None:
    cluster = PlannedCluster.of(3)
    for number in range(3):
        done = Attempt(
            subject=f"i-old-{number}",
            group=MASTERS,
            step=StepKind.DELETE_MACHINE,
            started=cluster.now(),
            finished=cluster.now(),
            outcome=Outcome.DONE,
        )
        cluster.memory = cluster.memory.record(done)
    cluster.masters()[0].fault = StepKind.DELETE_MACHINE
    begin = cluster.now()
    while StepKind.REPLACE_SYSTEM_DISK not in cluster.steps() and cluster.now() - begin < timedelta(hours=3):
        cluster.turn()
    assert cluster.now() - begin > timedelta(hours=1)
    settled(cluster)


def test_an_etcd_that_is_down_under_a_ready_node_is_healed() -> None:
    cluster = PlannedCluster.of(3)
    machine = cluster.masters()[1]
    machine.fault, machine.kubelet_hit = StepKind.REPLACE_SYSTEM_DISK, False
    settled(cluster)
    assert remedies(cluster) == ORDER[:3]
    assert machine.id in cluster.hosts


# The whole control cluster.


@pytest.mark.parametrize("masters", [1, 2, 3, 5])
def test_stopped_machines_are_started_and_nothing_is_restored(masters: int) -> None:
    cluster = PlannedCluster.of(masters)
    cluster.decide()
    for each in cluster.masters():
        each.status = "Stopped"
    settled(cluster)
    assert set(cluster.steps()) == {StepKind.START_MACHINE}


@pytest.mark.parametrize("cure", [StepKind.RESTART_SERVICES, StepKind.REBOOT])
@pytest.mark.parametrize("masters", [1, 2, 3, 5])
def test_processes_that_are_down_are_brought_back(masters: int, cure: StepKind) -> None:
    cluster = PlannedCluster.of(masters)
    cluster.decide()
    for each in cluster.masters():
        each.fault = cure
    settled(cluster)
    assert set(remedies(cluster)) <= {StepKind.RESTART_SERVICES, StepKind.REBOOT}
    assert StepKind.REMOVE_MEMBER not in cluster.steps()


@pytest.mark.parametrize(("masters", "lost"), [(1, 1), (2, 1), (3, 2), (3, 3), (5, 3)])
def test_released_majorities_are_a_lost_quorum(masters: int, lost: int) -> None:
    cluster = PlannedCluster.of(masters)
    cluster.decide()
    for each in cluster.masters()[:lost]:
        cluster.lose(each.id)
    decision = cluster.run()
    assert isinstance(decision, QuorumLost)
    assert cluster.log == []
    assert sum("its machine is gone" in each for each in decision.evidence) == lost
    assert len(decision.evidence) == masters


def test_a_lost_majority_of_data_is_a_lost_quorum() -> None:
    cluster = PlannedCluster.of(3)
    cluster.decide()
    for each in list(cluster.members.values())[:2]:
        each.data = False
    decision = cluster.run()
    assert isinstance(decision, QuorumLost)
    assert sum("its data is gone" in each for each in decision.evidence) == 2
    assert not any(each in ORDER[1:] for each in cluster.steps())


def test_a_majority_that_nothing_brings_back_is_a_lost_quorum() -> None:
    cluster = PlannedCluster.of(3)
    for each in cluster.masters()[:2]:
        each.fault = StepKind.DELETE_MACHINE
    decision = cluster.run()
    assert isinstance(decision, QuorumLost)
    assert "without effect" in decision.reason
    assert set(cluster.steps()) == {StepKind.RESTART_SERVICES, StepKind.REBOOT}
    assert len(decision.evidence) == 3


def test_quorum_is_not_lost_by_one_short_list() -> None:
    cluster = PlannedCluster.of(3)
    cluster.decide()
    gone = cluster.masters()[:2]
    for each in gone:
        cluster.lose(each.id)
    assert isinstance(cluster.turn(), Wait)
    for each in gone:
        cluster.hosts[each.id] = each
    assert cluster.run() == Settled()


def test_an_api_out_of_reach_breaks_nothing() -> None:
    """The way to it is broken, not the masters: etcd is well."""
    cluster = PlannedCluster.of(3)
    cluster.api_up = False
    holds = [each for each in (cluster.turn() for _ in range(12)) if isinstance(each, Wait)]
    assert {each.condition for each in holds} == {"ApiUnreachable"}
    assert any("wdrip recover" in each.reason for each in holds)
    assert set(cluster.steps()) == {StepKind.RESTART_SERVICES}


def test_an_empty_load_balancer_is_filled_first() -> None:
    cluster = PlannedCluster.of(3)
    cluster.backends = ()
    settled(cluster)
    assert cluster.steps() == [StepKind.SET_BACKENDS]


def test_healthy_masters_go_behind_the_load_balancer_when_only_one_that_hangs_is_there() -> None:
    cluster = PlannedCluster.of(3)
    hung = cluster.masters()[0]
    cluster.backends, hung.hung = (hung.id,), True
    first = cluster.run(1)
    assert isinstance(first, Act)
    assert (first.step, hung.id in first.target.instance_ids) == (StepKind.SET_BACKENDS, False)
    settled(cluster)


def test_a_master_without_node_is_replaced_once_the_others_have_theirs_again() -> None:
    """Those that have registered again do not count as missing for ever."""
    cluster = PlannedCluster.of(3)
    cluster.decide()
    broken, other, _ = cluster.masters()
    broken.fault, broken.etcd_hit = StepKind.DELETE_MACHINE, False
    for each in (broken, other):
        cluster.delete_node(each.node_name)
    settled(cluster)
    assert broken.id not in cluster.hosts
    assert other.id in cluster.hosts


def test_members_that_cannot_be_asked_are_not_lost_while_the_api_answers() -> None:
    """The Cloud Assistant is away; etcd is not."""
    cluster = PlannedCluster.of(3)
    cluster.unclear = set(cluster.members)
    cluster.run(100)
    assert cluster.log == []
    hold = cluster.decide()
    assert isinstance(hold, Wait) and hold.reason_code == "EtcdUnknown"


def test_without_any_master_nothing_is_left_to_bring_back() -> None:
    cluster = PlannedCluster.of(1)
    cluster.decide()
    cluster.lose(cluster.masters()[0].id)
    decision = cluster.run()
    assert isinstance(decision, QuorumLost)
    assert ["its machine is gone" in each for each in decision.evidence] == [True]


def test_healing_alone_holds_with_a_reason_while_the_api_is_unknown() -> None:
    cluster = PlannedCluster.of(1)
    seen = cluster.look().model_copy(update={"api": Health.UNKNOWN, "members": None, "nodes": None})
    decision = plan_healing(plane(seen, refresh_memory(Memory(), seen)))
    assert isinstance(decision, Wait) and decision.reason and decision.until


# Anything at all.

FAULTS = st.sampled_from([*ORDER, "stopped", "released", "node deleted", "data", "etcd only"])


@given(
    masters=st.integers(3, 7),
    target=st.integers(1, 7),
    trouble=st.lists(st.tuples(st.integers(0, 30), FAULTS), max_size=3),
)
@settings(max_examples=60, deadline=None)
def test_trouble_at_any_time_ends_well(
    masters: int, target: int, trouble: list[tuple[int, StepKind | str]]
) -> None:
    """Whatever breaks while masters come and go: no rule is broken, and the target is reached in the end,
    unless the quorum was taken from outside."""
    cluster = PlannedCluster.of(masters, target)
    cluster.decide()
    for turns, what in trouble:
        cluster.run(turns)
        victim = cluster.masters()[turns % len(cluster.masters())]
        if not _bearable(cluster, victim):
            continue
        _break(cluster, victim, what)
    for _ in range(8):
        # Throttles and longest pauses last an hour; a new day forgets them.
        decision = cluster.run(150)
        if decision == Settled():
            break
        cluster.advance(timedelta(hours=1))
    settled(cluster)


def _bearable(cluster: PlannedCluster, victim: Host) -> bool:
    """Whether quorum survives that this machine goes."""
    votes = cluster.voters()
    left = [each for each in votes if cluster.is_well(each) and each.name != victim.node_name]
    behind = [each for each in cluster.backends if each != victim.id and each in cluster.hosts]
    return len(left) > len(votes) // 2 and any(
        cluster.hosts[each].works and cluster.is_ready(cluster.hosts[each]) for each in behind
    )


def _break(cluster: PlannedCluster, victim: Host, what: StepKind | str) -> None:
    member = cluster.member_of(victim)
    match what:
        case "stopped":
            victim.status = "Stopped"
        case "released":
            cluster.lose(victim.id)
        case "node deleted":
            cluster.delete_node(victim.node_name)
        case "data" if member is not None:
            member.data = False
        case "etcd only" if member is not None:
            victim.fault, victim.kubelet_hit = StepKind.REPLACE_SYSTEM_DISK, False
        case StepKind():
            victim.fault = what


def test_a_master_that_waits_for_the_bucket_keeps_no_other_from_being_healed() -> None:
    cluster = PlannedCluster.of(5)
    first, second, *_ = cluster.masters()
    first.fault = StepKind.REPLACE_SYSTEM_DISK
    while StepKind.REMOVE_MEMBER not in cluster.steps():
        cluster.turn()
    cluster.bucket_up, second.fault = False, StepKind.RESTART_SERVICES
    cluster.log.clear()
    assert held(cluster).condition == "BucketSilent"
    assert second.works
    # Each would have failed after half an hour.
    assert StepKind.BACK_UP not in cluster.steps()
    cluster.bucket_up = True
    assert cluster.run() == Settled()
    assert first.works


@pytest.mark.parametrize("role", ["master", "worker"])
def test_a_node_is_uncordoned_even_if_that_fails_at_first(role: str) -> None:
    cluster, (worker, *_) = pool_of(5)
    machine = worker if role == "worker" else cluster.masters()[0]
    machine.fault, cluster.failing = StepKind.REBOOT, {StepKind.UNCORDON: 1}
    assert cluster.run() == Settled()
    assert cluster.steps().count(StepKind.UNCORDON) == 2
    assert not cluster.is_cordoned(machine)
