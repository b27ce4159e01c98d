#!/bin/bash
# Applies recorded changes to a restored etcd. They arrive as one encrypted file, with a transaction for etcd's JSON
# gateway on each line. No key is in the file twice, so any part of it can be repeated.
#
# The including script defines how to reach etcd: `restored_etcdctl ARGUMENT...`, and `restored_post PATH ARGUMENT...`,
# which runs curl.
REPLAY=$SNAPSHOTS/replay

# fetch_transactions: writes each transaction to a numbered file.
fetch_transactions() {
    rm -rf "$REPLAY"
    mkdir "$REPLAY"
    # The changes are on the disk three times: in these files, in etcd's log and in its database.
    needs_space $((WDRIP_REPLAY_SIZE * 3))
    download "$REPLAY/object" replay-url
    has_sha256 "$REPLAY/object" "$WDRIP_REPLAY_SHA256" ||
        fail "$SNAPSHOT_CORRUPTED" "the changes to replay are not those that were uploaded"
    find_key "$REPLAY/object"
    cipher -d "$REPLAY/object" "$REPLAY/changes.gz" || fail "$WRONG_KEY" "the changes to replay cannot be decrypted"
    gzip --decompress <"$REPLAY/changes.gz" | split --lines=1 --numeric-suffixes --suffix-length=7 - "$REPLAY/"
    rm "$REPLAY/object" "$REPLAY/changes.gz"
}

# post_transactions FIRST COUNT: fails unless etcd has committed them all.
post_transactions() {
    local number uploads=''
    for ((number = $1; number < $1 + $2; number++)); do
        printf -v uploads '%s,%07d' "$uploads" "$number"
    done
    restored_post /v3/kv/txn --silent --show-error --noproxy '*' --max-time 120 --request POST --header Expect: \
        --upload-file "$REPLAY/{${uploads#,}}" >"$REPLAY/responses" 2>&1 || return
    [[ $(grep -o '"succeeded": *true' "$REPLAY/responses" | wc -l) == "$2" ]]
}

# free_replaced_values: replaced values count towards etcd's quota until they are compacted.
free_replaced_values() {
    [[ $(restored_etcdctl alarm list) == *NOSPACE* ]] || return 0
    say "etcd is full; discarding the replaced values"
    restored_etcdctl compact --physical --command-timeout=120s \
        "$(restored_etcdctl endpoint status --write-out=json | field revision)" || true
    restored_etcdctl defrag --command-timeout=1500s && restored_etcdctl alarm disarm
}

# replay_changes: does nothing if the operation has no changes.
replay_changes() {
    local per_connection=16 next=0 count failures=0 reason
    ((WDRIP_REPLAY_TRANSACTIONS > 0)) || return 0
    say "replaying $WDRIP_REPLAY_TRANSACTIONS transactions"
    fetch_transactions
    while ((next < WDRIP_REPLAY_TRANSACTIONS)); do
        count=$((WDRIP_REPLAY_TRANSACTIONS - next))
        ((count <= per_connection)) || count=$per_connection
        # After a failure, a single transaction needs the least space.
        ((failures == 0)) || count=1
        if post_transactions "$next" "$count"; then
            next=$((next + count))
            failures=0
        elif ((++failures < 5)); then
            free_replaced_values || true
            sleep $((failures - 1))
        else
            reason=$(head -c 200 "$REPLAY/responses")
            rm -rf "$REPLAY"
            fail "$NOT_IN_TIME" "etcd does not accept the replayed changes: $reason"
        fi
    done
    rm -rf "$REPLAY"
    # etcd commits the transaction that fills it.
    free_replaced_values
    say "replayed all changes"
}
