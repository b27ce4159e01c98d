"""The machines of a disrupted zone are not at fault, so they are neither deleted nor replaced."""

from collections.abc import Callable
from datetime import timedelta

import pytest

from tests.world.machines import ZONES, Host
from tests.world.planes import plane
from tests.world.planned import PlannedCluster
from tests.world.planners import plan_pools
from wdrip.models.reconcile.decision import Act, Settled, Wait
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.circuit_breakers import CONFIRM_GONE_AFTER

DISRUPTED = ZONES[0]

DESTRUCTIVE = {step for step in StepKind if step.traits.destructive}


def spread_over_zones(workers: int) -> tuple[PlannedCluster, list[Host], list[Host]]:
    """A cluster, its workers in the zone that will be disrupted, and the others."""
    cluster = PlannedCluster.of(3)
    machines = cluster.start_workers("a", workers)
    cluster.decide()
    inside = [machine for machine in machines if machine.zone == DISRUPTED]
    return cluster, inside, [machine for machine in machines if machine not in inside]


def hang(cluster: PlannedCluster, host: Host) -> None:
    host.hung = True


def stop(cluster: PlannedCluster, host: Host) -> None:
    """The zone has no machine that could start in its place."""
    host.status = "Stopped"
    cluster.failing = {StepKind.START_MACHINE: 10_000}


@pytest.mark.parametrize("disrupt", [hang, stop])
@pytest.mark.parametrize("workers", [6, 9, 30])
def test_machines_of_a_disrupted_zone_are_not_replaced(
    workers: int, disrupt: Callable[[PlannedCluster, Host], None]
) -> None:
    cluster, inside, _ = spread_over_zones(workers)
    for host in inside:
        disrupt(cluster, host)
    waits = [decision for decision in (cluster.turn() for _ in range(120)) if isinstance(decision, Wait)]
    assert waits[-1].reason_code == "Brake"
    assert f"{len(inside)} of {len(inside)} workers of zone {DISRUPTED}" in waits[-1].reason
    assert "probably disrupted" in waits[-1].reason
    assert not DESTRUCTIVE & set(cluster.steps())


def test_many_hanging_machines_leave_time_for_other_steps() -> None:
    """Each restart of services that no machine starts takes a minute, and other steps wait for its end."""
    cluster, inside, _ = spread_over_zones(60)
    for host in inside:
        host.hung = True
    begin = cluster.now()
    while cluster.now() - begin < timedelta(hours=1):
        cluster.turn()
    assert 3 < cluster.steps().count(StepKind.RESTART_SERVICES) < 10
    # The zone is back, but its kubelets are not.
    for other in inside:
        other.hung, other.fault = False, StepKind.RESTART_SERVICES
    assert cluster.run(400) == Settled()
    assert {host.id for host in inside} <= cluster.hosts.keys()


def test_other_zones_are_healed_meanwhile() -> None:
    cluster, inside, others = spread_over_zones(12)
    for host in inside:
        host.hung = True
    others[0].fault = StepKind.DELETE_MACHINE
    for _ in range(120):
        cluster.turn()
    assert others[0].id not in cluster.hosts
    assert {host.id for host in inside} <= cluster.hosts.keys()


@pytest.mark.parametrize(
    "unhealthy",
    [
        lambda inside, others: inside[:2],
        lambda inside, others: [inside[0], *others[:2]],
    ],
    ids=["half-of-a-zone", "one-in-each-zone"],
)
def test_isolated_failures_are_still_replaced(
    unhealthy: Callable[[list[Host], list[Host]], list[Host]],
) -> None:
    cluster, inside, others = spread_over_zones(12)
    sick = unhealthy(inside, others)
    for host in sick:
        host.fault = StepKind.DELETE_MACHINE
    assert cluster.run(400) == Settled()
    assert not {host.id for host in sick} & cluster.hosts.keys()


def test_new_machines_go_to_other_zones() -> None:
    cluster, inside, _ = spread_over_zones(6)
    for host in inside:
        host.hung = True
    decisions = [cluster.turn() for _ in range(20)]
    assert isinstance(decisions[-1], Wait) and decisions[-1].reason_code == "Brake"
    pools = plan_pools(plane(cluster.look(), cluster.memory), {}, ZONES)
    assert isinstance(pools, Wait) and "probably disrupted" in pools.reason
    cluster.scale(5)
    cluster.apply_pool("a", 8)
    growth = plan_pools(plane(cluster.look(), cluster.memory), {}, ZONES)
    cluster.run(3)
    launch = next(act for act in cluster.log if act.step is StepKind.LAUNCH_MASTER)
    assert isinstance(growth, Act)
    for act in (growth, launch):
        assert sorted(machine.zone_id for machine in act.target.launches) == sorted(ZONES[1:])


def test_deleting_the_nodes_of_one_zone_replaces_their_machines() -> None:
    cluster, inside, _ = spread_over_zones(9)
    for machine in inside:
        cluster.delete_node(machine.node_name)
    assert cluster.run(200) == Settled()
    assert not {host.id for host in inside} & cluster.hosts.keys()


def test_machines_of_a_zone_that_disappear_at_once_count_as_gone_after_ten_minutes() -> None:
    cluster, inside, _ = spread_over_zones(12)
    begin = cluster.now()
    for host in inside:
        cluster.lose(host.id)
    waits: list[object] = []
    while cluster.now() - begin < CONFIRM_GONE_AFTER and len(waits) < 100:
        waits.append(cluster.turn())
    assert {type(decision) for decision in waits} == {Wait}
    tripped = next(
        decision for decision in waits if isinstance(decision, Wait) and decision.reason_code == "Brake"
    )
    assert "4 of 4 workers" in tripped.reason
    assert DISRUPTED in tripped.reason
    assert cluster.run(50) == Settled()
    assert cluster.steps() == [StepKind.DELETE_NODE] * 4
    assert cluster.now() - begin < CONFIRM_GONE_AFTER + timedelta(minutes=5)
