"""`kubeadm init` on a machine, with programs of the test in kubeadm's place."""

from pathlib import Path

import pytest
import yaml

from tests.wdrip.nodes.sandbox import Sandbox
from wdrip.nodes import operations

_INIT = "kind: InitConfiguration\nnodeRegistration:\n  criSocket: unix:///run/c.sock\n"
_CONFIG = f"{_INIT}---\nkind: KubeProxyConfiguration\nmode: iptables\n"
_KUBEADM = """#!/bin/bash
case $1 in
version) echo {version} ;;
init) echo "$*" >/run/kubeadm; cp "$3" /run/kubeadm.yaml ;;
esac
"""
_NFT_ACCEPTS, _NFT_REFUSES = "exit 0", "echo Error: No such file or directory; exit 1"
_CTR = """#!/bin/bash
if [[ $3 == run ]]; then echo "$*" >/run/probe; {probe}; else echo wdrip.local/kube-proxy:v1.37.3; fi
"""


@pytest.fixture
def machine(sandbox: Sandbox) -> Sandbox:
    """A machine with its secrets and an image of CoreDNS."""
    sandbox.path("/etc/wdrip").mkdir()
    sandbox.path("/etc/wdrip/bootstrap-token").write_text("abcdef.0123456789abcdef\n", encoding="ascii")
    sandbox.program("kubeadm", _KUBEADM.format(version="v1.37.3"))
    sandbox.program("kubectl", "#!/bin/bash\n")
    sandbox.program("crictl", "#!/bin/bash\n")
    sandbox.program("ctr", "#!/bin/bash\necho wdrip.local/coredns:1.7.0\n")
    return sandbox


def skipped(machine: Sandbox) -> str:
    """What kubeadm leaves out."""
    return machine.path("/run/kubeadm").read_text(encoding="utf-8").split("--skip-phases")[1].strip()


def test_the_token_that_kubeadm_creates_expires_at_once(machine: Sandbox) -> None:
    assert machine.launch(operations.init_control_plane(_CONFIG, "n1")).code == 0
    init, _proxy = yaml.safe_load_all(machine.path("/run/kubeadm.yaml").read_text(encoding="utf-8"))
    assert init["bootstrapTokens"] == [{"token": "abcdef.0123456789abcdef", "ttl": "1s"}]


def test_a_new_cluster_gets_the_add_ons_that_the_package_holds(machine: Sandbox) -> None:
    operation = operations.init_control_plane(_CONFIG, "n1")
    result = machine.launch(operation)
    assert (result.code, skipped(machine)) == (0, "")
    assert "kube-proxy: asked iptables, actual iptables" in result.output
    machine.program("ctr", "#!/bin/bash\necho wdrip.local/pause:3.2\n")
    other = operations.init_control_plane(_CONFIG + "# again\n", "n1")
    assert machine.launch(other).code == 0
    assert skipped(machine) == "addon/coredns"


@pytest.mark.parametrize(
    ("asked", "version", "probe", "actual", "why"),
    [
        ("ipvs", "v1.37.3", _NFT_ACCEPTS, "nftables", " (this kernel has no IP_VS)"),
        (
            "ipvs",
            "v1.37.3",
            _NFT_REFUSES,
            "iptables",
            " (this kernel has no IP_VS, nftables lacks what kube-proxy needs)",
        ),
        (
            "ipvs",
            "v1.20.2",
            _NFT_ACCEPTS,
            "iptables",
            " (this kernel has no IP_VS, kube-proxy has nftables since 1.33)",
        ),
        ("nftables", "v1.37.3", _NFT_ACCEPTS, "nftables", ""),
        ("nftables", "v1.37.3", _NFT_REFUSES, "iptables", " (nftables lacks what kube-proxy needs)"),
        ("iptables", "v1.37.3", _NFT_ACCEPTS, "iptables", ""),
    ],
)
def test_kube_proxy_gets_a_mode_that_works_on_the_machine(
    machine: Sandbox, asked: str, version: str, probe: str, actual: str, why: str
) -> None:
    assert not Path("/proc/net/ip_vs").exists()
    machine.program("kubeadm", _KUBEADM.format(version=version))
    machine.program("ctr", _CTR.format(probe=probe))
    config = _CONFIG.replace("iptables", asked)
    result = machine.launch(operations.init_control_plane(config, "n1"))
    assert result.code == 0, result.output
    assert f"kube-proxy: asked {asked}, actual {actual}{why}\n" in result.output
    assert f"mode: {actual}\n" in machine.path("/run/kubeadm.yaml").read_text(encoding="utf-8")


@pytest.mark.parametrize(
    ("asked", "kernel", "actual"),
    [
        ("nftables", "5.10.134-19.al8.x86_64", "iptables"),
        ("ipvs", "5.10.134-19.al8.x86_64", "iptables"),
        ("nftables", "3.10.0-1160.el7.x86_64", "iptables"),
        ("nftables", "5.13.0", "nftables"),
        ("nftables", "6.1-custom", "nftables"),
    ],
)
def test_nftables_needs_the_kernel_version_that_kube_proxy_asks_for(machine, asked, kernel, actual):
    machine.program("ctr", _CTR.format(probe=_NFT_ACCEPTS))
    machine.program("uname", f"#!/bin/bash\necho {kernel}\n")
    result = machine.launch(operations.init_control_plane(_CONFIG.replace("iptables", asked), "n1"))
    assert result.code == 0, result.output
    assert f"mode: {actual}\n" in machine.path("/run/kubeadm.yaml").read_text(encoding="utf-8")
    assert ("nftables needs kernel 5.13" in result.output) == (actual == "iptables")


@pytest.mark.parametrize(
    ("kubeadm", "kubelet", "reason"),
    [
        (
            "error execution phase bootstrap-token: quota exceeded\nTo see the stack trace of this error",
            "I1225 10:00:00.000000 1 kubelet.go:1] all is well",
            "error execution phase bootstrap-token: quota exceeded",
        ),
        (
            "\t[ERROR NumCPU]: 1 is less than 2\nerror: preflight failed",
            "",
            "[ERROR NumCPU]: 1 is less than 2",
        ),
        (
            "error execution phase wait-control-plane: timed out",
            'E1225 10:00:00.000000 1 run.go:72] "command failed" err="unknown feature gate X"',
            'kubelet: "command failed" err="unknown feature gate X"',
        ),
        pytest.param(
            'error execution phase mark-control-plane: admission webhook "g" denied the request: no',
            'E1225 10:00:00.000000 1 run.go:72] "command failed" err="containerd is not running yet"',
            'error execution phase mark-control-plane: admission webhook "g" denied the request: no',
            id="a refusal outranks an earlier exit",
        ),
    ],
)
def test_failure_reports_the_failing_components_own_error(machine, kubeadm, kubelet, reason):
    machine.program(
        "kubeadm", f"#!/bin/bash\n[[ $1 == init ]] || exit 0\ncat <<'END'\n{kubeadm}\nEND\nexit 1\n"
    )
    machine.program("journalctl", f"#!/bin/bash\necho '{kubelet}'\n")
    result = machine.launch(operations.init_control_plane(_CONFIG, "n1"))
    assert result.code == 1
    assert result.output.splitlines()[-1].split() == f"ERROR: kubeadm init failed: {reason}".split()


@pytest.mark.parametrize(("version", "patches"), [("v1beta2", False), ("v1beta4", True)])
def test_a_current_kubeadm_creates_coredns_with_the_quick_probe(machine, version, patches):
    config = f"apiVersion: kubeadm.k8s.io/{version}\n{_CONFIG}"
    assert machine.launch(operations.init_control_plane(config, "n1")).code == 0
    assert ("\npatches: {directory: " in machine.path("/run/kubeadm.yaml").read_text()) == patches
