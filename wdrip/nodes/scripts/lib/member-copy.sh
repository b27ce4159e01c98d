#!/bin/bash
# A member that has restarted serves no client until it has a quorum. Its data is then read from a copy, which runs as
# a cluster of its own until the script ends. Needs etcd.sh and snapshot.sh.
MEMBER_DATA=/var/lib/etcd/member-data
COPY=$SNAPSHOTS/member-copy
copy_process=

# Without its write-ahead log, a member has nothing to read, and might start as an empty cluster.
has_member_data() {
    compgen -G "$MEMBER_DATA/member/wal/*.wal" >/dev/null
}

# Points `endpoint` to the copy. The member's own files are only read. Call `drop_copy` when the script ends.
serve_copy() {
    local copied=0
    exec 6>"$COPY.lock"
    flock 6
    rm -rf "$COPY"
    needs_space $((2 * $(du --summarize --bytes "$MEMBER_DATA" | cut -f1)))
    say "reading a copy of the member's data"
    systemctl stop etcd || return
    cp --archive "$MEMBER_DATA" "$COPY" || copied=$?
    systemctl start --no-block etcd 6>&- || true
    # It has no peer certificate, so the other members cannot mistake it for this one.
    (cd "$COPY" && ((copied == 0)) && exec etcd --data-dir . --force-new-cluster --quota-backend-bytes 8589934592 \
        --listen-peer-urls unix://peer:1 --heartbeat-interval 20 --election-timeout 200 \
        --listen-client-urls "https://$WDRIP_IP:2389" --advertise-client-urls "https://$WDRIP_IP:2389" \
        --client-cert-auth --trusted-ca-file /etc/etcd/pki/ca.crt \
        --cert-file /etc/etcd/pki/server.crt --key-file /etc/etcd/pki/server.key) &>/dev/null &
    copy_process=$!
    endpoint=https://$WDRIP_IP:2389
    ((copied == 0)) && wait_until 30 "the copy to respond" etcd_at "$endpoint" endpoint status
}

drop_copy() {
    [[ -n $copy_process ]] || return 0
    kill -KILL "$copy_process" 2>/dev/null || true
    wait "$copy_process" 2>/dev/null || true
    rm -rf "$COPY"
}
