"""A healthy cluster needs no command on its masters; anything unhealthy or unknown does."""

import json
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any

import pytest

from activities.observation.cluster import observe
from activities.support import clock
from tests.activities.conftest import Run
from tests.activities.observation.idle_cluster import (
    MASTERS,
    REPORT,
    api_server,
    cloud,
    observe_once,
    record,
    renew,
)
from tests.activities.scripted import ScriptedCloud, node_item, pod_item, pool_item
from tests.activities.step_helpers import REPORT as MEMBERS
from tests.activities.step_helpers import report
from tests.world.addons import addon_item
from tests.world.planes import config
from tests.world.planners import plan_pools
from wdrip import names
from wdrip.clients.errors import QuotaExceededError, UnreadableError
from wdrip.errors import PermanentError, TemporaryError
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.cluster import ClusterObservation, Observed
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.decision import Act, Settled, Wait
from wdrip.models.reconcile.members import Health
from wdrip.models.reconcile.memory import Memory
from wdrip.models.reconcile.step_kind import StepKind
from wdrip.planning.facts.control_plane import ControlPlane
from wdrip.planning.facts.symptoms import refresh_memory
from wdrip.planning.facts.topology import is_node_healthy
from wdrip.planning.healing.outage import plan_control_plane
from wdrip.planning.masters.status import masters_status
from wdrip.planning.pools.grow import MAX_LAUNCHES
from wdrip.planning.reconcile.decide import decide
from workflows.cluster.wakeup import IDLE

__all__ = ["cloud", "observe_once", "record"]


ObserveOnce = Callable[[Memory], ClusterObservation]


def count_commands(cloud: ScriptedCloud) -> int:
    """Return how many commands were sent to the masters."""
    return len(cloud.machines.commands)


def test_healthy_masters_are_queried_once_an_hour(cloud: ScriptedCloud, observe_once: ObserveOnce) -> None:
    first = observe_once(Memory())
    memory = refresh_memory(Memory(), first)
    # The second one only for its certificates, and one of them to compare the members' data.
    assert (count_commands(cloud), memory.first_seen, set(memory.certificates)) == (3, {}, set(MASTERS))
    again = observe_once(memory)
    assert count_commands(cloud) == 3
    assert again.members == first.members
    assert refresh_memory(memory, again).members_read == memory.members_read
    hour_old = memory.model_copy(update={"members_read": first.at - timedelta(hours=1)})
    assert observe_once(hour_old).members_read
    assert count_commands(cloud) == 4


def test_renewed_certificates_are_read_at_once(observe_once: ObserveOnce) -> None:
    """Otherwise those that had minutes left are shown as expired for up to an hour."""
    memory, now = refresh_memory(Memory(), observe_once(Memory())), clock.now()
    step = StepKind.RENEW_CERTIFICATES
    renewed = Attempt(subject="i-m2", step=step, started=now, finished=now, outcome=Outcome.DONE)
    assert "i-m2" in observe_once(memory.record(renewed)).certificates


def test_day_of_an_idle_cluster_costs_less_than_200_commands(
    cloud: ScriptedCloud, observe_once: ObserveOnce, monkeypatch: pytest.MonkeyPatch
) -> None:
    now, memory = datetime.now(UTC), Memory()
    monkeypatch.setattr(clock, "now", lambda: now)
    for _ in range(timedelta(days=1) // IDLE):
        cloud.api.leases = dict.fromkeys(MASTERS.values(), now.isoformat())
        memory = refresh_memory(memory, observe_once(memory))
        now += IDLE
    sent = Counter(name for _, name, _ in cloud.machines.commands)
    assert sent == {"list-etcd-members": 25, "compare-etcd-data": 4}
    # tests/activities/backup: a backup is one command, a drill asks for the members and restores.
    backups, drill = timedelta(days=1) // timedelta(minutes=10), 2
    assert sent.total() + backups + drill <= 200


def test_worker_that_stays_unhealthy_costs_no_commands_on_masters(
    cloud: ScriptedCloud, record: ClusterRecord, observe_once: ObserveOnce, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It may stay for days, with a pass each minute: commands would use up the account's quota."""
    tags = {names.TAG_CLUSTER: record.name, names.TAG_CLUSTER_UID: record.uid}
    worker = cloud.machines.add("i-w", tags, names.ROLE_WORKER, "p")
    node = names.node_name(worker.private_ip, "i-w")
    cloud.api.node_items[node] = node_item(node, "False")
    now, memory = datetime.now(UTC), Memory()
    monkeypatch.setattr(clock, "now", lambda: now)
    for _ in range(30):
        cloud.api.leases = dict.fromkeys(MASTERS.values(), now.isoformat())
        memory = refresh_memory(memory, observe_once(memory))
        now += timedelta(minutes=1)
    assert any("i-w" in item for item in memory.first_seen)
    assert count_commands(cloud) == 3


@pytest.mark.parametrize(
    ("pool", "needed"),
    [
        ("complete", False),
        ("grows", False),
        ("shrinks", True),
        ("is deleted", True),
        ("is autoscaled", False),
        ("is autoscaled, above its max", True),
        ("may have an unlisted machine", True),
    ],
)
def test_pods_are_read_only_where_a_decision_needs_them(
    cloud: ScriptedCloud, record: ClusterRecord, run: Run, pool: str, needed: bool
) -> None:
    tags = {names.TAG_CLUSTER: record.name, names.TAG_CLUSTER_UID: record.uid}
    node = names.node_name(cloud.machines.add("i-w", tags, names.ROLE_WORKER, "p").private_ip, "i-w")
    cloud.api.node_items[node] = node_item(node)
    cloud.api.pods.append(pod_item("web", node))
    item = cloud.api.pools["p"] = pool_item(desired={"grows": 2, "shrinks": 0}.get(pool, 1))
    if pool == "is deleted":
        item["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    if "autoscaled" in pool:
        item["spec"]["autoscaling"] = {"min": 0, "max": 1}
    if "above its max" in pool:
        cloud.machines.add("i-w2", tags, names.ROLE_WORKER, "p")
        item["spec"]["infra"]["desiredCapacity"] = 2
    if pool == "may have an unlisted machine":
        cloud.api.node_items["192.168.0.9.i-x"] = node_item("192.168.0.9.i-x")
    seen: Observed = run(partial(observe, cloud.clients(), record, Memory()))
    assert (node in seen.pools["p"].loads) is needed
    assert ("" in cloud.api.pods_read) is ("autoscaled" in pool)
    assert not cloud.api.pod_lists_from_etcd


@pytest.mark.parametrize("lightest_are_bare", [False, True])
def test_large_pool_lists_all_pods_only_to_avoid_losing_a_bare_pod(
    cloud: ScriptedCloud, record: ClusterRecord, run: Run, lightest_are_bare: bool
) -> None:
    tags = {names.TAG_CLUSTER: record.name, names.TAG_CLUSTER_UID: record.uid}
    nodes = []
    for number in range(30):
        made = cloud.machines.add(f"i-w{number}", tags, names.ROLE_WORKER, "p")
        nodes.append(node := names.node_name(made.private_ip, made.instance_id))
        cloud.api.node_items[node] = node_item(node)
        # The machine in the middle is the only empty one.
        pods = [pod_item(f"pod-{number}-{item}", node) for item in range(1 + abs(number - 15))]
        pods[0]["metadata"]["ownerReferences"][0]["kind"] = "DaemonSet"
        if lightest_are_bare and number not in (0, 15):
            del pods[1]["metadata"]["ownerReferences"]
        cloud.api.pods += pods
    cloud.api.pools["p"] = pool_item(desired=28)
    # The first observation of a cluster surveys all its Nodes.
    survey = run(partial(observe, cloud.clients(), record, Memory())).observation.survey
    cloud.api.pods_read.clear()
    seen: Observed = run(partial(observe, cloud.clients(), record, Memory(survey=survey)))
    loads = seen.pools["p"].loads
    assert [node for node in nodes if not loads[node].pods] == [nodes[15]]
    harmless = {node for node in nodes if not loads[node].bare}
    if lightest_are_bare:
        assert harmless == {nodes[0], nodes[15]}
    else:
        # Besides, the local data of as many machines is read as one step may remove.
        assert harmless <= set(cloud.api.pods_read) <= set(nodes)
        assert len(cloud.api.pods_read) == len(harmless) + MAX_LAUNCHES
        assert len(harmless) == 10


@pytest.mark.parametrize("case", ["cordoned", "not Ready", "drains given up", "foreign Nodes", "not counted"])
def test_large_pool_loses_no_bare_pod_while_an_equal_machine_has_none(
    cloud: ScriptedCloud, record: ClusterRecord, run: Run, case: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    tags = {names.TAG_CLUSTER: record.name, names.TAG_CLUSTER_UID: record.uid}
    light, now = [f"i-light{number}" for number in range(10)], clock.now()
    for age, name in enumerate([*light, "i-bare", "i-other"]):
        made = cloud.machines.add(name, tags, names.ROLE_WORKER, "p")
        hours = 1 if name == "i-bare" and case != "not counted" else 2 + age
        cloud.machines.machines[name] = replace(made, created=now - timedelta(hours=hours))
        node, heavy = names.node_name(made.private_ip, name), name not in light
        cloud.api.node_items[node] = node_item(node, "False" if heavy and case == "not Ready" else "True")
        cloud.api.node_items[node]["spec"]["unschedulable"] = heavy and case == "cordoned"
        cloud.api.pods += [pod_item(f"{name}-{number}", node) for number in range(1 + heavy)]
        if name == "i-bare":
            del cloud.api.pods[-1]["metadata"]["ownerReferences"]
    cloud.api.pools["p"] = pool_item(desired=11)
    failed = partial(Attempt, step=StepKind.SHRINK_POOL, started=now, finished=now, outcome=Outcome.FAILED)
    memory = Memory(attempts=tuple(failed(subject=item) for item in light if case == "drains given up"))
    if case == "foreign Nodes":
        cloud.api.node_items |= {f"edge-{number}": node_item(f"edge-{number}") for number in range(10)}
    if case == "not counted":
        monkeypatch.setattr(cloud.api, "count_pods", dict)
    seen: Observed = run(partial(observe, cloud.clients(), record, memory))
    plane = ControlPlane(seen.observation, memory, record.config)
    decision = plan_pools(plane, seen.pools, record.config.iaas.all_zones)
    assert isinstance(decision, Act)
    expected = "i-light0" if case in ("foreign Nodes", "not counted") else "i-other"
    assert (decision.step, decision.target.instance_ids) == (StepKind.SHRINK_POOL, (expected,))


def test_only_wdrips_own_add_ons_are_observed(cloud: ScriptedCloud, observe_once: ObserveOnce) -> None:
    cloud.api.system["deployments"] = {name: addon_item(name) for name in ("coredns", "another")}
    assert observe_once(Memory()).addons == ("DaemonSet kube-proxy", "Deployment coredns")


def test_ready_node_with_a_crashing_kubelet_is_unhealthy(
    cloud: ScriptedCloud, observe_once: ObserveOnce
) -> None:
    node, now = MASTERS["i-m1"], datetime.now(UTC)
    cloud.api.kubelet_events["Starting"] = [
        {
            "involvedObject": {"kind": "Node", "name": node},
            "lastTimestamp": (now - timedelta(seconds=5 * number)).isoformat(),
        }
        for number in range(10)
    ]
    seen = observe_once(Memory())
    (found,) = [node for node in seen.nodes or () if node.crashing]
    assert (found.name, found.is_ready, is_node_healthy(found, now)) == (node, True, False)
    assert any("unready" in item for item in refresh_memory(Memory(), seen).first_seen)

    for updated, is_crashing in ((f"{now:%Y-%m-%dT%H:%M:%SZ}", False), ("yesterday", True)):
        cloud.api.change_node(node, {"metadata": {"annotations": {"wdrip/credentials-updated": updated}}})
        assert any(item.crashing for item in observe_once(Memory()).nodes or ()) == is_crashing


def test_oom_killed_etcd_is_reported_although_it_is_running_again(
    cloud: ScriptedCloud, observe_once: ObserveOnce
) -> None:
    cloud.api.kubelet_events["SystemOOM"] = [
        {
            "involvedObject": {"kind": "Node", "name": MASTERS["i-m1"]},
            "message": f"System OOM encountered, victim process: {program}, pid: {pid}",
        }
        for pid, program in enumerate(("etcd", "kube-apiserver", "etcd"))
    ]
    plane = ControlPlane(observe_once(Memory()), Memory(), config())
    (found,) = [
        condition
        for condition in masters_status(plane, Settled()).conditions
        if condition.type == "MemorySuffices"
    ]
    assert found.status == "False"
    assert "etcd, kube-apiserver on i-m1" in found.message


def test_one_api_server_that_refuses_does_not_hide_the_others(
    cloud: ScriptedCloud, observe_once: ObserveOnce, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its clock is behind, so wdrip's new certificate is not valid yet."""
    reach, refusals = cloud.api.check_health, [PermanentError("401 Unauthorized")]

    def refused_once() -> None:
        if refusals:
            raise refusals.pop()
        reach()

    monkeypatch.setattr(cloud.api, "check_health", refused_once)
    assert observe_once(Memory()).api is Health.HEALTHY
    refusals += [PermanentError("401 Unauthorized")] * 3
    assert observe_once(Memory()).api is Health.UNKNOWN


@pytest.mark.parametrize(
    ("read", "answers"),
    [
        ("list_nodes", [{"kind": "Pod"}]),
        ("master_set", {"metadata": None}),
        ("list_pods", ["<html>"]),
        ("list_api_server_pods", ["<html>"]),
    ],
)
def test_malformed_api_response_does_not_stop_the_observation_of_masters(
    cloud: ScriptedCloud, observe_once: ObserveOnce, monkeypatch: pytest.MonkeyPatch, read: str, answers: Any
) -> None:
    cloud.api.pools["p"] = pool_item(autoscaling={"min": 0, "max": 2})
    monkeypatch.setattr(cloud.api, read, lambda *_: answers)
    seen = observe_once(Memory())
    assert (seen.api, len(seen.unreadable), seen.responding_masters) == (Health.HEALTHY, 1, tuple(MASTERS))


def test_unreadable_response_does_not_mean_that_the_api_server_is_down(
    cloud: ScriptedCloud, observe_once: ObserveOnce, monkeypatch: pytest.MonkeyPatch
) -> None:
    def endless() -> None:
        raise UnreadableError("the answer has no end")

    monkeypatch.setattr(cloud.api, "check_health", endless)
    assert observe_once(Memory()).api is Health.UNKNOWN


def test_rejected_commands_are_reported_instead_of_unresponsive_masters(
    cloud: ScriptedCloud, observe_once: ObserveOnce, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_: object, **__: object) -> str:
        raise QuotaExceededError("CmdCount.ExceedQuota")

    monkeypatch.setattr(cloud.machines, "run_command", refuse)
    seen = observe_once(Memory())
    assert (seen.members, seen.responding_masters, seen.commands_refused) == (
        None,
        (),
        "CmdCount.ExceedQuota",
    )


def test_masters_that_disagree_about_etcd_are_named(cloud: ScriptedCloud, observe_once: ObserveOnce) -> None:
    def read_condition() -> list[tuple[str, str]]:
        status = masters_status(ControlPlane(observe_once(Memory()), Memory(), config()), Settled())
        return [
            (condition.status, condition.message)
            for condition in status.conditions
            if condition.type == "EtcdReportsAgree"
        ]

    assert read_condition() == []
    cloud.machines.reports = {"i-m1": REPORT.replace('"health": true', '"health": false')}
    words = (
        "i-m1 reports 0 of 2 voters healthy, 2 needed; wdrip trusts i-m2: 2 of 2 voters healthy, 2 needed; "
        "check ports 2379 and 2380 between the masters"
    )
    assert read_condition() == [("False", words)]


def test_oldest_master_that_formed_its_own_etcd_cluster_is_not_trusted(
    cloud: ScriptedCloud, observe_once: ObserveOnce
) -> None:
    """The other two would be replaced as masters without a member, with all that was written to them."""
    cloud.machines.add("i-m3", dict(cloud.machines.machines["i-m1"].tags), names.ROLE_MASTER)
    cloud.api.node_items["192.168.0.3.i-m3"] = node_item("192.168.0.3.i-m3")
    cloud.machines.report = REPORT.replace(MEMBERS, report(3))
    memory = refresh_memory(Memory(), observe_once(Memory()))
    cloud.machines.report = report(3).replace('"health": true', '"health": false', 1)
    cloud.machines.reports = {"i-m1": report(1)}
    observation = observe_once(memory)
    memory = refresh_memory(memory, observation)
    chosen = decide(Observed(observation=observation), memory, config()).chosen
    assert isinstance(chosen, Wait)
    assert chosen.reason_code == "EtcdSplit"
    assert "i-m1 and i-m2" in chosen.reason
    assert (len(memory.last_members), memory.members_read) == (3, None)


def test_split_is_stored_until_all_masters_report_one_cluster(
    cloud: ScriptedCloud, observe_once: ObserveOnce
) -> None:
    cloud.machines.add("i-m3", dict(cloud.machines.machines["i-m1"].tags), names.ROLE_MASTER)
    cloud.api.node_items["192.168.0.3.i-m3"] = node_item("192.168.0.3.i-m3")
    cloud.machines.report = REPORT.replace(MEMBERS, report(3))
    memory = refresh_memory(Memory(), observe_once(Memory()))
    assert not memory.split
    cloud.machines.reports = {"i-m1": report(1)}
    memory = refresh_memory(memory, observe_once(memory))
    assert memory.split
    cloud.machines.reports = {}
    whole = observe_once(memory)
    for doubt in (
        {"members": None},
        {"members": (whole.members or ())[:1]},
        {"responding_masters": ("i-m1", "i-m2")},
    ):
        assert refresh_memory(memory, whole.model_copy(update=doubt)).split
    assert not refresh_memory(memory, whole).split


def test_members_with_different_data_are_stored(cloud: ScriptedCloud, observe_once: ObserveOnce) -> None:
    answers = [
        {"HashKV": {"header": {"member_id": item}, "hash": item, "compact_revision": 3}} for item in (1, 2)
    ]
    cloud.machines.hashes = json.dumps(answers)
    memory = refresh_memory(Memory(), observe_once(Memory()))
    assert memory.different_members == ("1", "2")
    # No answer proves nothing.
    cloud.machines.failing = {"compare-etcd-data"}
    later = memory.model_copy(update={"data_compared": None})
    assert refresh_memory(later, observe_once(later)).different_members == ("1", "2")


def test_failed_comparison_does_not_count_as_equal_data(
    cloud: ScriptedCloud, observe_once: ObserveOnce
) -> None:
    cloud.machines.failing = {"compare-etcd-data"}
    observation = observe_once(Memory())
    memory = refresh_memory(Memory(), observation)
    assert memory.comparison_failed
    cloud.machines.failing = set()
    assert refresh_memory(memory, observe_once(memory)).comparison_failed
    later = memory.model_copy(update={"data_compared": observation.at - timedelta(hours=1)})
    assert not refresh_memory(later, observe_once(later)).comparison_failed


def _api_server_unready(cloud: ScriptedCloud) -> None:
    cloud.api.pods[1] = api_server(MASTERS["i-m2"], "False")


def _scale_masters(cloud: ScriptedCloud, replicas: int) -> None:
    assert cloud.api.masters
    cloud.api.masters["spec"]["replicas"] = replicas


CHANGES: dict[str, Callable[[ScriptedCloud], Any]] = {
    "an API server is not ready": _api_server_unready,
    "a master has no API server": lambda cloud: cloud.api.pods.pop(),
    "a kubelet no longer reports": lambda cloud: renew(cloud, MASTERS["i-m1"], ago=60),
    "a Node is gone": lambda cloud: cloud.api.node_items.pop(MASTERS["i-m1"]),
    "a master is gone": lambda cloud: cloud.machines.machines.pop("i-m2"),
    "the API server is down": lambda cloud: setattr(cloud.api, "down", 9),
    "a user asks for fewer": partial(_scale_masters, replicas=1),
}


@pytest.mark.parametrize("change", CHANGES.values(), ids=CHANGES)
def test_any_sign_of_a_problem_makes_wdrip_query_the_masters(
    change: Callable[[ScriptedCloud], Any], cloud: ScriptedCloud, observe_once: ObserveOnce
) -> None:
    memory = refresh_memory(Memory(), observe_once(Memory()))
    change(cloud)
    before = count_commands(cloud)
    assert observe_once(memory).members_read
    assert count_commands(cloud) > before


@pytest.mark.parametrize(
    ("change", "is_queried"),
    [
        pytest.param(lambda cloud: cloud.api.pods.clear(), False, id="its pod is not listed yet"),
        pytest.param(CHANGES["a kubelet no longer reports"], True, id="its kubelet no longer reports"),
        pytest.param(CHANGES["the API server is down"], True, id="it does not answer"),
    ],
)
def test_answer_of_the_only_api_server_confirms_its_member(
    change, is_queried, cloud: ScriptedCloud, observe_once: ObserveOnce
) -> None:
    memory = refresh_memory(Memory(), observe_once(Memory()))
    del cloud.machines.machines["i-m2"], cloud.api.node_items[MASTERS["i-m2"]]
    memory = memory.model_copy(update={"last_members": memory.last_members[:1]})
    change(cloud)
    assert observe_once(memory).members_read == is_queried


def test_masters_are_queried_again_after_an_unhealthy_observation(
    cloud: ScriptedCloud, observe_once: ObserveOnce
) -> None:
    cloud.machines.report = REPORT.replace('"health": true', '"health": false', 1)
    memory = refresh_memory(Memory(), observe_once(Memory()))
    cloud.machines.report = REPORT
    assert observe_once(memory).members_read


def test_more_masters_cost_no_command_until_one_of_them_has_a_machine(
    cloud: ScriptedCloud, record: ClusterRecord, observe_once: ObserveOnce
) -> None:
    """While no zone has stock, there is a pass each minute."""
    memory = refresh_memory(Memory(), observe_once(Memory()))
    _scale_masters(cloud, 3)
    assert not observe_once(memory).members_read
    tags = {names.TAG_CLUSTER: record.name, names.TAG_CLUSTER_UID: record.uid}
    cloud.machines.add("i-m3", tags, names.ROLE_MASTER)
    assert observe_once(memory).members_read


@pytest.mark.parametrize(("has_copy", "health"), [(True, Health.HEALTHY), (False, Health.UNKNOWN)])
def test_unreachable_bucket_is_not_mistaken_for_an_api_server_outage(
    cloud: ScriptedCloud,
    observe_once: ObserveOnce,
    monkeypatch: pytest.MonkeyPatch,
    has_copy: bool,
    health: Health,
) -> None:
    """The credentials for the API server are in the bucket."""

    def unavailable(*_: object) -> None:
        raise TemporaryError("ServiceUnavailable")

    cloud.oss.name = f"own-{has_copy}"
    if has_copy:
        observe_once(Memory())
    for call in ("get", "read"):
        monkeypatch.setattr(cloud.oss, call, unavailable)
    assert observe_once(Memory()).api is health


def test_wait_says_why_the_api_server_could_not_be_queried(
    cloud: ScriptedCloud, observe_once: ObserveOnce, record: ClusterRecord
) -> None:
    key = names.secrets_key(record.name)
    cloud.oss.delete(key)
    seen = observe_once(Memory())
    wait = plan_control_plane(ControlPlane(seen, refresh_memory(Memory(), seen), record.config))
    assert isinstance(wait, Wait) and f"{key} is missing" in wait.reason
