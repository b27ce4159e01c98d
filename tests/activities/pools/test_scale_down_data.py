"""A request for fewer machines, or for another one, is no consent to the loss of local data."""

import pytest

from tests.activities.pools.hosting import LOCAL
from tests.activities.scripted import budget_item
from wdrip import names
from wdrip.errors import PermanentError
from wdrip.models.api.conditions import Reason
from wdrip.models.api.node_pool import PoolPhase
from wdrip.models.observation.workload import HOSTNAME
from wdrip.models.reconcile.decision import Settled
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.topology import instance_of
from wdrip.planning.pools.held import list_held
from wdrip.planning.pools.machines import MAX_HELD


def forbid():
    raise PermanentError("cannot list the volumes: Forbidden")


def delete_pool(cluster):
    cluster.api.pools["p"]["metadata"]["deletionTimestamp"] = cluster.now.isoformat()


def tag(cluster, node):
    cluster.cloud.machines.tag_instances([instance_of(node)], {names.TAG_DELETE_LOCAL_VOLUMES: "true"})


def consent_for_pool(cluster, _node):
    cluster.api.pools["p"]["spec"]["drain"] = {"deleteLocalVolumes": True}


def reported(cluster):
    plane, _, _ = cluster._observe()
    return {wait.subject for pool in plane.observation.node_pools for wait in list_held(plane, pool)}


emptying = pytest.mark.parametrize(
    "empty",
    [
        lambda cluster: cluster.apply(0),
        lambda cluster: cluster.apply(None, autoscaling={"min": 0, "max": 0}),
        delete_pool,
    ],
    ids=["size", "max", "deletion"],
)


@emptying
@pytest.mark.parametrize("consent", [lambda cluster, node: cluster.consent(node), tag, consent_for_pool])
def test_database_keeps_running_in_an_emptied_pool_until_consent(cluster, empty, consent):
    *_, database = cluster.start(3)
    cluster.add_database(database)
    empty(cluster)
    assert cluster.run(30).reason_code == Reason.MACHINE_HELD
    assert (cluster.nodes(), cluster.cordoned(), cluster.evictions()) == ({database}, set(), [])
    assert (cluster.count(StepKind.SHRINK_POOL), reported(cluster)) == (1, {instance_of(database)})
    assert "claim default/data-db of pod db-0" in cluster.status().message
    consent(cluster, database)
    cluster.run(0)
    assert not cluster.machines()
    assert "pv-data-db (claim default/data-db)" in cluster.details()


def test_deleted_pool_keeps_its_finalizer_while_it_has_a_held_machine(cluster):
    [database] = cluster.start(1)
    cluster.add_database(database)
    delete_pool(cluster)
    cluster.run(5)
    assert (cluster.status().phase, cluster.steps) == (PoolPhase.DELETING, [])
    cluster.consent(database)
    cluster.run(1)
    assert cluster.count(StepKind.RELEASE_POOL)


@emptying
def test_broken_machine_stays_held_when_its_pool_is_emptied(cluster, empty):
    database = cluster.start(2)[0]
    cluster.add_database(database)
    cluster.set_ready(database, "False")
    cluster.run(12)
    empty(cluster)
    assert (cluster.run(5).reason_code, cluster.nodes()) == (Reason.MACHINE_HELD, {database})
    tag(cluster, database)
    cluster.run(3)
    assert not cluster.machines()


@emptying
def test_no_machine_goes_while_the_volumes_cannot_be_read(cluster, monkeypatch, empty):
    old = cluster.start(2)
    empty(cluster)
    with monkeypatch.context() as patch:
        patch.setattr(cluster.api, "list_volumes", forbid)
        assert "it may have local data (cannot list the volumes" in cluster.run(30).message
        assert (cluster.nodes(), len(reported(cluster))) == (set(old), 2)
    cluster.run(1)
    assert not cluster.machines()


def test_lower_size_removes_machines_without_data_and_holds_only_the_surplus(cluster):
    empty, *others = cluster.start(4)
    cluster.deploy("web", [empty])
    for number, node in enumerate(others):
        cluster.add_volume(f"data-{number}", node)
    cluster.apply(3)
    assert (cluster.run(2), cluster.nodes()) == (Settled(), set(others))
    cluster.apply(1)
    assert (cluster.run(2).subject in reported(cluster), len(reported(cluster))) == (True, 2)
    cluster.consent(others[0])
    cluster.run(2)
    assert (cluster.nodes(), len(reported(cluster))) == (set(others[1:]), 1)
    cluster.apply(2)
    assert (cluster.run(2), reported(cluster), cluster.count(StepKind.GROW_POOLS)) == (Settled(), set(), 0)


def test_lower_size_does_not_fall_back_to_the_machine_with_data(cluster):
    old = cluster.start(2)
    cluster.add_database(old[0])
    cluster.deploy("web", old[1:])
    cluster.api.budgets = [budget_item("web", 0, app="web")]
    cluster.apply(1, drain={"timeoutSeconds": 60})
    assert (cluster.run(4).reason_code, cluster.nodes()) == (Reason.DRAIN_BLOCKED, set(old))


@emptying
def test_volume_that_is_bound_during_the_drain_saves_the_machine(cluster, monkeypatch, empty):
    [node], evict = cluster.start(1), cluster.api.evict
    cluster.deploy("job", [node], restartPolicy="Never")
    monkeypatch.setattr(cluster.api, "evict", lambda *pod: cluster.add_volume("late", node) and evict(*pod))
    empty(cluster)
    assert cluster.run(4).reason_code == Reason.MACHINE_HELD
    assert (cluster.nodes(), cluster.cordoned()) == ({node}, set())


@emptying
def test_interrupted_drain_of_a_held_machine_is_undone(cluster, empty):
    [database] = cluster.start(1)
    cluster.add_database(database)
    cluster.api.set_unschedulable(database, True)
    empty(cluster)
    assert (cluster.run(3).reason_code, cluster.cordoned()) == (Reason.MACHINE_HELD, set())


@emptying
def test_held_machine_of_an_emptied_pool_delays_no_upgrade(cluster, empty):
    cluster.apply(1, "q")
    cluster.start(1)
    [database] = (node for node in cluster.nodes() if instance_of(node) in cluster.machines())
    cluster.add_database(database)
    empty(cluster)
    cluster.upgrade()
    cluster.run(5)
    assert (cluster.stage().done, cluster.nodes() & set(cluster.old)) == (True, {database})


@pytest.mark.parametrize(("source", "key"), [(LOCAL, HOSTNAME), ({"hostPath": {"path": "/data"}}, "")])
def test_deleted_node_is_replaced_at_once_and_its_machine_is_held_until_it_has_the_tag(cluster, source, key):
    database, other = cluster.start(2)
    cluster.add_database(database, source, key)
    cluster.run(6)
    cluster.api.delete_node(database)
    cluster.run(2)
    assert len(cluster.nodes() - {other}) == 1
    wait = cluster.run(90)
    assert [act.step for act in cluster.steps] == [StepKind.GROW_POOLS]
    assert "claim default/data-db" in wait.message
    assert f"`wdrip release c1 {instance_of(database)}`" in wait.message
    tag(cluster, database)
    assert (cluster.run(1), instance_of(database) in cluster.machines()) == (Settled(), False)
    assert "pv-data-db" in cluster.details()


def test_deleted_node_stays_held_when_its_volume_is_deleted_so_that_the_pod_can_start_elsewhere(cluster):
    database, _ = cluster.start(2)
    cluster.add_database(database)
    cluster.run(1)
    cluster.api.delete_node(database)
    cluster.run(3)
    cluster.api.volumes, cluster.api.claims = [], []
    assert cluster.run(90).subject == instance_of(database)


@pytest.mark.parametrize(
    "request_removal",
    [lambda cluster: cluster.apply(0), delete_pool, lambda one: one.api.delete_node(one.old[0])],
)
def test_host_path_of_a_pod_holds_its_machine_like_a_volume(cluster, request_removal):
    [node] = cluster.start(1)
    cluster.deploy("db", [node], volumes=[{"name": "data", "hostPath": {"path": "/srv/db"}}])
    cluster.pods_of("db")[0]["spec"]["containers"][0]["volumeMounts"] = [{"name": "data", "mountPath": "/db"}]
    cluster.run(1)
    request_removal(cluster)
    assert "hostPath /srv/db" in cluster.run(10).message
    tag(cluster, node)
    cluster.run(1)
    assert (instance_of(node) in cluster.machines(), "/srv/db" in cluster.details()) == (False, True)


def test_deleted_node_without_data_goes_at_once_beside_a_database(cluster):
    database, empty = cluster.start(2)
    cluster.add_database(database)
    cluster.api.delete_node(empty)
    assert (cluster.run(3), instance_of(empty) in cluster.machines()) == (Settled(), False)


def test_deleted_node_is_held_while_the_volumes_cannot_be_read(cluster, monkeypatch):
    node = cluster.start(2)[0]
    cluster.api.delete_node(node)
    monkeypatch.setattr(cluster.api, "list_volumes", forbid)
    assert (cluster.run(5).subject, len(cluster.machines())) == (instance_of(node), 3)


def test_every_deleted_node_gets_a_replacement_and_no_machine_is_destroyed(cluster):
    cluster.start(1)
    for number in range(MAX_HELD + 1):
        [node] = cluster.nodes()
        cluster.add_volume(f"data-{number}", node)
        cluster.api.delete_node(node)
        cluster.run(5)
    assert (len(cluster.nodes()), len(reported(cluster))) == (1, MAX_HELD + 1)
    assert len(cluster.machines()) == MAX_HELD + 2
