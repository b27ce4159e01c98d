"""The preflight reads a real API server and controller manager. Only the machines are stand-ins."""

import base64
import json
import subprocess
import time
from pathlib import Path

import pytest

from tests.activities.change.preflight.preflight_cluster import PreflightCluster
from tests.activities.conftest import record, recovery, run  # noqa: F401 - fixtures
from tests.objects.control_plane import run_control_plane
from wdrip.models.api import definitions, resources
from wdrip.nodes.launcher import render
from wdrip.security.bundle import SecretsBundle

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(600)]

OBJECTS = """
apiVersion: alibabacloud.com/v1
kind: NodePool
metadata: {name: p}
spec: {infra: {desiredCapacity: 2}, strategy: {maxSurge: 0, maxUnavailable: 1}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: pinned}
spec:
  selector: {matchLabels: {app: pinned}}
  template: {metadata: {labels: {app: pinned}}, spec: {nodeName: NODE, containers: [{name: c, image: c}]}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, image: c}]}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec: {minAvailable: 1, selector: {matchLabels: {app: web}}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: routes}
spec:
  selector: {matchLabels: {app: routes}}
  template:
    metadata: {labels: {app: routes}}
    spec: {nodeSelector: {reflector: "yes"}, containers: [{name: c, image: c}]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: guard}
webhooks:
- name: guard.example.com
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {service: {namespace: default, name: guard}, caBundle: BUNDLE}
  rules: [{apiGroups: [""], apiVersions: [v1], resources: [nodes], operations: [CREATE]}]
"""


def await_that(holds):
    deadline = time.monotonic() + 60
    while not holds():
        assert time.monotonic() < deadline
        time.sleep(0.5)


def issue_sha1_bundle(folder: Path):
    command = "openssl req -x509 -sha1 -newkey rsa:2048 -nodes -subj /CN=old -keyout old.key"
    done = subprocess.run(command.split(), cwd=folder, capture_output=True, check=True)
    return base64.b64encode(done.stdout).decode()


def schedule_and_start(plane, pod, node):
    """As the scheduler and a kubelet would."""
    binding = {"apiVersion": "v1", "kind": "Binding", "metadata": {"name": pod}, "target": {"name": node}}
    path = f"/api/v1/namespaces/default/pods/{pod}/binding"
    plane.kubectl("create", "--raw", path, "-f", "-", stdin=json.dumps(binding))
    start(plane, pod)


def start(plane, pod):
    status = {"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}}
    plane.kubectl("patch", "pod", pod, "--subresource=status", "-p", json.dumps(status))


def read_metrics(plane):
    """Run the masters' script with this server's kubectl."""
    kubectl = (
        f"kubectl() {{ {plane.folder}/kubectl --kubeconfig {plane.folder}/kubeconfig get --raw /metrics; }}\n"
    )
    return subprocess.check_output(
        ["bash", "-c", kubectl + render("read-api-metrics", {"IP": ""}).script], text=True
    )


def test_findings_follow_from_real_objects_and_metrics(recovery, tmp_path):  # noqa: F811
    cluster = PreflightCluster(recovery)
    worker = cluster.workers[0]
    with run_control_plane(tmp_path, SecretsBundle.new("")) as plane:
        cluster.cloud.cluster = lambda *_: plane.open_api()
        with plane.open_api() as api:
            api.apply_crd(definitions.node_pool_crd())
            await_that(lambda: api.is_established(resources.NODE_POOL_CRD))
            for node in cluster.nodes.values():
                api.apply({"apiVersion": "v1", "kind": "Node", "metadata": node["metadata"]}, "kubelet")
        plane.kubectl("label", "node", worker, "reflector=yes")
        objects = OBJECTS.replace("NODE", worker).replace("BUNDLE", issue_sha1_bundle(tmp_path))
        plane.kubectl("apply", "-f", "-", stdin=objects)
        await_that(lambda: len(plane.get("pods", "-l", "app in (web,pinned)")["items"]) == 2)
        schedule_and_start(plane, plane.get("pods", "-l", "app=web")["items"][0]["metadata"]["name"], worker)
        start(plane, plane.get("pods", "-l", "app=pinned")["items"][0]["metadata"]["name"])
        await_that(lambda: plane.get("pdb", "web")["status"]["currentHealthy"] == 1)
        cluster.cloud.machines.outputs["read-api-metrics"] = read_metrics(plane)
        status = json.dumps({"status": cluster.nodes[worker]["status"]})
        plane.kubectl("patch", "node", worker, "--subresource=status", "-p", status)
        findings = cluster.upgrade()

    for check, severity, text in (
        ("webhooks", "Error", 'webhook "guard.example.com" is down and blocks every new Node'),
        ("webhooks", "Error", "has no ready pod, and blocks new Nodes"),
        ("budgets", "Error", "default/web allows no eviction"),
        ("nodes", "Error", "DaemonSet default/routes selects the label reflector"),
        ("nodes", "Error", "pod default/pinned-"),
        ("certificates", "Warning", 'caBundle of webhook "guard.example.com"'),
        ("apis", "Warning", "only since"),
    ):
        assert any(
            (found.check, found.severity) == (check, severity) and text in found.problem for found in findings
        ), findings
    assert not any("default/web-" in found.problem for found in findings if found.check == "nodes")
    # No kubelet has created mirror pods.
    assert [found.check for found in findings if found.severity == "Unknown"] == ["manifests"]
