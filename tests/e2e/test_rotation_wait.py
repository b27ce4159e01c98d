"""A recovery interrupts a rotation. The cluster is then used as usual in the wait, and the rotation stopped.

One cluster goes through all of it, and kubectl keeps the kubeconfig from before the rotation.
"""

import json
from datetime import UTC, datetime

import pytest

from tests.e2e.live_cluster import JOINED_SECONDS, POOL, answered
from tests.e2e.recording import await_recorded, delete_masters, start_recording
from tests.e2e.rotating import (
    BACKUPS,
    CHANGE_SECONDS,
    assert_secret_is_readable,
    assert_secrets_have_key,
    await_change,
    create_secret,
    print_state,
    read_ca,
    read_record,
    request_rotation,
    request_with_certificate,
    request_with_token,
    run_unchecked,
    write_kubeconfig,
)
from tests.e2e.serving import reach_by_name, serving_cluster
from wdrip import names
from wdrip.models.change_state.rotation import RotationPhase

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(1800)]

NAME, VERSION = "waiting", "1.36.8"
ROTATE = ("certificates", "rotate", NAME, "--yes")
MASTERS, WORKERS = "node-role.kubernetes.io/control-plane", f"{names.TAG_NODE_POOL}={POOL}"
SECRETS = "with-the-old-key", "with-the-new-key"

_VERIFY = """#!/bin/bash
set -e
echo '{ca}' >/root/old-ca.crt
for port in {ports}; do
    echo "port $port of {address}"
    curl --silent --show-error --noproxy '*' --max-time 20 --output /dev/null --cacert /root/old-ca.crt \\
        "https://{address}:$port/healthz"
done
"""


@pytest.fixture(scope="module")
def cluster(stack, tmp_path_factory):
    """One master and one worker node."""
    options = {"version": VERSION, "settings": BACKUPS}
    with serving_cluster(stack, tmp_path_factory.mktemp(NAME), NAME, **options) as created:
        yield created
        print_state(created)


@pytest.fixture(scope="module")
def recovered(cluster):
    """The cluster, whose master was lost when it had the new certificates and the worker node did not."""
    until = cluster.stack.until
    create_secret(cluster, SECRETS[0])
    start_recording(cluster)
    request_rotation(cluster)
    until(lambda: read_record(cluster).change.index >= 2, 420, "the end of the first update")
    # A paused Node that is Ready holds the second update after the master's turn.
    until(answered(lambda: annotate_paused(cluster, "=true")), 120, "the worker node to be paused")
    until(answered(lambda: read_serial(cluster, MASTERS) == "2"), 420, "the master's second update")
    assert read_serial(cluster, WORKERS) == "1"
    create_secret(cluster, SECRETS[1])
    await_recorded(cluster)

    delete_masters(cluster)
    # The paused Node may affect the exit code.
    recovery = run_unchecked(cluster, "recover", NAME, "--yes")
    assert recovery.returncode == 0 or names.ANNOTATION_PAUSED in recovery.stdout, recovery.stdout
    annotate_paused(cluster, "-")
    await_change(cluster)
    return cluster


@pytest.fixture(scope="module")
def waiting(recovered):
    # The change that follows a recovery finishes the interrupted update, which may be all that was left.
    if read_record(recovered).rotation.unfinished:
        recovered.stack.wdrip(*ROTATE, seconds=CHANGE_SECONDS)
    assert read_record(recovered).rotation.phase is RotationPhase.WAITING
    return recovered


def annotate_paused(cluster, suffix):
    return cluster.kubectl("annotate", "--overwrite", "node", "-l", WORKERS, names.ANNOTATION_PAUSED + suffix)


def read_serial(cluster, selector):
    (node,) = cluster.get("nodes", "-l", selector)["items"]
    return node["metadata"]["annotations"].get(names.ANNOTATION_CREDENTIALS)


def assert_old_ca_verifies_every_server(cluster):
    ca = read_ca(cluster.kubeconfig.read_text())
    for role, ports in ((names.ROLE_MASTER, "6443 10250"), (names.ROLE_WORKER, "10250")):
        for machine in cluster.machines(role):
            cluster.succeed(
                machine.instance_id, _VERIFY.format(ca=ca, ports=ports, address=machine.private_ip)
            )


def test_recovery_in_the_middle_of_a_rotation_leaves_a_cluster_that_works(recovered):
    recovered.await_healthy(1, 300)
    recovered.await_pool(POOL, 1, 300)
    for secret in SECRETS:
        assert_secret_is_readable(recovered, secret)
    assert len(reach_by_name(recovered)) == 2


def test_rotation_continues_after_the_recovery(waiting):
    assert read_serial(waiting, WORKERS) == "2"
    assert_secrets_have_key(waiting, "key2")


def test_status_reports_no_problem_in_the_wait(waiting):
    waiting.await_status(0)
    assert_old_ca_verifies_every_server(waiting)


def test_second_rotation_is_rejected(waiting):
    assert "--complete" in waiting.stack.wdrip(*ROTATE, fails=2).err


def test_certificates_are_renewed_in_the_wait(waiting):
    since, (master,) = datetime.now(UTC), waiting.masters()
    before = waiting.served_until(master.instance_id)
    waiting.stack.wdrip("certificates", "renew", NAME)
    waiting.await_step(master.instance_id, "RenewCertificates", since)
    assert waiting.served_until(master.instance_id) > before
    assert_old_ca_verifies_every_server(waiting)
    waiting.await_healthy(1, 300)


def test_full_drill_passes_in_the_wait(waiting):
    result = json.loads(
        waiting.stack.wdrip("backup", "verify", NAME, "--full", "-o", "json", seconds=600).out
    )
    assert result["ok"]
    assert result["read"]["secrets"] >= len(SECRETS)


def test_worker_node_joins_in_the_wait(waiting):
    waiting.scale_pool(2)
    waiting.await_pool(POOL, 2, JOINED_SECONDS)
    waiting.await_status(0)
    assert_old_ca_verifies_every_server(waiting)
    assert len(reach_by_name(waiting)) == 3


def test_masters_grow_to_three_in_the_wait(waiting):
    waiting.scale_masters(3)
    waiting.await_healthy(3)
    waiting.await_status(0)
    assert_old_ca_verifies_every_server(waiting)


def test_stop_returns_to_the_old_credentials(waiting):
    kubeconfig = write_kubeconfig(waiting, waiting.kubeconfig.with_name("new.txt"))
    token = waiting.kubectl("create", "token", "default").strip()
    assert (request_with_certificate(kubeconfig), request_with_token(waiting, token)) == (200, 200)

    waiting.stack.wdrip(*ROTATE, "--stop", seconds=CHANGE_SECONDS)

    assert read_record(waiting).rotation.phase is RotationPhase.STOPPED
    waiting.await_healthy(3, 300)
    # The load balancer spreads the connections over the masters.
    for _ in range(12):
        assert request_with_certificate(waiting.kubeconfig) == 200
        assert (request_with_certificate(kubeconfig), request_with_token(waiting, token)) == (401, 401)
    assert_old_ca_verifies_every_server(waiting)
    assert_secrets_have_key(waiting, "key1")
    assert len(reach_by_name(waiting)) == 5
