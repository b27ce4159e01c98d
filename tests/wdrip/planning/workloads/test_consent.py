"""The one function that decides whether a machine may be destroyed, and the message about a held one."""

import pytest

from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.base.text import MAX_TEXT_LENGTH
from wdrip.models.observation.cluster import NodeState, RetiredMachine
from wdrip.models.reconcile.local_data import LocalVolume, NodeData
from wdrip.planning.workloads.consent import describe_hold, may_destroy

MACHINE = RetiredMachine(instance_id="i-1", node_name="192.168.0.1.i-1")
NODE = NodeState(name=MACHINE.node_name)
DATABASE = NodeData(volumes=(LocalVolume(name="pv-1", claim="shop/data-db-0"),))
UNREADABLE = NodeData(unknown="the volumes cannot be listed")
CONSENT = {"delete_local_volumes": True}


def pool(*, consents: bool) -> NodePoolSpec:
    return NodePoolSpec.read({"infra": {"desiredCapacity": 1}, "drain": {"deleteLocalVolumes": consents}})


@pytest.mark.parametrize("node", [NODE, None])
def test_machine_without_data_needs_no_consent(node):
    assert may_destroy(MACHINE, NodeData(zonal=True), node)


@pytest.mark.parametrize("data", [DATABASE, UNREADABLE])
@pytest.mark.parametrize("node", [NODE, None])
def test_data_and_unreadable_data_need_consent_with_or_without_a_node(data, node):
    assert not may_destroy(MACHINE, data, node, pool(consents=False))


@pytest.mark.parametrize("data", [DATABASE, UNREADABLE])
def test_annotation_pool_and_tag_each_give_consent(data):
    assert may_destroy(MACHINE, data, NODE.model_copy(update=CONSENT))
    assert may_destroy(MACHINE, data, None, pool(consents=True))
    assert may_destroy(MACHINE.model_copy(update=CONSENT), data, None)


def test_advice_needs_no_node_if_there_is_none():
    assert f"`kubectl annotate node {NODE.name} " in describe_hold("shop", MACHINE, DATABASE, NODE)
    assert describe_hold("shop", MACHINE, DATABASE, None).endswith("run `wdrip release shop i-1`")


def test_long_cause_leaves_the_price_and_the_command_whole():
    machine = MACHINE.model_copy(update={"price": "0.78 CNY an hour"})
    message = describe_hold("shop", machine, NodeData(unknown="x" * MAX_TEXT_LENGTH), None)
    assert len(message) <= MAX_TEXT_LENGTH
    assert message.startswith("i-1 is held and still billed (0.78 CNY an hour): it may have local data")
    assert message.endswith("`wdrip release shop i-1`")
