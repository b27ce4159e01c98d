#!/bin/bash
# Helpers for data disks. WDRIP_DISKS has one line for each: ID USE ENCRYPTED SERIAL.
# USE is a mount path, `containers` or `etcd`.

# find_device SERIAL: prints the disk's device. Device names depend on the driver, and can change at a boot.
find_device() {
    local list found
    for list in list_by_link list_by_sysfs; do
        found=$("$list" "$1" | sort -u)
        # False for several devices: the wrong one might be formatted.
        [[ -b $found ]] || continue
        echo "$found"
        return 0
    done
    return 1
}

list_by_link() {
    local link
    for link in /dev/disk/by-id/*[-_]"$1"; do
        [[ ! -b $link ]] || readlink -f "$link"
    done
}

# For images whose udev makes no links. A virtio disk has the serial number itself; with NVMe, the controller has it,
# padded with spaces.
list_by_sysfs() {
    local block file
    for block in /sys/block/*; do
        [[ -b /dev/${block##*/} ]] || continue
        file=$block/serial
        [[ $block != */nvme* ]] || file=$block/device/serial
        [[ $(sed 's/ *$//' "$file" 2>/dev/null || true) != "$1" ]] || echo "/dev/${block##*/}"
    done
}

# await_device SERIAL USE ID
await_device() {
    wait_until 60 "disk $3" find_device "$1" ||
        fail "$NOT_IN_TIME" "disk $3 ($2) is not attached; attach it again, or replace the machine"
}

# state_directories USE: prints the directories of /var/lib that the disk holds; nothing for a user's disk.
state_directories() {
    case $1 in
        containers) echo containerd kubelet ;;
        etcd) echo etcd ;;
    esac
}

# is_mounted DEVICE PATH
is_mounted() {
    mountpoint -q "$2" && [[ $(mountpoint -d "$2") == "$(mountpoint -x "$1")" ]]
}

# mount_at DEVICE PATH
mount_at() {
    mkdir -p "$2"
    is_mounted "$1" "$2" || mount "$1" "$2" ||
        fail "$DATA_IN_THE_WAY" "$1 cannot be mounted at $2, and was left unchanged; repair its file system after taking a snapshot of the disk, because a repair can discard files"
}
