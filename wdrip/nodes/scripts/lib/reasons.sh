#!/bin/bash
# Why a program failed, in its own words: only a script's last line reaches the user without `wdrip logs`.

# The last line of standard input with which a Kubernetes program exits, without klog's prefix.
fatal_line() {
    grep -E '^Error: |^error: |^F[0-9]{4} |^panic: |"command failed"' | tail -1 |
        sed -E 's/^[EF][0-9]{4} [^]]*\] //' | cut -c1-300 || true
}

# "PROGRAM: LINE" for the first program of the control plane that has exited, or else the kubelet. Empty if none has.
exited_program() {
    local program line
    for program in kube-apiserver kube-controller-manager kube-scheduler kubelet; do
        if [[ $program == kubelet ]]; then
            line=$(journalctl --unit=kubelet --no-pager --lines=200 --output=cat 2>/dev/null | fatal_line || true)
        else
            line=$(tail -qn 200 /var/log/pods/kube-system_"$program"-*/"$program"/*.log 2>/dev/null |
                cut -d' ' -f4- | fatal_line || true)
        fi
        [[ -z $line ]] || break
    done
    [[ -z $line ]] || echo "$program: $line"
}

# fail_with_reason CODE WHAT [REASON]: a program that has exited explains more than the one that waited for it.
fail_with_reason() {
    local reason=''
    # That program may be running again, and a refusal says whom to ask.
    [[ ${3-} == *webhook* || ${3-} == *"denied request"* ]] || reason=$(exited_program)
    reason=${reason:-${3-}}
    tail_unit kubelet 40
    fail "$1" "$2${reason:+: $reason}"
}
