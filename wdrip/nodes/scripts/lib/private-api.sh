#!/bin/bash
# The private API server of a recovery. It runs without admission, so nothing in the backup can refuse the recovery's
# writes. It listens only on loopback, and the static pods are held back until it has stopped.
MANIFESTS=/etc/kubernetes/manifests
HELD=$MANIFESTS.held
PRIVATE_API=wdrip-private-api
PRIVATE_ROOT=/var/lib/wdrip/private-api
export KUBECONFIG=/etc/kubernetes/admin.conf

api_is_ready() {
    kubectl --request-timeout=5s get --raw /readyz
}

# shellcheck disable=SC2329 # wait_until calls it
ready_or_exited() {
    api_is_ready || ! systemctl is-active "$PRIVATE_API"
}

# The checks of /readyz that fail, on one line.
failing_checks() {
    kubectl --request-timeout=5s get --raw '/readyz?verbose' 2>&1 | grep -o '\[-\][^ ]*' | sort -u | paste -sd' ' || true
}

from_manifest() {
    kubectl patch --local --filename "$HELD/kube-apiserver.yaml" --type merge --patch '{}' \
        --output "go-template={{with index .spec.containers 0}}$1{{end}}"
}

# Starts the private API server with the static pod's binary and arguments, unless it is running.
start_private_api() {
    [[ -e $HELD/kube-apiserver.yaml ]] || fail 1 "the restored control plane is not prepared, or already runs"
    ! systemctl is-active --quiet "$PRIVATE_API" || return 0
    use_snapshotter
    unmount_image
    mkdir -p "$PRIVATE_ROOT"
    ctr --namespace k8s.io images mount "$(from_manifest '{{.image}}')" "$PRIVATE_ROOT" >/dev/null
    {
        from_manifest '{{range .command}}{{.}}{{"\x00"}}{{end}}' |
            grep -zEv '^kube-apiserver$|^--(bind-address|(en|dis)able-admission-plugins|admission-control[a-z-]*)='
        # ConfigMaps can be most of the data, and a recovery only reads a few of them by name.
        printf '%s\0' --bind-address=127.0.0.1 --admission-control=AlwaysAdmit --watch-cache-sizes=configmaps#0
    } >"$PRIVATE_ROOT.arguments"
    systemctl reset-failed "$PRIVATE_API" 2>/dev/null || true
    say "starting an API server without admission, on loopback only"
    # shellcheck disable=SC2086 # In a full drill, ENTER is the command that enters the sandbox's network.
    systemd-run --unit="$PRIVATE_API" ${ENTER-} /usr/bin/xargs --null --arg-file "$PRIVATE_ROOT.arguments" \
        "$PRIVATE_ROOT/usr/local/bin/kube-apiserver" >/dev/null 2>&1
}

# Prints the last decoding or decryption error. The API server only logs these, and keeps running.
unreadable_objects() {
    journalctl --unit="$PRIVATE_API" --no-pager --lines=2000 --output=cat |
        sed -n 's/.*unexpected ListAndWatch error: //p' | tail -1 | cut -c1-300 || true
}

await_private_api() {
    local reason
    ! api_is_ready >/dev/null 2>&1 || return 0
    wait_until 300 "the private API server to be ready" ready_or_exited && api_is_ready >/dev/null 2>&1 && return 0
    reason=$(journalctl --unit="$PRIVATE_API" --no-pager --lines=2000 --output=cat | fatal_line)
    [[ -n $reason ]] || reason=$(unreadable_objects)
    tail_unit "$PRIVATE_API" 40
    fail "$NOT_IN_TIME" "the API server does not start on the restored data: ${reason:-$(failing_checks)}"
}

# SIGKILL: a graceful shutdown removes its address from the `kubernetes` Service, and admission may refuse to add it
# back.
stop_private_api() {
    systemctl kill --signal=SIGKILL "$PRIVATE_API" 2>/dev/null || true
    systemctl stop "$PRIVATE_API" 2>/dev/null || true
    ! systemctl is-active --quiet "$PRIVATE_API" || fail 1 "the API server without admission does not end"
    unmount_image
}

unmount_image() {
    ctr --namespace k8s.io images unmount --rm "$PRIVATE_ROOT" >/dev/null 2>&1 || true
}
