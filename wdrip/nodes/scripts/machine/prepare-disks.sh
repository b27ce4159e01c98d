#!/bin/bash
# Formats blank data disks, and installs the service that mounts them.
unit=wdrip-mount-disks.service
# This file is on the system disk, so it is missing only on a new one.
program=/usr/local/lib/wdrip/mount-disks

# is_blank DEVICE USE ENCRYPTED: fails the script if the disk has neither a file system nor only zeros.
is_blank() {
    local code=0 bytes=4194304 written
    blkid -p "$1" >/dev/null || code=$?
    # blkid exits with 2 if it recognizes nothing. That is also true of a damaged or unreadable disk.
    ((code == 2)) || return 1
    written=$(head -c "$bytes" "$1" | tr -d '\0' | wc -c) || exit
    # The unwritten blocks of an encrypted disk may not read as zeros, so also look for ext4's backup superblock.
    if [[ $3 == no && $written != 0 ]] || dumpe2fs -h -o superblock=32768 -o blocksize=4096 "$1" >/dev/null 2>&1; then
        fail "$DATA_IN_THE_WAY" "$1 ($2) has data but no readable file system, and was left unchanged; repair it with e2fsck after taking a snapshot of the disk, because a repair can discard files"
    fi
}

# format_if_blank DEVICE USE ENCRYPTED ID
format_if_blank() {
    # An interrupted mkfs leaves what looks like a damaged file system. This file records that the disk was blank.
    local formatting=/var/lib/wdrip/formatting-${4#d-}
    if [[ -e $formatting ]] && blkid -p "$1" >/dev/null; then
        # mkfs writes the superblock last, after it has synced the rest.
        say "$1 ($2) is already formatted"
    elif [[ -e $formatting ]] || is_blank "$@"; then
        write_file "$formatting" 600 </dev/null >/dev/null
        say "formatting $1 ($2)"
        mkfs.ext4 -q -F -b 4096 -m 0 "$1"
    fi
    rm -f "$formatting"
    sync_file "${formatting%/*}"
}

# reset_state DEVICE USE: deletes what containerd, the kubelet or etcd stored under the previous system disk.
reset_state() {
    local staging=/run/wdrip-disks/$2 name
    mount_at "$1" "$staging"
    for name in $(state_directories "$2"); do
        is_mounted "$1" "/var/lib/$name" || rm -rf --one-file-system "${staging:?}/$name"
    done
    umount "$staging"
}

for tool in blkid dumpe2fs mkfs.ext4 mountpoint; do
    command -v "$tool" >/dev/null || fail 1 "this machine's image lacks $tool, which data disks need; choose another image"
done

if [[ ! -e $program ]]; then
    while read -r -u 3 id use encrypted serial; do
        await_device "$serial" "$use" "$id"
        device=$(find_device "$serial")
        format_if_blank "$device" "$use" "$encrypted" "$id"
        [[ $use == /* ]] || reset_state "$device" "$use"
    done 3<<<"$WDRIP_DISKS"
fi

write_file "$program" 755 <<<"$WDRIP_PROGRAM" >/dev/null
write_file "/etc/systemd/system/$unit" 644 <<<"$WDRIP_UNIT" >/dev/null
# Without their disks, these services would silently write to the system disk.
for service in containerd kubelet etcd; do
    write_file "/etc/systemd/system/$service.service.d/disks.conf" 644 <<<"$WDRIP_DROP_IN" >/dev/null
done
systemctl daemon-reload
systemctl enable --quiet "$unit"
# A power loss must not make this look like a new system disk once the data disks are in use.
sync_changes
systemctl start "$unit" || {
    tail_unit "$unit" 20
    fail "$NOT_IN_TIME" "the data disks were not mounted; see \`journalctl --unit $unit\` on the machine"
}
say "the data disks are mounted"
