#!/bin/bash
# The first control plane node.

has_image() {
    ctr --namespace k8s.io images list --quiet | grep "/$1:" >/dev/null
}

# Whether kube-proxy may set the size of the connection table; in a network namespace of its own it may not.
may_set_conntrack() {
    local file=/proc/sys/net/netfilter/nf_conntrack_max
    [[ -e $file ]] && (value=$(<"$file") && echo "$value" >"$file") 2>/dev/null
}

# CoreDNS under the tag that the package has, where this kubeadm would name another.
with_dns() {
    local tag
    tag=$(ctr --namespace k8s.io images list --quiet | sed -n 's|^wdrip\.local/coredns:||p')
    if [[ -z $tag ]] || kubeadm config images list --kubernetes-version "$(kubeadm version --output short)" \
        --image-repository wdrip.local | grep -x "wdrip\.local/coredns:$tag" >/dev/null; then
        cat
    else
        sed "/^kind: ClusterConfiguration\$/a dns:\\n  imageTag: \"$tag\""
    fi
}

# What kube-proxy does with nftables, tried with the program that it calls itself: none of it comes into effect.
nftables_works() {
    local image rules
    rules='add table ip wdrip-probe { comment "probe"; }
        add map ip wdrip-probe services { type ipv4_addr . inet_proto . inet_service : verdict; }
        add chain ip wdrip-probe nat { type nat hook prerouting priority -100; }
        add rule ip wdrip-probe nat ip daddr . meta l4proto . th dport vmap @services
        add rule ip wdrip-probe nat fib daddr type local numgen random mod 2 vmap { 0 : accept, 1 : return }
        add rule ip wdrip-probe nat ip protocol tcp dnat to 127.0.0.1:1'
    image=$(ctr --namespace k8s.io images list --quiet | grep '^wdrip\.local/kube-proxy:')
    use_snapshotter
    ctr --namespace k8s.io run --rm --net-host --privileged "$image" wdrip-probe nft --check "$rules" 2>&1
}

# Sets $mode, in which kube-proxy can work here, and $why when it is not the asked one. An ipvs that cannot be is
# fatal to kube-proxy of today; that of 1.20 would have fallen back to iptables.
choose_proxy_mode() {
    local minor
    mode=$asked why=''
    if [[ $asked == ipvs && ! -e /proc/net/ip_vs ]]; then
        mode=nftables why="this kernel has no IP_VS"
    fi
    [[ $mode == nftables ]] || return 0
    minor=$(kubeadm version --output short | cut -d. -f2)
    if ((minor < 33)); then
        mode=iptables why="${why:+$why, }kube-proxy has nftables since 1.33"
    elif ! nftables_works; then
        mode=iptables why="${why:+$why, }nftables lacks what kube-proxy needs"
    fi
}

for_this_machine() {
    local change="s/^mode: .*/mode: $mode/"
    may_set_conntrack || change+='; s/^  maxPerCore: .*/  maxPerCore: 0/; s/^  min: .*/  min: 0/'
    sed "$change"
}

require_token
asked=$(sed -n 's/^mode: //p' <<<"$WDRIP_KUBEADM_YAML")
# A cluster that lives keeps its mode.
mode=$asked why=''
[[ $WDRIP_RESTORED == yes ]] || choose_proxy_mode
(umask 077 && with_token 'kind: InitConfiguration' $'bootstrapTokens:\n- token: %' <<<"$WDRIP_KUBEADM_YAML" |
    with_dns | for_this_machine >"$KUBEADM_CONFIG")
[[ $WDRIP_RESTORED == yes ]] || may_set_conntrack ||
    say "note: the connection table's size cannot be set here; kube-proxy leaves it unchanged"

skipped=()
if [[ $WDRIP_RESTORED == yes ]]; then
    # kubeadm would write its own ConfigMaps, DaemonSet and Deployment over what people have made of them.
    skipped+=(addon upload-config/kubelet)
    say "the add-ons and the kubelets' settings stay as they were restored"
elif ! has_image coredns; then
    skipped+=(addon/coredns)
    say "note: the package has no CoreDNS image; cluster DNS is left out"
fi
command -v crictl >/dev/null || {
    # The preflight phase pulls images with crictl and cannot do without; here they are imported.
    skipped+=(preflight)
    say "note: no crictl on this machine; kubeadm's preflight checks are left out"
}

say "initialising the control plane with kubeadm"
kubeadm init --config "$KUBEADM_CONFIG" --ignore-preflight-errors "$(tolerated)" --skip-phases "$(joined ${skipped[@]+"${skipped[@]}"})" 2>&1 | for_the_log || {
    tail_unit kubelet 40
    fail 1 "kubeadm init failed; see the reason above"
}
rm -f "$KUBEADM_CONFIG"
wait_until 60 "the API server to be ready" kubectl --kubeconfig /etc/kubernetes/admin.conf get --raw /readyz ||
    fail "$NOT_IN_TIME" "the API server is not ready"

if [[ $WDRIP_RESTORED == yes ]]; then
    # The skipped phase also notes the runtime's socket on the Node, where kubeadm looks for it later.
    socket=$(sed -n 's/^ *criSocket: //p' <<<"$WDRIP_KUBEADM_YAML")
    wait_until 30 "the Node to name its container runtime" kubectl --kubeconfig /etc/kubernetes/admin.conf \
        annotate node "$WDRIP_NODE_NAME" --overwrite "kubeadm.alpha.kubernetes.io/cri-socket=$socket" || true
    exit 0
fi
# With kubeadm's probe each ten seconds, a new pod of CoreDNS waits five for its first request, e.g. after a recovery.
# One that fails still has thirty seconds.
! has_image coredns || kubectl --kubeconfig /etc/kubernetes/admin.conf --namespace kube-system patch deployment coredns \
    --field-manager wdrip --patch '{"spec": {"template": {"spec": {"containers":
        [{"name": "coredns", "readinessProbe": {"periodSeconds": 1, "failureThreshold": 30}}]}}}}' ||
    say "note: CoreDNS keeps kubeadm's readiness probe"
say "kube-proxy: asked $asked, actual $mode${why:+ ($why)}"
