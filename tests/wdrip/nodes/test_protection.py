"""The units that protect the system from pods, and the reservation that a machine computes for itself."""

import shlex

import pytest
import yaml

from tests.wdrip.nodes.installed_package import OLD, TODAY, install
from wdrip.models.api.node_pool import NodePoolSpec
from wdrip.models.config.software import Kubernetes
from wdrip.nodes import operations
from wdrip.nodes.reservation import render_reservation
from wdrip.planning.workloads.reservation import compute_reserved, list_own_reservations

UNITS = "/etc/systemd/system"
OLD_WEIGHTS = {"CPUShares": "10240", "BlockIOWeight": "1000"}
WEIGHTS = {"CPUWeight": "1000", "IOWeight": "1000"}
KNOWN = {
    219: (),
    239: ("CPUWeight", "IOWeight", "MemoryLow"),
    252: ("CPUWeight", "IOWeight", "MemoryLow", "MemoryMin"),
}


@pytest.fixture
def machine(sandbox, monkeypatch):
    """A machine whose boot preparations are left out: they would reach the host's control groups."""
    monkeypatch.setattr(operations, "render_standalone", lambda _: "#!/bin/bash\n")
    return sandbox


def resize(machine, cores, mebibytes):
    """Replace /proc/cpuinfo and /proc/meminfo, in the sandbox's own mount namespace."""
    machine.path("/run/cpuinfo").write_text("".join(f"processor\t: {core}\n\n" for core in range(cores)))
    machine.path("/run/meminfo").write_text(f"MemTotal:       {mebibytes * 1024 + 7} kB\nMemFree: 1 kB\n")
    done = machine.run("mount --bind /run/cpuinfo /proc/cpuinfo && mount --bind /run/meminfo /proc/meminfo")
    assert done.code == 0, done.output


def pretend(machine, systemd, *, capable):
    """Let systemctl know the settings of that version, and give or deny CAP_SYS_RESOURCE."""
    answer = "".join(f"echo '{name}=[not set]'; " for name in KNOWN[systemd])
    systemctl = machine.path("/usr/local/sbin/systemctl").read_text()
    machine.program(
        "systemctl", systemctl.replace("\n", f"\n[[ $* != *CPUWeight* ]] || {{ {answer}exit; }}\n", 1)
    )
    capabilities = "1ffffffffff" if capable else "1fffeffffff"
    machine.program(
        "awk", f'#!/bin/bash\n[[ $1 != *CapEff* ]] || exec echo {capabilities}\nexec /usr/bin/awk "$@"\n'
    )


def settings(machine, unit):
    """Return the settings of a slice, or of all drop-ins of a service, in systemd's order."""
    path = machine.path(f"{UNITS}/{unit}")
    files = [path] if unit.endswith(".slice") else sorted(path.with_name(f"{unit}.d").iterdir())
    lines = (line.partition("=") for file in files for line in file.read_text().splitlines())
    ignored = ("Description", "TasksMax", "LimitNOFILE")
    return {name: value for name, _, value in lines if value and name not in ignored}


@pytest.mark.parametrize(("systemd", "capable"), [(219, True), (239, True), (252, True), (252, False)])
def test_services_and_their_slice_get_what_the_machine_supports_and_no_cap(machine, systemd, capable):
    resize(machine, 4, 8192)
    pretend(machine, systemd, capable=capable)
    install(machine, TODAY, "tmpfs", container=False)

    def memory(mebibytes):
        return {name: f"{mebibytes}M" for name in KNOWN[systemd] if name.startswith("Memory")}

    weights = OLD_WEIGHTS if systemd == 219 else WEIGHTS
    service = {"Slice": "wdrip.slice", **({"OOMScoreAdjust": "-999"} if capable else {})}
    assert settings(machine, "wdrip.slice") == weights | memory(1536)
    assert settings(machine, "etcd.service") == service | weights | memory(1024)
    assert settings(machine, "containerd.service") == service | memory(256)
    assert settings(machine, "kubelet.service") == service | memory(256)


def test_a_small_worker_node_protects_only_a_fifth_of_its_memory(machine):
    resize(machine, 1, 900)
    pretend(machine, 252, capable=True)
    install(machine, TODAY, "tmpfs", container=False, control_plane=False)
    assert settings(machine, "wdrip.slice")["MemoryMin"] == "180M"


def test_the_users_drop_ins_override_the_protection(machine):
    install(machine, TODAY, "tmpfs", container=False)
    own = {"Slice": "podruntime.slice", "CPUWeight": "5", "CPUShares": "5"}
    for unit in ("containerd.service", "kubelet.service", "etcd.service"):
        text = "".join(f"{name}={value}\n" for name, value in own.items())
        machine.path(f"{UNITS}/{unit}.d/10-own.conf").write_text(text)
        assert settings(machine, unit).items() >= own.items()


def test_only_etcd_moves_if_the_kubelets_settings_name_a_cgroup(machine):
    install(machine, TODAY, "tmpfs", container=False, own_cgroups=True)
    slices = [settings(machine, f"{unit}.service").get("Slice") for unit in ("containerd", "kubelet", "etcd")]
    assert slices == [None, None, "wdrip.slice"]


@pytest.mark.parametrize("programs", [OLD, TODAY])
def test_a_reservation_is_computed_at_each_start_and_enforced_with_cgroupfs_too(machine, programs):
    resize(machine, 4, 8192)
    install(machine, programs, "tmpfs", container=True, reserve_resources=True)
    unit = settings(machine, "kubelet.service")
    assert machine.run(unit["ExecStartPre"].removeprefix("-")).code == 0
    variable, flag = machine.path(unit["EnvironmentFile"].removeprefix("-")).read_text().strip().split("=", 1)
    assert flag == "--kube-reserved=cpu=480m,memory=2662Mi"
    assert f" ${variable}\n" in machine.path(f"{UNITS}/kubelet.service").read_text()
    assert machine.run("grep -r -i enforce /etc/wdrip").output == ""


def reserve(machine, *, master=False, kubelet=None, arguments=None, variable="KUBELET_KUBEADM_ARGS"):
    """Run the program as systemd would, and return the flag that it adds."""
    machine.program("reserve-resources", render_reservation(master=master))
    config = machine.path("/var/lib/kubelet/config.yaml")
    config.parent.mkdir(exist_ok=True)
    around = {"evictionHard": {"memory.available": "100Mi"}, "logging": {"verbosity": 0}, "maxPods": 110}
    config.write_text(yaml.safe_dump(around | (kubelet or {})))
    flags = " ".join(f"--{name}={value}" for name, value in {"v": "2", **(arguments or {})}.items())
    done = machine.run(f"{variable}='{flags}' reserve-resources")
    assert done.code == 0, done.output
    return machine.path("/run/wdrip-reservation.env").read_text().strip().partition("=")[2]


@pytest.mark.parametrize("master", [False, True])
def test_a_machine_reserves_what_the_autoscaler_predicts(sandbox, master):
    for cores, mebibytes in ((1, 450), (1, 900), (2, 3700), (3, 7777), (8, 15000), (64, 99999), (192, 2**22)):
        resize(sandbox, cores, mebibytes)
        cpu = compute_reserved("cpu", cores * 1000, master=master)
        memory = compute_reserved("memory", mebibytes, master=master)
        assert reserve(sandbox, master=master) == f"--kube-reserved=cpu={cpu}m,memory={memory}Mi"


@pytest.mark.parametrize(
    ("kubelet", "arguments", "entries"),
    [
        ({"kubeReserved": {"cpu": "1", "pid": "900"}}, {}, "cpu=1,pid=900,memory=1843Mi"),
        ({"kubeReserved": {}}, {}, "cpu=80m,memory=1843Mi"),
        ({"systemReserved": {"memory": "500Mi"}}, {}, "cpu=80m"),
        ({"kubeReserved": {"cpu": "1"}, "systemReserved": {"memory": "0"}}, {}, ""),
        ({"kubeReserved": {"cpu": "1"}}, {"kube-reserved": "pid=9,memory=1Gi"}, "pid=9,memory=1Gi,cpu=80m"),
        ({}, {"system-reserved": "cpu=1"}, "memory=1843Mi"),
        ({"reservedSystemCPUs": "0"}, {}, "memory=1843Mi"),
        ({"reservedSystemCPUs": ""}, {}, "cpu=80m,memory=1843Mi"),
        ({"reservedMemory": [{"numaNode": 0, "limits": {"memory": "100Mi"}}]}, {}, "cpu=80m"),
        ({}, {"reserved-cpus": "0-1", "reserved-memory": "0:memory=100Mi"}, ""),
    ],
)
def test_the_users_own_settings_win(sandbox, kubelet, arguments, entries):
    resize(sandbox, 4, 8192)
    assert reserve(sandbox, kubelet=kubelet, arguments=arguments).removeprefix("--kube-reserved=") == entries
    pool = NodePoolSpec.read({"infra": {"desiredCapacity": 1}, "kubeletArguments": arguments})
    predicted = list_own_reservations(Kubernetes(version="1.37.3", kubelet=kubelet), pool)
    added = {"cpu": "cpu=80m", "memory": "memory=1843Mi"}
    assert predicted.keys() == {resource for resource, entry in added.items() if entry not in entries}


def test_a_drop_in_of_the_kubelet_wins_too(sandbox):
    resize(sandbox, 4, 8192)
    folder = sandbox.path("/etc/wdrip/kubelet.d")
    folder.mkdir(parents=True)
    (folder / "own.conf").write_text('---\nkubeReserved: {memory: "1Gi", pid: "9"}  # ours\n')
    assert reserve(sandbox) == "--kube-reserved=memory=1Gi,pid=9,cpu=80m"


@pytest.mark.parametrize(
    ("flag", "entries"), [("kube-reserved", "memory=1Gi,cpu=80m"), ("system-reserved", "cpu=80m")]
)
def test_the_kubelets_extra_arguments_win_too(sandbox, flag, entries):
    resize(sandbox, 4, 8192)
    added = reserve(sandbox, arguments={flag: "memory=1Gi"}, variable="KUBELET_EXTRA_ARGS")
    assert added == f"--kube-reserved={entries}"


@pytest.mark.parametrize(
    ("flags", "entries"),
    [
        ("--kube-reserved memory=1Gi --v=2", "memory=1Gi,cpu=80m"),
        ('--kube-reserved="memory=1Gi"', "memory=1Gi,cpu=80m"),
        ("--fail-swap-on --system-reserved  'memory=1Gi'", "cpu=80m"),
        ('--kube-reserved="pid=9, memory=1Gi"', "pid=9,memory=1Gi,cpu=80m"),
        ("--reserved-cpus 0", "memory=1843Mi"),
    ],
)
def test_a_flag_wins_if_its_value_is_quoted_or_follows_a_space(sandbox, flags, entries):
    resize(sandbox, 4, 8192)
    sandbox.program("reserve-resources", render_reservation(master=False))
    done = sandbox.run(f"KUBELET_EXTRA_ARGS={shlex.quote(flags)} reserve-resources")
    assert done.output == f"reserving resources: --kube-reserved={entries}\n"
