"""The steps on a cloud in memory: what they change, what they leave alone, and what is remembered."""

import json
from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from temporalio.testing import ActivityEnvironment

from activities.healing.crds import CrdSteps
from activities.healing.steps import MachineSteps
from activities.masters.steps import MasterSteps
from activities.pools.steps import PoolSteps
from activities.support.load_balancer import get_backends
from activities.tasks import StepResult, StepTask
from tests.activities.conftest import Run
from tests.activities.scripted import DEFINITIONS, ScriptedCloud, budget_item, node_item, pod_item, pool_item
from tests.world.addons import addon_item, addon_pod_item
from tests.world.cloud import MemoryCloud
from tests.world.stocked import stock
from wdrip import names
from wdrip.clients.errors import QuotaExceededError
from wdrip.clients.ros import Stack
from wdrip.errors import OutdatedError, PermanentError, StalledError, TemporaryError
from wdrip.models.api.resources import NODE_POOL_CRD, POOL_FINALIZER
from wdrip.models.api.stored_objects import StoredObjects
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.reconcile.decision import Act, Launch, Target
from wdrip.models.reconcile.memory import Attempt, Outcome
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import encrypt_object, load_key
from workflows.cluster.steps import STEP_SPECS


def report(masters: int, *, full: bool = False) -> str:
    """What `list-etcd-members` prints of so many healthy members; the first leads."""
    errors = ["memberID:1 alarm:NOSPACE"] if full else []
    members, endpoints = [], []
    for number in range(1, masters + 1):
        url = f"https://192.168.0.{number}"
        name = f"192.168.0.{number}.i-m{number}"
        members.append(
            {"ID": number, "name": name, "peerURLs": [f"{url}:2380"], "clientURLs": [f"{url}:2379"]}
        )
        status = {
            "header": {"member_id": number, "revision": 5},
            "leader": 1,
            "raftTerm": 2,
            "errors": errors,
        }
        endpoints.append({"url": f"{url}:2379", "health": True, "status": [{"Status": status}]})
    text = json.dumps({"members": {"members": members}, "endpoints": endpoints})
    return f"-----BEGIN ETCD MEMBERS-----\n{text}\n-----END ETCD MEMBERS-----"


REPORT = report(2)


@pytest.fixture
def cloud(tmp_path: Path) -> ScriptedCloud:
    made = ScriptedCloud(tmp_path)
    stock(made)
    return made


@pytest.fixture
def record(cloud: ScriptedCloud, record: ClusterRecord) -> ClusterRecord:
    """A running cluster with its stack and its secrets."""
    key = names.secrets_key(record.name)
    bundle = SecretsBundle.new("abcdef.0123456789abcdef")
    cloud.oss.objects[key] = encrypt_object(bundle.to_bytes(), load_key(cloud.provider("")), key)
    stack = Stack("stack-1", record.name, "CREATE_COMPLETE", "", cloud.outputs, {})
    cloud.stacks.stacks["stack-1"] = stack
    cloud.stacks.parameters["stack-1"] = {}
    return indexed(cloud, record.model_copy(update={"stack_id": "stack-1"}))


def indexed(cloud: MemoryCloud, record: ClusterRecord) -> ClusterRecord:
    """The record, as activities find it by its key."""
    cloud.oss.objects[names.cluster_key(record.name)] = record.model_dump_json(by_alias=True).encode()
    return record


def tags(record: ClusterRecord) -> dict[str, str]:
    return {names.TAG_CLUSTER: record.name, names.TAG_CLUSTER_UID: record.uid}


def task(record: ClusterRecord, step: StepKind, attempt_id: str = "a", **target: Any) -> StepTask:
    act = Act(step=step, target=Target(**target), reason="a test")
    return StepTask(cluster=record.key, act=act, attempt_id=attempt_id)


def outcomes(result: StepResult) -> list[tuple[str, Outcome]]:
    return [(each.subject, each.outcome) for each in result.attempts]


# --- masters --------------------------------------------------------------------------------------


def masters(cloud: ScriptedCloud, record: ClusterRecord, count: int = 2) -> MasterSteps:
    for number in range(1, count + 1):
        cloud.machines.add(f"i-m{number}", tags(record), names.ROLE_MASTER)
    cloud.machines.report = report(count)
    return MasterSteps(cloud.clients())


@pytest.mark.parametrize("kind", [StepKind.RESTART_SERVICES, StepKind.RENEW_CERTIFICATES])
def test_a_kubelet_whose_certificate_ended_while_it_was_off_gets_another(
    kind: StepKind, cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    cloud.machines.add("i-m1", tags(record), names.ROLE_MASTER)
    first = kind.name.lower().replace("_", "-")
    cloud.machines.outputs[first] = "wdrip-kubelet-certificate ended"
    steps = MachineSteps(cloud.clients())
    step = steps.renew_certificates if kind is StepKind.RENEW_CERTIFICATES else steps.restart_services
    (attempt,) = run(step, task(record, kind, instance_id="i-m1")).attempts
    assert attempt.outcome is Outcome.DONE
    again = ["renew-certificates"] if kind is StepKind.RENEW_CERTIFICATES else []
    sent = [name for _, name, _ in cloud.machines.commands]
    assert sent == [first, "prepare-identity", "receive-secrets", "restart-services", *again]
    assert not [key for key in cloud.oss.objects if key.startswith(names.TRANSIT_PREFIX)]


@pytest.mark.parametrize(("count", "outcome"), [(1, Outcome.DONE), (2, Outcome.FAILED), (3, Outcome.DONE)])
def test_a_member_is_defragmented_only_while_the_others_have_the_quorum(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, count: int, outcome: Outcome
) -> None:
    steps = masters(cloud, record, count)
    result = run(steps.defragment, task(record, StepKind.DEFRAGMENT, instance_id="i-m1"))
    assert outcomes(result) == [("i-m1", outcome)]
    done = [where for where, name, _ in cloud.machines.commands if name == "defragment-etcd-member"]
    assert done == (["i-m1"] if outcome is Outcome.DONE else [])


def test_a_member_of_a_full_etcd_is_defragmented_even_if_the_quorum_needs_it(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    steps = masters(cloud, record, 2)
    cloud.machines.report = report(2, full=True)
    result = run(steps.defragment, task(record, StepKind.DEFRAGMENT, instance_id="i-m1"))
    assert outcomes(result) == [("i-m1", Outcome.DONE)]


def test_a_master_is_launched_once_an_attempt(cloud: ScriptedCloud, run: Run, record: ClusterRecord) -> None:
    steps = MasterSteps(cloud.clients())
    launch = task(record, StepKind.LAUNCH_MASTER, launches=(Launch(zone_id="cn-hangzhou-k"),))
    first, again = run(steps.launch_master, launch), run(steps.launch_master, launch)

    assert outcomes(first) == outcomes(again) == [("cn-hangzhou-k", Outcome.DONE)]
    (machine,) = cloud.machines.machines.values()
    assert machine.tags == {**tags(record), names.TAG_ROLE: names.ROLE_MASTER}
    run(steps.launch_master, launch.model_copy(update={"attempt_id": "b"}))
    assert len(cloud.machines.machines) == 2


def test_masters_are_launched_together_each_in_its_zone(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    """They are ready for their joins; a zone without stock holds no other up."""
    steps, zones = MasterSteps(cloud.clients()), ("cn-hangzhou-k", "cn-hangzhou-h")
    stack = cloud.stacks.stacks["stack-1"]
    outputs = {**cloud.outputs, "VSwitchIds": {zone: f"vsw-{zone}" for zone in zones}}
    cloud.stacks.stacks["stack-1"] = replace(stack, outputs=outputs)
    launch = task(record, StepKind.LAUNCH_MASTER, launches=tuple(Launch(zone_id=zone) for zone in zones))
    assert outcomes(run(steps.launch_master, launch)) == [(zone, Outcome.DONE) for zone in zones]
    machines = cloud.machines.machines.values()
    assert sorted(each.zone_id for each in machines) == sorted(zones)
    installed = [where for where, name, _ in cloud.machines.commands if name == "install-package"]
    assert sorted(installed) == sorted(each.instance_id for each in machines)

    cloud.machines.sold_out = {("ecs.c6.xlarge", zones[0])}
    again = run(steps.launch_master, launch.model_copy(update={"attempt_id": "b"}))
    assert outcomes(again) == [(zones[0], Outcome.FAILED), (zones[1], Outcome.DONE)]


def test_a_machine_that_takes_no_software_yet_is_no_fault_of_its_zone(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    cloud.machines.failing = {"install-package"}
    launch = task(record, StepKind.LAUNCH_MASTER, launches=(Launch(zone_id="cn-hangzhou-k"),))
    assert outcomes(run(MasterSteps(cloud.clients()).launch_master, launch)) == [
        ("cn-hangzhou-k", Outcome.DONE)
    ]


def test_a_zone_without_stock_is_an_outcome(cloud: ScriptedCloud, run: Run, record: ClusterRecord) -> None:
    cloud.machines.sold_out = {("ecs.c6.xlarge", "cn-hangzhou-k")}
    launch = task(record, StepKind.LAUNCH_MASTER, launches=(Launch(zone_id="cn-hangzhou-k"),))
    (attempt,) = run(MasterSteps(cloud.clients()).launch_master, launch).attempts
    assert (attempt.outcome, attempt.detail) == (Outcome.FAILED, "no ecs.c6.xlarge in cn-hangzhou-k")


def test_membership_changes_on_a_healthy_member_that_is_not_the_one(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    steps = masters(cloud, record)
    removal = task(record, StepKind.REMOVE_MEMBER, instance_id="i-m1", member_id="1", zone_id="cn-hangzhou-k")
    assert outcomes(run(steps.remove_member, removal)) == [("i-m1", Outcome.DONE)]
    by_name = [(where, name) for where, name, _ in cloud.machines.commands]
    assert ("i-m2", "remove-etcd-member") in by_name
    assert ("i-m1", "leave-cluster") in by_name


@pytest.mark.parametrize(
    ("ill", "zone_id", "why"),
    [
        (2, "cn-hangzhou-k", "1 of 2 voters would be healthy, 2 needed"),
        (None, "", "machine i-m1 exists after all"),
    ],
    ids=["another master has just died", "its machine was thought to be gone"],
)
def test_a_member_stays_when_what_justified_its_removal_is_over(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, ill: int | None, zone_id: str, why: str
) -> None:
    steps = masters(cloud, record, 3)
    healthy = f'"url": "https://192.168.0.{ill}:2379", "health": true'
    cloud.machines.report = report(3).replace(healthy, healthy.replace("true", "false"))
    removal = task(record, StepKind.REMOVE_MEMBER, instance_id="i-m1", member_id="1", zone_id=zone_id)
    (attempt,) = run(steps.remove_member, removal).attempts
    assert attempt.outcome is Outcome.FAILED
    assert why in attempt.detail
    assert not {"remove-etcd-member", "leave-cluster"} & {name for _, name, _ in cloud.machines.commands}


def test_a_member_that_is_gone_is_removed(cloud: ScriptedCloud, run: Run, record: ClusterRecord) -> None:
    steps = masters(cloud, record)
    removal = task(record, StepKind.REMOVE_MEMBER, instance_id="i-gone", member_id="9")
    assert outcomes(run(steps.remove_member, removal)) == [("i-gone", Outcome.DONE)]
    assert "remove-etcd-member" not in [name for _, name, _ in cloud.machines.commands]


def test_the_oldest_master_is_asked_for_the_members(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    """A learner would take seconds to reject a query, and a joining master has no etcd yet."""
    steps = masters(cloud, record)
    oldest = cloud.machines.machines["i-m2"]
    cloud.machines.machines["i-m2"] = replace(oldest, created=record.created - timedelta(days=1))
    run(steps.promote_member, task(record, StepKind.PROMOTE_MEMBER, instance_id="i-m1", member_id="1"))
    asked = [where for where, name, _ in cloud.machines.commands if name == "list-etcd-members"]
    assert asked == ["i-m2"]


def test_nothing_is_changed_when_no_master_tells_the_members(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    steps = masters(cloud, record)
    cloud.machines.broken = {"i-m1", "i-m2"}
    promotion = task(record, StepKind.PROMOTE_MEMBER, instance_id="i-m2", member_id="2")
    assert outcomes(run(steps.promote_member, promotion)) == [("i-m2", Outcome.FAILED)]
    assert {name for _, name, _ in cloud.machines.commands} == {"list-etcd-members"}


def test_a_newcomer_is_announced_on_a_member_and_started_on_itself(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    steps = masters(cloud, record)
    cloud.machines.add("i-new", tags(record), names.ROLE_MASTER)
    assert outcomes(run(steps.join_etcd, task(record, StepKind.JOIN_ETCD, instance_id="i-new"))) == [
        ("i-new", Outcome.DONE)
    ]
    by_name = {name: where for where, name, _ in cloud.machines.commands}
    assert by_name["add-etcd-learner"] == "i-m1"
    assert by_name["start-joining-etcd"] == by_name["receive-secrets"] == "i-new"
    assert [key for key in cloud.oss.objects if key.startswith(names.TRANSIT_PREFIX)] == []


def test_a_machine_of_another_cluster_is_not_touched(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    cloud.machines.add("i-theirs", {**tags(record), names.TAG_CLUSTER_UID: "other"}, names.ROLE_MASTER)
    steps = MachineSteps(cloud.clients())
    run(steps.delete_machine, task(record, StepKind.DELETE_MACHINE, instance_id="i-theirs"))
    assert "i-theirs" in cloud.machines.machines
    result = run(steps.reboot, task(record, StepKind.REBOOT, instance_id="i-theirs"))
    assert outcomes(result) == [("i-theirs", Outcome.FAILED)]


@pytest.mark.parametrize(("tries", "error"), [(1, OutdatedError), (2, StalledError)])
@pytest.mark.parametrize("kind", [each for each in StepKind if each.traits.destructive])
def test_nothing_is_destroyed_on_an_observation_of_long_ago(
    cloud: ScriptedCloud, record: ClusterRecord, kind: StepKind, tries: int, error: type[PermanentError]
) -> None:
    """All workers were away, or the cloud: the machine may be well again."""
    cloud.machines.add("i-m1", tags(record), names.ROLE_MASTER)
    carry_out = STEP_SPECS[kind].activity
    assert carry_out is not None
    owners = MachineSteps, MasterSteps, PoolSteps
    steps = next(each(cloud.clients()) for each in owners if carry_out in vars(each).values())
    environment, now = ActivityEnvironment(), datetime.now(UTC)
    scheduled = now - timedelta(minutes=5)
    environment.info = replace(environment.info, started_time=now, scheduled_time=scheduled, attempt=tries)
    with pytest.raises(error):
        environment.run(carry_out, steps, task(record, kind, instance_id="i-m1"))
    assert (cloud.machines.commands, cloud.machines.rebooted, cloud.api.changes) == ([], [], [])


def test_what_has_begun_to_destroy_goes_on_however_late(cloud: ScriptedCloud, record: ClusterRecord) -> None:
    cloud.machines.add("i-m1", tags(record), names.ROLE_MASTER)
    environment, now = ActivityEnvironment(), datetime.now(UTC)
    environment.info = replace(
        environment.info,
        started_time=now,
        scheduled_time=now - timedelta(minutes=5),
        schedule_to_close_timeout=timedelta(minutes=10),
        heartbeat_details=["it is going"],
    )
    step = task(record, StepKind.DELETE_MACHINE, instance_id="i-m1")
    environment.run(MachineSteps(cloud.clients()).delete_machine, step)
    assert not cloud.machines.machines


# --- load balancer --------------------------------------------------------------------------------


def test_the_same_machines_can_be_wanted_again_after_others(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    tokens: list[str] = []
    update = cloud.stacks.update_parameters

    def noting(stack_id: str, template: Any, parameters: Any, client_token: str) -> None:
        tokens.append(client_token)
        update(stack_id, template, parameters, client_token)

    monkeypatch.setattr(cloud.stacks, "update_parameters", noting)
    steps = MasterSteps(cloud.clients())
    for attempt_id, ids in (("a", ("i-1",)), ("b", ("i-1", "i-2")), ("c", ("i-1",)), ("d", ("i-1",))):
        step = task(record, StepKind.SET_BACKENDS, attempt_id, instance_ids=ids)
        assert run(steps.set_backends, step).attempts[0].outcome is Outcome.DONE
    assert len(set(tokens)) == 4
    assert cloud.stacks.parameters["stack-1"]["MasterInstanceIds"] == "i-1"


@pytest.mark.parametrize(("ids", "moved"), [(("i-1",), []), (("i-1", "i-2"), [("evict", "kube-system/a")])])
def test_dns_leaves_the_first_masters_machine_when_there_is_another(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, ids: tuple[str, ...], moved: list[Any]
) -> None:
    cloud.api.system["deployments"] = {"coredns": addon_item("coredns", 2)}
    cloud.api.system_pods = [addon_pod_item(name, "coredns") for name in ("a", "b")]
    cloud.api.node_items = {name: node_item(name) for name in ("n1", "n2")}
    run(MasterSteps(cloud.clients()).set_backends, task(record, StepKind.SET_BACKENDS, instance_ids=ids))
    assert [each for each in cloud.api.changes if each[0] == "evict"] == moved


@pytest.mark.parametrize(
    ("status", "parameters", "expected"),
    [
        ("UPDATE_COMPLETE", {"MasterInstanceIds": "i-1,i-2"}, ("i-1", "i-2")),
        ("ROLLBACK_COMPLETE", {"MasterInstanceIds": "i-1"}, ("i-1",)),
        ("CREATE_COMPLETE", {"MasterInstanceIds": ""}, ()),
        ("UPDATE_IN_PROGRESS", {"MasterInstanceIds": "i-1"}, None),
        ("UPDATE_FAILED", {"MasterInstanceIds": "i-1"}, None),
        ("CHECK_FAILED", {"MasterInstanceIds": "i-1"}, ("i-1",)),
        ("UPDATE_COMPLETE", {}, None),
    ],
)
def test_what_is_changing_is_unknown(
    status: str, parameters: dict[str, str], expected: tuple[str, ...] | None
) -> None:
    assert get_backends(Stack("s", "n", status, "", {}, {}, parameters)) == expected


# --- pools ----------------------------------------------------------------------------------------


@pytest.fixture
def pools(cloud: ScriptedCloud, record: ClusterRecord) -> Iterator[PoolSteps]:
    cloud.api.pools["p"] = pool_item(desired=2, labels={"tier": "web"})
    yield PoolSteps(cloud.clients())


def growth(record: ClusterRecord, number: int = 1, pool: str = "p") -> StepTask:
    launches = tuple(Launch(node_pool=pool, zone_id="cn-hangzhou-k") for _ in range(number))
    return task(record, StepKind.GROW_POOLS, launches=launches)


def becomes_ready(cloud: ScriptedCloud, instance_id: str) -> None:
    name = names.node_name("192.168.0.77", instance_id)
    cloud.api.node_items[name] = node_item(name)


def test_a_pool_grows_by_what_is_asked_and_no_more_when_asked_again(
    cloud: ScriptedCloud, run: Run, pools: PoolSteps, record: ClusterRecord
) -> None:
    for number in ("i-1", "i-2"):
        becomes_ready(cloud, number)
    first, again = run(pools.grow_pools, growth(record, 2)), run(pools.grow_pools, growth(record, 2))
    assert sorted(outcomes(first)) == [("i-1", Outcome.DONE), ("i-2", Outcome.DONE)]
    assert sorted(outcomes(again)) == sorted(outcomes(first))
    assert {each.group for each in first.attempts} == {"pool/p"}
    assert all(each.tags[names.TAG_NODE_POOL] == "p" for each in cloud.machines.machines.values())
    joins = [content for _, name, content in cloud.machines.commands if name == "join-worker"]
    assert "tier=web,wdrip/nodepool=p" in joins[0]


def test_a_machine_that_the_accounts_quota_forbids_is_remembered_as_that(
    cloud: ScriptedCloud, run: Run, pools: PoolSteps, record: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(**wanted: object) -> str:
        raise QuotaExceededError("QuotaExceed.AfterpayInstance")

    monkeypatch.setattr(cloud.machines, "run_instance", refuse)
    launch = task(record, StepKind.LAUNCH_MASTER, launches=(Launch(zone_id="cn-hangzhou-k"),))
    for result in run(pools.grow_pools, growth(record)), run(MasterSteps(cloud).launch_master, launch):
        (attempt,) = result.attempts
        assert (attempt.outcome, attempt.over_quota) == (Outcome.FAILED, True)


def test_another_type_serves_when_the_first_is_sold_out(
    cloud: ScriptedCloud, run: Run, pools: PoolSteps, record: ClusterRecord
) -> None:
    cloud.api.pools["p"]["spec"]["infra"] |= {"cpu": 4, "memory": 8}
    cloud.machines.sold_out = {("ecs.c6.xlarge", "cn-hangzhou-k")}
    becomes_ready(cloud, "i-1")
    result = run(pools.grow_pools, growth(record))
    assert outcomes(result) == [("i-1", Outcome.DONE)]
    assert cloud.machines.machines["i-1"].type_id == "ecs.c7.xlarge"


def test_no_machine_comes_elsewhere_for_pods_that_are_bound_to_a_zone(
    cloud: ScriptedCloud, run: Run, pools: PoolSteps, record: ClusterRecord
) -> None:
    cloud.api.pools["p"]["spec"]["infra"]["zones"] = ["cn-hangzhou-k", "cn-hangzhou-h"]
    cloud.machines.sold_out = {("ecs.c6.xlarge", "cn-hangzhou-k")}
    bound = Launch(node_pool="p", zone_id="cn-hangzhou-k", only_here=True)
    (attempt,) = run(pools.grow_pools, task(record, StepKind.GROW_POOLS, launches=(bound,))).attempts
    assert (attempt.outcome, attempt.only_in) == (Outcome.FAILED, "cn-hangzhou-k")
    assert cloud.machines.machines == {}


def test_one_that_does_not_join_holds_no_other_up(
    cloud: ScriptedCloud, run: Run, pools: PoolSteps, record: ClusterRecord
) -> None:
    becomes_ready(cloud, "i-1")
    becomes_ready(cloud, "i-2")
    run(pools.grow_pools, growth(record, 2))
    broken = cloud.machines.machines["i-2"]
    cloud.machines.broken = {broken.name}
    assert sorted(outcomes(run(pools.grow_pools, growth(record, 2)))) == [
        ("i-1", Outcome.DONE),
        ("i-2", Outcome.FAILED),
    ]


def test_a_machine_whose_growth_was_broken_off_joins_beside_a_new_one(
    cloud: ScriptedCloud, run: Run, pools: PoolSteps, record: ClusterRecord
) -> None:
    worker(cloud, record, "i-w")
    becomes_ready(cloud, "i-1")
    launches = (
        Launch(node_pool="p", zone_id="cn-hangzhou-k", instance_id="i-w"),
        Launch(node_pool="p", zone_id="cn-hangzhou-k"),
    )
    result = run(pools.grow_pools, task(record, StepKind.GROW_POOLS, launches=launches))
    assert sorted(outcomes(result)) == [("i-1", Outcome.DONE), ("i-w", Outcome.DONE)]
    assert set(cloud.machines.machines) == {"i-1", "i-w"}
    assert {each for each, name, _ in cloud.machines.commands if name == "join-worker"} == {"i-1", "i-w"}


def test_a_pool_that_is_being_deleted_gets_no_machine(
    cloud: ScriptedCloud, run: Run, pools: PoolSteps, record: ClusterRecord
) -> None:
    cloud.api.pools["p"]["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    assert run(pools.grow_pools, growth(record)).attempts == ()
    assert cloud.machines.machines == {}


def worker(cloud: ScriptedCloud, record: ClusterRecord, instance_id: str = "i-w") -> str:
    name = cloud.machines.add(instance_id, tags(record), names.ROLE_WORKER, "p").private_ip
    node = names.node_name(name, instance_id)
    cloud.api.node_items[node] = node_item(node)
    return node


def test_a_machine_too_many_is_drained_and_deleted_with_its_node(
    cloud: ScriptedCloud, run: Run, pools: PoolSteps, record: ClusterRecord
) -> None:
    node = worker(cloud, record)
    shrink = task(record, StepKind.SHRINK_POOL, node_pool="p", instance_ids=("i-w",), desired=0)
    assert outcomes(run(pools.shrink_pool, shrink)) == [("i-w", Outcome.DONE)]
    assert cloud.api.changes == [
        ("desired", "p", 0),
        # Before its pods are looked at, and by the drain.
        *[("unschedulable", node, True)] * 2,
        ("delete node", node),
    ]
    assert cloud.machines.machines == {}
    assert outcomes(run(pools.shrink_pool, shrink)) == [("i-w", Outcome.DONE)]


def test_a_machine_that_is_wanted_again_stays_and_takes_pods(
    cloud: ScriptedCloud, run: Run, pools: PoolSteps, record: ClusterRecord
) -> None:
    node = worker(cloud, record)
    shrink = task(record, StepKind.SHRINK_POOL, node_pool="p", instance_ids=("i-w",))
    (attempt,) = run(pools.shrink_pool, shrink).attempts
    assert (attempt.outcome, attempt.detail) == (Outcome.DONE, "it is kept: it no longer has to be removed")
    assert cloud.api.changes == [("unschedulable", node, True), ("unschedulable", node, False)]
    assert "i-w" in cloud.machines.machines


def test_a_drain_that_a_budget_blocks_gives_the_machine_back(
    cloud: ScriptedCloud, run: Run, pools: PoolSteps, record: ClusterRecord
) -> None:
    node = worker(cloud, record)
    cloud.api.pools["p"] = pool_item(desired=0, drain={"timeoutSeconds": 1})
    cloud.api.pods = [pod_item("web", node, app="web")]
    cloud.api.budgets = [budget_item("keep", 0, app="web")]
    shrink = task(record, StepKind.SHRINK_POOL, node_pool="p", instance_ids=("i-w",))
    (attempt,) = run(pools.shrink_pool, shrink).attempts
    assert (attempt.outcome, attempt.blocked_by) == (Outcome.FAILED, "default/keep")
    assert cloud.api.changes == [("unschedulable", node, True), ("unschedulable", node, False)]
    assert "i-w" in cloud.machines.machines


def test_a_pool_is_released_only_without_machines(
    cloud: ScriptedCloud, run: Run, pools: PoolSteps, record: ClusterRecord
) -> None:
    cloud.api.pools["p"]["metadata"]["finalizers"] = ["theirs", POOL_FINALIZER]
    worker(cloud, record)
    release = task(record, StepKind.RELEASE_POOL, node_pool="p")
    assert run(pools.release_pool, release).attempts[0].outcome is Outcome.FAILED
    cloud.machines.machines.clear()
    for _ in range(2):
        assert run(pools.release_pool, release).attempts[0].outcome is Outcome.DONE
    assert cloud.api.changes == [("finalizers", "p", ["theirs"])]


# --- definitions ----------------------------------------------------------------------------------


@pytest.fixture
def kept(cloud: ScriptedCloud, record: ClusterRecord) -> StoredObjects:
    """Two pools with finalizers and a MasterSet, as they are kept."""
    cloud.api.masters = {"metadata": {"name": "masterset"}, "spec": {"replicas": 3}}
    for name in ("p", "q"):
        cloud.api.pools[name] = pool_item(name, desired=2, labels={"tier": name})
        cloud.api.pools[name]["metadata"] |= {"finalizers": [POOL_FINALIZER], "labels": {"team": "a"}}
    uids = dict.fromkeys(DEFINITIONS, "1")
    return StoredObjects.of(record.uid, datetime.now(UTC), cloud.api.masters, cloud.api.pools.values(), uids)


def restore(cloud: ScriptedCloud, run: Run, record: ClusterRecord, kept: StoredObjects | None) -> Attempt:
    if kept is not None:
        cloud.oss.objects[names.stored_objects_key(record.name)] = kept.model_dump_json().encode()
    step = task(record, StepKind.RESTORE_DEFINITIONS)
    result: StepResult = run(CrdSteps(cloud.clients()).restore_definitions, step)
    return result.attempts[0]


@pytest.mark.parametrize("which", [DEFINITIONS[:1], DEFINITIONS[1:], DEFINITIONS])
def test_deleted_definitions_end_and_come_back_with_their_objects(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, kept: StoredObjects, which: tuple[str, ...]
) -> None:
    worker(cloud, record)
    for name in which:
        cloud.api.delete_definition(name)
    for _ in range(2):
        assert restore(cloud, run, record, kept).outcome is Outcome.DONE

    assert [each[1] for each in cloud.api.changes if each[0] == "define"] == list(which)
    assert cloud.api.masters is not None
    assert cloud.api.masters["spec"] == {"replicas": 3}
    for name in ("p", "q"):
        found = cloud.api.pools[name]
        assert found["spec"] == {"infra": {"desiredCapacity": 2}, "labels": {"tier": name}}
        assert (found["metadata"]["labels"], found["metadata"]["finalizers"]) == (
            {"team": "a"},
            [POOL_FINALIZER],
        )
        assert "deletionTimestamp" not in found["metadata"]
    assert list(cloud.machines.machines) == ["i-w"]


def test_what_a_person_has_made_again_stays_theirs(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, kept: StoredObjects
) -> None:
    cloud.api.pools = {"p": pool_item("p", desired=9)}
    cloud.api.masters = {"metadata": {"name": "masterset"}, "spec": {"replicas": 5}}
    assert restore(cloud, run, record, kept).outcome is Outcome.DONE
    assert cloud.api.changes == [("create", "q")]
    assert cloud.api.pools["p"]["spec"]["infra"]["desiredCapacity"] == 9


def test_a_pool_that_a_person_was_deleting_is_deleted_again(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, kept: StoredObjects
) -> None:
    cloud.api.delete_definition(NODE_POOL_CRD)
    assert restore(cloud, run, record, kept.model_copy(update={"deleted": ("q",)})).outcome is Outcome.DONE
    assert "deletionTimestamp" in cloud.api.pools["q"]["metadata"]
    assert "deletionTimestamp" not in cloud.api.pools["p"]["metadata"]


def test_what_holds_a_definition_up_is_named_and_nothing_is_lost(
    cloud: ScriptedCloud, run_late: Run, record: ClusterRecord, kept: StoredObjects
) -> None:
    cloud.api.pools["p"]["metadata"]["finalizers"] = ["theirs", POOL_FINALIZER]
    cloud.api.pools["new"] = pool_item("new")
    cloud.api.pools["new"]["metadata"]["finalizers"] = [POOL_FINALIZER]
    cloud.api.delete_definition(NODE_POOL_CRD)
    attempt = restore(cloud, run_late, record, kept)
    assert attempt.outcome is Outcome.FAILED
    assert "NodePool p with theirs" in attempt.detail
    assert "NodePool new, which has no copy" in attempt.detail
    assert cloud.api.pools["new"]["metadata"]["finalizers"] == [POOL_FINALIZER]
    assert "define" not in [each[0] for each in cloud.api.changes]


@pytest.mark.parametrize("foreign", [False, True])
def test_what_still_ends_with_an_earlier_definition_is_made_again(
    cloud: ScriptedCloud, run_late: Run, record: ClusterRecord, kept: StoredObjects, foreign: bool
) -> None:
    for each in cloud.api.pools.values():
        each["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    if foreign:
        cloud.api.pools["p"]["metadata"]["finalizers"] = ["theirs", POOL_FINALIZER]
    cloud.api.crds[NODE_POOL_CRD]["metadata"]["creationTimestamp"] = "2026-01-01T00:01:00Z"
    attempt = restore(cloud, run_late, record, kept)
    assert attempt.outcome is (Outcome.FAILED if foreign else Outcome.DONE)
    assert ("theirs" in attempt.detail) == foreign
    for name in ("q",) if foreign else ("p", "q"):
        assert "deletionTimestamp" not in cloud.api.pools[name]["metadata"]
        assert cloud.api.pools[name]["metadata"]["finalizers"] == [POOL_FINALIZER]
    assert "define" not in [each[0] for each in cloud.api.changes]


def test_without_its_copy_nothing_is_released(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, kept: StoredObjects
) -> None:
    cloud.api.pools["p"]["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    cloud.api.crds[NODE_POOL_CRD]["metadata"]["creationTimestamp"] = "2026-01-01T00:01:00Z"
    only = kept.model_copy(update={"node_pools": kept.node_pools[1:]})
    attempt = restore(cloud, run, record, only)
    assert attempt.outcome is Outcome.FAILED
    assert "no copy of p" in attempt.detail
    assert cloud.api.changes == []


def test_without_a_copy_only_the_definitions_are_made(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    cloud.api.crds, cloud.api.pools, cloud.api.masters = {}, {}, None
    assert restore(cloud, run, record, None).outcome is Outcome.DONE
    assert [each[0] for each in cloud.api.changes] == ["define", "define"]
    assert cloud.api.masters is None


# --- any step -------------------------------------------------------------------------------------


def test_a_trouble_of_the_network_is_raised_not_remembered(
    cloud: ScriptedCloud, run: Run, pools: PoolSteps, record: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fails(pool: str, desired: int) -> None:
        raise TemporaryError(f"{pool} {desired}: no answer")

    monkeypatch.setattr(cloud.api, "set_desired_capacity", fails)
    with pytest.raises(TemporaryError):
        run(pools.set_desired, task(record, StepKind.SET_DESIRED, node_pool="p", desired=2))


def test_a_refusal_is_remembered_with_its_reason(
    cloud: ScriptedCloud, run: Run, pools: PoolSteps, record: ClusterRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fails(pool: str, desired: int) -> None:
        raise PermanentError(f"{pool} {desired}: refused")

    monkeypatch.setattr(cloud.api, "set_desired_capacity", fails)
    (attempt,) = run(pools.set_desired, task(record, StepKind.SET_DESIRED, node_pool="p", desired=2)).attempts
    assert (attempt.outcome, attempt.detail) == (Outcome.FAILED, "p 2: refused")


# --- machines that have lost their tags -----------------------------------------------------------


def untagged_worker(cloud: ScriptedCloud, record: ClusterRecord) -> str:
    """Name of the Node of a worker whose tags are missing."""
    machine = cloud.machines.add("i-w", tags(record), names.ROLE_WORKER, "p")
    cloud.machines.machines["i-w"] = replace(machine, tags={})
    cloud.api.pools["p"] = pool_item(desired=0)
    node = names.node_name(machine.private_ip, "i-w")
    cloud.api.node_items[node] = node_item(node)
    return node


def test_a_machine_without_tags_is_neither_deleted_nor_its_node(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord
) -> None:
    node = untagged_worker(cloud, record)
    machines, pools = MachineSteps(cloud.clients()), PoolSteps(cloud.clients())
    for step, activity in (
        (task(record, StepKind.DELETE_MACHINE, instance_id="i-w"), machines.delete_machine),
        (task(record, StepKind.DELETE_NODE, instance_id="i-w", node_name=node), machines.delete_node),
        (task(record, StepKind.SHRINK_POOL, node_pool="p", instance_ids=("i-w",)), pools.shrink_pool),
    ):
        (attempt,) = run(activity, step).attempts
        assert attempt.outcome is Outcome.FAILED
    assert "i-w" in cloud.machines.machines
    assert cloud.api.changes == []


def test_a_node_goes_when_its_machine_is_gone(cloud: ScriptedCloud, run: Run, record: ClusterRecord) -> None:
    node = untagged_worker(cloud, record)
    del cloud.machines.machines["i-w"]
    step = task(record, StepKind.DELETE_NODE, instance_id="i-w", node_name=node)
    assert outcomes(run(MachineSteps(cloud.clients()).delete_node, step)) == [("i-w", Outcome.DONE)]
    assert cloud.api.changes == [("delete node", node)]


def test_tags_are_given_back(cloud: ScriptedCloud, run: Run, record: ClusterRecord) -> None:
    untagged_worker(cloud, record)
    own = indexed(cloud, record.model_copy(update={"vpc_id": "vpc-1"}))
    steps = MachineSteps(cloud.clients())
    step = task(own, StepKind.TAG_MACHINES, node_pool="p", instance_ids=("i-w",))
    assert outcomes(run(steps.tag_machines, step)) == [("i-w", Outcome.DONE)]
    worker = {names.TAG_ROLE: names.ROLE_WORKER, names.TAG_NODE_POOL: "p"}
    assert cloud.machines.machines["i-w"].tags == {**tags(record), **worker}


@pytest.mark.parametrize(
    ("vpc", "left", "words"),
    [
        ("vpc-2", {}, "not in the cluster's network"),
        ("vpc-1", {names.TAG_CLUSTER_UID: "another"}, "another cluster's tags"),
    ],
)
def test_only_the_clusters_own_machine_is_given_tags(
    cloud: ScriptedCloud, run: Run, record: ClusterRecord, vpc: str, left: dict[str, str], words: str
) -> None:
    untagged_worker(cloud, record)
    cloud.machines.machines["i-w"] = replace(cloud.machines.machines["i-w"], tags=left, vpc_id=vpc)
    own = indexed(cloud, record.model_copy(update={"vpc_id": "vpc-1"}))
    step = task(own, StepKind.TAG_MACHINES, node_pool="p", instance_ids=("i-w", "i-gone"))
    first, gone = run(MachineSteps(cloud.clients()).tag_machines, step).attempts
    assert (first.outcome, gone.outcome) == (Outcome.FAILED, Outcome.FAILED)
    assert words in first.detail
    assert cloud.machines.machines["i-w"].tags == left
