"""Observing a cluster and reporting its status, on a cloud in memory."""

from copy import deepcopy
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from activities.machine.lookup import cluster_tags
from activities.observation.cluster import observe
from activities.reconcile.status import StatusTask, write_status
from tests.activities.conftest import Run
from tests.activities.scripted import ScriptedCloud, budget_item, node_item, pod_item, pool_item
from tests.activities.step_helpers import REPORT, indexed
from tests.world.planes import plane
from tests.world.stocked import stock
from wdrip import names
from wdrip.clients.ros import Stack
from wdrip.errors import TemporaryError
from wdrip.models.api.resources import NODE_POOL_CRD, POOL_FINALIZER
from wdrip.models.backup.health import BackupHealth
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import Observed
from wdrip.models.reconcile.decision import Settled, Wait
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import MASTERS, Attempt, Memory, Outcome, pool_group
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.crds import describe_crd_problem
from wdrip.planning.create.addons import report_healthy, report_unhealthy
from wdrip.planning.healing.symptoms import refresh_memory
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import encrypt_object, load_key


@pytest.fixture
def cloud(tmp_path: Path) -> ScriptedCloud:
    made = ScriptedCloud(tmp_path)
    stock(made)
    made.machines.report = REPORT
    made.api.masters = {
        "metadata": {"name": "masterset", "uid": "uid-masters", "generation": 2},
        "spec": {"replicas": 3},
    }
    made.api.pools["p"] = pool_item(desired=0)
    for name in ("192.168.0.1.i-m1", "192.168.0.2.i-m2"):
        made.api.node_items[name] = node_item(name)
    return made


@pytest.fixture
def record(cloud: ScriptedCloud, record: ClusterRecord) -> ClusterRecord:
    """A running cluster of two masters."""
    key = names.secrets_key(record.name)
    bundle = SecretsBundle.new("abcdef.0123456789abcdef")
    cloud.oss.objects[key] = encrypt_object(bundle.to_bytes(), load_key(cloud.provider("")), key)
    parameters = {"MasterInstanceIds": "i-m1"}
    cloud.stacks.stacks["stack-1"] = Stack(
        "stack-1", "c1", "UPDATE_COMPLETE", "", cloud.outputs, {}, parameters
    )
    for name in ("i-m1", "i-m2"):
        cloud.machines.add(name, tags_of(record), names.ROLE_MASTER)
    return indexed(cloud, record.model_copy(update={"stack_id": "stack-1"}))


def tags_of(record: ClusterRecord) -> dict[str, str]:
    return {names.TAG_CLUSTER: record.name, names.TAG_CLUSTER_UID: record.uid}


def look(cloud: ScriptedCloud, run: Run, record: ClusterRecord, memory: Memory | None = None) -> Observed:
    seen: Observed = run(partial(observe, cloud.clients(), record, memory or Memory()))
    return seen


def remembered(seen: Observed) -> Memory:
    return refresh_memory(Memory(), seen.observation, seen.pools)


def test_a_look_sees_everything(cloud: ScriptedCloud, run: Run, record: ClusterRecord) -> None:
    seen = look(cloud, run, record)
    found = seen.observation
    assert found.api is Health.HEALTHY
    assert [each.instance_id for each in found.machines] == ["i-m1", "i-m2"]
    assert [(each.name, each.leader) for each in found.members or ()] == [
        ("192.168.0.1.i-m1", True),
        ("192.168.0.2.i-m2", False),
    ]
    assert [each.ready for each in found.nodes or ()] == [Health.HEALTHY, Health.HEALTHY]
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
    found = look(cloud, run, record).observation
    assert found.api is Health.UNHEALTHY
    assert len(found.machines) == 2
    assert (found.nodes, found.members, found.master_set, found.node_pools, found.backends) == (None,) * 5


def test_a_connection_that_fails_is_tried_again(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    cloud.api.down = 2
    assert look(cloud, run, record).observation.api is Health.HEALTHY


def test_a_member_that_does_not_answer_is_asked_for_its_data(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    silent = '"https://192.168.0.2:2379", "health": false'
    cloud.machines.report = REPORT.replace('"https://192.168.0.2:2379", "health": true', silent)
    assert [each.data_missing for each in look(cloud, run, record).observation.members or ()] == [False] * 2
    cloud.machines.emptied = {"i-m1", "i-m2"}
    # The one that answers has its data, whatever lies on the disk.
    assert [each.data_missing for each in look(cloud, run, record).observation.members or ()] == [False, True]


def test_lost_secrets_say_nothing_of_the_api(cloud: ScriptedCloud, run: Run, record: ClusterRecord) -> None:
    del cloud.oss.objects[names.secrets_key(record.name)]
    assert look(cloud, run, record).observation.api is Health.UNKNOWN


def test_a_changed_spec_is_dated_by_the_look_that_saw_it(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    first = look(cloud, run, record)
    second = look(cloud, run, record, remembered(first))
    assert first.pools["p"].spec_changed is second.pools["p"].spec_changed is None
    cloud.api.pools["p"]["spec"]["infra"]["desiredCapacity"] += 1
    assert look(cloud, run, record, remembered(second)).pools["p"].spec_changed is None, (
        "only the number changed"
    )
    cloud.api.pools["p"]["spec"]["labels"] = {"tier": "web"}
    third = look(cloud, run, record, remembered(second))
    fourth = look(cloud, run, record, remembered(third))
    assert third.pools["p"].spec_changed == fourth.pools["p"].spec_changed == third.observation.at


def test_a_spec_that_changed_while_a_clock_was_ahead_has_changed_by_now(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    """Only launches since then count: machines that cannot join would be bought without a pause."""
    memory = remembered(look(cloud, run, record))
    pools = {
        name: pool.model_copy(update={"changed": datetime.now(UTC) + timedelta(hours=1)})
        for name, pool in (memory.pools or {}).items()
    }
    seen = look(cloud, run, record, memory.model_copy(update={"pools": pools}))
    assert seen.pools["p"].spec_changed == seen.observation.at


def test_a_size_that_no_zone_sells_is_reported(cloud: ScriptedCloud, run: Run, record: ClusterRecord) -> None:
    cloud.api.pools["p"] = pool_item(desired=1)
    cloud.api.pools["p"]["spec"]["infra"] |= {"cpu": 3, "memory": 5}
    assert "no instance type with 3 vCPU" in look(cloud, run, record).pools["p"].refusal


def test_a_look_tells_the_objects_to_be_kept(cloud: ScriptedCloud, run: Run, record: ClusterRecord) -> None:
    first = look(cloud, run, record)
    assert first.objects is not None
    assert [each.name for each in first.objects.node_pools] == ["p"]
    before = first.objects.digest
    cloud.api.pools["p"]["spec"]["infra"]["desiredCapacity"] = 4
    second = look(cloud, run, record)
    assert second.objects is not None
    assert second.objects.digest != before


def test_what_ends_with_its_kind_is_still_kept(cloud: ScriptedCloud, run: Run, record: ClusterRecord) -> None:
    cloud.api.pools["p"]["metadata"] |= {
        "deletionTimestamp": "2026-01-01T00:00:00Z",
        "finalizers": [POOL_FINALIZER],
    }
    by_a_person = look(cloud, run, record)
    assert by_a_person.objects is not None
    assert (by_a_person.objects.node_pools, by_a_person.objects.deleted) == ((), ("p",))
    assert by_a_person.observation.crds is not None
    assert all(each.is_usable for each in by_a_person.observation.crds)
    cloud.api.delete_definition(NODE_POOL_CRD)
    with_its_kind = look(cloud, run, record)
    assert with_its_kind.objects is None
    assert [each.name for each in with_its_kind.terminating_pools] == ["p"]
    assert describe_crd_problem(plane(with_its_kind.observation)).endswith(
        "is being deleted, together with all its objects"
    )
    cloud.api.pools["p"]["metadata"]["finalizers"] = []
    look(cloud, run, record)
    gone = look(cloud, run, record)
    assert gone.objects is None
    assert gone.observation.node_pools is None
    assert "was deleted" in describe_crd_problem(plane(gone.observation))


def test_what_still_ends_with_an_earlier_definition_was_deleted_by_nobody(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    cloud.api.pools["p"]["metadata"] |= {
        "deletionTimestamp": "2026-01-01T00:00:00Z",
        "finalizers": [POOL_FINALIZER],
    }
    cloud.api.crds[NODE_POOL_CRD]["metadata"]["creationTimestamp"] = "2026-01-01T00:01:00Z"
    found = look(cloud, run, record)
    assert found.objects is not None
    assert ([each.name for each in found.objects.node_pools], found.objects.deleted) == (["p"], ())
    assert found.objects.definitions[NODE_POOL_CRD] == ""
    assert [each.name for each in found.terminating_pools] == ["p"]
    assert found.observation.node_pools is not None
    assert "the deletion of the earlier CRD is still removing" in describe_crd_problem(
        plane(found.observation), found.observation.node_pools[0]
    )


def test_a_definition_that_is_deleted_during_a_look_is_never_seen_well_with_its_pools_ending(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It is deleted as soon as the look has read either of the two."""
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
    assert "is being deleted, together with all its objects" in describe_crd_problem(
        plane(look(cloud, run, record).observation)
    )


def test_an_absent_master_set_is_not_kept_as_absent(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    cloud.api.masters = None
    assert look(cloud, run, record).objects is None


def test_a_kind_that_is_not_served_for_a_moment_has_no_fewer_objects(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cloud.api, "served_node_pools", lambda: None)
    found = look(cloud, run, record)
    assert (found.objects, found.observation.node_pools) == (None, None)


# --- status ---------------------------------------------------------------------------------------


def test_a_status_is_written_once_and_marks_the_pool(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    seen = look(cloud, run, record)
    hold = Wait(message="waits for a test", reason_code="Testing")
    done = Attempt(
        subject="i-m2",
        group="masters",
        step=StepKind.PROMOTE_MEMBER,
        started=seen.observation.at,
        finished=seen.observation.at,
        outcome=Outcome.FAILED,
        detail="too slow",
    )
    task = StatusTask(record=record, observed=seen, memory=Memory(), masters=hold, done=(done,))
    for _ in range(2):
        run(partial(write_status, cloud.clients(), task))
    kinds = [each[0] for each in cloud.api.changes]
    assert sorted(kinds) == ["event", "event", "finalizers", "status", "status"]
    events = [each for each in cloud.api.changes if each[0] == "event"]
    assert events[0] == events[1]
    assert events[0][2:] == ("Warning", "PromoteMember i-m2 failed: too slow")
    assert cloud.api.pools["p"]["metadata"]["finalizers"] == [POOL_FINALIZER]
    assert cloud.api.masters is not None
    status = cloud.api.masters["status"]
    assert (status["replicas"], status["readyReplicas"], status["phase"]) == (2, 1, "Waiting")
    assert (status["observedGeneration"], status["message"]) == (2, "waits for a test")
    ready = next(each for each in status["conditions"] if each["type"] == "Ready")
    assert (ready["status"], ready["reason"]) == ("False", "Testing")


@pytest.mark.parametrize("change", [{"future": 1}, {"reason": None}, {"status": "Perhaps"}])
def test_a_condition_that_is_not_understood_does_not_end_the_pass(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, change: dict[str, Any]
) -> None:
    """By a newer version, or by somebody else: the definition does not even require a reason."""
    seen = look(cloud, run, record)
    task = StatusTask(record=record, observed=seen, memory=Memory(), masters=Settled())
    written = {"type": "Other", "status": "True", "reason": "Because", **change}
    assert cloud.api.masters is not None
    for each in (cloud.api.masters, cloud.api.pools["p"]):
        each["status"] = {"conditions": [written]}
    run(partial(write_status, cloud.clients(), task))
    for each in (cloud.api.masters, cloud.api.pools["p"]):
        assert "Ready" in {condition["type"] for condition in each["status"]["conditions"]}


def test_events_name_the_uid_by_which_describe_finds_them(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    seen = look(cloud, run, record)
    attempts = tuple(
        Attempt(
            subject="i-1",
            group=group,
            step=StepKind.REBOOT,
            started=seen.observation.at,
            finished=seen.observation.at,
            outcome=Outcome.DONE,
        )
        for group in (MASTERS, pool_group("p"), pool_group("gone"))
    )
    task = StatusTask(record=record, observed=seen, memory=Memory(), masters=Settled(), done=attempts)
    run(partial(write_status, cloud.clients(), task))
    assert [(each["kind"], each["name"], each.get("uid")) for each in cloud.api.involved] == [
        ("MasterSet", "masterset", "uid-masters"),
        ("NodePool", "p", "uid-p"),
        ("NodePool", "gone", None),
    ]


def test_the_status_says_how_well_the_cluster_is_backed_up(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    seen = look(cloud, run, record)
    health = BackupHealth(ok=False, reason="BackupTooOld", message="7 missed")
    task = StatusTask(record=record, observed=seen, memory=Memory(), masters=Settled(), backups=health)
    run(partial(write_status, cloud.clients(), task))
    assert cloud.api.masters is not None
    found = next(each for each in cloud.api.masters["status"]["conditions"] if each["type"] == "BackedUp")
    assert (found["status"], found["reason"], found["message"]) == ("False", "BackupTooOld", "7 missed")


def test_the_status_names_the_add_ons_that_a_recovery_left_unhealthy(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    seen = look(cloud, run, record)
    task = StatusTask(record=record, observed=seen, memory=Memory(), masters=Settled())
    for health, status in (
        (report_unhealthy(["DaemonSet kube-proxy: does not exist"]), "False"),
        (report_healthy(), "True"),
    ):
        run(partial(write_status, cloud.clients(), replace(task, addons=health)))
        assert cloud.api.masters is not None
        conditions = {each["type"]: each for each in cloud.api.masters["status"]["conditions"]}
        found = conditions["AddOnsRecovered"]
        assert (found["status"], found["reason"], found["message"]) == (status, health.reason, health.message)


def test_without_a_recovery_the_status_says_nothing_of_add_ons(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    task = StatusTask(record=record, observed=look(cloud, run, record), memory=Memory(), masters=Settled())
    run(partial(write_status, cloud.clients(), task))
    assert cloud.api.masters is not None
    assert "AddOnsRecovered" not in {each["type"] for each in cloud.api.masters["status"]["conditions"]}


def test_the_budget_that_holds_a_drain_up_is_reported_while_it_does(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    machine = cloud.machines.add("i-w", tags_of(record), names.ROLE_WORKER, "p")
    node = names.node_name(machine.private_ip, "i-w")
    cloud.api.node_items[node] = node_item(node)
    cloud.api.pods = [pod_item("web", node, app="web")]
    cloud.api.budgets = [budget_item("stays", 0, app="web")]
    seen = look(cloud, run, record)
    task = StatusTask(record=record, observed=seen, memory=Memory(), masters=Settled())
    run(partial(write_status, cloud.clients(), task))
    assert cloud.api.pools["p"]["status"]["blockingBudget"] == ""
    run(partial(write_status, cloud.clients(), replace(task, draining=("i-w",))))
    status = cloud.api.pools["p"]["status"]
    assert status["blockingBudget"] == "default/stays"
    assert "PodDisruptionBudget default/stays blocks default/web" in status["message"]


def test_a_pool_that_is_going_is_not_marked_again(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    cloud.api.pools["p"]["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    seen = look(cloud, run, record)
    task = StatusTask(record=record, observed=seen, memory=Memory(), masters=Settled())
    run(partial(write_status, cloud.clients(), task))
    assert "finalizers" not in [each[0] for each in cloud.api.changes]
    assert cloud.api.pools["p"]["status"]["phase"] == "Deleting"


# --- machines that ECS does not list --------------------------------------------------------------


@pytest.fixture
def worker(cloud: ScriptedCloud, record: ClusterRecord) -> str:
    """Name of the Node of a worker that is Ready."""
    machine = cloud.machines.add("i-w", tags_of(record), names.ROLE_WORKER, "p")
    name = names.node_name(machine.private_ip, "i-w")
    cloud.api.node_items[name] = node_item(name)
    cloud.api.node_items[name]["metadata"]["labels"] = {names.TAG_NODE_POOL: "p"}
    return name


def untag(cloud: ScriptedCloud, *instance_ids: str, **left: str) -> None:
    for each in instance_ids:
        cloud.machines.machines[each] = replace(cloud.machines.machines[each], tags=left)


def found(seen: Observed) -> dict[str, tuple[str, str, str, str]]:
    return {
        each.instance_id: (each.role, each.node_pool, each.status, each.discovery.value)
        for each in seen.observation.machines
    }


@pytest.mark.usefixtures("worker")
def test_machines_without_tags_are_found_by_their_ids(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    untag(cloud, "i-m2", "i-w")
    seen = look(cloud, run, record)
    assert found(seen) == {
        "i-m1": ("master", "", "Running", "listed"),
        # The second master is known only from its member.
        "i-m2": ("master", "", "Running", "by-id"),
        "i-w": ("worker", "p", "Running", "by-id"),
    }
    assert seen.observation.lookup_failure == ""


@pytest.mark.usefixtures("worker")
def test_the_memory_tells_what_an_untagged_machine_is(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    memory = refresh_memory(Memory(), look(cloud, run, record).observation)
    untag(cloud, "i-m1", "i-m2", "i-w")
    cloud.api.node_items.clear()
    seen = look(cloud, run, record, memory)
    assert {key: (role, pool) for key, (role, pool, *_) in found(seen).items()} == {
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
def test_a_machine_of_another_cluster_or_a_retired_one_is_gone(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, left: dict[str, str]
) -> None:
    untag(cloud, "i-w", **left)
    assert set(found(look(cloud, run, record))) == {"i-m1", "i-m2"}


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
def test_a_machine_whose_tags_were_edited_or_emptied_is_not_gone(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, edited: dict[str, str]
) -> None:
    """Its member or its Node shows what it is, and its tags are restored; only another cluster's uid excludes
    it."""
    for instance, role in (("i-m2", "master"), ("i-w", "worker")):
        own = {**cluster_tags(record), names.TAG_ROLE: role, names.TAG_NODE_POOL: "p"}
        untag(cloud, instance, **{**own, **edited})
    seen = found(look(cloud, run, record))
    assert seen["i-m2"][0::3] == ("master", "by-id")
    assert seen["i-w"] == ("worker", "p", "Running", "by-id")


def test_a_look_up_that_fails_says_nothing_of_the_machine(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, worker: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked = cloud.machines.instances

    def silent(*, ids: Any = None, tags: Any = None) -> Any:
        if ids is not None:
            raise TemporaryError("Throttling: too many requests")
        return asked(ids=ids, tags=tags)

    untag(cloud, "i-w")
    cloud.api.node_items[worker]["status"]["conditions"][0]["status"] = "Unknown"
    monkeypatch.setattr(cloud.machines, "instances", silent)
    seen = look(cloud, run, record)
    assert found(seen)["i-w"] == ("worker", "p", "Unknown", "unclear")
    assert seen.observation.lookup_failure == "Throttling: too many requests"


def test_a_machine_that_ecs_does_not_have_is_gone_once_nobody_answers_for_it(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, worker: str
) -> None:
    del cloud.machines.machines["i-w"]
    assert found(look(cloud, run, record))["i-w"] == ("worker", "p", "Unknown", "unclear")
    cloud.api.node_items[worker]["status"]["conditions"][0]["status"] = "Unknown"
    cloud.api.leases[worker] = datetime.now(UTC).isoformat()
    assert "i-w" in found(look(cloud, run, record))
    cloud.api.leases[worker] = (datetime.now(UTC) - timedelta(minutes=2)).isoformat()
    assert "i-w" not in found(look(cloud, run, record))
