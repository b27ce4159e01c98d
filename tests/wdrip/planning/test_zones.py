"""A disrupted zone: its machines are not to blame, so they are neither destroyed nor replaced."""

from collections.abc import Callable
from datetime import timedelta

import pytest

from tests.world.machines import ZONES, Host
from tests.world.planes import plane
from tests.world.planned import PlannedCluster
from wdrip.models.reconcile.decision import Act, Settled, StepKind, Wait
from wdrip.planning.healing.circuit_breakers import CONFIRM_GONE_AFTER
from wdrip.planning.pools.scale import plan_pools

DISRUPTED = ZONES[0]

DESTRUCTIVE = {each for each in StepKind if each.traits.destructive}


def spread_over_zones(workers: int) -> tuple[PlannedCluster, list[Host], list[Host]]:
    """A cluster, its workers in the zone that will be disrupted, and the others."""
    cluster = PlannedCluster.of(3)
    machines = cluster.start_workers("a", workers)
    cluster.decide()
    inside = [each for each in machines if each.zone == DISRUPTED]
    return cluster, inside, [each for each in machines if each not in inside]


def hang(cluster: PlannedCluster, host: Host) -> None:
    host.hung = True


def stop(cluster: PlannedCluster, host: Host) -> None:
    """The zone has no machine that could start in its place."""
    host.status = "Stopped"
    cluster.failing = {StepKind.START_MACHINE: 10_000}


@pytest.mark.parametrize("disrupt", [hang, stop])
@pytest.mark.parametrize("workers", [6, 9, 30])
def test_machines_of_a_disrupted_zone_are_kept(
    workers: int, disrupt: Callable[[PlannedCluster, Host], None]
) -> None:
    cluster, inside, _ = spread_over_zones(workers)
    for each in inside:
        disrupt(cluster, each)
    waits = [each for each in (cluster.turn() for _ in range(120)) if isinstance(each, Wait)]
    assert waits[-1].condition == "Brake"
    assert f"{len(inside)} of {len(inside)} workers of zone {DISRUPTED}" in waits[-1].reason
    assert "the zone is probably disrupted" in waits[-1].reason
    assert not DESTRUCTIVE & set(cluster.steps())


def test_many_machines_that_hang_do_not_take_all_the_time() -> None:
    """Each restart of services that no machine starts takes a minute, and other steps wait for its end."""
    cluster, inside, _ = spread_over_zones(60)
    for each in inside:
        each.hung = True
    begin = cluster.now()
    while cluster.now() - begin < timedelta(hours=1):
        cluster.turn()
    assert 3 < cluster.steps().count(StepKind.RESTART_SERVICES) < 10
    # The zone is back, but its kubelets are not.
    for each in inside:
        each.hung, each.fault = False, StepKind.RESTART_SERVICES
    assert cluster.run(400) == Settled()
    assert {each.id for each in inside} <= cluster.hosts.keys()


def test_the_other_zones_are_healed_meanwhile() -> None:
    cluster, inside, others = spread_over_zones(12)
    for each in inside:
        each.hung = True
    others[0].fault = StepKind.DELETE_MACHINE
    for _ in range(120):
        cluster.turn()
    assert others[0].id not in cluster.hosts
    assert {each.id for each in inside} <= cluster.hosts.keys()


@pytest.mark.parametrize(
    "ill",
    [
        lambda inside, others: inside[:2],
        lambda inside, others: [inside[0], *others[:2]],
    ],
    ids=["half-of-a-zone", "one-in-each-zone"],
)
def test_machines_that_fail_by_themselves_are_replaced(
    ill: Callable[[list[Host], list[Host]], list[Host]],
) -> None:
    cluster, inside, others = spread_over_zones(12)
    sick = ill(inside, others)
    for each in sick:
        each.fault = StepKind.DELETE_MACHINE
    assert cluster.run(400) == Settled()
    assert not {each.id for each in sick} & cluster.hosts.keys()


def test_new_machines_come_in_other_zones() -> None:
    cluster, inside, _ = spread_over_zones(6)
    for each in inside:
        each.hung = True
    decisions = [cluster.turn() for _ in range(20)]
    assert isinstance(decisions[-1], Wait) and decisions[-1].condition == "Brake"
    pools = plan_pools(plane(cluster.look(), cluster.memory), {}, ZONES)
    assert isinstance(pools, Wait) and "the zone is probably disrupted" in pools.reason
    cluster.scale(5)
    cluster.apply_pool("a", 8)
    growth = plan_pools(plane(cluster.look(), cluster.memory), {}, ZONES)
    cluster.run(3)
    launch = next(each for each in cluster.log if each.step is StepKind.LAUNCH_MASTER)
    assert isinstance(growth, Act)
    for act in (growth, launch):
        assert sorted(each.zone_id for each in act.target.launches) == sorted(ZONES[1:])


def test_nodes_of_one_zone_that_a_person_deletes_are_consent() -> None:
    cluster, inside, _ = spread_over_zones(9)
    for each in inside:
        cluster.delete_node(each.node_name)
    assert cluster.run(200) == Settled()
    assert not {each.id for each in inside} & cluster.hosts.keys()


def test_machines_of_a_zone_that_disappear_at_once_are_believed_gone_after_ten_minutes() -> None:
    cluster, inside, _ = spread_over_zones(12)
    begin = cluster.now()
    for each in inside:
        cluster.lose(each.id)
    waits: list[object] = []
    while cluster.now() - begin < CONFIRM_GONE_AFTER and len(waits) < 100:
        waits.append(cluster.turn())
    assert {type(each) for each in waits} == {Wait}
    brake = next(each for each in waits if isinstance(each, Wait) and each.condition == "Brake")
    assert f"4 of 4 workers of zone {DISRUPTED} failed or disappeared at once" in brake.reason
    assert cluster.run(50) == Settled()
    assert cluster.steps() == [StepKind.DELETE_NODE] * 4
    assert cluster.now() - begin < CONFIRM_GONE_AFTER + timedelta(minutes=5)
