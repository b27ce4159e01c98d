"""Both kinds of recovery on real machines: the backup's data is back, and nothing old is deleted early."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from tests.e2e.conftest import ExampleConfig
from tests.e2e.leftovers import assert_nothing_left
from tests.e2e.live_cluster import LiveCluster, answered
from tests.e2e.protections import assert_protected
from tests.e2e.rotating import create_secret
from tests.e2e.stack import Output, Stack
from tests.world.examples import NODE_POOL, without_safe_defaults
from wdrip import names
from wdrip.clients.ecs import EcsClient
from wdrip.clients.oss import Bucket

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(1500)]

OLD, NEW = "kubernetes-wdrip-120", "kubernetes-wdrip-121"
POOL = "nodepool-01"
"""The example's."""
RECOVERY_SECONDS = 900
"""A command that follows a recovery may go on to follow the masters that join afterwards."""
POLICY = "backup:\n  intervalSeconds: 86400\n  keep: 40\n  encrypt: true\n"
"""Rarely, so that no backup but the tests' own and those before changes come; and none of them goes.
Encrypted, so that other machines have to decrypt what they restore."""

POD = """
apiVersion: v1
kind: Pod
metadata: {generateName: made-afterwards-}
spec:
  containers:
  - name: main
    image: registry-vpc.cn-hangzhou.aliyuncs.com/acs/kube-proxy:v1.20.2
    imagePullPolicy: Never
    command: [/bin/busybox, sleep, "100000"]
"""


@dataclass
class Cluster:
    """One cluster, and how a user reaches it."""

    stack: Stack
    name: str
    folder: Path
    token: str = ""
    """Of a service account, from before any recovery."""

    def log_in(self) -> None:
        """Write the kubeconfig; again after a recovery onto another cluster."""
        self.stack.wdrip("get", "-r", "kubeconfig", "-n", self.name, "-w", str(self._kubeconfig))

    def kubectl(self, *arguments: str, stdin: str | None = None) -> str:
        """Standard output of kubectl."""
        return self.stack.kubectl(self._kubeconfig, *arguments, stdin=stdin)

    def objects(self) -> set[str]:
        """The default namespace's ConfigMaps and Secrets that the tests made."""
        found = self.kubectl("get", "configmap,secret", "-o", "name", "-l", "made-by=test")
        return {item.partition("/")[2] for item in found.split()}

    def make(self, kind: str, name: str) -> None:
        """A ConfigMap or Secret."""
        self.kubectl("create", *kind.split(), name, "--from-literal=key=value")
        self.kubectl("label", kind.split(maxsplit=1)[0], name, "made-by=test")

    def back_up(self) -> str:
        """Take a backup; its date."""
        (row,) = self.stack.wdrip("backup", "-n", self.name).out.splitlines()[1:]
        return row.split()[2]

    def recover(self, *arguments: str, fails: int = 0) -> Output:
        """Run `wdrip recover`. Its standard output is the plan, as JSON."""
        command = ("recover", "-n", self.name, "--yes", "-o", "json", *arguments)
        return self.stack.wdrip(*command, fails=fails, seconds=RECOVERY_SECONDS)

    def instances(self, role: str) -> set[str]:
        """Instance ids of the machines with that role."""
        tags = {names.TAG_CLUSTER: self.name, names.TAG_ROLE: role}
        return {instance.instance_id for instance in EcsClient(self.stack.provider).instances(tags=tags)}

    def delete_machines(self, role: str) -> None:
        """Delete them as a user does in the console."""
        ecs = EcsClient(self.stack.provider)
        for instance_id in self.instances(role):
            ecs.delete_instance(instance_id)

    def until_ready(self, role: str, count: int) -> None:
        """Wait until so many machines of that role are there, and all their Nodes are Ready."""

        def ready() -> bool:
            found = self.instances(role)
            return len(found) == count and all(self._nodes().get(item) for item in found)

        self.stack.until(answered(ready), 300, f"{count} {role}s of {self.name} to be Ready")

    def scale_pool(self, desired: int) -> None:
        """Set the size of the example pool."""
        self.kubectl("scale", "nodepool", POOL, "--replicas", str(desired))

    def pool_size(self) -> int:
        """Return the desired size of the example pool."""
        return int(self.kubectl("get", "nodepool", POOL, "-o", "jsonpath={.spec.infra.desiredCapacity}"))

    def knows_token(self) -> bool:
        """Whether the API server takes the token from before for genuine."""
        review = {
            "apiVersion": "authentication.k8s.io/v1",
            "kind": "TokenReview",
            "spec": {"token": self.token},
        }
        answer = json.loads(self.kubectl("create", "-o", "json", "-f", "-", stdin=json.dumps(review)))
        return bool(answer["status"].get("authenticated"))

    def proxy(self) -> dict[str, Any]:
        """The data of kube-proxy's ConfigMap."""
        found = json.loads(self.kubectl("-n", "kube-system", "get", "configmap", "kube-proxy", "-o", "json"))
        data: dict[str, Any] = found["data"]
        return data

    def addons_recovered(self) -> bool:
        """Whether the MasterSet says that the add-ons came through the latest recovery."""
        found = json.loads(self.kubectl("get", "masterset", "masterset", "-o", "json"))["status"][
            "conditions"
        ]
        return ("AddOnsRecovered", "True") in {(item["type"], item["status"]) for item in found}

    def run_pod(self) -> None:
        """A new pod comes to run."""
        pod = self.kubectl("create", "-o", "name", "-f", "-", stdin=POD).strip()
        self.kubectl("wait", "--for=condition=Ready", pod, "--timeout=120s")

    @property
    def _kubeconfig(self) -> Path:
        return self.folder / f"{self.name}.conf"

    def _nodes(self) -> dict[str, bool]:
        """Instance id to whether its Node is Ready."""
        items = json.loads(self.kubectl("get", "nodes", "-o", "json"))["items"]
        return {
            item["metadata"]["name"].rpartition(".")[2]: any(
                (one["type"], one["status"]) == ("Ready", "True") for one in item["status"]["conditions"]
            )
            for item in items
        }


def create(stack: Stack, name: str, folder: Path) -> Cluster:
    config = ExampleConfig(stack, folder).write(name)
    # The recovery onto another cluster then takes a backup without the safe defaults to a cluster with them.
    text = without_safe_defaults(config.read_text()) if name == OLD else config.read_text()
    config.write_text(text + POLICY)
    stack.wdrip("create", "--wait", "--config", str(config))
    cluster = Cluster(stack, name, folder)
    cluster.log_in()
    return cluster


@pytest.fixture(scope="module")
def old(stack: Stack, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """The example cluster with a node pool, a Secret, a ConfigMap and a service account's token."""
    cluster = create(stack, OLD, tmp_path_factory.mktemp("old"))
    cluster.kubectl("apply", "-f", "-", stdin=NODE_POOL)
    cluster.make("secret generic", "secret-before")
    cluster.make("configmap", "before")
    # As users tune kube-proxy.
    remark = '[{"op": "add", "path": "/data/remark", "value": "tuned by hand"}]'
    cluster.kubectl(
        "-n", "kube-system", "patch", "configmap", "kube-proxy", "--type", "json", "--patch", remark
    )
    # A new cluster has no service account before its controllers have made it.
    cluster.until_ready(names.ROLE_WORKER, 1)
    account = json.loads(cluster.kubectl("get", "serviceaccount", "default", "-o", "json"))
    encoded = (
        "get",
        "secret",
        account["secrets"][0]["name"],
        "-o",
        "go-template={{.data.token|base64decode}}",
    )
    cluster.token = cluster.kubectl(*encoded)
    yield cluster
    if OLD in stack.wdrip("get").out:
        stack.wdrip("delete", "-n", OLD, "--delete-backups", "--yes", "--wait")


@pytest.fixture(scope="module")
def small(old: Cluster) -> str:
    """Date of a backup of the time when OLD had one master."""
    return old.back_up()


def test_all_masters_deleted_at_once_come_back_and_workers_made_since_stay(old: Cluster, small: str) -> None:
    old.kubectl("scale", "masterset", "masterset", "--replicas", "3")
    old.until_ready(names.ROLE_MASTER, 3)
    old.make("configmap", "at-the-backup")
    date = old.back_up()
    old.make("configmap", "after")
    old.scale_pool(2)
    old.until_ready(names.ROLE_WORKER, 2)
    workers = old.instances(names.ROLE_WORKER)
    old.delete_machines(names.ROLE_MASTER)
    plan = json.loads(old.recover("--backup", date).out)

    assert (plan["source"], plan["backup"]["date"]) == (OLD, date)
    assert str(plan["backup"]["revision"]) in plan["loss"]
    assert old.objects() == {"secret-before", "before", "at-the-backup"}
    assert plan["sizes"]["masters"] == {"atBackup": 3, "now": 3}
    assert plan["sizes"]["pools"][POOL] == {"atBackup": 1, "now": 2}
    assert old.pool_size() == 2
    old.until_ready(names.ROLE_WORKER, 2)
    assert old.knows_token()
    old.run_pod()
    old.until_ready(names.ROLE_MASTER, 3)
    assert old.instances(names.ROLE_WORKER) == workers


def test_recovery_in_place_restores_healthy_add_ons(old: Cluster) -> None:
    assert old.proxy()["remark"] == "tuned by hand"
    assert f"server: https://apiserver.{OLD}.wdrip:6443" in old.proxy()["kubeconfig.conf"]
    old.stack.until(answered(old.addons_recovered), 400, "the condition AddOnsRecovered")


def test_a_lost_quorum_is_offered_what_its_survivor_holds(old: Cluster) -> None:
    """Two of three masters are gone: wdrip waits for approval, and offers the survivor's data."""
    old.make("configmap", "only-on-the-survivor")
    first, second, survivor = sorted(old.instances(names.ROLE_MASTER))
    for instance_id in (first, second):
        EcsClient(old.stack.provider).delete_instance(instance_id)
    old.stack.until(lambda: old.stack.progress(OLD)["condition"] == "ApprovalNeeded", 400, "the offer")
    assert old.instances(names.ROLE_MASTER) == {survivor}
    old.stack.wdrip("approve", "-n", OLD, "--yes", seconds=RECOVERY_SECONDS)

    assert "only-on-the-survivor" in old.objects()
    # The survivor stays until all masters have joined.
    assert old.instances(names.ROLE_RETIRED) == {survivor} or len(old.instances(names.ROLE_MASTER)) == 3
    # As many masters as wanted are there at once, so that the old one may go.
    old.kubectl("scale", "masterset", "masterset", "--replicas", "1")
    old.until_ready(names.ROLE_MASTER, 1)
    old.stack.until(lambda: not old.instances(names.ROLE_RETIRED), 120, "the survivor to be retired")


def test_a_bad_backup_is_refused_by_name_and_nothing_is_destroyed(old: Cluster, small: str) -> None:
    dates = [old.back_up() for _ in range(3)]
    bucket = Bucket(old.stack.provider)
    flipped, truncated, missing = (names.backup_key(OLD, date) for date in dates)
    content = bucket.get(flipped)
    assert content is not None
    bucket.put(flipped, content[:5000] + bytes([content[5000] ^ 1]) + content[5001:])
    bucket.put(truncated, b"")
    bucket.delete(missing)
    before = {role: old.instances(role) for role in (names.ROLE_MASTER, names.ROLE_WORKER)}
    calls = len(old.stack.admin.calls("ecs"))

    assert " 0 bytes" in old.recover("--backup", dates[1], fails=2).err
    assert "missing" in old.recover("--backup", dates[2], fails=2).err
    printed = old.recover("--backup", dates[0], fails=1).err
    assert f"{dates[0]} of {OLD} does not restore" in printed
    assert "offered instead" in printed
    stopped = [call["action"] for call in old.stack.admin.calls("ecs")[calls:]]
    assert "StopInstance" not in stopped
    assert {role: old.instances(role) for role in before} == before
    assert old.instances(names.ROLE_COMING) == set()
    assert old.knows_token()


def test_recovery_onto_another_cluster_survives_crashes(
    old: Cluster, small: str, tmp_path_factory: pytest.TempPathFactory
) -> None:
    stack = old.stack
    new = create(stack, NEW, tmp_path_factory.mktemp("new"))
    new.make("configmap", "of-the-new-one")
    first = new.instances(names.ROLE_MASTER)
    stack.wdrip("delete", "-n", OLD, "--yes", "--wait")
    new.recover("-f", OLD, "--backup", small, "--no-wait")
    crashes = {"worker": "build-master", "localcloud": "restore-etcd", "temporal": "start-control-plane"}
    stack.crash_each(NEW, crashes)
    stack.wdrip("watch", "--name", NEW)
    new.log_in()
    new.token = old.token

    assert new.objects() == {"secret-before", "before"}
    assert new.knows_token()
    # Of the add-ons only what leads elsewhere has changed.
    assert new.proxy()["remark"] == "tuned by hand"
    assert f"server: https://apiserver.{NEW}.wdrip:6443" in new.proxy()["kubeconfig.conf"]
    new.until_ready(names.ROLE_WORKER, 1)
    new.run_pod()
    new.until_ready(names.ROLE_MASTER, 1)
    stack.until(new.addons_recovered, 400, "the condition AddOnsRecovered")
    stack.until(lambda: not new.instances(names.ROLE_RETIRED), 120, "the old machines to be gone")
    assert new.instances(names.ROLE_MASTER).isdisjoint(first)
    assert new.instances(names.ROLE_COMING) == set()
    live = LiveCluster(stack, new._kubeconfig, NEW)
    # The recovery encrypts the restored Secrets last.
    live.await_status(0)
    create_secret(live, "afterwards")
    assert_protected(live, "afterwards")
    stack.wdrip("delete", "-n", NEW, "--delete-backups", "--yes", "--wait")
    assert_nothing_left(stack, NEW)
