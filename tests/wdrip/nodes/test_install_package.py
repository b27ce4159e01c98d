"""The kubelet and containerd settings for each kind of machine, with stand-in binaries."""

import tomllib
from dataclasses import replace
from typing import Any

import pytest
import yaml

from tests.wdrip.nodes.installed_package import DNS, OLD, TODAY, install
from tests.wdrip.nodes.sandbox import Sandbox
from wdrip.nodes import operations
from wdrip.nodes.operations import install_package


@pytest.fixture
def machine(sandbox: Sandbox, monkeypatch: pytest.MonkeyPatch) -> Sandbox:
    """A machine whose boot preparations are left out: they would reach the host's control groups."""
    monkeypatch.setattr(operations, "render_standalone", lambda _: "#!/bin/bash\n")
    return sandbox


def settings(machine: Sandbox) -> dict[str, Any]:
    """The kubelet's settings of this machine."""
    found: dict[str, Any] = yaml.safe_load(machine.path("/etc/wdrip/kubelet.d/machine.conf").read_text())
    found.pop("failSwapOn", None)
    return found


KIND = {"apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration"}
BELOW_ITS_OWN = {"cgroupRoot": "/wdrip-0123456789ab", "enforceNodeAllocatable": ["none"]}


@pytest.mark.parametrize(
    ("groups", "container", "expected"),
    [
        ("tmpfs", True, {"cgroupDriver": "cgroupfs", "failCgroupV1": False, **BELOW_ITS_OWN}),
        ("tmpfs", False, {"cgroupDriver": "systemd", "failCgroupV1": False}),
        ("cgroup2fs", False, {"cgroupDriver": "cgroupfs", **BELOW_ITS_OWN}),
    ],
)
def test_current_kubelet_is_configured_for_the_machines_cgroups(
    machine: Sandbox, groups: str, container: bool, expected: dict[str, Any]
) -> None:
    # Version 2 without delegation: no scope of systemd gets its controllers.
    machine.program(
        "systemd-run",
        machine.path("/usr/local/sbin/systemd-run")
        .read_text()
        .replace("#!/bin/bash\n", "#!/bin/bash\n[[ $* != *--scope* ]] || exit 1\n"),
    )
    log = install(machine, TODAY, groups, container=container)
    assert settings(machine) == {**KIND, **expected}
    flags = machine.path("/etc/wdrip/kubelet.env").read_text()
    assert flags == "KUBELET_EXTRA_ARGS=--config-dir=/etc/wdrip/kubelet.d\n"
    root = expected.get("cgroupRoot", "")
    assert machine.path("/etc/wdrip/cgroup-root").read_text() == f"{root}\n"
    version = 2 if groups == "cgroup2fs" else 1
    assert (
        f"control groups: version {version}, driver {expected['cgroupDriver']}, pods below {root or '/'}"
        in log
    )


def test_an_older_kubelet_gets_the_same_as_flags(machine: Sandbox) -> None:
    install(machine, OLD, "tmpfs", container=True)
    assert not machine.path("/etc/wdrip/kubelet.d").exists()
    flags = machine.path("/etc/wdrip/kubelet.env").read_text().strip().partition("=")[2].split()
    assert [flag for flag in flags if "swap" not in flag] == [
        "--cgroup-driver=cgroupfs",
        "--cgroup-root=/wdrip-0123456789ab",
        "--enforce-node-allocatable=none",
    ]


@pytest.mark.parametrize(
    ("programs", "version", "images", "runtime"),
    [
        (OLD, 2, "io.containerd.grpc.v1.cri", "io.containerd.grpc.v1.cri"),
        (TODAY, 3, "io.containerd.cri.v1.images", "io.containerd.cri.v1.runtime"),
    ],
)
def test_containerd_settings_match_its_version(
    machine: Sandbox, programs: tuple[str, str], version: int, images: str, runtime: str
) -> None:
    install(machine, programs, "tmpfs", container=True)
    config = tomllib.loads(machine.path("/etc/containerd/config.toml").read_text())
    assert config["version"] == version
    plugins = config["plugins"]
    sandbox = (
        plugins[images]["sandbox_image"] if version == 2 else plugins[images]["pinned_images"]["sandbox"]
    )
    assert sandbox == "registry.example/acs/pause:3.10.2"
    assert plugins[images]["registry"] == {"config_path": "/etc/containerd/certs.d"}
    assert plugins[runtime]["containerd"]["runtimes"]["runc"]["options"] == {"SystemdCgroup": False}
    folders = plugins[runtime]["cni"]
    assert folders.get("bin_dir", folders.get("bin_dirs")) in ("/opt/cni/bin", ["/opt/cni/bin"])


def test_the_images_have_the_clusters_names_and_are_never_removed_to_save_space(machine: Sandbox) -> None:
    install(machine, TODAY, "tmpfs", container=True)
    calls = machine.path("/run/calls").read_text().splitlines()
    assert f"--namespace k8s.io images label {DNS} io.cri-containerd.pinned=pinned" in calls
    assert f"--namespace k8s.io images tag --force {DNS} registry.example/acs/coredns:v1.14.6" in calls


def test_each_image_is_imported_whole_wherever_the_package_has_it(machine: Sandbox) -> None:
    install(machine, TODAY, "tmpfs", container=True)
    imported = machine.path("/run/imported").read_text().splitlines()
    assert sorted(imported) == ["after.tar 10000000", "before.tar 5", "pause.tar 10240"]


def test_a_machine_names_all_that_its_image_lacks_before_it_downloads(machine: Sandbox) -> None:
    machine.program("uname", "#!/bin/bash\necho 3.10.0-1160.el7.x86_64\n")
    operation = install_package("file:///none", "0" * 64, "v1.37.3", "registry.example/acs")
    hide = 'command() { [[ $2 != ip && $2 != iptables ]] && builtin command "$@"; }\n'
    result = machine.launch(replace(operation, script=hide + operation.script))
    assert result.code == 1
    assert "image lacks ip, kernel 4.19 for Kubernetes v1.37.3 (it has 3.10)" in result.output
    assert "fetching" not in result.output


@pytest.mark.parametrize("mode", ["w", "w:gz"])
def test_worker_node_installs_its_part_or_the_whole_package_without_etcd(machine: Sandbox, mode: str) -> None:
    log = install(machine, TODAY, "tmpfs", container=True, mode=mode, control_plane=False)
    assert len(machine.path("/run/imported").read_text().splitlines()) == 3
    assert "installed: " in log
    assert "etcd" not in log


def test_the_package_is_unpacked_on_an_image_without_perl(machine: Sandbox) -> None:
    machine.program("perl", "#!/bin/bash\nexit 2\n")
    install(machine, TODAY, "tmpfs", container=True)
    assert "after.tar 10000000" in machine.path("/run/imported").read_text().splitlines()
