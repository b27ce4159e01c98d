"""The autoscaler adds machines for pods that would fit, removes unneeded ones, and explains why not."""

from datetime import datetime, timedelta
from typing import Any

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from tests.wdrip.planning.pods_and_nodes import GIB, NOW, ago, budget, node, pod
from wdrip.models.api.node_pool import AutoscalingBounds, AutoscalingMemory, NodePoolSpec
from wdrip.models.observation.pools import ScalingDecision
from wdrip.models.observation.workload import (
    ATTACHABLE_VOLUMES_PREFIX,
    HOSTNAME,
    SPOT_STRATEGY,
    ZONE,
    BudgetState,
    NodeCapacity,
    NodeTaint,
    PodRule,
    PodState,
    Requirement,
    Selector,
    Toleration,
)
from wdrip.planning.pools.autoscaler.plan import decide_scaling
from wdrip.planning.pools.autoscaler.pool import MAX_MACHINES_PER_DECISION, ScaledPool
from wdrip.planning.pools.autoscaler.template import build_template, estimate_allocatable

IN_H = (Selector(requirements=(Requirement(key=ZONE, operator="In", values=("h",)),)),)
"""The Nodes that a volume of zone h allows."""
K_AND_H = {"k": 0, "h": 0}
BATCH = NodeTaint(key="batch", effect="NoSchedule")


def scaled_pool(
    desired: int = 1,
    min_size: int = 0,
    max_size: int = 10,
    name: str = "a",
    template: NodeCapacity | None = None,
    **more: Any,
) -> ScaledPool:
    return ScaledPool(
        **{
            "name": name,
            "bounds": AutoscalingBounds(min=min_size, max=max_size),
            "desired": desired,
            "machines": desired,
            "template": template or node("a new machine", name),
            "memory": AutoscalingMemory(),
            **more,
        }
    )


def idle_for(minutes: float, *names: str, **more: Any) -> AutoscalingMemory:
    return AutoscalingMemory(under_used_since=dict.fromkeys(names, ago(minutes=minutes)), **more)


def decide_for(
    pool: ScaledPool,
    nodes: list[NodeCapacity],
    pods: list[PodState],
    budgets: list[BudgetState] | None = None,
) -> ScalingDecision:
    return decide_scaling([pool], nodes, pods, budgets or [], NOW)[pool.name]


def full_node(name: str, **more: Any) -> tuple[NodeCapacity, PodState]:
    """A Node without room, and the pod that fills it."""
    return node(name, **more), pod(f"fills-{name}", cpu=4000, node=name)


# Up


@pytest.mark.parametrize(
    ("pods", "more"),
    [
        ([pod("p")], 1),
        ([pod(f"p{number}", cpu=2000) for number in range(4)], 2),
        ([pod(f"p{number}", cpu=3000) for number in range(3)], 3),
        ([pod("big", cpu=3000), pod("big2", cpu=3000), pod("s1", cpu=1000), pod("s2", cpu=1000)], 2),
        ([pod(f"p{number}", cpu=4000) for number in range(40)], MAX_MACHINES_PER_DECISION - 1),
        ([pod("p", cpu=4001)], 0),
        ([pod("p", memory=9 * GIB)], 0),
        ([pod("p", node_selector={"disk": "ssd"})], 0),
        ([pod("p", owner="DaemonSet")], 0),
        ([pod("p", deleting=True)], 0),
        ([pod("p", priority=-11)], 0),
        ([pod("p", unschedulable_since=ago(seconds=9))], 0),
        ([pod("p", unschedulable_since=None)], 0),
        (
            [
                pod("p1", cpu=100, host_ports=("80/TCP",)),
                pod("p2", cpu=100, host_ports=("80/TCP",)),
            ],
            2,
        ),
    ],
)
def test_number_of_machines_added_for_pending_pods(pods: list[PodState], more: int) -> None:
    there, filling = full_node("n1")
    found = decide_for(scaled_pool(1), [there], [filling, *pods])
    assert found.desired == 1 + more
    assert not found.remove
    assert ("no Node has room" in found.reason) is (more > 0)


def test_no_scale_up_for_a_pod_that_fits_on_an_existing_node() -> None:
    assert decide_for(scaled_pool(1), [node("n1")], [pod("p")]).desired == 1


def test_no_scale_up_for_a_pod_whose_machine_is_starting() -> None:
    there, filling = full_node("n1")
    coming = scaled_pool(2, machines=2)
    assert decide_for(coming, [there], [filling, pod("p")]).desired == 2
    assert decide_for(coming, [there, node("n2", ready=False)], [filling, pod("p")]).desired == 2
    assert decide_for(coming, [there], [filling, pod("p", cpu=3000), pod("q", cpu=3000)]).desired == 3


def test_no_further_scale_up_for_a_pod_that_a_new_machine_did_not_help() -> None:
    """Whatever rule keeps the pod away that the simulation does not know."""
    there, filling = full_node("n1")
    waiting = pod("p", uid="p", unschedulable_since=ago(minutes=4))
    assert decide_for(scaled_pool(1), [there], [filling, waiting]).desired == 2
    came = node("n2", labels={"zone": "k"}).model_copy(update={"created": ago(minutes=2)})
    picky = waiting.model_copy(update={"node_selector": {"zone": "h"}})
    template = node("a new machine", labels={"zone": "h"})
    found = decide_for(scaled_pool(2, template=template), [there, came], [filling, picky])
    assert (found.desired, found.unhelped_pods) == (2, ("p",))
    assert "stayed empty" in found.unplaced[0].message
    # Also when it is gone; others get theirs.
    remembered = AutoscalingMemory(in_vain=found.unhelped_pods)
    pool = scaled_pool(1, template=template, memory=remembered)
    assert decide_for(pool, [there], [filling, picky]).desired == 1
    again = decide_for(pool, [there], [filling, picky, pod("q", uid="q")])
    assert (again.desired, again.unhelped_pods) == (2, ("p",))
    assert decide_for(pool, [there], [filling]).unhelped_pods == ()


@pytest.mark.parametrize(
    "changes",
    [{"ready_since": ago(seconds=10)}, {"taints": (NodeTaint(key="starting", effect="NoSchedule"),)}],
    ids=["only just Ready", "not opened yet"],
)
def test_node_that_was_not_usable_yet_does_not_count_as_unhelpful(changes: dict[str, Any]) -> None:
    there, filling = full_node("n1")
    waiting = [pod(item, uid=item, cpu=3000, unschedulable_since=ago(minutes=4)) for item in "pq"]
    came = node("n2").model_copy(update={"created": ago(minutes=2), **changes})
    assert decide_for(scaled_pool(2), [there, came], [filling, *waiting]).unhelped_pods == ()


def test_node_added_in_another_zone_does_not_count_as_unhelpful() -> None:
    there, filling = full_node("n1")
    came = node_in_zone("n2", "k").model_copy(update={"created": ago(minutes=2)})
    bound = pod("db", uid="db", volumes=(IN_H,), unschedulable_since=ago(minutes=4))
    found = decide_for(scaled_pool(2, zones={"h": 0}), [there, came], [filling, bound])
    assert (found.desired, found.unhelped_pods) == (3, ())


def test_tainted_pool_grows_only_for_pods_that_tolerate_the_taint() -> None:
    tainted = scaled_pool(0, template=node("new", taints=(BATCH,)))
    assert decide_for(tainted, [], [pod("p")]).desired == 0
    tolerant = pod("p", tolerations=(Toleration(key="batch", operator="Exists"),))
    assert decide_for(tainted, [], [tolerant]).desired == 1


def test_bounds_are_enforced_and_reported() -> None:
    there, filling = full_node("n1")
    found = decide_for(scaled_pool(1, max_size=1), [there], [filling, pod("p")])
    assert found.desired == 1
    assert "default/p" in found.reason
    assert "max of 1" in found.reason
    assert decide_for(scaled_pool(1, min_size=3), [there], [filling]).desired == 3
    assert decide_for(scaled_pool(5, max_size=2), [there], [filling]).desired == 2


def test_pool_with_the_smallest_suitable_machines_grows() -> None:
    big = scaled_pool(0, name="a", template=node("new", "a", cpu=16000, memory=32 * GIB))
    small = scaled_pool(0, name="b", template=node("new", "b"))
    found = decide_scaling([big, small], [], [pod("p"), pod("q", cpu=8000)], [], NOW)
    assert {name: each.desired for name, each in found.items()} == {"a": 1, "b": 1}
    assert "default/q" in found["a"].reason


def pool_spec(**more: Any) -> NodePoolSpec:
    return NodePoolSpec.read({"infra": {"desiredCapacity": 0}, **more})


def test_new_machine_has_the_labels_and_taints_of_its_pool_only() -> None:
    spec = pool_spec(labels={"team": "a"}, taints=[{"key": "batch", "effect": "NoSchedule"}])
    made = build_template(spec, {"kubernetes.io/os": "linux"}, {"cpu": 4000, "pods": 110}, [])
    assert made.labels == {"kubernetes.io/os": "linux", SPOT_STRATEGY: "NoSpot", "team": "a"}
    assert made.taints == (BATCH,)


@pytest.mark.parametrize(
    ("spot", "strategy"), [({}, "SpotAsPriceGo"), ({"priceLimit": 0.5}, "SpotWithPriceLimit")]
)
def test_new_machine_of_a_spot_pool_has_its_spot_strategy(spot: dict, strategy: str) -> None:
    made = build_template(pool_spec(infra={"desiredCapacity": 0, "spot": spot}), {}, {"cpu": 4000}, [])
    assert made.labels == {"node.alibabacloud.com/spot-strategy": strategy}


def test_template_subtracts_the_requests_of_daemon_set_pods() -> None:
    """A DaemonSet's pod is bound to its own Node; its counterpart will be to the new one."""
    spec = pool_spec(taints=[{"key": "batch", "effect": "NoSchedule"}])
    own = Selector(requirements=(Requirement(key="metadata.name", operator="In", values=("m",)),))
    tolerant = Toleration(operator="Exists")
    daemons = [
        pod("proxy", cpu=100, owner="DaemonSet", node="m", tolerations=(tolerant,), node_affinity=(own,)),
        pod("agent", cpu=500, owner="DaemonSet", node="m"),
    ]
    made = build_template(spec, {}, node("n1").allocatable, daemons)
    assert made.allocatable == {"cpu": 3900, "memory": 7 * GIB, "pods": 109}


def test_allocatable_is_estimated_from_the_instance_type() -> None:
    room = estimate_allocatable(pool_spec(kubeletArguments={"max-pods": "30"}), 4, 8, 40, 110)
    assert (room["cpu"], room["pods"]) == (4000, 30)
    assert 7 * GIB < room["memory"] < 7.6 * GIB
    assert 30 * GIB < room["ephemeral-storage"] < 36 * GIB
    assert estimate_allocatable(pool_spec(), 4, 8, 40, 110)["pods"] == 110


# What no machine helps

SPREAD = PodRule(kind="spread", topology=ZONE, pods=Selector())
APART = PodRule(kind="apart", topology=HOSTNAME, pods=Selector())


def node_in_zone(name: str, zone: str) -> NodeCapacity:
    return node(name, labels={ZONE: zone, HOSTNAME: name})


def test_spread_over_zones_gets_machines_only_where_it_needs_them() -> None:
    """6 replicas, at most one more in a zone than in another."""
    replicas = [pod(f"p{number}", cpu=100, rules=(SPREAD,)) for number in range(6)]
    assert (
        decide_for(scaled_pool(2), [node_in_zone("n1", "k"), node_in_zone("n2", "h")], replicas).desired == 2
    )
    assert decide_for(scaled_pool(0, zones=K_AND_H), [], replicas).desired == 1, "one zone is enough"
    running = [pod("r1", cpu=100, node="n1"), pod("r2", cpu=100, node="n1")]
    filled = [node_in_zone("n1", "k"), node_in_zone("n2", "h")]
    fills = pod("fills", cpu=4000, node="n2")
    pods = [*running, fills, replicas[0]]
    assert decide_for(scaled_pool(2, zones={"k": 1}), filled, pods).desired == 2, (
        "a machine in k does not help"
    )
    assert decide_for(scaled_pool(2, zones={"k": 1, "h": 1}), filled, pods).desired == 3


def test_pods_with_anti_affinity_get_one_machine_each() -> None:
    pods = [pod(f"p{number}", cpu=100, rules=(APART,)) for number in range(3)]
    assert decide_for(scaled_pool(0), [], pods).desired == 3
    running = [pod(f"r{number}", cpu=100, node=f"n{number}", rules=(APART,)) for number in range(2)]
    nodes = [node_in_zone("n0", "k"), node_in_zone("n1", "k")]
    assert decide_for(scaled_pool(2), nodes, [*running, pod("new", cpu=100)]).desired == 3, (
        "they keep it away"
    )


def test_unbound_volumes_share_machines_and_bound_ones_need_their_zone() -> None:
    ten = [pod(f"p{number}", cpu=100, memory=GIB // 4, claims=("data",)) for number in range(10)]
    assert decide_for(scaled_pool(0), [], ten).desired == 1
    bound = pod("db", cpu=100, volumes=(IN_H,))
    assert decide_for(scaled_pool(0, zones={"h": 0}), [], [bound]).desired == 1
    found = decide_for(scaled_pool(0, zones={"k": 0}), [], [bound])
    assert found.desired == 0
    assert "its volumes" in found.unplaced[0].message


def test_pod_that_is_bound_to_a_zone_gets_its_machine_there() -> None:
    """Also where the pool has the most; others share it."""
    there, filling = node_in_zone("n1", "h"), pod("fills", cpu=4000, node="n1")
    pods = [filling, pod("db", cpu=2000, volumes=(IN_H,)), pod("web", cpu=1000)]
    first = decide_for(scaled_pool(1, zones={"k": 0, "h": 1}), [there], pods)
    assert (first.desired, first.required_zones, first.unplaced_count) == (2, ("h",), 0)
    then = decide_for(scaled_pool(2, machines=1, zones={"k": 0, "h": 1}), [there], pods)
    assert (then.desired, then.required_zones) == (2, ("h",))
    free = decide_for(scaled_pool(2, machines=1, zones={"k": 0, "h": 1}), [there], [filling, pods[2]])
    assert (free.desired, free.required_zones) == (2, ())


def test_zone_without_stock_delays_only_the_pods_that_are_bound_to_it() -> None:
    there, filling = node_in_zone("n1", "h"), pod("fills", cpu=4000, node="n1")
    bound = pod("db", volumes=(IN_H,))
    closed: dict[str, Any] = {
        "zones": {"k": 0, "h": 1},
        "unavailable_zones": {"h": "no stock"},
        "zonal_failure": "no stock",
    }
    found = decide_for(scaled_pool(2, machines=1, **closed), [there], [filling, bound])
    assert (found.desired, found.required_zones) == (1, ()), "a machine in k would not help"
    assert [(item.name, item.message) for item in found.unplaced] == [("db", "h: no stock")]
    needed = decide_for(scaled_pool(2, machines=1, **closed), [there], [filling, bound, pod("web")])
    assert (needed.desired, needed.required_zones, needed.unplaced_count) == (2, (), 1)


def test_pool_at_its_max_removes_a_machine_that_pending_pods_cannot_use() -> None:
    there, filling = node_in_zone("n1", "h"), pod("fills", cpu=4000, node="n1")
    full_pool: dict[str, Any] = {"max_size": 2, "zones": {"k": 1, "h": 1}, "memory": idle_for(11, "n2")}
    found = decide_for(
        scaled_pool(2, **full_pool), [there, node_in_zone("n2", "k")], [filling, pod("db", volumes=(IN_H,))]
    )
    assert (found.desired, found.remove) == (1, ("n2",))
    assert "max of 2" in found.unplaced[0].message


def test_missing_claim_neither_adds_nor_retains_a_machine() -> None:
    lost = pod("p", unplaceable='persistentvolumeclaim "dta" not found')
    assert decide_for(scaled_pool(0), [], [lost]).desired == 0
    found = decide_for(scaled_pool(1, memory=idle_for(11, "n1")), [node("n1")], [lost])
    assert found.remove == ("n1",)
    assert [(item.name, item.message) for item in found.unplaced] == [("p", lost.unplaceable)]


def test_pod_that_is_not_scheduled_blocks_scale_down_for_only_five_minutes() -> None:
    nodes = [node("n1"), node("n2")]
    used = pod("used", cpu=3000, node="n2")
    waiting = pod("p", cpu=100, unschedulable_since=ago(minutes=6), unschedulable="exceed max volume count")
    found = decide_for(scaled_pool(2, memory=idle_for(11, "n1")), nodes, [used, waiting])
    assert found.remove == ("n1",)
    assert "exceed max volume count" in found.unplaced[0].message
    recent = waiting.model_copy(update={"unschedulable_since": ago(minutes=4)})
    assert not decide_for(scaled_pool(2, memory=idle_for(11, "n1")), nodes, [used, recent]).remove


def test_pod_whose_node_just_became_ready_is_not_reported_as_unplaced() -> None:
    """However long it has waited for that machine."""
    there, filling = full_node("n1")
    came = node("n2", ready_since=ago(seconds=5))
    waiting = pod("p", unschedulable_since=ago(minutes=7), unschedulable="0/1 nodes are available")
    found = decide_for(scaled_pool(2), [there, came], [filling, waiting])
    assert found.unplaced == ()
    assert "about to be scheduled" in found.reason


DISKS = f"{ATTACHABLE_VOLUMES_PREFIX}disk.example.com"


def test_attach_limit_triggers_a_scale_up() -> None:
    full_of_disks = node("n1")
    full_of_disks.allocatable[DISKS] = 2
    disks = [pod(f"d{number}", cpu=100, requests={"cpu": 100, DISKS: 1}, node="n1") for number in range(2)]
    waiting = [pod(f"w{number}", requests={"cpu": 100, DISKS: 1}) for number in range(3)]
    template = node("a new machine")
    assert decide_for(scaled_pool(1, template=template), [full_of_disks], [*disks, *waiting]).desired == 2
    template.allocatable[DISKS] = 2
    assert decide_for(scaled_pool(1, template=template), [full_of_disks], [*disks, *waiting]).desired == 3


def test_attach_limit_of_other_nodes_blocks_a_scale_down() -> None:
    nodes = [node("n1"), node("n2")]
    for item in nodes:
        item.allocatable[DISKS] = 3
    pods = [
        pod(f"{at.name}-{number}", requests={"cpu": 100, DISKS: 1}, node=at.name)
        for at in nodes
        for number in range(2)
    ]
    found = decide_for(scaled_pool(2, memory=idle_for(11, "n1", "n2")), nodes, pods)
    assert (found.desired, found.remove) == (2, ())
    assert "no room elsewhere" in found.reason


def test_pool_without_stock_is_skipped_and_another_grows() -> None:
    pods = [pod("p", cpu=3000), pod("q", cpu=3000)]
    small = scaled_pool(2, name="a", machines=0, unavailable="out of stock")
    big = scaled_pool(0, name="b", template=node("new", "b", cpu=8000, memory=16 * GIB))
    found = decide_scaling([small, big], [], pods, [], NOW)
    assert {name: each.desired for name, each in found.items()} == {"a": 0, "b": 1}
    alone = decide_scaling([small], [], pods, [], NOW)["a"]
    assert (alone.desired, alone.unplaced_count) == (0, 2)
    assert alone.unplaced[0].message == "out of stock"


def test_labels_that_a_new_node_will_have_count() -> None:
    labels = {"beta.kubernetes.io/os": "linux", "wdrip/nodepool": "a"}
    for key, value in labels.items():
        waiting = pod("p", node_selector={key: value})
        assert decide_for(scaled_pool(0, template=node("new", labels=labels)), [], [waiting]).desired == 1


def test_pods_that_wait_for_the_next_decision_are_not_named() -> None:
    pods = [pod(f"p{number}", cpu=4000, rules=(SPREAD,)) for number in range(MAX_MACHINES_PER_DECISION + 5)]
    found = decide_for(scaled_pool(0, max_size=50, zones=K_AND_H), [], pods)
    assert (found.desired, found.unplaced_count) == (MAX_MACHINES_PER_DECISION, 0)


def test_pod_beyond_the_max_is_named() -> None:
    found = decide_for(scaled_pool(0, max_size=1), [], [pod("p", cpu=4000), pod("q", cpu=4000)])
    assert (found.desired, found.unplaced_count) == (1, 1)
    assert "max of 1" in found.unplaced[0].message


# Down


def test_empty_machines_are_removed_together_after_ten_minutes() -> None:
    nodes = [node("n1"), node("n2"), node("n3")]
    memory = idle_for(11, "n1", "n2", "n3")
    found = decide_for(scaled_pool(3, min_size=1, memory=memory), nodes, [])
    assert (found.desired, found.remove) == (1, ("n1", "n2"))
    assert "n1, n2 were empty" in found.reason
    assert set(found.under_used_since) == {"n1", "n2", "n3"}


def test_under_used_timer_starts_at_the_first_observation_and_resets_on_use() -> None:
    nodes = [node("n1"), node("n2")]
    first = decide_for(scaled_pool(2), nodes, [pod("p", cpu=2000, node="n1")])
    assert (first.desired, first.under_used_since) == (2, {"n2": NOW})
    used = decide_for(
        scaled_pool(2, memory=idle_for(11, "n1", "n2")),
        nodes,
        [
            pod("p", cpu=2000, node="n1"),
            pod("q", memory=4 * GIB, node="n2"),
        ],
    )
    assert (used.desired, used.under_used_since) == (2, {})
    assert "in use" in used.reason


def test_one_under_used_machine_is_removed_if_its_pods_fit_elsewhere() -> None:
    nodes = [node("n1"), node("n2"), node("n3")]
    pods = [pod("p", cpu=1500, node="n1"), pod("q", cpu=1000, node="n2"), pod("r", cpu=1500, node="n3")]
    found = decide_for(scaled_pool(3, memory=idle_for(11, "n1", "n2", "n3")), nodes, pods)
    assert (found.desired, found.remove) == (2, ("n2",))
    assert "n2 was under-used" in found.reason
    assert "25%" in found.reason


@pytest.mark.parametrize(
    ("pod_fields", "budgets", "why"),
    [
        ({"owner": ""}, [], "default/p has no controller"),
        ({"safe_to_evict": False}, [], "default/p is marked as not safe to evict"),
        ({"local_data": "emptyDir cache"}, [], "default/p has data on the Node (emptyDir cache)"),
        ({"host_ports": ("80/TCP",)}, [], "pod default/p would find no room elsewhere"),
        ({}, [budget("web", 0, "p")], "PodDisruptionBudget default/web blocks default/p"),
        ({"node_selector": {"disk": "ssd"}}, [], "pod default/p would find no room elsewhere"),
    ],
)
def test_pods_that_block_a_scale_down(
    pod_fields: dict[str, Any], budgets: list[BudgetState], why: str
) -> None:
    nodes = [node("n1", labels={"disk": "ssd"}), node("n2", "other")]
    pods = [pod("p", cpu=500, node="n1", **pod_fields), pod("q", cpu=100, node="n2", host_ports=("80/TCP",))]
    found = decide_for(scaled_pool(1, memory=idle_for(11, "n1")), nodes, pods, budgets)
    assert (found.desired, found.remove) == (1, ())
    assert why in found.reason


@pytest.mark.parametrize("pod_fields", [{"owner": ""}, {"local_data": "hostPath data"}])
def test_pod_marked_safe_to_evict_does_not_block_a_scale_down(pod_fields: dict[str, Any]) -> None:
    pods = [pod("p", cpu=500, node="n1", safe_to_evict=True, **pod_fields)]
    found = decide_for(scaled_pool(1, memory=idle_for(11, "n1")), [node("n1"), node("n2", "other")], pods)
    assert found.remove == ("n1",)


def test_expendable_pod_does_not_block_a_scale_down() -> None:
    nodes, filler = [node("n1"), node("n2", "other")], pod("p", cpu=4000, node="n1", priority=-11)
    others = pod("q", cpu=3000, node="n2")
    assert decide_for(scaled_pool(1, memory=idle_for(11, "n1")), nodes, [filler, others]).remove == ("n1",)
    bare = filler.model_copy(update={"owner": ""})
    assert decide_for(scaled_pool(1, memory=idle_for(11, "n1")), nodes, [bare, others]).remove == ()


def test_unremovable_machine_is_skipped_for_another() -> None:
    nodes = [node("n1", scale_down_disabled=True), node("n2"), node("n3")]
    pool = scaled_pool(3, memory=idle_for(11, "n1", "n2", "n3"), unremovable={"n2": "it is protected"})
    assert decide_for(pool, nodes, []).remove == ("n3",)
    only = scaled_pool(1, memory=idle_for(11, "n2"), unremovable={"n2": "it is protected"})
    reason = decide_for(only, [nodes[1]], []).reason
    assert "n2" in reason
    assert "it is protected" in reason


@pytest.mark.parametrize(
    ("memory", "until"),
    [
        (idle_for(11, "n1", grew=ago(minutes=9)), NOW + timedelta(minutes=1)),
        (idle_for(11, "n1", shrank=ago(seconds=50)), NOW + timedelta(seconds=10)),
    ],
)
def test_scale_down_is_delayed_after_a_change(memory: AutoscalingMemory, until: datetime) -> None:
    found = decide_for(scaled_pool(1, memory=memory), [node("n1")], [])
    assert found.desired == 1
    assert f"paused until {until:%H:%M:%S} UTC" in found.reason


def test_no_scale_down_while_pods_are_about_to_be_scheduled() -> None:
    found = decide_for(scaled_pool(2, memory=idle_for(11, "n1", "n2")), [node("n1"), node("n2")], [pod("p")])
    assert (found.desired, found.remove) == (2, ())


def test_pod_that_fits_nowhere_does_not_block_a_scale_down() -> None:
    impossible = pod("p", cpu=64000)
    assert decide_for(scaled_pool(1, memory=idle_for(11, "n1")), [node("n1")], [impossible]).remove == ("n1",)


def test_daemon_set_pods_do_not_count_towards_utilization() -> None:
    daemon = pod("proxy", cpu=3000, node="n1", owner="DaemonSet")
    assert decide_for(scaled_pool(1, memory=idle_for(11, "n1")), [node("n1")], [daemon]).remove == ("n1",)


def test_no_scale_down_before_the_desired_size_is_reached() -> None:
    pool = scaled_pool(2, machines=1, memory=idle_for(11, "n1"))
    found = decide_for(pool, [node("n1")], [])
    assert (found.desired, found.remove) == (2, ())
    assert "desired size" in found.reason


# Always

POD = st.builds(
    lambda cpu, memory, owner, app: (cpu, memory, owner, app),
    st.sampled_from([100, 1000, 2500, 5000]),
    st.sampled_from([GIB // 4, 2 * GIB, 9 * GIB]),
    st.sampled_from(["ReplicaSet", "DaemonSet", ""]),
    st.sampled_from(["web", "db"]),
)


@settings(max_examples=150, deadline=None)
@example(on_nodes=[[(100, GIB, "", "web")] * 2], waiting=[], bounds=(0, 4), allowed=0, idle=True)
@given(
    on_nodes=st.lists(st.lists(POD, max_size=3), max_size=5),
    waiting=st.lists(POD, max_size=8),
    bounds=st.tuples(st.integers(0, 4), st.integers(4, 8)),
    allowed=st.integers(0, 1),
    idle=st.booleans(),
)
def test_every_decision_respects_bounds_and_budgets_and_leaves_room_for_pods(
    on_nodes: list[Any], waiting: list[Any], bounds: tuple[int, int], allowed: int, idle: bool
) -> None:
    nodes = [node(f"n{number}") for number in range(len(on_nodes))]
    pods = [
        pod(f"p{n}-{i}", cpu, memory, node=f"n{n}", owner=owner, labels={"app": app})
        for n, each in enumerate(on_nodes)
        for i, (cpu, memory, owner, app) in enumerate(each)
    ]
    pods += [pod(f"w{i}", cpu, memory, owner=owner) for i, (cpu, memory, owner, _) in enumerate(waiting)]
    memory = idle_for(11, *(node.name for node in nodes)) if idle else AutoscalingMemory()
    pool = scaled_pool(len(nodes), *bounds, memory=memory)
    budgets = [budget("web", allowed, "web")]
    found = decide_for(pool, nodes, pods, budgets)
    if bounds[0] <= len(nodes) <= bounds[1]:
        assert bounds[0] <= found.desired <= bounds[1]
    assert found.reason
    assert len(found.remove) in (0, len(nodes) - found.desired)
    moved = [pod for pod in pods if pod.node in found.remove and pod.owner != "DaemonSet"]
    assert all(item.owner for item in moved)
    assert sum(item.labels["app"] == "web" for item in moved) <= allowed
    if found.remove:
        assert idle
        left = [node for node in nodes if node.name not in found.remove]
        room = sum(item.allocatable["cpu"] for item in left)
        asked = sum(
            pod.requests["cpu"] for pod in pods if pod.node and pod.owner != "DaemonSet" and pod in moved
        )
        assert asked <= room
    assert decide_for(pool, nodes[::-1], pods[::-1], budgets) == found
