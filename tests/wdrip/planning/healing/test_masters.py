"""How failures of masters and their etcd members are healed."""

from datetime import timedelta

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.wdrip.planning.healing_helpers import ORDER, assert_converges, last_wait, pool_of, remediations
from tests.world.machines import ZONES, Host
from tests.world.planes import plane
from tests.world.planned import PlannedCluster
from wdrip.models.reconcile.attempt import MASTERS, Attempt, Outcome
from wdrip.models.reconcile.decision import Settled, Wait
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.etcd.quorum import ChangeKind
from wdrip.planning.facts.symptoms import refresh_memory


@pytest.mark.parametrize("masters", [3, 5, 7])
@pytest.mark.parametrize("etcd_hit", [True, False])
@pytest.mark.parametrize("fix", ORDER)
def test_master_remediation_escalates_until_it_helps(masters: int, etcd_hit: bool, fix: StepKind) -> None:
    cluster = PlannedCluster.of(masters)
    machine = cluster.masters()[1]
    machine.fault, machine.etcd_hit = fix, etcd_hit
    assert_converges(cluster)
    assert remediations(cluster, machine) == ORDER[: ORDER.index(fix) + 1]
    assert machine.id in cluster.hosts or fix is StepKind.DELETE_MACHINE


@pytest.mark.parametrize("masters", [1, 2])
def test_master_needed_for_the_quorum_is_removed_after_its_replacement_joins(masters: int) -> None:
    """Its etcd is healthy and its kubelet is down: no remediation stops it before another has joined."""
    cluster = PlannedCluster.of(masters)
    machine = cluster.masters()[-1]
    machine.fault, machine.etcd_hit = StepKind.DELETE_MACHINE, False
    assert_converges(cluster)
    steps = cluster.steps()
    assert StepKind.REBOOT not in steps and StepKind.REPLACE_SYSTEM_DISK not in steps
    assert steps.index(StepKind.PROMOTE_MEMBER) < steps.index(StepKind.REMOVE_MEMBER)
    assert machine.id not in cluster.hosts


@pytest.mark.parametrize("masters", [1, 2, 3, 5])
def test_master_in_a_reboot_loop_is_replaced(
    masters: int,
) -> None:
    cluster = PlannedCluster.of(masters)
    looping = cluster.masters()[0]
    looping.loops = True
    assert_converges(cluster)
    assert looping.id not in cluster.hosts


@pytest.mark.parametrize("which", [0, 1, 2])
def test_scale_down_removes_the_master_in_a_reboot_loop(which: int) -> None:
    cluster = PlannedCluster.of(3, 1)
    looping = cluster.masters()[which]
    looping.loops = True
    assert_converges(cluster)
    assert looping.id not in cluster.hosts


def test_master_in_a_reboot_loop_does_not_count_for_the_quorum() -> None:
    """Its etcd is up at every observation, but down half of the time."""
    cluster = PlannedCluster.of(3)
    looping, healthy, third = cluster.masters()
    looping.loops = True
    seen = cluster.look()
    plane_ = plane(seen, refresh_memory(Memory(), seen))

    def may_pause(host: Host) -> bool:
        member = cluster.member_of(host)
        assert member is not None
        return plane_.project_change(ChangeKind.INTERRUPT, member.id).safe

    assert [may_pause(host) for host in (looping, healthy, third)] == [True, False, False]
    # Stopping a dead member costs no vote.
    third.fault = StepKind.REBOOT
    seen = cluster.look()
    plane_ = plane(seen, refresh_memory(Memory(), seen))
    assert may_pause(third)


def test_masters_unready_at_once_are_not_replaced_while_etcd_is_healthy() -> None:
    cluster = PlannedCluster.of(3)
    old = {master.id for master in cluster.masters()}
    for other in cluster.masters():
        other.fault, other.etcd_hit = StepKind.DELETE_MACHINE, False
    begin = cluster.now()
    while cluster.now() < begin + timedelta(hours=3):
        decision = cluster.turn()
    assert isinstance(decision, Wait)
    assert decision.reason_code == "Brake"
    assert cluster.steps().count(StepKind.REBOOT) == 1
    assert not [step for step in cluster.steps() if step.traits.replaces]
    assert {master.id for master in cluster.masters()} == old


def test_masters_unready_at_once_are_rebooted_in_turn_while_that_helps() -> None:
    cluster = PlannedCluster.of(3)
    for master in cluster.masters()[:2]:
        master.fault, master.etcd_hit = StepKind.REBOOT, False
    assert isinstance(cluster.run(), Settled)
    assert cluster.steps().count(StepKind.REBOOT) == 2
    assert not [step for step in cluster.steps() if step.traits.replaces]


def test_two_of_five_masters_broken_are_healed_one_at_a_time() -> None:
    """kubernetes-sigs/cluster-api#10125: five masters, two lost, stuck."""
    cluster = PlannedCluster.of(5)
    broken = cluster.masters()[1:3]
    for host in broken:
        host.fault = StepKind.DELETE_MACHINE
    assert_converges(cluster)
    destroyed = [
        act.target.instance_id for act in cluster.log if act.step in (*ORDER[1:], StepKind.REMOVE_MEMBER)
    ]
    first = destroyed[0]
    assert destroyed == sorted(destroyed, key=lambda instance_id: instance_id != first)


def test_released_master_is_replaced() -> None:
    cluster = PlannedCluster.of(3)
    cluster.lose(cluster.masters()[1].id)
    assert_converges(cluster)
    steps = cluster.steps()
    assert steps.index(StepKind.REMOVE_MEMBER) < steps.index(StepKind.LAUNCH_MASTER)


def test_two_released_of_five_are_replaced() -> None:
    cluster = PlannedCluster.of(5)
    for master in cluster.masters()[:2]:
        cluster.lose(master.id)
    assert_converges(cluster)


def test_stopped_master_is_started() -> None:
    cluster = PlannedCluster.of(3)
    cluster.masters()[0].status = "Stopped"
    assert_converges(cluster)
    assert cluster.steps() == [StepKind.START_MACHINE]


def test_master_that_does_not_start_is_replaced() -> None:
    cluster = PlannedCluster.of(3)
    machine = cluster.masters()[0]
    machine.status = "Stopped"
    cluster.failing = {StepKind.START_MACHINE: 3}
    assert_converges(cluster)
    assert machine.id not in cluster.hosts


@pytest.mark.parametrize("masters", [1, 2, 3, 5])
def test_master_whose_node_was_deleted_is_removed_after_its_replacement_joins(masters: int) -> None:
    cluster = PlannedCluster.of(masters)
    cluster.decide()
    machine = cluster.masters()[0]
    cluster.delete_node(machine.node_name)
    assert_converges(cluster)
    steps = cluster.steps()
    assert machine.id not in cluster.hosts
    assert steps.index(StepKind.PROMOTE_MEMBER) < steps.index(StepKind.REMOVE_MEMBER)


def test_wiped_data_directory_goes_straight_to_a_fresh_disk() -> None:
    cluster = PlannedCluster.of(3)
    machine = cluster.masters()[1]
    member = cluster.member_of(machine)
    assert member is not None
    member.data = False
    assert_converges(cluster)
    assert remediations(cluster) == [StepKind.REPLACE_SYSTEM_DISK]
    assert machine.id in cluster.hosts
    assert member.id not in cluster.members


@pytest.mark.parametrize("part", ["etcd", "kubelet"])
def test_unhealthy_master_is_out_of_the_load_balancer_until_it_recovers(part: str) -> None:
    """A kubelet also stops reporting when its local API server hangs."""
    cluster = PlannedCluster.of(3)
    machine = cluster.masters()[1]
    machine.fault = StepKind.RESTART_SERVICES
    machine.kubelet_hit, machine.etcd_hit = part == "kubelet", part == "etcd"
    assert_converges(cluster)
    out, fix, back = cluster.log
    assert (out.step, fix.step, back.step) == (
        StepKind.SET_BACKENDS,
        StepKind.RESTART_SERVICES,
        StepKind.SET_BACKENDS,
    )
    assert machine.id not in out.target.instance_ids
    assert machine.id in back.target.instance_ids


def test_last_master_stays_behind_the_load_balancer_even_if_unhealthy() -> None:
    cluster = PlannedCluster.of(1)
    cluster.masters()[0].fault = StepKind.RESTART_SERVICES
    assert_converges(cluster)
    assert cluster.steps() == [StepKind.RESTART_SERVICES]


def test_unstarted_member_of_a_lost_machine_is_removed_before_any_join() -> None:
    cluster = PlannedCluster.of(3, 4)
    ghost = cluster.add_host("new", ZONES[0])
    cluster.announce(ghost)
    cluster.lose(ghost.id)
    assert_converges(cluster)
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
    assert_converges(cluster)


def test_dead_etcd_under_a_ready_node_is_healed() -> None:
    cluster = PlannedCluster.of(3)
    machine = cluster.masters()[1]
    machine.fault, machine.kubelet_hit = StepKind.REPLACE_SYSTEM_DISK, False
    assert_converges(cluster)
    assert remediations(cluster) == ORDER[:3]
    assert machine.id in cluster.hosts


FAULTS = st.sampled_from([*ORDER, "stopped", "released", "node deleted", "data", "etcd only"])


@given(
    masters=st.integers(3, 7),
    target=st.integers(1, 7),
    faults=st.lists(st.tuples(st.integers(0, 30), FAULTS), max_size=3),
)
@settings(max_examples=60, deadline=None)
@pytest.mark.long
def test_cluster_converges_after_random_faults(
    masters: int, target: int, faults: list[tuple[int, StepKind | str]]
) -> None:
    """Whatever breaks while masters come and go: no rule is broken, and the target is reached in the end,
    unless the quorum was taken from outside."""
    cluster = PlannedCluster.of(masters, target)
    cluster.decide()
    for turns, what in faults:
        cluster.run(turns)
        victim = cluster.masters()[turns % len(cluster.masters())]
        if not _quorum_survives(cluster, victim):
            continue
        _break(cluster, victim, what)
    for _ in range(8):
        # Throttles and longest pauses last an hour; a new day forgets them.
        decision = cluster.run(150)
        if decision == Settled():
            break
        cluster.advance(timedelta(hours=1))
    assert_converges(cluster)


def _quorum_survives(cluster: PlannedCluster, victim: Host) -> bool:
    """Whether quorum survives that this machine goes."""
    votes = cluster.voters()
    left = [member for member in votes if cluster.is_well(member) and member.name != victim.node_name]
    behind = [
        instance_id
        for instance_id in cluster.backends
        if instance_id != victim.id and instance_id in cluster.hosts
    ]
    return len(left) > len(votes) // 2 and any(
        cluster.hosts[instance_id].works and cluster.is_ready(cluster.hosts[instance_id])
        for instance_id in behind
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


def test_master_waiting_for_the_bucket_does_not_block_healing_others() -> None:
    cluster = PlannedCluster.of(5)
    first, second, *_ = cluster.masters()
    first.fault = StepKind.REPLACE_SYSTEM_DISK
    while StepKind.REMOVE_MEMBER not in cluster.steps():
        cluster.turn()
    cluster.bucket_up, second.fault = False, StepKind.RESTART_SERVICES
    cluster.log.clear()
    assert last_wait(cluster).reason_code == "BucketSilent"
    assert second.works
    # Each would have failed after half an hour.
    assert StepKind.BACK_UP not in cluster.steps()
    cluster.bucket_up = True
    assert cluster.run() == Settled()
    assert first.works


@pytest.mark.parametrize("role", ["master", "worker"])
def test_node_is_uncordoned_even_if_that_fails_at_first(role: str) -> None:
    cluster, (worker, *_) = pool_of(5)
    machine = worker if role == "worker" else cluster.masters()[0]
    machine.fault, cluster.failing = StepKind.REBOOT, {StepKind.UNCORDON: 1}
    assert cluster.run() == Settled()
    assert cluster.steps().count(StepKind.UNCORDON) == 2
    assert not cluster.is_cordoned(machine)
