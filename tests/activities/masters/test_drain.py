"""The drain of a working master takes no workload down."""

from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta

import pytest

from activities.healing.steps import MachineSteps
from tests.activities.masters.databases import NODE, add_database, fail_to_list, give_consent
from tests.activities.scripted import Json, ScriptedApi, budget_item, node_item, pod_item
from tests.activities.step_helpers import cloud, masters, record, task
from wdrip.errors import TemporaryError
from wdrip.models.reconcile.attempt import Attempt, Outcome
from wdrip.models.reconcile.step_kind import StepKind

__all__ = ["cloud", "record"]

HEIR = "192.168.0.2.i-m2"
PULLING = {"phase": "Pending", "containerStatuses": [{"state": {"waiting": {"reason": "ImagePullBackOff"}}}]}


@dataclass
class ReplacingApi(ScriptedApi):
    """Replaces an evicted pod on the new master, where it starts during the next pause if `starts` is set."""

    starts: bool = True
    ready_after_evictions: list[int] = field(default_factory=list)

    def add(self, name: str, node: str = NODE, status: Json | None = None) -> Json:
        pod = pod_item(name, node, app="web")
        pod["metadata"]["ownerReferences"][0]["name"] = "web"
        pod["status"] = status or pod["status"]
        self.pods.append(pod)
        return pod

    def evict(self, namespace: str, pod: str) -> None:
        super().evict(namespace, pod)
        self.add(f"{pod}-new", HEIR, PULLING)
        self.ready_after_evictions.append(sum(one["status"] != PULLING for one in self.pods))

    def list_namespace_pods(self, namespace: str) -> list[Json]:
        return [pod for pod in self.pods if pod["metadata"]["namespace"] == namespace]


@pytest.fixture
def api(cloud, record) -> ReplacingApi:
    masters(cloud, record)
    cloud.api = ReplacingApi(node_items={name: node_item(name) for name in (NODE, HEIR)})
    for node in cloud.api.node_items.values():
        node["status"]["allocatable"]["pods"] = "110"
    return cloud.api


@pytest.fixture
def drain(api, cloud, record, run, monkeypatch):
    """Run the step on a clock that only its pauses advance, by a minute each."""
    pauses = []

    class Clock:
        @staticmethod
        def now(_zone: object) -> datetime:
            return began + timedelta(minutes=len(pauses))

    def pause(seconds: float) -> None:
        pauses.append(seconds)
        for pod in api.pods if api.starts else ():
            pod["status"] = {"phase": "Running"}

    def run_step(*, ignores_pinned: bool = False) -> Attempt:
        pauses.clear()
        step = task(
            record,
            StepKind.DRAIN,
            instance_id="i-m1",
            heirs=(HEIR,),
            watched=True,
            ignores_pinned=ignores_pinned,
        )
        return run(MachineSteps(cloud.clients()).drain, step).attempts[0]

    began = datetime.now(UTC)
    for module in ("activities.machine.drain", "activities.masters.drain"):
        monkeypatch.setattr(f"{module}.datetime", Clock)
        monkeypatch.setattr(f"{module}.pause", pause)
    return run_step


def failure(attempt: Attempt) -> str:
    return attempt.detail if attempt.outcome is Outcome.FAILED else ""


@pytest.mark.parametrize("second", [(NODE, None), (HEIR, PULLING)], ids=["beside it", "starting"])
def test_last_replica_leaves_once_another_is_ready(api, drain, second):
    api.add("web-1")
    api.add("web-2", *second)
    assert failure(drain()) == ""
    assert (set(api.ready_after_evictions), api.list_pods(NODE)) == ({1}, [])


@pytest.mark.parametrize("replicas", [1, 2])
def test_every_try_fails_while_an_evicted_pod_does_not_start(api, drain, replicas):
    for number in range(replicas):
        api.add(f"web-{number}")
    api.starts = False
    for _ in range(2):
        assert "-new: ImagePullBackOff" in failure(drain())
    assert api.ready_after_evictions == [replicas - 1]
    api.starts = True
    assert failure(drain()) == ""


def test_workload_that_was_broken_before_blocks_nothing(api, drain):
    api.add("web-1", NODE, PULLING)
    api.starts = False
    assert (failure(drain()), api.list_pods(NODE)) == ("", [])


def test_budget_is_not_overridden_even_if_the_check_of_nodes_was_ignored(api, drain):
    api.add("web-1")
    api.budgets.append(budget_item("web", 0, app="web"))
    detail = failure(drain(ignores_pinned=True))
    assert "PodDisruptionBudget default/web blocks default/web-1" in detail
    assert "onTimeout" not in detail


def test_pod_that_fits_nowhere_stays_unless_a_pending_replica_has_taken_its_place(api, drain):
    api.add("web-1")["spec"]["containers"] = [{"resources": {"requests": {"cpu": "3"}}}]
    api.add("web-2", HEIR)
    heir = api.node_items[HEIR]
    heir["status"]["allocatable"]["cpu"], api.starts = "2", False
    heir["metadata"]["creationTimestamp"] = "2025-12-31T00:00:00Z"
    detail = failure(drain())
    assert "pod default/web-1 fits on no other Node" in detail and "drain." not in detail
    assert api.changes == []
    heir["metadata"]["creationTimestamp"] = "2026-01-02T00:00:00Z"
    assert failure(drain()) == ""


def test_replica_of_a_database_leaves_only_after_consent_and_is_not_waited_for(api, drain):
    add_database(api)
    api.pods[0]["metadata"]["ownerReferences"][0]["name"], api.starts = "web", False
    api.add("db-1", HEIR)
    assert "claim default/data of pod db-0" in failure(drain())
    assert api.changes == []
    give_consent(api)
    assert (failure(drain()), api.list_pods(NODE)) == ("", [])


def test_list_that_fails_ends_the_step_instead_of_delaying_all_others(api, drain, monkeypatch):
    monkeypatch.setattr(api, "list_volumes", fail_to_list)
    assert "it may have local data (cannot list the volumes)" in failure(drain())


def test_replica_does_not_lose_its_volume_while_another_is_not_ready(api, drain):
    add_database(api)
    give_consent(api)
    api.pods[0]["metadata"]["ownerReferences"][0]["name"], api.starts = "web", False
    api.add("db-1", HEIR)
    api.add("db-2", HEIR, PULLING)
    assert "db-2" in failure(drain())
    assert api.changes == []
    api.starts = True
    assert failure(drain()) == ""


def test_pod_that_needs_the_old_node_gone_for_its_topology_spread_is_not_awaited(api, drain):
    spread = {"topologyKey": "host", "labelSelector": {"matchLabels": {"app": "web"}}}
    for number, node in enumerate((NODE, HEIR)):
        api.label_node(node, {"host": node})
        api.add(f"web-{number}", node)["spec"]["topologySpreadConstraints"] = [spread]
    api.starts = False
    assert (failure(drain()), api.ready_after_evictions) == ("", [1])


@pytest.mark.parametrize("has_local_volume", [False, True])
def test_pod_that_becomes_the_last_ready_replica_while_its_eviction_is_refused_stays(
    api, drain, has_local_volume
):
    if has_local_volume:
        add_database(api)
        give_consent(api)
        api.pods[0]["metadata"]["ownerReferences"][0]["name"] = "web"
    else:
        api.add("web-1")
    other = api.add("web-2", HEIR)
    api.starts = False

    def refuse_once(_namespace: str, _pod: str) -> TemporaryError:
        other["status"] = PULLING
        del api.evict
        return TemporaryError("the admission webhook does not answer")

    api.evict = refuse_once
    assert "web-2: ImagePullBackOff" in failure(drain())
    assert api.ready_after_evictions == []


def add_replicated_database(api):
    """Add db-0 with a local volume that may be deleted, and return db-1, which runs on the new master."""
    add_database(api)
    give_consent(api)
    api.pods[0]["metadata"]["ownerReferences"][0]["name"], api.starts = "web", False
    return api.add("db-1", HEIR)


def test_replica_that_is_not_ready_keeps_its_volume_while_the_other_is_not_ready_either(api, drain):
    other = add_replicated_database(api)
    api.pods[0]["status"] = {"phase": "Running", "conditions": [{"type": "Ready", "status": "False"}]}
    other["status"] = PULLING
    assert (bool(failure(drain())), api.changes) == (True, [])
    other["status"] = {"phase": "Running"}
    assert failure(drain()) == ""


@pytest.mark.parametrize("node", ["", HEIR], ids=["pending", "without its data"])
def test_evicted_replica_is_no_other_copy_of_its_own_volume(api, drain, node):
    other = add_replicated_database(api)
    evicted = api.pods[0]

    def evict_and_fail(namespace: str, pod: str) -> None:
        ScriptedApi.evict(api, namespace, pod)
        other["status"] = PULLING
        api.add(pod, node, None if node else PULLING)["spec"]["volumes"] = evicted["spec"]["volumes"]

    api.evict = evict_and_fail
    assert "claim default/data stays while the replica db-1 is not Ready" in failure(drain())


def test_broken_replica_leaves_as_soon_as_the_other_is_ready(api, drain, monkeypatch):
    other = add_replicated_database(api)
    api.pods[0]["status"] = other["status"] = PULLING
    monkeypatch.setattr("activities.machine.drain.pause", lambda _: other.update(status={"phase": "Running"}))
    assert failure(drain()) == ""


def test_replica_that_loses_its_volume_is_not_awaited_in_a_drain_of_two_rounds(api, drain):
    add_replicated_database(api)
    for name in ("dns-1", "dns-2"):
        api.add(name)["metadata"]["ownerReferences"][0]["name"] = "dns"

    def evict(namespace: str, pod: str) -> None:
        ScriptedApi.evict(api, namespace, pod)
        if pod.startswith("dns"):
            api.add(f"{pod}-new", HEIR)["metadata"]["ownerReferences"][0]["name"] = "dns"
        else:
            api.add(pod, "", PULLING)

    api.evict = evict
    assert (failure(drain()), api.list_pods(NODE)) == ("", [])
