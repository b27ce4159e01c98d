#!/bin/bash
# Checks that the machine's image has the required tools.

# require_image [KUBERNETES_VERSION]: names everything that is missing at once.
require_image() {
    local tool lacks='' major minor kubernetes
    for tool in tar gzip openssl ip curl; do
        command -v "$tool" >/dev/null || lacks+="${lacks:+, }$tool"
    done
    IFS=.- read -r major minor _ <<<"$(uname -r)"
    IFS=. read -r _ kubernetes _ <<<"${1:-v1.0}"
    # kubeadm requires 4.19. The 4.18 kernel of RHEL and its derivatives has the features, and is accepted.
    ((kubernetes < 32 || major * 1000 + minor >= 4018)) ||
        lacks+="${lacks:+, }kernel 4.19 for Kubernetes $1 (it has $major.$minor)"
    [[ -z $lacks ]] || fail 1 "this machine's image lacks $lacks; choose another image, or build one with that"
}
