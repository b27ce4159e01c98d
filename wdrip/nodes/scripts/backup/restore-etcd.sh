#!/bin/bash
# Starts a new one-member etcd from a snapshot. Other etcd data on the machine is never changed.
data=/var/lib/etcd/member-data
origin=/var/lib/etcd/restored-from
file=$SNAPSHOTS/$WDRIP_SHA256.db
endpoint=https://$WDRIP_IP:2379
wanted="$WDRIP_SHA256 $WDRIP_CLUSTER_TOKEN"

fetch_and_unpack() {
    local object=$file
    if ! has_sha256 "$file" "$WDRIP_SHA256"; then
        [[ $WDRIP_ENCRYPTED == no ]] || object=$file.enc
        rm -f "$file" "$object"
        needs_space $((WDRIP_SIZE * 2 + 134217728))
        say "fetching $WDRIP_OBJECT_SIZE bytes"
        download "$object"
        has_sha256 "$object" "$WDRIP_OBJECT_SHA256" || {
            rm -f "$object"
            fail "$SNAPSHOT_CORRUPTED" "the snapshot's sha256 is not the one of the index"
        }
        [[ $WDRIP_ENCRYPTED == no ]] || decrypt "$object" "$file"
    fi
    unpack "$file" ||
        fail "$SNAPSHOT_CORRUPTED" "the snapshot does not restore: $(tail -1 "$UNPACKED.log" | cut -c1-300)"
}

# shellcheck disable=SC2329 # wait_until calls it
healthy_or_full() {
    etcd_at "$endpoint" endpoint health || is_full "$endpoint"
}

if [[ -d $data ]]; then
    # wdrip 0.3.0 wrote a second line.
    [[ -f $origin && $(head -1 "$origin") == "$wanted" ]] ||
        fail "$DATA_IN_THE_WAY" "this machine has etcd data of its own under $data; it stays unchanged"
    say "the snapshot was already restored here"
else
    is_unpacked || fetch_and_unpack
    write_file "$origin" 600 <<<"$wanted" >/dev/null
    mv "$UNPACKED" "$data"
fi
# Deleting a large file takes seconds, and etcd need not wait for it.
rm -f "$file" "$UNPACKED.verified" &
start_etcd new "$WDRIP_MEMBER_NAME=https://$WDRIP_IP:2380"
await_etcd_port
wait_until "$(start_seconds)" "the restored etcd to be healthy" healthy_or_full ||
    give_up_on_etcd "the restored member did not become healthy"
wait
if is_full "$endpoint"; then
    compact "$endpoint"
    defragment "$endpoint" 1500
    etcd_at "$endpoint" alarm disarm
fi
answer=$(etcd_at "$endpoint" get '' --from-key --limit=1 --keys-only --write-out=json)
revision=$(field revision <<<"$answer")
((revision >= WDRIP_REVISION)) ||
    fail "$SNAPSHOT_CORRUPTED" "the restored etcd is at revision $revision, before $WDRIP_REVISION"
marker=$(etcd_at "$endpoint" get "$WDRIP_MARKER_KEY" --print-value-only)
[[ -z $WDRIP_MARKER || $marker == "$WDRIP_MARKER" ]] ||
    fail "$SNAPSHOT_CORRUPTED" "the restored etcd lacks the marker that was written before the backup was taken"
# Delete the leases before anything reads them, so that the new leaders need not wait for them to expire.
for lease in kube-controller-manager kube-scheduler; do
    etcd_at "$endpoint" del "/registry/leases/kube-system/$lease" >/dev/null
done
# An API server's entry makes the `kubernetes` Service route to it; the next one to start rewrites the Service.
etcd_at "$endpoint" del /registry/masterleases/ --prefix >/dev/null
printf 'wdrip-result {"revision":%s,"live_keys":%s}\n' "$revision" "$(field count <<<"$answer")"
