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

for_this_machine() {
    local change="s/^mode: .*/mode: $mode/"
    may_set_conntrack || change+='; s/^  maxPerCore: .*/  maxPerCore: 0/; s/^  min: .*/  min: 0/'
    sed "$change"
}

require_token
asked=$(sed -n 's/^mode: //p' <<<"$WDRIP_KUBEADM_YAML")
choose_proxy_mode
for_this_machine <<<"$WDRIP_KUBEADM_YAML" | write_init_config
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
run_kubeadm init --config "$KUBEADM_CONFIG" --ignore-preflight-errors "$(tolerated)" \
    --skip-phases "$(joined ${skipped[@]+"${skipped[@]}"})" ||
    fail_with_reason 1 "kubeadm init failed" "$(kubeadm_reason)"
rm -f "$KUBEADM_CONFIG"
wait_until 60 "the API server to be ready" kubectl --kubeconfig /etc/kubernetes/admin.conf get --raw /readyz ||
    fail_with_reason "$NOT_IN_TIME" "the API server is not ready"

# With kubeadm's probe each ten seconds, a new pod of CoreDNS waits five for its first request, e.g. after a recovery.
# One that fails still has thirty seconds.
! has_image coredns || kubectl --kubeconfig /etc/kubernetes/admin.conf --namespace kube-system patch deployment coredns \
    --field-manager wdrip --patch '{"spec": {"template": {"spec": {"containers":
        [{"name": "coredns", "readinessProbe": {"periodSeconds": 1, "failureThreshold": 30}}]}}}}' ||
    say "note: CoreDNS keeps kubeadm's readiness probe"
say "kube-proxy: asked $asked, actual $mode${why:+ ($why)}"
