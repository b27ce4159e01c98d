"""How a pause is read and reported. tests/world/adversarial/test_pauses.py checks what it holds."""

import pytest

from tests.wdrip.planning.healing_helpers import pool_of
from tests.world.planes import plane
from tests.world.planned import PlannedCluster
from wdrip.clients.kubernetes.objects.nodes import node_capacity, node_state
from wdrip.models.reconcile.decision import Settled
from wdrip.models.reconcile.pause import Pause
from wdrip.planning.facts.symptoms import refresh_memory
from wdrip.planning.gates.pause import pause_blockers, record_pauses
from wdrip.planning.masters.status import masters_status
from wdrip.planning.pools.recheck import confirm_removals


@pytest.mark.parametrize(
    ("value", "paused"), [("true", True), ("", True), ("ture", True), ("False", False), (None, False)]
)
def test_any_value_of_the_annotation_but_false_pauses_a_node(value, paused):
    node = {"metadata": {"name": "n", "annotations": None if value is None else {"wdrip/paused": value}}}
    assert node_state(node).paused is paused
    assert node_capacity(node, "a").scale_down_disabled is paused


def test_node_that_is_annotated_during_its_drain_is_not_deleted():
    cluster, (annotated, other, _) = pool_of(3)
    cluster.apply_pool("a", 1)
    cluster.nodes[annotated.node_name].paused = True
    assert confirm_removals(plane(cluster.look()), "a", (annotated.id, other.id)) == (other.id,)


def paused(cluster):
    observation = cluster.look()
    pause = Pause(since=cluster.now(), until=cluster.now(), reason="a new disk", by="li")
    memory = record_pauses(refresh_memory(cluster.memory, observation), observation, pause)
    return plane(
        observation, memory.model_copy(update={"problems": tuple(pause_blockers(memory, observation))})
    )


def test_master_set_shows_the_pause_and_paused_nodes_and_stays_ready():
    cluster, (worker,) = pool_of(1)
    cluster.nodes[worker.node_name].paused = True
    conditions = {found.type: found for found in masters_status(paused(cluster), Settled()).conditions}
    assert [conditions[type_].status for type_ in ("Ready", "Paused", "NodesPaused")] == ["True"] * 3
    assert conditions["Paused"].message.endswith("by li: a new disk")
    assert f"kubectl annotate node {worker.node_name} wdrip/paused-" in conditions["NodesPaused"].message


@pytest.mark.parametrize(
    ("masters", "learner", "warning"), [(3, False, ""), (2, False, "2 voting members"), (2, True, "learner")]
)
def test_pause_in_the_middle_of_a_change_to_etcd_is_warned_of(masters, learner, warning):
    cluster = PlannedCluster.of(masters)
    list(cluster.members.values())[-1].learner = learner
    warnings = [blocker.message for blocker in paused(cluster).memory.problems]
    assert [warning in message for message in warnings] == ([True] if warning else [])
