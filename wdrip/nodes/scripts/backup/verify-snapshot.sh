#!/bin/bash
# Downloads a backup, restores it, and reports whether it matches its index entry. A bad backup is a result; the script
# fails only for a problem of the machine or the download.
file=$SNAPSHOTS/$WDRIP_SHA256.db
object=$file
[[ $WDRIP_ENCRYPTED == no ]] || object=$file.enc
scratch=$SNAPSHOTS/drill
etcd=''
unpacking=''
# Only the new machine of a recovery or a full drill keeps the file. It has memory to spare, while its disk is busy.
if [[ $WDRIP_KEEP == yes ]]; then
    rm -rf /run/wdrip-drill
    (($(free_bytes /run) < WDRIP_SIZE * 2 + 268435456)) || scratch=/run/wdrip-drill
fi

trap '[[ -z $etcd ]] || kill -9 "$etcd" || true
    [[ -z $unpacking ]] || wait "$unpacking" 2>/dev/null || true
    rm -rf "$scratch" "$REPLAY" "$file.enc" "$file.log"
    [[ $WDRIP_KEEP == yes ]] || rm -f "$file"' EXIT

# report_result OK [REASON]: prints the result and exits.
report_result() {
    local reason
    # Remove every character that JSON would need escaped.
    reason=$(tr -c '[:alnum:] .,:;_/()+-' ' ' <<<"${2:-}" | sed 's/ *$//' | cut -c1-500)
    [[ $1 == true ]] || rm -f "$file"
    printf 'wdrip-result {"ok":%s,"reason":"%s"}\n' "$1" "$reason"
    exit 0
}

# classify_failure CODE LOG MESSAGE: a failed command makes the backup bad, unless it was killed or ran out of memory or
# disk.
classify_failure() {
    local output machine='no space left|read-only file system|input/output error|too many open files'
    machine+='|out of memory|cannot allocate memory|failed to create new OS thread'
    output=$(grep -m1 '^panic' "$2" || tail -1 "$2")
    if (($1 > 128)) || grep -qiE "$machine" "$2"; then
        fail "$MACHINE_FAILED" "this says nothing about the backup: $3, exit code $1: $output"
    fi
    report_result false "$3: $output"
}

# The restored etcd did not respond in time. That makes the backup bad only if etcd has exited or raised an alarm.
handle_timeout() {
    local code=0 alarm
    if kill -0 "$etcd" 2>/dev/null; then
        alarm=$(restored_etcdctl alarm list 2>/dev/null || true)
        [[ -z $alarm ]] || report_result false "restored, it does not become healthy: $alarm"
        tail -5 "$scratch/log"
        fail "$NOT_IN_TIME" "the restored etcd is too slow on this machine; this says nothing about the backup"
    fi
    wait "$etcd" || code=$?
    etcd=''
    classify_failure "$code" "$scratch/log" "restored, it does not become healthy"
}

# etcd listens on sockets in a folder that only root can enter, so no other user can read the cluster's data.
restored_etcdctl() (
    cd "$scratch" || exit
    etcdctl --endpoints unix://client:1 --dial-timeout=3s --command-timeout=30s "$@"
)

# shellcheck disable=SC2329 # replay_changes calls it
restored_post() {
    curl --unix-socket "$scratch/client:1" "${@:2}" "http://localhost$1"
}

# shellcheck disable=SC2329 # wait_until calls it
healthy_or_exited() {
    # A full etcd does not make the backup bad: a restore frees space.
    [[ $(restored_etcdctl alarm list) != *NOSPACE* ]] || restored_etcdctl alarm disarm
    restored_etcdctl endpoint health || ! kill -0 "$etcd"
}

# Decrypts the object if necessary. The snapshot's two hashes run in parallel, because each takes seconds per gigabyte.
check_hashes() {
    local intact=yes mismatch="its sha256 is not the one of the index"
    if [[ $WDRIP_ENCRYPTED == yes ]]; then
        has_sha256 "$object" "$WDRIP_OBJECT_SHA256" || report_result false "$mismatch"
        find_key "$object"
        cipher -d "$object" "$file" || fail_for_wrong_key
        rm "$object"
    fi
    has_sha256 "$file" "$WDRIP_SHA256" 2>/dev/null &
    has_valid_checksum "$file" || intact=no
    if ! wait $!; then
        [[ $WDRIP_ENCRYPTED == no ]] || fail_for_wrong_key
        report_result false "$mismatch"
    fi
    [[ $intact == yes ]] || report_result false "it does not have the hash that etcd gave it"
}

drill() {
    local answer marker code=0
    rm -rf "$scratch"
    mkdir "$scratch"
    tool snapshot restore "$file" --name scratch --data-dir "$scratch/data" --initial-cluster-token scratch \
        --initial-cluster scratch=unix://peer:1 --initial-advertise-peer-urls unix://peer:1 --skip-hash-check \
        >"$scratch/log" 2>&1 || code=$?
    ((code == 0)) || classify_failure "$code" "$scratch/log" "it does not restore"
    (
        cd "$scratch" && exec etcd --name scratch --data-dir data --quota-backend-bytes 8589934592 \
            --listen-client-urls unix://client:1 --advertise-client-urls unix://client:1 \
            --listen-peer-urls unix://peer:1 --initial-advertise-peer-urls unix://peer:1 \
            --initial-cluster scratch=unix://peer:1 --initial-cluster-token scratch >>log 2>&1
    ) &
    etcd=$!
    wait_until "$(start_seconds)" "the restored etcd to be healthy, or to end" healthy_or_exited || handle_timeout
    kill -0 "$etcd" 2>/dev/null || handle_timeout
    answer=$(restored_etcdctl get '' --from-key --limit=1 --keys-only --write-out=json) || handle_timeout
    (($(field revision <<<"$answer") >= WDRIP_REVISION)) ||
        report_result false "restored, it is at revision $(field revision <<<"$answer"), not $WDRIP_REVISION"
    # Count at the backup's revision: on a slow machine, 15 s leases have expired by now and their keys are gone.
    answer=$(restored_etcdctl get '' --from-key --limit=1 --keys-only --write-out=json --rev="$WDRIP_REVISION") || handle_timeout
    [[ -z $WDRIP_LIVE_KEYS || $(field count <<<"$answer") == "$WDRIP_LIVE_KEYS" ]] ||
        report_result false "restored, it has $(field count <<<"$answer") keys, not $WDRIP_LIVE_KEYS"
    marker=$(restored_etcdctl get "$WDRIP_MARKER_KEY" --print-value-only) || handle_timeout
    [[ $marker == "$WDRIP_MARKER" || -z $WDRIP_MARKER ]] ||
        report_result false "restored, it lacks the marker that was written before it was taken"
    restored_etcdctl get /registry/ --prefix --limit=500 >/dev/null || handle_timeout
}

rm -f "$SNAPSHOTS"/*.db "$SNAPSHOTS"/*.db.enc
needs_space $((WDRIP_SIZE * 3 + 134217728))
say "fetching $WDRIP_OBJECT_SIZE bytes"
download "$object"
# curl leaves no file where the object is empty.
size=$(stat -c %s "$object" 2>/dev/null || echo 0)
[[ $size == "$WDRIP_OBJECT_SIZE" ]] || report_result false "it has $size bytes, not $WDRIP_OBJECT_SIZE"
check_hashes
code=0
tool snapshot status "$file" --write-out=json >"$file.log" 2>&1 || code=$?
((code == 0)) || classify_failure "$code" "$file.log" "its structure is damaged"
facts=$(cat "$file.log")
[[ $(field revision <<<"$facts") == "$WDRIP_REVISION" ]] ||
    report_result false "it is at revision $(field revision <<<"$facts"), not $WDRIP_REVISION"
if [[ -n $WDRIP_MEMBER_NAME ]]; then
    # This mostly waits for the disk, so it costs little time beside the drill. If it fails, restore-etcd repeats it.
    unpack "$file" --skip-hash-check &
    unpacking=$!
fi
drill
replay_changes
[[ -z $WDRIP_KEY_RANGES ]] || print_key_digest "$scratch" || say "the keys could not be hashed"
if [[ -n $unpacking ]] && wait "$unpacking"; then
    describe_member >"$UNPACKED.verified"
fi
report_result true
