"""wdrip destroys a local volume only with a user's consent."""

from datetime import timedelta

import pytest

from activities.pools import removal
from tests.activities.pools.hosting import EDIT, LOCAL
from wdrip.errors import PermanentError
from wdrip.models.api.conditions import Reason
from wdrip.models.observation.workload import HOSTNAME, ZONE
from wdrip.models.reconcile.attempt import Attempt
from wdrip.models.reconcile.decision import Settled
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.pools.machines import MAX_HELD

CSI = {"csi": {"driver": "local.example.com"}}
REPLICATED = {"deleteLocalVolumes": True}
HOST_PATH = {"hostPath": {"path": "/data"}}


def forbid():
    raise PermanentError("cannot list the volumes: Forbidden")


@pytest.mark.parametrize(
    ("source", "key"),
    [
        (LOCAL, HOSTNAME),
        (CSI, "topology.topolvm.io/node"),
        (CSI, "openebs.io/nodename"),
        (CSI, "shard"),
        (HOST_PATH, ""),
    ],
)
def test_rollout_holds_the_machine_with_data_until_a_user_consents(cluster, source, key):
    database, _ = cluster.start(2)
    cluster.add_database(database, source, key)
    cluster.apply(2, **EDIT)
    wait = cluster.run(3)
    assert (cluster.nodes() & set(cluster.old), len(cluster.machines()), cluster.evictions()) == (
        {database},
        2,
        [],
    )
    assert wait.reason_code == Reason.MACHINE_HELD
    assert "claim default/data-db of pod db-0" in cluster.status().message
    assert f"kubectl annotate node {database} wdrip/delete-local-volumes=true" in wait.message
    cluster.consent(database)
    assert cluster.run(3) == Settled()
    assert database not in cluster.nodes()
    assert "pv-data-db (claim default/data-db)" in cluster.details()


def test_pool_can_consent_for_all_its_machines(cluster):
    for number, node in enumerate(cluster.start(2)):
        cluster.add_database(node, name=f"db{number}")
    cluster.apply(2, drain={"deleteLocalVolumes": True}, **EDIT)
    assert (cluster.run(3), cluster.nodes() & set(cluster.old)) == (Settled(), set())


@pytest.mark.parametrize(("pools", "surge"), [("p", 1), ("p", 2), ("pqr", 1)])
def test_second_replica_keeps_its_volume_until_the_first_is_ready_again(cluster, pools, surge):
    size, spec = 3 // len(pools), EDIT | {"strategy": {"maxSurge": surge}, "drain": REPLICATED}
    for pool in pools:
        cluster.apply(size, pool)
    old = cluster.start(size)
    # Pools launch in parallel, so the oldest machine may belong to any of them.
    first = next(node for node in old if pools[0] in cluster.labels(node).values())
    cluster.add_replicated_database()
    for edit in ("first", "retry"):
        for pool in pools:
            cluster.apply(size, pool, id=edit, **spec)
        cluster.run(14)
        assert set(old) - cluster.nodes() == {first}


@pytest.mark.parametrize("recovers", [False, True])
def test_evicted_replica_keeps_its_volume_if_another_fails_meanwhile(cluster, monkeypatch, recovers):
    old = cluster.start(3, drain=REPLICATED)
    cluster.add_replicated_database()
    evict, list_pods, failed = cluster.api.evict, cluster.api.list_namespace_pods, []

    def evict_and_fail(namespace, pod):
        pods = cluster.pods_of("db")
        evicted = next(one for one in pods if one["metadata"]["name"] == pod)
        other = next(one for one in pods if one is not evicted)
        other["status"]["conditions"] = [{"type": "Ready", "status": "False"}]
        pending = evicted | {"spec": evicted["spec"] | {"nodeName": ""}, "status": {"phase": "Pending"}}
        failed.append((cluster.now, other, pending))
        return evict(namespace, pod)

    def list_with_pending(namespace):
        for since, other, _ in failed:
            if recovers and cluster.now > since:
                other["status"].pop("conditions", None)
        return [*list_pods(namespace), *(pending for _, _, pending in failed)]

    monkeypatch.setattr(cluster.api, "evict", evict_and_fail)
    monkeypatch.setattr(cluster.api, "list_namespace_pods", list_with_pending)
    cluster.apply(3, **EDIT, drain=REPLICATED)
    cluster.run(14)
    assert (len(set(old) - cluster.nodes()), cluster.cordoned()) == (int(recovers), set())
    assert ("stays while the replica" in cluster.details()) != recovers


def test_no_replica_is_evicted_if_the_volumes_become_unreadable_just_before_the_drain(cluster, monkeypatch):
    old = cluster.start(3, drain=REPLICATED)
    cluster.add_replicated_database()
    list_claims = removal.list_local_claims

    def list_while_forbidden(*arguments):
        with monkeypatch.context() as patch:
            patch.setattr(cluster.api, "list_volumes", forbid)
            return list_claims(*arguments)

    monkeypatch.setattr(removal, "list_local_claims", list_while_forbidden)
    cluster.apply(3, **EDIT, drain=REPLICATED)
    cluster.run(14)
    assert cluster.count(StepKind.SHRINK_POOL)
    assert (set(old) - cluster.nodes(), cluster.cordoned(), cluster.evictions()) == (set(), set(), [])


def test_ignored_preflight_takes_one_replica_at_a_time_if_the_pool_replicates(cluster):
    old = cluster.start(3, drain=REPLICATED)
    cluster.add_replicated_database()
    cluster.upgrade(ignores_nodes=True)
    assert cluster.run(3).reason_code == Reason.WAITING_FOR_WORKLOADS
    assert cluster.nodes() & set(old) == set(old[1:])


def test_rollout_goes_on_when_a_slow_replica_has_its_data_again(cluster):
    old = cluster.start(2)
    cluster.add_replicated_database()
    cluster.apply(2, drain=REPLICATED, **EDIT)
    assert cluster.run(14).reason_code == Reason.ROLLOUT_STOPPED
    cluster.apps["db"].starts_on = lambda _: True
    assert (cluster.run(5), cluster.nodes() & set(old)) == (Settled(), set())


@pytest.mark.parametrize("ignores_nodes", [False, True])
def test_upgrade_waits_for_consent_even_if_its_check_of_nodes_was_ignored(cluster, ignores_nodes):
    database, _ = cluster.start(2)
    cluster.add_database(database)
    cluster.upgrade(ignores_nodes=ignores_nodes)
    cluster.run(3)
    stage = cluster.stage()
    assert (stage.done, database in cluster.nodes(), "data-db" in stage.held) == (False, True, True)


def test_volume_that_is_bound_during_the_drain_saves_the_machine(cluster, monkeypatch):
    [node], evict = cluster.start(1), cluster.api.evict
    cluster.deploy("job", [node], restartPolicy="Never")
    monkeypatch.setattr(cluster.api, "evict", lambda *pod: cluster.add_volume("late", node) and evict(*pod))
    cluster.apply(1, **EDIT)
    assert cluster.run(4).reason_code == Reason.MACHINE_HELD
    assert (cluster.nodes(), cluster.cordoned()) == ({node}, set())


def test_volume_that_is_bound_after_the_decision_saves_the_system_disk(cluster, monkeypatch):
    node, ecs, replaced = cluster.start(2)[0], cluster.cloud.machines, []
    monkeypatch.setattr(ecs, "system_disk_gigabytes", lambda _: cluster.add_volume("late", node) and 40)
    monkeypatch.setattr(ecs, "replace_system_disk", lambda instance_id, *_: replaced.append(instance_id))
    cluster.set_ready(node, "False")
    decision = cluster.run(14)
    assert (cluster.count(StepKind.REPLACE_SYSTEM_DISK), replaced) == (1, [])
    assert decision.reason_code == Reason.MACHINE_HELD


def test_nothing_is_destroyed_while_volumes_cannot_be_read(cluster, monkeypatch):
    old = cluster.start(2)
    cluster.add_database(old[0], HOST_PATH, "")
    monkeypatch.setattr(cluster.api, "list_volumes", forbid)
    cluster.apply(2, **EDIT)
    assert cluster.run(2).reason_code == Reason.WORKLOAD_UNREADABLE
    cluster.set_ready(old[0], "False")
    cluster.run(12)
    assert (cluster.count(StepKind.REPLACE_SYSTEM_DISK), len(cluster.memory.held)) == (0, 1)
    assert cluster.nodes() > set(old)
    assert cluster.evictions() == []


@pytest.fixture
def held(cluster):
    """The Node of a database whose kubelet neither a restart nor a reboot has mended."""
    database = cluster.start(2)[0]
    cluster.add_database(database)
    cluster.set_ready(database, "False")
    assert cluster.run(12).reason_code == Reason.MACHINE_HELD
    return database


def test_broken_machine_is_restarted_rebooted_and_then_replaced_beside(cluster, held):
    cluster.run(70)
    assert [act.step for act in cluster.steps] == ["RestartServices", "Drain", "Reboot", "GrowPools"]
    status = cluster.status()
    assert (status.replicas, status.ready_replicas, cluster.evictions()) == (3, 2, [])
    assert "billed" in status.message


def test_broken_machine_goes_after_consent_and_the_history_names_the_volume(cluster, held):
    cluster.consent(held)
    cluster.run(3)
    assert held.rpartition(".")[2] not in cluster.machines()
    assert "pv-data-db" in cluster.details()


def test_host_path_volume_holds_a_broken_machine_after_its_pod_has_left(cluster):
    node = cluster.start(2)[0]
    cluster.add_database(node, HOST_PATH, "")
    cluster.set_ready(node, "False")
    cluster.run(1)
    cluster.api.pods, cluster.api.replicas["db"] = [], 0
    assert cluster.run(12).reason_code == Reason.MACHINE_HELD
    cluster.api.volumes = []
    assert (cluster.run(3), node in cluster.nodes()) == (Settled(), False)


def test_repaired_machine_stays_and_one_without_data_goes(cluster, held):
    cluster.set_ready(held, "True")
    assert (cluster.run(3), cluster.nodes(), cluster.cordoned()) == (Settled(), set(cluster.old), set())


def test_surplus_beside_a_repaired_machine_is_held(cluster, held):
    for number, node in enumerate(cluster.nodes() - {held}):
        cluster.add_database(node, name=f"other{number}")
    cluster.set_ready(held, "True")
    assert (cluster.run(3).reason_code, len(cluster.machines())) == (Reason.MACHINE_HELD, 3)
    cluster.apply(1)
    assert (cluster.run(3).reason_code, len(cluster.machines())) == (Reason.MACHINE_HELD, 3)


def test_held_machine_stops_neither_healing_nor_a_rollout(cluster, held):
    cluster.set_ready(cluster.old[1], "False")
    cluster.run(12)
    assert cluster.count(StepKind.REPLACE_SYSTEM_DISK) == 1
    cluster.apply(2, **EDIT)
    cluster.run(3)
    assert (cluster.status().up_to_date_replicas, held in cluster.nodes()) == (2, True)


def test_only_a_few_held_machines_of_a_pool_get_a_replacement(cluster):
    size = MAX_HELD + 1
    for number, node in enumerate(cluster.start(size)):
        cluster.add_database(node, name=f"db{number}")
        cluster.set_ready(node, "False")
        cluster.run(10)
    assert (len(cluster.memory.held), len(cluster.machines())) == (size, size + MAX_HELD)


def test_node_that_wdrip_deleted_releases_nothing(cluster, held):
    instance_id, times = held.rpartition(".")[2], dict.fromkeys(("started", "finished"), cluster.now)
    cluster.api.delete_node(held)
    cluster.memory = cluster.memory.record(
        Attempt(subject=instance_id, step=StepKind.DELETE_NODE, outcome="done", **times)
    )
    cluster.run(1)
    cluster.now += timedelta(days=2)
    assert (cluster.run(3).reason_code, instance_id in cluster.machines()) == (Reason.MACHINE_HELD, True)


def test_autoscaler_keeps_an_empty_machine_that_has_a_volume(cluster):
    node = cluster.start(2, autoscaling={"min": 0, "max": 2})[0]
    cluster.add_volume("unused", node)
    cluster.run(20)
    assert (cluster.nodes(), cluster.number(), cluster.count(StepKind.SHRINK_POOL)) == ({node}, 1, 1)
    assert "default/unused" in cluster.status().autoscaling_reason


def unmount_host_path_volume(cluster):
    """Return the Node on which the autoscaler saw a pod mount a hostPath volume. The pod is gone."""
    node, other = cluster.start(2, autoscaling={"min": 0, "max": 2})
    cluster.add_database(node, HOST_PATH, "")
    # Neither pod fits elsewhere, so neither Node is ever due for removal.
    cluster.deploy("web", [other], nodeSelector={HOSTNAME: other})
    cluster.pods_of("db")[0]["spec"]["nodeSelector"] = {HOSTNAME: node}
    cluster.run(20)
    cluster.api.pods, cluster.api.replicas["db"] = cluster.pods_of("web"), 0
    return node


def test_autoscaler_keeps_the_machine_of_a_host_path_volume_whose_pod_was_scaled_to_zero(cluster):
    node = unmount_host_path_volume(cluster)
    cluster.run(20)
    assert (node in cluster.nodes(), cluster.count(StepKind.SHRINK_POOL)) == (True, 0)
    cluster.api.volumes = []
    cluster.run(3)
    assert node not in cluster.nodes()


def test_history_names_a_host_path_volume_whose_pod_was_gone(cluster):
    node = unmount_host_path_volume(cluster)
    cluster.consent(node)
    cluster.run(20)
    assert node not in cluster.nodes()
    assert "pv-data-db (claim default/data-db)" in cluster.details()


@pytest.mark.parametrize("kind", ["zonal", "ephemeral", "released"])
def test_volume_without_local_data_holds_no_machine(cluster, kind):
    [node] = cluster.start(1)
    volumes = cluster.add_volume("data", node, CSI, ZONE if kind == "zonal" else HOSTNAME)
    if kind == "ephemeral":
        cluster.api.claims[0]["metadata"]["ownerReferences"] = [{"kind": "Pod", "controller": True}]
        cluster.deploy("web", [node], volumes=volumes)
    if kind == "released":
        cluster.api.volumes[0]["status"]["phase"] = "Released"
    cluster.apply(1, **EDIT)
    assert (cluster.run(3), node in cluster.nodes()) == (Settled(), False)


def test_idle_cluster_reads_neither_volumes_nor_pods(cluster, monkeypatch):
    cluster.add_database(cluster.start(2)[0])
    cluster.run(1)
    monkeypatch.setattr(cluster.api, "list_volumes", lambda: pytest.fail("it lists the volumes"))
    cluster.api.pods_read.clear()
    assert (cluster.run(2), cluster.api.pods_read) == (Settled(), [])
