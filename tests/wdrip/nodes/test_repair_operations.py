"""Repairs on a master, with the package's own kubeadm, kubectl, etcd and API server.

The master has a network namespace of its own. A script plays containerd and the kubelet.
"""

import io
import json
import shlex
import subprocess
import tarfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from activities.create.first_master import kubeadm_input
from localcloud.images import default_cache
from tests.wdrip.nodes.sandbox import Result, Sandbox
from tests.world.examples import example_config
from wdrip.models.base.refusal import find_refusal
from wdrip.models.cluster.record import MachineRecord
from wdrip.models.observation.cluster import LEADER_LEASES
from wdrip.nodes import repair_operations as repairs
from wdrip.nodes.kubeadm import init_config
from wdrip.nodes.launcher import ExitCode
from wdrip.nodes.secret_files import BOOTSTRAP_GROUP
from wdrip.package import NEWEST_VERSION, OLDEST_VERSION
from wdrip.package.build import build_package
from wdrip.package.extract import extract_binary

IP = "192.168.0.77"
MANIFESTS = "/etc/kubernetes/manifests"
KUBECTL = "kubectl --kubeconfig /etc/root.conf"

_START = f"""
set -e
ip link set lo up
ip address add {IP}/32 dev lo
echo "{IP} $(sed -n 's/^controlPlaneEndpoint: //p' /etc/kubeadm.yaml | tr -d '"' | cut -d: -f1)" >>/etc/hosts
mount -t tmpfs logs /var/log
for part in ca apiserver front-proxy-ca; do kubeadm init phase certs $part --config /etc/kubeadm.yaml; done
openssl genrsa -out /etc/kubernetes/pki/sa.key 2048
openssl rsa -in /etc/kubernetes/pki/sa.key -pubout -out /etc/kubernetes/pki/sa.pub
kubeadm init phase kubeconfig all --config /etc/kubeadm.yaml
cp /etc/kubernetes/super-admin.conf /etc/root.conf || cp /etc/kubernetes/admin.conf /etc/root.conf
cd /etc/kubernetes/pki
systemd-run --unit=etcd etcd --data-dir /var/lib/etcd --unsafe-no-fsync
systemd-run --unit=api bash -c 'exec "$@" 2>/run/api.log' - \\
    kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address {IP} \\
    --authorization-mode RBAC --client-ca-file ca.crt --tls-cert-file apiserver.crt \\
    --tls-private-key-file apiserver.key --service-account-key-file sa.pub --service-account-issuer test \\
    --service-account-signing-key-file sa.key --service-cluster-ip-range 172.19.0.0/20
until {KUBECTL} get --raw /readyz && {KUBECTL} get namespace kube-public; do
    ((SECONDS < 50)) || {{ tail /run/api.log; exit 1; }}
    /bin/sleep 1
done
"""

_CTR = f"""#!/bin/bash
case $* in
*"containers list"*) echo "${{*: -1}}" | sed 's/.*==//' ;;
*"tasks list")
    for file in $(grep -L no-such-flag {MANIFESTS}/*.yaml); do
        echo "$(basename "$file" .yaml) 1 RUNNING"
    done ;;
*"tasks kill"*) echo "${{*: -1}}" >>/run/killed ;;
esac
"""
"""A program runs if it has a manifest that it accepts."""

_KUBECTL = f"""#!/bin/bash
[[ $* == *"get lease"* ]] || exec PROGRAM "$@"
name=$(sed 's/.*get lease //; s/ .*//' <<<"$*")
[[ ! -e /run/refused ]] && grep -L no-such-flag {MANIFESTS}/$name.yaml | grep . >/dev/null &&
    date +%N || echo old
"""
"""A lease is renewed while its program runs."""


class Master(Sandbox):
    """Its API server runs, without any of kubeadm's objects."""

    def __init__(self, programs: Path) -> None:
        self._network = subprocess.Popen(
            ["unshare", "--net", "/bin/bash", "-c", "echo; exec /bin/sleep infinity"], stdout=subprocess.PIPE
        )
        assert self._network.stdout is not None
        self._network.stdout.readline()
        super().__init__(programs)
        for program in programs.iterdir():
            self.program(program.name, f'#!/bin/bash\nexec {program} "$@"\n')
        self.program("kubectl", _KUBECTL.replace("PROGRAM", str(programs / "kubectl")))
        self.program("ctr", _CTR)
        self.program("sleep", "#!/bin/bash\nexec /bin/sleep 0.1\n")
        self.version = self.sh("kubeadm version --output short").strip()
        machine = MachineRecord(instance_id="i-1", private_ip=IP, zone_id="cn-hangzhou-k", role="master")
        self.config = init_config(kubeadm_input(example_config("c1"), self.version, machine, ()))
        self.path("/etc/kubeadm.yaml").write_text(self.config, encoding="utf-8")
        self.kubelet_config = repairs.kubelet_config_map_name(self.version)

    def close(self) -> None:
        super().close()
        self._network.kill()
        self._network.communicate()

    def run(self, script: str) -> Result:
        return super().run(
            f"exec nsenter --net=/proc/{self._network.pid}/ns/net bash -c {shlex.quote(script)}"
        )

    def sh(self, script: str) -> str:
        result = self.run(script)
        assert result.code == 0, result.output
        return result.output

    def repair(self, *damaged: str) -> Result:
        operation = repairs.repair_joins(self.config, self.version, IP, damaged)
        while (result := self.launch(operation)).code == ExitCode.STILL_RUNNING:
            pass
        return result

    def restart(self) -> Result:
        operation = repairs.restart_controllers(self.config, LEADER_LEASES)
        return self.launch(replace(operation, script=operation.script.replace("until 45", "until 2")), 55)

    def versions(self) -> dict[str, str]:
        """The resource version of everything that a repair may write."""
        kinds = "configmaps,secrets,roles,rolebindings,clusterroles,clusterrolebindings"
        items = json.loads(self.sh(f"{KUBECTL} get {kinds} -A -o json"))["items"]
        return {f"{i['kind']} {i['metadata']['name']}": i["metadata"]["resourceVersion"] for i in items}

    def config_map(self, name: str) -> dict[str, str]:
        return json.loads(self.sh(f"{KUBECTL} -n kube-system get configmap {name} -o json"))["data"]


def extract_api_server(archive: Path, target: Path) -> None:
    with tarfile.open(archive, "r:gz") as package:
        member = next(member for member in package if member.name.endswith("/kube-apiserver.tar"))
        content = io.BytesIO(package.extractfile(member).read())
    with tarfile.open(fileobj=content) as image:
        for name in json.load(image.extractfile("manifest.json"))[0]["Layers"]:
            with tarfile.open(fileobj=image.extractfile(name)) as layer:
                for member in layer:
                    if member.isfile() and member.name.endswith("/kube-apiserver"):
                        target.write_bytes(layer.extractfile(member).read())
    target.chmod(0o755)


@pytest.fixture(
    scope="module",
    params=[
        pytest.param(OLDEST_VERSION, marks=pytest.mark.machines),
        pytest.param(NEWEST_VERSION, marks=[pytest.mark.machines, pytest.mark.long]),
    ],
)
def master(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Master]:
    """With everything that joins need: the first repair finds all of it missing."""
    folder = tmp_path_factory.mktemp("programs")
    built = build_package(default_cache(), request.param, print)
    for program in ("kubeadm", "kubectl", "etcd"):
        extract_binary(built, program, folder / program)
    extract_api_server(built.archive, folder / "kube-apiserver")
    master = Master(folder)
    try:
        master.sh(_START)
        # Older versions of kubeadm annotate the master's Node.
        node = {"kind": "Node", "apiVersion": "v1", "metadata": {"name": f"{IP}.i-1"}}
        node["metadata"]["labels"] = {"kubernetes.io/hostname": f"{IP}.i-1"}
        master.sh(f"{KUBECTL} create -f - <<<'{json.dumps(node)}'")
        result = master.repair("kubeadm-config", master.kubelet_config)
        assert result.code == 0, result.output
        yield master
    finally:
        master.close()


def changed(before: dict[str, str], after: dict[str, str]) -> set[str]:
    return {name for name in before.keys() | after.keys() if before.get(name) != after.get(name)}


def test_a_joining_machine_gets_every_permission_that_it_needs(master: Master) -> None:
    for request in (
        "get configmaps/kubeadm-config -n kube-system",
        f"get configmaps/{master.kubelet_config} -n kube-system",
        "get nodes",
        "create certificatesigningrequests",
        "create certificatesigningrequests --subresource nodeclient",
    ):
        master.sh(f"{KUBECTL} auth can-i --as machine --as-group {BOOTSTRAP_GROUP} {request}")
    master.sh("kubectl --kubeconfig /etc/kubernetes/admin.conf auth can-i patch nodes")


@pytest.mark.parametrize("data", ['{"ClusterConfiguration": "{junk"}', "null"])
def test_a_damaged_config_map_is_saved_and_written_again_and_the_other_one_stays(
    master: Master, data: str
) -> None:
    intact = master.config_map("kubeadm-config")["ClusterConfiguration"]
    master.sh(
        f"""{KUBECTL} -n kube-system patch configmap kubeadm-config --type merge -p '{{"data": {data}}}'"""
    )
    before = master.versions()
    result = master.repair("kubeadm-config")
    assert result.code == 0, result.output
    assert master.config_map("kubeadm-config")["ClusterConfiguration"] == intact
    assert changed(before, master.versions()) == {"ConfigMap kubeadm-config"}
    (saved,) = repairs.parse_replaced_paths(result.output)
    assert "kind: ClusterConfiguration" not in master.path(saved).read_text(encoding="utf-8")


@pytest.mark.parametrize(
    "deleted",
    [
        "RoleBinding kubeadm:nodes-kubeadm-config",
        "Role kubeadm:nodes-kubeadm-config",
        "ClusterRoleBinding kubeadm:node-autoapprove-bootstrap",
        "ClusterRole system:certificates.k8s.io:certificatesigningrequests:nodeclient",
        "ClusterRole system:node-bootstrapper",
    ],
)
def test_a_missing_permission_is_granted_and_nothing_else_is_written(master: Master, deleted: str) -> None:
    master.sh(f"{KUBECTL} -n kube-system delete {deleted}")
    before = master.versions()
    result = master.repair()
    assert result.code == 0, result.output
    assert changed(before, master.versions()) == {deleted}
    test_a_joining_machine_gets_every_permission_that_it_needs(master)


@pytest.mark.parametrize(
    ("kind", "name"),
    # kubeadm tries for a minute.
    [
        ("role", "kubeadm:nodes-kubeadm-config"),
        pytest.param("configmap", "kubeadm-config", marks=pytest.mark.long),
    ],
)
@pytest.mark.timeout(300)
def test_a_refused_repair_names_the_webhook(master: Master, kind: str, name: str) -> None:
    rule = {"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["CREATE"]}
    webhook = {
        "name": "guard.example.com",
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "clientConfig": {"url": "https://127.0.0.1:1"},
        "rules": [{**rule, "resources": ["roles", "configmaps"]}],
    }
    header = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration"}
    configuration = json.dumps({**header, "metadata": {"name": "guard"}, "webhooks": [webhook]})
    admitted, damaged = f"{KUBECTL} create configmap probe --dry-run=server", [name] * (kind == "configmap")
    master.sh(f"{KUBECTL} create -f - <<<'{configuration}'")
    try:
        master.sh(f"while {admitted}; do :; done; {KUBECTL} -n kube-system delete {kind} {name}")
        result = master.repair(*damaged)
    finally:
        master.sh(f"{KUBECTL} delete validatingwebhookconfiguration guard; until {admitted}; do :; done")
    assert result.code == 1
    (reason,) = [line for line in result.output.splitlines() if line.startswith("ERROR: cannot")]
    assert find_refusal(reason).name == "guard.example.com"
    assert master.repair(*damaged).code == 0


@pytest.fixture
def running(master: Master) -> Master:
    """Controller manager and scheduler run from the manifests that the repair has written."""
    master.sh(f"rm -rf {MANIFESTS} /etc/kubernetes/replaced /run/killed /run/refused /var/log/pods")
    result = master.restart()
    assert result.code == 0, result.output
    return master


def test_missing_manifests_and_kubeconfigs_are_written_again_with_the_clusters_arguments(
    running: Master,
) -> None:
    assert "--kube-api-burst=200" in running.sh(f"cat {MANIFESTS}/kube-controller-manager.yaml")
    running.sh("rm /etc/kubernetes/scheduler.conf")
    assert running.restart().code == 0
    assert "system:kube-scheduler" in running.sh("cat /etc/kubernetes/scheduler.conf")
    assert not running.path("/run/killed").exists()


def test_manifest_is_replaced_only_if_its_component_does_not_start(running: Master) -> None:
    running.sh(f"echo '# --no-such-flag' >>{MANIFESTS}/kube-scheduler.yaml")
    running.sh(f"echo '# edited' >>{MANIFESTS}/kube-controller-manager.yaml")
    result = running.restart()
    assert result.code == 0, result.output
    (saved,) = repairs.parse_replaced_paths(result.output)
    assert "no-such-flag" in running.sh(f"cat {saved}")
    assert "no-such-flag" not in running.sh(f"cat {MANIFESTS}/kube-scheduler.yaml")
    assert "edited" in running.sh(f"cat {MANIFESTS}/kube-controller-manager.yaml")


def test_component_without_a_lease_is_restarted_and_its_error_reported(running: Master) -> None:
    folder = "/var/log/pods/kube-system_kube-controller-manager-n1_uid/kube-controller-manager"
    running.sh(f"touch /run/refused; mkdir -p {folder}")
    running.path(f"{folder}/0.log").write_text(
        "2026-01-01T00:00:00Z stderr F E0101 00:00:00.000000 1 leaderelection.go:436] Failed to update lock: "
        'admission webhook "guard.example.com" denied the request: no\n'
        "2026-01-01T00:00:01Z stderr F I0101 00:00:01.000000 1 serving.go:1] something else\n",
        encoding="utf-8",
    )
    result = running.restart()
    assert result.code == ExitCode.NOT_IN_TIME
    assert find_refusal(result.output.strip().splitlines()[-1]).name == "guard.example.com"
    assert set(running.sh("cat /run/killed").split()) == set(LEADER_LEASES)
    assert not repairs.parse_replaced_paths(result.output)


@pytest.mark.parametrize(
    ("flags", "unelected"),
    [
        (["--leader-elect=true"], False),
        (["--leader-elect=false"], True),
        (["--leader-elect=true", '"--leader-elect=False"'], True),
        (["--leader-elect=false", "--leader-elect=true", "--leader-elect-retry-period=0"], False),
        (["--leader-elect-resource-name=mine"], True),
        (["--leader-elect-resource-name=kube-scheduler", "--leader-elect-resource-lock=leases"], False),
        ([], False),
    ],
)
def test_component_without_the_usual_lease_is_recognized(
    sandbox: Sandbox, flags: list[str], *, unelected: bool
) -> None:
    sandbox.run(f"mkdir -p {MANIFESTS}")
    text = "".join(f"    - {flag}\n" for flag in ("kube-scheduler", *flags))
    sandbox.path(f"{MANIFESTS}/kube-scheduler.yaml").write_text(text, encoding="utf-8")
    result = sandbox.launch(repairs.find_unelected())
    assert result.code == 0, result.output
    assert repairs.parse_unelected(result.output) == ({"kube-scheduler"} if unelected else set())


@pytest.mark.parametrize(
    ("setting", "found"), [("leaderElect: false", {"kube-scheduler"}), ("leaderElect: true", set())]
)
def test_a_scheduler_whose_file_turns_election_off_is_found(sandbox, setting, found):
    sandbox.run("mkdir -p /etc/kubernetes/manifests")
    sandbox.path("/etc/kubernetes/manifests/kube-scheduler.yaml").write_text(
        "    - --config=/etc/scheduler.yaml\n"
    )
    sandbox.path("/etc/scheduler.yaml").write_text(f"leaderElection:\n  {setting}\n")
    assert repairs.parse_unelected(sandbox.launch(repairs.find_unelected()).output) == found
