#!/bin/bash
# Finds the modes in which kube-proxy can run on this machine.

kubernetes_minor() {
    kubeadm version --output short | cut -d. -f2
}

# kernel_lacks MODE: why kube-proxy exits in that mode on this kernel; empty if it does not.
kernel_lacks() {
    local major minor
    IFS=.- read -r major minor _ <<<"$(uname -r)"
    if [[ $1 == ipvs && ! -e /proc/net/ip_vs ]]; then
        echo "this kernel has no IP_VS"
    elif [[ $1 == nftables ]] && ((major * 1000 + minor < 5013)); then
        # kube-proxy checks only the version, whatever the kernel supports.
        echo "nftables needs kernel 5.13, this is $major.$minor"
    fi
}
