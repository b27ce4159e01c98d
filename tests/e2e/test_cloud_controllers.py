"""The examples for Alibaba's controllers, on a real API server with its controllers. No pod runs."""

import json
import time
from pathlib import Path

import pytest
from temporalio.testing import ActivityEnvironment

from activities.create.manifests import apply_changed, read_inventory
from activities.observation.tainted_nodes import with_tainted_nodes
from tests.localcloud.running import wait_until
from tests.objects.control_plane import run_control_plane
from wdrip.clients.kubernetes.objects.nodes import node_state
from wdrip.models.change_state.manifests import Inventory
from wdrip.models.config.manifests import read_manifests
from wdrip.planning.change.manifests import index_objects, select_changed
from wdrip.security.bundle import SecretsBundle

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]

EXAMPLES = Path(__file__).parents[2] / "examples" / "alibaba-cloud"
FILES = ["cloud-controller-manager.yaml", "storage-class.yaml"]
CONTROL_PLANE, MASTER = "node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master"
NODES = {
    "master": ([CONTROL_PLANE], CONTROL_PLANE),
    "old-master": ([CONTROL_PLANE, MASTER], MASTER),
    "worker": ([], ""),
}
"""The labels and the taint that kubeadm gives them, today and in 1.20."""


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    """With the examples applied as `addons.manifests` applies them."""
    texts = {file: (EXAMPLES / file).read_text().replace("CLUSTER_NAME", "prod") for file in FILES}
    manifests = [found for file, text in texts.items() for found in read_manifests("manifests", file, text)]
    with run_control_plane(tmp_path_factory.mktemp("plane"), SecretsBundle.new("")) as running:
        with running.open_api() as api:
            assert apply_changed(api, index_objects(manifests), Inventory()) == []
        yield running


def test_only_changed_manifests_are_applied_and_a_rejected_one_is_named_until_it_is_mended(plane) -> None:
    def apply(**objects: tuple[str, dict]) -> list[str]:
        text = "\n---\n".join(
            json.dumps({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **fields})
            for name, (kind, fields) in objects.items()
        )
        with plane.open_api() as api:
            listed = index_objects(read_manifests("manifests", "own.yaml", text))
            failures = ActivityEnvironment().run(apply_changed, api, listed, read_inventory(api))
            assert len(select_changed(listed, read_inventory(api))) == len(failures)
        return failures

    def config_map(**data: str) -> tuple[str, dict]:
        return "ConfigMap", {"data": data}

    same = config_map(a="1")
    bad_map, bad_secret = config_map(**{"no spaces": ""}), ("Secret", {"data": {"key": "hunter2!"}})
    failures = apply(same=same, edited=config_map(a="1", b="1"), dropped=same, map=bad_map, secret=bad_secret)
    assert [line.split(": ")[1] for line in failures] == ["ConfigMap map", "Secret secret"]
    assert "no spaces" in failures[0]
    assert "hunter2" not in failures[1]

    plane.kubectl("patch", "configmap", "same", "-p", '{"data": {"a": "by a user"}}')
    secret = ("Secret", {"stringData": {"key": "hunter2"}})
    assert apply(same=same, edited=config_map(a="2"), map=same, secret=secret) == []
    data = {item["metadata"]["name"]: item["data"] for item in plane.get("configmaps")["items"]}
    expected = {"same": {"a": "by a user"}, "edited": {"a": "2"}, "dropped": {"a": "1"}, "map": {"a": "1"}}
    assert {name: data[name] for name in expected} == expected
    assert plane.get("secret", "secret")["data"] == {"key": "aHVudGVyMg=="}


def test_the_controller_manager_gets_a_pod_on_each_master_and_needs_no_file_of_it(plane) -> None:
    for name, (labels, taint) in NODES.items():
        metadata = {"name": name, "labels": dict.fromkeys(labels, "")}
        spec = {"taints": [{"key": taint, "effect": "NoSchedule"}] if taint else []}
        node = {"apiVersion": "v1", "kind": "Node", "metadata": metadata, "spec": spec}
        plane.kubectl("create", "-f", "-", stdin=json.dumps(node))
        plane.kubectl(
            "patch",
            "node",
            name,
            "--subresource=status",
            "-p",
            '{"status": {"conditions": [{"type": "Ready", "status": "True"}]}}',
        )

    def pods() -> list[dict]:
        return plane.get("pods", "-n", "kube-system")["items"]

    assert wait_until(lambda: len(pods()) >= 2, 60), plane.kubectl("describe", "daemonset,node", "-A")
    affinities = [pod["spec"]["affinity"]["nodeAffinity"] for pod in pods()]
    terms = [
        item["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"] for item in affinities
    ]
    assert sorted(term["matchFields"][0]["values"][0] for (term,) in terms) == ["master", "old-master"]
    assert not any("hostPath" in volume for volume in pods()[0]["spec"]["volumes"])


@pytest.mark.parametrize(
    ("request_", "answer"),
    [
        ("watch endpointslices.discovery.k8s.io -A", "yes"),
        ("watch nodes", "yes"),
        ("patch services --subresource=status", "yes"),
        ("update leases/ccm -n kube-system", "yes"),
        ("update leases/kube-scheduler -n kube-system", "no"),
        ("delete nodes", "no"),
        ("get secrets -n kube-system", "no"),
    ],
)
def test_the_controller_manager_may_serve_services_and_no_more(plane, request_: str, answer: str) -> None:
    account = "--as=system:serviceaccount:kube-system:cloud-controller-manager"
    assert plane.try_kubectl("auth", "can-i", account, *request_.split()).stdout.strip() == answer


def test_a_claim_gets_the_class_that_tags_and_retains_its_disk(plane) -> None:
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "20Gi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": spec}
    plane.kubectl("create", "-f", "-", stdin=json.dumps(claim))
    storage_class = plane.get("storageclass", plane.get("pvc", "data")["spec"]["storageClassName"])
    assert storage_class["parameters"]["diskTags/ack.aliyun.com"] == "prod"
    assert storage_class["reclaimPolicy"] == "Retain"


def test_the_summary_of_a_tainted_node_shows_when_it_must_be_read_for_its_pressure(plane) -> None:
    spec = {"taints": [{"key": "dedicated", "effect": "NoSchedule"}]}
    node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "pressed"}, "spec": spec}
    plane.kubectl("create", "-f", "-", stdin=json.dumps(node))

    def report(pressure: str, taints: int) -> str:
        # The times in managedFields are whole seconds.
        time.sleep(1)
        conditions = [{"type": "Ready", "status": "True"}, {"type": "DiskPressure", "status": pressure}]
        patch = json.dumps({"status": {"conditions": conditions}})
        plane.kubectl("patch", "node", "pressed", "--subresource=status", "-p", patch)
        assert wait_until(lambda: len(plane.get("node", "pressed")["spec"]["taints"]) == taints, 30)
        with plane.open_api() as api:
            nodes = map(node_state, with_tainted_nodes(api, api.list_node_summaries()))
            return next(node.impairment for node in nodes if node.name == "pressed")

    assert [report("False", 1), report("True", 2), report("False", 1)] == ["", "DiskPressure", ""]
