#!/bin/bash
# Prints this API server's metrics about deprecated APIs and weak certificates, and its start time.
kubectl --kubeconfig /etc/kubernetes/admin.conf --server "https://$WDRIP_IP:6443" --request-timeout=15s get --raw /metrics |
    grep -E '^(apiserver_requested_deprecated_apis.*removed_release="[0-9]|apiserver_[a-z_]*_x509_|process_start_time_seconds)' |
    sed 's/,subresource="[^"]*"//' | sort -u
