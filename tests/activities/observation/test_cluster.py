"""Observing a cluster, on an in-memory cloud."""

from copy import deepcopy
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from threading import Barrier
from types import SimpleNamespace
from typing import Any

import pytest

from activities.machine.lookup import cluster_tags
from activities.observation import cluster as observing
from tests.activities.conftest import Run
from tests.activities.observation.observed_cluster import cloud, observe_once, record
from tests.activities.scripted import ScriptedCloud, node_item, pool_item
from tests.activities.step_helpers import REPORT, tags
from tests.world.planes import plane
from wdrip import names
from wdrip.errors import TemporaryError
from wdrip.models.api.resources import NODE_POOL_CRD, POOL_FINALIZER
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import Observed
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Memory
from wdrip.planning.facts.etcd_health import must_query_masters
from wdrip.planning.facts.symptoms import refresh_memory
from wdrip.planning.gates.crds import describe_crd_problem

__all__ = ["cloud", "record"]


def memory_after(seen: Observed) -> Memory:
    return refresh_memory(Memory(), seen.observation, seen.pools)


def test_observation_covers_machines_members_nodes_and_objects(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    seen = observe_once(cloud, run, record)
    found = seen.observation
    assert found.api is Health.HEALTHY
    assert [machine.instance_id for machine in found.machines] == ["i-m1", "i-m2"]
    assert [(member.name, member.leader) for member in found.members or ()] == [
        ("192.168.0.1.i-m1", True),
        ("192.168.0.2.i-m2", False),
    ]
    assert [node.ready for node in found.nodes or ()] == [Health.HEALTHY, Health.HEALTHY]
    assert found.master_set is not None
    assert found.master_set.replicas == 3
    assert found.backends == ("i-m1",)
    assert seen.pools["p"].instance_type == "ecs.c6.xlarge"


def test_what_cannot_be_read_is_unknown_never_empty(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    cloud.api.down = 9
    cloud.machines.broken = {"i-m1", "i-m2"}
    del cloud.stacks.stacks["stack-1"]
    found = observe_once(cloud, run, record).observation
    assert found.api is Health.UNHEALTHY
    assert len(found.machines) == 2
    assert (found.nodes, found.members, found.master_set, found.node_pools, found.backends) == (None,) * 5


def test_masters_are_queried_together_with_the_api_server_while_one_joins(cloud, run, record, monkeypatch):
    memory = memory_after(observe_once(cloud, run, record))
    joining = {id_: one.model_copy(update={"joined": id_ == "i-m1"}) for id_, one in memory.machines.items()}
    memory = memory.model_copy(update={"machines": joining, "first_seen": {}})
    assert not must_query_masters(memory, datetime.now(UTC))
    both_began = Barrier(2, timeout=10)

    def after_both_began(function):
        def call(*arguments, **options):
            both_began.wait()
            return function(*arguments, **options)

        return call

    for name in ("observe_api", "query_masters"):
        monkeypatch.setattr(observing, name, after_both_began(getattr(observing, name)))
    found = observe_once(cloud, run, record, memory).observation
    assert (found.api, found.members_read) == (Health.HEALTHY, True)


def test_connection_that_fails_is_tried_again(cloud: ScriptedCloud, run: Run, record: ClusterRecord) -> None:
    cloud.api.down = 2
    assert observe_once(cloud, run, record).observation.api is Health.HEALTHY


def test_unresponsive_member_is_checked_for_its_data(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    silent = '"https://192.168.0.2:2379", "health": false'
    cloud.machines.report = REPORT.replace('"https://192.168.0.2:2379", "health": true', silent)
    assert [member.data_missing for member in observe_once(cloud, run, record).observation.members or ()] == [
        False
    ] * 2
    cloud.machines.emptied = {"i-m1", "i-m2"}
    # A member that responds has its data, whatever is on the disk.
    assert [member.data_missing for member in observe_once(cloud, run, record).observation.members or ()] == [
        False,
        True,
    ]


def test_api_health_is_unknown_without_the_secrets(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    del cloud.oss.objects[names.secrets_key(record.name)]
    assert observe_once(cloud, run, record).observation.api is Health.UNKNOWN


def test_spec_change_gets_the_time_of_the_observation_that_found_it(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    first = observe_once(cloud, run, record)
    second = observe_once(cloud, run, record, memory_after(first))
    assert first.pools["p"].spec_changed is second.pools["p"].spec_changed is None
    cloud.api.pools["p"]["spec"]["infra"]["desiredCapacity"] += 1
    assert observe_once(cloud, run, record, memory_after(second)).pools["p"].spec_changed is None, (
        "only the number changed"
    )
    cloud.api.pools["p"]["spec"]["labels"] = {"tier": "web"}
    third = observe_once(cloud, run, record, memory_after(second))
    fourth = observe_once(cloud, run, record, memory_after(third))
    assert third.pools["p"].spec_changed == fourth.pools["p"].spec_changed == third.observation.at


def test_spec_change_time_in_the_future_is_reset_to_now(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    """Only launches since then count: machines that cannot join would be launched without a backoff."""
    memory = memory_after(observe_once(cloud, run, record))
    pools = {
        name: pool.model_copy(update={"changed": datetime.now(UTC) + timedelta(hours=1)})
        for name, pool in (memory.pools or {}).items()
    }
    seen = observe_once(cloud, run, record, memory.model_copy(update={"pools": pools}))
    assert seen.pools["p"].spec_changed == seen.observation.at


def test_size_that_no_zone_sells_is_reported(cloud: ScriptedCloud, run: Run, record: ClusterRecord) -> None:
    cloud.api.pools["p"] = pool_item(desired=1)
    cloud.api.pools["p"]["spec"]["infra"] |= {"cpu": 3, "memory": 5}
    assert "3 vCPU" in observe_once(cloud, run, record).pools["p"].refusal


def test_unknown_kms_key_is_reported(cloud: ScriptedCloud, run: Run, record: ClusterRecord) -> None:
    disk = {"size": "40G", "type": "cloud_essd", "mountPath": "/data", "encrypted": True, "kmsKeyId": "key-1"}
    cloud.machines.references = SimpleNamespace(kms_key_state=lambda _: None)
    cloud.api.pools["p"] = pool_item(desired=1)
    cloud.api.pools["p"]["spec"]["infra"]["dataDisks"] = [disk]
    assert "spec.infra.dataDisks[0].kmsKeyId: " in observe_once(cloud, run, record).pools["p"].refusal


def test_observation_returns_the_objects_to_store(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    first = observe_once(cloud, run, record)
    assert first.objects is not None
    assert [pool.name for pool in first.objects.node_pools] == ["p"]
    before = first.objects.digest
    cloud.api.pools["p"]["spec"]["infra"]["desiredCapacity"] = 4
    second = observe_once(cloud, run, record)
    assert second.objects is not None
    assert second.objects.digest != before


def test_pools_deleted_with_their_crd_are_still_stored(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    cloud.api.pools["p"]["metadata"] |= {
        "deletionTimestamp": "2026-01-01T00:00:00Z",
        "finalizers": [POOL_FINALIZER],
    }
    by_a_user = observe_once(cloud, run, record)
    assert by_a_user.objects is not None
    assert (by_a_user.objects.node_pools, by_a_user.objects.deleted) == ((), ("p",))
    assert by_a_user.observation.crds is not None
    assert all(crd.is_usable for crd in by_a_user.observation.crds)
    cloud.api.delete_definition(NODE_POOL_CRD)
    with_crd = observe_once(cloud, run, record)
    assert with_crd.objects is None
    assert [pool.name for pool in with_crd.terminating_pools] == ["p"]
    assert "is being deleted" in describe_crd_problem(plane(with_crd.observation))
    cloud.api.pools["p"]["metadata"]["finalizers"] = []
    observe_once(cloud, run, record)
    gone = observe_once(cloud, run, record)
    assert gone.objects is None
    assert gone.observation.node_pools is None
    assert "was deleted" in describe_crd_problem(plane(gone.observation))


def test_pool_deleted_with_an_earlier_crd_does_not_count_as_deleted_by_a_user(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    cloud.api.pools["p"]["metadata"] |= {
        "deletionTimestamp": "2026-01-01T00:00:00Z",
        "finalizers": [POOL_FINALIZER],
    }
    cloud.api.crds[NODE_POOL_CRD]["metadata"]["creationTimestamp"] = "2026-01-01T00:01:00Z"
    found = observe_once(cloud, run, record)
    assert found.objects is not None
    assert ([pool.name for pool in found.objects.node_pools], found.objects.deleted) == (["p"], ())
    assert found.objects.definitions[NODE_POOL_CRD] == ""
    assert [pool.name for pool in found.terminating_pools] == ["p"]
    assert found.observation.node_pools is not None
    assert "earlier CRD" in describe_crd_problem(plane(found.observation), found.observation.node_pools[0])


def test_crd_deleted_during_an_observation_is_never_reported_as_usable(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It is deleted as soon as the observation has read either of the two."""
    api, pools, definition = cloud.api, cloud.api.served_node_pools, cloud.api.crd
    api.pools["p"]["metadata"]["finalizers"] = [POOL_FINALIZER]

    def deleted_after(answer: Any) -> Any:
        answer = deepcopy(answer)
        if "deletionTimestamp" not in api.crds[NODE_POOL_CRD]["metadata"]:
            api.delete_definition(NODE_POOL_CRD)
        return answer

    def read(name: str) -> Any:
        found = definition(name)
        return deleted_after(found) if name == NODE_POOL_CRD else found

    monkeypatch.setattr(api, "served_node_pools", lambda: deleted_after(pools()))
    monkeypatch.setattr(api, "crd", read)
    assert f"{NODE_POOL_CRD} is being deleted" in describe_crd_problem(
        plane(observe_once(cloud, run, record).observation)
    )


def test_missing_master_set_is_not_stored_as_missing(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    cloud.api.masters = None
    assert observe_once(cloud, run, record).objects is None


def test_kind_that_is_briefly_not_served_is_unknown_not_empty(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cloud.api, "served_node_pools", lambda: None)
    found = observe_once(cloud, run, record)
    assert (found.objects, found.observation.node_pools) == (None, None)


# --- machines that ECS does not list --------------------------------------------------------------


@pytest.fixture
def worker(cloud: ScriptedCloud, record: ClusterRecord) -> str:
    """Name of the Node of a worker that is Ready."""
    machine = cloud.machines.add("i-w", tags(record), names.ROLE_WORKER, "p")
    name = names.node_name(machine.private_ip, "i-w")
    cloud.api.node_items[name] = node_item(name)
    cloud.api.node_items[name]["metadata"]["labels"] = {names.TAG_NODE_POOL: "p"}
    return name


def untag(cloud: ScriptedCloud, *instance_ids: str, **left: str) -> None:
    for item in instance_ids:
        cloud.machines.machines[item] = replace(cloud.machines.machines[item], tags=left)


def summarize(seen: Observed) -> dict[str, tuple[str, str, str, str]]:
    return {
        machine.instance_id: (machine.role, machine.node_pool, machine.status, machine.discovery.value)
        for machine in seen.observation.machines
    }


@pytest.mark.usefixtures("worker")
def test_machines_without_tags_are_found_by_their_ids(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    untag(cloud, "i-m2", "i-w")
    seen = observe_once(cloud, run, record)
    assert summarize(seen) == {
        "i-m1": ("master", "", "Running", "listed"),
        # The second master is known only from its member.
        "i-m2": ("master", "", "Running", "by-id"),
        "i-w": ("worker", "p", "Running", "by-id"),
    }
    assert seen.observation.lookup_failure == ""


@pytest.mark.usefixtures("worker")
def test_untagged_machine_gets_its_role_and_pool_from_the_memory(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    memory = refresh_memory(Memory(), observe_once(cloud, run, record).observation)
    untag(cloud, "i-m1", "i-m2", "i-w")
    cloud.api.node_items.clear()
    seen = observe_once(cloud, run, record, memory)
    assert {key: (role, pool) for key, (role, pool, *_) in summarize(seen).items()} == {
        "i-m1": ("master", ""),
        "i-m2": ("master", ""),
        "i-w": ("worker", "p"),
    }
    # Masters that were found by id are asked for the members.
    assert len(seen.observation.members or ()) == 2


@pytest.mark.usefixtures("worker")
@pytest.mark.parametrize(
    "left",
    [
        {names.TAG_CLUSTER_UID: "another", names.TAG_ROLE: "worker", names.TAG_NODE_POOL: "p"},
        {names.TAG_ROLE: names.ROLE_RETIRED},
    ],
)
def test_machine_of_another_cluster_or_a_retired_one_is_gone(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, left: dict[str, str]
) -> None:
    untag(cloud, "i-w", **left)
    assert set(summarize(observe_once(cloud, run, record))) == {"i-m1", "i-m2"}


@pytest.mark.usefixtures("worker")
@pytest.mark.parametrize(
    "edited",
    [
        {names.TAG_CLUSTER: "k8s-old"},
        {names.TAG_CLUSTER: ""},
        {names.TAG_CLUSTER_UID: ""},
        {names.TAG_CLUSTER: "k8s-old", names.TAG_CLUSTER_UID: ""},
        {names.TAG_ROLE: ""},
        {names.TAG_ROLE: "Worker"},
    ],
)
def test_machine_whose_tags_were_edited_or_emptied_is_not_gone(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, edited: dict[str, str]
) -> None:
    """Its member or its Node shows what it is, and its tags are restored; only another cluster's uid excludes
    it."""
    for instance, role in (("i-m2", "master"), ("i-w", "worker")):
        own = {**cluster_tags(record), names.TAG_ROLE: role, names.TAG_NODE_POOL: "p"}
        untag(cloud, instance, **{**own, **edited})
    seen = summarize(observe_once(cloud, run, record))
    assert seen["i-m2"][0::3] == ("master", "by-id")
    assert seen["i-w"] == ("worker", "p", "Running", "by-id")


def test_failed_lookup_leaves_the_machine_unclear(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, worker: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked = cloud.machines.instances

    def throttled(*, ids: Any = None, tags: Any = None) -> Any:
        if ids is not None:
            raise TemporaryError("Throttling: too many requests")
        return asked(ids=ids, tags=tags)

    untag(cloud, "i-w")
    cloud.api.node_items[worker]["status"]["conditions"][0]["status"] = "Unknown"
    monkeypatch.setattr(cloud.machines, "instances", throttled)
    seen = observe_once(cloud, run, record)
    assert summarize(seen)["i-w"] == ("worker", "p", "Unknown", "unclear")
    assert seen.observation.lookup_failure == "Throttling: too many requests"


def test_unlisted_machine_is_gone_once_its_node_and_lease_are_stale(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, worker: str
) -> None:
    del cloud.machines.machines["i-w"]
    assert summarize(observe_once(cloud, run, record))["i-w"] == ("worker", "p", "Unknown", "unclear")
    cloud.api.node_items[worker]["status"]["conditions"][0]["status"] = "Unknown"
    cloud.api.leases[worker] = datetime.now(UTC).isoformat()
    assert "i-w" in summarize(observe_once(cloud, run, record))
    cloud.api.leases[worker] = (datetime.now(UTC) - timedelta(minutes=2)).isoformat()
    assert "i-w" not in summarize(observe_once(cloud, run, record))
