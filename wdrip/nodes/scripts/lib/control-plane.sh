#!/bin/bash
# Stops a master's control plane gracefully. Needs containers.sh.

is_closed() {
    local code=0
    curl --silent --insecure --max-time 2 --output /dev/null https://127.0.0.1:6443/livez || code=$?
    # 7: the connection was refused.
    ((code == 7))
}

has_ended() {
    ! running "$1" >/dev/null
}

# Releases the controller manager's lease. Otherwise no controller would run until the lease expires.
release_lease() {
    local lease=(--kubeconfig /etc/kubernetes/admin.conf --request-timeout=3s --namespace kube-system lease "$1")
    local path='"path": "/spec/holderIdentity"' holder
    holder=$(kubectl get "${lease[@]}" --output 'jsonpath={.spec.holderIdentity}') || return
    [[ ${holder%_*} == "$HOSTNAME" ]] && wait_until 3 "$1 to end" has_ended "$1" || return
    kubectl patch "${lease[@]}" --type json --patch \
        "[{\"op\": \"test\", $path, \"value\": \"$holder\"}, {\"op\": \"replace\", $path, \"value\": \"\"}]"
}

# Stops the kubelet too. When it starts again, so do the components.
stop_control_plane() {
    systemctl stop kubelet
    # The scheduler releases its lease, for which it needs the API server.
    restart_component kube-scheduler SIGTERM
    restart_component kube-controller-manager SIGTERM
    release_lease kube-controller-manager || true
    # On SIGTERM, the API server leaves the Service `kubernetes`, closes its port, and tells clients to reconnect.
    restart_component kube-apiserver SIGTERM
    wait_until 30 "the API server to close its port" is_closed || true
    # Give requests a second to finish. Open watches would keep the server running for a minute.
    sleep 1
    restart_component kube-apiserver SIGKILL
}
