#!/bin/bash
# Prints the state of this master's etcd member, if it responds. With WDRIP_FENCE, it first stops the API server.
endpoint=https://$WDRIP_IP:2379
trap drop_copy EXIT

# Without its kubelet, the API server stays down until unfence-api-server.sh runs or the machine restarts.
fence_api_server() {
    local processes process
    exec 7>/run/wdrip/fence.lock
    flock 7
    # Cloud Assistant may deliver this command after the rollback's.
    [[ ! -e /run/wdrip/unfenced-$WDRIP_FENCE ]] || fail 1 "this recovery was rolled back"
    systemctl stop kubelet
    # The processes are killed directly, because containerd may be what is broken. ps exits with 1 if it finds none.
    processes=$(ps -C kube-apiserver -o pid=) || (($? == 1))
    for process in $processes; do
        kill -KILL "$process" || [[ ! -e /proc/$process ]]
    done
    exec 7>&-
    say "the API server is stopped"
}

start_member() {
    has_member_data || return 0
    systemctl start --no-block etcd || return 0
    wait_until "$WDRIP_START_SECONDS" "etcd to respond" etcd_at "$endpoint" endpoint status || serve_copy || true
}

[[ -z $WDRIP_FENCE ]] || fence_api_server
((WDRIP_START_SECONDS == 0)) || start_member
process=${copy_process:-$(find_member_process)}
if ((process == 0)) || ! status=$(etcd_at "$endpoint" endpoint status --write-out=json); then
    say "etcd does not respond"
    has_member_data || [[ -e $MEMBER_DATA/member/snap/db ]] || echo wdrip-empty
    exit 0
fi
quorum=false
if [[ -z $copy_process ]] &&
    wait_until "$WDRIP_QUORUM_SECONDS" "etcd's quorum" etcd_at "$endpoint" --command-timeout=2s get /; then
    quorum=true
    # After that read, the member has applied every committed write.
    status=$(etcd_at "$endpoint" endpoint status --write-out=json)
fi
member=$(etcd_number member_id <<<"$status")
revision=$(etcd_number revision <<<"$status")
age=$(ps -o etimes= -p "$process")
printf 'wdrip-member %x %d %s %d\n' "$member" "$revision" "$quorum" "$((age))"
