#!/bin/bash
# Installs the CAs, keys and certificates that wdrip has sent for a rotation, and restarts the programs that read them.
# Users' containers keep running. Everything is prepared before anything stops, and every step can be repeated.
rotation=/etc/wdrip/rotation
pki=/etc/kubernetes/pki
next=$PRIVATE/next
kubelet_conf=/etc/kubernetes/kubelet.conf

is_master() {
    [[ -e /etc/etcd/etcd.env ]]
}

api_server_is_ready() {
    local status
    # kubectl would take CPU from the starting server, so it runs only if the server may be ready.
    status=$(curl --silent --insecure --noproxy '*' --max-time 5 --output /dev/null --write-out '%{http_code}' \
        https://127.0.0.1:6443/readyz) || (($? != 7)) || return
    [[ $status != 500 ]] && kubectl --kubeconfig /etc/kubernetes/admin.conf --request-timeout=5s get --raw /readyz
}

# True if the master has joined with these credentials, or an earlier run has installed them.
is_current() {
    grep -qsx "$WDRIP_SERIAL" $rotation/serial && cmp -s $pki/ca.crt "$next$pki/ca.crt" &&
        grep -q "certificate-authority-data: $(base64 --wrap=0 $pki/ca.crt)\$" $kubelet_conf &&
        [[ ! /etc/etcd/pki/ca.crt -nt /etc/etcd/has-run ]]
}

# prepare_kubeconfig NAME: replaces the embedded client certificate and key, if there are any.
prepare_kubeconfig() {
    local file=/etc/kubernetes/$1.conf
    [[ -s $file ]] || return 0
    # printf is a builtin, so the key appears in no process's arguments.
    printf 's|\\(client-%s-data:\\) .*|\\1 %s|\n' certificate "$(base64 --wrap=0 "$next/users/$1.crt")" \
        key "$(base64 --wrap=0 "$next/users/$1.key")" >"$next/users/$1.sed"
    sed --file "$next/users/$1.sed" "$file" >"$next$file"
}

prepare_master() {
    local name
    # kubeadm copies the names and addresses from the present certificates.
    for name in apiserver apiserver-kubelet-client front-proxy-client; do
        cp "$pki/$name".{crt,key} "$next$pki"
        kubeadm certs renew "$name" --cert-dir "$next$pki" --kubeconfig "$PRIVATE/none" >"$PRIVATE/renew.log" 2>&1 ||
            fail 1 "kubeadm cannot renew $name.crt, so nothing was changed: $(tail -2 "$PRIVATE/renew.log" | paste -sd' ')"
        ! cmp -s "$pki/$name.crt" "$next$pki/$name.crt" || fail 1 "kubeadm did not renew $name.crt; nothing was changed"
    done
    for name in admin super-admin controller-manager scheduler; do
        prepare_kubeconfig "$name"
    done
    mkdir "$next$pki/etcd"
    cp "$next/etc/etcd/pki/ca.crt" "$next$pki/etcd"
}

# Like `etcd_at`, but with the new files. An interrupted run may have left a certificate without its key.
etcd_with_next() {
    local files=$next/etc/etcd/pki
    etcdctl --endpoints "$1" --cacert "$files/ca.crt" --cert "$files/server.crt" --key "$files/server.key" \
        --dial-timeout=3s --command-timeout=5s "${@:2}"
}

# wdrip has checked this too, but another member may have failed since then.
require_quorum_without_this_member() {
    local members url voters=1 healthy=0
    if ! members=$(etcd_with_next "$LOCAL_ETCD" member list 2>/dev/null); then
        # Only a member that an interrupted run has broken may restart without this check.
        grep -qsx updating $rotation/serial || fail 1 "etcd does not list its members, so nothing was changed"
        return
    fi
    while read -r url; do
        voters=$((voters + 1))
        ! etcd_with_next "$url" endpoint health >/dev/null 2>&1 || healthy=$((healthy + 1))
    done < <(awk -F', ' -v own="$WDRIP_NODE_NAME" '$3 != own && $6 != "true" { print $5 }' <<<"$members")
    ((voters == 1 || healthy > voters / 2)) ||
        fail 1 "etcd would lose its quorum, so nothing was changed: $healthy of the other $((voters - 1)) members are healthy"
}

install_files() {
    local file name=kubelet-client-rotated.pem
    echo updating | write_file $rotation/serial 600 >/dev/null
    cat "$next"/users/kubelet.{crt,key} >"$next${KUBELET_CERTIFICATE%/*}/$name"
    while IFS= read -r file; do
        write_file "/$file" 600 <"$next/$file" >/dev/null
    done < <(cd "$next" && find etc var -type f ! -name serial | sort)
    ln -sfn "$name" "$KUBELET_CERTIFICATE"
    # These would bring back certificates of the former CA.
    rm -f /etc/kubernetes/before-renewal.tar /var/lib/kubelet/pki/kubelet.client.pem
    adapt_to_rotation
    sync_changes
}

start_services() {
    ! is_master || systemctl start --no-block etcd
    ! systemctl is-enabled --quiet wdrip-recorder 2>/dev/null || systemctl start --no-block wdrip-recorder
    systemctl start --no-block kubelet
}

# A kubelet that has just started requests a new token for every pod, and writes it together with the published CAs.
has_new_tokens() {
    local token
    for token in /var/lib/kubelet/pods/*/volumes/kubernetes.io~projected/kube-api-access-*/token; do
        [[ ! -e $token || $token -nt $PRIVATE/stopped ]] || return
    done
}

read_lease() {
    kubectl --kubeconfig "$kubelet_conf" --request-timeout=5s --namespace kube-node-lease \
        get lease "$WDRIP_NODE_NAME" --output 'jsonpath={.spec.renewTime}'
}

has_renewed_lease() {
    local renewed
    renewed=$(read_lease) && (($(date --date "$renewed" +%s%N) > started))
}

# restart_addon CONTAINER: only in kube-system, because a user's container may have the same name.
restart_addon() {
    local container label='labels."io.kubernetes'
    for container in $(ctr --namespace k8s.io containers list --quiet \
        "$label.container.name\"==$1,$label.pod.namespace\"==kube-system"); do
        ctr --namespace k8s.io tasks kill --signal SIGTERM "$container" 2>/dev/null || true
    done
}

finish() {
    printf '%s\n' "$WDRIP_SERIAL" | write_file $rotation/serial 600 >/dev/null
    rm -rf "$next" $rotation/next.tar
    say "the credentials are up to date"
}

umask 077
if [[ ! -e $rotation/next.tar ]]; then
    grep -qsx "$WDRIP_SERIAL" $rotation/serial || fail 1 "no new credentials on this machine; receive-secrets comes first"
    finish
    exit
fi
rm -rf "$next"
mkdir -p "$next"
tar --extract --touch --file $rotation/next.tar --directory "$next" --no-same-owner
grep -qx "$WDRIP_SERIAL" "$next$rotation/serial" || fail 1 "the machine has received other credentials meanwhile"
[[ -s $kubelet_conf ]] || fail 1 "this machine has not joined the cluster"
prepare_kubeconfig kubelet
if is_master; then
    if is_current; then
        finish
        exit
    fi
    prepare_master
    require_quorum_without_this_member
fi

# A failure, such as a full disk, must not leave the services stopped.
trap start_services EXIT
if is_master; then
    stop_control_plane
    systemctl stop wdrip-recorder 2>/dev/null || true
else
    systemctl stop kubelet
fi
touch "$PRIVATE/stopped"
# A leader hands over to another member before it exits.
! is_master || systemctl stop etcd
install_files
started=$(date +%s%N)
start_services
if is_master; then
    wait_until 180 "etcd to be healthy" etcd_at "$LOCAL_ETCD" endpoint health || give_up_on_etcd "it is not healthy"
    wait_until 180 "the API server to be ready" api_server_is_ready ||
        fail "$NOT_IN_TIME" "the API server is not ready: $(last_line kube-apiserver .)"
    for component in kube-controller-manager kube-scheduler; do
        wait_until 60 "$component to run" running $component ||
            fail "$NOT_IN_TIME" "$component does not start: $(last_line $component .)"
    done
fi
systemctl try-restart wdrip-pod-network 2>/dev/null || true
wait_until 60 "the kubelet to renew its lease" has_renewed_lease ||
    fail_with_unit kubelet "the kubelet does not report with its new certificate"
# A pod that is being deleted gets no new token, so this cannot be required.
wait_until 60 "the pods' tokens to be issued again" has_new_tokens || true
# They read the CAs only when they start. Their rules in the kernel stay meanwhile.
restart_addon kube-proxy
restart_addon kube-router
finish
