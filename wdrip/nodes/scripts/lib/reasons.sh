#!/bin/bash
# Finds why a component failed. Without `wdrip logs`, the user sees only a script's last line.

# Prints the last fatal line of a Kubernetes log on standard input, without klog's prefix.
fatal_line() {
    grep -E '^Error: |^error: |^F[0-9]{4} |^panic: |"command failed"' | tail -1 |
        sed -E 's/^[EF][0-9]{4} [^]]*\] //' | cut -c1-300 || true
}

# Prints "NAME: LINE" for the first control plane component that has exited, or else the kubelet.
exited_component() {
    local component line
    for component in kube-apiserver kube-controller-manager kube-scheduler kubelet; do
        if [[ $component == kubelet ]]; then
            line=$(journalctl --unit=kubelet --no-pager --lines=200 --output=cat 2>/dev/null | fatal_line || true)
        else
            line=$(tail -qn 200 /var/log/pods/kube-system_"$component"-*/"$component"/*.log 2>/dev/null |
                cut -d' ' -f4- | fatal_line || true)
        fi
        [[ -z $line ]] || break
    done
    [[ -z $line ]] || echo "$component: $line"
}

# fail_with_reason CODE WHAT [REASON]: prefers the error of a component that has exited to REASON.
fail_with_reason() {
    local reason=''
    # Keep REASON if it is an admission denial: that names the cause, and the component may be running again.
    [[ ${3-} == *webhook* || ${3-} == *"denied request"* ]] || reason=$(exited_component)
    reason=${reason:-${3-}}
    tail_unit kubelet 40
    fail "$1" "$2${reason:+: $reason}"
}
