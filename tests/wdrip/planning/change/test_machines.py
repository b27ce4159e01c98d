"""The plan, the preflight checks and the rollouts agree on which machines a change replaces."""

from collections import Counter

import pytest

from tests.wdrip.planning.change.clusters import NOW, apply, cluster, upgrade
from tests.wdrip.planning.change.upgrades import (
    AFTER,
    BEFORE,
    PATCH,
    machine,
    member,
    run_until,
    upgrading,
)
from wdrip import names
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.api.stored_objects import StoredObject, StoredObjects
from wdrip.models.backup.index import BackupIndex
from wdrip.models.change.transitions import finish_stage, stop_change
from wdrip.models.change_state.change import StageKind
from wdrip.models.cluster.digests import worker_tag
from wdrip.models.observation.cluster import ClusterObservation, NodePoolState
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.change.machines import with_machines
from wdrip.planning.change.preflight.scope import Scope
from wdrip.planning.change.rollback import plan_rollback
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.masters.rollout import masters_rollout
from wdrip.planning.pools.outdated import find_rollout

ROLLING = {"strategy": {"maxSurge": 1}}
POOLS = {
    "plain": {"infra": {"desiredCapacity": 2}},
    "rolling": {"infra": {"desiredCapacity": 2}, **ROLLING},
    "own-image": {"infra": {"desiredCapacity": 2, "imageId": "m-own"}, **ROLLING},
    # Its machines were launched before it had a `cpu`.
    "edited": {"infra": {"desiredCapacity": 2, "cpu": 16}, **ROLLING},
}
SPECS = {name: NodePoolSpec.model_validate(spec) for name, spec in POOLS.items()}


def launch(masters, workers):
    """Return a master for each record in `masters`, and a machine in every pool for each in `workers`."""
    machines = [machine(names.ROLE_MASTER, record, number) for number, record in enumerate(masters)]
    for name, spec in (SPECS | {"edited": SPECS["rolling"]}).items():
        for record in workers:
            worker = machine(names.ROLE_WORKER, record, len(machines))
            machines.append(worker.model_copy(update={"node_pool": name, "spec": worker_tag(record, spec)}))
    return machines


def roll_out(record, plan, machines):
    """Return the ids of the machines that the rollouts find due in any stage."""
    members = [member(one) for one in machines if one.role == names.ROLE_MASTER]
    observation = ClusterObservation(at=NOW, api=Health.HEALTHY, machines=machines, members=members, nodes=())
    due, record = set(), run_until(record, plan, plan.stages[0].kind)
    while record.stage_kind:
        plane = ControlPlane(observation, Memory(), record.config, record)
        if record.stage_kind is StageKind.ROLL_MASTERS:
            due.update(masters_rollout(plane).outdated)
        for name, spec in SPECS.items():
            rollout = find_rollout(plane, NodePoolState(name=name, desired=2, spec=spec))
            due.update(one.instance_id for one in rollout.due)
        record = finish_stage(record, NOW)
    return due


def assert_all_replace(expected, scope, plan, machines):
    """expected: the number of replaced machines by pool, and of `masters`."""
    due = roll_out(scope.record, plan, machines)
    assert Counter(one.node_pool or "masters" for one in machines if one.instance_id in due) == expected

    checked = [one for one in machines if scope.rollouts.replaces(one, SPECS.get(one.node_pool), Memory())]
    assert {one.instance_id for one in checked} == due
    assert scope.all_pools == ("plain" in expected)

    pools = [StoredObject(name=name, spec=spec) for name, spec in POOLS.items()]
    master_set = StoredObject(name="masters", spec={})
    objects = StoredObjects(cluster_uid="uid-1", seen=NOW, master_set=master_set, node_pools=pools)
    shown = with_machines(plan, scope.record, machines, Memory(), objects)
    counts = Counter({pool.name: pool.machines for pool in shown.pools}, masters=len(shown.masters))
    assert counts == Counter(expected)


@pytest.mark.parametrize(
    ("edits", "pools"),
    [
        ({"sans": ["api.example.com"]}, []),
        ({"iaas.image": "debian_12_1.vhd"}, ["rolling", "edited"]),
        ({"kubernetes.kubelet.maxPods": 50}, ["rolling", "own-image", "edited"]),
        ({"kubernetes.reserveResources": True}, ["rolling", "own-image", "edited"]),
        ({"kubernetes.version": "1.37.3"}, POOLS),
    ],
)
def test_a_changed_field(edits, pools):
    record = cluster()
    plan, expected = apply(record, edits), dict.fromkeys(["masters", *pools], 1)
    assert_all_replace(expected, Scope.of(record, plan.stages), plan, launch([record], [record]))


def test_a_resumed_upgrade_keeps_the_machines_that_are_up_to_date():
    running = upgrading(StageKind.ROLL_POOLS)
    record = stop_change(running, "failed", NOW, running.change.previous)
    plan, expected = upgrade(record, "1.37.3"), dict.fromkeys(POOLS, 1) | {"edited": 2}
    assert_all_replace(expected, Scope.of(record, plan.stages), plan, launch([AFTER], [BEFORE, AFTER]))


def test_a_rollback_keeps_the_machines_that_were_not_upgraded():
    record = upgrading(StageKind.ROLL_POOLS, PATCH)
    machines = launch([record], [BEFORE, record])
    plan = plan_rollback(record, machines, [member(machines[0])], BackupIndex(), NOW)
    expected = dict.fromkeys(["masters", *POOLS], 1) | {"edited": 2}
    assert_all_replace(expected, Scope.of_rollback(record, plan), plan, machines)


def test_the_plan_says_what_a_reservation_takes_from_pools_and_from_masters():
    notes = "\n".join(apply(cluster(), {"kubernetes.reserveResources": True}).notes)
    assert "a full pool needs more machines" in notes
    assert "cannot use the memory that a master reserves" in notes
