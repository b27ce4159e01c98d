"""A data disk is found by its serial number, and no other disk is taken for it."""

import pytest

from wdrip.nodes.operations import prepare_disks

SERIAL = "bp1abc"

# The sandbox gets its own /dev and /sys/block. Major number 240 is for experiments; no device is opened.
_MACHINE = """
set -e
mount -t tmpfs sandbox /sys/block
mount -t tmpfs sandbox /dev
mkdir -p /dev/disk/by-id
disk() { mknod "/dev/$1" b 240 0; mkdir -p "/sys/block/$1/device"; }
virtio() { disk "$1"; printf %s "$2" >"/sys/block/$1/serial"; }
nvme() { disk "$1"; printf '%-20s\\n' "$2" >"/sys/block/$1/device/serial"; }
by_id() { ln -s "../../$1" "/dev/disk/by-id/$2"; }
virtio vda system
disk loop0
"""

CASES = {
    "link": ("disk vdb; by_id vdb virtio-$s; disk vdb1; by_id vdb1 virtio-$s-part1", "/dev/vdb"),
    "two links": ("disk nvme1n1; by_id nvme1n1 nvme-A_$s; by_id nvme1n1 nvme-B_$s", "/dev/nvme1n1"),
    "virtio": ("virtio vdb other; virtio vdc $s", "/dev/vdc"),
    "NVMe": ("nvme nvme0n1 other; nvme nvme1n1 $s", "/dev/nvme1n1"),
    "NVMe multipath": ("nvme nvme1c1n1 $s; rm /dev/nvme1c1n1; nvme nvme1n1 $s", "/dev/nvme1n1"),
    "dangling link": ("by_id vdb virtio-$s; virtio vdc $s", "/dev/vdc"),
    "similar numbers": ("virtio vdb ${s}0; virtio vdc 0$s; virtio vdd ${s%?}; virtio vde ''", "none"),
    "two namespaces": ("nvme nvme1n1 $s; nvme nvme1n2 $s", "none"),
    "links to two disks": ("disk vdb; disk vdc; by_id vdb scsi-$s; by_id vdc virtio-$s", "none"),
}


@pytest.mark.parametrize(("disks", "expected"), CASES.values(), ids=CASES)
def test_only_the_one_device_with_the_serial_number_is_found(sandbox, disks, expected):
    functions, found, _ = prepare_disks([]).script.partition("\nfor tool in")
    assert found
    done = sandbox.run(f"{_MACHINE}s={SERIAL}\n{disks}\n{functions}\nfind_device $s || echo none")
    assert done.output == f"{expected}\n"


def test_the_disk_with_the_reported_serial_number_is_mounted_at_a_boot(sandbox):
    operation = prepare_disks([("d-1", "/mnt/data", False)], {"d-1": SERIAL})
    parameters = operation.script.partition("\nfor tool in")[0]
    assert sandbox.run(f"{_MACHINE}virtio vdb 1; virtio vdc {SERIAL}").code == 0
    sandbox.program("mount", '#!/bin/bash\necho mount "$@"\n')
    done = sandbox.run(f'{parameters}\nbash -c "$WDRIP_PROGRAM"')
    assert "disk d-1: yes" in done.output
    assert done.output.endswith("mount /dev/vdc /mnt/data\n")
