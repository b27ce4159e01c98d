#!/bin/bash
# Gets the components in WDRIP_PROGRAMS (controller manager, scheduler) running on this master, and waits until their
# leader leases are renewed. An existing manifest is replaced only if its component does not start from it.
manifests=/etc/kubernetes/manifests
replaced=/etc/kubernetes/replaced
read -ra components <<<"$WDRIP_PROGRAMS"
declare -A renewed=()

# True if the same container runs for five seconds. With a wrong argument, a component runs only briefly.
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

# phase PHASE COMPONENT
phase() {
    kubeadm init phase "$1" "${2#kube-}" --config "$KUBEADM_CONFIG" 2>&1 && adapt_to_rotation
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

ctr version >/dev/null 2>&1 || fail 1 "containerd does not answer"
cat >"$KUBEADM_CONFIG" <<<"$WDRIP_KUBEADM_YAML"
for component in ${components[@]+"${components[@]}"}; do
    renewed[$component]=$(renewal "$component")
done
# A leader renews its lease every 2 s.
sleep 5

idle=''
for component in ${components[@]+"${components[@]}"}; do
    config=/etc/kubernetes/${component#kube-}.conf
    # kubeadm does not sync, so a power cut may have left a part of the file.
    if [[ ! -s $config ]] || after_power_cut; then
        [[ ! -e $config ]] || mv "$config" "$PRIVATE/$component.conf"
        phase kubeconfig "$component" || {
            [[ ! -e $PRIVATE/$component.conf ]] || mv "$PRIVATE/$component.conf" "$config"
            fail 1 "kubeadm cannot write the kubeconfig of $component"
        }
    fi
    if [[ ! -e $manifests/$component.yaml ]]; then
        say "the manifest of $component is missing"
        phase control-plane "$component"
    elif ! running "$component" >/dev/null; then
        idle=yes
    elif ! is_renewed "$component"; then
        say "restarting $component"
        restart_component "$component" SIGTERM SIGKILL
    fi
done
# The kubelet waits up to five minutes before it starts a container that has crashed often; a new kubelet does not.
if [[ -n $idle ]] || ! systemctl is-active --quiet kubelet; then
    systemctl restart kubelet
fi

for component in ${components[@]+"${components[@]}"}; do
    wait_until 45 "$component to run" keeps_running "$component" && continue
    replace_manifest "$component"
    wait_until 45 "$component to run from a new manifest" keeps_running "$component" ||
        fail "$NOT_IN_TIME" "$component does not start: $(last_line "$component" .)"
done
for component in ${components[@]+"${components[@]}"}; do
    wait_until 45 "the lease of $component to be renewed" is_renewed "$component" ||
        fail "$NOT_IN_TIME" "$component runs but gets no lease: $(last_line "$component" ' E[0-9]{4} .*(lease|lock)')"
done
