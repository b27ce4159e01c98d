"""One `wdrip apply` changes many fields while worker, Temporal and cloud are killed; another one fails.

One cluster goes through both. The fixtures collect what happened, and each test judges one field.
"""

import base64
import json
import re
import sys
import time
from contextlib import contextmanager
from dataclasses import dataclass, field

import pytest
import yaml
from alibabacloud_ecs20140526 import models
from alibabacloud_ecs20140526.client import Client

from starters.client.session import require_record
from tests.e2e.identity_provider import IdentityProvider, read_claims
from tests.e2e.live_cluster import JOINED_SECONDS, POOL, LiveCluster, answered
from tests.e2e.serving import reach_by_name, serving_cluster
from tests.e2e.writer import Writer
from wdrip import names
from wdrip.clients.alibaba import sdk_config
from wdrip.clients.oss import Bucket
from wdrip.models.change_state.change import ChangePhase

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(1800)]

NAME = "applied"
ZONE, TYPE, IMAGE = "cn-hangzhou-j", "ecs.g6.xlarge", "aliyun_3_x64_20G_alibase_20250629.vhd"
ISSUER, MIRROR = "https://kubernetes.default.svc", "https://127.0.0.1:5443"
HOST, COLLEAGUE, STRANGER = "127.0.0.1", "127.0.0.2", "127.0.0.3"
"""Addresses from which the test connects to the load balancer. The Temporal worker has the first."""
PASSWORD, ENCRYPTED = "correct-horse", b"k8s:enc:secretbox:"

_SECRETS = "/api/v1/namespaces/default/secrets"
_MIRRORS = "cat /etc/containerd/certs.d/hub.test/hosts.toml"
_STORED_SECRETS = """
cd /etc/etcd/pki
etcdctl --cacert ca.crt --cert server.crt --key server.key --endpoints https://127.0.0.1:2379 \
    get /registry/secrets/ --prefix --write-out json
"""


class SecretsWriter(Writer):
    """Also changes a Secret, and reads it and an older one through new connections."""

    def __init__(self, kubeconfig):
        super().__init__(kubeconfig)
        self.errors = []

    def _create(self, connection, name):
        time.sleep(0.2)
        patch, headers = {"stringData": {"name": name}}, {"Content-Type": "application/merge-patch+json"}
        connection.request("PATCH", f"{_SECRETS}/changing", json.dumps(patch), headers)
        response = connection.getresponse()
        try:
            results = [(response.status, json.load(response))]
            results += [self._ask("GET", f"{_SECRETS}/{secret}", 2) for secret in ("changing", "older")]
        except json.JSONDecodeError:
            # An API server that shuts down responds in plain text.
            return False
        errors = [(status, body["message"]) for status, body in results if status != 200]
        self.errors += errors
        return not errors and super()._create(connection, name)


@dataclass
class Run:
    """A cluster, and what was seen before and during its change."""

    cluster: LiveCluster
    writer: SecretsWriter
    provider: IdentityProvider = field(default_factory=IdentityProvider)
    old_token: str = ""
    admitted_before: bool = False
    old_workers_mirrors: str = ""
    schedule_in_first_phase: str = ""
    stored_in_first_phase: dict = field(default_factory=dict)


@pytest.fixture(scope="module")
def run(stack, tmp_path_factory):
    folder = tmp_path_factory.mktemp(NAME)
    with serving_cluster(stack, folder, NAME, kubernetes="  encryptSecrets: false\n") as cluster:
        for secret in ("older", "changing"):
            cluster.kubectl("create", "secret", "generic", secret, f"--from-literal=password={PASSWORD}")
        run = Run(cluster, SecretsWriter(cluster.kubeconfig), admitted_before=cluster.admits(STRANGER))
        run.old_token = cluster.kubectl("create", "token", "default").strip()
        file = folder / f"{NAME}.yaml"
        file.write_text(yaml.safe_dump(change_fields(yaml.safe_load(file.read_text()), run.provider)))
        with reporting(cluster), run.writer:
            sys.stdout.write(stack.wdrip("apply", "--config", str(file), "--yes", "--no-wait").out)
            interrupt_change(run)
            stack.wdrip("watch", NAME, seconds=JOINED_SECONDS)
            assert read_change(cluster).phase is ChangePhase.DONE
        yield run


def change_fields(config, provider):
    config["iaas"] |= {
        "zones": [ZONE],
        "instance": TYPE,
        "image": IMAGE,
        "disk": {"size": "60G", "type": "cloud_ssd"},
        "metadataTokens": "required",
    }
    rules = [{"level": "Metadata", "resources": [{"group": "", "resources": ["secrets"]}]}]
    config["kubernetes"] |= {
        "encryptSecrets": True,
        "apiServer": {"extraArgs": {"service-account-issuer": ISSUER}},
        "controllerManager": {"extraArgs": {"terminated-pod-gc-threshold": 101}},
        "scheduler": {"extraArgs": {"v": 1}},
        "auditPolicy": {"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": rules},
        "oidc": provider.settings,
    }
    config["runtime"]["registries"] = [{"host": "hub.test", "mirrors": [MIRROR]}]
    return config | {
        "apiEndpoint": {"allowedSources": [HOST, COLLEAGUE]},
        "backup": {"intervalSeconds": 1800},
    }


def interrupt_change(run):
    """Kill one process in each of the three rollouts, while a new machine joins."""
    cluster = run.cluster
    (worker,) = cluster.machines(names.ROLE_WORKER)
    first, second, pools = (
        index for index, stage in enumerate(read_change(cluster).stages) if stage.kind.replaces_machines
    )

    def await_stage(index, holds):
        def has_come():
            change = read_change(cluster)
            assert change.is_active, change.describe()
            assert change.index <= index, "the rollout has ended before the crash"
            return change.index == index and answered(holds)()

        cluster.stack.until(has_come, JOINED_SECONDS, f"the middle of stage {index + 1}")

    def crash(program):
        cluster.stack.kill(program)
        cluster.stack.wdrip("up")

    await_stage(first, lambda: len(cluster.get("nodes")["items"]) == 3)
    crash("worker")
    run.old_workers_mirrors = cluster.on(worker.instance_id, _MIRRORS).output
    schedule = ("--schedule-id", names.backup_schedule_id(NAME), "--output", "json")
    run.schedule_in_first_phase = cluster.stack.temporal("schedule", "describe", *schedule).out
    await_stage(second, lambda: len(cluster.masters()) == 2)
    crash("temporal")
    run.stored_in_first_phase = read_stored_secrets(cluster)
    await_stage(pools, lambda: len(cluster.machines(names.ROLE_WORKER)) == 2)
    crash("localcloud")


@contextmanager
def reporting(cluster):
    """Print the cluster's operations after the block, and the end of the worker's log if it fails."""
    try:
        yield
    except BaseException:
        sys.stdout.write((cluster.stack.state / "logs" / "worker.log").read_text()[-10_000:])
        raise
    finally:
        sys.stdout.write(cluster.stack.wdrip("get", "-r", "operations", "-n", NAME).out)


def read_change(cluster):
    return require_record(Bucket(cluster.stack.provider), NAME).change


def read_stored_secrets(cluster):
    """Return the bytes that etcd has of each Secret, by its name."""
    oldest = min(cluster.masters(), key=lambda master: master.created)
    pairs = json.loads(cluster.succeed(oldest.instance_id, _STORED_SECRETS))["kvs"]
    return {
        base64.b64decode(pair["key"]).decode().rpartition("/")[2]: base64.b64decode(pair["value"])
        for pair in pairs
    }


def on_master(cluster, script):
    (master,) = cluster.masters()
    return cluster.succeed(master.instance_id, script)


def find_user(cluster, token):
    """Return as whom the API server accepts the token; None if it does not."""
    review = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token}}
    path = "/apis/authentication.k8s.io/v1/tokenreviews"
    status = json.loads(cluster.kubectl("create", "--raw", path, "-f", "-", stdin=json.dumps(review)))[
        "status"
    ]
    return status["user"].get("username")


def write_present_config(cluster, **arguments):
    """Return the path of what `wdrip get -o config` prints, with further arguments of the API server."""
    config = yaml.safe_load(cluster.stack.wdrip("get", NAME, "-o", "config").out)
    config["kubernetes"]["apiServer"]["extraArgs"] |= arguments
    file = cluster.kubeconfig.with_name("present.yaml")
    file.write_text(yaml.safe_dump(config))
    return str(file)


def assert_changes_nothing(cluster, file):
    before = read_change(cluster)
    plan = json.loads(cluster.stack.wdrip("apply", "--config", file, "--yes", "-o", "json").out)
    assert (plan["differences"], plan["stages"]) == ([], [])
    assert read_change(cluster) == before


def test_crashes_lose_no_write_and_leave_no_machine(run):
    assert run.writer.acknowledged > 100
    assert run.writer.lost() == []
    run.cluster.await_masters(1, 60)
    run.cluster.await_pool(POOL, 1, 60)
    assert len(reach_by_name(run.cluster)) == 2


def test_secrets_are_readable_throughout(run):
    # While a master joins or leaves, a request of any kind may be refused, or fail in etcd.
    errors = [error for error in run.writer.errors if error[0] not in (429, 503, 504)]
    assert [error for error in errors if not re.search("etcdserver:|rpc error", error[1])] == []
    assert base64.b64decode(run.cluster.get("secret", "older")["data"]["password"]).decode() == PASSWORD


def test_no_secret_is_encrypted_until_all_masters_can_read_that(run):
    assert PASSWORD.encode() in run.stored_in_first_phase["changing"]
    assert [name for name, stored in run.stored_in_first_phase.items() if stored.startswith(ENCRYPTED)] == []


def test_every_secret_is_encrypted_in_etcd(run):
    secrets = read_stored_secrets(run.cluster)
    assert PASSWORD.encode() not in secrets["older"] + secrets["changing"]
    assert [name for name, stored in secrets.items() if not stored.startswith(ENCRYPTED)] == []


def test_new_tokens_have_the_new_issuer_and_old_ones_stay_valid(run):
    tokens = run.old_token, run.cluster.kubectl("create", "token", "default").strip()
    assert [read_claims(token)["iss"] for token in tokens] == [f"{ISSUER}.cluster.domain", ISSUER]
    assert [find_user(run.cluster, token) for token in tokens] == [
        "system:serviceaccount:default:default"
    ] * 2


def test_tokens_of_the_identity_provider_are_accepted(run):
    on_master(run.cluster, run.provider.script())
    token = run.provider.token("jane")
    run.cluster.stack.until(
        lambda: find_user(run.cluster, token) == "oidc:jane", 60, "the token to be accepted"
    )


def test_audit_log_has_what_the_policy_asks_for(run):
    run.cluster.get("secret", "older")
    lines = on_master(run.cluster, "tail -n 10 /var/log/kubernetes/audit/audit.log").splitlines()
    events = [json.loads(line) for line in lines]
    assert {(event["level"], event["objectRef"]["resource"]) for event in events} == {("Metadata", "secrets")}


def test_controller_manager_and_scheduler_have_their_arguments(run):
    manifests = on_master(run.cluster, "cat /etc/kubernetes/manifests/kube-*.yaml")
    assert {"--terminated-pod-gc-threshold=101", "--v=1"} <= set(manifests.split())


def test_machines_have_the_new_type_image_disk_and_metadata_tokens(run):
    (master,), (worker,) = run.cluster.masters(), run.cluster.machines(names.ROLE_WORKER)
    assert (master.type_id, master.image_id, worker.image_id) == (TYPE, IMAGE, IMAGE)
    provider = run.cluster.stack.provider
    ecs, region = Client(sdk_config(provider, provider.endpoints.ecs)), provider.region
    disks = ecs.describe_disks(models.DescribeDisksRequest(region_id=region)).body.disks.disk
    machines = ecs.describe_instances(
        models.DescribeInstancesRequest(region_id=region)
    ).body.instances.instance
    for id_ in (master.instance_id, worker.instance_id):
        assert [(disk.category, disk.size) for disk in disks if disk.instance_id == id_] == [
            ("cloud_ssd", 60)
        ]
        assert [one.metadata_options.http_tokens for one in machines if one.instance_id == id_] == [
            "required"
        ]


def test_old_and_new_machines_get_the_mirror(run):
    (worker,) = run.cluster.machines(names.ROLE_WORKER)
    assert MIRROR in run.old_workers_mirrors
    assert MIRROR in run.cluster.succeed(worker.instance_id, _MIRRORS)
    assert MIRROR in on_master(run.cluster, _MIRRORS)


def test_only_listed_addresses_reach_the_api_server(run):
    assert run.admitted_before
    assert [run.cluster.admits(source) for source in (HOST, COLLEAGUE, STRANGER)] == [True, True, False]


def test_backups_are_scheduled_at_the_new_interval_at_once(run):
    described = json.loads(run.schedule_in_first_phase)
    assert [found["interval"] for found in described["schedule"]["spec"]["interval"]] == ["1800s"]


def test_neither_the_file_nor_the_printed_configuration_changes_anything(run):
    assert_changes_nothing(run.cluster, str(run.cluster.kubeconfig.with_name(f"{NAME}.yaml")))
    assert_changes_nothing(run.cluster, write_present_config(run.cluster))


def test_a_pool_grows_into_the_new_zone(run):
    run.cluster.scale_pool(2)
    run.cluster.await_pool(POOL, 2, JOINED_SECONDS)
    assert len(run.cluster.ready_nodes(f"topology.kubernetes.io/zone={ZONE}")) == 1
    assert len(reach_by_name(run.cluster)) == 3


def test_a_rollout_whose_new_master_fails_stops_removes_it_and_says_why(run):
    cluster, why = run.cluster, 'invalid argument "many" for "--max-requests-inflight"'
    stack, (master,) = cluster.stack, cluster.masters()
    file = write_present_config(cluster, **{"max-requests-inflight": "many"})
    with reporting(cluster), Writer(cluster.kubeconfig) as writer:
        printed = stack.wdrip("apply", "--config", file, "--yes", fails=1, seconds=JOINED_SECONDS)
    assert why in " ".join(printed.err.split())
    assert [machine.instance_id for machine in cluster.masters()] == [master.instance_id]
    cluster.await_healthy(1, 60)
    assert writer.lost() == []
    cluster.await_status(0, '"many"')
    assert "many" not in str(cluster.get("--namespace", "kube-system", "configmap", "kubeadm-config")["data"])
    assert_changes_nothing(cluster, str(cluster.kubeconfig.with_name(f"{NAME}.yaml")))
