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

# The machine may have restarted since the restore.
wait_until 600 "the restored etcd to respond" restored_etcdctl alarm list ||
    give_up_on_etcd "the restored member does not respond"
replay_changes
answer=$(restored_etcdctl get '' --from-key --limit=1 --keys-only --write-out=json --command-timeout=60s)
printf 'wdrip-result {"revision":%s,"live_keys":%s}\n' "$(field revision <<<"$answer")" "$(field count <<<"$answer")"
