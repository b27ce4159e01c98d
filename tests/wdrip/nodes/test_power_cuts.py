"""Success means that it is on disk, and a script that a power cut has interrupted succeeds the next time.

The file system is real. Small programs play kubeadm and containerd, and sync as little as those do;
tests/e2e/test_power_cuts.py has the real ones.
"""

import hashlib
import io
import subprocess
import tarfile
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from uuid import uuid4

import pytest

from tests.wdrip.nodes.addon_package import IMAGE, package
from tests.wdrip.nodes.installed_package import TODAY, install
from tests.wdrip.nodes.proxy_image import LAYOUTS, hide_hosts_iptables, install_from
from tests.wdrip.nodes.sandbox import Sandbox
from tests.wdrip.nodes.volatile_disk import VolatileDisk
from wdrip.models.config.node_setup import Setup
from wdrip.models.config.registries import Registry
from wdrip.nodes import etcd_operations, node_setup, operations, recovery_operations, repair_operations
from wdrip.nodes.launcher import ExitCode, NodeOperation, launch, render
from wdrip.nodes.recorder_operations import install_recorder
from wdrip.nodes.registries import configure_registries
from wdrip.security.bundle import SecretsBundle
from wdrip.security.machine_files import encrypt_for_machine, master_archive

pytestmark = pytest.mark.slow

IP, ENDPOINT, CONFIG = "192.168.0.77", "api.wdrip", "kind: InitConfiguration\nmode: iptables\n"
SNAPSHOTS = "/var/lib/containerd/io.containerd.snapshotter.v1.overlayfs/snapshots"

_DIE = "[[ ! -e /run/fails ]] || kill -KILL -- -$(cat /run/units/wdrip-*.service.pid)"
"""Ends the unit at once in the run that the power cut interrupts."""

_KUBEADM = f"""#!/bin/bash
[[ $1 != version ]] || exec echo v1.37.3
[[ $1 != config ]] || exit 0
cd /etc/kubernetes
# Unlike the real phases, of which some run in parallel, these all write the same files.
exec 7>/run/kubeadm.lock && flock 7
for file in {{admin,kubelet}}.conf pki/apiserver.{{crt,key}} /var/lib/kubelet/pki/kubelet-client-1.pem; do
    [[ -s $file || ! -e $file ]] || {{ echo "error: cannot load $file"; exit 1; }}
    [[ $1 != certs || $file != *kubelet* ]] || continue
    mkdir -p "$(dirname "$file")" && echo "made by kubeadm $1" >"$file"
done
[[ $2 == phase && $3 != control-plane || $1 == certs ]] ||
    install -D /dev/stdin manifests/kube-apiserver.yaml <<<manifest
[[ $2 == phase && $3 != kubelet-start || $1 == certs ]] || echo settings >/var/lib/kubelet/config.yaml
[[ $2 == phase && $3 != kubelet-start ]] || {_DIE}
"""

_CTR = f"""#!/bin/bash
case $3-$4 in
images-import)
    [[ ${{!#}} != - ]] || cat >/dev/null
    # It does not unpack a layer that it knows.
    mkdir -p {SNAPSHOTS} && mkdir {SNAPSHOTS}/1 2>/dev/null || exit 0
    echo binary >{SNAPSHOTS}/1/file
    {_DIE} ;;
images-list) [[ $5 == --quiet ]] || printf '%s type sha256:1\\n' {IMAGE} wdrip.local/coredns:1 ;;
images-remove) touch /run/unreferenced ;;
leases-list) echo lease ;;
leases-delete) [[ ! -e /run/unreferenced ]] || rm -rf {SNAPSHOTS}/1 ;;
esac
"""


class Machine(Sandbox):
    """A sandbox whose files are on a disk that can lose its power."""

    def __init__(self, folder):
        self._disk = VolatileDisk(folder / "disk", "128M")
        self._boot(folder)

    def _boot(self, folder):
        mounts = f"""
            mkdir /mnt/disk && {self._disk.mount_command("/mnt/disk")}
            for name in etc usr var; do
                mkdir -p /mnt/$name /mnt/disk/$name && mount --bind /mnt/disk/$name /mnt/$name
            done
            echo {uuid4()} >/mnt/boot && mount --bind /mnt/boot /proc/sys/kernel/random/boot_id
        """
        super().__init__(folder, mounts)

    def sync(self):
        assert self.run("sync --file-system /mnt/disk").code == 0

    def cut_power(self, *, keeps_names):
        systemctl = self.path("/usr/local/sbin/systemctl").read_text()
        self._disk.cut_power(self.path("/mnt/disk"), keeps_names=keeps_names)
        self.close()
        self._disk.await_release()
        self._boot(self.folder)
        self.program("systemctl", systemctl)

    def contents(self):
        """The hash of each file that is neither temporary nor the test's own; None for an empty one."""
        temporary = ("/var/lib/wdrip/operations/", "/var/lib/wdrip/package/", "/usr/local/sbin/")
        files = {name: self.path(name) for name in self.written() if not name.startswith(temporary)}
        return {
            name: hashlib.sha256(file.read_bytes()).hexdigest() if file.stat().st_size else None
            for name, file in files.items()
            if file.is_file()
        }


@pytest.fixture
def machine(tmp_path, monkeypatch, without_boot_preparations):
    monkeypatch.setattr("tests.wdrip.nodes.installed_package.CTR", _CTR)
    with closing(Machine(tmp_path)) as machine:
        for name, text in {"kubeadm": _KUBEADM, "ctr": _CTR, "kubectl": "#!/bin/bash\n"}.items():
            machine.program(name, text)
        put(machine, "/etc/hosts", "127.0.0.1 localhost\n")
        for name in ("kubernetes/pki/ca.crt", "wdrip/bootstrap.crt", "wdrip/bootstrap.key"):
            put(machine, f"/etc/{name}", "pem\n")
        put(machine, "/etc/wdrip/bootstrap-token", "abcdef.0123456789abcdef\n")
        yield machine


def put(machine, name, text):
    machine.path(name).parent.mkdir(parents=True, exist_ok=True)
    machine.path(name).write_text(text)


def succeed(machine, operation):
    result = machine.launch(operation)
    assert result.code == 0, result.output
    assert "wdrip-setup failed" not in result.output
    return result.output


def secrets(machine):
    certificate = operations.parse_certificate(succeed(machine, operations.prepare_identity("m1")))
    archive = master_archive(SecretsBundle.new("abcdef.0123456789abcdef"), "m1", IP)
    (machine.folder / "transit").write_bytes(encrypt_for_machine(archive, certificate))
    digest = hashlib.sha256(archive).hexdigest()
    return operations.receive_secrets(f"file://{machine.folder}/transit", digest)


def installation(machine):
    launched = []
    machine.launch = lambda operation: launched.append(operation) or machine.run("true")
    install(machine, TODAY, "tmpfs", container=True)
    del machine.launch
    return launched[0]


def other_images(machine, images="coredns:1", kubeadm="v1.38.0"):
    archive = machine.folder / "other.tar"
    with tarfile.open(archive, "w") as tar:
        for name in ("images/coredns.tar", "bin/kubeadm"):
            member = tarfile.TarInfo(name)
            member.size = 4
            tar.addfile(member, io.BytesIO(b"true"))
    parameters = {"IMAGES": images, "IMAGE_REPOSITORY": "acs", "KUBEADM": kubeadm}
    parameters["SHA256"] = hashlib.sha256(archive.read_bytes()).hexdigest()
    return render("load-images", parameters, parts=("fetch", "snapshotter"), url=f"file://{archive}")


def renewal(machine):
    machine.program("openssl", "#!/bin/bash\n")
    assert machine.run("kubeadm init").code == 0
    return operations.renew_certificates()


def setup(machine, commands=("echo driver >/usr/local/driver", f"echo agent >/etc/agent; {_DIE}")):
    section = {"files": [{"path": "/etc/own/file", "content": "text"}], "preKubeadmCommands": commands}
    for name, content in node_setup.setup_files("1", {"all": Setup.model_validate(section)}, "key").items():
        put(machine, f"/{name}", content or "\n")
    return node_setup.run_before_join("1", 60, 60)


def restored(machine):
    # The test's `systemctl` says that the private API server is running.
    put(machine, "/etc/kubernetes/manifests/users-own.yaml", "pod")
    put(machine, "/var/lib/kubelet/pki/kubelet-client-current.pem", "pem")
    data = "echo '    client-key-data: a2V5' >>kubelet.conf\n"
    machine.program("kubeadm", _KUBEADM.replace("done\n", f"done\n{data}", 1))
    return recovery_operations.prepare_restored(CONFIG, "m1", ENDPOINT)


def disks(machine):
    """A file plays the disk. An interrupted mkfs has written all but the superblock."""
    device = machine.folder / "data"
    subprocess.run(["truncate", "--size", "16M", device], check=True)
    erase = f"[[ ! -e /run/fails ]] || dd if=/dev/zero of={device} bs=4096 count=1 conv=notrunc"
    machine.program("mkfs.ext4", f'#!/bin/bash\n/sbin/mkfs.ext4 "$@"\n{erase}\n{_DIE}\n')
    operation = operations.prepare_disks([("d-1", "/mnt/data", False)])
    script = operation.script.replace("find_device() {\n", f"find_device() {{\necho {device}; return\n")
    return replace(operation, script=script)


STEPS = {
    "identity": lambda _: operations.prepare_identity("m1"),
    "disks": disks,
    "secrets": secrets,
    "registries": lambda _: configure_registries([Registry(host="hub.test", mirrors=["https://m.test"])]),
    "package": installation,
    "add-on": lambda machine: operations.install_addon(*package(machine.folder), IMAGE),
    "other images": other_images,
    "set-up": setup,
    "endpoint": lambda _: operations.set_endpoint_address(ENDPOINT, IP),
    "init": lambda _: operations.init_control_plane(CONFIG, "m1"),
    "join": lambda _: operations.join_worker(CONFIG, "m1", ENDPOINT, IP),
    "pod network": lambda _: operations.configure_pod_network("m1", "172.16.0.0/16", deadline_seconds=0),
    "recorder": lambda _: install_recorder(),
    "renewal": renewal,
    "recovery": restored,
    "leave": lambda _: operations.leave_cluster(),
}
EACH_STEP = pytest.mark.parametrize("step", STEPS.values(), ids=STEPS)


@EACH_STEP
def test_a_power_cut_after_a_success_loses_nothing(machine, step):
    operation = step(machine)
    machine.sync()
    before = machine.contents()
    output = succeed(machine, operation)
    after = machine.contents()
    assert after != before
    machine.cut_power(keeps_names=False)
    assert machine.contents() == after
    if operation.caches_success:
        assert (succeed(machine, operation), machine.starts(operation)) == (output, 0)


def test_the_packages_iptables_outlives_a_power_cut(machine):
    machine.sync()
    install_from(machine, LAYOUTS["debian"])
    machine.cut_power(keeps_names=False)
    hide_hosts_iptables(machine)
    assert machine.run("iptables").output == "nft iptables\n"


def interrupt(machine, operation):
    """Cut the power in the first program that plays along, or else as the script ends. Return the operation
    to launch again."""
    operation = replace(operation, script=f"(\n{operation.script}\n) || exit\n{_DIE}\n")
    assert machine.run("rm -rf /run/units && touch /run/fails").code == 0
    machine.sync()
    assert machine.launch(operation).code == ExitCode.INTERRUPTED
    machine.cut_power(keeps_names=True)
    return operation


@EACH_STEP
@pytest.mark.long
def test_a_step_that_a_power_cut_interrupted_succeeds_and_leaves_no_empty_file(machine, step):
    operation = step(machine)
    succeed(machine, interrupt(machine, operation))
    empty = [name for name, content in machine.contents().items() if content is None]
    assert [name for name in empty if not name.endswith(("/containerd.done", "/lock"))] == []
    assert machine.path("/etc/hosts").read_text().startswith("127.0.0.1 localhost\n")


def test_a_join_is_complete_once_it_has_deleted_its_credentials(machine):
    machine.program("kubeadm", _KUBEADM.replace(_DIE, "true"))
    succeed(machine, interrupt(machine, STEPS["join"](machine)))
    assert machine.path("/etc/kubernetes/kubelet.conf").read_text() == "made by kubeadm join\n"


def test_a_recovery_that_starts_over_keeps_the_users_static_pods(machine):
    succeed(machine, interrupt(machine, restored(machine)))
    assert machine.path("/etc/kubernetes/manifests.held/users-own.yaml").read_text() == "pod"


@pytest.mark.parametrize("step", ["init", "join", "recovery", "renewal"])
def test_a_step_that_starts_over_leaves_the_users_conf_files_alone(machine, step):
    own = "/etc/kubernetes/cloud-config.conf"
    put(machine, own, "old")
    operation = interrupt(machine, STEPS[step](machine))
    assert machine.path(own).read_text() == "old"
    put(machine, own, "new")
    assert "power cut" in succeed(machine, operation)
    assert machine.path(own).read_text() == "new"
    assert machine.path("/etc/kubernetes/admin.conf").read_text().startswith("made by kubeadm")


def test_a_kubeconfig_is_put_back_if_kubeadm_cannot_write_another(machine):
    put(machine, "/etc/kubernetes/scheduler.conf", "working")
    machine.program("kubeadm", "#!/bin/bash\nexit 1\n")
    machine.program("sleep", f"#!/bin/bash\n[[ $1 == 5 ]] || exec /bin/sleep $1\n{_DIE}\n")
    operation = interrupt(machine, repair_operations.restart_controllers(CONFIG, ["kube-scheduler"]))
    assert "cannot write the kubeconfig of kube-scheduler" in machine.launch(operation).output
    assert machine.path("/etc/kubernetes/scheduler.conf").read_text() == "working"


@pytest.mark.parametrize(
    ("images", "kubeadm"), [("", ""), ("", "v1.38.0"), ("coredns:2", "")], ids=["nothing", "kubeadm", "image"]
)
def test_empty_layers_are_discarded_although_another_package_is_loaded_first(machine, images, kubeadm):
    # Like ctr, it removes only the images that it is given.
    machine.program("ctr", _CTR.replace("images-remove) ", "images-remove) [[ $* != *coredns:1* ]] || "))
    interrupted = interrupt(machine, other_images(machine, kubeadm=""))
    layer = machine.path(f"{SNAPSHOTS}/1/file")
    assert layer.read_text() == ""
    succeed(machine, other_images(machine, images, kubeadm))
    succeed(machine, interrupted)
    assert layer.read_text() == "binary\n"


@pytest.mark.parametrize("step", ["add-on", "other images"])
def test_a_failed_import_syncs_its_layers_and_leaves_no_record(machine, step):
    operation = STEPS[step](machine)
    machine.program("ctr", _CTR.replace(_DIE, "exit 1"))
    machine.sync()
    assert "ERROR: containerd did not import" in machine.launch(operation).output
    machine.cut_power(keeps_names=True)
    assert machine.path(f"{SNAPSHOTS}/1/file").read_text() == "binary\n"
    assert not machine.path(f"/var/lib/wdrip/operations/{operation.name}/snapshots-before").exists()


def test_a_reboot_after_a_failure_discards_nothing(machine):
    init = STEPS["init"](machine)
    machine.program("kubeadm", f"{_KUBEADM}[[ ! -e /run/refuses ]]\n")
    assert machine.run("touch /run/refuses").code == 0
    machine.sync()
    assert machine.launch(init).code == 1
    machine.cut_power(keeps_names=True)
    assert "power cut" not in succeed(machine, init)


def test_a_command_that_always_cuts_the_power_fails_the_setup(machine):
    operation = setup(machine, [_DIE])
    for _ in range(2):
        interrupt(machine, operation)
    assert "was interrupted again" in machine.launch(operation).output


def test_the_binaries_are_on_disk_at_the_milestone(machine):
    operation = operations.until_binaries_installed(installation(machine))
    machine.program("ctr", "#!/bin/bash\n[[ $4 != import ]] || sleep 600\n")
    # As the package's own binaries are, this one is not synced when it is written.
    script = operation.script.replace("\n    write_units", "\n echo 1 >/usr/local/bin/etcd\n write_units")
    machine.sync()
    succeed(machine, replace(operation, script=script))
    machine.cut_power(keeps_names=True)
    assert machine.path("/usr/local/bin/etcd").read_text() == "1\n"


def test_a_result_that_was_not_synced_is_not_used_after_a_reboot(machine):
    operation = NodeOperation("test", "echo the answer\n")
    succeed(machine, operation)
    # The kernel writes files in any order.
    assert machine.run("cd /var/lib/wdrip/operations/test && sync digest exit-code").code == 0
    machine.cut_power(keeps_names=True)
    assert succeed(machine, operation).endswith("the answer\n")


def test_a_success_that_an_earlier_release_left_is_used(sandbox):
    operation = operations.set_endpoint_address(ENDPOINT, IP)
    for name, text in {"digest": operation.digest, "exit-code": "0", "log": "earlier"}.items():
        put(sandbox, f"/var/lib/wdrip/operations/{operation.name}/{name}", f"{text}\n")
    assert succeed(sandbox, operation).endswith("earlier\n")


@pytest.mark.parametrize("name", ["identity.key", "identity.crt"])
def test_a_partial_identity_is_replaced(sandbox, name):
    succeed(sandbox, operations.prepare_identity("m1"))
    assert sandbox.run(f"cd /var/lib/wdrip && truncate --size 500 {name} && rm -r operations").code == 0
    succeed(sandbox, secrets(sandbox))


_FAILING = "#!/bin/bash\necho 'fsync failed: Input/output error' >&2\nexit 1\n"


def test_a_change_that_cannot_be_synced_is_no_success(sandbox):
    script = "mv /usr/local/sbin/{failing,dd}\n"
    sandbox.program("failing", _FAILING)
    result = sandbox.launch(NodeOperation("test", script, synced_paths=()))
    assert result.code == ExitCode.NO_SPACE
    assert "Input/output error" in result.output


@pytest.mark.parametrize(
    "query",
    [operations.list_nodes(), etcd_operations.list_etcd_members(), etcd_operations.check_etcd_data()],
    ids=lambda query: query.name,
)
def test_a_query_syncs_nothing(sandbox, query):
    sandbox.program("kubectl", "#!/bin/bash\n")
    assert trace_syncs(sandbox, query) == []


def trace_syncs(sandbox, operation):
    """The system calls with which a launch syncs."""
    subprocess.run([Path(__file__).parents[3] / "hack/apt-install.sh", "strace"], check=True)
    (sandbox.folder / "command").write_text("".join(launch(operation, 50)))
    calls = "sync,syncfs,fsync,fdatasync"
    result = sandbox.run(
        f"strace -f -qq -y -e {calls} -e signal=none -o /run/trace bash {sandbox.folder}/command"
    )
    assert result.code == 0, result.output
    return sandbox.path("/run/trace").read_text().splitlines()


def test_a_step_syncs_its_directories_but_no_file_system_and_nothing_of_a_pod(sandbox):
    put(sandbox, "/var/lib/kubelet/pods/1/volumes/nfs/file", "data")
    put(sandbox, f"{SNAPSHOTS}/7/file", "data")
    sandbox.program("ctr", _CTR)
    calls = "\n".join(trace_syncs(sandbox, operations.install_addon(*package(sandbox.folder), IMAGE)))
    for path in (f"{SNAPSHOTS}/1/file", f"{SNAPSHOTS}/1", SNAPSHOTS, "/var/lib/containerd"):
        assert f"<{path}>" in calls
    for other in (" sync(", "syncfs(", "/pods", f"{SNAPSHOTS}/7"):
        assert other not in calls


def test_the_setup_is_synced_with_a_sync_that_ignores_its_arguments(machine):
    """As that of coreutils 8.22 does, which would sync every file system."""
    operation = setup(machine)
    machine.program("sync", "#!/bin/bash\n[[ $1 == --help ]] && echo 'Usage: sync [OPTION]'\n")
    # The overlays hide the device.
    machine.program("findmnt", '#!/bin/bash\nexec /bin/findmnt "${@:1:$#-1}" /mnt/disk\n')
    assert machine.run("/bin/sync --file-system /mnt/disk").code == 0
    succeed(machine, operation)
    machine.cut_power(keeps_names=True)
    assert machine.path("/etc/agent").read_text() == "agent\n"
