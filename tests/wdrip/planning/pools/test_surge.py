"""A blocked rollout gives up a surge machine only if a pending pod's disk can then get its place."""

import pytest

from tests.wdrip.planning.pods_and_nodes import NOW, ago, node, pod
from tests.wdrip.planning.pools.observations import ZONES, a_pool, attempt, grow_failed, machine, seen
from tests.world.planes import config, record
from tests.world.planners import plan_pool
from wdrip.models.base.refusal import Refusal, RefuserKind
from wdrip.models.observation.pools import PoolObservation
from wdrip.models.observation.workload import HOSTNAME, ZONE, Requirement, Selector, VolumeState, Workload
from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.cause import Cause
from wdrip.models.reconcile.decision import Act
from wdrip.models.reconcile.machine import KnownMachine
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.pool_memory import PoolMemory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.pools.disk_zones import simulate_move
from wdrip.planning.pools.spare_nodes import find_spare_nodes, find_surplus_nodes
from wdrip.planning.workloads.volumes import VolumeLocations

DISK_ZONE = ZONES[1]
OLD = [machine(number, minutes=900 - number).model_copy(update={"spec": "old.old"}) for number in (1, 2, 3)]
SURGE = machine(4, minutes=50)
LAUNCHED = attempt("i-4", StepKind.GROW_POOLS, Outcome.DONE, 47, replaces="i-1", rollout=True)
SOLD_OUT = grow_failed(f"a/{DISK_ZONE}", 55, only_in=DISK_ZONE)
DRAIN_FAILED = attempt("i-1", StepKind.SHRINK_POOL, Outcome.FAILED, 1)
CORDON_REFUSED = DRAIN_FAILED.model_copy(
    update={"not_deletable": True, "cause": Cause(refusal=Refusal(next(iter(RefuserKind)), "guard", "no"))}
)


def only_on(label, value):
    return (Selector(requirements=(Requirement(key=label, operator="In", values=(value,)),)),)


def is_surge_removed(attempts=(LAUNCHED, DRAIN_FAILED), pods=(), volumes=(), others=OLD, **faults):
    pool = a_pool(3, strategy={"maxSurge": 1}, drain={"deleteLocalVolumes": True})
    machines = [*others, SURGE]
    nodes = tuple(
        node(one.node_name, labels={ZONE: one.zone_id, HOSTNAME: one.node_name}) for one in machines
    )
    db = pod("db", 500, owner="StatefulSet", claims=("db",), volumes=(only_on(ZONE, DISK_ZONE),))
    data = {one.name: VolumeLocations(nodes, volumes).find_data(one.name, ()) for one in nodes}
    lost = KnownMachine(
        role="worker", node_pool="a", zone_id=DISK_ZONE, created=ago(days=2), seen=ago(hours=1)
    )
    memory = Memory(attempts=attempts, machines={"i-9": lost}, pools={"a": PoolMemory()})
    observation = seen([pool], machines, node_data=data, bucket_reachable=True, **faults)
    plane = ControlPlane(observation, memory, config(), record(NOW))
    move = simulate_move(plane, pool, Workload(nodes=nodes, pods=(db, *pods), volumes=volumes))
    spare, _ = find_spare_nodes(plane, pool, move, {DISK_ZONE}, autoscaled=False)
    surplus = find_surplus_nodes(plane, pool, move, spare)
    facts = PoolObservation(
        disk_waits=move.waits, disk_zones=(DISK_ZONE,), spare_nodes=spare, surplus_nodes=surplus
    )
    decision = plan_pool(plane, pool, facts, ZONES)
    return isinstance(decision, Act) and decision.target.instance_ids == (SURGE.instance_id,)


@pytest.mark.parametrize(
    "attempts", [(LAUNCHED, DRAIN_FAILED), (LAUNCHED, CORDON_REFUSED), (SOLD_OUT, LAUNCHED, DRAIN_FAILED)]
)
def test_the_surge_machine_of_a_failed_removal_makes_room(attempts):
    assert is_surge_removed(attempts)


def test_a_sold_out_zone_costs_no_further_machine_if_the_rollout_would_never_stop():
    assert not is_surge_removed((SOLD_OUT, LAUNCHED, CORDON_REFUSED))


def test_a_surge_machine_with_a_local_volume_stays_despite_consent():
    terms = only_on(HOSTNAME, SURGE.node_name)
    assert not is_surge_removed(
        volumes=(VolumeState(name="pv", claim="default/q", storage="node", terms=terms),)
    )


def test_the_surge_machine_stays_if_no_other_machine_could_leave_for_the_disks_machine():
    protected = [pod(f"on-{one.instance_id}", node=one.node_name, safe_to_evict=False) for one in OLD]
    assert not is_surge_removed(pods=protected)


def test_the_surge_machine_stays_while_no_machine_can_join():
    assert not is_surge_removed(join_problem="cluster-info is missing")


def test_the_surge_machine_makes_room_although_the_pool_has_a_newer_machine():
    assert is_surge_removed(others=[*OLD[:2], machine(5, minutes=20)])
