#!/bin/bash
# Empties the chains through which kube-router filters pod traffic. Its rules outlive its pod, and would apply to later
# pods with the same addresses. Its own --cleanup-config would also remove kube-proxy's IPVS services.
if ! images=$(ctr --namespace k8s.io images list --quiet | grep -Fx "$WDRIP_IMAGES"); then
    say "the add-on's image is not on this machine"
    exit
fi
use_snapshotter
# The image has both back ends of iptables. It may lack the kernel's support for the unused one.
# shellcheck disable=SC2016  # the container's shell expands it
ctr --namespace k8s.io run --rm --net-host --privileged "${images%%$'\n'*}" "wdrip-lift-$$" /bin/sh -ec '
    for iptables in /usr/sbin/iptables-nft /usr/sbin/iptables-legacy; do
        for chain in KUBE-ROUTER-INPUT KUBE-ROUTER-FORWARD KUBE-ROUTER-OUTPUT; do
            if $iptables --wait --list-rules $chain >/dev/null 2>&1; then $iptables --wait --flush $chain; fi
        done
    done'
say "NetworkPolicies are no longer enforced"
