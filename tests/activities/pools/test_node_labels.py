"""A pool's labels and taints change in place."""

import pytest

from wdrip import names
from wdrip.models.reconcile.decision import Settled
from wdrip.planning.pools.node_labels import plan_carry_over

BATCH = {"key": "batch", "effect": "NoSchedule"}
STARTUP = {"key": "cni-not-ready", "effect": "NoExecute"}
FOREIGN = {"key": "foreign", "effect": "NoSchedule"}


@pytest.fixture
def node(loop):
    loop.apply(1, labels={"tier": "web", "old": "x"}, taints=[BATCH, STARTUP])
    loop.run(1)
    return loop.workers()[0]


def marks(loop, node):
    loop.write_status()
    labels = {key: value for key, value in node["metadata"]["labels"].items() if "kubernetes.io" not in key}
    return labels, node["spec"]["taints"]


@pytest.mark.parametrize("annotated", [True, False])
def test_only_what_changed_in_the_spec_changes_on_the_node_and_nothing_is_replaced(loop, node, annotated):
    if not annotated:
        del node["metadata"]["annotations"]
    node["metadata"]["labels"]["own"] = "1"
    node["spec"]["taints"] = [BATCH, FOREIGN]
    changed = {**BATCH, "value": "v"}
    loop.apply(1, labels={"tier": "db"}, taints=[changed, STARTUP])
    assert marks(loop, node) == ({"tier": "db", "own": "1"}, [FOREIGN, changed])
    loop.apply(1)
    assert marks(loop, node) == ({"own": "1"}, [FOREIGN])
    assert (loop.run(1), loop.workers()) == (Settled(), [node])


def test_an_edit_under_an_earlier_wdrip_is_not_applied(loop, node):
    before = marks(loop, node)
    del node["metadata"]["annotations"]
    loop.apply(1, taints=[{"key": "late", "effect": "NoExecute"}])
    loop.memory = loop.memory.model_copy(update={"pools": None})
    assert marks(loop, node) == before


def test_a_node_that_joined_with_a_typo_loses_it_when_the_spec_is_corrected(loop):
    loop.apply(0)
    loop.run(0)
    loop.apply(1, labels={"teir": "web"}, taints=[BATCH])
    loop.run(0)
    loop.apply(1, labels={"tier": "web"})
    assert marks(loop, loop.workers()[0]) == ({"tier": "web"}, [])


def test_a_paused_node_and_a_refused_spec_change_nothing(loop, node):
    before = marks(loop, node)
    loop.apply(1, labels={names.TAG_NODE_POOL: "other"})
    assert marks(loop, node) == before
    loop.apply(1)
    node["metadata"]["annotations"][names.ANNOTATION_PAUSED] = "true"
    assert marks(loop, node) == before


def test_a_master_that_a_user_has_untainted_gets_an_untainted_replacement():
    taint = {"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"}
    tainted = {"metadata": {}, "spec": {"taints": [taint]}}
    assert plan_carry_over({"metadata": {}}, tainted)["spec"] == {"taints": []}
    assert plan_carry_over(tainted, tainted) is None
