"""Machines are replaced before the cloud's maintenance, under the usual guards; locks are respected."""

from datetime import timedelta

import pytest

from tests.wdrip.planning.facts.system_events import plan
from tests.wdrip.planning.healing_helpers import assert_converges, pool_of
from tests.world.planes import config, plane
from tests.world.planned import RECORD, PlannedCluster
from wdrip.models.api.node_pool import AutoscalingBounds
from wdrip.models.base.event_kind import EventKind
from wdrip.models.config.maintenance import MaintenanceWindow
from wdrip.models.reconcile.decision import Act, QuorumLost, Settled, Target
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.models.reconcile.system_events import SystemEvent, SystemEvents
from wdrip.planning.facts.symptoms import refresh_memory
from wdrip.planning.facts.system_events import cloud_blockers, must_read_events
from wdrip.planning.gates.machine_guards import guard_step
from wdrip.planning.healing.outage import plan_control_plane
from wdrip.planning.masters.status import masters_status
from wdrip.planning.reconcile.verdict import list_problems


def announce(cluster, *hosts, hours=24, kind="SystemMaintenance.Reboot", status="Scheduled", error=""):
    when = cluster.now() + timedelta(hours=hours)
    events = [SystemEvent(instance_id=host.id, type=kind, status=status, not_before=when) for host in hosts]
    found = SystemEvents(read=cluster.now(), events=events, error=error)
    cluster.memory = cluster.memory.model_copy(update={"system_events": found})


def settle(cluster, settings=None):
    """Run the whole of `decide` for three hours. Return how many machines there were after each pass."""
    counts, end = [], cluster.now() + timedelta(hours=3)
    while cluster.now() < end:
        chosen = plan(cluster, settings).chosen
        if isinstance(chosen, Act):
            cluster.carry_out(chosen)
        else:
            cluster.advance(timedelta(minutes=20 if chosen == Settled() else 1))
        counts.append(len(cluster.hosts))
    return counts


@pytest.mark.parametrize("autoscaled", [False, True])
def test_workers_are_replaced_one_at_a_time_in_their_zones_and_the_pool_never_lacks_one(autoscaled):
    cluster, (spared, *due) = pool_of(3)
    if autoscaled:
        pool = cluster.pools["a"]
        spec = pool.spec.model_copy(update={"autoscaling": AutoscalingBounds(min=1, max=10)})
        cluster.pools["a"] = pool.model_copy(update={"spec": spec})
    cluster.nodes[spared.node_name].unschedulable = True
    zones = sorted(host.zone for host in cluster.hosts.values())
    announce(cluster, *due)
    counts = settle(cluster)
    assert (min(counts), max(counts), counts[-1]) == (6, 7, 6)
    assert spared.id in cluster.hosts
    assert not {host.id for host in due} & cluster.hosts.keys()
    assert sorted(host.zone for host in cluster.hosts.values()) == zones
    assert cluster.steps().count(StepKind.GROW_POOLS) == 2


@pytest.mark.parametrize("masters", [1, 3])
def test_masters_leave_one_at_a_time_after_their_replacements_have_joined(masters):
    cluster = PlannedCluster.of(masters)
    due = cluster.masters()
    announce(cluster, *due, kind="SystemMaintenance.Redeploy")
    counts = settle(cluster)
    assert (min(counts), max(counts)) == (masters, masters + 1)
    assert not {host.id for host in due} & cluster.hosts.keys()
    assert_converges(cluster)


@pytest.mark.parametrize(
    "event",
    [
        {"hours": 72},
        {"hours": -1},
        {"status": "Inquiring"},
        {"kind": "AccountUnbalanced.Stop"},
        {"error": "denied"},
    ],
)
def test_no_machine_is_bought_for_an_event_that_is_far_past_unavoidable_or_unconfirmed(event):
    cluster, (worker,) = pool_of(1)
    announce(cluster, worker, cluster.masters()[0], **event)
    assert plan(cluster).chosen == Settled()


def test_a_replacement_waits_for_the_window_until_the_event_is_imminent():
    cluster, (worker,) = pool_of(1)
    settings = config().model_copy(update={"maintenance_windows": (MaintenanceWindow(schedule="0 2 1 1 *"),)})
    announce(cluster, worker, cluster.masters()[0])
    assert plan(cluster, settings).chosen == Settled()
    cluster.advance(timedelta(hours=23))
    assert plan(cluster, settings).chosen.step is StepKind.LAUNCH_MASTER


def test_a_paused_node_and_a_cluster_with_a_broken_master_are_left_alone():
    cluster, (worker,) = pool_of(1)
    due, broken, _ = cluster.masters()
    announce(cluster, worker, due)
    cluster.nodes[worker.node_name].paused = True
    broken.fault = StepKind.RESTART_SERVICES
    cluster.turn()
    assert not isinstance(plan(cluster).chosen, Act)


def test_a_worker_whose_drain_is_blocked_costs_one_machine_not_one_after_another():
    cluster, (due, _) = pool_of(2)
    announce(cluster, due)
    cluster.failing[StepKind.SHRINK_POOL] = 1
    assert settle(cluster)[-1] == 5
    assert cluster.steps().count(StepKind.GROW_POOLS) == 1


def test_a_pool_without_stock_keeps_its_machine_and_stays_ready():
    cluster, (due,) = pool_of(1)
    cluster.in_stock = False
    announce(cluster, due)
    assert set(settle(cluster)) == {4}
    assert cluster.steps().count(StepKind.GROW_POOLS) < 12


def test_an_idle_cluster_asks_twice_an_hour_and_more_often_before_an_event():
    cluster, (worker,) = pool_of(1)
    announce(cluster, worker, hours=100)
    assert [must_read_events(cluster.memory, cluster.now() + timedelta(minutes=n)) for n in (29, 30)] == [
        False,
        True,
    ]
    announce(cluster, worker)
    assert must_read_events(cluster.memory, cluster.now() + timedelta(minutes=5))


def locked(cluster, host, lock):
    observation = cluster.look()
    machines = [
        one.model_copy(update={"lock": lock * (one.instance_id == host.id)}) for one in observation.machines
    ]
    observation = observation.model_copy(update={"machines": tuple(machines)})
    memory = refresh_memory(cluster.memory, observation)
    return plane(
        observation, memory.model_copy(update={"problems": tuple(cloud_blockers(memory, observation))})
    )


def test_events_and_locks_are_shown_and_announced():
    cluster, (worker,) = pool_of(1)
    announce(cluster, worker, hours=100)
    found = locked(cluster, cluster.masters()[0], "security")
    conditions = {one.type: one.message for one in masters_status(found, Settled()).conditions}
    assert (
        conditions["CloudMaintenance"]
        == f"ECS plans SystemMaintenance.Reboot of {worker.id} at 2026-03-05 16:00 UTC"
    )
    assert "(security)" in conditions["MachinesLocked"]
    problems = {problem.kind: problem for problem in list_problems(found, plan(cluster), None)}
    assert problems[EventKind.UNHEALTHY].reason == "MachineLocked"
    planned = problems[EventKind.MAINTENANCE_PLANNED]
    assert (planned.subject, planned.until) == (worker.id, cluster.now() + timedelta(hours=100))


def test_a_machine_that_is_locked_for_debt_is_not_deleted():
    cluster, (worker,) = pool_of(1)
    delete = Act(
        step=StepKind.DELETE_MACHINE, target=Target(instance_id=worker.id), reason="it does not start"
    )
    assert "pay the account's bills" in guard_step(locked(cluster, worker, "financial"), delete).message
    assert guard_step(locked(cluster, worker, "security"), delete) == delete


@pytest.mark.parametrize("count", [1, 3])
def test_masters_that_are_locked_for_debt_are_no_lost_quorum_and_start_after_the_payment(count):
    cluster = PlannedCluster.of(count)
    plan(cluster)
    cluster.failing = {StepKind.START_MACHINE: 100}
    for master in cluster.masters():
        master.status = "Stopped"

    def decide_under(lock):
        observation = cluster.observed(RECORD, cluster.memory).observation
        machines = tuple(machine.model_copy(update={"lock": lock}) for machine in observation.machines)
        observation = observation.model_copy(update={"machines": machines})
        cluster.memory = refresh_memory(cluster.memory, observation)
        return plan_control_plane(plane(observation, cluster.memory))

    for _ in range(60):
        decision = decide_under("financial")
        assert not isinstance(decision, QuorumLost)
        if isinstance(decision, Act):
            cluster.carry_out(decision)
        cluster.advance(timedelta(minutes=1))
    assert "pay the account's bills" in decision.message
    assert decide_under("").step is StepKind.START_MACHINE
