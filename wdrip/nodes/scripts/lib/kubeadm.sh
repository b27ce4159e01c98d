#!/bin/bash
# Helpers for `kubeadm init` and `kubeadm join`. The configuration contains the token, so it is on tmpfs, and only
# during the run.
export KUBEADM_CONFIG=$PRIVATE/kubeadm.yaml
KUBEADM_LOG=$PRIVATE/kubeadm.log

# Prints the preflight errors to ignore. Others (one CPU, too little memory, ports in use, a bad etcd) fail the run.
ignored_errors() {
    # A second run finds the first one's files. kubeadm accepts `all` or a list, not both.
    if [[ -e /etc/kubernetes/kubelet.conf || -e /etc/kubernetes/admin.conf ]]; then
        echo all
        return
    fi
    local names=(
        Swap                # decided when the package was installed
        FileExisting-crictl # images are imported by ctr
        # Absent where the kernel never filters bridged traffic.
        FileContent--proc-sys-net-bridge-bridge-nf-call-iptables
        SystemVerification # reads kernel configuration files that cloud kernels may not ship
        DirAvailable--var-lib-etcd
        # The CA certificate came with the secrets, but kubeadm expects to write it itself on a worker node.
        FileAvailable--etc-kubernetes-pki-ca.crt
    )
    join_commas "${names[@]}"
}

# By name, because the user's set-up may have put other .conf files there.
remove_kubeconfigs() {
    rm -rf /etc/kubernetes/{{,super-}admin,{,bootstrap-}kubelet,controller-manager,scheduler}.conf
}

# Deletes what kubeadm and the kubelet wrote before a power cut. Neither syncs its files, and both fail on an empty one
# instead of writing it again. The keys that wdrip has sent stay.
discard_kubeadm_files() {
    say "starting over after a power cut"
    systemctl stop kubelet
    # The machine may still be booting.
    systemctl start containerd
    remove_kubeconfigs
    rm -f /etc/kubernetes/manifests/kube-{apiserver,controller-manager,scheduler}.yaml \
        /etc/kubernetes/pki/{apiserver,apiserver-kubelet-client,front-proxy-client}.{crt,key} \
        /var/lib/kubelet/{config.yaml,pki/kubelet-client-*}
    # If this run fails, the next one must continue its work: the machine may be serving by then.
    rm "${0%/*}/power-cut"
}

# After a power cut, returns the machine to its state before kubeadm ran. Needs containers.sh.
undo_kubeadm() {
    local component
    discard_kubeadm_files
    # The kubelet may have started them at the boot, and kubeadm needs their ports.
    for component in kube-apiserver kube-controller-manager kube-scheduler; do
        restart_component "$component" SIGKILL
    done
}

# join_commas WORD...
join_commas() {
    local IFS=,
    echo "$*"
}

# Removes the token and kubeadm's closing instructions from its output. Unbuffered, so that an error which ends the
# wait for kubeadm begins a line of its own.
redact_output() {
    sed -u -E -e '/^(To start using your cluster|This node has joined)/,$d' -e 's/[a-z0-9]{6}\.[a-z0-9]{16}/[token]/g'
}

# run_kubeadm ARGUMENT...: its output goes to the log, and `kubeadm_reason` reads it.
run_kubeadm() {
    kubeadm "$@" 2>&1 | redact_output | tee "$KUBEADM_LOG"
}

# Why the last `run_kubeadm` failed: the checks of its preflight, or else its error.
kubeadm_reason() {
    local log=$KUBEADM_LOG
    { grep -F '[ERROR ' "$log" || grep -A2 -E '^error' "$log" || tail -2 "$log"; } |
        grep -v '^To see the stack trace' | paste -sd' ' | tr -s ' \t' ' ' | cut -c1-400 || true
}
