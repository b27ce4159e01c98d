#!/bin/bash
# Takes and checks a snapshot of this machine's etcd member, and prints its facts. Parts that have a URL are uploaded
# while the snapshot is written, or after it is encrypted. The file is deleted once every part is uploaded.
endpoint=https://$WDRIP_IP:2379
file=$SNAPSHOTS/$WDRIP_DATE/snapshot.db
object=$file
growing=$SNAPSHOTS/$WDRIP_DATE/growing
marker=''
live=null
sending=()
trap 'kill ${sending[@]+"${sending[@]}"} 2>/dev/null || true' EXIT

# Delete the files of backups that never finished.
find "$SNAPSHOTS" -mindepth 1 -maxdepth 1 ! -name "$WDRIP_DATE" -mmin +180 -exec rm -rf {} +
rm -rf "${SNAPSHOTS:?}/$WDRIP_DATE"
mkdir "$SNAPSHOTS/$WDRIP_DATE"

status=$(etcd_at "$endpoint" endpoint status --write-out=json) ||
    fail "$NOT_IN_TIME" "etcd: the member at $endpoint does not answer"
size=$(field dbSize <<<"$status")
if [[ $WDRIP_ENCRYPT == yes ]]; then
    object=$SNAPSHOTS/$WDRIP_DATE/snapshot.enc
    needs_space $((size * 2 + size / 10))
else
    needs_space $((size + size / 10))
fi
if [[ $status == *NOSPACE* ]]; then
    say "etcd is full and takes no marker"
elif [[ $WDRIP_QUORUM == yes ]]; then
    # A restore checks for what was written just before the snapshot. A write may fail during an election.
    wait_until 20 "etcd to take a write" etcd_at "$endpoint" put "$WDRIP_MARKER_KEY" "$WDRIP_MARKER" ||
        fail "$NOT_IN_TIME" "etcd: the member at $endpoint cannot write"
    marker=$WDRIP_MARKER
    if [[ $WDRIP_CONTINUOUS == no ]]; then
        etcd_at "$endpoint" del "${WDRIP_PREFIX}credential" &>/dev/null || true
    elif [[ -f $PRIVATE/credential ]]; then
        publish_credential || say "the recorders got no new credential"
    fi
fi
printf -v cluster %016x "$(field cluster_id <<<"$status")"
history=$cluster lineage=''
if [[ $WDRIP_CONTINUOUS == yes ]]; then
    member=$(find_member_process) || member=unknown
    # The snapshot is still a backup if it is unknown which deltas continue it.
    if ! read_history || ! read_checkpoints; then history=''; fi
    earlier=$lineage
fi
say "taking a snapshot of $size bytes at most"
# etcdctl writes to this file, and renames it at the end.
: >"$file.part"
ln "$file.part" "$growing"
[[ $object != "$file" ]] || begin_sending "$file" "$growing" "$size"
# With one thread and fewer garbage collections, etcdctl needs about a quarter less CPU.
GOGC=1000 GOMAXPROCS=1 etcd_at "$endpoint" snapshot save "$file" --command-timeout=3600s >/dev/null 2>"$file.log" ||
    fail "$NOT_IN_TIME" "etcd: no snapshot: $(tail -1 "$file.log" | cut -c1-300)"

sha256_of "$file" >"$file.sha256" &
hashing=$!
if [[ $object != "$file" ]]; then
    say "encrypting $(stat -c %s "$file") bytes"
    cipher -e "$file" "$object" ||
        fail "$SNAPSHOT_CORRUPTED" "it was not encrypted: $(tail -1 "$object.log" | cut -c1-300)"
fi
# The checks follow the encryption, so that they also find damage that the file has suffered until then.
has_valid_checksum "$file" &
comparing=$!
facts=$(tool snapshot status "$file" --write-out=json 2>"$file.log") ||
    fail "$SNAPSHOT_CORRUPTED" "the snapshot's structure is damaged: $(tail -1 "$file.log" | cut -c1-300)"
# A file that cannot be decrypted again is not a backup. Comparing the bytes takes less CPU than another hash.
[[ $object == "$file" ]] ||
    aes -d -bufsize 65536 -in "$object" 2>/dev/null |
    cmp -s - "$file" || fail "$SNAPSHOT_CORRUPTED" "the encrypted file does not decrypt to the snapshot"
wait "$comparing" || fail "$SNAPSHOT_CORRUPTED" "the snapshot does not have the hash that etcd gave it"
wait "$hashing"
if [[ $WDRIP_CONTINUOUS == yes && -n $marker ]]; then
    if ! wait_until 20 "etcd to take a checkpoint" \
        write_checkpoint "$(openssl rand -hex 6)" "$(field revision <<<"$facts")" ||
        [[ $(find_member_process) != "$member" ]]; then
        # Like one without a quorum, the snapshot keeps the checkpoints that were read before it, and has no marker.
        lineage=$earlier marker=''
    fi
fi
revision=$(field revision <<<"$facts")
if [[ $WDRIP_QUORUM == yes ]]; then
    # Unknown if that revision has been compacted in the meantime.
    live=$(etcd_at "$endpoint" get '' --from-key --limit=1 --keys-only --rev="$revision" --write-out=json 2>/dev/null |
        field count) || live=null
fi
if [[ $object != "$file" ]]; then
    begin_sending "$object" "$object"
    printf 'wdrip-encrypted {"sha256":"%s","size":%s}\n' "$(sha256_of "$object")" "$(stat -c %s "$object")"
fi
# upload-parts retries the parts that failed.
wait ${sending[@]+"${sending[@]}"} || true
sending=()
rm "$growing"
version=$(sed -n 's/.*"version":"\([0-9.]*\)".*/\1/p' <<<"$status")
print_parts
echo "wdrip-lineage $lineage"
printf 'wdrip-result {"sha256":"%s","size":%s,"revision":%s,"total_keys":%s,"live_keys":%s,"marker":"%s","etcd_version":"%s","history":"%s"}\n' \
    "$(<"$file.sha256")" "$(stat -c %s "$file")" "$revision" "$(field totalKey <<<"$facts")" \
    "$live" "$marker" "$version" "$history"
discard_if_sent "$object"
# upload-parts continues with this file, even after a power cut.
[[ ! -e $object ]] || sync_paths "${object%/*}"
