#!/bin/bash
# Mounts the data disks at every boot. It never formats or deletes anything.

# mount_state DEVICE USE: mounts directories of the disk below /var/lib.
mount_state() {
    local staging=/run/wdrip-disks/$2 name
    mount_at "$1" "$staging"
    for name in $(state_directories "$2"); do
        mkdir -p "$staging/$name" "/var/lib/$name"
        is_mounted "$1" "/var/lib/$name" || mount --bind "$staging/$name" "/var/lib/$name"
    done
    # Otherwise every volume of a pod would also appear below it, and the kubelet could not unmount the volume.
    umount "$staging"
}

while read -r -u 3 id use _ serial; do
    await_device "$serial" "$use" "$id"
    device=$(find_device "$serial")
    if [[ $use == /* ]]; then mount_at "$device" "$use"; else mount_state "$device" "$use"; fi
done 3<<<"$WDRIP_DISKS"
