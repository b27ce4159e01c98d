"""The newest Kubernetes with every optional add-on on real machines, and a kubelet that crashes.

One cluster goes through all of it; every test leaves it running.
"""

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

import pytest
import yaml

from tests.e2e.live_cluster import JOINED_SECONDS, POOL, LiveCluster, answered
from tests.e2e.serving import REQUEST, back_up, in_pod, pods, serving_cluster
from tests.e2e.stack import Stack
from wdrip import names
from wdrip.models.config.optional_addon import SEPARATE_ADDONS
from wdrip.planning.facts.remediation import REMEDIATIONS

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(1500)]

NAME = "newest"

POLICY = """
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: web}
spec:
  podSelector: {matchLabels: {app: web}}
  ingress: [{from: [{podSelector: {matchLabels: {may-ask: "yes"}}}]}]
"""

_CRASHES_UNTIL_REBOOT = r"""
mkdir -p /run/systemd/system/kubelet.service.d
printf '[Service]\nExecStartPost=/bin/sleep 3\nExecStartPost=/bin/kill -9 $MAINPID\n' \
    >/run/systemd/system/kubelet.service.d/crash.conf
systemctl daemon-reload
systemctl restart --no-block kubelet
"""


@pytest.fixture(scope="module")
def newest(stack: Stack, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    """A cluster with all optional add-ons."""
    for addon in SEPARATE_ADDONS:
        stack.wdrip("build", "--addon", addon.name, "--upload", seconds=1200)
    addons = "metricsServer: true, "
    with serving_cluster(stack, tmp_path_factory.mktemp("newest"), NAME, addons=addons) as found:
        yield found


def test_kubectl_top_shows_what_each_node_uses(newest: LiveCluster) -> None:
    """From kubelets whose certificates metrics-server has verified, the joined worker's included."""
    _await_top(newest)


def test_a_network_policy_denies_what_it_does_not_allow(newest: LiveCluster) -> None:
    _await_policy(newest, is_enforced=False)
    newest.kubectl("apply", "-f", "-", stdin=POLICY)
    _await_policy(newest, is_enforced=True)
    newest.kubectl("delete", "networkpolicy", "web")
    _await_policy(newest, is_enforced=False)


def test_a_kubelet_that_crashes_after_each_start_is_healed_though_its_node_is_ready(
    newest: LiveCluster,
) -> None:
    since = datetime.now(UTC)
    (worker,) = newest.machines(names.ROLE_WORKER)
    assert newest.on(worker.instance_id, _CRASHES_UNTIL_REBOOT).exit_code == 0
    newest.await_step(worker.instance_id, "Reboot", since)
    back = answered(lambda: len(newest.ready_nodes(f"{names.TAG_NODE_POOL}={POOL}")) == 1)
    newest.stack.until(back, JOINED_SECONDS, "its Node to take pods again")
    done = newest.done_to(worker.instance_id, since)
    assert [item for item in done if item in REMEDIATIONS] == ["RestartServices", "Reboot"]


def test_a_recovery_keeps_the_add_ons(newest: LiveCluster) -> None:
    date = back_up(newest)
    (master,) = newest.masters()
    newest.ecs.delete_instance(master.instance_id)
    newest.stack.wdrip("recover", "-n", NAME, "--yes", "--backup", date)
    _await_top(newest)


def test_apply_removes_the_add_ons_and_installs_them_on_machines_without_their_images(
    newest: LiveCluster,
) -> None:
    newest.kubectl("apply", "-f", "-", stdin=POLICY)
    _await_policy(newest, is_enforced=True)
    _switch_addons(newest, enabled=False)
    _await_policy(newest, is_enforced=False)
    # An APIService without its server would keep every namespace from being deleted.
    assert "metrics" not in newest.kubectl("get", "apiservices")
    for count in (0, 1):
        newest.scale_pool(count)
        newest.await_pool(POOL, count, JOINED_SECONDS)
    (worker,) = newest.machines(names.ROLE_WORKER)
    assert "metrics-server" not in newest.succeed(worker.instance_id, "ctr --namespace k8s.io images list")
    _switch_addons(newest, enabled=True)
    _await_top(newest)
    _await_policy(newest, is_enforced=True)
    newest.kubectl("delete", "networkpolicy", "web")


def _switch_addons(newest: LiveCluster, *, enabled: bool) -> None:
    file = newest.kubeconfig.with_name(f"{NAME}.yaml")
    config = yaml.safe_load(file.read_text())
    config["addons"] |= {"metricsServer": enabled, "networkPolicy": enabled}
    file.write_text(yaml.safe_dump(config))
    newest.stack.wdrip("apply", "--config", str(file), "--yes", seconds=JOINED_SECONDS)


def _await_policy(newest: LiveCluster, *, is_enforced: bool) -> None:
    """Wait until the master's pod reaches the worker's only without the policy, and the other way always."""
    (worker,) = newest.machines(names.ROLE_WORKER)
    denied, allowed = sorted(pods(newest), key=lambda pod: worker.instance_id in pod["spec"]["nodeName"])
    for pod, label in ((allowed, "yes"), (denied, "no")):
        newest.kubectl("label", "--overwrite", "pod", pod["metadata"]["name"], f"may-ask={label}")

    def asks(pod: dict[str, Any], other: dict[str, Any]) -> str:
        request = f"{REQUEST} | busybox nc -w 2 {other['status']['podIP']} 8080 || echo denied"
        return in_pod(newest, pod["metadata"]["name"], request).splitlines()[-1]

    expected = (denied["metadata"]["name"], "denied" if is_enforced else allowed["metadata"]["name"])
    holds = answered(lambda: (asks(allowed, denied), asks(denied, allowed)) == expected)
    newest.stack.until(holds, 60, "the policy to be enforced" if is_enforced else "the policy's end")


def _await_top(newest: LiveCluster) -> None:
    """Wait until `kubectl top` shows every node."""
    nodes = {item["metadata"]["name"] for item in newest.get("nodes")["items"]}

    def measured() -> bool:
        lines = newest.kubectl("top", "nodes", "--no-headers").splitlines()
        return {line.split()[0] for line in lines if "<unknown>" not in line} == nodes

    newest.stack.until(answered(measured), 120, "kubectl top to show every node")
