"""How failures of worker machines and their Nodes are healed."""

from datetime import timedelta
from itertools import pairwise

import pytest

from tests.wdrip.planning.healing_helpers import ORDER, last_wait, pool_of, remediations
from tests.world.machines import ZONES, Node
from tests.world.planes import list_joined, marked
from tests.world.planned import PlannedCluster
from wdrip import names
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.decision import Settled, Wait
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.remediation import GRACE_PERIODS, REMEDIATIONS, UNHEALTHY_AFTER, next_remediation
from wdrip.planning.facts.symptoms import refresh_memory


@pytest.mark.parametrize("fix", ORDER)
def test_worker_remediation_escalates_until_it_helps(fix: StepKind) -> None:
    cluster, (machine, *_) = pool_of(5)
    machine.fault = fix
    assert cluster.run() == Settled()
    assert remediations(cluster) == ORDER[: ORDER.index(fix) + 1]
    assert machine.id in cluster.hosts or fix is StepKind.DELETE_MACHINE
    assert not cluster.stale_nodes()
    assert not cluster.is_cordoned(machine) or machine.id not in cluster.hosts


def test_first_remediation_starts_two_heartbeats_after_not_ready() -> None:
    cluster, (machine, *_) = pool_of(5)
    machine.fault = StepKind.RESTART_SERVICES
    begin = cluster.now()
    cluster.run()
    first = next(attempt for attempt in cluster.memory.attempts if attempt.step is StepKind.RESTART_SERVICES)
    assert first.started - begin == UNHEALTHY_AFTER == timedelta(seconds=80)


def test_clock_that_was_ahead_does_not_delay_remediation() -> None:
    cluster, (machine, *_) = pool_of(5)
    begin = cluster.now()
    cluster.advance(timedelta(hours=5))
    machine.fault = StepKind.REBOOT
    while not remediations(cluster):
        cluster.turn()
    cluster.stop_clock(begin)
    assert cluster.run() == Settled()
    assert remediations(cluster)[-1] is StepKind.REBOOT
    assert cluster.now() - begin < timedelta(minutes=15)


def test_each_remediation_gets_its_grace_period() -> None:
    cluster, (machine, *_) = pool_of(5)
    machine.fault = StepKind.DELETE_MACHINE
    cluster.run()
    tried = [attempt for attempt in cluster.memory.attempts if attempt.step in REMEDIATIONS]
    for one, next_one in pairwise(tried):
        assert next_one.started - one.finished >= GRACE_PERIODS[one.step]


def test_worker_is_drained_once_before_it_is_rebooted() -> None:
    cluster, (machine, *_) = pool_of(5)
    machine.fault = StepKind.REBOOT
    cluster.run()
    steps = cluster.steps()
    assert steps.count(StepKind.DRAIN) == 1
    assert steps.index(StepKind.DRAIN) < steps.index(StepKind.REBOOT) < steps.index(StepKind.UNCORDON)
    assert not cluster.is_cordoned(machine)


def test_new_disk_is_followed_by_a_join() -> None:
    cluster, (machine, *_) = pool_of(5)
    machine.fault = StepKind.REPLACE_SYSTEM_DISK
    cluster.run()
    steps = cluster.steps()
    assert steps[steps.index(StepKind.REPLACE_SYSTEM_DISK) + 1] is StepKind.JOIN_WORKER


def test_circuit_breaker_stops_destructive_steps_above_40_percent() -> None:
    cluster, machines = pool_of(5)
    for machine in machines[:3]:
        machine.fault = StepKind.DELETE_MACHINE
    assert last_wait(cluster).reason_code == "Brake"
    assert set(remediations(cluster)) == {StepKind.RESTART_SERVICES}


def test_two_failures_of_five_do_not_trip_the_circuit_breaker() -> None:
    cluster, machines = pool_of(5)
    for machine in machines[:2]:
        machine.fault = StepKind.DELETE_MACHINE
    assert cluster.run() == Settled()
    assert all(machine.id not in cluster.hosts for machine in machines[:2])


def test_circuit_breaker_counts_across_pools() -> None:
    cluster = PlannedCluster.of(1)
    machines = [host for pool in "abcd" for host in cluster.start_workers(pool, 1)]
    for machine in machines[:2]:
        machine.fault = StepKind.REBOOT
    assert last_wait(cluster).reason_code == "Brake"
    assert StepKind.REBOOT not in remediations(cluster)


def test_pool_of_one_is_healed() -> None:
    cluster, (machine,) = pool_of(1)
    machine.fault = StepKind.REBOOT
    assert cluster.run() == Settled()
    assert machine.works


def test_deleting_a_node_overrides_the_circuit_breaker() -> None:
    cluster, machines = pool_of(4)
    for machine in machines[1:]:
        machine.fault = StepKind.DELETE_MACHINE
    last_wait(cluster)
    cluster.delete_node(machines[1].node_name)
    cluster.run(20)
    assert machines[1].id not in cluster.hosts
    assert all(machine.id in cluster.hosts for machine in machines[2:])


def test_at_most_three_machines_are_replaced_per_hour() -> None:
    cluster, machines = pool_of(20)
    for machine in machines[:6]:
        machine.fault = StepKind.DELETE_MACHINE
    begin = cluster.now()
    assert cluster.run(600) == Settled()
    gone = [
        attempt.finished for attempt in cluster.memory.attempts if attempt.step is StepKind.DELETE_MACHINE
    ]
    assert len(gone) == 6
    assert gone[3] - begin > timedelta(hours=1)


def test_escalation_restarts_after_an_hour() -> None:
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


def test_stopped_worker_is_started() -> None:
    cluster, (machine, *_) = pool_of(2)
    machine.status = "Stopped"
    assert cluster.run() == Settled()
    assert cluster.steps() == [StepKind.START_MACHINE]


def test_worker_that_does_not_start_is_deleted() -> None:
    cluster, (machine, *_) = pool_of(2)
    machine.status = "Stopped"
    cluster.failing = {StepKind.START_MACHINE: 3}
    assert cluster.run() == Settled()
    assert machine.id not in cluster.hosts


def test_workers_that_no_zone_can_start_are_not_deleted() -> None:
    cluster, machines = pool_of(5)
    for machine in machines[:3]:
        machine.status = "Stopped"
    cluster.failing = {StepKind.START_MACHINE: 10_000}
    assert last_wait(cluster, 300).reason_code == "Brake"
    assert {machine.id for machine in machines} <= set(cluster.hosts)


def test_node_of_a_released_worker_is_deleted() -> None:
    cluster, (machine, *_) = pool_of(2)
    cluster.lose(machine.id)
    assert cluster.run() == Settled()
    assert cluster.steps() == [StepKind.DELETE_NODE]


def test_machine_missing_from_one_list_is_not_gone() -> None:
    cluster, (machine, *_) = pool_of(2)
    cluster.lose(machine.id)
    assert isinstance(cluster.decide(), Wait)
    cluster.hosts[machine.id] = machine
    assert cluster.run() == Settled()
    assert cluster.log == []


def test_foreign_node_is_ignored() -> None:
    cluster, _ = pool_of(2)
    cluster.nodes["virtual-kubelet"] = Node()
    cluster.run(5)
    assert cluster.log == []


def test_deleting_a_node_replaces_its_machine() -> None:
    cluster, (machine, *_) = pool_of(3)
    cluster.decide()
    cluster.delete_node(machine.node_name)
    assert cluster.run() == Settled()
    assert cluster.steps() == [StepKind.DELETE_MACHINE]


def test_deleting_a_node_replaces_its_machine_while_other_workers_are_restarted() -> None:
    cluster, machines = pool_of(3)
    for machine in machines:
        machine.fault = StepKind.DELETE_MACHINE
    cluster.decide()
    cluster.advance(UNHEALTHY_AFTER)
    cluster.delete_node(machines[0].node_name)
    cluster.run(20)
    assert StepKind.RESTART_SERVICES in cluster.steps()
    assert [machine.id in cluster.hosts for machine in machines] == [False, True, True]


def test_many_missing_nodes_are_registered_again() -> None:
    """As after a restore from an old backup."""
    cluster, machines = pool_of(5)
    cluster.decide()
    for machine in machines:
        cluster.delete_node(machine.node_name)
    assert cluster.run() == Settled()
    assert remediations(cluster) == [StepKind.RESTART_SERVICES] * 5
    assert all(cluster.is_ready(machine) for machine in machines)


def test_machine_that_never_joined_is_left_to_the_pool_planner() -> None:
    cluster, _ = pool_of(2)
    assert cluster.run() == Settled()
    cluster.add_host("new", ZONES[0], names.ROLE_WORKER, "a")
    cluster.advance(timedelta(hours=1))
    assert cluster.run() == Settled()
    assert cluster.log == []


def test_no_worker_is_remediated_while_the_api_server_is_down() -> None:
    cluster, machines = pool_of(3)
    machines[0].fault = StepKind.REBOOT
    cluster.decide()
    cluster.api_up = False
    cluster.advance(timedelta(hours=1))
    cluster.run(40)
    assert {act.target.instance_id for act in cluster.log} <= {master.id for master in cluster.masters()}
    cluster.api_up = True
    # Waiting starts again: kubelets need a moment as well.
    cluster.memory = marked(joined=list_joined(cluster.memory))
    assert isinstance(cluster.decide(), Wait)


def test_node_with_a_fresh_lease_is_not_unready() -> None:
    """The controller manager has lost sight of it; it has not."""
    cluster, (machine, *_) = pool_of(2)
    machine.fault = StepKind.REBOOT
    seen = cluster.look()
    renewed = tuple(node.model_copy(update={"lease_renewed": cluster.now()}) for node in seen.nodes or ())
    memory = refresh_memory(cluster.memory, seen.model_copy(update={"nodes": renewed}))
    assert not any("unready" in symptom for symptom in memory.first_seen)
