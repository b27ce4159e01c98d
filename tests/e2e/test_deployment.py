"""The recommended deployment: Temporal's own server on PostgreSQL, and the worker's image."""

import json
import os
import shutil
import socket
import ssl
import subprocess
import tempfile
from functools import partial
from pathlib import Path

import pytest

from starters.local.access import write_access
from tests.deploy.certificates import generate_certificates
from tests.deploy.container import WorkerImage
from tests.deploy.other_hosts import BUILD, serving_downloads
from tests.deploy.services import SECONDS, SERVICES, Deployment, run, running_deployment
from tests.e2e.conftest import ExampleConfig
from tests.e2e.leftovers import assert_nothing_left, machines
from tests.e2e.live_cluster import LiveCluster, answered
from tests.e2e.serving import back_up
from tests.e2e.stack import BIN, Stack
from tests.examples import programs
from tests.localcloud.running import running_cloud
from tests.ports import free_address
from wdrip import names
from wdrip.build_id import build_id

# The first test to run builds Temporal.
pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]

NAME = "deployed"
_UID = 4321
"""Not in the image's /etc/passwd, like the uid of most users."""


def test_worker_outlives_crashes_of_postgresql_and_temporal(tmp_path: Path) -> None:
    with running_deployment(tmp_path, shards=512) as deployment:
        stack = deployment.stack
        deployment.start_worker()
        _run_workflow(stack, "first")
        count = partial(deployment.postgres.query, "SELECT count(*) FROM shards", "temporal")
        stack.until(lambda: count() == "512", SECONDS, "512 shards")

        deployment.postgres.crash()
        _run_workflow(stack, "second")
        deployment.crash_temporal()
        _run_workflow(stack, "third")
        assert _list_workflows(stack, "WdripOperation = 'diff'") == {"first", "second", "third"}

        deployment.lose_database()
        _run_workflow(stack, "fourth")
        assert _list_workflows(stack, "WdripOperation = 'diff'") == {"fourth"}


def test_only_the_owners_certificate_can_change_anything(tmp_path: Path) -> None:
    with running_deployment(tmp_path, shards=4) as deployment:
        stack = deployment.stack
        deployment.start_worker()
        _run_workflow(stack, "first")
        assert "tls" not in (tmp_path / ".wdrip/config").read_text()
        assert build_id({}) in stack.wdrip("rollout", "status", "-o", "json").out
        _assert_closed_to_others(deployment)

        hidden = deployment.certificates.rename(tmp_path / "hidden")
        assert "temporal/client.toml" in stack.wdrip("rollout", "status", fails=2).err
        hidden.rename(deployment.certificates)

        start = ("workflow", "start", "--type", "Unknown", "--task-queue", "none", "--workflow-id", "new")
        with deployment.running_ui_gateway() as address:
            assert "first" in _as_web_ui(address, "workflow", "list").stdout
            assert "check_diff" in _as_web_ui(address, "workflow", "show", "-w", "first", "-o", "json").stdout
            assert "WdripCluster" in _as_web_ui(address, "operator", "search-attribute", "list").stdout
            assert "403 (Forbidden)" in _as_web_ui(address, *start).stderr
        with deployment.running_ui_gateway(WDRIP_UI_READ_ONLY="false") as address:
            assert _as_web_ui(address, *start).returncode == 0

        files = {"SERVER_CA_CERT": "ca.crt", "CLIENT_CERT": "client.crt", "CLIENT_KEY": "client.key"}
        paths = {f"TEMPORAL_TLS_{name}_PATH": str(deployment.certificates / files[name]) for name in files}
        localhost = stack.temporal_address.replace("127.0.0.1", "localhost")
        profile, misspelled = stack.temporal_environment, programs.read_config("k8s") | {"registy": "x"}
        for language, variables in (("python", profile), ("shell", profile), ("typescript", paths)):
            command = ["env", *map("=".join, variables.items()), *programs.prepare(language, tmp_path)]
            done = programs.run(command, localhost, "alibaba.local", misspelled, tmp_path)
            assert "did you mean `registry`?" in done.stderr, language


def test_an_installation_switches_to_tls_and_renews_its_certificates(tmp_path: Path) -> None:
    with running_deployment(tmp_path, shards=4, tls=False) as deployment:
        stack = deployment.stack
        deployment.start_worker()
        _run_workflow(stack, "plain")
        assert deployment.postgres.accepts("temporal")
        assert build_id({}) in stack.wdrip("rollout", "status", "-o", "json").out

        deployment.run_script()
        assert "docker compose up" in stack.wdrip("rollout", "status", fails=2).err
        deployment.recreate()
        _run_workflow(stack, "switched")
        _assert_closed_to_others(deployment)

        old = deployment.certificates.rename(tmp_path / "old")
        deployment.run_script()
        deployment.recreate()
        _run_workflow(stack, "renewed")
        assert _list_workflows(stack, "WdripOperation = 'diff'") == {"plain", "switched", "renewed"}
        assert build_id({}) in stack.wdrip("rollout", "status", "-o", "json").out
        assert not _accepts(deployment.temporal_ports["FRONTEND_GRPC_PORT"], old)


@pytest.mark.machines
def test_cluster_is_created_recovered_and_adopted(tmp_path: Path) -> None:
    # Compose's default number of shards leaves the processors to the machines.
    with running_deployment(tmp_path, shards=4) as deployment:
        stack, kubeconfig = deployment.stack, tmp_path / "kubeconfig"
        deployment.start_worker()
        stack.build()

        stack.wdrip("create", "--no-wait", "--config", str(ExampleConfig(stack, tmp_path).write(NAME)))
        _await_step(stack, "package")
        deployment.postgres.crash()
        stack.wdrip("watch", NAME, seconds=900)
        stack.wdrip("get", "-r", "kubeconfig", "-n", NAME, "-w", str(kubeconfig))
        cluster = LiveCluster(stack, kubeconfig, NAME)
        cluster.await_healthy(1)

        cluster.kubectl("create", "configmap", "at-the-backup")
        date = back_up(cluster)
        cluster.kubectl("create", "configmap", "after")
        (lost,) = cluster.masters()
        cluster.ecs.delete_instance(lost.instance_id)
        stack.wdrip("recover", NAME, "--yes", "--backup", date, "--no-wait")
        _await_step(stack, "build-master")
        deployment.crash_temporal()
        stack.wdrip("watch", NAME, seconds=900)
        cluster.await_healthy(1)
        found = cluster.kubectl("get", "configmap", "-o", "name").split()
        assert "configmap/at-the-backup" in found
        assert "configmap/after" not in found

        (recovered,) = cluster.masters()
        deployment.lose_database()
        assert "not kept" in stack.wdrip("get", "-o", "wide").out
        stack.wdrip("adopt", "--all")
        stack.until(lambda: NAME in stack.temporal("schedule", "list").out, SECONDS, "the backup schedule")
        assert back_up(cluster) > date
        cluster.await_status(0)
        assert [master.instance_id for master in cluster.masters()] == [recovered.instance_id]
        assert len(machines(stack, NAME)) == 1

        stack.wdrip("delete", NAME, "--delete-backups", "--yes", "--wait")
        assert_nothing_left(stack, NAME)


@pytest.fixture
def image():
    # Not below `tmp_path`, which pytest retains: the storage takes several gigabytes.
    with tempfile.TemporaryDirectory(prefix="wdrip-image-") as folder:
        built = WorkerImage(Path(folder))
        built.build()
        yield built


def test_image_runs_the_worker(image: WorkerImage, tmp_path: Path) -> None:
    with running_deployment(tmp_path, shards=4) as deployment, running_cloud(tmp_path / "cloud") as cloud:
        stack, home, key = deployment.stack, tmp_path / ".wdrip", Path("~/.wdrip/encryption.key")
        write_access(home / "config", "local", cloud.context.state_dir, stack.temporal_address, key)
        stack.wdrip("key", "create")
        mounted = shutil.copytree(home, tmp_path / "mounted", ignore=shutil.ignore_patterns("local"))
        for path in (mounted, *mounted.rglob("*")):
            os.chown(path, _UID, _UID)
        metrics = free_address()
        addresses = {"TEMPORAL_ADDRESS": stack.temporal_address, "WDRIP_METRICS_ADDRESS": metrics}

        with image.running(mounted, _UID, addresses) as inside:
            _run_workflow(stack, "first")
            _, *health_check = SERVICES["worker"]["healthcheck"]["test"]
            run(*inside, *(word.replace("127.0.0.1:9090", metrics) for word in health_check))
            assert build_id({}) in run(*inside, "wdrip", "rollout", "status", "-o", "json")
            assert "wdrip-worker@.service" in run(*inside, "wdrip", "deploy", "export", "/tmp/deploy")
            run(*inside, "python", "-c", "import crcmod._crcfunext")
            with serving_downloads(tmp_path / "site") as mirror:
                run(*inside, "env", *map("=".join, mirror.items()), "wdrip", *BUILD, "--upload")
            assert "1.37.3" in run(*inside, "wdrip", "get", "-r", "packages")


def _assert_closed_to_others(deployment: Deployment) -> None:
    assert not deployment.postgres.accepts("temporal")
    assert deployment.postgres.accepts(deployment.env_file["POSTGRES_PASSWORD"])
    another = generate_certificates(Path(tempfile.mkdtemp(dir=deployment.stack.home)))
    sockets = run("ss", "--no-header", "--listening", "--tcp", "--numeric", "--processes").splitlines()
    server = f"pid={deployment.temporal.pid()},"
    ports = {int(line.split()[3].rpartition(":")[2]) for line in sockets if server in line}
    assert deployment.temporal_ports["FRONTEND_GRPC_PORT"] in ports
    for port in ports:
        accepted = [_accepts(port, folder) for folder in (deployment.certificates, another, None)]
        assert accepted == [True, False, False], (port, deployment.temporal_ports)


def _accepts(port: int, certificates: Path | None) -> bool:
    """True if Temporal completes a TLS handshake with a client that has the certificate in that folder."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    # In TLS 1.3, the client's handshake ends before the server has judged its certificate.
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    context.set_alpn_protocols(["h2"])
    if certificates:
        context.load_cert_chain(certificates / "client.crt", certificates / "client.key")
    with socket.create_connection(("127.0.0.1", port), timeout=SECONDS) as connection:
        try:
            context.wrap_socket(connection).close()
        except (ssl.SSLError, ConnectionResetError):
            return False
    return True


def _as_web_ui(address: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run Temporal's command as the Web UI's server connects: without TLS, to the gateway."""
    command = [BIN / "temporal", *arguments, "--address", address, "--disable-config-file"]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=SECONDS)


def _await_step(stack: Stack, step: str) -> None:
    stack.until(answered(partial(stack.step_started, NAME, step)), SECONDS, f"step {step}")


def _list_workflows(stack: Stack, query: str) -> set[str]:
    listed = json.loads(stack.temporal("workflow", "list", "--query", query, "--output", "json").out)
    return {workflow["execution"]["workflowId"] for workflow in listed}


def _run_workflow(stack: Stack, name: str) -> None:
    """Run a workflow that needs no cluster: it sets search attributes, and an activity rejects it."""
    request = {"cluster": name, "uid": "uid", "provider": "alibaba.local", "namespace": "No Name"}
    start = ["workflow", "start", "--type", "DiffBackup", "--task-queue", names.TASK_QUEUE]
    start += ["--workflow-id", name, "--id-conflict-policy", "UseExisting", "--input", json.dumps(request)]
    stack.until(answered(lambda: bool(stack.temporal(*start))), SECONDS, "Temporal to start a workflow")
    query = f"WdripCluster = '{name}' AND ExecutionStatus = 'Failed'"
    stack.until(answered(lambda: name in _list_workflows(stack, query)), SECONDS, f"workflow {name} to end")
    history = stack.history(name)
    assert "check_diff" in history
    assert "InvalidInput" in history
