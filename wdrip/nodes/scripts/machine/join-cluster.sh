#!/bin/bash
# Joins as a worker node, or as a master if WDRIP_IP is set. The machine's secrets include the CA certificate, and a
# bootstrap certificate with which it requests the kubelet's certificate.
ca=/etc/kubernetes/pki/ca.crt
certificate=/etc/wdrip/bootstrap.crt
key=/etc/wdrip/bootstrap.key
skipped=()
began=$(date '+%F %T')
# How long admission may deny the kubelet before the join fails. A restarting webhook needs less.
refused_seconds=45

write_discovery() {
    [[ -s $ca && -s $certificate && -s $key ]] ||
        fail 1 "no bootstrap certificate on this machine; receive-secrets comes first"
    write_file "$WDRIP_DISCOVERY_FILE" 600 >/dev/null <<CONF
apiVersion: v1
kind: Config
clusters:
- name: cluster
  cluster:
    server: https://$WDRIP_ENDPOINT_NAME:6443
    certificate-authority-data: $(base64 --wrap=0 "$ca")
users:
- name: machine
  user:
    client-certificate-data: $(base64 --wrap=0 "$certificate")
    client-key-data: $(base64 --wrap=0 "$key")
contexts:
- name: join
  context: {cluster: cluster, user: machine}
current-context: join
CONF
}

is_node() {
    kubectl --kubeconfig /etc/kubernetes/kubelet.conf --request-timeout=5s get node "$WDRIP_NODE_NAME"
}

own_api_server_is_ready() {
    kubectl --kubeconfig /etc/kubernetes/admin.conf --server "https://$WDRIP_IP:6443" --request-timeout=10s get --raw /readyz
}

# An interrupted run may have registered this machine already, and kubeadm would refuse to do that again. A master
# repeats the later phases.
resume() {
    [[ -e /etc/kubernetes/kubelet.conf ]] || return 0
    systemctl start kubelet
    if wait_until 40 "the node that this machine was before" is_node; then
        skipped+=(kubelet-start)
    else
        say "joining from the beginning"
        systemctl stop kubelet
        rm -f /etc/kubernetes/kubelet.conf /etc/kubernetes/bootstrap-kubelet.conf
        rm -f /var/lib/kubelet/pki/kubelet-client-*
    fi
}

is_ready_no_longer() {
    [[ $(kubectl --kubeconfig "$WDRIP_DISCOVERY_FILE" --request-timeout=5s get node "$WDRIP_NODE_NAME" \
        --output 'jsonpath={.status.conditions[?(@.type=="Ready")].status}') != True ]]
}

# Fails early if no Service would work on this Node. Until 1.25, kube-proxy falls back from ipvs by itself.
require_proxy_mode() {
    local mode lacks
    [[ -n $(kernel_lacks ipvs)$(kernel_lacks nftables) ]] || return 0
    mode=$(kubectl --kubeconfig "$WDRIP_DISCOVERY_FILE" --request-timeout=10s get --raw \
        /api/v1/namespaces/kube-system/configmaps/kube-proxy | grep -oE '\\nmode: *[\\"]*[a-z]+' | grep -oE '[a-z]+$') || return 0
    lacks=$(kernel_lacks "$mode")
    [[ -z $lacks ]] || { [[ $mode == ipvs ]] && (($(kubernetes_minor) < 26)); } ||
        fail 1 "kube-proxy's mode $mode cannot run here: $lacks; use another image, or set mode in ConfigMap kube-proxy"
}

# Fails if containerd's CRI plugin rejected its settings. containerd still runs then, but no kubelet can start.
require_cri() {
    local reason files
    ctr plugins list 2>/dev/null | awk '/cri/ && $NF == "error" { found = 1 } END { exit !found }' || return 0
    reason=$(journalctl --unit=containerd --no-pager --output=cat 2>/dev/null |
        grep 'failed to load plugin' | grep cri | sed -n '1s/.* error=//p' | cut -c1-300 || true)
    files=$(find /etc/containerd -maxdepth 2 -name '*.toml' 2>/dev/null | sort | paste -sd' ' || true)
    fail 1 "containerd has not loaded its CRI plugin${reason:+: $reason}; check $files"
}

# True if the kubelet has written everything that it needs to become Ready.
is_registered() {
    local ready
    ready=$(kubectl --kubeconfig /etc/kubernetes/kubelet.conf --request-timeout=5s get node "$WDRIP_NODE_NAME" \
        --output 'jsonpath={.status.conditions[?(@.type=="Ready")].message}') && [[ $ready != *CSINode* ]]
}

# Prints the kubelet's last error in creating its Node, its CSINode or its certificate request.
registration_error() {
    journalctl --unit=kubelet --since "$began" --no-pager --output=cat 2>/dev/null |
        grep -E 'Unable to register node|Failed to initialize CSINode|Failed while requesting a signed certificate' |
        grep -E "${1-.}" | tail -1 | sed -E 's/^[EF][0-9]{4} [^]]*\] //' | cut -c1-500 || true
}

# run_join ARGUMENT...: an old kubeadm makes its first request after five seconds, or when its discovery times out. So it
# first runs with a short timeout. If that one request fails, it has changed nothing, and runs again with the usual one.
run_join() {
    if [[ $WDRIP_KUBEADM_YAML == *kubeadm.k8s.io/v1beta2* ]]; then
        sed '/^discovery:$/a\  timeout: 1ms' "$KUBEADM_CONFIG" >"$KUBEADM_CONFIG.quick"
        ! run_kubeadm join "$@" --config "$KUBEADM_CONFIG.quick" || return 0
        grep -q "Abort reading the cluster-info" "$KUBEADM_LOG" || return
    fi
    run_kubeadm join "$@" --config "$KUBEADM_CONFIG"
}

# While two CAs are trusted, a master's files must be adapted before any component starts.
prepare_for_rotation() {
    { [[ " ${skipped[*]-} " == *" preflight "* ]] ||
        run_join phase preflight --ignore-preflight-errors "$(ignored_errors)"; } &&
        run_join phase control-plane-prepare all && adapt_to_rotation &&
        skipped+=(preflight control-plane-prepare)
}

join_and_register() {
    if [[ -n $WDRIP_IP ]] && (($(grep -c 'BEGIN CERT' "$ca") > 1)); then
        prepare_for_rotation || fail_with_reason 1 "kubeadm join failed" "$(kubeadm_reason)"
    fi
    if [[ -z $WDRIP_IP && " ${skipped[*]-} " == *" kubelet-start "* ]]; then
        say "this machine is already the node $WDRIP_NODE_NAME"
    else
        say "joining the cluster with kubeadm"
        run_join --ignore-preflight-errors "$(ignored_errors)" \
            --skip-phases "$(join_commas ${skipped[@]+"${skipped[@]}"})" ||
            fail_with_reason 1 "kubeadm join failed" "$(kubeadm_reason)"
    fi
    if [[ -n $WDRIP_IP ]]; then
        # Before the wait, which may fail: a master that is already behind the load balancer cannot connect through it.
        resolve_endpoint "$WDRIP_ENDPOINT_NAME" "$WDRIP_IP"
        wait_until 120 "this machine's API server to be ready" own_api_server_is_ready ||
            fail_with_reason "$NOT_IN_TIME" "the API server of this machine is not ready"
    fi
    wait_until 120 "the kubelet to register" is_registered ||
        fail_with_reason "$NOT_IN_TIME" "the kubelet has not registered" "$(registration_error)"
}

# Restarts a master's kubelet once its own API server is ready, and fails before that. Since 1.33 the kubelet uses that
# server, and its backoff from the wait would delay the registration and pods by up to half a minute.
end_kubelet_back_off() {
    local status
    grep -qsF "server: https://$WDRIP_IP:6443" /etc/kubernetes/kubelet.conf || return
    # kubectl would take CPU from the starting server, so it runs only if the server may be ready. curl exits with 7
    # if nothing listens yet.
    status=$(curl --silent --cacert "$ca" --noproxy '*' --max-time 10 --output /dev/null --write-out '%{http_code}' \
        "https://$WDRIP_IP:6443/readyz") || (($? != 7)) || return
    [[ $status != 500 ]] && own_api_server_is_ready >/dev/null 2>&1 && systemctl restart kubelet
}

# Waits for the join, but fails early if admission denies the kubelet or a component rejects one of its arguments.
# kubeadm would wait for minutes, and name neither cause.
await_unless_refused() {
    local next=$((SECONDS + refused_seconds)) refusal exited backs_off=$WDRIP_IP polled=0
    while kill -0 "$1" 2>/dev/null; do
        if [[ -n $backs_off ]] && ((SECONDS > polled)); then
            polled=$SECONDS
            ! end_kubelet_back_off || backs_off=''
        fi
        if ((SECONDS >= next)); then
            refusal=$(registration_error 'webhook|denied request')
            if [[ -n $refusal ]] && ! is_registered 2>/dev/null; then
                fail 1 "the kubelet cannot register: $refusal"
            fi
            exited=${WDRIP_IP:+$(exited_component)}
            if [[ $exited == kube-*[\ \"]--[a-z]* ]]; then
                fail 1 "the control plane cannot start: $exited"
            fi
            next=$((SECONDS + 5))
        fi
        sleep 0.3
    done
    wait "$1" || exit
}

# The bootstrap credentials are deleted only once all else is on disk, so without them the join is complete.
finish() {
    sync_changes
    rm -f "$certificate" "$key" "$WDRIP_DISCOVERY_FILE"
}

starts_over=no
if after_power_cut; then
    if [[ -s /etc/kubernetes/kubelet.conf && ! (-e $certificate && -e $key) ]]; then
        finish
        exit
    fi
    starts_over=yes
    undo_kubeadm
fi
# A joining master uses the load balancer, unless its own API server runs from an earlier attempt. It may be a backend
# by then, and the load balancer does not route the traffic of its own backends.
address=$WDRIP_ENDPOINT_ADDRESS
if [[ -n $WDRIP_IP && -e /etc/kubernetes/kubelet.conf ]] && own_api_server_is_ready >/dev/null 2>&1; then
    address=$WDRIP_IP
fi
resolve_endpoint "$WDRIP_ENDPOINT_NAME" "$address"
write_discovery
require_proxy_mode
require_cri
cat >"$KUBEADM_CONFIG" <<<"$WDRIP_KUBEADM_YAML"
resume
# kubeadm refuses the name of a Node that is Ready, which it stays for up to a minute without its kubelet.
[[ $starts_over == no ]] || wait_until 120 "the Node of the interrupted join to be NotReady" is_ready_no_longer || true
command -v crictl >/dev/null || {
    skipped+=(preflight)
    say "note: no crictl on this machine; kubeadm's preflight checks are left out"
}
join_and_register &
await_unless_refused $!
finish
