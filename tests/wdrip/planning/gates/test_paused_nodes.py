"""The wait for a paused Node neither delays the work on other machines, nor hides what they wait for."""

import pytest

from tests.wdrip.planning.pods_and_nodes import NOW
from tests.wdrip.planning.pools.observations import ZONES, a_pool, attempt, machine, ready, seen
from tests.world.planes import config, marked, plane, record
from tests.world.planned import PlannedCluster
from tests.world.planners import plan_masters, plan_pool
from wdrip.models.api.conditions import Reason
from wdrip.models.observation.cluster import Discovery
from wdrip.models.observation.pools import PoolObservation
from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.decision import Act, Settled
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.pool_memory import PoolMemory, Stall
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.gates.machine_guards import guard_step

PAUSED, OUTDATED = machine(1), machine(2).model_copy(update={"spec": "old.old"})
STRATEGY = {"maxSurge": 0, "maxUnavailable": 2}


def plan(pool, other, health=Health.HEALTHY, joining=(), **remembered):
    nodes = [ready(PAUSED, health, paused=True), ready(other)]
    memory = marked(Memory(pools={"a": PoolMemory(**remembered)}), paused=["i-1"])
    found = ControlPlane(seen([pool], [PAUSED, other, *joining], nodes), memory, config(), record(NOW))
    return guard_step(found, plan_pool(found, pool, PoolObservation(), ZONES))


def test_the_check_of_a_paused_new_machine_holds_the_next_drain():
    assert plan(a_pool(2, strategy=STRATEGY), OUTDATED).reason_code == Reason.NODE_PAUSED


@pytest.mark.parametrize(("joining", "instance_id"), [((), ""), ((machine(3, minutes=1),), "i-3")])
def test_the_check_of_a_paused_new_machine_holds_no_launch_or_join(joining, instance_id):
    step = plan(a_pool(3, strategy=STRATEGY), OUTDATED, joining=joining)
    assert isinstance(step, Act), step
    assert [launch.instance_id for launch in step.target.launches] == [instance_id]


def test_a_broken_paused_machine_does_not_hide_missing_tags():
    untagged = machine(2).model_copy(update={"discovery": Discovery.BY_ID})
    assert plan(a_pool(2), machine(2), Health.UNHEALTHY).reason_code == Reason.NODE_PAUSED
    assert plan(a_pool(2), untagged, Health.UNHEALTHY).reason_code == Reason.TAGS_MISSING


def test_a_broken_paused_machine_does_not_hide_a_stopped_rollout():
    stall = Stall(at=NOW, message="pod web-0 is not Ready")
    wait = plan(a_pool(2, strategy=STRATEGY), OUTDATED, Health.UNHEALTHY, stall=stall)
    assert wait.reason_code == Reason.ROLLOUT_STOPPED


def test_a_broken_paused_machine_does_not_hide_the_deletion_of_a_protected_pool():
    pool = a_pool(2, deletionProtection=True).model_copy(update={"deleted": NOW})
    assert plan(pool, machine(2), Health.UNHEALTHY).reason_code == Reason.DELETION_PROTECTED


def plan_beside_a_master_that_was_paused_during_its_drain(replicas):
    cluster = PlannedCluster.of(3, replicas)
    master = cluster.masters()[0]
    cluster.cordon(master.node_name, True)
    cluster.nodes[master.node_name].paused = True
    drain = attempt(master.id, StepKind.DRAIN, Outcome.DONE, 0)
    return plan_masters(plane(cluster.look(), marked(Memory(attempts=(drain,)), paused=[master.id])))


def test_the_cordon_of_a_paused_master_is_no_pending_work_and_holds_no_scaling():
    assert plan_beside_a_master_that_was_paused_during_its_drain(3) == Settled()
    step = plan_beside_a_master_that_was_paused_during_its_drain(1)
    assert isinstance(step, Act), step
    assert step.step is not StepKind.UNCORDON
