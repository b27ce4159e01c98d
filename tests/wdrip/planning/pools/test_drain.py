"""A drain evicts the right pods, respects the budgets, and always ends."""

from datetime import timedelta
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.wdrip.planning.pods_and_nodes import NOW, ago, budget, pod
from wdrip.models.api.node_pool import DrainPolicy
from wdrip.models.base.refusal import find_refusal
from wdrip.models.observation.pools import NodeLoad
from wdrip.models.observation.workload import BudgetState, PodState, Toleration
from wdrip.planning.masters.rollout import describe_blocked
from wdrip.planning.pools.drain import (
    MAX_EVICTIONS,
    BlockedPod,
    DrainOutcome,
    DrainRound,
    ReclaimPolicy,
    Rejection,
    loads_by_node,
    node_load,
    plan_drain,
)

ANYTHING = Toleration(operator="Exists")
STOP = DrainPolicy(timeout_seconds=600)
DELETE = DrainPolicy(timeout_seconds=600, on_timeout="Delete")


def plan_round(
    pods: list[PodState],
    budgets: list[BudgetState] | None = None,
    policy: DrainPolicy = STOP,
    minutes: float = 1,
    **more: Any,
) -> DrainRound:
    """A round of a drain that has gone on for some minutes."""
    return plan_drain(pods, budgets or [], policy, ago(minutes=minutes), NOW, **more)


def pod_on_node(name: str, **more: Any) -> PodState:
    return pod(name, node="n", **more)


def names(pods: tuple[PodState, ...]) -> list[str]:
    return [pod.name for pod in pods]


@pytest.mark.parametrize(
    ("kind", "leaves"),
    [
        ({}, True),
        ({"owner": ""}, True),
        ({"owner": "StatefulSet"}, True),
        ({"owner": "DaemonSet"}, False),
        ({"mirror": True, "owner": "Node"}, False),
        ({"phase": "Succeeded"}, False),
        ({"phase": "Failed"}, False),
        ({"phase": "Unknown"}, True),
        ({"tolerations": (ANYTHING,)}, True),
        ({"tolerations": (ANYTHING,), "created": NOW}, False),
        ({"created": NOW}, True),
    ],
)
def test_which_pods_are_evicted(kind: dict[str, Any], leaves: bool) -> None:
    found = plan_round([pod_on_node("p", **kind)])
    assert (names(found.evict) == ["p"]) is leaves
    assert found.outcome is (DrainOutcome.IN_PROGRESS if leaves else DrainOutcome.EMPTY)


def test_lowest_priority_is_evicted_first_in_bounded_rounds() -> None:
    pods = [pod_on_node(f"p{number:02}", priority=-number) for number in range(MAX_EVICTIONS + 5)]
    evicted = names(plan_round(pods).evict)
    assert evicted == [f"p{number:02}" for number in range(MAX_EVICTIONS + 4, 4, -1)]


def test_budget_is_used_up_and_then_named() -> None:
    pods = [pod_on_node(name, labels={"app": "web"}) for name in ("w1", "w2", "w3")]
    found = plan_round(pods, [budget("web", 1, "web"), budget("other", 0, "other")])
    assert names(found.evict) == ["w1"]
    assert found.blocked == (
        BlockedPod("default/w2", "default/web"),
        BlockedPod("default/w3", "default/web"),
    )
    assert "PodDisruptionBudget default/web blocks default/w2, default/w3" in found.message
    assert "until 12:09:00 UTC" in found.message


def test_two_budgets_over_one_pod_block_it_whatever_they_allow() -> None:
    found = plan_round([pod_on_node("web")], [budget("one", 5, "web"), budget("all", 5)])
    assert not found.evict
    assert found.blocked[0].budget == "default/all and default/one"


def test_budgets_do_not_apply_to_pending_pods() -> None:
    assert names(plan_round([pod_on_node("web", phase="Pending")], [budget("web", 0, "web")]).evict) == [
        "web"
    ]


def test_budgets_of_other_namespaces_or_without_a_selector_block_nothing() -> None:
    elsewhere = budget("web", 0, "web").model_copy(update={"namespace": "other"})
    nothing = budget("none", 0).model_copy(update={"selector": None})
    assert names(plan_round([pod_on_node("web")], [elsewhere, nothing]).evict) == ["web"]


def test_terminating_pod_is_awaited_but_not_evicted_again() -> None:
    found = plan_round([pod_on_node("p", deleting=True)])
    assert (found.outcome, found.evict) == (DrainOutcome.IN_PROGRESS, ())
    assert "default/p is still terminating" in found.message


def test_evicted_pod_on_a_dead_node_counts_as_gone() -> None:
    """Nobody there could confirm the end of a pod: such a drain would never end."""
    assert plan_round([pod_on_node("p", deleting=True)], kubelet_answers=False).outcome is DrainOutcome.EMPTY
    assert plan_round([pod_on_node("p")], kubelet_answers=False).outcome is DrainOutcome.IN_PROGRESS


def test_at_the_deadline_the_machine_stays_and_the_budget_is_named() -> None:
    found = plan_round([pod_on_node("web")], [budget("web", 0, "web")], minutes=10)
    assert (found.outcome, found.evict) == (DrainOutcome.GAVE_UP, ())
    assert "1 pod is left" in found.message
    assert "PodDisruptionBudget default/web" in found.message
    assert "drain.onTimeout" in found.message


def test_on_timeout_delete_forces_the_removal() -> None:
    found = plan_round([pod_on_node("web")], [budget("web", 0, "web")], DELETE, minutes=10)
    assert found.outcome is DrainOutcome.FORCED
    assert "deleted with the machine" in found.message


DENIED = 'cannot evict default/web: Forbidden admission webhook "guard.example.com" denied the request: no'


def test_denied_eviction_is_retried_until_the_deadline_and_the_webhook_is_named() -> None:
    denied = {"default/web": Rejection(DENIED, find_refusal(DENIED))}
    before = plan_round([pod_on_node("web"), pod_on_node("gone")], rejected=denied)
    assert (before.outcome, names(before.evict)) == (DrainOutcome.IN_PROGRESS, ["gone", "web"])
    after = plan_round([pod_on_node("web")], minutes=10, rejected=denied)
    assert after.outcome is DrainOutcome.GAVE_UP
    for message in (before.message, after.message):
        assert '"guard.example.com"' in message
    assert "eviction possible, or set drain.onTimeout" in after.message
    assert (
        plan_round([pod_on_node("web")], policy=DELETE, minutes=10, rejected=denied).outcome
        is DrainOutcome.FORCED
    )


@pytest.mark.parametrize(("refusal", "named"), [(find_refusal(DENIED), "guard.example.com"), (None, "busy")])
def test_timeout_names_the_rejection_and_only_a_pool_is_told_about_on_timeout(refusal, named) -> None:
    last = plan_round([pod_on_node("web")], minutes=10, rejected={"default/web": Rejection("busy", refusal)})
    assert last.refusal == refusal
    assert (named in last.message, "drain.onTimeout" in last.message) == (True, True)
    assert (named in describe_blocked(last), "drain.onTimeout" in describe_blocked(last)) == (True, False)


def test_pod_without_a_controller_is_named() -> None:
    assert "default/p has no controller" in plan_round([pod_on_node("p", owner="")]).message


def test_load_counts_the_pods_to_evict() -> None:
    pods = [
        pod_on_node("a"),
        pod_on_node("b", owner=""),
        pod_on_node("c", owner="DaemonSet"),
        pod("d", node="m"),
        pod("e"),
    ]
    assert node_load(pods[:3]) == NodeLoad(pods=2, bare=1)
    assert loads_by_node(pods) == {"n": NodeLoad(pods=2, bare=1), "m": NodeLoad(pods=1, bare=0)}


PODS = st.lists(
    st.builds(
        lambda app, owner, phase, deleting, priority: (app, owner, phase, deleting, priority),
        st.sampled_from(["web", "db", "job"]),
        st.sampled_from(["ReplicaSet", "DaemonSet", ""]),
        st.sampled_from(["Running", "Pending", "Succeeded"]),
        st.booleans(),
        st.integers(-5, 5),
    ),
    max_size=30,
)


@settings(max_examples=200, deadline=None)
@given(
    drawn=PODS,
    allowed=st.lists(st.integers(-1, 3), min_size=2, max_size=2),
    minutes=st.integers(0, 12),
    policy=st.sampled_from([STOP, DELETE]),
)
def test_no_round_violates_a_budget_or_continues_past_the_deadline(
    drawn: list[Any], allowed: list[int], minutes: int, policy: DrainPolicy
) -> None:
    pods = [
        pod_on_node(
            f"p{i}", labels={"app": app}, owner=owner, phase=phase, deleting=deleting, priority=priority
        )
        for i, (app, owner, phase, deleting, priority) in enumerate(drawn)
    ]
    budgets = [budget("web", allowed[0], "web"), budget("db", allowed[1], "db")]
    found = plan_round(pods, budgets, policy, minutes)
    running = [item for item in found.evict if item.phase == "Running"]
    for each, app in zip(budgets, ("web", "db"), strict=True):
        assert sum(one.labels["app"] == app for one in running) <= max(0, each.disruptions_allowed)
    assert all(item.owner != "DaemonSet" and not item.deleting for item in found.evict)
    assert (found.outcome is DrainOutcome.IN_PROGRESS) <= (timedelta(minutes=minutes) < timedelta(minutes=10))
    assert (found.outcome is DrainOutcome.FORCED) <= (policy is DELETE)
    assert found.message


# --- a machine that ECS reclaims ------------------------------------------------------------------

RECLAIM = ReclaimPolicy.of(DrainPolicy(ignore_budgets=["default/storage"]))


def protected(name: str, **more: Any) -> PodState:
    return pod_on_node(name, labels={"app": name}, **more)


def blocking(*apps: str, allowed: int = 0) -> list[BudgetState]:
    return [budget(app, allowed, app=app) for app in apps]


@pytest.mark.parametrize(("grace", "minutes"), [(30, 4), (120, 2.5), (3600, 0)])
def test_blocked_pod_is_deleted_in_time_for_its_grace_period(grace: int, minutes: float) -> None:
    pods, budgets = [protected("db", grace_seconds=grace)], blocking("db")
    assert names(plan_round(pods, budgets, RECLAIM, minutes).delete) == ["db"]
    assert not minutes or not plan_round(pods, budgets, RECLAIM, minutes - 0.1).delete
    assert not plan_round(pods, budgets, DrainPolicy(timeout_seconds=300, on_timeout="Delete"), 4.9).delete


def test_pod_is_deleted_during_a_reclaim_only_after_its_eviction_has_failed() -> None:
    pods = [pod_on_node("web", grace_seconds=3600)]
    first = plan_round(pods, policy=RECLAIM, minutes=0)
    assert (names(first.evict), first.delete) == (["web"], ())
    rejected = {"default/web": Rejection("denied", None)}
    assert names(plan_round(pods, policy=RECLAIM, minutes=0.1, rejected=rejected).delete) == ["web"]


@pytest.mark.parametrize(
    "other", [protected("db"), pod_on_node("slow", deleting=True), pod_on_node("denied")]
)
def test_pod_of_an_ignored_budget_waits_at_most_a_minute_for_other_pods(other: PodState) -> None:
    pods, budgets = [protected("storage"), other], blocking("storage", "db")
    assert not plan_round(pods, budgets, RECLAIM, 0.9).delete
    assert names(plan_round(pods, budgets, RECLAIM, 1).delete) == ["storage"]


@pytest.mark.parametrize(("allowed", "deleted"), [(0, []), (1, ["storage"])])
def test_second_budget_of_a_pod_still_applies_during_a_reclaim(allowed: int, deleted: list[str]) -> None:
    budgets = [*blocking("storage"), budget("second", allowed, app="storage")]
    assert names(plan_round([protected("storage")], budgets, RECLAIM, 1).delete) == deleted
