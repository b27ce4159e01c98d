"""Joins: through which address, and what they say when they cannot succeed."""

from dataclasses import replace

import pytest

from tests.wdrip.nodes.kubeadm_arguments import GIVEN
from tests.wdrip.nodes.sandbox import Sandbox
from wdrip.models.base.refusal import find_refusal
from wdrip.nodes.kubeadm import JoinInput, join_config
from wdrip.nodes.operations import join_control_plane, join_worker

BALANCER, OWN = "192.168.0.1", "192.168.0.77"
JOIN = join_control_plane("kind: JoinConfiguration\n", "n1", "api.wdrip", BALANCER, OWN)

_NOTES_ADDRESS = "#!/bin/bash\necho \"${0##*/} $(awk '/api.wdrip/ { print $1 }' /etc/hosts)\" >>/run/calls\n"


@pytest.fixture
def machine(sandbox: Sandbox) -> Sandbox:
    """With its secrets, and programs that note where the API server's name leads."""
    sandbox.run("mkdir -p /etc/kubernetes/pki /etc/wdrip")
    for file in ("kubernetes/pki/ca.crt", "wdrip/bootstrap.crt", "wdrip/bootstrap.key"):
        sandbox.path(f"/etc/{file}").write_text("pem", encoding="ascii")
    for program in ("kubeadm", "kubectl"):
        sandbox.program(program, _NOTES_ADDRESS)
    return sandbox


def calls(machine: Sandbox) -> list[str]:
    """Join; each program that ran, with the address."""
    result = machine.launch(JOIN)
    assert result.code == 0, result.output
    return machine.path("/run/calls").read_text(encoding="ascii").splitlines()


def test_it_uses_its_own_api_server_however_long_that_takes_to_start(machine: Sandbox) -> None:
    made = calls(machine)
    assert made[made.index(f"kubeadm {BALANCER}") + 1 :] == [f"kubectl {OWN}"] * 2


def test_another_attempt_goes_through_its_own_api_server_when_that_is_ready(machine: Sandbox) -> None:
    machine.run("touch /etc/kubernetes/kubelet.conf")
    assert f"kubeadm {OWN}" in calls(machine)


WORKER = join_worker("kind: JoinConfiguration\n", "n1", "api.wdrip", BALANCER)


@pytest.mark.parametrize(
    ("mode", "kernel", "version", "lacks"),
    [
        ("nftables", "5.10.134", "v1.37.3", "nftables needs kernel 5.13, this is 5.10"),
        ("ipvs", "6.1.0", "v1.37.3", "this kernel has no IP_VS"),
        ("ipvs", "6.1.0", "v1.20.2", ""),
        ("iptables", "5.10.134", "v1.37.3", ""),
        ("nftables", "6.1.0", "v1.37.3", ""),
    ],
)
def test_a_machine_that_cannot_run_the_mode_of_kube_proxy_does_not_join(
    machine, mode, kernel, version, lacks
):
    config = rf'{{"data":{{"config.conf":"kind: KubeProxyConfiguration\nmode: {mode}\nnftables:\n"}}}}'
    machine.program("kubectl", f"#!/bin/bash\necho '{config}'\n")
    machine.program("uname", f"#!/bin/bash\necho {kernel}\n")
    machine.program("kubeadm", f"#!/bin/bash\necho {version}\n[[ $1 != join ]] || touch /run/joined\n")
    result = machine.launch(WORKER)
    assert (result.code == 0, machine.path("/run/joined").exists()) == (not lacks, not lacks), result.output
    assert lacks in result.output


def test_a_join_whose_kubelet_is_refused_ends_with_the_refusal_and_does_not_wait_for_kubeadm(machine):
    line = (
        r'E1225 10:00:00.000000 7 kubelet_node_status.go:107] "Unable to register node with API server" '
        r'err="admission webhook \"guard.example.com\" denied the request: no new Nodes" node="n1"'
    )
    machine.program("journalctl", f"#!/bin/bash\necho '{line}'\n")
    machine.program("kubectl", "#!/bin/bash\nexit 1\n")
    machine.program("kubeadm", "#!/bin/bash\nexec sleep 300\n")
    impatient = replace(WORKER, script=WORKER.script.replace("refused_seconds=45", "refused_seconds=1"))
    result = machine.launch(impatient)
    assert result.code == 1, result.output
    assert find_refusal(result.output.splitlines()[-1]).name == "guard.example.com"


@pytest.mark.parametrize(
    ("line", "is_final"),
    [
        ('Error: invalid argument "many" for "--max-requests-inflight" flag: invalid syntax', True),
        ('E1225 10:00:00.000000 1 run.go:72] "command failed" err="--goaway-chance can not be less"', True),
        ('E1225 10:00:00.000000 1 run.go:72] "command failed" err="dial api.a--b.wdrip: timeout"', False),
    ],
)
def test_a_join_does_not_wait_for_a_component_that_rejects_an_argument(machine, line, is_final):
    folder = "/var/log/pods/kube-system_kube-apiserver-n1_uid/kube-apiserver"
    assert machine.run(f"mount -t tmpfs logs /var/log && mkdir -p {folder}").code == 0
    machine.path(f"{folder}/0.log").write_text(f"2026-01-01T00:00:00Z stderr F {line}\n", encoding="ascii")
    machine.program("kubeadm", f"#!/bin/bash\n[[ $1 != join ]] || exec sleep {300 if is_final else 1}\n")
    impatient = replace(JOIN, script=JOIN.script.replace("refused_seconds=45", "refused_seconds=0"))
    result = machine.launch(impatient)
    assert (result.code, line[-20:] in result.output) == (is_final, is_final), result.output


@pytest.mark.parametrize("status", ["ok", "error"])
def test_a_machine_whose_containerd_has_no_cri_does_not_join_and_names_the_files(machine, status):
    machine.program("ctr", f"#!/bin/bash\necho 'io.containerd.cri.v1 images - {status}'\n")
    line = 'msg="failed to load plugin" error="mirrors cannot be set" id=io.containerd.cri.v1.images'
    machine.program("journalctl", f"#!/bin/bash\necho '{line}'\n")
    machine.run("mkdir -p /etc/containerd/conf.d && touch /etc/containerd/conf.d/mirrors.toml")
    result = machine.launch(WORKER)
    named = "mirrors cannot be set" in result.output and "conf.d/mirrors.toml" in result.output
    assert (result.code, named) == ((0, False) if status == "ok" else (1, True)), result.output


@pytest.mark.parametrize(
    ("server", "curl", "is_ready", "restarts"),
    [
        (OWN, "echo 200", True, 1),
        (OWN, "echo 401", False, 0),
        (OWN, "echo 000; exit 35", True, 1),
        (OWN, "echo 000; exit 7", True, 0),
        (OWN, "echo 500", True, 0),
        ("api.wdrip", "echo 200", True, 0),
    ],
)
def test_a_kubelet_that_uses_its_own_api_server_is_restarted_once_that_is_ready(
    machine, server, curl, is_ready, restarts
):
    """kubeadm outlasts two more polls and then fails, so the API server never changes its state."""
    kubeadm = f"""#!/bin/bash
[[ $1 == join ]] || exit 0
echo 'server: https://{server}:6443' >/etc/kubernetes/kubelet.conf
until (($(grep -c 'restart kubelet' /run/calls) >= {restarts} || SECONDS > 20)); do sleep 0.1; done
sleep 2.5
echo 'error: the end'
exit 1
"""
    machine.program("kubeadm", kubeadm)
    machine.program("curl", f"#!/bin/bash\n{curl}\n")
    machine.program("kubectl", f"#!/bin/bash\n{str(is_ready).lower()}\n")
    systemctl = machine.path("/usr/local/sbin/systemctl").read_text()
    machine.program("systemctl", systemctl.replace("\n", '\necho "$*" >>/run/calls\n', 1))
    assert "kubeadm join failed" in machine.launch(JOIN).output
    assert machine.path("/run/calls").read_text().count("restart kubelet") == restarts


@pytest.mark.parametrize(
    ("version", "error", "short_timeouts", "code"),
    [
        ("v1.37.3", "", ["0"], 0),
        ("v1.20.2", "Abort reading the cluster-info ConfigMap", ["1", "0"], 0),
        ("v1.20.2", "error: anything else", ["1"], 1),
    ],
)
def test_an_old_kubeadm_waits_for_its_discovery_only_after_a_failed_request(
    machine, version, error, short_timeouts, code
):
    fails_if_short = f"""! grep -c '^  timeout: 1ms' "${{!#}}" >>/run/short || ! echo '{error}'"""
    machine.program("kubeadm", f"#!/bin/bash\n[[ $1 != join ]] || {fails_if_short}\n")
    config = join_config(JoinInput(version, GIVEN.node, control_plane=False))
    assert machine.launch(join_worker(config, "n1", "api.wdrip", BALANCER)).code == code
    assert machine.path("/run/short").read_text().split() == short_timeouts
