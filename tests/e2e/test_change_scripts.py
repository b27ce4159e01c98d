"""The scripts that change a machine in place, on a real machine with its containerd."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from localcloud.images import default_cache
from tests.e2e.bare import REPOSITORY, BareMachine, installing
from wdrip.nodes.change_operations import lift_network_policies, load_images
from wdrip.package import NEWEST_VERSION, OLDEST_VERSION
from wdrip.package.build import build_package
from wdrip.planning.change.addons import addon_tags

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(900)]


@pytest.fixture(scope="module")
def machine(tmp_path_factory):
    """A worker node with the newest package, which has not joined."""
    prepare = [sys.executable, "-m", "localcloud.images", "prepare"]
    image = Path(subprocess.check_output(prepare, text=True).splitlines()[-1])
    machine = BareMachine(tmp_path_factory.mktemp("machines") / "m1", "192.168.0.77", "i-1")
    with machine.booted(image, f"switch{os.getpid()}"):
        package = build_package(default_cache(), NEWEST_VERSION, print)
        machine.succeed(installing(machine, package, control_plane=False))
        yield machine


def test_machine_gets_another_packages_add_on_images_and_kubeadm(machine):
    other = build_package(default_cache(), OLDEST_VERSION, print)
    url = machine.hand_over("other.tar.gz", other.archive)
    operation = load_images(url, other.entry, REPOSITORY, with_kubeadm=True)
    machine.succeed(operation)

    for name, tag in addon_tags(other.entry).items():
        found = machine.run("crictl", "inspecti", f"{REPOSITORY}/{name}:{tag}")
        assert '"pinned": true' in found.stdout, found.stdout[-2000:] + found.stderr
    assert OLDEST_VERSION in machine.run("kubeadm", "version", "--output", "short").stdout
    assert NEWEST_VERSION in machine.run("kubelet", "--version").stdout
    assert "this machine has" in machine.succeed(operation)


def test_network_policy_rules_are_disabled_and_other_rules_stay(machine):
    # It has the same packet filter tools as the add-on's image.
    image = f"wdrip.local/kube-proxy:v{NEWEST_VERSION}"
    chains = ("KUBE-ROUTER-FORWARD", "OTHER")
    for chain in chains:
        assert machine.run("sh", "-ec", f"iptables -N {chain}; iptables -A {chain} -j DROP").returncode == 0

    machine.succeed(lift_network_policies(image))

    assert [chain for chain in chains if "DROP" in machine.run("iptables", "-S", chain).stdout] == ["OTHER"]
