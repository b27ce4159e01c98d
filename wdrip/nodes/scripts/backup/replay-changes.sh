#!/bin/bash
# Applies recorded changes to the member that restore-etcd has started.
endpoint=https://$WDRIP_IP:2379

restored_etcdctl() {
    etcd_at "$endpoint" "$@"
}

restored_post() {
    curl --cacert /etc/etcd/pki/ca.crt --cert /etc/etcd/pki/server.crt --key /etc/etcd/pki/server.key \
        "${@:2}" "$endpoint$1"
}

# A client that has seen a later revision would get no watch events until etcd reaches it again. The restore has
# normally skipped those revisions, but etcd 3.4 cannot do that.
raise_revision() {
    local revision missing writers=8 writer
    revision=$(restored_etcdctl endpoint status --write-out=json | field revision)
    missing=$((WDRIP_SEEN_REVISION + 1 - revision))
    ((missing > 0)) || return 0
    if ((missing > WDRIP_MAX_FILLER_WRITES)); then
        say "note: etcd's revision stays $missing behind"
        return 0
    fi
    say "skipping $missing revisions"
    # Each curl repeats its request once for each number in the URL. The key is /wdrip/revision.
    for ((writer = 0; writer < writers; writer++)); do
        restored_post "/v3/kv/put?[1-$((missing / writers + 1))]" --silent --noproxy '*' --max-time 120 \
            --data '{"key":"L3dkcmlwL3JldmlzaW9u"}' >/dev/null &
    done
    wait
    revision=$(restored_etcdctl endpoint status --write-out=json | field revision)
    ((revision > WDRIP_SEEN_REVISION)) || fail "$NOT_IN_TIME" "etcd's revision was not raised above $WDRIP_SEEN_REVISION"
}

# The machine may have restarted since the restore.
wait_until 600 "the restored etcd to respond" restored_etcdctl alarm list ||
    give_up_on_etcd "the restored member does not respond"
replay_changes
raise_revision
answer=$(restored_etcdctl get '' --from-key --limit=1 --keys-only --write-out=json --command-timeout=60s)
printf 'wdrip-result {"revision":%s,"live_keys":%s}\n' "$(field revision <<<"$answer")" "$(field count <<<"$answer")"
