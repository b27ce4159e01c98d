#!/bin/bash
# Copies a backup to another bucket: downloads it once, then uploads it in parts. The file is deleted afterwards.
file=$SNAPSHOTS/$WDRIP_DATE/object
mkdir -p "$SNAPSHOTS/$WDRIP_DATE"
if ! has_sha256 "$file" "$WDRIP_SHA256"; then
    rm -f "$file"
    needs_space $((WDRIP_SIZE + 134217728))
    download "$file"
    has_sha256 "$file" "$WDRIP_SHA256" || {
        rm -f "$file"
        fail "$SNAPSHOT_CORRUPTED" "the backup's sha256 is not the one of the index; it is not copied"
    }
fi
send "$file"
discard_if_sent "$file"
