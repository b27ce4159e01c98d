#!/bin/bash
# Starts a pod on this machine, and checks that it reaches a Service by name. It is a static pod, so no taint, quota or
# webhook affects the result. The checks run the machine's own tools in the pod's network namespace.
kubeconfig=/etc/kubernetes/kubelet.conf
manifest=/etc/kubernetes/manifests/wdrip-check.yaml
problem=''

start_pod() {
    local image
    image=$(ctr --namespace k8s.io images list --quiet | grep '^wdrip\.local/pause:' | tail -1)
    mkdir -p "${manifest%/*}"
    # The kubelet reads every file in its folder whose name does not begin with a dot.
    cat >"${manifest%/*}/.wdrip-check" <<YAML
apiVersion: v1
kind: Pod
metadata: {name: wdrip-check, namespace: kube-system}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - {name: wdrip-check, image: "$image", imagePullPolicy: Never}
YAML
    mv "${manifest%/*}/.wdrip-check" "$manifest"
}

find_process() {
    local container
    for container in $(ctr --namespace k8s.io containers list --quiet 'labels."io.kubernetes.container.name"==wdrip-check'); do
        ctr --namespace k8s.io tasks list | awk -v task="$container" '$1 == task && $3 == "RUNNING" { print $2 }'
    done | tail -1
}

# in_pod PROCESS FUNCTION ARGUMENT...
in_pod() {
    PRIVATE=$PRIVATE nsenter --target "$1" --net \
        bash -c "$(declare -f question query_dns why_unresolved why_unreachable)"'; "$@"' bash "${@:2}" ||
        echo "its network cannot be entered"
}

# Sets $problem, and fails if there is one.
reaches_service() {
    local process dns api
    problem="it does not start"
    process=$(find_process) && [[ -n $process ]] || return 1
    problem="the API server does not return the Services kube-dns and kubernetes"
    dns=$(address_of $kubeconfig kube-system kube-dns) && api=$(address_of $kubeconfig default kubernetes) || return 1
    problem=''
    # In a cluster without DNS, only the connection is checked.
    if [[ -n $dns ]]; then
        # The pod's own name server may be a cache on the Node.
        dns=$(awk '$1 == "nameserver" { print $2; exit }' "/proc/$process/root/etc/resolv.conf")
        problem=$(in_pod "$process" why_unresolved "$dns" "$WDRIP_DOMAIN" "$api")
    fi
    [[ -n $problem ]] || problem=$(in_pod "$process" why_unreachable "$api")
    [[ -z $problem ]]
}

trap 'rm -f "$manifest"' EXIT
start_pod
if ! wait_until "$WDRIP_SECONDS" "a pod to reach a Service by name" reaches_service; then
    reason=$(journalctl --unit=kubelet --lines=500 --no-pager --output=cat 2>/dev/null |
        grep 'wdrip-check' | grep -v -i 'mirror pod' | sed -n 's/.* err="//p' | tail -1 | cut -c1-300 || true)
    [[ $problem != "it does not start" ]] || problem+=${reason:+: $reason}
    fail "$NOT_IN_TIME" "a pod on this machine reaches no Service: $problem"
fi
