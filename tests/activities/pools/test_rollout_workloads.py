"""A rollout goes on only as far as the evicted pods run again."""

import pytest

from tests.activities.pools.hosting import EDIT
from tests.activities.scripted import budget_item
from wdrip import names
from wdrip.clients.ecs_catalogue import InstanceType
from wdrip.errors import PermanentError
from wdrip.models.api.conditions import Reason
from wdrip.models.observation.workload import EXCLUDE_FROM_LOAD_BALANCERS, HOSTNAME, SAFE_TO_EVICT, ZONE
from wdrip.models.reconcile.decision import Settled
from wdrip.models.reconcile.step_kind import StepKind

NO_SURGE = {"maxSurge": 0, "maxUnavailable": 1}
STRATEGIES = [{}, NO_SURGE, {"maxSurge": 3}, {"maxSurge": 1, "maxUnavailable": 2}]
DISK = {"csi": {"driver": "diskplugin.csi.alibabacloud.com"}}


def edit(cluster, **spec):
    cluster.apply(len(cluster.old), **EDIT | spec)


def remaining(cluster):
    return cluster.nodes() & set(cluster.old)


@pytest.mark.parametrize("strategy", STRATEGIES)
@pytest.mark.parametrize("places", [(0, 1, 2), (0, 0)])
def test_workload_keeps_a_ready_replica_throughout(cluster, strategy, places):
    old = cluster.start(3)
    cluster.deploy("web", [old[place] for place in places])
    edit(cluster, strategy=strategy)
    assert (cluster.run(12), remaining(cluster), cluster.ready("web")) == (Settled(), set(), len(places))
    assert cluster.apps["web"].fewest > 0
    cluster.write_status()
    assert names.ANNOTATION_EVICTED not in cluster.api.pools["p"]["metadata"]["annotations"]


@pytest.mark.parametrize("replicas", [1, 3])
def test_rollout_whose_pods_do_not_start_stops_and_lets_them_return(cluster, replicas):
    old = cluster.start(3)
    cluster.deploy("web", old[:replicas], starts_on=lambda node: node in old)
    edit(cluster)
    assert cluster.run(5).reason_code == Reason.WAITING_FOR_WORKLOADS
    wait = cluster.run(15)
    assert wait.reason_code == Reason.ROLLOUT_STOPPED
    assert f"pod web-{replicas}: ErrImagePull" in wait.message
    assert (cluster.nodes(), cluster.cordoned(), cluster.ready("web")) == (set(old), set(), replicas)
    cluster.apps["web"].starts_on = lambda _: True
    edit(cluster, id="again")
    assert (cluster.run(8), remaining(cluster)) == (Settled(), set())


def test_rollout_without_surge_is_not_done_until_the_last_pods_run(cluster):
    old = cluster.start(1, strategy=NO_SURGE)
    cluster.deploy("web", old, starts_on=lambda node: node in old)
    cluster.upgrade()
    cluster.run(3)
    assert (remaining(cluster), cluster.stage().done) == (set(), False)
    assert cluster.run(12).reason_code == Reason.ROLLOUT_STOPPED
    assert "ErrImagePull" in cluster.stage().failure


@pytest.mark.parametrize(("requests", "new"), [({"cpu": "3"}, {"cpu": "2"}), ({"example.com/fpga": "1"}, {})])
def test_pod_that_fits_on_no_new_machine_is_not_evicted(cluster, requests, new):
    cluster.new_allocatable = {"example.com/fpga": "1"}
    cluster.deploy("web", cluster.start(2), requests=requests)
    cluster.new_allocatable = new
    edit(cluster)
    wait = cluster.run(28)
    assert (wait.reason_code, cluster.evictions(), cluster.nodes()) == (
        Reason.ROLLOUT_STOPPED,
        [],
        set(cluster.old),
    )
    assert f"fits on no other Node: requests more {next(iter(requests))}" in wait.message


@pytest.mark.parametrize(("cpu", "evictions"), [(4, ["web"]), (2, [])])
def test_coming_replacement_counts_as_room_with_its_own_size(cluster, monkeypatch, cpu, evictions):
    cluster.deploy("web", cluster.start(1), requests={"cpu": "3"})
    offer = InstanceType("ecs.c7.xlarge", cpu, 8.0, "X86")
    monkeypatch.setattr(cluster.cloud.machines, "instance_type", lambda _: offer)
    edit(cluster, strategy=NO_SURGE)
    cluster.api.pools["p"]["spec"]["infra"]["instanceType"] = "ecs.c7.xlarge"
    cluster.run(3)
    assert (cluster.evictions(), cluster.ready("web")) == (evictions, 1)


def test_replica_that_fails_long_after_the_drain_gets_the_whole_deadline(cluster):
    old = cluster.start(2)
    cluster.deploy("web", old)
    cluster.api.budgets = [budget_item("web", 0, app="web")]
    edit(cluster, drain={"timeoutSeconds": 60})
    cluster.run(15)
    cluster.apps["web"].starts_on = lambda node: node == old[0]
    assert cluster.run(3).reason_code == Reason.DRAIN_BLOCKED


def test_lower_size_during_a_failing_rollout_removes_only_what_was_ordered(cluster):
    old = cluster.start(2)
    cluster.deploy("web", old, starts_on=lambda node: node in old)
    edit(cluster)
    cluster.run(3)
    cluster.apply(1, **EDIT)
    cluster.run(15)
    assert (cluster.nodes(), cluster.apps["web"].fewest) == ({old[1]}, 1)


def test_corrected_spec_replaces_the_failing_surge_machine_at_once(cluster):
    old = cluster.start(1)
    cluster.deploy("web", old, starts_on=lambda node: node in old)
    edit(cluster)
    cluster.run(2)
    failing = cluster.nodes() - set(old)
    cluster.apps["web"].starts_on = lambda node: node not in failing
    edit(cluster, kubeletArguments={"max-pods": "70"})
    assert (cluster.run(5), remaining(cluster), cluster.ready("web")) == (Settled(), set(), 1)


@pytest.mark.parametrize(("owner", "stays"), [("InstanceManager", False), ("ReplicaSet", True)])
def test_pod_with_a_node_name_keeps_its_machine_unless_it_is_an_operators_agent(cluster, owner, stays):
    cluster.deploy("agent", cluster.start(1))
    metadata = cluster.pods_of("agent")[0]["metadata"]
    metadata["ownerReferences"][0]["kind"] = owner
    metadata["managedFields"] = [{"fieldsV1": {"f:spec": {"f:nodeName": {}}}}]
    edit(cluster)
    cluster.run(2)
    assert bool(remaining(cluster)) == stays


@pytest.mark.parametrize(("policy", "machines"), [("Ignore", 2), ("Honor", 3)])
def test_drained_node_goes_at_once_if_it_would_keep_spread_pods_pending(cluster, policy, machines):
    spread = {
        "topologyKey": HOSTNAME,
        "nodeTaintsPolicy": policy,
        "labelSelector": {"matchLabels": {"app": "web"}},
    }
    cluster.deploy("web", cluster.start(2) * 2, topologySpreadConstraints=[spread])
    edit(cluster)
    cluster.run(0.5)
    assert (len(cluster.evictions()), len(cluster.machines())) == (2, machines)


@pytest.mark.parametrize("drain", [{"onTimeout": "Delete"}, {"ignoreBudgets": ["default/web"]}])
def test_budget_is_not_overridden_for_a_replica_that_has_become_the_last(cluster, monkeypatch, drain):
    old = cluster.start(2)
    cluster.deploy("web", old)

    def fail_the_other_replica():
        cluster.pods_of("web")[-1]["status"]["phase"] = "Pending"
        return [budget_item("web", 0, app="web")]

    monkeypatch.setattr(cluster.api, "list_budgets", fail_the_other_replica)
    edit(cluster, strategy=NO_SURGE, drain={"timeoutSeconds": 60, **drain})
    cluster.run(0)
    assert (remaining(cluster), cluster.ready("web")) == (set(old), 1)


def test_consent_for_a_volume_does_not_evict_a_pod_that_fits_nowhere(cluster):
    [node] = cluster.start(1)
    cluster.deploy("db", [node], requests={"cpu": "3"}, volumes=cluster.add_volume("data", node))
    cluster.consent(node)
    cluster.new_allocatable = {"cpu": "2"}
    edit(cluster)
    assert (cluster.run(2).reason_code, cluster.evictions()) == (Reason.DRAIN_BLOCKED, [])


def test_last_ready_replica_is_not_evicted(cluster):
    first, second = cluster.start(2)
    cluster.deploy("web", [first, second], starts_on=lambda node: node == first)
    edit(cluster)
    assert "last Ready replica" in cluster.run(30).message
    assert (remaining(cluster), cluster.apps["web"].fewest) == ({first}, 1)


def test_rollout_stops_for_a_replica_that_is_always_starting(cluster, monkeypatch):
    monkeypatch.setattr(
        "wdrip.planning.pools.batch.list_starting", lambda found, _: {pod.workload for pod in found.pods}
    )
    first, second = cluster.start(2)
    cluster.deploy("web", [first, second], starts_on=lambda node: node == first)
    edit(cluster)
    assert cluster.run(25).reason_code == Reason.DRAIN_BLOCKED
    assert cluster.run(40).reason_code == Reason.ROLLOUT_STOPPED


@pytest.mark.parametrize("case", ["broken before", "opted out", "deleted meanwhile"])
def test_workload_that_does_not_count_delays_no_rollout(cluster, case):
    old = cluster.start(2)
    cluster.deploy("web", old, starts_on=lambda node: node in old and case != "broken before")
    edit(cluster, drain={"workloadTimeoutSeconds": 0} if case == "opted out" else {})
    cluster.run(2)
    if case == "deleted meanwhile":
        cluster.api.pods, cluster.api.replicas["web"] = [], 0
    assert (cluster.run(2), remaining(cluster)) == (Settled(), set())


@pytest.mark.parametrize("strategy", [{}, NO_SURGE])
def test_replacement_waits_for_the_zone_of_a_cloud_disk(cluster, strategy):
    [node] = cluster.start(1)
    cluster.add_database(node, DISK, ZONE)
    cluster.cloud.machines.sold_out = {
        (f"ecs.{kind}.xlarge", cluster.labels(node)[ZONE]) for kind in ("c6", "c7")
    }
    edit(cluster, strategy=strategy)
    assert cluster.run(3).reason_code == Reason.LAUNCH_FAILED
    assert cluster.nodes() == (set() if strategy else {node})
    cluster.cloud.machines.sold_out = set()
    assert (cluster.run(8), remaining(cluster), cluster.ready("db")) == (Settled(), set(), 1)


def test_surge_machine_replaces_only_the_machine_that_it_was_launched_for(cluster):
    for node, shard in zip(cluster.start(2), "ab", strict=True):
        cluster.label_by_hand(node, "shard", shard)

    def shards():
        return sorted(
            (cluster.labels(node).get("shard"), cluster.labels(node)[ZONE]) for node in cluster.nodes()
        )

    before = shards()
    cluster.deploy("db", cluster.old[:1], nodeSelector={"shard": "a"})
    cluster.api.budgets = [budget_item("db", 0, app="db")]
    edit(cluster, drain={"timeoutSeconds": 60})
    assert cluster.run(5).reason_code == Reason.DRAIN_BLOCKED
    cluster.api.budgets = []
    assert (cluster.run(35), remaining(cluster), shards()) == (Settled(), set(), before)


@pytest.mark.parametrize("spec", [{}, {"autoscaling": {"min": 2, "max": 4}}])
def test_stopped_change_uncordons_the_old_node_and_removes_the_surge_machine(cluster, spec):
    old = cluster.start(2, **spec)
    cluster.upgrade()
    cluster.run(0)
    cluster.api.set_unschedulable(old[0], True)
    cluster.stop_change()
    assert len(cluster.nodes()) == 3
    assert (cluster.run(2), cluster.nodes(), cluster.cordoned()) == (Settled(), set(old), set())


def test_node_with_a_pod_that_is_not_safe_to_evict_goes_last(cluster):
    old = cluster.start(3)
    cluster.deploy("job", old[:1], annotations={SAFE_TO_EVICT: "false"}, restartPolicy="Never")
    edit(cluster)
    cluster.run(3)
    assert [change[1] for change in cluster.api.changes if change[0] == "delete node"] == [*old[1:], old[0]]


def test_node_leaves_load_balancers_before_its_drain_and_returns_if_it_stays(cluster, monkeypatch):
    old, seen = cluster.start(1), []
    cluster.deploy("web", old)
    monkeypatch.setattr(
        cluster.api, "evict", lambda *_: seen.append(dict(cluster.labels(old[0]))) or PermanentError("denied")
    )
    edit(cluster, drain={"timeoutSeconds": 60})
    cluster.run(3)
    assert EXCLUDE_FROM_LOAD_BALANCERS in seen[0].keys() - cluster.labels(old[0]).keys()


def test_scheduler_avoids_outdated_nodes_only_during_the_rollout(cluster):
    def taints():
        cluster.write_status()
        return [taint["effect"] for node in cluster.workers() for taint in node["spec"].get("taints", ())]

    cluster.start(2)
    edit(cluster)
    assert taints() == ["PreferNoSchedule"] * 2
    cluster.apply(2)
    assert taints() == []


@pytest.mark.parametrize("allows", [True, False])
def test_upgrade_evicts_a_pod_only_if_its_operator_allows_that_after_the_cordon(cluster, monkeypatch, allows):
    """This is what follows `--ignore-preflight budgets`."""
    old = cluster.start(1)
    cluster.deploy("db", old)

    def list_budgets():
        return [budget_item("db", int(allows and old[0] in cluster.cordoned()), app="db")]

    monkeypatch.setattr(cluster.api, "list_budgets", list_budgets)
    cluster.upgrade()
    cluster.run(8)
    assert (remaining(cluster), cluster.ready("db")) == (set() if allows else set(old), 1)
    removals = [change[0] for change in cluster.api.changes if "default/" in change[1]]
    assert removals == (["evict"] if allows else [])


def test_one_budget_can_be_ignored_by_name_and_its_pods_go_last(cluster):
    old = cluster.start(1)
    for name in ("storage", "web"):
        cluster.deploy(name, old)
        cluster.api.budgets.append(budget_item(name, 0, app=name))
    drain = {"timeoutSeconds": 120, "ignoreBudgets": ["default/storage"]}
    edit(cluster, drain=drain)
    assert "operator" in cluster.run(4).message
    assert (cluster.count(StepKind.SHRINK_POOL), cluster.apps["storage"].fewest) == (1, 1)
    cluster.api.budgets.pop()
    edit(cluster, drain=drain, id="again")
    assert (cluster.run(5), remaining(cluster)) == (Settled(), set())
    assert [change[0] for change in cluster.api.changes if "default/" in change[1]] == ["evict", "delete pod"]
