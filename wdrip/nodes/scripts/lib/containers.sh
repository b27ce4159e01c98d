#!/bin/bash
# Inspects, restarts and stops the cluster's containers on this machine.

# running COMPONENT: prints its container, and fails without one.
running() {
    local containers
    containers=$(ctr --namespace k8s.io containers list --quiet "labels.\"io.kubernetes.container.name\"==$1")
    [[ -n $containers ]] &&
        ctr --namespace k8s.io tasks list | awk '$3 == "RUNNING" { print $1 }' | grep -Fx "$containers"
}

# last_line COMPONENT PATTERN: the last matching line of its logs, without the runtime's prefix.
last_line() {
    { tail --quiet --lines=200 /var/log/pods/kube-system_"$1"-*/"$1"/*.log 2>/dev/null || true; } | sort |
        { grep -Ei "$2" || true; } | tail -1 | cut -d' ' -f4-
}

# restart_component NAME SIGNAL...: sends the signals to its container, three seconds apart; the kubelet restarts it.
restart_component() {
    local containers container
    containers=$(ctr --namespace k8s.io containers list --quiet "labels.\"io.kubernetes.container.name\"==$1")
    while shift && (($#)); do
        for container in $containers; do
            # An earlier container of the pod has no task any more.
            ctr --namespace k8s.io tasks kill --signal "$1" "$container" 2>/dev/null || true
        done
        (($# == 1)) || sleep 3
    done
}

# Kills and deletes all containers. Static pods would keep running without their kubelet.
stop_containers() {
    ctr version >/dev/null 2>&1 || return 0
    ctr --namespace k8s.io tasks list --quiet | while IFS= read -r task; do
        ctr --namespace k8s.io tasks kill --signal SIGKILL --all "$task" 2>/dev/null || true
        ctr --namespace k8s.io tasks delete --force "$task" >/dev/null 2>&1 || true
    done
    ctr --namespace k8s.io containers list --quiet | while IFS= read -r container; do
        ctr --namespace k8s.io containers delete "$container" 2>/dev/null || true
    done
}
