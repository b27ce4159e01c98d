"""Sandboxes and full drills on real machines, with the oldest and the newest Kubernetes.

One cluster of each version goes through all tests in order; the last deletes it.
"""

import asyncio
import base64
import json
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial

import pytest
from temporalio.client import Client
from temporalio.contrib.pydantic import pydantic_data_converter

from starters.client.session import require_record
from tests.e2e.api_extensions import AGGREGATED, CRD
from tests.e2e.conftest import ExampleConfig
from tests.e2e.leftovers import machines
from tests.e2e.live_cluster import LiveCluster
from tests.e2e.serving import back_up
from tests.e2e.stack import Stack
from tests.world.examples import with_version
from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.clients.temporal.sandbox import close_sandbox, request_dump
from wdrip.errors import InvalidInput, WdripError
from wdrip.models.sandbox.dump import DumpRequest, ObjectDump
from wdrip.package import NEWEST_VERSION, OLDEST_VERSION
from wdrip.store.dumps import open_dump

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(900)]

PASSWORD = "only-in-the-secret"
MANY = 510
"""More than one page."""


# Prints each process that runs on the backup's data in the machine's own network, and the sandbox's routes.
# An installation asks the binaries for their flags and versions, before there is any data.
ESCAPES = """
for name in etcd kube-apiserver kube-controller kube-scheduler kubelet containerd kube-proxy; do
    for pid in $(pgrep -ax $name | grep -v -e --help -e --version | cut -d' ' -f1); do
        [ /proc/$pid/ns/net -ef /proc/1/ns/net ] && echo "outside: $name" || echo "inside: $name"
    done
done
nsenter --net=/run/netns/wdrip-sandbox ip route show default | sed 's/^/route: /'
ls /etc/kubernetes/pki
"""


class Backups:
    """A cluster with two backups; the namespace `shop` was filled between them."""

    def __init__(self, cluster: LiveCluster) -> None:
        self.cluster, self.stack, self.name = cluster, cluster.stack, cluster.name
        self.bucket = Bucket(self.stack.provider)
        self.empty = back_up(cluster)
        cluster.kubectl("create", "namespace", "shop")
        cluster.kubectl(
            "create", "secret", "generic", "db", "-n", "shop", f"--from-literal=password={PASSWORD}"
        )
        cluster.kubectl("apply", "-f", "-", stdin=CRD)
        cluster.kubectl("wait", "--for", "condition=Established", "crd/widgets.example.com")
        items = [
            {"apiVersion": version, "kind": kind, "metadata": {"name": f"n{number}", "namespace": "shop"}}
            for version, kind in (("v1", "ConfigMap"), ("example.com/v1", "Widget"))
            for number in range(MANY)
        ]
        cluster.kubectl(
            "create", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
        )
        cluster.kubectl("apply", "-f", "-", stdin=AGGREGATED)
        self.full = back_up(cluster)

    def dump(self, **fields) -> ObjectDump:
        request = DumpRequest(
            cluster=self.name, **dict(require_record(self.bucket, self.name).ref()), **fields
        )
        began = time.monotonic()
        dump = self._ask(partial(request_dump, task_queue=names.TASK_QUEUE), request)
        print(f"dump {fields}: {time.monotonic() - began:.1f} s")  # noqa: T201
        return dump

    def close(self) -> None:
        self._ask(close_sandbox, self.name)

    def read(self, dump: ObjectDump) -> tuple[dict[str, list[dict]], dict[str, str]]:
        """The objects by resource, and the errors of the unreadable resources."""
        found: dict[str, list[dict]] = {}
        with open_dump(self.stack.provider, self.bucket, dump) as reader:
            for resource, item in reader.objects():
                found.setdefault(resource.name, []).append(item)
            return found, dict(reader.unreadable)

    def sandboxes(self) -> list[str]:
        found = self.cluster.ecs.instances(tags={names.TAG_CLUSTER: self.name})
        return [machine.instance_id for machine in found if names.TAG_SANDBOX in machine.tags]

    def status(self, fails: int = 0) -> dict:
        return json.loads(self.stack.wdrip("status", self.name, "-o", "json", fails=fails).out)

    def _ask(self, function, argument):
        async def ask():
            client = await Client.connect(self.stack.temporal_address, data_converter=pydantic_data_converter)
            return await function(client, argument)

        return asyncio.run(ask())


@pytest.fixture(scope="module", params=[NEWEST_VERSION, OLDEST_VERSION])
def backups(request, stack: Stack, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Backups]:
    name, folder = f"opened-{request.param.split('.')[1]}", tmp_path_factory.mktemp("opened")
    kubectl, kubeconfig = folder / "kubectl", folder / "config.txt"
    stack.wdrip(
        "build", "--kubernetes", request.param, "--upload", "--extract", "kubectl", str(kubectl), seconds=1800
    )
    config = ExampleConfig(stack, folder).write(name)
    text = with_version(config.read_text(), request.param)
    config.write_text(f"{text}backup: {{intervalSeconds: 86400, keep: 10}}\n")
    stack.wdrip("create", "--wait", "--config", str(config))
    stack.wdrip("get", "-r", "kubeconfig", "-n", name, "-w", str(kubeconfig))
    yield Backups(LiveCluster(stack, kubeconfig, name, kubectl))
    if machines(stack, name):
        stack.wdrip("delete", "-n", name, "--delete-backups", "--yes", "--wait")


def test_a_namespace_is_read_whole_and_its_secret_stays_secret(backups: Backups) -> None:
    dump = backups.dump(namespace="shop", cluster_resources=("namespaces",), exclude=("serviceaccounts",))
    found, unreadable = backups.read(dump)

    assert (dump.date, unreadable) == (backups.full, {})
    (secret,) = [item for item in found["secrets"] if item["metadata"]["name"] == "db"]
    assert base64.b64decode(secret["data"]["password"]).decode() == PASSWORD
    expected = {f"n{number}" for number in range(MANY)}
    assert {item["metadata"]["name"] for item in found["configmaps"]} == {*expected, "kube-root-ca.crt"}
    assert {item["metadata"]["name"] for item in found["widgets.example.com"]} == expected
    assert {item["apiVersion"] for item in found["widgets.example.com"]} == {"example.com/v1"}
    assert "shop" in {item["metadata"]["name"] for item in found["namespaces"]}
    assert not {"nodes", "serviceaccounts"} & set(found)

    history = json.loads(backups.stack.history(names.sandbox_workflow_id(backups.name)))
    assert "n509" not in str(_decoded(history)) + str(backups.bucket.get(dump.key))
    assert secret["data"]["password"] not in str(_decoded(history))


def test_the_sandbox_is_shown_isolated_and_no_member_of_the_cluster(backups: Backups) -> None:
    (machine,) = backups.sandboxes()
    backups.cluster.await_status(0, f"sandbox for reading a backup's objects: {machine}")
    assert [master["instanceId"] for master in backups.status()["masters"]] == [
        master.instance_id for master in backups.cluster.masters()
    ]
    shown = backups.cluster.succeed(machine, ESCAPES).splitlines()
    assert shown == ["inside: etcd", "inside: kube-apiserver", "encryption-config.yaml"]


def test_the_same_machine_opens_another_backup(backups: Backups) -> None:
    before = backups.sandboxes()
    assert "widgets.example.com" in backups.read(backups.dump())[0]
    found, _ = backups.read(backups.dump(date=backups.empty))

    assert "shop" not in {item["metadata"]["name"] for item in found["namespaces"]}
    assert len(found["nodes"]) == 1
    assert backups.sandboxes() == before


def test_a_damaged_backup_is_named_and_no_machine_stays(backups: Backups) -> None:
    date = back_up(backups.cluster)
    key = names.backup_key(backups.name, date)
    backups.bucket.put(key, backups.bucket.get(key)[::-1])
    with pytest.raises(InvalidInput, match=f"is bad: its sha256 .*--backup {backups.full}"):
        backups.dump(date=date)
    assert backups.sandboxes() == []


def test_a_full_drill_recovers_without_a_route_out_and_status_shows_it(backups: Backups) -> None:
    stack, seen = backups.stack, set[str]()
    back_up(backups.cluster)
    with ThreadPoolExecutor() as threads:
        drill = threads.submit(
            stack.wdrip, "backup", "verify", backups.name, "--full", "-o", "json", seconds=600
        )
        while not drill.done():
            seen |= _look_inside(backups)
            time.sleep(1)
    result = json.loads(drill.result().out)

    assert result["ok"]
    assert result["read"]["objects"] > 2 * MANY
    assert result["read"]["secrets"] >= 1
    assert {"inside: etcd", "inside: kube-apiserver", "inside: kubelet", "inside: containerd"} <= seen
    # The test restore's etcd listens on files only.
    assert {line for line in seen if line.startswith(("outside", "route"))} <= {"outside: etcd"}
    assert backups.sandboxes() == []
    backups.cluster.await_status(0, f"last full drill: passed with backup {result['date']}: restored in")
    print(result)  # noqa: T201


def test_only_a_full_drill_finds_a_secret_that_cannot_be_decrypted(backups: Backups) -> None:
    key = "/registry/secrets/shop/damaged"
    backups.cluster.with_etcdctl(f"etcdctl put {key} k8s:enc:secretbox:v1:key1:{'x' * 60}")
    date = back_up(backups.cluster)
    backups.cluster.with_etcdctl(f"etcdctl del {key}")
    backups.stack.wdrip("backup", "verify", backups.name, "--backup", date)

    failed = backups.stack.wdrip(
        "backup", "verify", backups.name, "--full", "--backup", date, fails=1, seconds=600
    )
    assert f"failed with backup {date}" in failed.err
    assert "secret" in failed.err.lower()
    backups.cluster.await_status(1, "the latest full drill failed")
    found, unreadable = backups.read(backups.dump(date=date, namespace="shop"))
    assert list(unreadable) == ["secrets"]
    assert len(found["widgets.example.com"]) == MANY


def test_it_opens_while_the_cluster_is_dead_and_a_delete_takes_its_machine(backups: Backups) -> None:
    backups.close()
    (master,) = backups.cluster.masters()
    backups.cluster.ecs.delete_instance(master.instance_id)
    assert "secrets" in backups.read(backups.dump(date=backups.full, namespace="shop"))[0]

    backups.stack.wdrip("delete", "-n", backups.name, "--delete-backups", "--yes", "--wait")
    assert machines(backups.stack, backups.name) == []
    backups.close()
    assert list(backups.bucket.list(names.backup_folder(backups.name))) == []


def _look_inside(backups: Backups) -> set[str]:
    for machine in backups.sandboxes():
        # It may be booting, or just have been deleted.
        with suppress(WdripError, AssertionError):
            return set(backups.cluster.on(machine, ESCAPES, 10).output.splitlines())
    return set()


def _decoded(value):
    """A history with its payloads in plain text."""
    if isinstance(value, dict):
        return {
            key: base64.b64decode(item) if key == "data" and isinstance(item, str) else _decoded(item)
            for key, item in value.items()
        }
    return [_decoded(item) for item in value] if isinstance(value, list) else value
