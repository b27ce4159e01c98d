"""A cluster from the guide's keys alone enforces NetworkPolicies, and keeps pods from the metadata service.

One cluster with one master goes through all of it; every test leaves it running.
"""

from collections.abc import Iterator

import pytest
import yaml

from tests.e2e.conftest import ExampleConfig
from tests.e2e.leftovers import assert_nothing_left
from tests.e2e.live_cluster import JOINED_SECONDS, LiveCluster, answered
from tests.e2e.serving import REQUEST, busybox_image, in_pod, lose_and_recover
from tests.e2e.stack import Stack
from tests.world.examples import with_version
from wdrip.nodes.operations import METADATA_ADDRESS
from wdrip.package import NEWEST_VERSION

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(1500)]

NAME = "isolation"

POD = """
apiVersion: v1
kind: Pod
metadata: {{name: {name}}}
spec:
  hostNetwork: {host_network}
  terminationGracePeriodSeconds: 0
  tolerations: [{{operator: Exists}}]
  containers:
  - name: web
    image: {image}
    imagePullPolicy: Never
    command: [/bin/busybox, sh, -c, "mkdir /w; echo served >/w/index.html; busybox httpd -f -p 8099 -h /w"]
"""

POLICY = "apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {{name: {}}}\nspec: {}\n"
DENY_ALL = POLICY.format("deny", "{podSelector: {}, policyTypes: [Ingress, Egress]}")
ALLOW_ALL = POLICY.format("allow", "{podSelector: {}, ingress: [{}], egress: [{}]}")


@pytest.fixture(scope="module")
def cluster(stack: Stack, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    folder = tmp_path_factory.mktemp(NAME)
    kubectl, kubeconfig = folder / "kubectl", folder / "config.txt"
    build = ("build", "--kubernetes", NEWEST_VERSION, "--upload", "--extract", "kubectl", str(kubectl))
    stack.wdrip(*build, seconds=1800)
    config = ExampleConfig(stack, folder).write(NAME)
    config.write_text(with_version(config.read_text(), NEWEST_VERSION))
    stack.wdrip("create", "--wait", "--config", str(config))
    stack.wdrip("get", "-r", "kubeconfig", "-n", NAME, "-w", str(kubeconfig))
    found = LiveCluster(stack, kubeconfig, NAME, kubectl)
    _start_pods(found)
    yield found
    stack.wdrip("delete", "-n", NAME, "--delete-backups", "--delete-local-volumes", "--yes", "--wait")
    assert_nothing_left(stack, NAME)


def test_a_default_deny_policy_blocks_a_request(cluster: LiveCluster) -> None:
    _await_request(cluster, "served")
    cluster.kubectl("apply", "-f", "-", stdin=DENY_ALL)
    _await_request(cluster, "denied")


def test_a_pod_is_kept_from_the_metadata_service_although_a_policy_allows_it(cluster: LiveCluster) -> None:
    cluster.kubectl("apply", "-f", "-", stdin=ALLOW_ALL)
    _await_request(cluster, "served")
    # This comes first, so that the pod sends only a packet that cannot leave its machine.
    assert _is_metadata_blocked(cluster)
    ask = f"{REQUEST} | busybox nc -w 5 {METADATA_ADDRESS} 80 2>&1 || true"
    assert "No route to host" in in_pod(cluster, "client", ask)
    assert " dev " in in_pod(cluster, "host", f"busybox ip route get {METADATA_ADDRESS}")
    cluster.kubectl("delete", "networkpolicy", "allow")


def test_both_are_turned_off_and_on_without_a_new_machine(cluster: LiveCluster) -> None:
    machines = [master.instance_id for master in cluster.masters()]
    cluster.kubectl("apply", "-f", "-", stdin=DENY_ALL)
    _switch(cluster, enabled=False)
    _await_request(cluster, "served")
    assert not _is_metadata_blocked(cluster)
    cluster.await_status(1, "default/deny")

    output = _switch(cluster, enabled=True)

    assert "begin to block traffic: default/deny" in output
    assert "RAM roles" in output
    _await_request(cluster, "denied")
    assert _is_metadata_blocked(cluster)
    cluster.await_status(0, "Healthy")
    assert [master.instance_id for master in cluster.masters()] == machines


def test_the_master_of_a_recovery_has_both(cluster: LiveCluster) -> None:
    cluster.kubectl("delete", "pods", "--all")
    cluster.kubectl("apply", "-f", "-", stdin=DENY_ALL + "---\n" + ALLOW_ALL)
    lose_and_recover(cluster)
    _start_pods(cluster)
    _await_request(cluster, "served")
    cluster.kubectl("delete", "networkpolicy", "allow")
    _await_request(cluster, "denied")
    assert _is_metadata_blocked(cluster)


def _start_pods(cluster: LiveCluster) -> None:
    pods = "---".join(
        POD.format(name=name, host_network=name == "host", image=busybox_image())
        for name in ("client", "server", "host")
    )
    # The namespace's ServiceAccount may not exist yet.
    cluster.stack.until(answered(lambda: bool(cluster.kubectl("apply", "-f", "-", stdin=pods))), 60, "pods")
    cluster.kubectl("wait", "--for=condition=Ready", "--timeout=120s", "pods", "--all")


def _await_request(cluster: LiveCluster, answer: str) -> None:
    address = cluster.get("pod", "server")["status"]["podIP"]
    ask = f"{REQUEST} | busybox nc -w 2 {address} 8099 || echo denied"
    is_so = answered(lambda: in_pod(cluster, "client", ask).endswith(answer))
    cluster.stack.until(is_so, 60, f"a request to be {answer}")


def _is_metadata_blocked(cluster: LiveCluster) -> bool:
    """Ask the machine's kernel what it would do with a pod's packet. Nothing is sent."""
    (master,) = cluster.masters()
    address = cluster.get("pod", "client")["status"]["podIP"]
    route = cluster.on(master.instance_id, f"ip route get {METADATA_ADDRESS} from {address} iif cni0 2>&1")
    is_rejected = "Permission denied" in route.output
    assert is_rejected or route.exit_code == 0, route.output
    assert is_rejected == (METADATA_ADDRESS in cluster.succeed(master.instance_id, "iptables-save -t mangle"))
    return is_rejected


def _switch(cluster: LiveCluster, *, enabled: bool) -> str:
    """Apply both keys, and return what the command printed."""
    file = cluster.kubeconfig.with_name(f"{NAME}.yaml")
    config = yaml.safe_load(file.read_text())
    config["addons"] = {"networkPolicy": enabled}
    config["network"]["blockMetadata"] = enabled
    file.write_text(yaml.safe_dump(config))
    output = cluster.stack.wdrip("apply", "--config", str(file), "--yes", seconds=JOINED_SECONDS)
    return " ".join((output.out + output.err).split())
