#!/bin/bash
# Prints what does not work on this master although its Node is Ready.
declare -A containers=()
tasks=/run/containerd/io.containerd.runtime.v2.task/k8s.io
for component in kube-controller-manager kube-scheduler; do
    containers[$component]=$(running "$component") || true
    # A component with a wrong argument also runs, but only for a moment.
    started=$(stat --format=%Y "$tasks/${containers[$component]}/init.pid" 2>/dev/null || date +%s)
    (($(date +%s) - started > 5)) || sleep 2 &
done

# admin.conf leads to this master's own API server. As a table, the list contains no Secret's data.
if ! error=$(kubectl --kubeconfig /etc/kubernetes/admin.conf --request-timeout=30s \
    get secrets --all-namespaces 2>&1 >/dev/null); then
    echo "wdrip-problem secrets its API server cannot read the Secrets: $(tail -1 <<<"$error" | cut -c1-300)"
fi

# Kubelets authorize each API server by its certificate. An unresponsive kubelet is not this master's fault.
error=$(kubectl --kubeconfig /etc/kubernetes/admin.conf --request-timeout=10s --namespace kube-system \
    logs --selector component=kube-scheduler --tail=1 2>&1 >/dev/null | grep -E 'Forbidden|must be logged in' || true)
[[ -z $error ]] || echo "wdrip-problem kubelets logs and exec do not work through its API server: ${error:0:300}"

wait
for component in "${!containers[@]}"; do
    if [[ -z ${containers[$component]} || $(running "$component" || true) != "${containers[$component]}" ]]; then
        echo "wdrip-problem $component $component does not run: $(last_line "$component" . | cut -c1-300)"
    fi
done
