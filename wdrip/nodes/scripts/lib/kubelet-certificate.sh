#!/bin/bash
# The kubelet's client certificate. The kubelet renews it, unless the machine was off when it expired.
KUBELET_CERTIFICATE=/var/lib/kubelet/pki/kubelet-client-current.pem

# Prints a marker if it has expired. wdrip then sends a new one.
report_expired_certificate() {
    [[ -e $KUBELET_CERTIFICATE ]] || return 1
    ! openssl x509 -noout -checkend 0 -in "$KUBELET_CERTIFICATE" >/dev/null 2>&1 || return 1
    echo "wdrip-kubelet-certificate ended"
}
