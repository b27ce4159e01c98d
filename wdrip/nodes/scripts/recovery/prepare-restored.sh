#!/bin/bash
# Runs the phases of `kubeadm init` on restored data, through the private API server. The add-ons and the kubelet
# settings are skipped: kubeadm would overwrite users' changes.
super_admin=/etc/kubernetes/super-admin.conf

phase() {
    run_kubeadm init phase "$@" --config "$KUBEADM_CONFIG" ||
        fail 1 "kubeadm init phase $1 failed: $(kubeadm_reason)"
}

write_files() {
    remove_kubeconfigs
    ! command -v crictl >/dev/null || phase preflight --ignore-preflight-errors "$(ignored_errors)"
    # Each phase generates its keys on one core.
    KUBEADM_LOG=$PRIVATE/kubeconfig.log phase kubeconfig all &
    phase certs all
    phase control-plane all
    wait $! || exit
    adapt_to_rotation
    # RBAC is part of the backup; the group system:masters does not need it.
    if [[ -e $super_admin ]]; then
        cp --preserve=mode "$KUBECONFIG" "$KUBECONFIG.held"
        cp "$super_admin" "$KUBECONFIG"
    fi
    # Use the name, not this machine's address: the name resolves to loopback for now.
    sed --in-place "s|server: .*|server: https://$WDRIP_ENDPOINT_NAME:6443|" /etc/kubernetes/kubelet.conf
    mv "$MANIFESTS" "$HELD"
    mkdir "$MANIFESTS"
}

# Gives the kubelet a renewable certificate from the start: kubeadm would restart a running kubelet for that.
prepare_kubelet() {
    local first=kubelet-client-first.pem
    [[ ! -e /var/lib/kubelet/config.yaml ]] || return 0
    if [[ ! -e $KUBELET_CERTIFICATE ]]; then
        sed -n 's/^ *client-\(certificate\|key\)-data: //p' /etc/kubernetes/kubelet.conf |
            while read -r part; do base64 --decode <<<"$part"; done |
            write_file "${KUBELET_CERTIFICATE%/*}/$first" 600 >/dev/null
        ln -s "$first" "$KUBELET_CERTIFICATE"
    fi
    phase kubelet-finalize all
}

start_kubelet() {
    if [[ -e /var/lib/kubelet/config.yaml ]]; then systemctl start kubelet; else phase kubelet-start; fi
}

# kubeadm fails if one of its objects was made immutable or is bound to another role. Without these objects no machine
# can join, but the cluster serves, so a failure is only logged.
write_join_objects() {
    local as=(--config "$KUBEADM_CONFIG" --kubeconfig "$PRIVATE/admin.conf")
    cp "$KUBECONFIG" "$PRIVATE/admin.conf"
    remove_unwritable
    run_kubeadm init phase upload-config kubeadm "${as[@]}" || say "note: kubeadm-config: $(kubeadm_reason)"
    run_kubeadm init phase bootstrap-token "${as[@]}" || say "note: the rules for joins: $(kubeadm_reason)"
    [[ ! -e $super_admin ]] || kubectl auth reconcile --filename - <<'YAML' || true
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: "kubeadm:cluster-admins"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: Group, name: "kubeadm:cluster-admins"}]
YAML
}

remove_unwritable() {
    local path
    for path in kube-system/configmaps/kubeadm-config kube-public/configmaps/cluster-info \
        "kube-system/secrets/bootstrap-token-$(cut -d. -f1 /etc/wdrip/bootstrap-token)"; do
        ! kubectl get --raw "/api/v1/namespaces/$path" 2>/dev/null | grep '"immutable":true' >/dev/null ||
            kubectl delete --raw "/api/v1/namespaces/$path" >/dev/null
    done
}

# Labels and taints the Node. kubeadm's phase would connect to this machine's address, where nothing listens yet.
mark_control_plane() {
    local minor roles=(control-plane) role labels='' taints='' socket
    minor=$(kubeadm version --output short | cut -d. -f2)
    ((minor >= 24)) || roles+=(master)
    for role in "${roles[@]}"; do labels+=",\"node-role.kubernetes.io/$role\":\"\""; done
    ((minor < 21)) || labels+=',"node.kubernetes.io/exclude-from-external-load-balancers":""'
    ((minor >= 25)) || taints+=',{"key":"node-role.kubernetes.io/master","effect":"NoSchedule"}'
    ((minor < 24)) || taints+=',{"key":"node-role.kubernetes.io/control-plane","effect":"NoSchedule"}'
    taints+=$(kubectl get node "$WDRIP_NODE_NAME" --output 'jsonpath={range .spec.taints[*]},{@}{"\n"}{end}' |
        grep -v node-role.kubernetes.io | tr -d '\n' || true)
    socket=$(sed -n 's/^ *criSocket: //p' <<<"$WDRIP_KUBEADM_YAML")
    kubectl patch node "$WDRIP_NODE_NAME" --type merge --patch "{\"spec\": {\"taints\": [${taints#,}]}, \"metadata\":
        {\"labels\": {${labels#,}}, \"annotations\": {\"kubeadm.alpha.kubernetes.io/cri-socket\": \"$socket\"}}}"
}

require_token
write_init_config <<<"$WDRIP_KUBEADM_YAML"
if after_power_cut; then
    rm -f "$HELD"/kube-{apiserver,controller-manager,scheduler}.yaml
    # The directory may also hold static pods from the user's set-up.
    [[ ! -e $HELD ]] || mv --no-target-directory "$HELD" "$MANIFESTS"
    discard_kubeadm_files
fi
[[ -e $HELD ]] || write_files
resolve_endpoint "$WDRIP_ENDPOINT_NAME" 127.0.0.1
start_private_api
# The kubelet starts after the API server: otherwise its retries would back off.
prepare_kubelet
await_private_api
# kubeadm limits the rate of its requests, so this mostly waits.
KUBEADM_LOG=$PRIVATE/joins.log write_join_objects &
start_kubelet
wait_until 120 "the kubelet to register" kubectl get --raw "/api/v1/nodes/$WDRIP_NODE_NAME" ||
    fail_with_reason "$NOT_IN_TIME" "the kubelet has not registered the Node $WDRIP_NODE_NAME"
mark_control_plane
wait $!
