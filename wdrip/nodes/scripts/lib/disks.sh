#!/bin/bash
# Helpers for data disks. WDRIP_DISKS has one line for each: SERIAL USE ENCRYPTED.
# USE is a mount path, `containers` or `etcd`.

# find_device SERIAL: prints the disk's device. Device names depend on the driver, and can change at a boot.
find_device() {
    local link
    for link in /dev/disk/by-id/*[-_]"$1"; do
        [[ -b $link ]] || continue
        readlink -f "$link"
        return 0
    done
    return 1
}

# await_device SERIAL USE
await_device() {
    wait_until 60 "disk d-$1" find_device "$1" ||
        fail "$NOT_IN_TIME" "disk d-$1 ($2) is not attached; attach it again, or replace the machine"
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
