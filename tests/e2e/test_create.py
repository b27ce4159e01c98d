"""The example cluster: from config.yaml to a Ready node, a recovery, three masters, and a delete."""

import json
import re
import subprocess
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from unittest.mock import patch

import pytest
import yaml
from temporalio.testing import ActivityEnvironment

from activities.create.addons import Addons
from activities.support.clients import ConfiguredClients
from activities.tasks import AddonsTask
from tests.e2e.conftest import ExampleConfig
from tests.e2e.host import traces
from tests.e2e.live_cluster import JOINED_SECONDS, LiveCluster
from tests.e2e.serving import WEB, lose_and_recover, reach_by_name
from tests.e2e.stack import BIN, Stack
from tests.e2e.writer import Writer
from tests.source_server import serving_sources
from tests.world.examples import NODE_POOL
from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.models.cluster.record import ClusterRecord
from wdrip.models.observation.addon import AddonHealth
from wdrip.package import OLDEST_VERSION

pytestmark = [pytest.mark.machines, pytest.mark.timeout(900)]

NAME = "kubernetes-id-001"


@pytest.fixture(scope="module")
def created(stack: Stack, tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Path, str]]:
    """Bootstrap the example cluster, with an interruption; yields its kubeconfig, and its file's token."""
    folder = tmp_path_factory.mktemp("example")
    config = ExampleConfig(stack, folder)
    bootstrap = ("bootstrap", "--config", str(config.write(NAME)))
    bucket = Bucket(stack.provider)
    for found in list(bucket.list(names.PACKAGES_PREFIX)):
        bucket.delete(found.key)
    printed = interrupt(stack, bootstrap, at=f"[ wdrip watch --name {NAME} ]")
    assert f"uploading kubernetes-v{OLDEST_VERSION}" in printed
    watched = stack.wdrip(*bootstrap).out
    assert "ALIYUN::ROS::Stack" in watched
    assert "CREATE_COMPLETE" in watched
    kubeconfig = folder / "config.txt"
    stack.wdrip("get", "-r", "kubeconfig", "-n", NAME, "-w", str(kubeconfig))
    assert kubeconfig.stat().st_mode & 0o777 == 0o600
    yield kubeconfig, config.token
    stack.wdrip("delete", "-n", NAME, "--yes", "--wait")


def interrupt(stack: Stack, arguments: tuple[str, ...], at: str) -> str:
    """Stop `wdrip …` as soon as it has logged `at`, and return its log."""
    command, printed = [str(BIN / "wdrip"), *arguments], ""
    with subprocess.Popen(command, env=stack.environment, stderr=subprocess.PIPE, text=True) as process:
        for line in process.stderr:
            printed += line
            if at in line:
                process.terminate()
    assert process.returncode == 130, printed
    return printed


def test_another_bootstrap_only_writes_the_kubeconfig(stack: Stack, created: tuple[Path, str]) -> None:
    kubeconfig, file = stack.home / ".kube" / f"{NAME}.kubeconfig", str(created[0].parent / f"{NAME}.yaml")
    assert " Ready " in stack.kubectl(kubeconfig, "get", "no")
    kubeconfig.unlink()
    calls = len(stack.admin.calls("ecs", "RunInstances"))
    assert "warning" not in stack.wdrip("bootstrap", "--config", file).err
    assert len(stack.admin.calls("ecs", "RunInstances")) == calls
    assert " Ready " in stack.kubectl(kubeconfig, "get", "no")
    assert "CREATE_COMPLETE" in stack.wdrip("watch", "--name", NAME).out


def test_the_doctor_finds_no_fault(stack: Stack, created: tuple[Path, str]) -> None:
    with serving_sources() as sources, patch.dict(stack.environment, sources.environment):
        printed = stack.wdrip("doctor", "--config", str(created[0].parent / f"{NAME}.yaml")).out
    assert sources.asked
    assert re.search(r"^dry-run +Passed", printed, re.MULTILINE), printed
    # On a busy host, the price can miss its short deadline.
    assert re.search(r"^price .*(CNY an hour|did not answer within)", printed, re.MULTILINE), printed
    assert "Unknown" not in re.sub(r"(?m)^price .*", "", printed)


def test_exactly_one_node_the_master_is_ready(stack: Stack, created: tuple[Path, str]) -> None:
    lines = stack.kubectl(created[0], "get", "no", "--no-headers").splitlines()
    assert len(lines) == 1
    name, status, roles, _age, version = lines[0].split()
    assert re.fullmatch(r"192\.168\.0\.\d+\.i-[a-z0-9]+", name)
    assert (status, roles, version) == ("Ready", "control-plane,master", "v1.20.2")


def test_the_node_knows_its_machine(stack: Stack, created: tuple[Path, str]) -> None:
    node = json.loads(stack.kubectl(created[0], "get", "no", "-o", "json"))["items"][0]
    instance = node["metadata"]["name"].rpartition(".")[2]
    assert node["spec"]["providerID"] == f"cn-hangzhou.{instance}"
    # 172.16.0.0/16 in ranges of /25: the example's podcidr and netMask.
    assert node["spec"]["podCIDR"] == "172.16.0.0/25"


def test_the_list_shows_both_endpoints(stack: Stack, created: tuple[Path, str]) -> None:
    heading, *rows = [line for line in stack.wdrip("get").out.splitlines() if line.startswith(("NAME", NAME))]
    assert heading.split()[:2] == ["NAME", "ENDPOINT"]
    name, endpoint, status = rows[0].split()
    public, private = endpoint.split("/")
    assert (name, status) == (NAME, "Running")
    assert private.startswith("192.168.")
    server = yaml.safe_load(created[0].read_text())["clusters"][0]["cluster"]["server"]
    assert server == f"https://{public}:6443"


def test_the_details_show_asked_and_actual_versions(stack: Stack, created: tuple[Path, str]) -> None:
    record = json.loads(stack.wdrip("get", "-n", NAME, "-o", "json").out)
    assert record["asked"]["kubernetes"] == "1.20.4-aliyun.1"
    assert record["actual"]["kubernetes"].lstrip("v") == "1.20.2"
    assert record["phase"] == "Running"
    assert yaml.safe_load(stack.wdrip("get", "-n", NAME, "-o", "yaml").out) == record


def test_the_control_plane_and_proxy_run(stack: Stack, created: tuple[Path, str]) -> None:
    def phases() -> dict[str, str]:
        pods = json.loads(stack.kubectl(created[0], "-n", "kube-system", "get", "pods", "-o", "json"))[
            "items"
        ]
        return {pod["metadata"]["name"].split("-192")[0]: pod["status"]["phase"] for pod in pods}

    def all_run() -> bool:
        return len(phases()) >= 4 and set(phases().values()) == {"Running"}

    stack.until(all_run, 120, "the control plane's pods to run")
    assert {"kube-apiserver", "kube-controller-manager", "kube-scheduler"} <= set(phases())
    assert any(name.startswith("kube-proxy") for name in phases())


def check_addons(stack: Stack) -> AddonHealth:
    """Run the worker's own check of the cluster's add-ons."""
    clients = ConfiguredClients(stack.environment)
    found = Bucket(stack.provider).get(names.cluster_key(NAME))
    assert found is not None
    task = AddonsTask(cluster=ClusterRecord.model_validate_json(found).key, patience=15)
    health: AddonHealth = ActivityEnvironment().run(Addons(clients).check_addons, task)
    return health


def test_create_ended_when_a_name_resolved_through_a_service(stack: Stack, created: tuple[Path, str]) -> None:
    cluster = LiveCluster(stack, created[0], NAME)
    (master,) = cluster.masters()
    tried = cluster.succeed(master.instance_id, "cat /var/lib/wdrip/operations/try-services/log")
    assert "wdrip-services ok" in tried
    assert check_addons(stack).ok


@pytest.mark.long
def test_a_kube_proxy_that_crashes_is_named_with_its_last_line(
    stack: Stack, created: tuple[Path, str]
) -> None:
    proxy = ("-n", "kube-system", "configmap", "kube-proxy")
    mode = "/^    mode: .*/    mode: {}/"
    restart = ("-n", "kube-system", "delete", "pod", "-l", "k8s-app=kube-proxy")
    stack.kubectl_edit(created[0], f"s{mode.format('nonsense')}", *proxy)
    stack.kubectl(created[0], *restart)
    stack.until(lambda: "last log line" in check_addons(stack).message, 120, "the crash to be named")
    health = check_addons(stack)
    assert (health.ok, health.reason) == (False, "AddOnsNotReady")
    assert re.match(r"DaemonSet kube-proxy\b.* kube-proxy-\w+.*nonsense", health.message)
    stack.kubectl_edit(created[0], f"s{mode.format('ipvs')}", *proxy)
    stack.kubectl(created[0], *restart)
    stack.until(lambda: check_addons(stack).ok, 120, "kube-proxy to run again")


def test_masterset_and_nodepool_can_be_read_with_kubectl(stack: Stack, created: tuple[Path, str]) -> None:
    kubeconfig = created[0]
    for namespace in ((), ("-n", "kube-system")):
        assert "masterset" in stack.kubectl(kubeconfig, *namespace, "get", "masterset")
        assert "default-nodepool" in stack.kubectl(
            kubeconfig, *namespace, "get", "nodepool", "default-nodepool"
        )
    pool = json.loads(stack.kubectl(kubeconfig, "get", "nodepool", "default-nodepool", "-o", "json"))
    assert pool["spec"]["infra"]["desiredCapacity"] == 0
    printed = stack.kubectl(kubeconfig, "apply", "--dry-run=server", "-f", "-", stdin=NODE_POOL)
    assert "nodepool.alibabacloud.com/nodepool-01 created" in printed


def test_leftover_check_detects_a_running_machine(stack: Stack, created: tuple[Path, str]) -> None:
    found = "\n".join(traces(stack))
    for kind in ("wl-", "/sys/fs/cgroup", "/run/wl-", "/cloud/machines/", "systemd-nspawn", "haproxy"):
        assert kind in found


def test_nothing_secret_is_in_the_history(stack: Stack, created: tuple[Path, str]) -> None:
    _, token = created
    history = stack.history(NAME)
    assert token not in history
    assert "PRIVATE KEY" not in history
    secret = yaml.safe_load((stack.home / ".wdrip" / "config").read_text())["providers"][0]["provider"][
        "value"
    ]
    assert secret["accessKeySecret"] not in history


def test_a_second_cluster_of_the_name_is_refused(
    stack: Stack, created: tuple[Path, str], example_config: ExampleConfig
) -> None:
    printed = stack.wdrip("create", "--config", str(example_config.write(NAME)), fails=2).err
    assert "clusterid" in printed
    assert "exists" in printed


def test_its_certificates_are_renewed_on_request(stack: Stack, created: tuple[Path, str]) -> None:
    cluster, since = LiveCluster(stack, created[0], NAME), datetime.now(UTC)
    (master,) = cluster.masters()
    before = cluster.served_until(master.instance_id)
    stack.wdrip("certificates", "renew", NAME)
    cluster.await_step(master.instance_id, "RenewCertificates", since)
    assert cluster.served_until(master.instance_id) > before
    cluster.await_healthy(1)


@pytest.mark.long
def test_it_is_recovered_from_a_backup(stack: Stack, created: tuple[Path, str]) -> None:
    lose_and_recover(LiveCluster(stack, created[0], NAME))


@pytest.mark.long
def test_it_grows_to_three_masters_and_loses_no_write(stack: Stack, created: tuple[Path, str]) -> None:
    cluster = LiveCluster(stack, created[0], NAME)
    with Writer(cluster.kubeconfig) as writer:
        cluster.scale_masters(3)
        cluster.await_masters(3, JOINED_SECONDS)
    assert writer.acknowledged > 100
    assert writer.lost() == []
    cluster.kubectl("apply", "-f", "-", stdin=WEB.replace("{version}", OLDEST_VERSION))
    assert len(reach_by_name(cluster)) == 3
