#!/bin/bash
# Repairs what `kubeadm join` needs: the ConfigMaps in WDRIP_DAMAGED with kubeadm's phases, and each missing permission
# directly. kubeadm's RBAC phases would also overwrite intact ConfigMaps that a user has edited, create a token, and
# publish cluster-info again.
pki=/etc/kubernetes/pki
replaced=/etc/kubernetes/replaced
joining=system:bootstrappers:kubeadm:default-node-token
export KUBECONFIG=$PRIVATE/repair.conf

# Creates temporary system:masters credentials, because the role binding of admin.conf may be damaged too.
sign_in() {
    openssl req -new -newkey rsa:2048 -nodes -keyout "$PRIVATE/key" -subj /O=system:masters/CN=wdrip-repair 2>/dev/null |
        openssl x509 -req -CA "$pki/ca.crt" -CAkey "$pki/ca.key" -set_serial "$(date +%s)" -days 1 \
            -out "$PRIVATE/certificate" 2>/dev/null
    kubectl config set-cluster cluster --embed-certs --server "https://$WDRIP_IP:6443" --certificate-authority "$pki/ca.crt"
    kubectl config set-credentials repair --embed-certs --client-certificate "$PRIVATE/certificate" --client-key "$PRIVATE/key"
    kubectl config set-context repair --cluster cluster --user repair
    kubectl config use-context repair
}

# run_or_fail WHAT COMMAND...: on failure, exits with the command's own error, which names the rule that refused it.
run_or_fail() {
    local what=$1 output
    shift
    if output=$("$@" 2>&1); then
        say "$what: done"
        return
    fi
    echo "$output"
    fail 1 "cannot $what: $(grep -Ev '^(To see the stack trace|W[0-9]{4} |$)' <<<"$output" | tail -1)"
}

# upload CONFIGMAP PHASE: kubeadm cannot update every damaged ConfigMap, so it is deleted first.
upload() {
    local old
    if old=$(kubectl --namespace kube-system get configmap "$1" --output yaml 2>/dev/null); then
        write_file "$replaced/$1.yaml" 600 <<<"$old" >/dev/null
        echo "wdrip-replaced $replaced/$1.yaml"
    fi
    kubectl --namespace kube-system delete configmap "$1" --ignore-not-found --wait=false || true
    run_or_fail "write ConfigMap $1" kubeadm init phase upload-config "$2" --config "$KUBEADM_CONFIG" --kubeconfig "$KUBECONFIG"
}

# can_i GROUP ARGUMENTS OF CAN-I...
can_i() {
    local group=$1
    shift
    kubectl auth can-i --quiet --as wdrip-check --as-group "$group" "$@" 2>/dev/null
}

# grant KIND NAME ARGUMENTS OF CREATE...: adds to a role or binding that exists, and removes nothing from it.
grant() {
    kubectl create "$@" --dry-run=client --output yaml >"$PRIVATE/object.yaml"
    run_or_fail "write $1 $2" kubectl auth reconcile --namespace kube-system --filename "$PRIVATE/object.yaml"
}

# allow_reading CONFIGMAP ROLE
allow_reading() {
    ! can_i "$joining" get "configmaps/$1" --namespace kube-system || return 0
    grant role "$2" --namespace kube-system --verb get --resource configmaps --resource-name "$1"
    grant rolebinding "$2" --namespace kube-system --role "$2" --group "$joining" --group system:nodes
}

# bind_role BINDING ROLE GROUP
bind_role() {
    grant clusterrolebinding "$1" --clusterrole "$2" --group "$3"
}

sign_in >/dev/null
with_dns >"$KUBEADM_CONFIG" <<<"$WDRIP_KUBEADM_YAML"
[[ " $WDRIP_DAMAGED " != *" kubeadm-config "* ]] || upload kubeadm-config kubeadm
[[ " $WDRIP_DAMAGED " != *" $WDRIP_KUBELET_CONFIG "* ]] || upload "$WDRIP_KUBELET_CONFIG" kubelet

allow_reading kubeadm-config kubeadm:nodes-kubeadm-config
allow_reading "$WDRIP_KUBELET_CONFIG" "kubeadm:$WDRIP_KUBELET_CONFIG"
requests=certificatesigningrequests.certificates.k8s.io
if ! can_i "$joining" get nodes; then
    grant clusterrole kubeadm:get-nodes --verb get --resource nodes
    bind_role kubeadm:get-nodes kubeadm:get-nodes "$joining"
fi
# The API server restores its own roles only when it starts.
if ! can_i "$joining" create "$requests"; then
    grant clusterrole system:node-bootstrapper --verb create,get,list,watch --resource "$requests"
    bind_role kubeadm:kubelet-bootstrap system:node-bootstrapper "$joining"
fi
if ! can_i "$joining" create "$requests" --subresource nodeclient; then
    role=system:certificates.k8s.io:certificatesigningrequests:nodeclient
    grant clusterrole "$role" --verb create --resource "$requests/nodeclient"
    bind_role kubeadm:node-autoapprove-bootstrap "$role" "$joining"
fi
# A joining master uses admin.conf.
if [[ -n $WDRIP_ADMIN_GROUP ]] && ! can_i "$WDRIP_ADMIN_GROUP" patch nodes; then
    bind_role "$WDRIP_ADMIN_GROUP" cluster-admin "$WDRIP_ADMIN_GROUP"
fi
