"""The power fails during and after the steps that build a master and a worker node.

kubeadm, containerd, etcd and the file system are real. The machines are the bare ones of the benchmark.
"""

import os
import subprocess
import sys
import time
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from localcloud.images import default_cache
from tests.abandoned import if_killed
from tests.e2e import bare
from tests.wdrip.nodes.node_ready import wait_node_ready
from tests.wdrip.nodes.volatile_disk import VolatileDisk
from wdrip.nodes import operations
from wdrip.nodes.kubeadm import JoinInput, join_config
from wdrip.nodes.launcher import ExitCode
from wdrip.package import NEWEST_VERSION, OLDEST_VERSION
from wdrip.package.build import build_package
from wdrip.security.bundle import SecretsBundle
from wdrip.security.machine_files import worker_archive

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(1200)]

_SETTINGS = "/etc /usr/local /opt /var/lib/kubelet/pki /var/lib/kubelet/*.{yaml,env} /var/lib/wdrip/identity*"
_LAYERS = "/var/lib/containerd/io.containerd.snapshotter.v1.*/snapshots"

_SLOW_KUBEADM = """#!/bin/bash
/usr/local/bin/kubeadm "$@" || exit
[[ $1 != init && $1 != join ]] || [[ ! -e /run/hangs ]] || { touch /run/hanging; sleep 600; }
"""


class Machine(bare.BareMachine):
    """A machine whose disk can lose its power."""

    def __init__(self, folder, rootfs, number):
        super().__init__(folder / f"m{number}", f"192.168.0.{76 + number}", f"i-bp12a2wcmbrd4383cai{number}")
        self._rootfs, self._mount_point = rootfs, folder / f"disk{number}"
        self._disk = VolatileDisk(folder / f"disk{number}.img", "20G")
        self._power = ExitStack()

    def boot(self):
        self._power.callback(self._disk.await_release)
        self._mount_point.mkdir()
        # This also unmounts the disk in the mount namespaces that other tests have created meanwhile.
        self._power.callback(self._mount_point.rmdir)
        self._power.enter_context(if_killed("sh", "-c", 'umount --lazy "$0" || true', self._mount_point))
        subprocess.run(self._disk.mount_command(self._mount_point).split(), check=True)
        self._power.callback(subprocess.run, ["umount", "--lazy", self._mount_point], check=True)
        self._folder.mkdir()
        for name in ("upper", "work", "containerd", "kubelet", "etcd"):
            (self._mount_point / name).mkdir(exist_ok=True)
            (self._folder / name).symlink_to(self._mount_point / name)
        self._power.enter_context(self.booted(self._rootfs, f"power{os.getpid()}"))

    def close(self):
        self._power.close()

    def sh(self, script):
        done = self.run("bash", "-c", script)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def hand_over(self, name, content):
        url = super().hand_over(name, content)
        self.sh(f"sync /var/tmp/{name}")
        return url

    def cut_power(self, *, keeps_names):
        self._disk.cut_power(self._mount_point, keeps_names=keeps_names)
        self.close()
        self.boot()

    def interrupt(self, operation, condition):
        """Cut the power during the operation, as soon as the shell condition holds."""
        self.sh("touch /run/hangs")
        assert self.launch(operation, wait_seconds=1).returncode == ExitCode.STILL_RUNNING
        self.sh(f"until {condition}; do ((SECONDS < 300)) || exit; sleep 0.05; done")
        self.cut_power(keeps_names=True)

    def check_that_a_power_cut_loses_nothing(self, paths=_SETTINGS):
        # The set-up of the image at its first boot is not wdrip's.
        listing = (
            f"find {paths} -xdev ! -type d -newercm /var/lib/wdrip/first -printf '%p %s %l\\n' 2>/dev/null"
            "; true"
        )
        before = set(self.sh(listing).splitlines())
        self.cut_power(keeps_names=False)
        assert before
        assert before - set(self.sh(listing).splitlines()) == set()


@pytest.fixture
def machines(tmp_path):
    prepare = [sys.executable, "-m", "localcloud.images", "prepare"]
    rootfs = Path(subprocess.check_output(prepare, text=True).splitlines()[-1])
    with closing(Machine(tmp_path, rootfs, 1)) as master, closing(Machine(tmp_path, rootfs, 2)) as worker:
        for machine in (master, worker):
            machine.boot()
            machine.run("install", "-D", "/dev/null", "/var/lib/wdrip/first")
            script = "/usr/local/sbin/kubeadm"
            machine.sh(f"cat >{script} <<'END'\n{_SLOW_KUBEADM}END\nchmod +x {script}; sync -f /etc")
        yield master, worker
    for image in tmp_path.glob("*.img"):
        image.unlink()


@pytest.mark.parametrize("version", [OLDEST_VERSION, NEWEST_VERSION])
def test_a_cluster_is_built_although_the_power_fails_during_and_after_each_step(machines, version):
    master, worker = machines
    package, bundle = build_package(default_cache(), version, print), SecretsBundle.new(bare.TOKEN)

    install = bare.installing(master, package)
    master.interrupt(install, f"(($(find {_LAYERS} -type f -size +1M 2>/dev/null | wc -l) > 2))")
    assert "imported before a power cut" in master.succeed(install)
    assert master.sh(f"find {_LAYERS} -type f -empty -perm -100") == ""
    bare.hand_over_secrets(master, bundle)
    master.succeed(operations.set_endpoint_address(bare.ENDPOINT, master.ip))
    master.succeed(operations.start_first_etcd(master.node.name, master.ip, "uid"))
    master.check_that_a_power_cut_loses_nothing(f"{_SETTINGS} {_LAYERS}")

    init = bare.initialising(master, package)
    master.interrupt(init, "[[ -e /run/hanging ]]")
    assert master.sh("find /etc/kubernetes -type f -empty")
    master.succeed(init)
    master.succeed(operations.configure_pod_network(master.node.name, bare.POD_RANGE, 25))
    master.check_that_a_power_cut_loses_nothing()

    worker.succeed(bare.installing(worker, package, control_plane=False))
    bare.hand_over(worker, worker_archive(bundle, worker.node.name, worker.ip))
    await_kubelet(master, master)
    config = join_config(JoinInput(bare.version_of(package), worker.node, control_plane=False))
    join = operations.join_worker(config, worker.node.name, bare.ENDPOINT, master.ip)
    worker.succeed(operations.configure_pod_network(worker.node.name, bare.POD_RANGE, deadline_seconds=0))
    # kubeadm refuses to join as a Node that is Ready.
    node = f"kubectl --kubeconfig /etc/kubernetes/kubelet.conf get node {worker.node.name}"
    worker.interrupt(join, f"[[ -e /run/hanging && $(sleep 1; {node}) == *' Ready '* ]]")
    worker.succeed(join)
    worker.succeed(operations.configure_pod_network(worker.node.name, bare.POD_RANGE))
    worker.check_that_a_power_cut_loses_nothing()
    await_kubelet(master, worker)
    assert "Ready" in worker.succeed(wait_node_ready(worker.node.name, 120))


def await_kubelet(master, machine):
    """Wait until the API server reaches the machine's kubelet, and that runs kube-proxy."""
    pods = f"/api/v1/nodes/{machine.node.name}/proxy/runningpods/"
    deadline = time.monotonic() + 180
    while (
        "kube-proxy"
        not in (
            seen := master.run("kubectl", "--kubeconfig", "/etc/kubernetes/admin.conf", "get", "--raw", pods)
        ).stdout
    ):
        assert time.monotonic() < deadline, seen
        time.sleep(2)
