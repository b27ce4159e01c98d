#!/bin/bash
# Uploads the parts of a snapshot that are still missing.
file=$SNAPSHOTS/$WDRIP_DATE/$WDRIP_FILE
[[ -s $file ]] || fail "$SNAPSHOT_CORRUPTED" "this machine no longer has snapshot $WDRIP_DATE; take another backup"
size=$(stat -c %s "$file")
((size == WDRIP_SIZE)) || fail "$SNAPSHOT_CORRUPTED" "the snapshot has $size bytes, not $WDRIP_SIZE"
send "$file"
