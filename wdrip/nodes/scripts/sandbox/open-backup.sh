#!/bin/bash
# Restores a backup in place of any previous one, and starts etcd and an API server on it in the sandbox's network. A
# backup that does not match its index entry is reported in the output, and does not fail the script.
open=$SANDBOX/open
file=$SNAPSHOTS/$WDRIP_SHA256.db
object=$file
[[ $WDRIP_ENCRYPTED == no ]] || object=$file.enc
# Use new unit names for each start, so that the journal covers only this backup.
units=wdrip-sandbox-$(date +%s%N)
export KUBECONFIG=$open/kubeconfig

reject() {
    rm -f "$object"
    echo "wdrip-rejected $1"
    exit 0
}

close() {
    local unit
    [[ ! -e $open/units ]] || for unit in "$(<"$open/units")"-{api,etcd}; do
        systemctl kill --signal=SIGKILL "$unit" 2>/dev/null || true
        systemctl stop "$unit" 2>/dev/null || true
    done
    rm -rf "$open" "$SNAPSHOTS"/*.db "$SNAPSHOTS"/*.db.enc
    mkdir -p "$open"
    echo "$units" >"$open/units"
}

restore() {
    needs_space $((WDRIP_SIZE * 2 + 134217728))
    say "fetching $WDRIP_OBJECT_SIZE bytes"
    download "$object"
    has_sha256 "$object" "$WDRIP_OBJECT_SHA256" || reject "its sha256 is not the one of the index"
    [[ $WDRIP_ENCRYPTED == no ]] || decrypt "$object" "$file"
    tool snapshot restore "$file" --data-dir "$open/etcd" >"$open/restore.log" 2>&1 ||
        fail "$SNAPSHOT_CORRUPTED" "the snapshot does not restore: $(tail -1 "$open/restore.log" | cut -c1-300)"
    rm -f "$file"
}

# start NAME BINARY ARGUMENT...
start() {
    # shellcheck disable=SC2086 # a command with its argument
    systemd-run --unit="$units-$1" $ENTER "$(command -v "$2")" "${@:3}" >/dev/null 2>&1
}

has_exited() {
    ! systemctl is-active --quiet "$units-$1"
}

# shellcheck disable=SC2329 # wait_until calls it
etcd_is_healthy_or_exited() {
    # A backup of a full etcd includes the NOSPACE alarm, which would keep the API server from starting.
    $ENTER etcdctl --dial-timeout=1s endpoint health || $ENTER etcdctl --dial-timeout=1s alarm disarm || has_exited etcd
}

restored_etcdctl() {
    $ENTER etcdctl "$@"
}

restored_post() {
    $ENTER curl "${@:2}" "http://127.0.0.1:2379$1"
}

# Ignores informer-sync: an undecodable object fails that check forever, although other resources can be listed.
api_answers() {
    api --fail --retry 0 --max-time 5 "$API/readyz?exclude=informer-sync" >/dev/null
}

# shellcheck disable=SC2329 # wait_until calls it
api_answers_or_exited() {
    api_answers || has_exited api
}

# The credentials are valid for this API server only: the machine has none of the cluster's.
write_credentials() {
    local token
    token=$(openssl rand -hex 32)
    echo "$token,wdrip,wdrip,system:masters" >"$open/tokens"
    openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=sandbox -keyout "$open/key" -out "$open/certificate" 2>/dev/null
    cat >"$KUBECONFIG" <<YAML
current-context: sandbox
contexts: [{name: sandbox, context: {cluster: sandbox, user: sandbox}}]
clusters: [{name: sandbox, cluster: {server: "$API", insecure-skip-tls-verify: true}}]
users:
- name: sandbox
  user:
    token: $token
YAML
}

start_api() {
    local arguments reason
    mapfile -t arguments <<<"$WDRIP_ARGUMENTS"
    start api kube-apiserver ${arguments[@]+"${arguments[@]}"} --token-auth-file="$open/tokens" \
        --tls-cert-file="$open/certificate" --tls-private-key-file="$open/key" \
        --service-account-key-file="$open/key" --service-account-signing-key-file="$open/key"
    wait_until 300 "the API server to be ready" api_answers_or_exited && api_answers && return 0
    reason=$(journalctl --unit="$units-api" --no-pager --lines=2000 --output=cat | fatal_line)
    [[ -n $reason ]] || reason=$(api "$API/readyz?verbose" | grep -o '^\[-\][^ ]*' | paste -sd' ' || true)
    tail_unit "$units-api" 40
    fail "$NOT_IN_TIME" "the API server does not start on the restored data: $reason"
}

use_package "$WDRIP_PACKAGE"
create_network
close
restore
start etcd etcd --data-dir "$open/etcd" --quota-backend-bytes 8589934592 \
    --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379 \
    --listen-peer-urls http://127.0.0.1:2380
write_credentials
prepare_client
if ! wait_until "$(start_seconds)" "the restored etcd to be healthy" etcd_is_healthy_or_exited || has_exited etcd; then
    fail_with_unit "$units-etcd" "the restored etcd does not become healthy"
fi
replay_changes
start_api
