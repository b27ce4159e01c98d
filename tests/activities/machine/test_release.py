"""What the commands are told about local data, and the tag that a user's consent becomes."""

from datetime import timedelta

import pytest

from activities.change.local_data import with_local_data
from activities.machine.lookup import machines_in_service
from activities.machine.release import LocalDataConsent
from activities.store.memory import write_memory
from activities.support import clock
from tests.activities.change.preflight.preflight_cluster import PreflightCluster, package
from tests.activities.indexed import add_to_index
from tests.wdrip.planning.change.upgrades import run_until
from tests.world.local_data import DATABASE
from tests.world.planes import marked
from wdrip import names
from wdrip.errors import InvalidInput
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.change.plan import ChangePlan
from wdrip.models.change_state.change import Change, ChangePhase, StageKind
from wdrip.models.cluster.digests import master_digest
from wdrip.models.cluster.local_data import MAX_NAMED_MACHINES, LocalData, MachinesTask
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.stored_memory import StoredMemory
from wdrip.models.reconcile.survey import Survey
from wdrip.planning.change.stages import list_stages
from wdrip.planning.masters.held import NODE_LOST


class Cluster(PreflightCluster):
    def read(self, *machines: str) -> LocalData:
        task = MachinesTask(record=self.record, machines=list(machines))
        return self._run(LocalDataConsent(self.cloud).read_local_data, task)

    def release(self, *machines: str, **fields: str) -> None:
        task = MachinesTask(record=self.record, machines=list(machines), **fields)
        self._run(LocalDataConsent(self.cloud).release_machines, task)

    def released(self) -> list[str]:
        machines = self.cloud.machines.machines.values()
        return [one.instance_id for one in machines if one.tags.get(names.TAG_DELETE_LOCAL_VOLUMES) == "true"]

    def lose_api(self, last_read: timedelta, **seen: tuple) -> None:
        """seen: the volumes that the memory has, by instance id with `_` for `-`; none on other machines."""
        nodes = (*self.masters, *self.workers)
        data = {node: seen.get(node.rpartition(".")[2].replace("-", "_"), ()) for node in nodes}
        memory = Memory(local_data=data, survey=Survey(located=clock.now() - last_read))
        stored = StoredMemory(cluster_uid=self.record.uid, version=1, at=clock.now(), memory=memory)
        write_memory(self.cloud, self.record.key, stored)
        self.server.objects["/readyz/etcd"] = "failed"

    def plan(self, record, stages) -> LocalData:
        objects = StoredObjects.of(
            record.uid, clock.now(), {"metadata": {"name": "m"}, "spec": {}}, [self.pool]
        )
        machines = machines_in_service(self.cloud.machines, record)
        plan = ChangePlan(cluster=record.name, summary="", stages=stages)
        return self._run(with_local_data, self.cloud, record, plan, machines, Memory(), objects).local_data


@pytest.fixture
def cluster(recovery):
    cluster = Cluster(recovery)
    add_to_index(cluster.cloud, cluster.record)
    return cluster


def test_cluster_without_data_needs_no_consent(cluster):
    assert cluster.read() == LocalData()


@pytest.mark.parametrize(
    ("source", "label"),
    [
        ({"local": {"path": "/data"}}, "example.com/set-by-hand"),
        ({"hostPath": {"path": "/data"}}, ""),
    ],
)
def test_local_volume_is_named_with_its_machine_its_claim_and_its_pod(cluster, source, label):
    node = cluster.workers[0]
    cluster.nodes[node]["metadata"]["labels"] |= {label: "first"} if label else {}
    cluster.add_volume("pv", source, label, "first")
    cluster.add_pod("db-0", node, volumes=[{"name": "d", "persistentVolumeClaim": {"claimName": "data-pv"}}])
    data = cluster.read()
    assert data.losses == ["i-w0 (node pool p): claim default/data-pv of pod db-0"]
    assert (data.needs_consent, cluster.read("i-w1")) == (["i-w0"], LocalData())


def test_every_kind_of_consent_counts_and_the_data_is_still_named(cluster):
    for name, node in zip("abc", (cluster.masters[0], *cluster.workers), strict=True):
        cluster.add_local_volume(name, node)
    assert cluster.read().needs_consent == ["i-m0", "i-w0", "i-w1"]
    cluster.nodes[cluster.workers[0]]["metadata"]["annotations"] = {"wdrip/delete-local-volumes": "true"}
    assert cluster.read().needs_consent == ["i-m0", "i-w1"]
    cluster.pool["spec"]["drain"] = {"deleteLocalVolumes": True}
    assert cluster.read().needs_consent == ["i-m0"]
    cluster.release(cluster.masters[0])
    data = cluster.read()
    assert (data.needs_consent, data.premises, len(data.losses)) == ([], "", 3)


def test_digest_changes_with_the_volumes_and_not_with_their_pods(cluster):
    cluster.add_local_volume("a", cluster.workers[0])
    shown = cluster.read().premises
    claim = {"name": "d", "persistentVolumeClaim": {"claimName": "data-a"}}
    cluster.add_pod("db-0", cluster.workers[0], volumes=[claim])
    assert cluster.read().premises == shown
    cluster.add_local_volume("b", cluster.workers[0])
    assert cluster.read().premises != shown


def test_without_the_api_server_the_memory_names_data_and_rules_none_out(cluster):
    cluster.lose_api(timedelta(minutes=20), i_w1=DATABASE.volumes)
    known, *others = cluster.read().losses
    assert "claim shop/data-db-0 of pod db-0; more cannot be ruled out" in known
    assert ["local data cannot be ruled out" in loss for loss in others] == [True] * 4


def test_machine_that_is_held_because_it_may_have_data_needs_consent(cluster):
    tags = {names.TAG_ROLE: names.ROLE_RETIRED, names.TAG_HELD: NODE_LOST}
    cluster.cloud.machines.tag_instances(["i-m2"], tags)
    memory = marked(lost_volumes=("i-w1",))
    stored = StoredMemory(cluster_uid=cluster.record.uid, version=1, at=clock.now(), memory=memory)
    write_memory(cluster.cloud, cluster.record.key, stored)
    assert cluster.read().needs_consent == ["i-m2", "i-w1"]


def test_no_data_is_ruled_out_while_the_memory_cannot_be_read(cluster, recovery):
    recovery.objects[names.memory_key(cluster.record.name)] = b'{"version": "of a newer wdrip"}'
    assert len(cluster.read().needs_consent) == 5


def test_no_data_is_ruled_out_once_the_memory_is_lost(cluster, recovery):
    recovery.objects.pop(names.memory_key(cluster.record.name), None)
    task = MachinesTask(record=cluster.record, memory_version=1)
    data = cluster._run(LocalDataConsent(cluster.cloud).read_local_data, task)
    assert len(data.needs_consent) == 5
    assert data.losses[0].endswith("whatever pods left before wdrip's memory in the bucket was lost")


def test_stopped_machine_of_a_recovery_is_named_and_released_without_node_and_api_server(cluster):
    cluster.cloud.machines.tag_instances(["i-w0"], {names.TAG_ROLE: names.ROLE_RETIRED})
    cluster.cloud.machines.stop_instance("i-w0", force=True)
    cluster.lose_api(timedelta(), i_w0=DATABASE.volumes)
    assert cluster.read().losses[0].startswith("i-w0 (retired): claim shop/data-db-0 of pod db-0")
    cluster.release(cluster.workers[0])
    assert (cluster.released(), cluster.read("i-w0").needs_consent) == (["i-w0"], [])


def test_pool_does_not_consent_for_a_machine_from_before_a_recovery(cluster):
    cluster.add_local_volume("a", cluster.workers[0])
    cluster.pool["spec"]["drain"] = {"deleteLocalVolumes": True}
    cluster.cloud.machines.tag_instances(["i-w0"], {names.TAG_ROLE: names.ROLE_RETIRED})
    assert cluster.read().needs_consent == ["i-w0"]


def test_machine_of_another_cluster_of_the_same_name_is_rejected(cluster):
    tags = {names.TAG_CLUSTER: cluster.record.name, names.TAG_CLUSTER_UID: "another"}
    cluster.cloud.machines.add("i-other", tags, names.ROLE_MASTER)
    with pytest.raises(InvalidInput, match="has no machine `i-other`"):
        cluster.release("i-w0", "i-other")
    assert cluster.released() == []


def test_machine_without_room_for_the_tag_is_rejected_with_another_way_to_consent(cluster):
    room = 20 - len(cluster.cloud.machines.machines["i-w1"].tags)
    cluster.cloud.machines.tag_instances(["i-w1"], {f"own-{number}": "" for number in range(room)})
    with pytest.raises(InvalidInput, match=r"i-w1 has 20 tags.*annotate its Node"):
        cluster.release("i-w0", "i-w1")
    assert cluster.released() == []


def test_a_long_list_is_cut_and_still_needs_consent_for_every_machine(cluster, recovery):
    for number in range(MAX_NAMED_MACHINES):
        cluster.cloud.machines.add(f"i-x{number}", recovery.tags(), names.ROLE_WORKER, "p")
    cluster.lose_api(timedelta(days=3))
    data = cluster.read()
    assert (len(data.needs_consent), data.losses[-1]) == (105, "and the local data of 5 more machines")


def test_plan_names_the_data_of_exactly_the_machines_that_it_replaces(cluster):
    for name, node in zip("abc", (*cluster.masters[:2], cluster.workers[0]), strict=True):
        cluster.add_local_volume(name, node)
    record = cluster.record
    stages = list_stages(record, record.config, [], [package("1.36.9")])
    assert cluster.plan(record, stages).needs_consent == ["i-m0", "i-m1", "i-w0"]
    assert (
        cluster.plan(record, [stage for stage in stages if not stage.kind.replaces_machines]) == LocalData()
    )

    upgraded = run_until(
        record, ChangePlan(cluster=record.name, summary="", stages=stages), StageKind.ROLL_POOLS
    )
    cluster.cloud.machines.tag_instances(["i-m0"], {names.TAG_SPEC: master_digest(upgraded)})
    assert cluster.plan(record, stages).needs_consent == ["i-m1", "i-w0"]


def test_consent_for_a_change_ends_with_that_change(cluster):
    cluster.add_local_volume("a", cluster.workers[0])
    stages = list_stages(cluster.record, cluster.record.config, [], [package("1.36.9")])
    cluster.release("i-w0", change_id="1")

    def needs_consent(**fields) -> bool:
        change = Change(summary="", started=clock.now(), stages=stages, **fields)
        cluster.record = cluster.record.model_copy(update={"change": change})
        return bool(cluster.read().needs_consent)

    assert not needs_consent(id="1")
    assert cluster.plan(cluster.record, stages).needs_consent == ["i-w0"], "for a change that replaces it"
    assert needs_consent(id="1", phase=ChangePhase.STOPPED)
    assert needs_consent(id="2")


def test_plan_asks_for_no_consent_to_data_that_it_cannot_name(cluster):
    cluster.lose_api(timedelta(days=3))
    stages = list_stages(cluster.record, cluster.record.config, [], [package("1.36.9")])
    assert cluster.plan(cluster.record, stages) == LocalData()
