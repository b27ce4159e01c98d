"""Checks of `wdrip pause` and `wdrip diagnose` on a live cluster. Each leaves it as it found it."""

import json
import tarfile
import time
from datetime import UTC, datetime
from pathlib import Path

from tests.e2e.live_cluster import POOL, LiveCluster, answered
from wdrip import names

_LEAK = "/var/lib/wdrip/operations/leak"


def stopped_worker_is_left_alone_until_the_pause_ends(cluster: LiveCluster) -> None:
    """Needs a worker in the default pool."""
    stack, name = cluster.stack, cluster.name
    workers = cluster.machines(names.ROLE_WORKER, POOL)
    worker, began = workers[0].instance_id, datetime.now(UTC)
    stack.wdrip("pause", name, "--reason", "replacing a disk", "--wait")
    assert "Running, paused" in stack.wdrip("get").out
    stack.until(lambda: cluster.condition("Paused").get("status") == "True", 60, "the condition Paused")
    assert "replacing a disk" in cluster.condition("Paused")["message"]

    cluster.ecs.stop_instance(worker, force=True)
    cluster.await_status(3, "StartMachine is held by the pause")
    stack.wdrip("backup", name)
    stack.wdrip("pause", name, "--for", "20s")
    until = datetime.fromisoformat(stack.progress(name)["pause"]["until"])
    while datetime.now(UTC) < until:
        assert cluster.ecs.instance(worker).status == "Stopped"
        time.sleep(1)

    cluster.await_step(worker, "StartMachine", began)
    on_worker = [done for done in cluster.operations() if worker in done["subject"]]
    assert not [done for done in on_worker if began <= datetime.fromisoformat(done["started"]) < until]
    cluster.await_pool(POOL, len(workers), 300)
    assert cluster.condition("Paused") == {}
    assert "is not paused" in stack.wdrip("resume", name, fails=2).err


def annotated_worker_is_left_alone(cluster: LiveCluster) -> None:
    """Needs a worker in the default pool."""
    workers = cluster.machines(names.ROLE_WORKER, POOL)
    worker, began = workers[0].instance_id, datetime.now(UTC)
    node = names.node_name(workers[0].private_ip, worker)
    cluster.kubectl("annotate", "node", node, f"{names.ANNOTATION_PAUSED}=true")
    cluster.ecs.stop_instance(worker, force=True)
    cluster.await_status(1, f"StartMachine of {worker} is held by the annotation")
    assert node in cluster.condition("NodesPaused")["message"]
    assert cluster.ecs.instance(worker).status == "Stopped"

    cluster.kubectl("annotate", "node", node, f"{names.ANNOTATION_PAUSED}-")
    cluster.await_step(worker, "StartMachine", began)
    cluster.await_pool(POOL, len(workers), 300)


def diagnose_works_while_the_api_server_is_down(cluster: LiveCluster, folder: Path) -> None:
    stack, name, masters = cluster.stack, cluster.name, cluster.masters()
    manifest, aside = "/etc/kubernetes/manifests/kube-apiserver.yaml", "/etc/kubernetes/apiserver.off"
    # A private key, as a careless script might log it.
    leak = f"mkdir -p {_LEAK} && openssl genrsa -out {_LEAK}/log 2048 2>/dev/null && sed -n 2p {_LEAK}/log"
    secret = cluster.succeed(masters[0].instance_id, leak).strip()
    stack.wdrip("pause", name, "--reason", "the API server is stopped on purpose", "--wait")
    try:
        for master in masters:
            cluster.succeed(master.instance_id, f"mv {manifest} {aside}")
        cluster.await_status(1, "the API server has been down")
        stack.wdrip("diagnose", name, "-w", str(folder / "diagnosis.tar.gz"))
    finally:
        for master in masters:
            cluster.on(master.instance_id, f"mv {aside} {manifest}; rm -rf {_LEAK}")
        stack.until(answered(lambda: bool(cluster.get("nodes"))), 180, "the API server")
        stack.wdrip("resume", name)

    with tarfile.open(folder / "diagnosis.tar.gz") as archive:
        files = {
            member.name.partition("/")[2]: archive.extractfile(member).read().decode() for member in archive
        }
    assert "Missing" not in files["README.txt"], files["README.txt"]
    assert "the API server has been down" in files["status.txt"]
    assert "stopped on purpose" in files["history.json"]
    assert any(event["status"] == "CREATE_COMPLETE" for event in json.loads(files["stack/events.json"]))
    for machine in (*masters, *cluster.machines(names.ROLE_WORKER)):
        assert "kubelet[" in files[f"machines/{machine.instance_id}/kubelet.log"]
    logs = f"machines/{masters[0].instance_id}"
    assert "etcd[" in files[f"{logs}/etcd.log"]
    assert "kube-system_kube-scheduler" in files[f"{logs}/kube-scheduler.log"]
    assert f"{_LEAK}/log\n[hidden]" in files[f"{logs}/operations.log"]
    assert len(secret) == 64
    assert [path for path, text in files.items() if secret in text or "PRIVATE KEY" in text] == []
    cluster.await_healthy(len(masters))
