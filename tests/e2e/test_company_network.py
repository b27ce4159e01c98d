"""A cluster in a company's VPC, on real machines: no public address, an allow-list, mirrors and own CAs.

The stack runs in a network of its own. The tests run in order: two before that network is connected
to the VPC, the others on one cluster, which the last deletes.
"""

import json
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from uuid import uuid4

import pytest
import yaml

from activities.create.api_access import AllowListChange
from tests.e2e.host import traces
from tests.e2e.leftovers import assert_nothing_left
from tests.e2e.live_cluster import JOINED_SECONDS, POOL, LiveCluster, answered
from tests.e2e.office import connected, own_network
from tests.e2e.registry import serving_registry
from tests.e2e.stack import BIN, Stack
from tests.existing_vpc import VSWITCHES, ExistingVpc
from tests.world.examples import example_yaml, with_version
from wdrip import names
from wdrip.clients import slb
from wdrip.clients.oss import Bucket
from wdrip.clients.slb import Reachability
from wdrip.models.cluster.record import ClusterRecord
from wdrip.package import NEWEST_VERSION
from wdrip.security import pki

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(900)]

NAME, ZONE = "company", "cn-hangzhou-k"
GATEWAY, WORKER, COLLEAGUE = "10.20.2.253", "10.20.2.250", "10.20.2.251"
"""In the VPC's other vSwitch, which is outside the cluster's `iaas.vpccidr`."""
MIRROR, PRIVATE, UNTRUSTED = 5443, 5444, 5445
"""Ports of the registries at the worker's address."""


@dataclass
class Company:
    stack: Stack
    vpc: ExistingVpc
    before: list[object]
    ca: pki.KeyPair

    def write_config(self, name: str, *, public: bool = False) -> Path:
        token = self.stack.wdrip("token", "new").out.strip()
        document = yaml.safe_load(with_version(example_yaml(name, token), NEWEST_VERSION))
        document["iaas"] |= {
            "vpccidr": VSWITCHES[ZONE],
            "vpc": {"id": self.vpc.vpc_id, "vswitches": {ZONE: self.vpc.vswitches[ZONE]}},
            "deploymentSet": True,
            "metadataTokens": "required",
        }
        document["apiEndpoint"] = {"public": public, "allowedSources": [WORKER]}
        document["runtime"]["registries"] = [
            {"host": "hub.test", "mirrors": [f"https://{WORKER}:{MIRROR}"], "ca": self.ca.certificate},
            {"host": f"{WORKER}:{PRIVATE}", "ca": self.ca.certificate},
        ]
        path = self.stack.home / f"{name}.yaml"
        path.write_text(yaml.safe_dump(document))
        return path


@pytest.fixture(scope="module")
def company(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Company]:
    stack = Stack(tmp_path_factory.mktemp("company"))
    with own_network():
        try:
            stack.wdrip("up")
            stack.build(NEWEST_VERSION)
            vpc = ExistingVpc.create(stack.provider)
            yield Company(stack, vpc, vpc.describe(), pki.new_ca("company"))
        finally:
            stack.wdrip("down", "--yes")
    assert traces(stack) == []


@pytest.fixture(scope="module")
def cluster(company: Company) -> Iterator[LiveCluster]:
    stack, kubeconfig = company.stack, company.stack.home / "kubeconfig"
    with connected(stack, company.vpc.vpc_id, GATEWAY, (WORKER, COLLEAGUE)):
        stack.wdrip("create", "--wait", "--config", str(company.write_config(NAME)))
        stack.wdrip("get", "-r", "kubeconfig", "-n", NAME, "-w", str(kubeconfig))
        yield LiveCluster(stack, kubeconfig, NAME)


def read_record(stack: Stack) -> ClusterRecord:
    return ClusterRecord.model_validate_json(Bucket(stack.provider).get(names.cluster_key(NAME)))


def change_allow_list(stack: Stack, sources: list[str], exit_code: int) -> str:
    change = AllowListChange(record=read_record(stack), sources=sources).model_dump_json()
    start = ("--type", "ChangeAllowList", "--task-queue", names.TASK_QUEUE, "--input", change)
    command = [str(BIN / "temporal"), "workflow", "execute", "--workflow-id", f"{NAME}/{uuid4().hex}", *start]
    return stack._run([*command, "--address", stack.temporal_address], exit_code, 300).out


def test_a_worker_outside_the_vpc_buys_no_machine(company: Company) -> None:
    stack = company.stack
    printed = stack.wdrip("create", "--wait", "--config", str(company.write_config("outside")), fails=1)

    assert f"run every Temporal worker in {company.vpc.vpc_id}" in " ".join("".join(printed).split())
    assert stack.admin.calls("ecs", "RunInstances") == []
    assert_nothing_left(stack, "outside")
    assert company.vpc.describe() == company.before


def test_a_create_whose_list_leaves_the_worker_out_is_rolled_back(company: Company) -> None:
    stack, config = company.stack, company.write_config("unlisted", public=True)
    printed = stack.wdrip("create", "--wait", "--config", str(config), fails=1, seconds=600)

    assert "connects to apiEndpoint.allowedSources" in " ".join("".join(printed).split())
    assert_nothing_left(stack, "unlisted")
    assert company.vpc.describe() == company.before


def test_a_worker_inside_the_vpc_manages_a_cluster_without_a_public_address(cluster: LiveCluster) -> None:
    endpoints = read_record(cluster.stack).endpoints
    assert endpoints.public == ""
    assert f"https://{endpoints.private}:6443" in cluster.kubeconfig.read_text()
    cluster.scale_pool(1)
    cluster.await_pool(POOL, 1, JOINED_SECONDS)


def test_ping_tells_a_load_balancer_from_an_unused_address(cluster: LiveCluster) -> None:
    assert slb._ping(read_record(cluster.stack).endpoints.private) is Reachability.REACHED
    assert slb._ping("10.20.1.200") is Reachability.SILENT


def test_images_come_from_the_mirror_and_from_registries_of_a_trusted_ca(
    company: Company, cluster: LiveCluster, tmp_path: Path
) -> None:
    hosts = {"mirror": "hub.test", "private": f"{WORKER}:{PRIVATE}", "untrusted": f"{WORKER}:{UNTRUSTED}"}
    expected = {"mirror": "Successfully pulled", "private": "Successfully pulled", "untrusted": "x509"}
    with ExitStack() as running:
        mirrored, private, untrusted = (
            running.enter_context(serving_registry(company.ca, WORKER, port, tmp_path))
            for port in (MIRROR, PRIVATE, UNTRUSTED)
        )
        for pod, host in hosts.items():
            cluster.kubectl("run", pod, f"--image={host}/library/app:1", "--restart=Never")

        def events(pod: str) -> str:
            return json.dumps(cluster.get("events", f"--field-selector=involvedObject.name={pod}"))

        for pod, text in expected.items():
            try:
                cluster.stack.until(answered(lambda: text in events(pod)), 90, f"{text} for {pod}")  # noqa: B023
            except AssertionError:
                pytest.fail(events(pod))

    assert "/v2/library/app/manifests/1?ns=hub.test" in mirrored
    assert any("/blobs/" in path for path in private)
    assert untrusted == []
    cluster.kubectl("delete", "pod", *hosts, "--wait=false")


def test_only_listed_addresses_reach_the_api_server(cluster: LiveCluster) -> None:
    assert [cluster.admits(source) for source in (WORKER, COLLEAGUE)] == [True, False]


def test_a_list_that_locks_the_worker_out_is_taken_back(cluster: LiveCluster) -> None:
    printed = change_allow_list(cluster.stack, [COLLEAGUE], exit_code=1)
    assert "apiEndpoint.allowedSources; the previous allow-list applies again" in printed
    assert [cluster.admits(source) for source in (WORKER, COLLEAGUE)] == [True, False]


def test_a_list_that_admits_the_worker_stays(cluster: LiveCluster) -> None:
    change_allow_list(cluster.stack, [WORKER, COLLEAGUE], exit_code=0)
    assert [cluster.admits(source) for source in (WORKER, COLLEAGUE)] == [True, True]


def test_a_delete_leaves_the_vpc_as_it_was(company: Company, cluster: LiveCluster) -> None:
    cluster.stack.wdrip("delete", "-n", NAME, "--delete-backups", "--yes", "--wait")
    assert_nothing_left(cluster.stack, NAME)
    assert company.vpc.describe() == company.before
