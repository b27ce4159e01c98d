"""Masters that are released, unwanted or switched off, in a cluster with five workers."""

from datetime import UTC, datetime

import pytest

from tests.e2e.live_cluster import JOINED_SECONDS, LiveCluster, answered
from wdrip import names

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(1500)]


def test_a_released_master_and_one_whose_node_is_deleted_are_replaced(with_workers: LiveCluster) -> None:
    """The released master's member is removed before its replacement joins; the healthy one's afterwards."""
    since = datetime.now(UTC)
    unwanted, _, released = with_workers.masters()
    node = names.node_name(unwanted.private_ip, unwanted.instance_id)
    assert f'node "{node}" deleted' in with_workers.kubectl("delete", "node", node)
    with_workers.ecs.delete_instance(released.instance_id)
    with_workers.stack.until(
        answered(lambda: _master_nodes_without(with_workers, released.instance_id)), 200, "its Node to go"
    )
    with_workers.stack.until(
        lambda: "DeleteMachine" in with_workers.done_to(unwanted.instance_id, since), 400, "the other to go"
    )
    with_workers.await_masters(3, JOINED_SECONDS)
    assert with_workers.done_to(released.instance_id, since)[:2] == ["RemoveMember", "DeleteNode"]
    changes = [
        (operation["what"], operation["subject"])
        for operation in with_workers.operations()
        if datetime.fromisoformat(operation["started"]) >= since
        and operation["what"] in ("RemoveMember", "LaunchMaster")
    ]
    whats = [what for what, _ in changes]
    assert (whats[:2], whats[-1]) == (["RemoveMember", "LaunchMaster"], "RemoveMember")
    assert released.instance_id in changes[0][1]
    assert unwanted.instance_id in changes[-1][1]


def test_a_whole_control_plane_that_was_switched_off_comes_back(with_workers: LiveCluster) -> None:
    """Every write survives: nothing is restored, and no machine is replaced."""
    since = datetime.now(UTC)
    masters = [master.instance_id for master in with_workers.masters()]
    with_workers.kubectl("create", "configmap", "before-the-night")
    for master in masters:
        with_workers.ecs.stop_instance(master, force=True)
    with_workers.stack.until(
        lambda: all("StartMachine" in with_workers.done_to(master, since) for master in masters),
        240,
        "all to be started",
    )
    with_workers.await_healthy(3, 240)
    assert sorted(master.instance_id for master in with_workers.masters()) == sorted(masters)
    assert "before-the-night" in with_workers.kubectl("get", "configmap", "before-the-night")


def _master_nodes_without(with_workers: LiveCluster, instance: str) -> bool:
    nodes = with_workers.kubectl("get", "nodes", "-l", "node-role.kubernetes.io/master", "-o", "name")
    return instance not in nodes
