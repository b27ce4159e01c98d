"""Real machines are healed after a user, the console or a failed disk has broken them.

The cases of one test run in parallel, because remediations wait in real time.
"""

import json
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from tests.e2e.conftest import ExampleConfig
from tests.e2e.leftovers import assert_nothing_left
from tests.e2e.live_cluster import JOINED_SECONDS, LiveCluster, answered
from tests.e2e.stack import Stack
from tests.localcloud.machines.hang import hang
from tests.world.examples import with_version
from wdrip import names
from wdrip.clients.ecs import EcsClient
from wdrip.package import NEWEST_VERSION
from wdrip.planning.healing.remediation import REMEDIATIONS

pytestmark = [pytest.mark.machines, pytest.mark.timeout(1500)]

POOL = "default-nodepool"
WORKERS = 5

_UNTIL_REBOOT = r"""
mkdir -p /run/systemd/system/kubelet.service.d
printf '[Service]\nExecStartPre=/bin/false\n' >/run/systemd/system/kubelet.service.d/hung.conf
systemctl daemon-reload
systemctl stop kubelet
"""


@pytest.fixture(scope="module")
def with_workers(shared: LiveCluster) -> Iterator[LiveCluster]:
    """The cluster with five workers in its default pool."""
    printed = shared.edit(f"s/desiredCapacity: 0/desiredCapacity: {WORKERS}/", "nodepool", POOL)
    assert f"nodepool.alibabacloud.com/{POOL} edited" in printed
    shared.await_pool(POOL, WORKERS, JOINED_SECONDS)
    yield shared
    shared.edit(f"s/desiredCapacity: {WORKERS}/desiredCapacity: 0/", "nodepool", POOL)
    shared.await_pool(POOL, 0, JOINED_SECONDS)


@pytest.mark.long
def test_six_things_that_break_at_once_are_healed(with_workers: LiveCluster) -> None:
    """A stopped kubelet, one that only a reboot brings back, a machine switched off, one released, a Node
    deleted, an etcd without its data."""
    since = datetime.now(UTC)
    silent, hung, off, released, unwanted = with_workers.machines(names.ROLE_WORKER, POOL)
    wiped = with_workers.masters()[0]
    deleted = names.node_name(unwanted.private_ip, unwanted.instance_id)
    assert f'node "{deleted}" deleted' in with_workers.kubectl("delete", "node", deleted)
    assert with_workers.on(silent.instance_id, "systemctl stop kubelet").exit_code == 0
    assert with_workers.on(hung.instance_id, _UNTIL_REBOOT).exit_code == 0
    wipe = "systemctl stop etcd && rm -rf /var/lib/etcd/member-data && systemctl start --no-block etcd"
    assert with_workers.on(wiped.instance_id, wipe).exit_code == 0
    with_workers.ecs.stop_instance(off.instance_id, force=True)
    with_workers.ecs.delete_instance(released.instance_id)

    with_workers.await_step(wiped.instance_id, "ReplaceSystemDisk", since)
    with_workers.await_step(silent.instance_id, "RestartServices", since)
    with_workers.await_masters(3, JOINED_SECONDS)
    with_workers.await_step(hung.instance_id, "Reboot", since)
    with_workers.await_pool(POOL, WORKERS, JOINED_SECONDS)

    # Its data never came back as a cluster of its own, and no milder remediation was tried on it.
    assert _remedies(with_workers, wiped.instance_id, since) == ["ReplaceSystemDisk"]
    assert wiped.instance_id in {master.instance_id for master in with_workers.masters()}
    assert with_workers.done_to(off.instance_id, since) == ["StartMachine"]
    assert with_workers.done_to(silent.instance_id, since) == ["RestartServices"]
    assert _remedies(with_workers, hung.instance_id, since) == ["Reboot"]
    assert with_workers.done_to(released.instance_id, since) == ["DeleteNode"]
    assert with_workers.done_to(unwanted.instance_id, since) == ["DeleteMachine"]
    left = {machine.instance_id for machine in with_workers.machines(names.ROLE_WORKER, POOL)}
    assert {silent.instance_id, hung.instance_id, off.instance_id} <= left
    assert not {released.instance_id, unwanted.instance_id} & left


@pytest.mark.long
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


@pytest.mark.long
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
    with_workers.await_masters(3, 240)
    assert sorted(master.instance_id for master in with_workers.masters()) == sorted(masters)
    assert "before-the-night" in with_workers.kubectl("get", "configmap", "before-the-night")


def test_an_only_master_that_hangs_is_ready_again_and_no_recovery_is_offered(
    stack: Stack, example_config: ExampleConfig, tmp_path: Path
) -> None:
    """The cloud says Running, and nothing answers: neither API server nor etcd nor Cloud Assistant."""
    name, kubeconfig, config = "hangs", tmp_path / "config.txt", example_config.write("hangs")
    stack.wdrip("build", "--kubernetes", NEWEST_VERSION, "--upload", seconds=1800)
    config.write_text(
        f"{with_version(config.read_text(), NEWEST_VERSION)}\nquorumLoss:\n  actAfterSeconds: 300\n"
    )
    stack.wdrip("create", "--wait", "--config", str(config))
    stack.wdrip("get", "-r", "kubeconfig", "-n", name, "-w", str(kubeconfig))
    # Something that could be restored.
    stack.wdrip("backup", "-n", name)
    ecs = EcsClient(stack.provider)
    (master,) = ecs.instances(tags={names.TAG_CLUSTER: name})
    since = datetime.now(UTC)
    hang(stack.state / "cloud", master.instance_id)

    def ready() -> bool:
        nodes = json.loads(stack.kubectl(kubeconfig, "get", "nodes", "-o", "json", "--request-timeout=5s"))
        conditions = nodes["items"][0]["status"]["conditions"]
        (found,) = [condition for condition in conditions if condition["type"] == "Ready"]
        return found["status"] == "True" and datetime.fromisoformat(found["lastHeartbeatTime"]) > since

    stack.until(answered(ready), JOINED_SECONDS, "the only master to be Ready again")
    (again,) = ecs.instances(tags={names.TAG_CLUSTER: name})
    assert (again.instance_id, again.status) == (master.instance_id, "Running")
    operations = json.loads(stack.wdrip("get", "-r", "operations", "-n", name, "-o", "json").out)["items"]
    done = [
        (operation["what"], operation["outcome"])
        for operation in operations
        if operation["subject"] == master.instance_id
    ]
    assert done == [("RestartServices", "failed"), ("Reboot", "done")]
    history = stack.history(name)
    assert "lost its quorum" not in history
    assert "offer_recovery" not in history
    stack.wdrip("delete", "-n", name, "--delete-backups", "--yes", "--wait")
    assert_nothing_left(stack, name)


@pytest.mark.long
def test_workers_whose_tags_are_all_gone_for_four_minutes_stay(with_workers: LiveCluster) -> None:
    """No machine is added, and their Nodes and machines are unchanged."""
    since = datetime.now(UTC)
    before = with_workers.machines(names.ROLE_WORKER, POOL)
    until = since + timedelta(minutes=4)
    for lost in before:
        with_workers.untag(lost.instance_id)
    # A change of the pool triggers a pass, which also finds the tags missing.
    change = '{"spec":{"drain":{"timeoutSeconds":601}}}'
    with_workers.kubectl("patch", "nodepool", POOL, "--type=merge", "-p", change)
    told = answered(lambda: "are missing in ECS" in _pool_message(with_workers))
    with_workers.stack.until(told, 90, "the missing tags to be told")
    nodes = with_workers.ready_nodes(f"{names.TAG_NODE_POOL}={POOL}")
    with_workers.stack.until(lambda: datetime.now(UTC) > until, 300, "four minutes to pass")
    assert with_workers.ready_nodes(f"{names.TAG_NODE_POOL}={POOL}") == nodes
    assert len(nodes) == WORKERS
    for lost in before:
        with_workers.ecs.tag_instances([lost.instance_id], lost.tags)
    with_workers.await_pool(POOL, WORKERS, 120)
    left = with_workers.machines(names.ROLE_WORKER, POOL)
    assert {item.instance_id for item in left} == {item.instance_id for item in before}
    assert not {"GrowPools", "ShrinkPool", "DeleteNode", "DeleteMachine"} & set(with_workers.steps(since))


def _pool_message(with_workers: LiveCluster) -> str:
    return str(with_workers.get("nodepool", POOL).get("status", {}).get("message", ""))


def _remedies(with_workers: LiveCluster, instance: str, since: datetime) -> list[str]:
    return [item for item in with_workers.done_to(instance, since) if item in REMEDIATIONS]


def _master_nodes_without(with_workers: LiveCluster, instance: str) -> bool:
    nodes = with_workers.kubectl("get", "nodes", "-l", "node-role.kubernetes.io/master", "-o", "name")
    return instance not in nodes
