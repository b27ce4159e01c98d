"""What a pod writes to a `hostPath` holds its machine, also after the pod is gone."""

from dataclasses import replace
from datetime import timedelta

import pytest

from activities.machine.local_data import read_cluster_data, read_node_data
from activities.observation import mounts
from activities.store.memory import write_memory
from tests.activities.pools.hosting import EDIT
from tests.activities.scripted import pod_item
from wdrip.errors import PermanentError
from wdrip.models.api.conditions import Reason
from wdrip.models.reconcile.decision import Settled
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.models.reconcile.stored_memory import StoredMemory
from wdrip.models.reconcile.system_events import SystemEvent, SystemEvents
from wdrip.planning.facts.topology import instance_of

DATA = "hostPath /srv/db of pod default/db"


def add_writer(cluster, node, path="/srv/db", name="db", owner="StatefulSet"):
    pod = pod_item(name, node)
    pod["metadata"]["ownerReferences"][0]["kind"] = owner
    pod["spec"]["volumes"] = [{"name": "data", "hostPath": {"path": path}}]
    pod["spec"]["containers"] = [{"name": "c", "volumeMounts": [{"name": "data"}]}]
    cluster.api.pods.append(pod)


def start_with_data(cluster, *, pod_stays, **spec):
    """Return the Node with the data. A pod that goes is seen only while no machine is about to be removed."""
    node = cluster.start(2, **spec)[0]
    add_writer(cluster, node)
    if not pod_stays:
        cluster.run(1)
        cluster.api.pods = []
    return node


def announce(cluster, monkeypatch, node, kind):
    when = cluster.now + timedelta(hours=24)
    event = SystemEvent(instance_id=instance_of(node), type=kind, status="Scheduled", not_before=when)
    events = SystemEvents(read=cluster.now, events=(event,))
    monkeypatch.setattr("activities.observation.cluster.read_system_events", lambda *_: events)


def forbid(*_, **__):
    raise PermanentError("cannot list: Forbidden")


@pytest.mark.parametrize("pod_stays", [True, False])
def test_healing_reboots_the_machine_and_then_holds_it_until_a_user_consents(cluster, pod_stays):
    node = start_with_data(cluster, pod_stays=pod_stays)
    cluster.set_ready(node, "False")
    wait = cluster.run(15)
    assert (wait.reason_code, DATA in wait.message) == (Reason.MACHINE_HELD, True)
    assert (cluster.count(StepKind.REBOOT), cluster.count(StepKind.REPLACE_SYSTEM_DISK)) == (1, 0)
    assert (instance_of(node) in cluster.machines(), cluster.evictions()) == (True, [])
    cluster.consent(node)
    assert (cluster.run(3), instance_of(node) in cluster.machines()) == (Settled(), False)


@pytest.mark.parametrize("pod_stays", [True, False])
def test_rollout_holds_the_machine(cluster, pod_stays):
    node = start_with_data(cluster, pod_stays=pod_stays)
    cluster.apply(2, **EDIT)
    assert DATA in cluster.run(3).message
    assert cluster.nodes() & set(cluster.old) == {node}


def test_autoscaler_keeps_the_machine_after_the_pod_is_gone(cluster):
    node = start_with_data(cluster, pod_stays=False, autoscaling={"min": 0, "max": 2})
    cluster.run(20)
    assert cluster.nodes() == {node}


@pytest.mark.parametrize(("path", "owner"), [("/var/log", "DaemonSet"), ("/srv/db", "Job")])
def test_logs_and_a_job_that_is_gone_hold_no_machine(cluster, path, owner):
    add_writer(cluster, cluster.start(1)[0], path, owner=owner)
    cluster.run(1)
    cluster.api.pods = [] if owner == "Job" else cluster.api.pods
    cluster.apply(1, **EDIT)
    assert (cluster.run(3), cluster.nodes() & set(cluster.old)) == (Settled(), set())


@pytest.mark.parametrize(("path", "is_held"), [("/var/log/kafka/topics", True), ("/var/log/kafka2", False)])
def test_log_directory_holds_the_machine_if_it_is_on_a_data_disk(cluster, path, is_held):
    cluster.apply(1)
    infra = cluster.api.pools["p"]["spec"]["infra"]
    infra["dataDisks"] = [{"size": "20G", "type": "cloud_essd", "mountPath": "/var/log/kafka/"}]
    cluster.run(2)
    (node,) = cluster.nodes()
    add_writer(cluster, node, path)
    infra["desiredCapacity"] = 0
    cluster.run(3)
    assert (node in cluster.nodes()) is is_held


@pytest.mark.parametrize("has_consent", [False, True])
@pytest.mark.parametrize("is_persistent_volume", [False, True])
def test_machine_with_data_awaits_a_planned_reboot(cluster, monkeypatch, is_persistent_volume, has_consent):
    node = cluster.start(2)[0]
    cluster.add_database(node) if is_persistent_volume else add_writer(cluster, node)
    if has_consent:
        cluster.consent(node)
    announce(cluster, monkeypatch, node, "SystemMaintenance.Reboot")
    assert (cluster.run(10), cluster.steps) == (Settled(), [])


def test_machine_without_data_is_replaced_before_a_planned_reboot(cluster, monkeypatch):
    with_data, node = cluster.start(2)
    add_writer(cluster, with_data)
    announce(cluster, monkeypatch, node, "SystemMaintenance.Reboot")
    assert (cluster.run(10), cluster.nodes() & set(cluster.old)) == (Settled(), {with_data})


def test_machine_with_data_is_reported_if_ecs_plans_its_deletion(cluster, monkeypatch):
    node = start_with_data(cluster, pod_stays=False)
    announce(cluster, monkeypatch, node, "SystemFailure.Delete")
    assert (cluster.run(10).reason_code, cluster.steps) == (Reason.MACHINE_HELD, [])


def test_data_is_known_without_the_node_and_without_the_api_server(cluster):
    node = start_with_data(cluster, pod_stays=False)
    empty, clients, record = cluster.old[1], cluster.cloud.clients(), cluster.record
    stored = StoredMemory(cluster_uid=record.uid, version=1, at=cluster.now, memory=cluster.memory)
    write_memory(clients, record.key, stored)
    cluster.api.delete_node(node)
    for failures in (0, 100):
        cluster.api.down = failures
        data = read_cluster_data(clients, record, [node, empty, "10.0.0.9.i-unseen"])
        assert ([volume.describe() for volume in data[node].volumes], data[empty].volumes) == ([DATA], ())
        assert {bool(found.unknown) for found in data.values()} == {bool(failures)}


def test_failed_read_still_names_the_remembered_data(cluster, monkeypatch):
    node = start_with_data(cluster, pod_stays=False)
    monkeypatch.setattr(cluster.api, "list_pods", forbid)
    data = read_node_data(cluster.api, node, cluster.memory.local_data[node])
    assert ([volume.describe() for volume in data.volumes], data.unknown) == (
        [DATA],
        "cannot list: Forbidden",
    )


def test_only_the_pods_of_nodes_with_other_pods_than_before_are_read(cluster):
    node = cluster.start(3)[1]
    cluster.api.pods_read.clear()
    cluster.deploy("web", [node])
    assert (cluster.run(10), cluster.api.pods_read, cluster.api.pod_lists_from_etcd) == (Settled(), [node], 0)


def test_one_survey_sees_the_data_on_all_nodes_of_a_large_cluster(cluster, monkeypatch):
    nodes = cluster.start(5)
    monkeypatch.setattr(mounts, "MAX_SURVEYED", 2)
    for number, node in enumerate(nodes):
        add_writer(cluster, node, name=f"db{number}")
    cluster.api.pods_read.clear()
    cluster.run(1)
    assert (all(cluster.memory.local_data[node] for node in nodes), cluster.api.pods_read) == (True, [""])


def test_without_a_list_of_all_pods_nodes_are_surveyed_in_parts_and_cordoned_ones_first(cluster, monkeypatch):
    nodes, list_pods = cluster.start(5), cluster.api.list_pods
    monkeypatch.setattr(cluster.api, "list_pods", lambda node="", **_: list_pods(node) if node else forbid())
    monkeypatch.setattr(mounts, "MAX_SURVEYED", 2)
    for number, node in enumerate(nodes):
        add_writer(cluster, node, name=f"db{number}")
    cluster.api.set_unschedulable(nodes[-1], True)
    cluster.api.pods_read.clear()
    cluster.run(4)
    assert (len(cluster.api.pods_read), cluster.api.pods_read[0]) == (2, nodes[-1])
    cluster.run(8)
    assert sorted(cluster.api.pods_read) == sorted(nodes)
    assert all(cluster.memory.local_data[node] for node in nodes)


def test_failed_survey_delays_nothing_and_is_repeated(cluster, monkeypatch):
    node = start_with_data(cluster, pod_stays=True)
    with monkeypatch.context() as patch:
        patch.setattr(cluster.api, "list_pods", forbid)
        assert (cluster.run(2), cluster.memory.local_data[node]) == (Settled(), ())
    cluster.run(1)
    assert [volume.describe() for volume in cluster.memory.local_data[node]] == [DATA]


def test_claim_counts_as_local_only_until_its_volume_can_be_read(cluster, monkeypatch):
    node = cluster.start(1)[0]
    cluster.add_database(node, {"nfs": {}}, "")
    with monkeypatch.context() as patch:
        patch.setattr(cluster.api, "list_volumes", forbid)
        cluster.run(1)
    assert [volume.claim for volume in cluster.memory.local_data[node]] == ["default/data-db"]
    cluster.run(1)
    assert cluster.memory.local_data[node] == ()


def test_deleted_persistent_volume_is_forgotten_within_an_hour(cluster):
    node = cluster.start(1)[0]
    cluster.add_database(node)
    cluster.run(1)
    assert [volume.name for volume in cluster.memory.local_data[node]] == ["pv-data-db"]
    cluster.api.pods, cluster.api.replicas["db"], cluster.api.volumes = [], 0, []
    cluster.run(61)
    assert cluster.memory.local_data[node] == ()


def test_data_on_a_spot_instance_is_reported_before_and_after_its_loss(cluster):
    node = start_with_data(cluster, pod_stays=True)
    machines, instance_id = cluster.cloud.machines.machines, instance_of(node)
    machines[instance_id] = replace(machines[instance_id], spot=True)
    cluster.run(7)
    assert "destroys the hostPath /srv/db;" in cluster.conditions()["LocalVolumesAtRisk"]
    del machines[instance_id]
    cluster.api.delete_node(node)
    assert f"{instance_id} is gone with the hostPath /srv/db;" in cluster.run(3).message
