"""Both recoveries of a cluster that holds, all at once, what can refuse, change or hang a request."""

import json
import shlex
from collections.abc import Iterator

import pytest

from tests.e2e.conftest import ExampleConfig
from tests.e2e.leftovers import assert_nothing_left
from tests.e2e.live_cluster import JOINED_SECONDS, POOL, LiveCluster, answered
from tests.e2e.neighbours import (
    DEAD_API,
    FINALIZER,
    FROZEN_SYSTEM,
    GUARD,
    await_guard,
    hold,
    install_guard,
    verdict,
)
from tests.e2e.serving import back_up, serving_cluster
from tests.e2e.stack import Stack
from tests.world.examples import with_version, without_safe_defaults
from wdrip import names
from wdrip.package import NEWEST_VERSION

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(1500)]

OLD, NEW = "lived-in", "the-copy"
WORD = "only-for-the-cluster"
RULES = "validatingwebhookconfigurations,validatingadmissionpolicies,validatingadmissionpolicybindings"


@pytest.fixture(scope="module")
def lived_in(stack: Stack, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    """One master and one worker, which serves the webhook."""
    with serving_cluster(stack, tmp_path_factory.mktemp(OLD), OLD) as cluster:
        cluster.kubectl("create", "secret", "generic", "hidden", f"--from-literal=word={WORD}")
        cluster.kubectl(
            "-n", "kube-system", "patch", "configmap", "kubeadm-config", "--patch", '{"immutable": true}'
        )
        cluster.kubectl("delete", "clusterrolebinding", "kubeadm:cluster-admins")
        (master,) = cluster.masters()
        hold(cluster, names.node_name(master.private_ip, master.instance_id))
        install_guard(cluster, NEWEST_VERSION)
        cluster.kubectl("apply", "-f", "-", stdin=f"{FROZEN_SYSTEM}---{DEAD_API}")
        yield cluster


@pytest.fixture(scope="module")
def date(lived_in: LiveCluster) -> str:
    return back_up(lived_in)


@pytest.fixture(scope="module")
def rules(lived_in: LiveCluster) -> list[tuple]:
    return versions_of_rules(lived_in)


def versions_of_rules(cluster: LiveCluster) -> list[tuple]:
    found = [item["metadata"] for item in cluster.get(RULES)["items"]]
    return [(metadata["name"], metadata["uid"], metadata["generation"]) for metadata in found]


def assert_recovered(cluster: LiveCluster, rules: list[tuple]) -> None:
    # Whether its pod answers yet or not.
    assert GUARD in verdict(cluster, "forbidden")
    assert versions_of_rules(cluster) == rules
    assert cluster.kubectl("get", "secret", "hidden", "-o", "go-template={{.data.word|base64decode}}") == WORD
    await_guard(cluster)
    assert "change freeze" in verdict(cluster, "kube-proxy")
    (master,) = cluster.masters()
    assert cluster.on(master.instance_id, "systemctl is-active wdrip-private-api").exit_code != 0
    stored = cluster.with_etcdctl(
        "etcdctl get /registry/secrets/default/hidden --print-value-only 2>&- | head -c 20"
    )
    assert stored == "k8s:enc:secretbox:v1"
    held = [
        node for node in cluster.get("nodes")["items"] if node["metadata"].get("finalizers") == [FINALIZER]
    ]
    assert [node["spec"].get("unschedulable") for node in held] == [True]


def await_addons(cluster: LiveCluster) -> None:
    recovered = answered(lambda: cluster.condition("AddOnsRecovered").get("status") == "True")
    cluster.stack.until(recovered, 600, "the condition AddOnsRecovered")


def test_it_is_recovered_in_place_with_its_rules_in_force(
    lived_in: LiveCluster, rules: list[tuple], date: str
) -> None:
    workers = lived_in.machines(names.ROLE_WORKER)
    for master in lived_in.masters():
        lived_in.ecs.delete_instance(master.instance_id)
    lived_in.stack.wdrip("recover", "-n", OLD, "--yes", "--backup", date)

    assert_recovered(lived_in, rules)
    lived_in.await_pool(POOL, 1, JOINED_SECONDS)
    assert lived_in.machines(names.ROLE_WORKER) == workers
    await_addons(lived_in)


@pytest.fixture(scope="module")
def copy(lived_in: LiveCluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    """An empty cluster without the safe defaults: it does not encrypt its Secrets."""
    stack, folder = lived_in.stack, tmp_path_factory.mktemp(NEW)
    config = ExampleConfig(stack, folder).write(NEW)
    config.write_text(without_safe_defaults(with_version(config.read_text(), NEWEST_VERSION)))
    stack.wdrip("create", "--wait", "--config", str(config))
    stack.wdrip("get", "-r", "kubeconfig", "-n", NEW, "-w", str(folder / "config.txt"))
    yield LiveCluster(stack, folder / "config.txt", NEW, lived_in.program)
    stack.wdrip("delete", "-n", NEW, "--delete-backups", "--yes", "--wait")
    assert_nothing_left(stack, NEW)


def await_worker(copy: LiveCluster) -> None:
    """The restored NodePool's status counts the other cluster's worker until wdrip may write it."""
    joined = answered(lambda: len(copy.ready_nodes(f"{names.TAG_NODE_POOL}={POOL}")) == 1)
    copy.stack.until(joined, JOINED_SECONDS, "a worker")
    copy.await_pool(POOL, 1, JOINED_SECONDS)


def recover_onto(copy: LiveCluster, date: str) -> str:
    printed = copy.stack.wdrip("recover", "-n", NEW, "-f", OLD, "--yes", "--backup", date)
    copy.stack.wdrip("get", "-r", "kubeconfig", "-n", NEW, "-w", str(copy.kubeconfig))
    return printed.out + printed.err


def test_it_is_recovered_onto_another_cluster_and_gets_its_workers(
    copy: LiveCluster, rules: list[tuple], date: str
) -> None:
    assert "still answers" in recover_onto(copy, date)

    assert_recovered(copy, rules)
    proxy = copy.get("-n", "kube-system", "configmap", "kube-proxy")["data"]["kubeconfig.conf"]
    assert f"server: https://{names.endpoint_name(NEW)}:6443\n" in proxy
    await_worker(copy)


def test_a_webhook_that_blocks_its_own_pod_is_named_with_the_command_that_frees_it(
    lived_in: LiveCluster, copy: LiveCluster
) -> None:
    everywhere = json.dumps([{"op": "remove", "path": "/webhooks/0/namespaceSelector"}])
    lived_in.kubectl(
        "patch", "validatingwebhookconfiguration", "guard", "--type", "json", "--patch", everywhere
    )
    printed = recover_onto(copy, back_up(lived_in))

    problem, _, command = printed.splitlines()[-1].partition(" kubectl ")
    assert GUARD in problem
    assert "its own pods" in problem
    copy.await_status(1, GUARD)
    copy.kubectl(*shlex.split(command))
    await_guard(copy)
    await_worker(copy)
    await_addons(copy)
