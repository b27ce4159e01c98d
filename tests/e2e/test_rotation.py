"""A rotation of the CAs and keys with crashes and an absent worker node, and a recovery to before it.

One cluster of a master and two worker nodes goes through the fixtures `waiting`, `completed`, `returned` and
`recovered`. The tests depend on that order.
"""

import asyncio
import base64
import hashlib
import ssl
import time
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

import pytest
from temporalio.client import Client

from tests.e2e.conftest import ExampleConfig
from tests.e2e.database import Database
from tests.e2e.live_cluster import JOINED_SECONDS, POOL, LiveCluster, answered
from tests.e2e.recording import await_recorded, delete_masters, start_recording
from tests.e2e.rotating import (
    BACKUPS,
    CHANGE_SECONDS,
    assert_secret_is_readable,
    assert_secrets_have_key,
    await_change,
    create_secret,
    list_containers,
    print_state,
    read_ca,
    read_record,
    request_rotation,
    request_with_certificate,
    request_with_token,
    run_unchecked,
    write_kubeconfig,
)
from tests.e2e.serving import busybox_image, pods, reach_by_name, serving_cluster
from tests.world.examples import with_version
from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.errors import PermanentError
from wdrip.models.change_state.change import StageKind
from wdrip.models.change_state.rotation import RotationPhase
from wdrip.package import NEWEST_VERSION
from wdrip.security.bundle import SecretsBundle
from wdrip.security.encryption import decrypt_object, load_key
from wdrip.security.snapshot_cipher import decrypt_bytes
from wdrip.store.backups import BackupStore
from wdrip.store.deltas import list_deltas

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(1800)]

NAME, CALLER, TOKEN_SECRET = "rotated", "api-caller", "lasting-token"
SYSTEM = ("--namespace", "kube-system")
ALL_NODES = "kubernetes.io/os=linux"
ACCEPTED, UNAUTHORIZED, UNKNOWN_CA = "200/0", "401/0", "000/60"
"""Results in the caller's log: the HTTP status and curl's exit code."""

_CRASH_AFTER_SECONDS = {StageKind.UPDATE_CREDENTIALS: 8, StageKind.PUBLISH_CREDENTIALS: 2}
"""The other stages are so short that the worker is killed at once."""

# The pod borrows its node's curl. A line has the results with the CA that it read once, and the current one.
_CLIENTS = """
apiVersion: v1
kind: Secret
metadata: {name: lasting-token, annotations: {kubernetes.io/service-account.name: default}}
type: kubernetes.io/service-account-token
---
apiVersion: v1
kind: Pod
metadata: {name: api-caller}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - name: caller
    image: IMAGE
    env: [{name: PATH, value: /usr/bin}]
    command: [/usr/bin/bash, -c]
    args:
    - |
      account=/var/run/secrets/kubernetes.io/serviceaccount
      cat $account/ca.crt >/once/ca.crt
      call() {
        read -r token <$account/token
        curl --silent --max-time 3 --output /dev/null --write-out '%{http_code}' --cacert $1/ca.crt \\
          --header "Authorization: Bearer $token" https://$KUBERNETES_SERVICE_HOST/api
        echo /$?
      }
      while sleep 1; do echo $(call /once) $(call $account); done
    volumeMounts:
    - {name: once, mountPath: /once}
    - {name: usr, mountPath: /usr, readOnly: true}
    - {name: usr, mountPath: /lib, subPath: lib, readOnly: true}
    - {name: usr, mountPath: /lib64, subPath: lib64, readOnly: true}
  volumes: [{name: once, emptyDir: {}}, {name: usr, hostPath: {path: /usr}}]
"""

_SAVE_ETCD_CLIENT = "cp /etc/kubernetes/pki/{apiserver-etcd-client.{crt,key},etcd/ca.crt} /root"
_TRY_SAVED_ETCD_CLIENT = """
etcdctl endpoint health
export ETCDCTL_CERT=/root/apiserver-etcd-client.crt ETCDCTL_KEY=/root/apiserver-etcd-client.key
etcdctl endpoint health >/dev/null 2>&1 && echo "saved: accepted" || echo "saved: rejected"
ETCDCTL_CACERT=/root/ca.crt etcdctl endpoint health >/dev/null 2>&1 && echo "old CA: verifies" || true
"""


@dataclass(repr=False)
class Run:
    """A cluster, what it had before the rotation, and what was seen since."""

    cluster: LiveCluster
    database: Database
    absent_id: str
    absent_node: str
    machines: set[str]
    containers: set[tuple[str, str]]
    old_keys: SecretsBundle
    old_kubeconfig: Path
    old_tokens: list[str]
    time_before: str
    secret_times: dict[str, str] = field(default_factory=dict)
    """When each of the deleted Secrets existed."""
    stages_without_crash: list[str] = field(default_factory=list)
    printed: str = ""

    def rotate_with_crashes(self, *flags):
        cluster, crashed = self.cluster, set()

        def crash(change):
            time.sleep(_CRASH_AFTER_SECONDS.get(change.stage.kind, 0))
            cluster.stack.kill("worker")
            try:
                crashed.add(read_record(cluster).change.index)
                if change.stage.kind is StageKind.PUBLISH_CREDENTIALS and not flags:
                    # The new keys are in use, but the last snapshot has the old ones.
                    self.create_and_delete_secret("between-snapshots")
            finally:
                cluster.stack.wdrip("up")

        self.printed += cluster.stack.wdrip(
            "certificates", "rotate", NAME, *flags, "--plan", "-o", "json"
        ).out
        self.printed += request_rotation(cluster, *flags)
        await_change(cluster, crash)
        stages = enumerate(read_record(cluster).change.stages)
        self.stages_without_crash += [stage.title for index, stage in stages if index not in crashed]
        write_kubeconfig(cluster, cluster.kubeconfig)

    def create_and_delete_secret(self, name):
        create_secret(self.cluster, name)
        # Leave a margin on both sides, because the recorder's times are not exact.
        time.sleep(3)
        self.secret_times[name] = datetime.now(UTC).isoformat()
        time.sleep(3)
        self.cluster.kubectl("label", "secret", name, "later=yes")
        self.cluster.kubectl("delete", "secret", name)

    def assert_old_credentials_are_rejected(self):
        cluster = self.cluster
        assert request_with_certificate(cluster.kubeconfig) == 200
        with pytest.raises(ssl.SSLCertVerificationError):
            request_with_certificate(self.old_kubeconfig)
        assert request_with_certificate(self.old_kubeconfig, read_ca(cluster.kubeconfig.read_text())) == 401
        tokens = [*self.old_tokens, cluster.kubectl("create", "token", "default").strip()]
        assert [request_with_token(cluster, token) for token in tokens] == [401, 401, 200]
        assert request_with_token(cluster, self.old_keys.kubeadm_token) == 401

    def assert_only_new_cas_are_published(self):
        cluster, keys = self.cluster, read_keys(self.cluster)
        assert keys.cluster_ca.certificate != self.old_keys.cluster_ca.certificate
        assert keys.front_proxy_ca.certificate != self.old_keys.front_proxy_ca.certificate
        roots = cluster.get("configmaps", "-A", "--field-selector", "metadata.name=kube-root-ca.crt")["items"]
        assert {root["data"]["ca.crt"] for root in roots} == {keys.cluster_ca.certificate}
        info = cluster.get("--namespace", "kube-public", "configmap", "cluster-info")["data"]
        assert read_ca(info["kubeconfig"]) == keys.cluster_ca.certificate
        extension = cluster.get(*SYSTEM, "configmap", "extension-apiserver-authentication")["data"]
        assert extension["client-ca-file"] == keys.cluster_ca.certificate
        assert extension["requestheader-client-ca-file"] == keys.front_proxy_ca.certificate


@pytest.fixture(scope="module")
def run(stack, tmp_path_factory):
    stack.wdrip("build", "--addon", "metrics-server", "--upload", seconds=1200)
    options = {"addons": "metricsServer: true, ", "settings": BACKUPS}
    with serving_cluster(stack, tmp_path_factory.mktemp(NAME), NAME, **options) as cluster:
        yield prepare(cluster)
        print_state(cluster)


def prepare(cluster):
    """Start the workloads on the first worker node, add the second, and keep the present credentials."""
    (dns,) = cluster.get(*SYSTEM, "deployment", "coredns")["spec"]["template"]["spec"]["containers"]
    cluster.kubectl("apply", "-f", "-", stdin=_CLIENTS.replace("IMAGE", dns["image"]))
    database = Database.start(cluster, "database", POOL, busybox_image())
    await_calls(cluster, ACCEPTED, ACCEPTED)
    cluster.scale_pool(2)
    create_secret(cluster, "in-the-snapshot")
    cluster.with_etcdctl(_SAVE_ETCD_CLIENT)
    cluster.await_pool(POOL, 2, JOINED_SECONDS)
    pods(cluster)
    start_recording(cluster)
    create_secret(cluster, "in-a-delta")
    (absent,) = (
        one for one in cluster.machines(names.ROLE_WORKER) if one.instance_id != database.instance_id
    )
    node = names.node_name(absent.private_ip, absent.instance_id)
    return Run(
        cluster=cluster,
        database=database,
        absent_id=absent.instance_id,
        absent_node=node,
        machines=list_machines(cluster),
        containers=list_containers(cluster, except_on=node),
        old_keys=read_keys(cluster),
        old_kubeconfig=write_kubeconfig(cluster, cluster.kubeconfig.with_name("old.txt")),
        old_tokens=[
            base64.b64decode(cluster.get("secret", TOKEN_SECRET)["data"]["token"]).decode(),
            cluster.kubectl("create", "token", "default", "--duration=24h").strip(),
        ],
        time_before=await_recorded(cluster),
    )


@pytest.fixture(scope="module")
def waiting(run):
    cluster = run.cluster
    create_secret(cluster, "too-late")
    cluster.kubectl("annotate", "node", run.absent_node, f"{names.ANNOTATION_PAUSED}=true")
    cluster.ecs.stop_instance(run.absent_id, force=True)
    cluster.stack.until(lambda: run.absent_node not in cluster.ready_nodes(ALL_NODES), 120, "a NotReady Node")
    run.rotate_with_crashes()
    assert read_record(cluster).rotation.phase is RotationPhase.WAITING
    run.create_and_delete_secret("in-the-wait")
    return run


@pytest.fixture(scope="module")
def completed(waiting):
    waiting.rotate_with_crashes("--complete")
    assert read_record(waiting.cluster).rotation.phase is RotationPhase.COMPLETED
    return waiting


@pytest.fixture(scope="module")
def returned(completed):
    cluster, absent = completed.cluster, completed.absent_id
    assert cluster.ecs.instance(absent).status == "Stopped"
    cluster.ecs.start_instance(absent)
    cluster.stack.until(lambda: cluster.ecs.instance(absent).status == "Running", 120, "the machine to run")
    cluster.kubectl("annotate", "node", completed.absent_node, f"{names.ANNOTATION_PAUSED}-")
    return completed


@pytest.fixture(scope="module")
def recovered(returned):
    cluster = returned.cluster
    delete_masters(cluster)
    printed = cluster.stack.wdrip(
        "recover", NAME, "--at", returned.time_before, "--yes", seconds=CHANGE_SECONDS
    )
    returned.printed += printed.out + printed.err
    await_change(cluster)
    return returned


def read_keys(cluster):
    provider, key = cluster.stack.provider, names.secrets_key(NAME)
    return SecretsBundle.from_bytes(decrypt_object(Bucket(provider).get(key), load_key(provider), key))


def list_machines(cluster):
    return {machine.instance_id for machine in cluster.masters() + cluster.machines(names.ROLE_WORKER)}


def await_calls(cluster, with_first_ca, with_current_ca):
    """Wait until the pod's latest calls have these results."""
    expected = [with_first_ca, with_current_ca]
    holds = answered(lambda: cluster.kubectl("logs", CALLER, "--tail=1").split() == expected)
    cluster.stack.until(holds, 120, f"{expected} in the log of {CALLER}")


def await_metrics(cluster, nodes):
    def are_measured():
        lines = cluster.kubectl("top", "nodes", "--no-headers").splitlines()
        return sum("<unknown>" not in line for line in lines) == nodes

    cluster.stack.until(answered(are_measured), 120, f"kubectl top to show {nodes} nodes")


def decrypt(content, keys):
    """Return the decrypted content. With a wrong key it is empty or random."""
    try:
        return b"".join(decrypt_bytes(content, keys.backup_key))
    except PermanentError:
        return b""


async def read_histories(stack):
    """Return the events of every run of every workflow. Unlike in JSON, their payloads are not encoded."""
    client, histories = await Client.connect(stack.temporal_address), {}
    async for found in client.list_workflows():
        history = await client.get_workflow_handle(found.id, run_id=found.run_id).fetch_history()
        histories[f"{found.id} {found.run_id}"] = b"".join(one.SerializeToString() for one in history.events)
    return histories


def test_old_and_new_credentials_work_in_the_wait(waiting):
    cluster = waiting.cluster
    for kubeconfig in (waiting.old_kubeconfig, cluster.kubeconfig):
        cluster.stack.kubectl(kubeconfig, "get", "nodes", program=cluster.program)
    assert [request_with_token(cluster, token) for token in waiting.old_tokens] == [200, 200]
    assert "saved: accepted\nold CA: verifies" in cluster.with_etcdctl(_TRY_SAVED_ETCD_CLIENT)


def test_pod_that_read_the_ca_once_verifies_the_api_server_until_the_completion(waiting):
    await_calls(waiting.cluster, ACCEPTED, ACCEPTED)
    assert UNKNOWN_CA not in waiting.cluster.kubectl("logs", CALLER)


def test_metrics_work_in_the_wait(waiting):
    await_metrics(waiting.cluster, 2)


def test_status_names_what_depends_on_the_old_credentials(waiting):
    def names_all():
        # The paused Node affects the exit code, and a line may break inside a name.
        printed = run_unchecked(waiting.cluster, "status", NAME).stdout
        waiting.printed += printed
        return all(name in "".join(printed.split()) for name in (waiting.absent_id, TOKEN_SECRET, CALLER))

    waiting.cluster.stack.until(names_all, 90, "the status to name the machine, the token Secret and the pod")


def test_worker_was_killed_in_each_stage(completed):
    assert completed.stages_without_crash == []


def test_old_kubeconfig_and_tokens_are_rejected_after_the_completion(completed):
    completed.assert_old_credentials_are_rejected()


def test_old_etcd_client_certificate_is_rejected(completed):
    assert "saved: rejected" in completed.cluster.with_etcdctl(_TRY_SAVED_ETCD_CLIENT)


def test_completion_removes_the_old_cas_from_the_objects(completed):
    completed.assert_only_new_cas_are_published()


def test_projected_token_works_throughout(completed):
    await_calls(completed.cluster, UNKNOWN_CA, ACCEPTED)
    lines = completed.cluster.kubectl("logs", CALLER).splitlines()
    # In each of its three restarts, the API server may fail to look the service account up.
    assert sum(UNAUTHORIZED in line for line in lines) <= 3


def test_no_container_of_a_user_has_restarted(completed):
    assert len(completed.containers) == 4
    assert list_containers(completed.cluster, except_on=completed.absent_node) == completed.containers
    completed.database.assert_undisturbed()


def test_every_secret_is_encrypted_with_the_new_key(completed):
    assert_secrets_have_key(completed.cluster, "key2")


def test_only_the_new_backup_key_opens_new_snapshots_and_deltas(completed):
    cluster, bucket = completed.cluster, Bucket(completed.cluster.stack.provider)
    both = completed.old_keys, read_keys(cluster)
    entry = BackupStore(bucket, NAME).index().entries[0]
    hashes = [hashlib.sha256(decrypt(bucket.get(entry.path), keys)).hexdigest() for keys in both]
    assert [found == entry.sha256 for found in hashes] == [False, True]

    await_recorded(cluster)
    deltas = [
        one for one in list_deltas(bucket, NAME, entry.cluster_uid) if one.last_revision > entry.revision
    ]
    assert deltas
    for delta in deltas:
        # A delta is encrypted gzip, followed by its signature.
        content = bucket.get(delta.key)[:-64]
        assert [decrypt(content, keys).startswith(b"\x1f\x8b\x08") for keys in both] == [False, True]


def test_absent_worker_node_catches_up_without_being_replaced(returned):
    cluster = returned.cluster
    cluster.await_pool(POOL, 2, 300)
    assert list_machines(cluster) == returned.machines
    assert "ReplaceSystemDisk" not in cluster.steps(returned.database.started)
    assert len(reach_by_name(cluster)) == 3
    await_metrics(cluster, 3)


def test_no_private_key_is_in_the_log_of_a_script(returned):
    for instance_id in list_machines(returned.cluster):
        found = returned.cluster.on(instance_id, "grep -l 'PRIVATE KEY' /var/lib/wdrip/operations/*/log")
        assert found.exit_code == 1, found.output


@pytest.mark.parametrize("secret", ["between-snapshots", "in-the-wait"])
def test_secret_is_restored_from_a_time_during_the_rotation(returned, secret):
    cluster, selection = returned.cluster, ("--namespace", "default", f"secret/{secret}")
    cluster.stack.wdrip("restore", NAME, *selection, "--at", returned.secret_times[secret], "--yes")
    assert_secret_is_readable(cluster, secret)
    assert "later" not in cluster.get("secret", secret)["metadata"].get("labels", {})


def test_secrets_from_before_the_rotation_are_readable_after_a_recovery(recovered):
    for secret in ("in-the-snapshot", "in-a-delta"):
        assert_secret_is_readable(recovered.cluster, secret)
    assert "secret/too-late" not in recovered.cluster.kubectl("get", "secrets", "-A", "-o", "name")


def test_same_worker_nodes_are_ready_after_the_recovery(recovered):
    cluster = recovered.cluster
    cluster.await_healthy(1, 300)
    cluster.await_pool(POOL, 2, 300)
    assert {recovered.absent_id, recovered.database.instance_id} < list_machines(cluster)
    assert "ReplaceSystemDisk" not in cluster.steps(recovered.database.started)
    assert len(reach_by_name(cluster)) == 3
    recovered.database.assert_data_is_intact()


def test_metrics_work_after_the_recovery(recovered):
    await_metrics(recovered.cluster, 3)


def test_recovery_does_not_bring_the_old_credentials_back(recovered):
    recovered.assert_old_credentials_are_rejected()


def test_recovery_removes_the_old_cas_from_the_restored_objects(recovered):
    recovered.assert_only_new_cas_are_published()


def test_recovery_onto_another_cluster_takes_the_newest_credentials_of_the_source(recovered, tmp_path):
    source, stack = recovered.cluster, recovered.cluster.stack
    config, kubeconfig = ExampleConfig(stack, tmp_path).write("target"), tmp_path / "config.txt"
    config.write_text(with_version(config.read_text(), NEWEST_VERSION))
    stack.wdrip("create", "--wait", "--config", str(config))
    stack.wdrip("get", "-r", "kubeconfig", "-n", "target", "-w", str(kubeconfig))
    target = LiveCluster(stack, kubeconfig, "target", source.program)

    stack.wdrip(
        "recover", target.name, "-f", NAME, "--at", recovered.time_before, "--yes", seconds=CHANGE_SECONDS
    )
    await_change(target)

    write_kubeconfig(target, target.kubeconfig)
    assert read_ca(target.kubeconfig.read_text()) == read_keys(source).cluster_ca.certificate
    for secret in ("in-the-snapshot", "in-a-delta"):
        assert_secret_is_readable(target, secret)
    tokens = [*recovered.old_tokens, source.kubectl("create", "token", "default").strip()]
    assert [request_with_token(target, token) for token in tokens] == [401, 401, 200]
    target.await_pool(POOL, 2, JOINED_SECONDS)
    assert len(reach_by_name(target)) == 3
    stack.wdrip("delete", "-n", target.name, "--delete-backups", "--delete-local-volumes", "--yes", "--wait")


def test_no_key_is_in_a_history_a_log_or_a_plan(completed):
    stack, secrets = completed.cluster.stack, []
    for keys in (completed.old_keys, read_keys(completed.cluster)):
        pems = keys.cluster_ca.key, keys.front_proxy_ca.key, keys.etcd_ca.key, keys.service_account_key
        # A single line is found however the line breaks are escaped.
        secrets += [pem.splitlines()[-3] for pem in pems]
        secrets += [keys.backup_key, keys.secretbox_key, keys.kubeadm_token]
    histories = asyncio.run(read_histories(stack))
    logs = {path.name: path.read_bytes() for path in (stack.state / "logs").glob("*.log*")}
    assert any(b"update_credentials" in history for history in histories.values())
    assert "worker.log" in logs
    texts = histories | logs | {"the commands' output": completed.printed.encode()}
    assert [name for name, text in texts.items() if any(key.encode() in text for key in secrets)] == []
