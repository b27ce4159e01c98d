"""What a set-up means for pools, changes and recoveries."""

from datetime import timedelta

import pytest

from activities.observation.pools import observe_pools
from activities.observation.workload import ApiView
from tests.activities.scripted import pool_item
from tests.wdrip.planning import pods_and_nodes
from tests.wdrip.planning.change.clusters import NOW, apply, carry_out, cluster, kinds
from tests.wdrip.planning.pools.observations import (
    ZONES,
    a_pool,
    attempt,
    grow_failed,
    machine,
    ready,
    removed,
    seen,
)
from tests.world.planes import list_joined, marked
from tests.world.planners import heal_workers, plan_pool
from wdrip.errors import InvalidInput
from wdrip.models.api.conditions import Reason
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.cluster.digests import DesiredSpecs, tag_with_new_disk, worker_tag
from wdrip.models.config.node_setup import NodeSetup
from wdrip.models.observation.cluster import Observed
from wdrip.models.observation.pools import PoolObservation
from wdrip.models.observation.workload import NodeTaint
from wdrip.models.reconcile.attempt import Outcome
from wdrip.models.reconcile.cause import Cause
from wdrip.models.reconcile.decision import Settled
from wdrip.models.reconcile.local_data import NodeData
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.pool_memory import PoolMemory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.change.machines import require_used_setups
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.machine_inventory import LookupResult, MachineInventory
from wdrip.planning.facts.symptoms import refresh_memory
from wdrip.planning.gates.machine_guards import plan_tags
from wdrip.planning.healing.holds import record_held
from wdrip.planning.pools.autoscaler.plan import plan_autoscaling
from wdrip.planning.pools.autoscaler.template import GPU
from wdrip.planning.pools.held import list_held
from wdrip.planning.pools.machines import classify_machines
from wdrip.planning.recovery.settings import merge_settings

NAMED = {"nodeSetup.named.gpu.revision": "r1", "nodeSetup.named.db.revision": "r2"}
RECORD = cluster(edits=NAMED)


def plan(setup, machines, *attempts):
    pool = a_pool(len(machines) or 1, setup=setup)
    memory = marked(Memory(attempts=attempts), joined=tuple(one.instance_id for one in machines))
    return plan_pool(
        ControlPlane(seen([pool], machines), memory, RECORD.config), pool, PoolObservation(), ZONES
    )


def test_pool_with_an_unknown_name_is_refused():
    wait = plan("gup", [])
    assert wait.reason_code == Reason.REFUSED
    assert "spec.setup" in wait.message and "gpu" in wait.message


def test_ready_machines_whose_setup_failed_are_removed():
    machines = [machine(number) for number in range(4)]
    failures = [grow_failed(one.instance_id, 1, cause=Cause(setup=True)) for one in machines]
    assert removed(plan("gpu", machines, *failures)) == ["i-0", "i-1", "i-2", "i-3"]


def test_interrupted_join_is_resumed_although_the_node_is_ready():
    young = [machine(1, minutes=12)]
    assert [launch.instance_id for launch in plan("gpu", young).target.launches] == ["i-1"]
    assert isinstance(plan("gpu", young, attempt("i-1", StepKind.GROW_POOLS, Outcome.DONE, 1)), Settled)
    assert isinstance(plan("gpu", [machine(1)]), Settled)


WITH_DISK = machine(1).model_copy(update={"data_disks": 1})
MOUNTED = {"mountPath": "/mnt/data"}


def after_failed_rejoin(health, use, *, consent=False):
    """Return the control plane after three joins with a new system disk have failed in the set-up."""
    pool = a_pool(1, infra={"dataDisks": [{"size": "40G", "type": "cloud_essd", **use}]})
    node = ready(WITH_DISK, health, delete_local_volumes=consent)
    observation = seen([pool], [WITH_DISK], [node], node_data={node.name: NodeData()})
    done = [attempt("i-1", step, Outcome.DONE, 20) for step in (StepKind.DRAIN, StepKind.REPLACE_SYSTEM_DISK)]
    joins = [
        attempt("i-1", StepKind.JOIN_WORKER, Outcome.FAILED, ago, cause=Cause(setup=True))
        for ago in (9, 6, 3)
    ]
    memory = Memory(attempts=(*done, *joins), first_seen={"unready/i-1": WITH_DISK.created})
    memory = record_held(ControlPlane(observation, refresh_memory(memory, observation), RECORD.config))
    return ControlPlane(observation, memory, RECORD.config)


def deletes(plane):
    pool = plane.observation.node_pools[0]
    decisions = heal_workers(plane), plan_pool(plane, pool, PoolObservation(), ZONES)
    return any(
        getattr(one, "step", None) in (StepKind.DELETE_MACHINE, StepKind.SHRINK_POOL) for one in decisions
    )


@pytest.mark.parametrize("health", [Health.HEALTHY, Health.UNHEALTHY])
def test_failed_rejoin_deletes_a_mounted_data_disk_only_with_consent(health):
    plane = after_failed_rejoin(health, MOUNTED)
    assert not deletes(plane)
    (notice,) = list_held(plane, plane.observation.node_pools[0])
    assert "data disks" in notice.message and "kubectl annotate" in notice.message
    later = plane.observation.model_copy(update={"at": plane.at + timedelta(days=3)})
    assert not deletes(ControlPlane(later, refresh_memory(plane.memory.at(later.at), later), RECORD.config))
    assert deletes(after_failed_rejoin(health, MOUNTED, consent=True))
    assert deletes(after_failed_rejoin(health, {"containerStorage": True}))


def test_tag_of_the_data_disks_is_restored_if_it_alone_is_lost():
    before = seen([a_pool(1)], [WITH_DISK])
    memory = refresh_memory(Memory(), before)
    machines = MachineInventory(before.at, RECORD, memory, [machine(1)], None, None).machines(LookupResult())
    step = plan_tags(ControlPlane(seen([a_pool(1)], machines), memory, RECORD.config))
    assert step.target.instance_ids == ("i-1",)


def test_wait_for_a_join_includes_the_time_of_the_setup():
    pool, memory = a_pool(1), Memory(attempts=(attempt("i-1", StepKind.GROW_POOLS, Outcome.DONE, 1),))
    plane = ControlPlane(seen([pool], [machine(1, minutes=12)], []), memory, RECORD.config)
    assert plan_pool(plane, pool, PoolObservation(), ZONES).until == plane.at + timedelta(minutes=3)


@pytest.mark.parametrize("taints", [(), (NodeTaint(key="starting", value="", effect="NoSchedule"),)])
@pytest.mark.parametrize(("join_minutes", "is_overdue"), [(1, True), (4, False)])
def test_gpus_and_startup_taints_get_the_time_that_the_setup_took(taints, join_minutes, is_overdue):
    pool, new = a_pool(1, setup="gpu", autoscaling={"min": 0, "max": 5}), machine(1, minutes=12)
    new, node = new.model_copy(update={"instance_type": "gpu"}), pods_and_nodes.node(new.node_name, "a")
    with_gpu, earlier = {**node.allocatable, GPU: 1}, new.created - timedelta(hours=1)
    update = {"taints": taints, "allocatable": with_gpu} if taints else {}
    node = node.model_copy(update={"created": new.created, "ready_since": new.created, **update})
    pod = pods_and_nodes.pod("train", requests={GPU: 1}, unschedulable_since=earlier)
    join = attempt("i-1", StepKind.GROW_POOLS, Outcome.DONE, 12 - join_minutes)
    known = PoolMemory(
        shape=pool.spec_digest, generation=2, instance_type="gpu", gpus=1, measured=with_gpu, opened=earlier
    )
    memory = Memory(attempts=(join.model_copy(update={"started": new.created}),), pools={"a": known})
    observation = seen([pool], [new])
    view = ApiView(
        observation.nodes, None, (pool,), (), frozenset(), (), node_capacities=(node,), pods=(pod,)
    )
    pools, workload = observe_pools(None, RECORD, memory, observation, view)
    observed = Observed(observation=observation, pools=pools, workload=workload)
    decision = plan_autoscaling(observed, memory, RECORD.config)["a"]
    assert (decision.desired, bool(decision.unplaced)) == (1, is_overdue)


def test_new_memory_does_not_take_a_machine_in_its_setup_for_joined():
    observation = seen([a_pool(2)], [machine(1, minutes=12), machine(2)], [])
    assert list_joined(refresh_memory(Memory(), observation, {}, timedelta(minutes=5))) == {"i-2"}


def test_join_that_fails_slowly_is_given_up():
    config = cluster(edits=NAMED | {"nodeSetup.timeoutSeconds": 1800}).config
    joins = tuple(attempt("i-1", StepKind.JOIN_WORKER, Outcome.FAILED, ago) for ago in (64, 32, 0))
    assert ControlPlane(seen([], []), Memory(attempts=joins), config).has_given_up(
        "i-1", StepKind.JOIN_WORKER
    )


def test_named_setup_outdates_only_the_pools_that_use_it():
    change = apply(RECORD, NAMED | {"nodeSetup.named.gpu.revision": "r3"})
    assert kinds(change) == "WriteConfig RollPools"
    after = carry_out(RECORD, change)
    for name in ("gpu", "db", None):
        pool, specs = a_pool(1, setup=name).spec, DesiredSpecs.of(after)
        assert specs.is_behind_cluster(worker_tag(RECORD, pool), pool) == (name == "gpu")
        healed = tag_with_new_disk(after, worker_tag(after, pool), master=False)
        assert not specs.is_behind_cluster(healed, pool)


def test_name_that_a_pool_uses_cannot_be_removed():
    master_set = {"metadata": {"name": "masters"}, "spec": {"replicas": 1}}
    objects = StoredObjects.of(RECORD.uid, NOW, master_set, [pool_item(setup="gpu")])
    with pytest.raises(InvalidInput, match="NodePool p uses it"):
        require_used_setups(RECORD.config.node_setup, NodeSetup(), objects)


@pytest.mark.parametrize(("uid", "revisions"), [(RECORD.uid, {"own"}), ("another", {"own", "r2"})])
def test_only_another_clusters_backup_adds_setups(uid, revisions):
    target = cluster(edits={"nodeSetup.named.gpu.revision": "own"})
    settings = merge_settings(target, RECORD.model_copy(update={"uid": uid}), encrypted=False, packages=())
    assert settings.applied_to(target).config.node_setup.revisions == revisions


@pytest.mark.parametrize("has_node", [True, False])
def test_a_join_is_resumed_after_its_deadline_if_a_lost_master_has_delayed_it(has_node):
    late = [machine(1, minutes=60)]
    join = attempt("i-master", StepKind.JOIN_CONTROL_PLANE, Outcome.DONE, 1).model_copy(update={"group": ""})
    memory = Memory().record(join).model_copy(update={"attempts": ()})
    observation = seen([a_pool(1)], late, [ready(late[0])] if has_node else [])
    found = classify_machines(ControlPlane(observation, memory, RECORD.config), "a")
    assert found.joining == tuple(late)
