"""Follows a rotation of a cluster's CAs and keys, and finds out which credentials work."""

import base64
import http.client
import ssl
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path

import yaml

from starters.client.session import require_record
from tests.e2e.live_cluster import LiveCluster
from tests.e2e.stack import BIN
from tests.e2e.writer import tls_context
from wdrip.clients.oss import Bucket
from wdrip.models.change_state.change import Change, ChangePhase
from wdrip.models.cluster.record import ClusterRecord

CHANGE_SECONDS = 900
BACKUPS = "backup: {intervalSeconds: 86400, keep: 50}\n"
"""No scheduled backup interferes, and the first one outlasts those of the rotation."""

_STAGE_SECONDS = 420
_SECRET_PREFIXES = """
unset ETCDCTL_API
for key in $(etcdctl get /registry/secrets/ --prefix --keys-only); do
    echo "$key $(etcdctl get "$key" --print-value-only | head -c 26 | tr -c '[:graph:]' .)"
done
"""


def read_record(cluster: LiveCluster) -> ClusterRecord:
    return require_record(Bucket(cluster.stack.provider), cluster.name)


def run_unchecked(cluster: LiveCluster, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run `wdrip …` and accept any exit code. `stdout` has both streams."""
    return subprocess.run(
        [str(BIN / "wdrip"), *arguments],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        env=cluster.stack.environment,
        check=False,
        timeout=CHANGE_SECONDS,
    )


def print_state(cluster: LiveCluster) -> None:
    for command in (("status",), ("get", "-r", "operations", "-n")):
        sys.stdout.write(run_unchecked(cluster, *command, cluster.name).stdout)


def request_rotation(cluster: LiveCluster, *flags: str) -> str:
    """Request the change, wait until the cluster's record has it, and return what the command printed."""

    def read_id() -> str | None:
        change = read_record(cluster).change
        return change and change.id

    last = read_id()
    printed = cluster.stack.wdrip("certificates", "rotate", cluster.name, *flags, "--yes", "--no-wait")
    cluster.stack.until(lambda: read_id() != last, 60, "the change to begin")
    return printed.out + printed.err


def await_change(cluster: LiveCluster, in_stage: Callable[[Change], None] = lambda _: None) -> None:
    """Wait until the change is done. in_stage: called once for each stage that is seen."""
    bucket, position, deadline = Bucket(cluster.stack.provider), "", 0.0
    # `Stack.until` would pause for seconds after a slow `in_stage`, and miss a short stage.
    while (change := require_record(bucket, cluster.name).change).is_active:
        if change.position != position:
            position, deadline = change.position, time.monotonic() + _STAGE_SECONDS
            sys.stdout.write(f"{datetime.now(UTC):%H:%M:%S} {change.describe()}: {change.stage.title}\n")
            in_stage(change)
        assert time.monotonic() < deadline, run_unchecked(cluster, "status", cluster.name).stdout
        time.sleep(0.2)
    assert change.phase is ChangePhase.DONE, change.describe()


def write_kubeconfig(cluster: LiveCluster, path: Path) -> Path:
    """Write a kubeconfig with the cluster's current credentials."""
    cluster.stack.wdrip("get", "-r", "kubeconfig", "-n", cluster.name, "-w", str(path))
    return path


def read_ca(kubeconfig: str) -> str:
    """Return the CA certificates in the text of a kubeconfig."""
    (entry,) = yaml.safe_load(kubeconfig)["clusters"]
    return base64.b64decode(entry["cluster"]["certificate-authority-data"]).decode()


def request_with_certificate(kubeconfig: Path, further_ca: str = "") -> int:
    """Return the HTTP status of a request. Unlike kubectl, this sends the certificate whoever issued it."""
    host, port, context = tls_context(kubeconfig)
    if further_ca:
        context.load_verify_locations(cadata=further_ca)
    return _request(host, port, context, {})


def request_with_token(cluster: LiveCluster, token: str) -> int:
    """Return the HTTP status of a request that has only this token."""
    host, port, _ = tls_context(cluster.kubeconfig)
    context = ssl.create_default_context(cadata=read_ca(cluster.kubeconfig.read_text()))
    return _request(host, port, context, {"Authorization": f"Bearer {token}"})


def _request(host: str, port: int, context: ssl.SSLContext, headers: dict[str, str]) -> int:
    with closing(http.client.HTTPSConnection(host, port, context=context, timeout=30)) as connection:
        # This path needs authentication, but no role.
        connection.request("GET", "/api", headers=headers)
        return connection.getresponse().status


def create_secret(cluster: LiveCluster, name: str) -> None:
    cluster.kubectl("create", "secret", "generic", name, f"--from-literal=name={name}")


def assert_secret_is_readable(cluster: LiveCluster, name: str) -> None:
    assert base64.b64decode(cluster.get("secret", name)["data"]["name"]).decode() == name


def assert_secrets_have_key(cluster: LiveCluster, key: str) -> None:
    """Assert that etcd has every Secret encrypted with the key of this name."""
    printed = cluster.with_etcdctl(_SECRET_PREFIXES)
    assert {line.split()[-1] for line in printed.splitlines()} == {f"k8s:enc:secretbox:v1:{key}:"}, printed


def list_containers(cluster: LiveCluster, except_on: str = "") -> set[tuple[str, str]]:
    """Return the pod and the ID of each running container in `default`. A restart changes the ID."""
    return {
        (pod["metadata"]["name"], container["containerID"])
        for pod in cluster.get("pods")["items"]
        for container in pod["status"].get("containerStatuses", ())
        if "running" in container["state"] and pod["spec"]["nodeName"] != except_on
    }
