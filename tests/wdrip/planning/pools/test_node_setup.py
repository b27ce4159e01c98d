"""What a set-up means for pools, changes and recoveries."""

import pytest

from tests.activities.scripted import pool_item
from tests.wdrip.planning.change.clusters import NOW, apply, carry_out, cluster, kinds
from tests.wdrip.planning.pools.observations import (
    ZONES,
    a_pool,
    attempt,
    grow_failed,
    machine,
    removed,
    seen,
)
from wdrip.errors import InvalidInput
from wdrip.models.api.conditions import Reason
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.cluster.digests import DesiredSpecs, tag_with_new_disk, worker_tag
from wdrip.models.config.node_setup import NodeSetup
from wdrip.models.observation.workload import PoolObservation
from wdrip.models.reconcile.cause import Cause
from wdrip.models.reconcile.decision import Settled
from wdrip.models.reconcile.memory import Memory, Outcome
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.change.machines import require_used_setups
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.pools.scale import plan_pool
from wdrip.planning.recovery.settings import merge_settings

NAMED = {"nodeSetup.named.gpu.revision": "r1", "nodeSetup.named.db.revision": "r2"}
RECORD = cluster(edits=NAMED)


def plan(setup, machines, *attempts):
    pool = a_pool(len(machines) or 1, setup=setup)
    memory = Memory(attempts=attempts, joined=tuple(one.instance_id for one in machines))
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
