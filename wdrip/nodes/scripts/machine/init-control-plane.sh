#!/bin/bash
# Runs `kubeadm init` on the first master.

# With kubeadm's 10 s probe period, a new CoreDNS pod is Ready five seconds late on average, e.g. after a recovery. A
# failing pod still gets thirty seconds.
dns_patch='{"spec": {"template": {"spec": {"containers":
    [{"name": "coredns", "readinessProbe": {"periodSeconds": 1, "failureThreshold": 30}}]}}}}'

has_image() {
    ctr --namespace k8s.io images list --quiet | grep "/$1:" >/dev/null
}

# True if kube-proxy may set the size of the conntrack table, which it may not in a separate network namespace.
may_set_conntrack() {
    local file=/proc/sys/net/netfilter/nf_conntrack_max
    [[ -e $file ]] && (value=$(<"$file") && echo "$value" >"$file") 2>/dev/null
}

# Sets $mode to one that works here, and $why if that is not the requested one. A current kube-proxy exits if ipvs is
# unavailable; 1.20 fell back to iptables.
choose_proxy_mode() {
    local lacks
    mode=$asked why=''
    if [[ $asked == ipvs ]]; then
        why=$(kernel_lacks ipvs)
        [[ -z $why ]] || mode=nftables
    fi
    [[ $mode == nftables ]] || return 0
    lacks=$(kernel_lacks nftables)
    if (($(kubernetes_minor) < 33)); then
        lacks="kube-proxy has nftables since 1.33"
    elif [[ -z $lacks ]] && ! nftables_works; then
        lacks="nftables lacks what kube-proxy needs"
    fi
    [[ -z $lacks ]] || mode=iptables why="${why:+$why, }$lacks"
}

adapt_config() {
    local change="s/^mode: .*/mode: $mode/"
    may_set_conntrack || change+='; s/^  maxPerCore: .*/  maxPerCore: 0/; s/^  min: .*/  min: 0/'
    # Since 1.31, kubeadm can apply the patch itself, so that CoreDNS's first pods need not be replaced.
    if [[ $WDRIP_KUBEADM_YAML == *kubeadm.k8s.io/v1beta4* ]]; then
        mkdir "$PRIVATE/patches"
        echo "$dns_patch" >"$PRIVATE/patches/corednsdeployment.json"
        change+="; /^kind: InitConfiguration/a patches: {directory: $PRIVATE/patches}"
    fi
    sed "$change"
}

require_token
! after_power_cut || undo_kubeadm
asked=$(sed -n 's/^mode: //p' <<<"$WDRIP_KUBEADM_YAML")
choose_proxy_mode
adapt_config <<<"$WDRIP_KUBEADM_YAML" | write_init_config
may_set_conntrack || say "note: the connection table's size cannot be set here; kube-proxy leaves it unchanged"

skipped=()
if ! has_image coredns; then
    skipped+=(addon/coredns)
    say "note: the package has no CoreDNS image; cluster DNS is left out"
fi
command -v crictl >/dev/null || {
    # The preflight phase pulls images with crictl and cannot do without; here they are imported.
    skipped+=(preflight)
    say "note: no crictl on this machine; kubeadm's preflight checks are left out"
}

say "initialising the control plane with kubeadm"
run_kubeadm init --config "$KUBEADM_CONFIG" --ignore-preflight-errors "$(ignored_errors)" \
    --skip-phases "$(join_commas ${skipped[@]+"${skipped[@]}"})" ||
    fail_with_reason 1 "kubeadm init failed" "$(kubeadm_reason)"
rm -f "$KUBEADM_CONFIG"
wait_until 60 "the API server to be ready" kubectl --kubeconfig /etc/kubernetes/admin.conf get --raw /readyz ||
    fail_with_reason "$NOT_IN_TIME" "the API server is not ready"

! has_image coredns || kubectl --kubeconfig /etc/kubernetes/admin.conf --namespace kube-system patch deployment coredns \
    --field-manager wdrip --patch "$dns_patch" ||
    say "note: CoreDNS keeps kubeadm's readiness probe"
say "kube-proxy: asked $asked, actual $mode${why:+ ($why)}"
