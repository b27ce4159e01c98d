#!/bin/bash
# Starts one version's components on the restored backup, with the cluster's settings, and lists every object. A
# component that fails is recorded in the API inventory, whose format activities/change/rehearsal.py describes.
open=$SANDBOX/open
settings=/etc/wdrip/rehearsal
work=$SANDBOX/rehearsal/$WDRIP_SIDE
# A documentation address (RFC 5737), for settings that need an address that is never used.
nowhere=192.0.2.1
declare -A pids
# Stop all components on exit: the next version needs their ports and etcd's data.
trap 'jobs -p | xargs --no-run-if-empty kill -KILL 2>/dev/null || true; wait 2>/dev/null' EXIT

note() {
    printf '%s\n' "$*" >>"$work/inventory"
}

# note_failure NAME [REASON]: records that a component failed. The default reason comes from its log.
note_failure() {
    local reason=${2:-$(fatal_line <"$work/$1.log")}
    reason=${reason:-$(grep -v '^To see the stack trace' "$work/$1.log" | tail -1 | cut -c1-300 || true)}
    note component "$1" "${reason:-it exited without a message}"
}

# start NAME COMMAND...
start() {
    $ENTER "${@:2}" >"$work/$1.log" 2>&1 &
    pids[$1]=$!
}

is_running() {
    kill -0 "${pids[$1]}" 2>/dev/null
}

# shellcheck disable=SC2329 # wait_until calls it
is_ready_or_exited() {
    "${@:2}" || ! is_running "$1"
}

# await NAME SECONDS CHECK...: notes the failure, and returns 1, unless the component passes the check in time.
await() {
    if ! wait_until "$2" "$1" is_ready_or_exited "$1" "${@:3}"; then
        note_failure "$1" "it is not ready after $2 s; its log ends with: $(tail -1 "$work/$1.log" | cut -c1-300)"
        return 1
    fi
    is_running "$1" || { note_failure "$1" && return 1; }
}

# shellcheck disable=SC2329 # await calls it
answers() {
    api --fail --retry 0 --max-time 5 "$1"
}

# Sets every webhook in this copy of the data to fail open, then stops the etcd and API server of open-backup. Webhooks
# are unreachable here, and would otherwise deny what the new components write at startup.
take_over_backup() {
    local unit kinds=validatingwebhookconfigurations,mutatingwebhookconfigurations
    if [[ ! -e $open/admission ]]; then
        export KUBECONFIG=$open/kubeconfig
        query $kinds 'admission {.metadata.name}' >"$open/admission.new"
        [[ ! -s $open/admission.new ]] || $ENTER kubectl --cache-dir "$PRIVATE/cache" get $kinds --output json |
            sed 's/"failurePolicy": "Fail"/"failurePolicy": "Ignore"/' |
            $ENTER kubectl --cache-dir "$PRIVATE/cache" replace --validate=false --filename - >/dev/null
        mv "$open/admission.new" "$open/admission"
    fi
    for unit in "$(<"$open/units")"-{api,etcd}; do
        systemctl kill --signal=SIGKILL "$unit" 2>/dev/null || true
        systemctl stop "$unit" 2>/dev/null || true
    done
    cat "$open/admission" >"$work/inventory"
}

# Writes certificates and manifests. kubeadm generates new CAs, because the machine has none of the cluster's.
run_kubeadm_phases() {
    local phase
    rm -f /etc/kubernetes/*.conf /etc/kubernetes/pki/apiserver*
    for phase in certs kubeconfig control-plane; do
        $ENTER kubeadm init phase $phase all --config "$settings/$WDRIP_SIDE/kubeadm.yaml" >"$work/kubeadm.log" 2>&1 ||
            { note_failure kubeadm && return 1; }
    done
    sed --in-place "s|server: .*|server: https://$WDRIP_IP:6443|" /etc/kubernetes/*.conf
    note component kubeadm
}

start_rehearsal_etcd() {
    start etcd etcd --data-dir "$open/etcd" --quota-backend-bytes 8589934592 \
        --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379 \
        --listen-peer-urls http://127.0.0.1:2380
    await etcd "$(start_seconds)" answers http://127.0.0.1:2379/readyz && note component etcd
}

# start_static_pod NAME ARGUMENT...: runs the command of its manifest. The arguments override those in it, which are
# still parsed.
start_static_pod() {
    local argument command=()
    while IFS= read -r -d '' argument; do
        [[ $argument =~ ^--etcd-(servers|cafile|certfile|keyfile) ]] || command+=("$argument")
    done < <(kubectl patch --local --filename "/etc/kubernetes/manifests/$1.yaml" --type merge --patch '{}' \
        --output 'go-template={{range (index .spec.containers 0).command}}{{.}}{{"\x00"}}{{end}}')
    ((${#command[@]})) || fail 1 "the manifest of $1 has no command"
    start "$1" ${command[@]+"${command[@]}"} "${@:2}"
}

# `sandbox_operations.py` explains the last two arguments, and open-backup.sh the excluded check.
start_api_server() {
    start_static_pod kube-apiserver --etcd-servers=http://127.0.0.1:2379 --bind-address=0.0.0.0 --secure-port=6443 \
        --watch-cache=false --etcd-compaction-interval=0
    await kube-apiserver 300 answers "$API/readyz?exclude=informer-sync" && note component kube-apiserver
}

read_objects() {
    local name found=$work/discovery
    discover "$found"
    mkdir "$work/pages"
    $ENTER etcdctl --command-timeout=10m get /registry/ --prefix --keys-only |
        awk -F/ 'NF > 3 { count[$3 ~ /\./ || $3 == "services" ? $3 "/" $4 : $3]++ }
            END { for (prefix in count) print "keys", prefix, count[prefix] }' >>"$work/inventory"
    say "listing the objects"
    awk '{ print $1, ($2 ~ /\// ? "/apis/" : "/api/") $2 "/" $3 }' "$found/resources" >"$work/pages/lists"
    list_all "$work/pages"
    {
        awk '{ print "served", $1, $2 }' "$found/discovered"
        awk '{ print "crd", $1, $3 }' "$found/crds"
        sed 's/^/aggregated /' "$found/aggregated"
    } >>"$work/inventory"
    while read -r name _; do
        [[ ! -e $work/pages/$name@failed ]] || note unreadable "$name" "$(<"$work/pages/$name@failed")"
    done <"$found/resources"
    rm -rf "$work/pages"
}

# Starts the controller manager and the scheduler without leader election, because the restored leases have other
# holders. Checks them again after ten seconds: a controller that fails to start ends an already healthy manager.
try_controllers() {
    local name healthy=() shared=(--leader-elect=false --bind-address=127.0.0.1)
    start_static_pod kube-controller-manager "${shared[@]}" --secure-port=10257
    start_static_pod kube-scheduler "${shared[@]}" --secure-port=10259
    ! await kube-controller-manager 120 answers https://127.0.0.1:10257/healthz || healthy+=(kube-controller-manager)
    ! await kube-scheduler 120 answers https://127.0.0.1:10259/healthz || healthy+=(kube-scheduler)
    sleep 10
    for name in ${healthy[@]+"${healthy[@]}"}; do
        if is_running "$name"; then note component "$name"; else note_failure "$name"; fi
    done
}

# try_kubelet NAME ARGUMENT...: checks that the kubelet accepts its flags and configuration, and gets as far as the
# container runtime. The check ends there: the rest depends on the machine, which differs from a pool's machines.
try_kubelet() {
    local log=$work/$1.log
    $ENTER timeout 60 kubelet --config "$settings/$WDRIP_SIDE/kubelet.yaml" --config-dir "$work/kubelet.d" \
        --kubeconfig "$KUBECONFIG" --root-dir "$work/kubelet" --cert-dir "$work/kubelet/pki" "${@:2}" >"$log" 2>&1 || true
    if grep -q 'validate service connection' "$log"; then note component "$1"; else note_failure "$1"; fi
}

try_kubelets() {
    local file arguments
    mkdir "$work/kubelet" "$work/kubelet.d"
    printf '%s\n' "apiVersion: kubelet.config.k8s.io/v1beta1" "kind: KubeletConfiguration" "failCgroupV1: false" \
        "rotateCertificates: false" "containerRuntimeEndpoint: unix://$work/none.sock" >"$work/kubelet.d/sandbox.conf"
    try_kubelet kubelet
    for file in "$settings"/pools/*; do
        [[ -e $file ]] || continue
        mapfile -t arguments <"$file"
        try_kubelet "kubelet/${file##*/}" ${arguments[@]+"${arguments[@]}"}
    done
}

# Starts CoreDNS in a chroot, because a Corefile can import any file and errors would quote it.
start_coredns() {
    local root=$work/coredns account=var/run/secrets/kubernetes.io/serviceaccount
    mkdir -p "$root/etc" "$root/$account"
    ln "$(command -v coredns)" "$root/"
    cp -r "$settings/coredns" "$root/etc/"
    echo "nameserver $nowhere" >"$root/etc/resolv.conf"
    echo none >"$root/$account/token"
    start coredns env KUBERNETES_SERVICE_HOST=$nowhere KUBERNETES_SERVICE_PORT=443 \
        chroot "$root" /coredns -conf /etc/coredns/Corefile
}

use_package "$WDRIP_PACKAGE"
rm -rf "$work"
mkdir -p "$work"
take_over_backup
$ENTER ip address replace "$WDRIP_IP/32" dev lo
# RBAC is part of the backup; the group system:masters does not need it.
export KUBECONFIG=/etc/kubernetes/super-admin.conf
[[ ! -d $settings/coredns ]] || start_coredns
if run_kubeadm_phases; then
    prepare_client
    if start_rehearsal_etcd && start_api_server; then
        read_objects
        try_controllers
    fi
    try_kubelets
fi
[[ ! -d $settings/coredns ]] || ! await coredns 60 grep '^CoreDNS-' "$work/coredns.log" || note component coredns
gzip <"$work/inventory" | base64 --wrap=0 >"$work/inventory.encoded"
