"""Rehearsals on real machines. The cluster rehearses its own version, so one package is enough."""

import asyncio
from collections.abc import Iterator

import pytest
import yaml
from temporalio.client import Client
from temporalio.contrib.pydantic import pydantic_data_converter

from starters.client.backup import request_rehearsal
from starters.client.session import require_record
from starters.view.change import format_report
from tests.e2e.api_extensions import AGGREGATED, BLOCKING_WEBHOOK, CRD
from tests.e2e.conftest import ExampleConfig
from tests.e2e.leftovers import machines
from tests.e2e.live_cluster import LiveCluster
from tests.e2e.stack import Stack
from tests.world.examples import with_version
from wdrip.clients.oss import Bucket
from wdrip.models.change.rehearsal import RehearsalReport, RehearsalRequest
from wdrip.package import NEWEST_VERSION

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(900)]

NAME = "rehearsed"
GATE = "SidecarContainers"
"""Removed in Kubernetes 1.37."""


_SETTINGS = """\
  oidc: {issuerUrl: "https://login.example", clientId: wdrip}
  auditPolicy: {apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata}]}
"""


@pytest.fixture(scope="module")
def cluster(stack: Stack, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    folder = tmp_path_factory.mktemp(NAME)
    kubectl, kubeconfig = folder / "kubectl", folder / "config.txt"
    stack.wdrip(
        "build",
        "--kubernetes",
        NEWEST_VERSION,
        "--upload",
        "--extract",
        "kubectl",
        str(kubectl),
        seconds=1800,
    )
    config = ExampleConfig(stack, folder).write(NAME)
    config.write_text(with_version(config.read_text(), NEWEST_VERSION, _SETTINGS))
    stack.wdrip("create", "--wait", "--config", str(config))
    stack.wdrip("get", "-r", "kubeconfig", "-n", NAME, "-w", str(kubeconfig))
    yield LiveCluster(stack, kubeconfig, NAME, kubectl)
    stack.wdrip("delete", "-n", NAME, "--delete-backups", "--yes", "--wait")


def rehearse(cluster: LiveCluster) -> RehearsalReport:
    """Run a rehearsal, and check that only the cluster's own machines remain."""
    stack, before = cluster.stack, len(machines(cluster.stack, NAME))
    record = require_record(Bucket(stack.provider), NAME)
    request = RehearsalRequest(cluster=NAME, reason="by hand", package=record.software, **dict(record.ref()))

    async def ask() -> RehearsalReport:
        client = await Client.connect(stack.temporal_address, data_converter=pydantic_data_converter)
        return await request_rehearsal(client, request)

    report = asyncio.run(ask())
    print(format_report(report))  # noqa: T201
    assert len(machines(stack, NAME)) == before
    return report


def test_the_same_version_passes_and_what_needs_a_webhook_is_not_rehearsed(cluster: LiveCluster) -> None:
    cluster.kubectl("create", "secret", "generic", "db", "--from-literal=password=encrypted")
    cluster.kubectl("apply", "-f", "-", stdin="---".join([CRD, AGGREGATED, BLOCKING_WEBHOOK]))
    report = rehearse(cluster)

    assert (report.failures, report.warnings) == ((), ())
    assert set(report.started) == {
        *("kubeadm", "etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"),
        *("kubelet", "coredns"),
    }
    assert report.objects > 200
    assert [finding.rpartition(": ")[2] for finding in report.not_rehearsed] == [
        *("widgets.example.com", "blocking", "down.example.com/v1")
    ]
    assert report.recovery_seconds
    assert cluster.get("validatingwebhookconfiguration", "blocking")["webhooks"][0]["failurePolicy"] == "Fail"


def test_a_removed_feature_gate_fails_and_is_named_wherever_it_stands(cluster: LiveCluster) -> None:
    found = cluster.get("--namespace", "kube-system", "configmap", "kubeadm-config")
    edited = yaml.safe_load(found["data"]["ClusterConfiguration"])
    edited["apiServer"]["extraArgs"].append({"name": "feature-gates", "value": f"{GATE}=true"})
    found["data"]["ClusterConfiguration"] = yaml.safe_dump(edited)
    cluster.kubectl("replace", "-f", "-", stdin=yaml.safe_dump(found))
    patch = f'{{"spec": {{"kubeletArguments": {{"feature-gates": "{GATE}=true"}}}}}}'
    cluster.kubectl("patch", "nodepool", "default-nodepool", "--type", "merge", "--patch", patch)
    report = rehearse(cluster)

    assert [failure.partition(" does not start: ")[0] for failure in report.failures] == [
        *("kube-apiserver", "the kubelet of NodePool default-nodepool")
    ]
    assert all(GATE in failure for failure in report.failures)
    assert GATE in str(cluster.operations())
