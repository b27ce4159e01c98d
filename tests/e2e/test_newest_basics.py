"""The newest Kubernetes on real machines: names and Services from every node, a recovery, three masters.

One cluster goes through all of it; every test leaves it running.
"""

import json
from collections.abc import Iterator
from functools import partial

import pytest

from tests.e2e.live_cluster import JOINED_SECONDS, POOL, LiveCluster
from tests.e2e.serving import answers, back_up, in_pod, pods, reach_by_name, serving_cluster
from tests.e2e.stack import Stack
from tests.e2e.writer import Writer
from wdrip import names
from wdrip.clients.oss import Bucket
from wdrip.package import NEWEST_VERSION

pytestmark = [pytest.mark.machines, pytest.mark.timeout(1500)]

NAME = "basics"
ARGUMENTS = """\
  apiServer: {extraArgs: {max-requests-inflight: 801}}
  scheduler: {extraArgs: {v: 3}}
  kubelet: {containerLogMaxSize: 51Mi}
  auditPolicyFile: audit.yaml
"""
AUDIT = "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules:\n- level: Metadata\n"

_ARGUMENTS = """
grep -h -o -e '--max-requests-inflight=801' -e '--v=3' /etc/kubernetes/manifests/kube-*.yaml
grep -o 'containerLogMaxSize: 51Mi' /var/lib/kubelet/config.yaml
tail -n 1 /var/log/kubernetes/audit/audit.log | grep -o '"level":"Metadata"'
"""


_LIMIT = "busybox cat /sys/fs/cgroup/cpu/cpu.cfs_quota_us 2>/dev/null || busybox cat /sys/fs/cgroup/cpu.max"


@pytest.fixture(scope="module")
def basics(stack: Stack, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    """A cluster whose components have a user's own arguments."""
    folder = tmp_path_factory.mktemp("basics")
    (folder / "audit.yaml").write_text(AUDIT)
    with serving_cluster(stack, folder, NAME, kubernetes=ARGUMENTS) as cluster:
        yield cluster


def test_cluster_runs_the_requested_configuration_except_ipvs(basics: LiveCluster) -> None:
    record = json.loads(basics.stack.wdrip("get", "-n", NAME, "-o", "json").out)
    # This kernel has no IP_VS.
    warning, note = record["notes"]
    assert "ipvs is deprecated" in warning
    assert "ipvs" in note
    assert "nftables" in note
    assert record["actual"]["kubernetes"] == f"v{NEWEST_VERSION}"
    for machine in basics.masters() + basics.machines(names.ROLE_WORKER):
        mode = basics.on(machine.instance_id, "curl --silent --fail http://127.0.0.1:10249/proxyMode")
        assert mode.output.strip() == "nftables"


def test_names_resolve_and_services_answer_on_every_node(basics: LiveCluster) -> None:
    assert len(reach_by_name(basics)) == 2


def test_a_new_pod_of_coredns_gets_requests_within_a_second(basics: LiveCluster) -> None:
    (container,) = basics.get("-n", "kube-system", "deployment", "coredns")["spec"]["template"]["spec"][
        "containers"
    ]
    assert container["readinessProbe"]["periodSeconds"] == 1


def test_no_image_of_the_package_is_removed_to_save_space(basics: LiveCluster) -> None:
    for machine in basics.masters() + basics.machines(names.ROLE_WORKER):
        printed = basics.on(machine.instance_id, "crictl images --output json 2>/dev/null")
        images = {image["repoTags"][0]: image["pinned"] for image in json.loads(printed.output)["images"]}
        assert [name for name in images if "coredns" in name]
        assert [name for name, pinned in images.items() if not pinned] == []


def test_a_pod_is_resized_in_place_and_sees_its_new_limit(basics: LiveCluster) -> None:
    """Without groups by quality of service this ends a kubelet of today for good."""
    for name in (pod["metadata"]["name"] for pod in pods(basics)):
        limit = partial(in_pod, basics, name, _LIMIT)
        resources = {"limits": {"cpu": "200m"}, "requests": {"cpu": "200m"}}
        change = {"spec": {"containers": [{"name": "web", "resources": resources}]}}
        basics.kubectl("patch", "pod", name, "--subresource", "resize", "--patch", json.dumps(change))
        basics.stack.until(partial(answers, limit, {"20000", "20000 100000"}), 60, f"{name}'s limit")
        assert in_pod(basics, name, "busybox hostname") == name


def test_stored_backup_reveals_no_secret(basics: LiveCluster) -> None:
    basics.kubectl("create", "configmap", "hidden", "--from-literal=word=only-for-the-cluster")
    basics.kubectl("create", "secret", "generic", "hidden", "--from-literal=word=encrypted-in-etcd")
    date, file = back_up(basics), basics.kubeconfig.with_name("snapshot.db")
    stored = Bucket(basics.stack.provider).get(names.backup_key(NAME, date))
    basics.stack.wdrip("backup", "download", NAME, "--backup", date, "-w", str(file))
    assert b"only-for-the-cluster" in file.read_bytes()
    assert b"encrypted-in-etcd" not in file.read_bytes()
    assert stored
    assert b"only-for-the-cluster" not in stored


def test_its_only_master_is_recovered_and_no_watcher_waits_for_what_was_lost(basics: LiveCluster) -> None:
    basics.kubectl("create", "configmap", "at-the-backup")
    date = back_up(basics)
    printed = basics.stack.wdrip("backup", "verify", "-n", NAME, "--backup", date).err
    assert date in printed
    basics.kubectl("create", "configmap", "after")
    seen = int(basics.get("configmap", "after")["metadata"]["resourceVersion"])
    mode = basics.get("-n", "kube-system", "configmap", "kube-proxy")["data"]
    (master,) = basics.masters()
    basics.ecs.delete_instance(master.instance_id)
    basics.stack.wdrip("recover", "-n", NAME, "--yes", "--backup", date)

    there = basics.kubectl("get", "configmap", "-o", "name").split()
    assert "configmap/at-the-backup" in there
    assert "configmap/after" not in there
    watch = f"/api/v1/namespaces/default/configmaps?watch=1&timeoutSeconds=5&resourceVersion={seen}"
    assert json.loads(basics.kubectl("get", "--raw", watch))["object"]["code"] == 410
    assert basics.get("-n", "kube-system", "configmap", "kube-proxy")["data"] == mode
    basics.await_pool(POOL, 1, JOINED_SECONDS)
    assert len(reach_by_name(basics)) == 2


def test_growing_to_three_masters_loses_no_write(basics: LiveCluster) -> None:
    with Writer(basics.kubeconfig) as writer:
        basics.edit("s/replicas: 1/replicas: 3/", "masterset")
        basics.await_masters(3, 2 * JOINED_SECONDS)
    assert writer.acknowledged > 100
    assert writer.lost() == []
    assert len(reach_by_name(basics)) == 4
    dns = basics.get("pods", "-n", "kube-system", "-l", "k8s-app=kube-dns")["items"]
    assert len({item["spec"].get("nodeName") for item in dns}) > 1
    # kube-proxy of a master that joined must also see what comes after that.
    basics.kubectl("expose", "service", "web", "--name", "late", "--port", "80", "--target-port", "8080")
    assert len(reach_by_name(basics, "late")) == 4


def test_every_master_runs_with_the_arguments_that_were_asked_for(basics: LiveCluster) -> None:
    """The first one by a recovery, the others by joining; each API server writes its own audit log."""
    expected = ["--max-requests-inflight=801", "--v=3", "containerLogMaxSize: 51Mi", '"level":"Metadata"']
    for master in basics.masters():
        assert basics.on(master.instance_id, _ARGUMENTS).output.splitlines() == expected


def test_logs_and_exec_work_through_each_master(basics: LiveCluster) -> None:
    (pod, *_) = pods(basics)
    kubectl = "kubectl --kubeconfig /etc/kubernetes/admin.conf --server https://{ip}:6443"
    for master in basics.masters():
        through = kubectl.format(ip=master.private_ip)
        name = pod["metadata"]["name"]
        asked = f"{through} logs {name} && {through} exec {name} -- /bin/busybox hostname"
        printed = basics.on(master.instance_id, asked)
        assert (printed.exit_code, printed.output.split("\n")[:2]) == (0, ["it serves", name]), printed.output
