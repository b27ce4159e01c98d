"""Real machines are healed after a user, the console or a failed disk has broken them.

The cases of one test run in parallel, because remediations wait in real time.
"""

import json
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from tests.e2e.conftest import ExampleConfig
from tests.e2e.leftovers import assert_nothing_left
from tests.e2e.live_cluster import JOINED_SECONDS, POOL, WORKERS, LiveCluster, answered
from tests.e2e.stack import Stack
from tests.localcloud.machines.hang import hang
from tests.world.examples import with_version
from wdrip import names
from wdrip.clients.ecs import EcsClient
from wdrip.package import NEWEST_VERSION
from wdrip.planning.facts.remediation import REMEDIATIONS

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(1500)]

_UNTIL_REBOOT = r"""
mkdir -p /run/systemd/system/kubelet.service.d
printf '[Service]\nExecStartPre=/bin/false\n' >/run/systemd/system/kubelet.service.d/hung.conf
systemctl daemon-reload
systemctl stop kubelet
"""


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
    told = answered(lambda: with_workers.condition("Ready", "nodepool", POOL).get("reason") == "TagsMissing")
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


def _remedies(with_workers: LiveCluster, instance: str, since: datetime) -> list[str]:
    return [item for item in with_workers.done_to(instance, since) if item in REMEDIATIONS]
