#!/bin/bash
# Prints logs and states that affect this node's health; no secrets. Kept short: the launcher returns only 16 KB.
set +e
trap - ERR
uptime
df -h / /var/lib/containerd /var/lib/etcd 2>/dev/null
free -m 2>/dev/null
echo "--- operations"
for operation in /var/lib/wdrip/operations/*/; do
    echo "$(basename "$operation"): exit code $(cat "$operation/exit-code" 2>/dev/null || echo none), last line: $(
        tail -1 "$operation/log" 2>/dev/null | cut -c1-200)"
done
echo "--- containers"
ctr --namespace k8s.io tasks list 2>&1 | tail -20
for pod in kube-apiserver kube-controller-manager kube-scheduler kube-proxy; do
    # The newest of its logs; a pod that restarts has several.
    log=$(find /var/log/pods -path "*/kube-system_$pod-*" -name '*.log' -printf '%T@ %p\n' 2>/dev/null | sort -rn |
        sed -n '1s/^[^ ]* //p')
    [[ -n $log ]] || continue
    echo "--- $log"
    tail -8 "$log" | cut -c1-200
done
tail_unit etcd 8
tail_unit containerd 8
tail_unit kubelet 15
exit 0
