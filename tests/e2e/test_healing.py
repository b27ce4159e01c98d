"""What breaks is healed: on real machines, by what a person, the console or a broken disk does to them.

The cases of one test go on side by side, since remedies are given real time.
"""

import json
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from tests.e2e.conftest import GuideConfig
from tests.e2e.kept import JOINED_SECONDS, Kept, answered
from tests.e2e.leftovers import assert_nothing_left
from tests.e2e.stack import Stack
from tests.localcloud.machines.hang import hang
from tests.world.guide import with_version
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
def manned(kept: Kept) -> Iterator[Kept]:
    """The cluster with five workers in its default pool, asked for by the guide's command."""
    said = kept.edit(f"s/desiredCapacity: 0/desiredCapacity: {WORKERS}/", "nodepool", POOL)
    assert f"nodepool.alibabacloud.com/{POOL} edited" in said
    kept.await_pool(POOL, WORKERS, JOINED_SECONDS)
    yield kept
    kept.edit(f"s/desiredCapacity: {WORKERS}/desiredCapacity: 0/", "nodepool", POOL)
    kept.await_pool(POOL, 0, JOINED_SECONDS)


@pytest.mark.long
def test_six_things_that_break_at_once_are_healed(manned: Kept) -> None:
    """A silent kubelet, one that only a reboot brings back, a machine switched off, one released, a Node
    deleted, an etcd without its data."""
    since = datetime.now(UTC)
    silent, hung, off, released, unwanted = manned.machines(names.ROLE_WORKER, POOL)
    wiped = manned.masters()[0]
    deleted = names.node_name(unwanted.private_ip, unwanted.instance_id)
    assert f'node "{deleted}" deleted' in manned.kubectl("delete", "node", deleted)
    assert manned.on(silent.instance_id, "systemctl stop kubelet").exit_code == 0
    assert manned.on(hung.instance_id, _UNTIL_REBOOT).exit_code == 0
    wipe = "systemctl stop etcd && rm -rf /var/lib/etcd/member-data && systemctl start --no-block etcd"
    assert manned.on(wiped.instance_id, wipe).exit_code == 0
    manned.ecs.stop_instance(off.instance_id, force=True)
    manned.ecs.delete_instance(released.instance_id)

    manned.await_step(wiped.instance_id, "ReplaceSystemDisk", since)
    manned.await_step(silent.instance_id, "RestartServices", since)
    manned.await_masters(3, JOINED_SECONDS)
    manned.await_step(hung.instance_id, "Reboot", since)
    manned.await_pool(POOL, WORKERS, JOINED_SECONDS)

    # Its data never came back as a cluster of its own, and no weaker remedy was tried on it.
    assert _remedies(manned, wiped.instance_id, since) == ["ReplaceSystemDisk"]
    assert wiped.instance_id in {each.instance_id for each in manned.masters()}
    assert manned.done_to(off.instance_id, since) == ["StartMachine"]
    assert manned.done_to(silent.instance_id, since) == ["RestartServices"]
    assert _remedies(manned, hung.instance_id, since) == ["Reboot"]
    assert manned.done_to(released.instance_id, since) == ["DeleteNode"]
    assert manned.done_to(unwanted.instance_id, since) == ["DeleteMachine"]
    left = {each.instance_id for each in manned.machines(names.ROLE_WORKER, POOL)}
    assert {silent.instance_id, hung.instance_id, off.instance_id} <= left
    assert not {released.instance_id, unwanted.instance_id} & left


@pytest.mark.long
def test_a_released_master_and_one_whose_node_is_deleted_are_replaced(manned: Kept) -> None:
    """The released one's member goes before anybody comes, the other one's after: it votes well."""
    since = datetime.now(UTC)
    unwanted, _, released = manned.masters()
    node = names.node_name(unwanted.private_ip, unwanted.instance_id)
    assert f'node "{node}" deleted' in manned.kubectl("delete", "node", node)
    manned.ecs.delete_instance(released.instance_id)
    manned.stack.until(
        answered(lambda: _master_nodes_without(manned, released.instance_id)), 200, "its Node to go"
    )
    manned.stack.until(
        lambda: "DeleteMachine" in manned.done_to(unwanted.instance_id, since), 400, "the other to go"
    )
    manned.await_masters(3, JOINED_SECONDS)
    assert manned.done_to(released.instance_id, since)[:2] == ["RemoveMember", "DeleteNode"]
    changes = [
        (each["what"], each["subject"])
        for each in manned.operations()
        if datetime.fromisoformat(each["started"]) >= since
        and each["what"] in ("RemoveMember", "LaunchMaster")
    ]
    whats = [what for what, _ in changes]
    assert (whats[:2], whats[-1]) == (["RemoveMember", "LaunchMaster"], "RemoveMember")
    assert released.instance_id in changes[0][1]
    assert unwanted.instance_id in changes[-1][1]


@pytest.mark.long
def test_a_whole_control_plane_that_was_switched_off_comes_back(manned: Kept) -> None:
    """With everything that was written: nothing is restored, and nobody is replaced."""
    since = datetime.now(UTC)
    masters = [each.instance_id for each in manned.masters()]
    manned.kubectl("create", "configmap", "before-the-night")
    for each in masters:
        manned.ecs.stop_instance(each, force=True)
    manned.stack.until(
        lambda: all("StartMachine" in manned.done_to(each, since) for each in masters),
        240,
        "all to be started",
    )
    manned.await_masters(3, 240)
    assert sorted(each.instance_id for each in manned.masters()) == sorted(masters)
    assert "before-the-night" in manned.kubectl("get", "configmap", "before-the-night")


def test_an_only_master_that_hangs_is_ready_again_and_no_recovery_is_offered(
    stack: Stack, guide_config: GuideConfig, tmp_path: Path
) -> None:
    """The cloud says Running, and nothing answers: neither API server nor etcd nor Cloud Assistant."""
    name, kubeconfig, config = "hangs", tmp_path / "config.txt", guide_config.write("hangs")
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
        (found,) = [each for each in conditions if each["type"] == "Ready"]
        return found["status"] == "True" and datetime.fromisoformat(found["lastHeartbeatTime"]) > since

    stack.until(answered(ready), JOINED_SECONDS, "the only master to be Ready again")
    (again,) = ecs.instances(tags={names.TAG_CLUSTER: name})
    assert (again.instance_id, again.status) == (master.instance_id, "Running")
    operations = json.loads(stack.wdrip("get", "-r", "operations", "-n", name, "-o", "json").out)["items"]
    done = [(each["what"], each["outcome"]) for each in operations if each["subject"] == master.instance_id]
    assert done == [("RestartServices", "failed"), ("Reboot", "done")]
    history = stack.history(name)
    assert "lost its quorum" not in history
    assert "offer_recovery" not in history
    stack.wdrip("delete", "-n", name, "--delete-backups", "--yes", "--wait")
    assert_nothing_left(stack, name)


@pytest.mark.long
def test_workers_whose_tags_are_all_gone_for_four_minutes_stay(manned: Kept) -> None:
    """Nobody else comes, and their Nodes and machines are as they were."""
    since = datetime.now(UTC)
    before = manned.machines(names.ROLE_WORKER, POOL)
    until = since + timedelta(minutes=4)
    for lost in before:
        manned.untag(lost.instance_id)
    # A look comes with a change of the pool; it finds the tags missing, too.
    change = '{"spec":{"drain":{"timeoutSeconds":601}}}'
    manned.kubectl("patch", "nodepool", POOL, "--type=merge", "-p", change)
    told = answered(lambda: "are missing in ECS" in _pool_message(manned))
    manned.stack.until(told, 90, "the missing tags to be told")
    nodes = manned.ready_nodes(f"{names.TAG_NODE_POOL}={POOL}")
    manned.stack.until(lambda: datetime.now(UTC) > until, 300, "four minutes to pass")
    assert manned.ready_nodes(f"{names.TAG_NODE_POOL}={POOL}") == nodes
    assert len(nodes) == WORKERS
    for lost in before:
        manned.ecs.tag_instances([lost.instance_id], lost.tags)
    manned.await_pool(POOL, WORKERS, 120)
    left = manned.machines(names.ROLE_WORKER, POOL)
    assert {each.instance_id for each in left} == {each.instance_id for each in before}
    assert not {"GrowPools", "ShrinkPool", "DeleteNode", "DeleteMachine"} & set(manned.steps(since))


def _pool_message(manned: Kept) -> str:
    return str(manned.get("nodepool", POOL).get("status", {}).get("message", ""))


def _remedies(manned: Kept, instance: str, since: datetime) -> list[str]:
    return [each for each in manned.done_to(instance, since) if each in REMEDIATIONS]


def _master_nodes_without(manned: Kept, instance: str) -> bool:
    nodes = manned.kubectl("get", "nodes", "-l", "node-role.kubernetes.io/master", "-o", "name")
    return instance not in nodes
