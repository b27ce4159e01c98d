"""A virtual machine without Kubernetes. Booting is slow, so one machine goes through all tests, in order."""

from collections.abc import Iterator
from functools import partial

import pytest
from alibabacloud_ecs20140526 import models

from localcloud.client import clean_local_cloud
from tests.localcloud.machines.place import IMAGE, REGION, StackContext, leftovers, networked, real_cloud
from tests.localcloud.machines.virtual import (
    DISK_PREFIX,
    JOURNAL,
    NETWORK_MANAGER,
    NETWORKD,
    assert_system_of,
    explaining,
    read_consoles,
)
from tests.localcloud.running import wait_until
from wdrip.nodes.launcher import launch
from wdrip.nodes.operations import prepare_disks

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(600)]

USER_DATA = "#!/bin/sh\necho ran >>/srv/user-data && sync /srv/user-data\n"
BOOT_ID = "cat /proc/sys/kernel/random/boot_id"
BOOT_SECONDS = 250


class Server:
    """The machine, with data disks of 1 and 2 GiB."""

    def __init__(self, place: StackContext, image: str = NETWORKD) -> None:
        self.place = place
        disks = [
            models.RunInstancesRequestDataDisk(category="cloud_essd", performance_level="PL0", size=size)
            for size in (1, 2)
        ]
        network = place.stack("network", *networked())[1]
        (self.id,) = place.launch(network, USER_DATA, image_id=image, host_name="vm-a", data_disk=disks)
        listed = place.ecs.describe_disks(models.DescribeDisksRequest(region_id=REGION)).body.disks.disk
        self.disks = {disk.size: disk.disk_id for disk in listed if disk.type == "data"}
        self.run = partial(place.run, self.id)

    def device(self, image: str, size: int) -> str:
        return DISK_PREFIX.get(image, "/dev/disk/by-id/virtio-") + self.disks[size].removeprefix("d-")

    def sizes(self, image: str) -> list[float]:
        printed = self.run(f"blockdev --getsize64 {self.device(image, 1)} {self.device(image, 2)}")
        return [int(size) / 2**30 for size in printed.split()]

    def prepare_disks(self, image: str) -> None:
        """Let wdrip's script find and mount the disks."""
        operation = prepare_disks([(self.disks[1], "/mnt/data", False), (self.disks[2], "containers", False)])
        result = self.place.end(self.place.begin(self.id, "".join(launch(operation, 170)), 180), 190)
        assert result.exit_code == 0, result.output
        devices = self.run(f"stat -L -c %r {self.device(image, 1)} {self.device(image, 2)}")
        assert self.run("stat -c %d /mnt/data /var/lib/containerd") == devices

    def stop(self, force: bool) -> None:
        self.place.ecs.stop_instance(models.StopInstanceRequest(instance_id=self.id, force_stop=force))
        self.place.await_status(self.id, "Stopped")

    def start(self, image: str = "", wait: bool = True) -> None:
        """Start the machine, with a new system disk if an image is given."""
        if image:
            replacement = models.ReplaceSystemDiskRequest(instance_id=self.id, image_id=image)
            self.place.ecs.replace_system_disk(replacement)
        self.place.ecs.start_instance(models.StartInstanceRequest(instance_id=self.id))
        if wait:
            self.place.await_status(self.id, "Running")

    def assert_is_new_server(self, image: str) -> None:
        assert_system_of(image, self.run)
        assert self.run("hostname; systemctl --failed --no-legend") == "vm-a\n"
        assert self.run("until [ -s /srv/user-data ]; do sleep 1; done; cat /srv/*") == "ran\n"
        # ecs.c6.large has 4 GiB, of which the kernel keeps a part.
        assert 3.7 < int(self.run("awk '/^MemTotal/ { print $2 }' /proc/meminfo")) / 2**20 < 4
        assert self.run("ls /sys/class/net").split() == ["eth0", "lo"]
        assert f" {self.place.address(self.id)}/24" in self.run("ip -br address show eth0")
        assert self.run("curl -sf http://100.100.100.200/latest/meta-data/instance-id") == self.id
        bucket = self.place.cloud.access.endpoints["ossInternal"]
        assert self.run(f"curl -s -o /dev/null -w '%{{http_code}}' {bucket}/") == "403"
        assert "100.100.2.136" in self.run("cat /run/systemd/resolve/resolv.conf || cat /etc/resolv.conf")


def sources(place: StackContext) -> dict:
    return {
        "console": lambda: "\n".join(read_consoles(place.state_dir).values()),
        "local cloud": lambda: "".join(
            line for line in place.cloud.log.read_text().splitlines(True) if " INFO " not in line
        )[-4000:],
    }


@pytest.fixture(scope="module")
def server(request, tmp_path_factory) -> Iterator[Server]:
    with real_cloud(tmp_path_factory.mktemp("qemu")) as place:
        # Faster polling would take a fifth of a core from the machine.
        place.boot_seconds, place.pause = BOOT_SECONDS, 0.3
        with explaining(request, sources(place)):
            server = Server(place)
        yield server


@pytest.fixture(autouse=True)
def explain(request, server) -> Iterator[None]:
    with explaining(request, sources(server.place) | {"journal": lambda: server.run(JOURNAL)}):
        yield


def test_machine_with_networkd_and_cgroup_v2_is_a_server_in_its_vpc(server):
    server.assert_is_new_server(NETWORKD)


def test_running_command_shows_its_output_and_can_be_stopped(server):
    place = server.place
    invoke_id = place.begin(server.id, "sleep 4243 & echo begun >&2; wait")
    assert wait_until(lambda: place.result(invoke_id).output == "begun\n")
    place.ecs.stop_invocation(models.StopInvocationRequest(region_id=REGION, invoke_id=invoke_id))
    assert place.end(invoke_id).invocation_status == "Terminated"
    assert place.end(place.begin(server.id, "pgrep -f '[s]leep 4243'")).exit_code == 1


def test_longest_command_and_long_output_pass_the_serial_ports(server):
    script = "head -c 99999 /dev/zero | tr '\\0' x; echo end; exit 3 #".ljust(18 * 1024, "-")
    result = server.place.end(server.place.begin(server.id, script))
    assert (result.exit_code, result.dropped, result.output) == (3, 100003 - 24576, "x" * 24572 + "end\n")


def test_data_disks_have_their_serial_numbers_and_sizes_and_can_be_enlarged(server):
    assert server.sizes(NETWORKD) == [1, 2]
    server.place.ecs.resize_disk(models.ResizeDiskRequest(disk_id=server.disks[2], new_size=3, type="online"))
    assert wait_until(lambda: server.sizes(NETWORKD) == [1, 3])


def test_killed_cloud_finds_the_machine_and_its_results_again(server):
    place, boot = server.place, server.run(BOOT_ID)
    invoke_id = place.begin(server.id, "echo before; until [ -e /run/go ]; do sleep 1; done; echo after")
    assert wait_until(lambda: place.result(invoke_id).output)
    place.cloud.kill()
    place.cloud.start()
    assert server.run(f"touch /run/go; {BOOT_ID}") == boot
    assert place.end(invoke_id).output == "before\nafter\n"


def test_machine_reboots_itself_which_interrupts_its_commands(server):
    place, boot = server.place, server.run(BOOT_ID)
    result = place.end(place.begin(server.id, "systemctl reboot; sleep 999", 999), BOOT_SECONDS)
    assert result.error_code == "ExecutionInterrupted"
    assert wait_until(lambda: place.end(place.begin(server.id, BOOT_ID), 90).output not in ("", boot), 200)


def test_power_cut_loses_exactly_what_was_not_synced(server):
    server.run("cd /root; echo lost >cached; echo kept >synced; sync synced")
    assert server.run("sysctl -n vm.dirty_expire_centisecs") == "180000\n"
    server.stop(force=True)
    server.start()
    assert server.run("cat /root/cached /root/synced /srv/user-data") == "kept\nran\n"


def test_data_disk_survives_a_regular_stop_and_new_system_disks_of_any_kind(server):
    server.prepare_disks(NETWORKD)
    server.run("echo unsynced >/mnt/data/rows; echo old >/srv/mark")
    server.stop(force=False)

    server.start(IMAGE)
    assert server.run(f"mount {server.device(IMAGE, 1)} /mnt && cat /mnt/rows") == "unsynced\n"
    server.stop(force=True)

    server.start(NETWORK_MANAGER)
    server.prepare_disks(NETWORK_MANAGER)
    assert server.run("cat /mnt/data/rows") == "unsynced\n"
    assert server.sizes(NETWORK_MANAGER) == [1, 3]


def test_machine_with_network_manager_and_cgroup_v1_is_a_server_in_its_vpc(server):
    server.assert_is_new_server(NETWORK_MANAGER)


def test_machine_that_powers_itself_off_is_stopped(server):
    server.place.begin(server.id, "systemctl poweroff")
    server.place.await_status(server.id, "Stopped")


def test_cleaning_after_a_kill_leaves_no_virtual_machine(server):
    state_dir = server.place.state_dir
    server.start(wait=False)
    assert wait_until(lambda: any("qemu-system" in line for line in leftovers(state_dir)))
    server.place.cloud.kill()
    clean_local_cloud(state_dir)
    assert leftovers(state_dir) == []
    assert list((state_dir / "machines").iterdir()) == []
