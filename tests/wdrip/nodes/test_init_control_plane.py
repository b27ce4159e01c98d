"""`kubeadm init` on a machine, with programs of the test in kubeadm's place."""

from pathlib import Path

import pytest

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


def test_n2_on_restored_data_kubeadm_leaves_add_ons_and_kubelet_settings_alone(machine: Sandbox) -> None:
    machine.program("kubectl", '#!/bin/bash\necho "$*" >>/run/kubectl\n')
    result = machine.launch(operations.init_control_plane(_CONFIG, "n1", restored=True))
    assert result.code == 0, result.output
    assert skipped(machine) == "addon,upload-config/kubelet"
    # The rest of that phase is done all the same.
    said = machine.path("/run/kubectl").read_text(encoding="utf-8")
    assert "annotate node n1 --overwrite kubeadm.alpha.kubernetes.io/cri-socket=unix:///run/c.sock\n" in said
    assert "patch" not in said
    # What runs is the backup's, so nothing is said of what was asked for.
    assert "asked" not in result.output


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
def test_kube_proxy_gets_a_mode_in_which_it_can_work_here(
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


def test_a_restored_cluster_keeps_the_mode_of_its_kube_proxy(machine: Sandbox) -> None:
    machine.program("ctr", _CTR.format(probe=_NFT_ACCEPTS))
    result = machine.launch(
        operations.init_control_plane(_CONFIG.replace("iptables", "ipvs"), "n1", restored=True)
    )
    assert result.code == 0, result.output
    assert not machine.path("/run/probe").exists()
