#!/bin/bash
# Gets the components in WDRIP_PROGRAMS (controller manager, scheduler) running on this master, and waits until their
# leader leases are renewed. An existing manifest is replaced only if its component does not start from it.
manifests=/etc/kubernetes/manifests
replaced=/etc/kubernetes/replaced
read -ra programs <<<"$WDRIP_PROGRAMS"
declare -A renewed=()

# running PROGRAM: prints its container, and fails without one.
running() {
    local containers
    containers=$(ctr --namespace k8s.io containers list --quiet "labels.\"io.kubernetes.container.name\"==$1")
    [[ -n $containers ]] &&
        ctr --namespace k8s.io tasks list | awk '$3 == "RUNNING" { print $1 }' | grep -Fx "$containers"
}

# A component with a wrong argument also runs, but only for a moment.
keeps_running() {
    local container
    container=$(running "$1") && sleep 5 && [[ $(running "$1") == "$container" ]]
}

renewal() {
    kubectl --kubeconfig /etc/kubernetes/admin.conf --request-timeout=5s --namespace kube-system \
        get lease "$1" --output 'jsonpath={.spec.renewTime}' 2>/dev/null || true
}

is_renewed() {
    local now
    now=$(renewal "$1")
    [[ -n $now && $now != "${renewed[$1]}" ]]
}

# phase PHASE PROGRAM
phase() {
    kubeadm init phase "$1" "${2#kube-}" --config "$KUBEADM_CONFIG" 2>&1
}

replace_manifest() {
    local manifest=$manifests/$1.yaml
    mv "$manifest" "$PRIVATE/old.yaml"
    phase control-plane "$1" || {
        mv "$PRIVATE/old.yaml" "$manifest"
        fail 1 "kubeadm cannot write the manifest of $1"
    }
    if ! cmp -s "$PRIVATE/old.yaml" "$manifest"; then
        write_file "$replaced/$1.yaml" 600 <"$PRIVATE/old.yaml" >/dev/null
        echo "wdrip-replaced $replaced/$1.yaml"
    fi
}

# last_line PROGRAM PATTERN: the last matching line of its logs, without the runtime's prefix.
last_line() {
    { tail --quiet --lines=200 /var/log/pods/kube-system_"$1"-*/"$1"/*.log 2>/dev/null || true; } | sort |
        { grep -Ei "$2" || true; } | tail -1 | cut -d' ' -f4-
}

ctr version >/dev/null 2>&1 || fail 1 "containerd does not answer"
cat >"$KUBEADM_CONFIG" <<<"$WDRIP_KUBEADM_YAML"
for program in ${programs[@]+"${programs[@]}"}; do
    renewed[$program]=$(renewal "$program")
done
# A leader renews its lease every 2 s.
sleep 5

idle=''
for program in ${programs[@]+"${programs[@]}"}; do
    config=/etc/kubernetes/${program#kube-}.conf
    if [[ ! -s $config ]]; then
        rm -f "$config"
        phase kubeconfig "$program"
    fi
    if [[ ! -e $manifests/$program.yaml ]]; then
        say "the manifest of $program is missing"
        phase control-plane "$program"
    elif ! running "$program" >/dev/null; then
        idle=yes
    elif ! is_renewed "$program"; then
        say "restarting $program"
        restart_component "$program" SIGTERM SIGKILL
    fi
done
# The kubelet waits up to five minutes before it starts a container that has crashed often; a new kubelet does not.
if [[ -n $idle ]] || ! systemctl is-active --quiet kubelet; then
    systemctl restart kubelet
fi

for program in ${programs[@]+"${programs[@]}"}; do
    wait_until 45 "$program to run" keeps_running "$program" && continue
    replace_manifest "$program"
    wait_until 45 "$program to run from a new manifest" keeps_running "$program" ||
        fail "$NOT_IN_TIME" "$program does not start: $(last_line "$program" .)"
done
for program in ${programs[@]+"${programs[@]}"}; do
    wait_until 45 "the lease of $program to be renewed" is_renewed "$program" ||
        fail "$NOT_IN_TIME" "$program runs but gets no lease: $(last_line "$program" ' E[0-9]{4} .*(lease|lock)')"
done
