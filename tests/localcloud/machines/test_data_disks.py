"""wdrip's scripts for data disks, on the block devices of one machine without Kubernetes."""

import subprocess

import pytest
from alibabacloud_ecs20140526 import models

from tests.localcloud.machines.place import IMAGE, REGION, networked, real_cloud
from wdrip.nodes.launcher import ExitCode, launch
from wdrip.nodes.operations import prepare_disks

pytestmark = [pytest.mark.machines, pytest.mark.long, pytest.mark.timeout(300)]

USES = ("/mnt/data", "containers", "etcd")
PATHS = ["/mnt/data", "/var/lib/containerd", "/var/lib/kubelet", "/var/lib/etcd"]
EACH = f"for path in {' '.join(PATHS)}; do"


def test_a_new_system_disk_resets_the_state_and_never_formats_users_data(tmp_path):
    with real_cloud(tmp_path) as place:
        wanted = [
            models.RunInstancesRequestDataDisk(
                category="cloud_essd", performance_level="PL0", size=1, description=use
            )
            for use in USES
        ]
        (machine,) = place.launch(place.stack("network", *networked())[1], data_disk=wanted)
        disks = place.ecs.describe_disks(models.DescribeDisksRequest(region_id=REGION)).body.disks.disk
        ids = {disk.description: disk.disk_id for disk in disks}
        device = f"/dev/disk/by-id/virtio-{ids['/mnt/data'].removeprefix('d-')}"

        def prepare(exit_code=0, encrypted=False):
            operation = prepare_disks((ids[use], use, encrypted) for use in USES)
            result = place.end(place.begin(machine, "".join(launch(operation, 50))))
            assert result.exit_code == exit_code, result.output

        def restart(new_system_disk):
            place.ecs.stop_instance(models.StopInstanceRequest(instance_id=machine, force_stop=True))
            place.await_status(machine, "Stopped")
            if new_system_disk:
                place.ecs.replace_system_disk(
                    models.ReplaceSystemDiskRequest(instance_id=machine, image_id=IMAGE)
                )
            place.ecs.start_instance(models.StartInstanceRequest(instance_id=machine))
            place.await_status(machine, "Running")

        def paths_with_data():
            return place.run(machine, f"{EACH} cat $path/mark 2>/dev/null; done; true").split()

        place.run(machine, f"echo raw | dd of={device} conv=fsync")
        prepare(ExitCode.DATA_IN_THE_WAY)
        place.run(machine, f"dd if=/dev/zero of={device} count=1 conv=fsync")
        prepare()
        data, containerd, kubelet, etcd = place.run(machine, f"{EACH} stat -c %d $path; done").split()
        assert data != containerd == kubelet != etcd
        # CSI drivers need mount propagation.
        assert place.run(machine, "findmnt -no PROPAGATION /var/lib/kubelet").split()[-1] == "shared"
        place.run(machine, f"{EACH} echo $path >$path/mark; done")

        restart(new_system_disk=False)
        place.run(machine, "until systemctl is-active wdrip-mount-disks; do sleep 0.1; done")
        assert paths_with_data() == PATHS
        prepare()
        assert paths_with_data() == PATHS

        restart(new_system_disk=True)
        place.run(
            machine, f"dd if={device} of=/root/head count=8 && dd if=/dev/zero of={device} count=8 conv=fsync"
        )
        prepare(ExitCode.DATA_IN_THE_WAY, encrypted=True)
        place.run(machine, f"dd if=/root/head of={device} conv=fsync")
        prepare()
        assert paths_with_data() == ["/mnt/data"]
        place.delete(machine)
    assert str(tmp_path) not in subprocess.check_output(["losetup", "--list"], text=True)
